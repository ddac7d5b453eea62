//! Parses RAISE, ASSERT, the EXCEPTION section of a block, and GET DIAGNOSTICS.

use super::{BodyParser, scalar_variable};
use crate::body::raise::{Condition, Raise, RaiseOption};
use crate::body::{Action, Diagnostic, Expression, Handlers, Variable, VariableType};
use model::{ColumnType, Result, sqlstate};
use postgres::conditions;
use postgres::session::Severity;
use sqlparser::tokenizer::Token;

const LEVELS: [(&str, Option<Severity>); 6] = [
    ("debug", Some(Severity::Debug)),
    ("log", Some(Severity::Log)),
    ("info", Some(Severity::Info)),
    ("notice", Some(Severity::Notice)),
    ("warning", Some(Severity::Warning)),
    ("exception", None),
];
const OPTIONS: [(&str, RaiseOption); 8] = [
    ("errcode", RaiseOption::Errcode),
    ("message", RaiseOption::Message),
    ("detail", RaiseOption::Detail),
    ("hint", RaiseOption::Hint),
    ("schema", RaiseOption::Schema),
    ("table", RaiseOption::Table),
    ("column", RaiseOption::Column),
    ("constraint", RaiseOption::Constraint),
];
const CURRENT_DIAGNOSTICS: [(&str, Diagnostic); 2] =
    [("row_count", Diagnostic::RowCount), ("pg_context", Diagnostic::Context)];
const STACKED_DIAGNOSTICS: [(&str, Diagnostic); 10] = [
    ("pg_context", Diagnostic::Context),
    ("returned_sqlstate", Diagnostic::Sqlstate),
    ("message_text", Diagnostic::Message),
    ("pg_exception_detail", Diagnostic::Detail),
    ("pg_exception_hint", Diagnostic::Hint),
    ("pg_exception_context", Diagnostic::ErrorContext),
    ("schema_name", Diagnostic::Schema),
    ("table_name", Diagnostic::Table),
    ("column_name", Diagnostic::Column),
    ("constraint_name", Diagnostic::Constraint),
];

/// Splits the message of RAISE at its placeholders.
fn split_message(format: &str) -> Vec<String> {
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
    texts
}

