//! Parses OPEN, FETCH and MOVE.

use super::BodyParser;
use crate::body::{Action, Direction, Expression, Open};
use model::{Result, sqlstate};
use sqlparser::tokenizer::Token;

/// The directions that stand for one of the general ones with a fixed count.
const FIXED_DIRECTIONS: [(&str, (Direction, &str)); 4] = [
    ("next", (Direction::Forward, "1")),
    ("prior", (Direction::Backward, "1")),
    ("first", (Direction::Absolute, "1")),
    ("last", (Direction::Absolute, "-1")),
];
const DIRECTIONS: [(&str, Direction); 4] = [
    ("forward", Direction::Forward),
    ("backward", Direction::Backward),
    ("absolute", Direction::Absolute),
    ("relative", Direction::Relative),
];

impl BodyParser<'_> {
    /// Parses `[[NO] SCROLL]`, and returns whether the cursor may move backward.
    pub(super) fn scroll_option(&mut self) -> Result<bool> {
        if self.take("no") {
            return self.require("scroll").map(|()| false);
        }
        self.take("scroll");
        Ok(true)
    }

    /// Parses what follows OPEN.
    pub(super) fn open(&mut self) -> Result<Action> {
        let cursor = self.variable()?;
        if self.variables[cursor].cursor.is_some() {
            return Ok(Action::Open(Box::new(self.open_bound_cursor(cursor)?)));
        }
        let can_scroll = self.scroll_option()?;
        self.require("for")?;
        let query = Some(self.source(&[])?);
        Ok(Action::Open(Box::new(Open { cursor, arguments: Vec::new(), query, can_scroll })))
    }

    /// Parses the arguments of a bound cursor: `[(value, ..., name := value, ...)]`.
    pub(super) fn open_bound_cursor(&mut self, cursor: usize) -> Result<Open> {
        let bound = self.variables[cursor].cursor.as_ref();
        let can_scroll = bound.is_some_and(|bound| bound.can_scroll);
        let declared = bound.map(|bound| bound.arguments.clone()).unwrap_or_default();
        let mut arguments: Vec<(usize, Expression)> = Vec::new();
        if !declared.is_empty() {
            self.require_token(&Token::LParen)?;
            while arguments.is_empty() || self.take_token(&Token::Comma) {
                let mut variable = declared.get(arguments.len()).copied();
                if matches!(self.token_at(1), Token::Assignment | Token::RArrow) {
                    let name = self.name()?;
                    variable = declared.iter().copied().find(|at| self.variables[*at].name == name);
                    self.at += 1;
                }
                let variable = variable.filter(|variable| arguments.iter().all(|(given, _)| given != variable));
                let wrong = "the cursor has no such argument, or it is given twice";
                let variable = variable.ok_or_else(|| self.syntax_error(wrong))?;
                let tokens = self.until_token(&|token| matches!(token.token, Token::Comma | Token::RParen));
                arguments.push((variable, self.expression_of(tokens)?));
            }
            if arguments.len() < declared.len() {
                return Err(self.syntax_error(&format!("the cursor takes {} arguments", declared.len())));
            }
            self.require_token(&Token::RParen)?;
        }
        Ok(Open { cursor, arguments, query: None, can_scroll })
    }

    /// `FETCH [direction FROM] cursor INTO targets` or `MOVE [direction FROM] cursor`
    pub(super) fn fetch(&mut self) -> Result<Action> {
        let is_move = self.is("move");
        self.at += 1;
        let start = self.at;
        self.until(&["from", "in"]);
        let has_direction = self.is_any(&["from", "in"]);
        self.at = start;
        let fixed = if has_direction { self.take_one_of(&FIXED_DIRECTIONS) } else { Some((Direction::Forward, "1")) };
        let (direction, count) = match fixed {
            Some((direction, count)) => (direction, Some(self.constant_count(count)?)),
            None => {
                let direction = self.take_one_of(&DIRECTIONS).unwrap_or(Direction::Forward);
                let is_one_row = matches!(direction, Direction::Absolute | Direction::Relative);
                let count = match () {
                    () if !is_one_row && self.is_any(&["from", "in"]) => Some(self.constant_count("1")?),
                    () if !is_one_row && !is_move => {
                        return Err(self.invalid(sqlstate::FEATURE_NOT_SUPPORTED, "FETCH takes one row at a time"));
                    }
                    () if !is_one_row && self.take("all") => None,
                    () => Some(self.expression(&["from", "in"])?),
                };
                (direction, count)
            }
        };
        if has_direction && !self.take("in") {
            self.require("from")?;
        }
        let cursor = self.variable()?;
        let targets = if is_move { Vec::new() } else { self.require("into").and_then(|()| self.targets())? };
        Ok(Action::Fetch { cursor, direction, count, targets })
    }

    fn constant_count(&mut self, digits: &str) -> Result<Expression> {
        self.expression_of(vec![self.generated(Token::Number(digits.to_owned(), false))])
    }
}
