//! Parses a procedure body into steps.
//!
//! PL/pgSQL keywords are parsed here, and the embedded SQL by the statement parser. An unsupported PL/pgSQL construct
//! is rejected with an error that names it.

use crate::front::body::{Body, FOUND_VARIABLE, IntoTarget, Raise, RaiseOption, Step, Variable, has_returning};
use crate::front::parse::scan::{TextLimits, scan};
use crate::front::parse::tokens::current_user::{self, CURRENT_USER};
use crate::front::parse::{TextKind, parse_tokens, word_is};
use crate::front::statement::Statement;
use crate::syntax::dialect::PicodataDialect;
use crate::syntax::fold_case;
use crate::syntax::position::{Position, error_at, from_parser_error, syntax_error};
use crate::syntax::types::{check_no_time_rounding, column_type};
use model::routine::{Language, Parameter, Returns, Routine, RoutineKind};
use model::{Code, ColumnType, Error, Result, sqlstate};
use postgres::conditions;
use sqlparser::ast::{Expr, SelectItem, SetExpr};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan};
use std::collections::BTreeSet;

/// The maximum nesting depth of IFs.
const DEPTH_MAX: usize = 32;
/// The maximum number of statements in a body.
const STEPS_MAX: usize = 10_000;

/// Parses the body of a routine with these parameters. `shadowed` comes from `shadowing::shadowed_in_body`.
///
/// Errors: `Syntax` with the position in the body, `Unsupported`, `LimitExceeded`.
pub fn parse_body(
    text: &str,
    language: Language,
    parameters: &[Parameter],
    shadowed: &BTreeSet<String>,
) -> Result<Body> {
    let scanned = scan(text, &TextLimits::default())?;
    if scanned.params_count > parameters.len() {
        let message =
            format!("the body refers to ${}, but there are {} parameters", scanned.params_count, parameters.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    let variable = |name: &str, ty| Variable { name: name.to_owned(), ty, initial: None };
    let given = parameters.iter().map(|parameter| variable(&parameter.name, parameter.ty));
    let mut body = BodyParser {
        text,
        shadowed,
        tokens: scanned.tokens,
        at: 0,
        current_user: parameters.len() + 1,
        variables: given
            .chain([variable(FOUND_VARIABLE, ColumnType::Boolean), variable(CURRENT_USER, ColumnType::Text)])
            .collect(),
        steps: 0,
    };
    let steps = match language {
        Language::Sql => body.statements(&[])?,
        Language::Plpgsql => body.block()?,
        Language::Lua => return Err(Error::internal("a Lua body was passed to the SQL parser")),
    };
    Ok(Body { variables: body.variables, steps })
}

struct BodyParser<'a> {
    text: &'a str,
    shadowed: &'a BTreeSet<String>,
    tokens: Vec<TokenWithSpan>,
    at: usize,
    variables: Vec<Variable>,
    /// The index of the variable that holds CURRENT_USER.
    current_user: usize,
    steps: usize,
}

impl BodyParser<'_> {
    fn is(&self, word: &str) -> bool {
        word_is(self.tokens.get(self.at), word)
    }

    fn take(&mut self, word: &str) -> bool {
        let is_next = self.is(word);
        self.at += usize::from(is_next);
        is_next
    }

    fn require(&mut self, word: &str) -> Result<()> {
        if self.take(word) { Ok(()) } else { Err(self.expected(word)) }
    }

    fn token(&self) -> &Token {
        self.tokens.get(self.at).map_or(&Token::EOF, |token| &token.token)
    }

    fn position(&self) -> Option<Position> {
        let token = self.tokens.get(self.at).filter(|token| token.token != Token::EOF);
        token.and_then(|token| Position::of(token.span.start)).or_else(|| Some(Position::end(self.text)))
    }

    fn expected(&self, what: &str) -> Error {
        let found = match self.token() {
            Token::EOF => "the end of the body".to_owned(),
            token => format!("\"{token}\""),
        };
        syntax_error(format!("expected {what}, found {found}"), self.text, self.position())
    }

    fn unsupported(&self, what: &str) -> Error {
        error_at(Code::Unsupported, format!("{what} is not supported in a procedure"), self.text, self.position())
    }

    fn end_statement(&mut self) -> Result<()> {
        match self.token() {
            Token::SemiColon => self.at += 1,
            Token::EOF => {}
            _ => return Err(self.expected(";")),
        }
        Ok(())
    }

    /// The tokens up to one of these words outside parentheses and CASE, or up to the end of the statement.
    fn until(&mut self, words: &[&str]) -> Vec<TokenWithSpan> {
        let (start, mut depth, mut cases) = (self.at, 0usize, 0usize);
        while let Some(token) = self.tokens.get(self.at) {
            match &token.token {
                Token::EOF | Token::SemiColon => break,
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ if depth == 0 && cases == 0 && words.iter().any(|word| word_is(Some(token), word)) => break,
                _ if word_is(Some(token), "case") => cases += 1,
                _ if word_is(Some(token), "end") => cases = cases.saturating_sub(1),
                _ => {}
            }
            self.at += 1;
        }
        self.tokens[start..self.at].to_vec()
    }

    /// `[DECLARE ...] BEGIN ... END`
    fn block(&mut self) -> Result<Vec<Step>> {
        if self.take("declare") {
            while !self.is("begin") {
                self.declaration()?;
            }
        }
        self.require("begin")?;
        let steps = self.statements(&["end"])?;
        self.require("end")?;
        self.end_statement()?;
        if *self.token() == Token::EOF { Ok(steps) } else { Err(self.expected("the end of the body")) }
    }

    /// `name [CONSTANT] type [NOT NULL] [:= value];`
    fn declaration(&mut self) -> Result<()> {
        let Token::Word(word) = self.token().clone() else { return Err(self.expected("a name or BEGIN")) };
        let name = fold_case(&word.into_ident(sqlparser::tokenizer::Span::empty())).text;
        if self.variables.iter().any(|known| known.name == name) {
            let what = format!("\"{name}\" is declared twice, or is a parameter");
            return Err(error_at(Code::InvalidStatement, what, self.text, self.position()));
        }
        self.at += 1;
        for refused in ["constant", "cursor", "alias"] {
            if self.is(refused) {
                return Err(self.unsupported(&refused.to_uppercase()));
            }
        }
        let is_start = |token: &Token| matches!(token, Token::Assignment | Token::Eq);
        let (from, place) = (self.at, self.position());
        while !matches!(self.token(), Token::SemiColon | Token::EOF) && !self.is("default") && !is_start(self.token()) {
            if self.is("not") {
                return Err(self.unsupported("NOT NULL on a variable"));
            }
            self.at += 1;
        }
        let written = self.tokens[from..self.at].to_vec();
        if written.iter().any(|token| token.token == Token::Mod) {
            let error = error_at(Code::Unsupported, "%TYPE is not supported in a procedure", self.text, place);
            return Err(error.with_hint("write the type itself"));
        }
        let mut parser = Parser::new(&PicodataDialect).with_tokens_with_locations(written);
        let ty = parser.parse_data_type().map_err(|error| from_parser_error(error, self.text, place))?;
        if parser.peek_token_ref().token != Token::EOF {
            return Err(syntax_error("expected a type, := or ;", self.text, place));
        }
        check_no_time_rounding(&ty, "for a variable")?;
        let ty = column_type(&ty)?;
        let mut initial = None;
        if is_start(self.token()) || self.is("default") {
            self.at += 1;
            initial = Some(self.expression(&[])?);
        }
        self.end_statement()?;
        self.variables.push(Variable { name, ty, initial });
        Ok(())
    }

    /// Parses statements up to one of these words, which is not consumed, or to the end of the body. Open IFs are kept
    /// on an explicit stack, so that a body cannot overflow the thread's stack.
    fn statements(&mut self, closing: &[&str]) -> Result<Vec<Step>> {
        let mut open: Vec<OpenIf> = Vec::new();
        let mut steps = Vec::new();
        loop {
            while *self.token() == Token::SemiColon {
                self.at += 1;
            }
            if open.is_empty() && (*self.token() == Token::EOF || closing.iter().any(|word| self.is(word))) {
                return Ok(steps);
            }
            self.steps += 1;
            if self.steps > STEPS_MAX || open.len() >= DEPTH_MAX {
                let message = format!("a body has at most {STEPS_MAX} statements and {DEPTH_MAX} nested IFs");
                return Err(Error::new(Code::LimitExceeded, message));
            }
            if self.take("if") {
                let condition = self.condition()?;
                open.push(OpenIf {
                    before: std::mem::take(&mut steps),
                    branches: Vec::new(),
                    condition: Some(condition),
                });
            } else if let Some(inner) = open.last_mut().filter(|_| self.at_branch()) {
                let done = std::mem::take(&mut steps);
                match inner.condition.take() {
                    Some(condition) => inner.branches.push((condition, done)),
                    None if self.is("end") => steps = done,
                    None => return Err(self.expected("END IF")),
                }
                if self.take("elsif") || self.take("elseif") {
                    let condition = self.condition()?;
                    if let Some(inner) = open.last_mut() {
                        inner.condition = Some(condition);
                    }
                } else if !self.take("else") {
                    self.require("end")?;
                    self.require("if")?;
                    self.end_statement()?;
                    let Some(OpenIf { before, branches, .. }) = open.pop() else { continue };
                    let otherwise = std::mem::replace(&mut steps, before);
                    steps.push(Step::If { branches, otherwise });
                }
            } else {
                steps.extend(self.statement()?);
            }
        }
    }

    /// Whether a word comes next that ends the steps of a branch.
    fn at_branch(&self) -> bool {
        ["elsif", "elseif", "else", "end"].iter().any(|word| self.is(word))
    }

    fn condition(&mut self) -> Result<Expr> {
        let condition = self.expression(&["then"])?;
        self.require("then")?;
        Ok(condition)
    }

    /// Parses one simple statement; None for NULL, which does nothing.
    fn statement(&mut self) -> Result<Option<Step>> {
        const OTHERS: [&str; 18] = [
            "loop",
            "while",
            "for",
            "foreach",
            "exit",
            "continue",
            "execute",
            "open",
            "fetch",
            "close",
            "move",
            "assert",
            "get",
            "exception",
            "commit",
            "rollback",
            "declare",
            "begin",
        ];
        if let Some(word) = OTHERS.iter().find(|word| self.is(word)) {
            let error = self.unsupported(&word.to_uppercase());
            return Err(match *word {
                "loop" | "while" | "for" | "foreach" => error.with_hint("one statement of SQL can change many rows"),
                "commit" | "rollback" => error.with_hint("a body is one transaction; RAISE EXCEPTION undoes it"),
                _ => error,
            });
        }
        let step = if self.take("null") {
            None
        } else if self.take("raise") {
            Some(Step::Raise(Box::new(self.raise()?)))
        } else if self.take("return") {
            Some(self.returns()?)
        } else if let Some(to) = self.assigned() {
            self.at += 2;
            Some(Step::Assign { to, value: Box::new(self.expression(&[])?) })
        } else {
            Some(self.sql()?)
        };
        self.end_statement()?;
        Ok(step)
    }

    /// The target variable, if the next statement is an assignment.
    fn assigned(&self) -> Option<usize> {
        let is_assignment =
            matches!(self.tokens.get(self.at + 1).map(|token| &token.token), Some(Token::Assignment | Token::Eq));
        is_assignment.then(|| self.variable_at(self.at)).flatten()
    }

    fn variable_at(&self, at: usize) -> Option<usize> {
        let Token::Word(word) = &self.tokens.get(at)?.token else { return None };
        let name = fold_case(&word.clone().into_ident(sqlparser::tokenizer::Span::empty())).text;
        self.variables.iter().position(|variable| variable.name == name)
    }

    fn returns(&mut self) -> Result<Step> {
        if matches!(self.token(), Token::SemiColon | Token::EOF) {
            return Ok(Step::Return);
        }
        if !self.take("query") {
            return Err(self
                .unsupported("RETURN with a value")
                .with_hint("declare RETURNS TABLE and use RETURN QUERY"));
        }
        let place = self.position();
        match self.sql_of(self.at)? {
            Statement::Query(query) => Ok(Step::ReturnQuery(query)),
            other => Err(syntax_error(format!("RETURN QUERY takes a query, not {}", other.kind()), self.text, place)),
        }
    }

    /// Parses the rest of a RAISE statement.
    fn raise(&mut self) -> Result<Raise> {
        const OTHER_LEVELS: [&str; 5] = ["debug", "log", "info", "notice", "warning"];
        if OTHER_LEVELS.iter().any(|level| self.is(level)) || matches!(self.token(), Token::SemiColon | Token::EOF) {
            return Err(self.unsupported("RAISE of anything but EXCEPTION"));
        }
        self.take("exception");
        let mut raise = Raise { texts: Vec::new(), arguments: Vec::new(), options: Vec::new() };
        match self.token().clone() {
            Token::SingleQuotedString(format) | Token::EscapedStringLiteral(format) => {
                self.at += 1;
                (raise.texts, raise.arguments) = self.raise_message(&format)?;
            }
            _ if self.is("using") => {}
            Token::Word(_) => raise.options.push((RaiseOption::Errcode, self.raise_condition()?)),
            _ => return Err(self.expected("a message in quotes")),
        }
        let mut has_option = self.take("using");
        while has_option {
            let (option, value) = self.raise_option(&raise)?;
            // PostgreSQL refuses a repeated option, but stored procedures may have one. The last counts.
            raise.options.retain(|(earlier, _)| *earlier != option);
            raise.options.push((option, value));
            has_option = *self.token() == Token::Comma;
            self.at += usize::from(has_option);
        }
        Ok(raise)
    }

    /// Parses the name of a condition, or `SQLSTATE 'code'`, as a value of ERRCODE.
    fn raise_condition(&mut self) -> Result<Expr> {
        let is_code = self.take("sqlstate");
        let name = match self.token() {
            Token::SingleQuotedString(code) if is_code && conditions::sqlstate_of(code) == Some(code.as_str()) => {
                code.clone()
            }
            Token::Word(word) if !is_code => word.value.to_lowercase(),
            _ => return Err(self.expected("a SQLSTATE of five digits or capital letters, in quotes")),
        };
        if conditions::sqlstate_of(&name).is_none() {
            let message = format!("there is no condition \"{name:.64}\"");
            let error = error_at(Code::InvalidStatement, message, self.text, self.position());
            return Err(error.with_sqlstate(sqlstate::UNDEFINED_OBJECT));
        }
        let literal = TokenWithSpan::new(Token::SingleQuotedString(name), self.tokens[self.at].span);
        self.at += 1;
        self.expression_of(vec![literal])
    }

    /// Parses `option = expression`. `raise` has what precedes it.
    fn raise_option(&mut self, raise: &Raise) -> Result<(RaiseOption, Expr)> {
        let word = self.token().to_string().to_uppercase();
        let option = match word.as_str() {
            "ERRCODE" => RaiseOption::Errcode,
            "MESSAGE" => RaiseOption::Message,
            "DETAIL" => RaiseOption::Detail,
            "HINT" => RaiseOption::Hint,
            _ => return Err(self.unsupported(&format!("RAISE ... USING {word}"))),
        };
        if option == RaiseOption::Message && !raise.texts.is_empty() {
            return Err(syntax_error("the message of RAISE is given twice", self.text, self.position()));
        }
        self.at += 1;
        if !matches!(self.token(), Token::Eq | Token::Assignment) {
            return Err(self.expected("="));
        }
        self.at += 1;
        Ok((option, self.argument()?))
    }

    /// Splits the message of RAISE at its placeholders, and parses their values.
    fn raise_message(&mut self, format: &str) -> Result<(Vec<String>, Vec<Expr>)> {
        let mut texts = vec![String::new()];
        let mut chars = format.chars().peekable();
        while let Some(sign) = chars.next() {
            match (sign, texts.last_mut()) {
                ('%', Some(text)) if chars.next_if_eq(&'%').is_some() => text.push('%'),
                ('%', _) => texts.push(String::new()),
                (sign, Some(text)) => text.push(sign),
                (_, None) => {}
            }
        }
        let place = self.position();
        let mut arguments = Vec::new();
        while *self.token() == Token::Comma {
            self.at += 1;
            arguments.push(self.argument()?);
        }
        if arguments.len() + 1 != texts.len() {
            let what =
                format!("the message has {} % placeholders, but {} values follow", texts.len() - 1, arguments.len());
            return Err(syntax_error(what, self.text, place));
        }
        Ok((texts, arguments))
    }

    /// Parses one expression of a comma-separated list.
    fn argument(&mut self) -> Result<Expr> {
        let (start, mut depth) = (self.at, 0usize);
        while let Some(token) = self.tokens.get(self.at) {
            match &token.token {
                Token::EOF | Token::SemiColon => break,
                Token::Comma if depth == 0 => break,
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ if depth == 0 && word_is(Some(token), "using") => break,
                _ => {}
            }
            self.at += 1;
        }
        self.expression_of(self.tokens[start..self.at].to_vec())
    }

    fn expression(&mut self, until: &[&str]) -> Result<Expr> {
        let tokens = self.until(until);
        self.expression_of(tokens)
    }

    /// Parses these tokens as an expression, by making them the only column of a SELECT.
    fn expression_of(&self, mut tokens: Vec<TokenWithSpan>) -> Result<Expr> {
        let Some(first) = tokens.first().map(|token| token.span) else { return Err(self.expected("an expression")) };
        let place = Position::of(first.start);
        tokens.insert(0, TokenWithSpan::new(Token::make_keyword("SELECT"), first));
        if let Statement::Query(query) = self.parsed(tokens)?
            && let SetExpr::Select(select) = *query.body
            && select.from.is_empty()
            && let [SelectItem::UnnamedExpr(expr)] = &select.projection[..]
        {
            return Ok(expr.clone());
        }
        Err(syntax_error("expected one expression", self.text, place))
    }

    fn parsed(&self, mut tokens: Vec<TokenWithSpan>) -> Result<Statement> {
        if let Some(word) = tokens.iter().find(|token| word_is(Some(token), "session_user")) {
            let what = "SESSION_USER in a procedure is not supported";
            let error = error_at(Code::Unsupported, what, self.text, Position::of(word.span.start));
            return Err(error.with_hint("write CURRENT_USER: the owner with SECURITY DEFINER, otherwise the caller"));
        }
        current_user::replace_with_parameter(&mut tokens, self.current_user);
        parse_tokens(self.text, tokens, TextKind::General, self.shadowed, None)
    }

    /// Parses an SQL statement with an optional INTO.
    fn sql(&mut self) -> Result<Step> {
        let (start, place) = (self.at, self.position());
        let into = self.into()?;
        let statement = self.sql_of(start)?;
        match &statement {
            Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) | Statement::Compound(_)
                if into.is_some() && !has_returning(&statement) =>
            {
                let what = format!("INTO takes a row, and this {} has no RETURNING", statement.kind());
                return Err(syntax_error(what, self.text, place));
            }
            Statement::Query(_) | Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) => {}
            Statement::Compound(_) => {}
            Statement::Call(_) | Statement::SetConstraints(_) if into.is_none() => {}
            other => {
                let what = format!("{} is not supported in a procedure", other.kind());
                return Err(error_at(Code::Unsupported, what, self.text, place));
            }
        }
        Ok(Step::Statement { statement: Box::new(statement), into })
    }

    /// Parses the SQL statement from the token `start` to the next semicolon.
    fn sql_of(&mut self, start: usize) -> Result<Statement> {
        self.at = start;
        let mut tokens = self.until(&[]);
        if word_is(tokens.first(), "perform") {
            tokens[0].token = Token::make_keyword("SELECT");
        }
        self.parsed(tokens)
    }

    /// Removes `INTO [STRICT] name, ...` from the next statement and returns it.
    fn into(&mut self) -> Result<Option<IntoTarget>> {
        let start = self.at;
        let is_target = |tokens: &[TokenWithSpan], at: usize| {
            let follows = |verb: &&str| word_is(tokens.get(at.wrapping_sub(1)), verb);
            word_is(tokens.get(at), "into") && !["insert", "merge"].iter().any(follows)
        };
        loop {
            self.until(&["into"]);
            if !self.is("into") {
                self.at = start;
                return Ok(None);
            }
            if is_target(&self.tokens, self.at) {
                break;
            }
            self.at += 1;
        }
        let found = self.at;
        self.at += 1;
        let is_strict = self.take("strict");
        let mut variables = Vec::new();
        loop {
            let Some(variable) = self.variable_at(self.at) else {
                return Err(self.expected("a parameter or a declared name"));
            };
            variables.push(variable);
            self.at += 1;
            if *self.token() != Token::Comma {
                break;
            }
            self.at += 1;
        }
        self.tokens.drain(found..self.at);
        self.at = start;
        Ok(Some(IntoTarget { variables, is_strict }))
    }
}

/// An IF whose END has not come yet.
struct OpenIf {
    /// The statements of the enclosing block that precede this IF.
    before: Vec<Step>,
    branches: Vec<(Expr, Vec<Step>)>,
    /// The condition of the branch that is being read; None in ELSE.
    condition: Option<Expr>,
}

/// Builds an anonymous procedure from the body of `DO $$ ... $$`.
///
/// Errors: syntax errors in the body.
pub(in crate::front) fn parse_do_block(text: &str) -> Result<Routine> {
    parse_body(text, Language::Plpgsql, &[], &BTreeSet::new())?;
    Ok(Routine {
        id: 0,
        name: String::new(),
        kind: RoutineKind::Procedure,
        language: Language::Plpgsql,
        parameters: Vec::new(),
        returns: Returns::Nothing,
        body: text.to_owned(),
        place: None,
        named_in_format: None,
        as_owner: false,
        is_strict: false,
        needs: Vec::new(),
        version: 0,
        overloads: None,
        volatility: None,
        settings: Vec::new(),
        is_interpreted: false,
    })
}
