//! The columns whose values every write computes from the rest of the row.
//!
//! There are three kinds: generated columns, the [key columns](crate::index) of indexes, and the columns that a pending
//! schema change [derives](crate::conversion). The storage computes them whatever a request has in their positions. A
//! router computes them too if it needs the values, as for RETURNING and ON CONFLICT.

use crate::error::{Code, Error, Result};
use crate::program::{CompiledExpression, EvalContext};
use crate::sqlstate;
use crate::table::{Column, Table};
use crate::value::Value;
use std::collections::BTreeMap;

/// A row and the values that were computed from it, by position.
pub struct ComputedRow<'a> {
    row: &'a dyn EvalContext,
    pub computed: BTreeMap<usize, Value>,
}

impl EvalContext for ComputedRow<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        self.computed.get(&position).map_or_else(|| self.row.column(position), |value| Ok(value.clone()))
    }
}

/// The values of all columns of a row, as the input of expressions.
pub struct CompleteRow<'a>(pub &'a [Value]);

impl EvalContext for CompleteRow<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        self.0.get(position).cloned().ok_or_else(short_row_error)
    }
}

fn short_row_error() -> Error {
    Error::internal("a row is shorter than its table")
}

impl Column {
    /// The expression of GENERATED ALWAYS AS (...) STORED.
    pub fn generation_expression(&self) -> Option<&CompiledExpression> {
        self.expression.as_deref().filter(|_| !self.hidden)
    }

    /// Whether a request may have NULL for the column. A computed one is checked once it has its value.
    #[inline]
    pub fn accepts_null(&self) -> bool {
        self.nullable || self.expression.is_some()
    }
}

impl Table {
    pub fn has_computed_columns(&self) -> bool {
        !self.rewrites.derived.is_empty() || self.columns.iter().any(|column| column.expression.is_some())
    }

    /// The position and the expression of each generated column.
    pub fn generated_columns(&self) -> impl Iterator<Item = (usize, &CompiledExpression)> {
        self.columns.iter().enumerate().filter_map(|(at, column)| Some((at, column.generation_expression()?)))
    }

    /// The visible columns that are not generated.
    pub fn assignable_positions(&self) -> impl Iterator<Item = usize> + '_ {
        self.visible_positions().filter(|at| self.columns[*at].expression.is_none())
    }

    /// Computes the columns in the order of their positions, so an expression can read the computed ones before it.
    ///
    /// Errors: those of the expressions.
    pub fn compute_columns<'a>(&self, row: &'a dyn EvalContext) -> Result<ComputedRow<'a>> {
        let mut whole = ComputedRow { row, computed: BTreeMap::new() };
        // Labels come first, because a generated column may precede those that it reads.
        for (at, program) in self.rewrites.derived.iter().filter(|(_, program)| program.is_relabeling()) {
            whole.computed.insert(*at, program.evaluate(row)?);
        }
        for (at, column) in self.columns.iter().enumerate() {
            let derived = || self.rewrites.derived.get(&at).filter(|program| !program.is_relabeling());
            let Some(program) = column.expression.as_deref().or_else(derived) else {
                continue;
            };
            let value = program.evaluate(&whole).map_err(|error| error.with_subject(&program.text))?;
            whole.computed.insert(at, value);
        }
        Ok(whole)
    }

    /// Checks a row, and puts the values of its computed columns into it.
    ///
    /// Errors: those of `check_row`.
    pub fn complete_row(&self, row: &mut [Value]) -> Result<()> {
        for (at, value) in self.check_row(&CompleteRow(row))? {
            *row.get_mut(at).ok_or_else(short_row_error)? = value;
        }
        Ok(())
    }

    /// Returns the error for a value that a user gives to a generated column.
    pub fn generated_column_error(&self, position: usize) -> Error {
        let name = &self.columns[position].name;
        let message = format!("column \"{name}\" of table \"{}\" is a generated column and cannot be set", self.name);
        Error::precise(Code::InvalidStatement, sqlstate::GENERATED_ALWAYS, message).with_hint("leave it out")
    }

    pub(crate) fn validate_generated_columns(&self) -> Result<()> {
        for (at, program) in self.generated_columns() {
            let column = &self.columns[at];
            let refuse = |code, fault: &str| Error::new(code, format!("generated column \"{}\" {fault}", column.name));
            if column.default.is_some() || column.generated.is_some() {
                return Err(refuse(Code::InvalidStatement, "cannot have a default"));
            }
            // Refuse a generated key column: a router needs the key before the row reaches a storage.
            if self.primary_key.contains(&at) {
                let error = refuse(Code::Unsupported, "is not supported in a primary key or a sharding key");
                return Err(error.with_hint("declare it UNIQUE instead"));
            }
            if program.columns().any(|read| self.columns.get(read).is_none_or(|input| input.expression.is_some())) {
                let error = refuse(Code::InvalidStatement, "cannot read a generated column");
                return Err(error
                    .with_sqlstate(sqlstate::INVALID_OBJECT_DEFINITION)
                    .with_hint("repeat its expression"));
            }
        }
        Ok(())
    }

    /// All stored expressions that read columns.
    pub fn row_expressions(&self) -> impl Iterator<Item = &CompiledExpression> {
        let of_checks = self.checks.iter().map(|check| &check.program);
        let of_columns = self.columns.iter().filter_map(Column::generation_expression);
        of_checks.chain(of_columns).chain(self.indexes.iter().flat_map(|index| index.expressions()))
    }

    /// Like `row_expressions`, but mutable, and also with those of key columns.
    pub fn row_expressions_mut(&mut self) -> impl Iterator<Item = &mut CompiledExpression> {
        let of_checks = self.checks.iter_mut().map(|check| &mut check.program);
        let of_columns = self.columns.iter_mut().filter_map(|column| column.expression.as_deref_mut());
        let definitions = self.indexes.iter_mut().filter_map(|index| index.definition.as_deref_mut());
        of_checks.chain(of_columns).chain(definitions.flat_map(|definition| definition.expressions_mut()))
    }
}
