//! Computes the values of a write as an assignment would, with cached programs.
//!
//! `INSERT INTO audit VALUES (now(), to_jsonb(NEW))` then has only constants, so no query is planned for each call.

use super::Interpreter;
use crate::program::variable_of_placeholder;
use crate::routine::compiled::Bound;
use crate::routine::formula::{Formula, Inputs};
use crate::routine::typed::assigned_to_columns;
use crate::statement::{Insert, OnConflict, Statement};
use model::ColumnType;
use model::program::Step;
use sql_syntax::literal;
use sqlparser::ast::Expr;
use zones::TimeZone;

/// Whether a value of this type is assigned to a column in the same way from a variable and from a query.
fn is_assigned_alike(from: ColumnType, to: ColumnType, zone: TimeZone) -> bool {
    use ColumnType as T;
    match (from, to) {
        (T::Text | T::Varchar { .. }, T::Text | T::Varchar { .. }) | (T::Json, T::Jsonb) => true,
        (T::TimestampTz, T::Timestamp) => zone.is_utc(),
        // The scale of a quotient depends on the types of its operands, which differ between the two.
        (T::Decimal { .. } | T::Array(_), _) => false,
        _ => from == to || from.is_integer() && to.is_integer(),
    }
}

impl Interpreter<'_> {
    /// Returns a copy of an INSERT or UPDATE with further inputs in place of the values that need no query. An error is
    /// left to the statement, which may not reach that value.
    pub(super) fn with_computed_values(&self, bound: &Bound<Statement>, inputs: &mut Inputs) -> Option<Statement> {
        if self.is_basic() || !matches!(bound.tree, Statement::Insert(_) | Statement::Update(_)) {
            return None;
        }
        let is_once_each = matches!(bound.tree, Statement::Insert(Insert { on_conflict: OnConflict::Fail, .. }));
        let (mut statement, schema, zone) = (bound.tree.clone(), self.execution().cluster.schema(), self.zone());
        let cells = assigned_to_columns(&mut statement, &*schema);
        let formulas =
            bound.assigned.get_or_init(|| cells.iter().map(|(value, _)| Formula::new(Expr::clone(value))).collect());
        // The schema may have changed since the statement was bound.
        if formulas.len() != cells.len() {
            return None;
        }
        let mut computed = Vec::new();
        for ((cell, ty), formula) in cells.into_iter().zip(formulas) {
            if variable_of_placeholder(cell).is_some() || literal::constant_value(cell).is_some() || !formula.is(cell) {
                continue;
            }
            let program = formula.program(&inputs.types, self.rules.in_zone(zone), self.compiled.kind);
            let is_random =
                program.steps.iter().flat_map(|it| &it.steps).any(|it| matches!(it, Step::Random | Step::NewUuid));
            if (is_once_each || !is_random)
                && let Some(Ok(value)) = self.compute_locally(formula, inputs, zone)
                && is_assigned_alike(value.ty, ty, zone)
            {
                computed.push((cell, value));
            }
        }
        for (cell, value) in computed {
            *cell = inputs.add(value);
        }
        Some(statement)
    }
}
