//! Parses the DECLARE section of a block, and resolves the names of variables outside SQL.

use super::reader::is_any_word;
use super::{BodyParser, scalar_variable};
use crate::body::datum::plain_type;
use crate::body::names::catalog_name;
use crate::body::{BoundCursor, Source, Target, Variable, VariableType};
use crate::parse::name_scope::NameKind;
use crate::parse::tokens::{array_types, catalog_names};
use crate::plain_numeric::{PADDED_SCALE, PLAIN_NUMERIC};
use crate::statement::DeclaredType;
use model::numeric::column::DeclaredDigits;
use model::rules::SqlRules;
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result, sqlstate};
use sql_syntax::collation::check_collation;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::position::{from_parser_error, syntax_error};
use sql_syntax::types::{
    catalog_type, column_type, dimensions_and_element, held_as, is_plain_numeric, spelling, user_type_name,
    wide_numeric_type,
};
use sqlparser::ast::DataType;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan};

fn ends_type(token: &TokenWithSpan) -> bool {
    matches!(token.token, Token::Assignment | Token::Eq | Token::Comma | Token::RParen)
        || is_any_word(token, &["default", "not", "collate"])
}

/// Resolves a written type as far as that needs no catalog.
fn variable_type(written: DataType, has_wide_numbers: bool) -> Result<VariableType> {
    if let Some(ty) = wide_numeric_type(&written).filter(|_| has_wide_numbers && !is_plain_numeric(&written)) {
        return ty.map(|ty| VariableType::Scalar(plain_type(ty)));
    }
    // `parse_routine` takes an array of this decimal for one without a precision.
    if has_wide_numbers && !is_plain_numeric(&written) && column_type(&written).ok() == Some(PLAIN_NUMERIC.array()) {
        let digits = DeclaredDigits { precision: DECIMAL_PRECISION_MAX.into(), scale: PADDED_SCALE.into() };
        return Ok(VariableType::Scalar(plain_type(ColumnType::Numeric { digits: Some(digits) }.array())));
    }
    let (dimensions, element) = dimensions_and_element(&written);
    let of_catalog = catalog_type(element).and_then(|ty| if dimensions > 0 { ty.array() } else { Some(ty) });
    match of_catalog.and_then(|ty| Some((ty, held_as(ty)?))) {
        // Only the rules of the PostgreSQL port look names up.
        Some((ty, _)) if ty.is_oid_alias() && has_wide_numbers => return Ok(VariableType::OfCatalog(ty)),
        Some((ty, held)) if !ty.is_oid_alias() => return Ok(VariableType::Scalar(plain_type(held))),
        _ => {}
    }
    if user_type_name(&written).is_some() {
        return Ok(VariableType::Named(written));
    }
    Ok(VariableType::Scalar(DeclaredType { ty: column_type(&written)?, spelling: spelling(&written), domain: None }))
}

