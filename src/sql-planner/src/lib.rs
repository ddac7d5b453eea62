//! Turns the binder's typed tree into a logical plan for DataFusion or for the light executor, in which no type is
//! left to infer.
//!
//! Comparisons, logic and join keys become DataFusion's own operators, so that its optimizer and the choice of indexes
//! see them. Everything else is a *kernel* that evaluates a part of the typed tree.
//!
//! | | |
//! |---|---|
//! | `entry` | the planner that the engine calls |
//! | `lowering` | plans for the light executor; the folders below are for DataFusion |
//! | `relations` | scans, joins, groups, windows, set operations and WITH |
//! | `exprs` | expressions, and the keys by which rows are compared |
//! | `kernels` | the functions that the plans call |
//! | `forms` | the Arrow types that hold the values of each type |
//! | `results` | the types and forms of a statement's columns |
//! | `indexes` | the partial and expression indexes that a query may use |
//! | `catalog` | the schema as the binder sees it |

mod catalog;
mod entry;
mod exprs;
mod forms;
mod indexes;
mod kernels;
mod lowering;
mod relations;
mod results;

pub use entry::BinderPlanner;

use binder::relation::BoundQuery;
use catalog::SchemaCatalog;
use datafusion::common::Column;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::LogicalPlan;
use datafusion::logical_expr::planner::ContextProvider;
use exprs::Lowered;
use model::Value;
use postgres::values::Style;
use scalar::{ColumnId, Expr, Type};
use sql_functions::errors::{from_datafusion_error, to_datafusion_error};
use std::collections::BTreeMap;

/// Builds the plan of one execution, with the values of its parameters.
///
/// Errors: `Unsupported`; those of constants that the plan depends on, such as a negative LIMIT.
fn plan(
    query: &BoundQuery,
    parameters: &[Value],
    catalog: &SchemaCatalog<'_>,
    names: &dyn ContextProvider,
) -> model::Result<LogicalPlan> {
    let mut planner = Planner {
        query,
        parameters,
        catalog,
        style: catalog.style,
        names,
        columns: BTreeMap::new(),
        with_queries: BTreeMap::new(),
        repeated_columns: 0,
        doublings: 0,
        next_number: query.columns.len(),
    };
    planner.statement().map_err(from_datafusion_error)
}

struct Planner<'a> {
    query: &'a BoundQuery,
    parameters: &'a [Value],
    catalog: &'a SchemaCatalog<'a>,
    style: &'a Style,
    names: &'a dyn ContextProvider,
    /// The plan's column for each of the tree's. A part that is planned again gets new ones.
    columns: BTreeMap<ColumnId, Lowered>,
    /// Each has the number of columns in its whole plan.
    with_queries: BTreeMap<usize, (relations::Derived, usize)>,
    /// The columns in the plans of WITH queries, from their second use on.
    repeated_columns: usize,
    /// The number of enclosing subqueries that are being planned a second time.
    doublings: usize,
    next_number: usize,
}

impl Planner<'_> {
    /// Returns a number that no column has.
    fn new_id(&mut self) -> ColumnId {
        model::budget::checkpoint();
        self.next_number += 1;
        ColumnId(self.next_number)
    }

    /// No two columns of a plan have the same name, so DataFusion cannot confuse them.
    fn new_name(&mut self) -> Column {
        Column::new_unqualified(format!("#{}", self.new_id().0))
    }

    /// Lets typed trees read a value that has been lowered.
    fn as_column(&mut self, value: Lowered) -> Expr {
        let (id, ty) = (self.new_id(), value.ty.clone());
        self.columns.insert(id, value);
        Expr::column(id, ty)
    }

    fn type_of(&self, id: ColumnId) -> Type {
        self.query.columns[id.0].ty.clone()
    }
}

fn unsupported(what: impl std::fmt::Display) -> DataFusionError {
    to_datafusion_error(scalar::errors::unsupported(what))
}

/// For something that the binder or the engine guarantees.
fn expected<T>(found: Option<T>, what: &str) -> DfResult<T> {
    found.ok_or_else(|| to_datafusion_error(model::Error::internal(format!("the planner lacks {what}"))))
}
