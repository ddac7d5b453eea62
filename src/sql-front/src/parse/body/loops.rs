//! Parses LOOP, WHILE, FOR, FOREACH, EXIT and CONTINUE.

use super::reader::{is_any_word, is_range_operator};
use super::{BodyParser, scalar_variable};
use crate::body::{Action, IntegerRange, Jump, Loop, LoopKind, Variable, VariableType};
use model::{ColumnType, Result};
use sqlparser::tokenizer::Token;

impl BodyParser<'_> {
    pub(super) fn loop_statement(&mut self, name: String) -> Result<Action> {
        let label = self.enter(name);
        if let Some(entered) = self.enclosing.last_mut() {
            entered.is_loop = true;
        }
        let kind = match () {
            () if self.take("while") => LoopKind::While(Some(self.expression(&["loop"])?)),
            () if self.take("for") => self.for_header()?,
            () if self.take("foreach") => self.foreach_header()?,
            () => LoopKind::While(None),
        };
        self.require("loop")?;
        let steps = self.statements(&["end"])?;
        self.require("end")?;
        self.require("loop")?;
        self.leave()?;
        Ok(Action::Loop(Box::new(Loop { label, kind, steps })))
    }

    /// Parses what is between FOR and LOOP. The part after IN tells whether the loop declares its variable.
    fn for_header(&mut self) -> Result<LoopKind> {
        let start = self.at;
        self.until(&["in"]);
        self.require("in")?;
        let cursor = match &self.peek_qualified_name()[..] {
            [name] => self.find_variable(name).filter(|variable| self.variables[*variable].cursor.is_some()),
            _ => None,
        };
        self.until_token(&|token| is_range_operator(token) || is_any_word(token, &["loop"]));
        let is_range = self.tokens.get(self.at).is_some_and(is_range_operator);
        self.at = start;
        if !is_range && cursor.is_none() {
            let targets = self.targets()?;
            self.require("in")?;
            return Ok(LoopKind::Rows { targets, source: self.source(&["loop"])? });
        }
        let name = self.name()?;
        self.require("in")?;
        if is_range {
            return self.integer_range(&name).map(LoopKind::Integers);
        }
        let cursor = self.variable()?;
        let open = self.open_bound_cursor(cursor)?;
        Ok(LoopKind::Cursor { record: self.declare(Variable::new(&name, VariableType::Record)), open })
    }

    fn integer_range(&mut self, name: &str) -> Result<IntegerRange> {
        let is_reverse = self.take("reverse");
        let tokens = self.until_token(&is_range_operator);
        let first = self.expression_of(tokens)?;
        self.at += 1;
        let last = self.expression(&["by", "loop"])?;
        let step = if self.take("by") { Some(self.expression(&["loop"])?) } else { None };
        let variable = self.declare(scalar_variable(name, ColumnType::Integer));
        Ok(IntegerRange { variable, first, last, step, is_reverse })
    }

    /// `targets [SLICE n] IN ARRAY expression`
    fn foreach_header(&mut self) -> Result<LoopKind> {
        let (targets, mut slice) = (self.targets()?, 0);
        if self.take("slice") {
            let number = if let Token::Number(digits, _) = self.token() { digits.parse::<usize>().ok() } else { None };
            slice = number.ok_or_else(|| self.expected("the number of dimensions"))?;
            self.at += 1;
        }
        self.require("in")?;
        self.require("array")?;
        Ok(LoopKind::Elements { targets, slice, array: self.expression(&["loop"])? })
    }

    /// `EXIT | CONTINUE [label] [WHEN condition]`
    pub(super) fn jump(&mut self) -> Result<Action> {
        let is_exit = self.is("exit");
        self.at += 1;
        let name = if self.is_at_semicolon() || self.is("when") { None } else { Some(self.name()?) };
        let target = self.enclosing.iter().rfind(|it| name.as_ref().map_or(it.is_loop, |name| *name == it.name));
        let jump = match (target, &name) {
            (Some(target), _) if is_exit => Jump::Exit(target.label),
            (Some(target), _) if target.is_loop => Jump::Continue(target.label),
            (Some(_), _) => return Err(self.syntax_error("CONTINUE takes the label of a loop, and not of a block")),
            (None, Some(name)) => {
                return Err(self.syntax_error(&format!("no enclosing block or loop has the label \"{name}\"")));
            }
            (None, None) => return Err(self.syntax_error("EXIT and CONTINUE without a label must be in a loop")),
        };
        let condition = if self.take("when") { Some(self.expression(&[])?) } else { None };
        Ok(Action::Jump { jump, condition })
    }
}
