//! Parses blocks, lists of statements, assignments, IF, CASE and RETURN.

use super::{BodyParser, DEPTH_MAX, Enclosing, STEPS_MAX};
use crate::body::names::Scope;
use crate::body::{
    Action, Block, Destination, Expression, LoopKind, Place, Source, Step, Target, Variable, VariableType,
};
use model::routine::{Language, Returns, RoutineKind};
use model::{Code, Error, Result, sqlstate};
use sqlparser::tokenizer::Token;

/// The record whose only field holds the operand of a CASE statement, because that may have any type.
const CASE_OPERAND: &str = "pico$case";

type Branches = Vec<(Expression, Vec<Step>)>;

/// The statements that PostgreSQL names by their first word.
const NAMED_STATEMENTS: [&str; 17] = [
    "ASSERT", "CALL", "CASE", "CLOSE", "COMMIT", "CONTINUE", "DO", "EXECUTE", "EXIT", "FETCH", "IF", "MOVE", "OPEN",
    "PERFORM", "RAISE", "RETURN", "ROLLBACK",
];

/// PostgreSQL's name for a statement, if its first words do not tell.
fn name_of(action: &Action) -> Option<&'static str> {
    Some(match action {
        Action::Assign { .. } => "assignment",
        Action::Block(_) => Place::BLOCK,
        Action::ReturnNext(_) => "RETURN NEXT",
        Action::Run { destination: Destination::Result, .. } => "RETURN QUERY",
        Action::Loop(looped) => match looped.kind {
            LoopKind::While(None) => "LOOP",
            LoopKind::While(Some(_)) => "WHILE",
            LoopKind::Integers(_) => "FOR with integer loop variable",
            LoopKind::Rows { source: Source::Dynamic { .. }, .. } => "FOR over EXECUTE statement",
            LoopKind::Rows { .. } => "FOR over SELECT rows",
            LoopKind::Cursor { .. } => "FOR over cursor",
            LoopKind::Elements { .. } => "FOREACH over array",
        },
        _ => return None,
    })
}

