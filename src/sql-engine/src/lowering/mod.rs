//! Lowers DataFusion's logical plan to the input of the light executor.
//!
//! The plan has passed the same steps as one that DataFusion runs: name resolution, picodata's type rules and
//! DataFusion's type coercion. So both executors give a statement the same meaning. Only DataFusion's optimizer is left
//! out. Whatever the light executor lacks is reported as `Unsupported`.

mod aggregates;
mod exprs;
mod functions;
mod kernel;
mod patterns;
mod recursion;
mod relations;
pub mod standalone;
mod windows;

pub use kernel::load as load_kernel;

use datafusion::common::{Column, DFSchemaRef};
use datafusion::logical_expr::LogicalPlan;
use light::building::Subquery;
use light::planner::{Query, unsupported};
use light::{Expr, Projection, Slot};
use model::{ColumnType, Result};
use recursion::WorkTable;
use sql_functions::errors::from_datafusion_error;
use sql_functions::types::stored_type;
use sql_syntax::parameter::Parameters;

/// The columns that expressions can read, and their slots.
#[derive(Clone)]
struct Scope {
    schema: DFSchemaRef,
    slots: Vec<Slot>,
}

struct Lowering<'p> {
    parameters: &'p Parameters,
    slot_count: usize,
    /// The scopes of the enclosing queries, the innermost last.
    outer: Vec<Scope>,
    /// The correlated subqueries of the expressions that were lowered since the last operator was built.
    pending: Vec<Subquery>,
    uncorrelated: Vec<Subquery>,
    /// The work table of the recursive term that is being lowered, until the term reads it.
    work_table: Option<WorkTable>,
    /// Whether the current expression may be skipped for some rows, as a branch of CASE is.
    is_conditional: bool,
    /// Whether the current expression is evaluated only for the rows of the result.
    is_output: bool,
    /// Whether the expression is not part of a query: see `standalone`.
    is_standalone: bool,
    /// Whether intervals and arrays may be results of calls. Builds before format 11 cannot evaluate those.
    computes_all_column_types: bool,
    /// The nesting of expressions and operators at this point.
    depth: usize,
    /// An estimate of the memory of the expressions so far.
    expr_bytes: usize,
    /// An estimate of the memory of a standalone expression's compiled regular expressions.
    pattern_bytes: usize,
}

/// Converts a logical plan to the input of the light executor's planner.
///
/// Errors: `Unsupported` for what the light executor lacks.
pub fn lower_query(plan: &LogicalPlan, parameters: &Parameters) -> Result<Query> {
    let mut lowering = Lowering::new(parameters);
    let (relation, scope) = lowering.lower_result(plan)?;
    let Lowering { slot_count, uncorrelated, expr_bytes, .. } = lowering;
    let argument_count = parameters.types.len();
    let (outputs, output_types) = (scope.slots, stored_types(plan));
    Ok(Query { argument_count, slot_count, expr_bytes, uncorrelated, relation, outputs, output_types, changes: None })
}

/// Lowers the select list and the WHERE clause of a query. The columns of its FROM clause stand for the input row.
///
/// Errors: `Unsupported`.
pub fn lower_projection(plan: &LogicalPlan, parameters: &Parameters) -> Result<Projection> {
    let LogicalPlan::Projection(projection) = plan else { return Err(unsupported("it has an unusual select list")) };
    let (condition, input) = match &*projection.input {
        LogicalPlan::Filter(filter) => (Some(&filter.predicate), &*filter.input),
        input => (None, input),
    };
    if !matches!(input, LogicalPlan::SubqueryAlias(_) | LogicalPlan::Join(_) | LogicalPlan::EmptyRelation(_)) {
        return Err(unsupported("it has an aggregate, window or set-returning function"));
    }
    let mut lowering = Lowering { is_output: true, ..Lowering::new(parameters) };
    let scope = lowering.new_scope(input.schema());
    let condition = condition.map_or(Ok(Expr::boolean(true)), |condition| lowering.expr(condition, &scope))?;
    let values = projection.expr.iter().map(|expr| lowering.expr(expr, &scope)).collect::<Result<_>>()?;
    if !lowering.pending.is_empty() || !lowering.uncorrelated.is_empty() {
        return Err(unsupported("it has a subquery in RETURNING or ON CONFLICT"));
    }
    Ok(Projection { condition, values, types: stored_types(plan), has_own_scales: false })
}

fn stored_types(plan: &LogicalPlan) -> Vec<Option<ColumnType>> {
    plan.schema().fields().iter().map(|field| stored_type(field)).collect()
}

impl Scope {
    fn slot_of(&self, column: &Column) -> Option<Slot> {
        self.slots.get(self.schema.maybe_index_of_column(column)?).copied()
    }
}

impl<'p> Lowering<'p> {
    fn new(parameters: &'p Parameters) -> Self {
        Self {
            parameters,
            slot_count: parameters.types.len(),
            outer: Vec::new(),
            pending: Vec::new(),
            uncorrelated: Vec::new(),
            work_table: None,
            is_conditional: false,
            is_output: false,
            is_standalone: false,
            computes_all_column_types: false,
            depth: 0,
            expr_bytes: 0,
            pattern_bytes: 0,
        }
    }

    fn new_slot(&mut self) -> Slot {
        self.slot_count += 1;
        self.slot_count - 1
    }

    /// Returns the slot that has a value. Unless the value is a slot, adds it to those that must be computed.
    fn slot_for(&mut self, value: Expr, computed: &mut Vec<(Slot, Expr)>) -> Slot {
        if let Expr::Slot(slot) = value {
            return slot;
        }
        let slot = self.new_slot();
        computed.push((slot, value));
        slot
    }

    /// Gives each column of a schema a new slot.
    fn new_scope(&mut self, schema: &DFSchemaRef) -> Scope {
        Scope { schema: schema.clone(), slots: schema.fields().iter().map(|_| self.new_slot()).collect() }
    }

    fn is_argument(&self, slot: Slot) -> bool {
        slot < self.parameters.types.len()
    }
}

/// Converts an error of DataFusion in a result.
fn checked<T>(result: datafusion::error::Result<T>) -> Result<T> {
    result.map_err(from_datafusion_error)
}
