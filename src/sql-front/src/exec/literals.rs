//! Fixes the dates and times of a new view, standard body or condition of a trigger: see `time_literals`.

use crate::body::VariableType;
use crate::describe::parameter_types;
use crate::expand::variables::bound_statement;
use crate::parse::body::edits::{BodyText, Edits};
use crate::parse::body::parse_body;
use crate::queries::QueryEngine;
use crate::statement::Statement;
use crate::statement::traversal::walk_whole_statement;
use crate::time_literals::{Fields, Finder, Fixed, Key, Replacer, may_depend};
use model::{Code, ColumnType, Result, Routine};
use pgcatalog::names::quote_literal;
use postgres::datetime::DateContext;
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::position::Position;
use sql_syntax::printing::to_sql;
use sql_syntax::{PUBLIC_SCHEMA, parts, walk};
use sqlparser::ast::{Expr, Query, SelectItem};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fixes literals with the settings of the session that creates a definition.
pub(crate) struct Literals<'a> {
    engine: &'a dyn QueryEngine,
    schema: &'a Arc<dyn Schema>,
    session: DateContext,
    /// Messages about strings that may be such literals, but whose types could not be inferred.
    pub warnings: Vec<String>,
}

impl<'a> Literals<'a> {
    pub fn new(engine: &'a dyn QueryEngine, schema: &'a Arc<dyn Schema>) -> Self {
        let session = schema.dialect().map(|dialect| dialect.date_context(Some(schema.now_us()))).unwrap_or_default();
        Self { engine, schema, session, warnings: Vec::new() }
    }

    /// Errors: those of the statement's budget.
    pub fn fix_in_view(&mut self, query: &mut Query) -> Result<()> {
        let fixed = self.fixed(Statement::Query(Box::new(query.clone())), Vec::new(), Vec::new())?;
        walk::change(query, &mut Replacer(&fixed))
    }

    /// Returns the new text of the WHEN of a trigger on this table; None if it stays.
    ///
    /// Errors: those of the statement's budget.
    pub fn fix_in_condition(&mut self, mut condition: Expr, table: &str) -> Result<Option<String>> {
        let rows = ["old", "new"].map(|name| parts::table(&[PUBLIC_SCHEMA, table], name));
        let query = parts::select(vec![SelectItem::UnnamedExpr(condition.clone())], rows.into(), None);
        let fixed = self.fixed(Statement::Query(Box::new(query)), Vec::new(), Vec::new())?;
        walk::change(&mut condition, &mut Replacer(&fixed))?;
        (!fixed.is_empty()).then(|| to_sql(condition)).transpose()
    }

    /// Returns the new text of a standard body.
    ///
    /// Errors: those of `parse_body`.
    pub fn fix_in_body(&mut self, routine: &Routine) -> Result<String> {
        let (text, schema, mut edits) = (BodyText::new(&routine.body), &**self.schema, Edits::new());
        if !text.indexes().filter_map(|at| text.literal(at)).any(|string| may_depend(self.session, string)) {
            return Ok(routine.body.clone());
        }
        let body = parse_body(routine, schema)?;
        let (mut declared, mut fields) = (Vec::new(), Vec::new());
        for variable in &body.variables {
            declared.push(match &variable.ty {
                VariableType::Scalar(scalar) => Type::of_column(scalar.ty).0,
                _ => Type::TEXT,
            });
        }
        for variable in &body.variables {
            let VariableType::Row(table) = &variable.ty else { continue };
            for column in schema.table(table).iter().flat_map(|table| &table.columns) {
                declared.push(Type::of_declared(column).0);
                fields.push(([variable.name.clone(), column.name.clone()], declared.len()));
            }
        }
        for sql in body.statements() {
            let statement = bound_statement(&body, sql, schema)?;
            for ((start, old), new) in self.fixed(statement, declared.clone(), fields.clone())? {
                let at = Position::of(start).and_then(|at| text.index_of(at));
                let new = quote_literal(&new.text) + if new.needs_cast { "::timestamptz" } else { "" };
                edits.extend(at.filter(|at| text.literal(*at) == Some(&old)).map(|at| (at, new)));
            }
        }
        Ok(text.edited(&edits))
    }

    /// Returns the replacements for a statement's strings. `declared` are the types of its own placeholders.
    fn fixed(&mut self, mut probe: Statement, mut declared: Vec<Type>, fields: Fields) -> Result<BTreeMap<Key, Fixed>> {
        let mut finder = Finder::new(self.session, fields, declared.len());
        walk_whole_statement(&mut probe, &mut finder)?;
        let mut types = Vec::new();
        if let Some(first) = finder.untyped().next() {
            declared.resize(declared.len() + finder.untyped().len(), Type::UNKNOWN);
            match parameter_types(self.engine, self.schema, &probe, &declared) {
                Ok(inferred) => types = inferred,
                // A dump creates routines before the objects that they use, and has fixed literals.
                Err(error) if matches!(error.code, Code::NoSuchTable | Code::NoSuchFunction) => {}
                Err(error) => {
                    model::budget::check()?;
                    self.warnings.push(format!(
                        "a string such as '{first}' needs a cast, or each session reads it with its own time zone: {}",
                        error.message
                    ));
                }
            }
        }
        Ok(finder.into_replacements(|at| {
            let ty = types.get(at).copied().flatten()?;
            ty.element().map_or(ty.column_type(), |element| element.column_type().map(ColumnType::array))
        }))
    }
}