impl BodyParser<'_> {
    /// Parses what follows RAISE.
    pub(super) fn raise(&mut self) -> Result<Action> {
        if self.is_at_semicolon() {
            return Ok(Action::RaiseAgain);
        }
        let severity = self.take_one_of(&LEVELS).flatten();
        let mut raise = Raise { severity, texts: Vec::new(), arguments: Vec::new(), options: Vec::new() };
        match self.token().clone() {
            Token::SingleQuotedString(format) | Token::EscapedStringLiteral(format) => {
                self.raise_message(&format, &mut raise)?;
            }
            Token::DollarQuotedString(format) => {
                self.needs_format_13 = true;
                self.raise_message(&format.value, &mut raise)?;
            }
            _ if self.is("using") => {}
            Token::Word(_) => {
                let name = Token::SingleQuotedString(self.condition_name()?);
                raise.options.push((RaiseOption::Errcode, self.expression_of(vec![self.generated(name)])?));
            }
            _ => return Err(self.expected("a message in quotes")),
        }
        let mut has_option = self.take("using");
        while has_option {
            self.raise_option(&mut raise)?;
            has_option = self.take_token(&Token::Comma);
        }
        let has = |wanted: RaiseOption| raise.options.iter().any(|(option, _)| *option == wanted);
        if has(RaiseOption::Schema) && !has(RaiseOption::Table) {
            return Err(self.unsupported("RAISE ... USING SCHEMA without TABLE", "put the schema into DETAIL"));
        }
        Ok(Action::Raise(Box::new(raise)))
    }

    /// Consumes the message of RAISE, and parses the values of its placeholders.
    fn raise_message(&mut self, format: &str, raise: &mut Raise<Expression>) -> Result<()> {
        self.at += 1;
        raise.texts = split_message(format);
        while self.take_token(&Token::Comma) {
            raise.arguments.push(self.list_item(&["using"])?);
        }
        let (wanted, given) = (raise.texts.len() - 1, raise.arguments.len());
        if wanted == given {
            return Ok(());
        }
        Err(self.syntax_error(&format!("the message has {wanted} % placeholders, but {given} values follow")))
    }

    /// Parses `option = expression`.
    fn raise_option(&mut self, raise: &mut Raise<Expression>) -> Result<()> {
        if self.is("datatype") {
            return Err(self.unsupported("RAISE ... USING DATATYPE", "put the type into DETAIL"));
        }
        if self.is("message") && !raise.texts.is_empty() {
            return Err(self.syntax_error("the message of RAISE is given twice"));
        }
        let option = self.take_one_of(&OPTIONS).ok_or_else(|| self.expected("an option of RAISE"))?;
        if !self.take_assignment() {
            return Err(self.expected("="));
        }
        // PostgreSQL refuses a repeated option, but stored procedures may have one. The last counts.
        raise.options.retain(|(earlier, _)| *earlier != option);
        raise.options.push((option, self.list_item(&[])?));
        Ok(())
    }

    /// Parses the name of a condition, or `SQLSTATE 'code'`. Returns the name or the code.
    fn condition_name(&mut self) -> Result<String> {
        let is_code = self.take("sqlstate");
        let name = match self.token() {
            Token::SingleQuotedString(code) if is_code && conditions::sqlstate_of(code) == Some(code.as_str()) => {
                code.clone()
            }
            Token::Word(word) if !is_code => word.value.to_lowercase(),
            _ => return Err(self.expected("a condition, or a SQLSTATE of five digits or capital letters in quotes")),
        };
        if conditions::sqlstate_of(&name).is_none() {
            return Err(self.invalid(sqlstate::UNDEFINED_OBJECT, &format!("there is no condition \"{name:.64}\"")));
        }
        self.at += 1;
        Ok(name)
    }

    /// Parses what follows ASSERT.
    pub(super) fn assertion(&mut self) -> Result<Action> {
        let condition = self.list_item(&[])?;
        let message = if self.take_token(&Token::Comma) { Some(self.expression(&[])?) } else { None };
        Ok(Action::Assert { condition, message })
    }

    /// Parses what follows EXCEPTION, up to the END of the block.
    pub(super) fn handlers(&mut self) -> Result<Handlers> {
        let [sqlstate, _] = ["sqlstate", "sqlerrm"]
            .map(|name| self.declare(Variable { is_constant: true, ..scalar_variable(name, ColumnType::Text) }));
        let mut branches = Vec::new();
        while branches.is_empty() || self.is("when") {
            self.require("when")?;
            let mut conditions = vec![self.handled_condition()?];
            while self.take("or") {
                conditions.push(self.handled_condition()?);
            }
            self.require("then")?;
            branches.push((conditions, self.statements(&["when", "end"])?));
        }
        Ok(Handlers { sqlstate, branches })
    }

    fn handled_condition(&mut self) -> Result<Condition> {
        if self.take("others") {
            return Ok(Condition::Others);
        }
        let name = self.condition_name()?;
        Ok(Condition::Sqlstate(conditions::sqlstate_of(&name).unwrap_or(&name).to_owned()))
    }

    /// Parses what follows GET: `[CURRENT | STACKED] DIAGNOSTICS target = item, ...`
    pub(super) fn diagnostics(&mut self) -> Result<Action> {
        let is_stacked = !self.take("current") && self.take("stacked");
        let known: &[(&str, Diagnostic)] = if is_stacked { &STACKED_DIAGNOSTICS } else { &CURRENT_DIAGNOSTICS };
        self.require("diagnostics")?;
        let mut items = Vec::new();
        while items.is_empty() || self.take_token(&Token::Comma) {
            let target = self.target()?;
            let is_row = matches!(self.variables[target.variable].ty, VariableType::Row(_) | VariableType::Record);
            if is_row && target.field.is_none() {
                return Err(self.syntax_error("the target of GET DIAGNOSTICS is not a scalar variable"));
            }
            if !self.take_assignment() {
                return Err(self.expected("="));
            }
            if is_stacked && self.is("pg_datatype_name") {
                return Err(self.unsupported("PG_DATATYPE_NAME", "read CONSTRAINT_NAME or MESSAGE_TEXT"));
            }
            let item = self.take_one_of(known).ok_or_else(|| self.expected("an item of these diagnostics"))?;
            items.push((target, item));
        }
        Ok(Action::Diagnostics(items))
    }
}