impl BodyParser<'_> {
    /// Parses declarations up to BEGIN, and returns the variables that the block initializes.
    pub(super) fn declarations(&mut self) -> Result<Vec<usize>> {
        let mut declared = Vec::new();
        while !self.is("begin") {
            if self.take("declare") {
                self.needs_format_13 |= !declared.is_empty();
                continue;
            }
            if !matches!(self.token(), Token::Word(_)) {
                return Err(self.expected("a name or BEGIN"));
            }
            let name = self.name()?;
            if self.names.is_in_block(self.scope, &name) {
                self.at -= 1;
                return Err(self.invalid(sqlstate::SYNTAX_ERROR, &format!("\"{name}\" is declared twice")));
            }
            self.needs_format_13 |= self.is("alias") || self.find_variable(&name).is_some();
            if self.take("alias") {
                self.require("for")?;
                let variable = self.variable()?;
                self.scope = self.names.add_variable(self.scope, &name, variable);
            } else {
                let is_cursor = self.is_any(&["cursor", "scroll", "no"]);
                let variable = if is_cursor { self.cursor_declaration(&name)? } else { self.declaration(&name)? };
                declared.push(self.declare(variable));
            }
            self.end_statement()?;
        }
        Ok(declared)
    }

    /// `[CONSTANT] type [COLLATE name] [NOT NULL] [:= value]`
    fn declaration(&mut self, name: &str) -> Result<Variable> {
        let is_constant = self.take("constant");
        let ty = self.declared_type()?;
        if self.take("collate") {
            self.needs_format_13 = true;
            let mut parser = Parser::new(&PicodataDialect).with_tokens_with_locations(self.until_token(&ends_type));
            let collation = parser.parse_object_name(false);
            check_collation(&collation.map_err(|error| from_parser_error(error, self.text, self.position()))?)?;
        }
        let is_not_null = self.take("not");
        if is_not_null {
            self.require("null")?;
        }
        let initial = if self.take_assignment() || self.take("default") { Some(self.expression(&[])?) } else { None };
        if is_not_null && initial.is_none() {
            let message = format!("variable \"{name}\" is NOT NULL, so it needs an initial value");
            return Err(self.invalid(sqlstate::NULL_VALUE_NOT_ALLOWED, &message));
        }
        Ok(Variable { is_constant, is_not_null, initial, ..Variable::new(name, ty) })
    }

    /// `[[NO] SCROLL] CURSOR [(name type, ...)] FOR query`
    fn cursor_declaration(&mut self, name: &str) -> Result<Variable> {
        let can_scroll = self.scroll_option()?;
        self.require("cursor")?;
        let (outer, mut arguments) = (self.scope, Vec::new());
        self.scope = self.names.begin_block(outer, name);
        if self.take_token(&Token::LParen) {
            while arguments.is_empty() || self.take_token(&Token::Comma) {
                let (name, ty) = (self.name()?, self.declared_type()?);
                arguments.push(self.declare(Variable::new(&name, ty)));
            }
            self.require_token(&Token::RParen)?;
        }
        if !self.take("is") {
            self.require("for")?;
        }
        let tokens = self.until(&[]);
        let query = Source::Sql(self.sql_fragment(tokens)?);
        self.scope = outer;
        // The variable holds the name of the cursor, which at first is its own.
        let initial = self.expression_of(vec![self.generated(Token::SingleQuotedString(name.to_owned()))])?;
        let cursor = Some(BoundCursor { arguments, query, can_scroll });
        Ok(Variable { initial: Some(initial), cursor, ..scalar_variable(name, ColumnType::Text) })
    }

    fn declared_type(&mut self) -> Result<VariableType> {
        let parts = self.peek_qualified_name();
        if !parts.is_empty() && *self.token_at(2 * parts.len() - 1) == Token::Mod {
            self.at += 2 * parts.len();
            self.needs_format_13 = true;
            if self.take("rowtype") {
                return Ok(VariableType::Row(self.table_name(&parts)));
            }
            return self.require("type").and_then(|()| self.copied_type(&parts));
        }
        let (place, mut written) = (self.position(), self.until_token(&ends_type));
        match &written[..] {
            [only] if is_any_word(only, &["record"]) => return Ok(VariableType::Record),
            [only] if is_any_word(only, &["refcursor"]) => {
                self.needs_format_13 = true;
                return Ok(VariableType::Scalar(plain_type(ColumnType::Text)));
            }
            _ => {}
        }
        // These rewrites recognize a type by the cast before it.
        written.insert(0, self.generated(Token::DoubleColon));
        catalog_names::remove_schemas(&mut written);
        catalog_names::unquote_types(&mut written);
        array_types::array_keyword_to_brackets(&mut written);
        written.remove(0);
        let mut parser = Parser::new(&PicodataDialect).with_tokens_with_locations(written);
        let ty = parser.parse_data_type().map_err(|error| from_parser_error(error, self.text, place))?;
        if parser.peek_token_ref().token != Token::EOF {
            return Err(syntax_error("expected a type, := or ;", self.text, place));
        }
        self.needs_format_13 |= column_type(&ty).is_err();
        let resolved = self.types.map(|types| types.names.resolve_type_or_row(&ty)).unwrap_or(ty);
        variable_type(resolved, self.routine.rules.is_some_and(SqlRules::has_wide_numbers))
    }

    /// The catalog's name of a table, from the parts of the name that is written.
    fn table_name(&self, parts: &[String]) -> String {
        match (parts, self.types) {
            ([name], Some(types)) => types.names.look_up(NameKind::Relation, name),
            _ => catalog_name(parts),
        }
    }

    /// The type of `name%TYPE`, where the name is that of a variable, a field or a column.
    fn copied_type(&self, parts: &[String]) -> Result<VariableType> {
        let (table, column) = match (self.find_target(parts), parts.split_last()) {
            (Some(Target { variable, field: None }), _) => return Ok(self.variables[variable].ty.clone()),
            (Some(Target { variable, field: Some(field) }), _) => {
                let table = match &self.variables[variable].ty {
                    VariableType::Row(table) => Some(table.clone()),
                    VariableType::Named(table) => user_type_name(table),
                    _ => None,
                };
                (table.ok_or_else(|| self.unsupported("%TYPE of a field of a RECORD", "name a table's column"))?, field)
            }
            (None, Some((column, table))) if !table.is_empty() => (self.table_name(table), column.clone()),
            (None, _) => return Err(self.syntax_error(&format!("there is no variable \"{}\"", parts.join(".")))),
        };
        Ok(VariableType::Column { table, column })
    }

    /// Finds a variable by its name, or a parameter by its number.
    pub(super) fn find_variable(&self, name: &str) -> Option<usize> {
        let numbered = || name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1).filter(|at| *at < self.found);
        self.names.find(self.scope, name).or_else(numbered)
    }

    pub(super) fn may_be_record(&self, variable: usize) -> bool {
        !matches!(
            self.variables[variable].ty,
            VariableType::Scalar(_) | VariableType::OfCatalog(_) | VariableType::Column { .. }
        )
    }

    fn find_target(&self, parts: &[String]) -> Option<Target> {
        let qualified = |label: &str, name: &str| self.names.find_qualified(self.scope, label, name);
        let field_of = |record: Option<usize>, field: &str| {
            let variable = record.filter(|record| self.may_be_record(*record))?;
            Some(Target { variable, field: Some(field.to_owned()) })
        };
        match parts {
            [name] => self.find_variable(name).map(Target::whole),
            [first, name] => {
                field_of(self.find_variable(first), name).or_else(|| qualified(first, name).map(Target::whole))
            }
            [label, record, field] => field_of(qualified(label, record), field),
            _ => None,
        }
    }

    /// Parses the name of a variable or of a field.
    fn reference(&mut self) -> Result<Target> {
        let parts = self.peek_qualified_name();
        let target = self.find_target(&parts).ok_or_else(|| self.expected("a parameter or a declared name"))?;
        self.needs_format_13 |= parts.len() > 1 || matches!(self.token(), Token::Placeholder(_));
        self.at += 2 * parts.len() - 1;
        Ok(target)
    }

    pub(super) fn variable(&mut self) -> Result<usize> {
        match self.reference()? {
            Target { variable, field: None } => Ok(variable),
            _ => Err(self.syntax_error("expected a variable, and not a field")),
        }
    }

    /// Parses the name of a variable or of a field that is assigned.
    pub(super) fn target(&mut self) -> Result<Target> {
        let target = self.reference()?;
        let Variable { name, is_constant, .. } = &self.variables[target.variable];
        if *is_constant {
            return Err(self.invalid(sqlstate::ERROR_IN_ASSIGNMENT, &format!("variable \"{name}\" is CONSTANT")));
        }
        Ok(target)
    }

    pub(super) fn targets(&mut self) -> Result<Vec<Target>> {
        let mut targets = vec![self.target()?];
        while self.take_token(&Token::Comma) {
            targets.push(self.target()?);
        }
        Ok(targets)
    }
}
