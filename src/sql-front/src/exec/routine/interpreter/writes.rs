//! Computes the values of a write as an assignment would, with cached programs.
//!
//! `INSERT INTO audit VALUES (now(), to_jsonb(NEW))` then has only constants, so its plan does not depend on them.

use super::Interpreter;
use crate::program::variable_of_placeholder;
use crate::routine::compiled::Bound;
use crate::routine::formula::{Formula, Inputs};
use crate::routine::typed::assigned_to_columns;
use crate::statement::{Insert, OnConflict, Statement};
use model::ColumnType;
use sql_cluster::Schema;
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
        (T::Decimal { .. } | T::Numeric { .. } | T::Array(_), _) => false,
        _ => from == to || from.is_integer() && to.is_integer(),
    }
}

/// Each computed value of a write, as its position in `assigned_to_columns` and the placeholder that replaces it.
pub(super) type ComputedValues = Vec<(usize, Expr)>;

/// Returns a copy of a statement with placeholders for its computed values.
pub(super) fn with_computed_values(
    bound: &Bound<Statement>,
    values: &[(usize, Expr)],
    schema: &dyn Schema,
) -> Statement {
    let (mut statement, formulas) = (bound.tree.clone(), bound.assigned.get().map_or(&[][..], Vec::as_slice));
    let mut cells = assigned_to_columns(&mut statement, schema);
    for (at, placeholder) in values {
        // The schema may have changed since the statement was bound.
        if let Some(((cell, ty), (formula, bound_ty))) = cells.get_mut(*at).zip(formulas.get(*at))
            && ty == bound_ty
            && formula.expr() == &**cell
        {
            **cell = placeholder.clone();
        }
    }
    statement
}

impl Interpreter<'_> {
    /// Adds the values of an INSERT or UPDATE that need no query to its inputs. An error is left to the statement,
    /// which may not reach that value.
    pub(super) fn compute_values(&self, bound: &Bound<Statement>, inputs: &mut Inputs) -> ComputedValues {
        if self.is_basic() || !matches!(bound.tree, Statement::Insert(_) | Statement::Update(_)) {
            return Vec::new();
        }
        let is_once_each = matches!(bound.tree, Statement::Insert(Insert { on_conflict: OnConflict::Fail, .. }));
        let formulas = bound.assigned.get_or_init(|| {
            let mut statement = bound.tree.clone();
            let cells = assigned_to_columns(&mut statement, &*self.schema());
            cells.into_iter().map(|(value, ty)| (Formula::new(value.clone()), ty)).collect()
        });
        let mut computed = Vec::new();
        for (at, (formula, ty)) in formulas.iter().enumerate() {
            if variable_of_placeholder(formula.expr()).is_some() || literal::constant_value(formula.expr()).is_some() {
                continue;
            }
            let program = self.program(formula, inputs);
            if (is_once_each || !program.is_random())
                && let Some(Ok(value)) = self.run_program(&program, &inputs.values)
                && is_assigned_alike(value.ty, *ty, program.rules.dialect.time_zone)
            {
                computed.push((at, value));
            }
        }
        computed.into_iter().map(|(at, value)| (at, inputs.add(value))).collect()
    }
}