impl BodyParser<'_> {
    fn name_by_first_words(&self) -> &'static str {
        match self.token_at(1) {
            _ if !self.is("get") => NAMED_STATEMENTS.into_iter().find(|word| self.is(word)).unwrap_or("SQL statement"),
            Token::Word(next) if next.value.eq_ignore_ascii_case("stacked") => "GET STACKED DIAGNOSTICS",
            _ => "GET DIAGNOSTICS",
        }
    }

    /// Parses `<<name>>`. Returns an empty name if there is none.
    pub(super) fn label(&mut self) -> Result<String> {
        if !self.take_token(&Token::ShiftLeft) {
            return Ok(String::new());
        }
        self.needs_format_13 = true;
        let name = self.name()?;
        self.require_token(&Token::ShiftRight).map(|()| name)
    }

    /// Begins the scope of a block or a loop.
    pub(super) fn enter(&mut self, name: String) -> Scope {
        let outer = self.scope;
        self.scope = self.names.begin_block(outer, &name);
        self.enclosing.push(Enclosing { name, label: self.scope, is_loop: false, outer });
        self.scope
    }

    /// Ends the innermost scope, and consumes the label that may follow its END.
    pub(super) fn leave(&mut self) -> Result<()> {
        let left = self.enclosing.pop().ok_or_else(|| Error::internal("no block is open"))?;
        self.scope = left.outer;
        if !self.is_at_semicolon() {
            if self.peek_qualified_name() != [left.name] {
                return Err(self.expected("; or the label of the block"));
            }
            self.at += 1;
        }
        Ok(())
    }

    /// `[DECLARE ...] BEGIN ... [EXCEPTION ...] END [label]`
    pub(super) fn block(&mut self, name: String) -> Result<Block> {
        let label = self.enter(name);
        let variables = if self.is("declare") { self.declarations()? } else { Vec::new() };
        self.require("begin")?;
        let steps = self.statements(&["exception", "end"])?;
        let handlers = if self.take("exception") { Some(self.handlers()?) } else { None };
        self.require("end")?;
        self.leave()?;
        Ok(Block { label, variables, steps, handlers })
    }

    /// Parses statements up to one of these words, which is not consumed, or to the end of the body.
    pub(super) fn statements(&mut self, closing: &[&str]) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        self.depth += 1;
        loop {
            while self.take_token(&Token::SemiColon) {}
            if *self.token() == Token::EOF || self.is_any(closing) && !self.is_assignment() {
                self.depth -= 1;
                return Ok(steps);
            }
            self.step_count += 1;
            if self.step_count > STEPS_MAX || self.depth > DEPTH_MAX {
                let message = format!("a body has at most {STEPS_MAX} statements, nested at most {DEPTH_MAX} deep");
                return Err(Error::new(Code::LimitExceeded, message));
            }
            let line = self.position().map_or(1, |position| position.line);
            if !self.take("null") {
                let named = self.name_by_first_words();
                let action = self.statement()?;
                let place = Place { line, number: steps.len() + 1, statement: name_of(&action).unwrap_or(named) };
                steps.push(Step { place, action });
            }
            self.end_statement()?;
        }
    }

    fn statement(&mut self) -> Result<Action> {
        if self.is_assignment() {
            return self.assignment();
        }
        if self.take("if") {
            return self.if_statement();
        }
        if self.take("raise") {
            return self.raise();
        }
        if self.take("return") {
            return self.return_statement();
        }
        // Stored procedures in LANGUAGE sql may have the statements above, but none of those below.
        if self.routine.language == Language::Sql {
            return self.sql_statement();
        }
        let label = self.label()?;
        if self.is_any(&["declare", "begin"]) {
            return Ok(Action::Block(Box::new(self.block(label)?)));
        }
        if self.is_any(&["loop", "while", "for", "foreach"]) {
            return self.loop_statement(label);
        }
        match () {
            () if !label.is_empty() => Err(self.expected("a block or a loop after a label")),
            () if self.is("case") => self.case_statement(),
            () if self.is_any(&["exit", "continue"]) => self.jump(),
            () if self.is_any(&["commit", "rollback"]) => self.transaction_end(),
            () if self.is_any(&["fetch", "move"]) => self.fetch(),
            () if self.take("open") => self.open(),
            () if self.take("close") => self.variable().map(Action::Close),
            () if self.take("execute") => self.execute(),
            () if self.take("get") => self.diagnostics(),
            () if self.take("assert") => self.assertion(),
            () => self.sql_statement(),
        }
    }

    fn is_assignment(&self) -> bool {
        let parts = self.peek_qualified_name().len();
        parts > 0 && matches!(self.token_at(2 * parts - 1), Token::Assignment | Token::Eq | Token::LBracket)
    }

    fn assignment(&mut self) -> Result<Action> {
        let (to, mut subscripts) = (self.target()?, Vec::new());
        while self.take_token(&Token::LBracket) {
            let tokens = self.until_token(&|token| matches!(token.token, Token::RBracket | Token::Colon));
            if !self.take_token(&Token::RBracket) || matches!(self.token(), Token::Period) {
                let what = "an assignment to a slice, or to a field of an element,";
                return Err(self.unsupported(what, "assign the whole value"));
            }
            subscripts.push(self.expression_of(tokens)?);
        }
        if !self.take_assignment() {
            return Err(self.expected(":="));
        }
        Ok(Action::Assign { to, subscripts, value: self.expression(&[])? })
    }

    fn if_statement(&mut self) -> Result<Action> {
        let mut branches = Branches::new();
        while branches.is_empty() || self.take("elsif") || self.take("elseif") {
            let condition = self.expression(&["then"])?;
            self.require("then")?;
            branches.push((condition, self.statements(&["elsif", "elseif", "else", "end"])?));
        }
        let otherwise = if self.take("else") { self.statements(&["end"])? } else { Vec::new() };
        self.require("end")?;
        self.require("if")?;
        Ok(Action::If { branches, otherwise: Some(otherwise) })
    }

    /// The type of the variable that comes next, alone before a word, if a field of a record would lose that type.
    fn catalog_type_before(&self, word: &str) -> Option<VariableType> {
        let [name] = &self.peek_qualified_name()[..] else { return None };
        let is_alone = matches!(self.token_at(1), Token::Word(next) if next.value.eq_ignore_ascii_case(word));
        self.variables[self.find_variable(name).filter(|_| is_alone)?].catalog_type().map(VariableType::OfCatalog)
    }

    /// Parses CASE as a block that assigns the operand, if there is one, and then tests the branches in turn.
    fn case_statement(&mut self) -> Result<Action> {
        let (line, outer) = (self.position().map_or(1, |position| position.line), self.scope);
        let place = Place { line, statement: "CASE", ..Place::START };
        self.require("case")?;
        self.scope = self.names.begin_block(outer, "");
        let (label, mut steps, mut branches) = (self.scope, Vec::new(), Branches::new());
        let mut operand = vec![Token::make_word(CASE_OPERAND, Some('"'))];
        if !self.is("when") {
            let (value, ty) = match self.catalog_type_before("when") {
                Some(ty) => (self.expression(&["when"])?, ty),
                None => {
                    operand.extend([Token::Period, Token::make_word("f1", Some('"'))]);
                    (self.wrapped_expression(vec![Token::make_keyword("ROW")], "when")?, VariableType::Record)
                }
            };
            let to = Target::whole(self.declare(Variable::new(CASE_OPERAND, ty)));
            steps.push(Step { place, action: Action::Assign { to, subscripts: Vec::new(), value } });
        }
        while branches.is_empty() || self.is("when") {
            self.require("when")?;
            let condition = if steps.is_empty() {
                self.expression(&["then"])?
            } else {
                self.wrapped_expression([operand.clone(), vec![Token::make_keyword("IN")]].concat(), "then")?
            };
            self.require("then")?;
            branches.push((condition, self.statements(&["when", "else", "end"])?));
        }
        let otherwise = if self.take("else") { Some(self.statements(&["end"])?) } else { None };
        self.require("end")?;
        self.require("case")?;
        self.scope = outer;
        steps.push(Step { place, action: Action::If { branches, otherwise } });
        Ok(Action::Block(Box::new(Block { label, variables: Vec::new(), steps, handlers: None })))
    }

    /// Parses `prefix (...)` with the tokens up to the word `end` in the parentheses.
    fn wrapped_expression(&mut self, prefix: Vec<Token>, end: &str) -> Result<Expression> {
        let mut tokens: Vec<_> = prefix.into_iter().chain([Token::LParen]).map(|it| self.generated(it)).collect();
        tokens.extend(self.until(&[end]));
        tokens.push(self.generated(Token::RParen));
        self.expression_of(tokens)
    }

    fn return_statement(&mut self) -> Result<Action> {
        let (routine, has_outputs) = (self.routine, !self.outputs.is_empty());
        let is_set = routine.returns.is_set();
        let is_keyword = !matches!(self.token_at(1), Token::Period);
        // The rows of RETURN QUERY are discarded in a procedure without a result.
        if is_keyword && self.is("query") && (is_set || routine.kind == RoutineKind::Procedure && !has_outputs) {
            self.at += 1;
            return Ok(Action::Run { source: self.source(&[])?, destination: Destination::Result });
        }
        let is_next = is_keyword && is_set && self.take("next");
        let is_variable = |name: &str| self.find_variable(name).is_some();
        if is_keyword && !is_set && ["next", "query"].iter().any(|word| self.is(word) && !is_variable(word)) {
            let message = "RETURN NEXT and RETURN QUERY need a function that returns a set";
            return Err(self.invalid(sqlstate::DATATYPE_MISMATCH, message));
        }
        let has_result = routine.returns != Returns::Nothing && (is_set || routine.kind == RoutineKind::Function);
        let takes_value = has_result && !has_outputs && is_next == is_set;
        if !takes_value && !self.is_at_semicolon() {
            let message = "RETURN takes no value in a routine that returns nothing, a set or its output parameters";
            return Err(self.invalid(sqlstate::DATATYPE_MISMATCH, message));
        }
        let value = if takes_value { Some(self.expression(&[])?) } else { None };
        Ok(if is_next { Action::ReturnNext(value) } else { Action::Return(value) })
    }

    /// `COMMIT | ROLLBACK [AND [NO] CHAIN]`
    fn transaction_end(&mut self) -> Result<Action> {
        let action = if self.is("commit") { Action::Commit } else { Action::Rollback };
        self.at += 1;
        // Every transaction of a call has the same modes, so CHAIN makes no difference.
        if self.take("and") {
            self.take("no");
            self.require("chain")?;
        }
        Ok(action)
    }
}
