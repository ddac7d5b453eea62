//! The interface between the front end and the query engine.
//!
//! The engine implements this; tests of the front implement it with canned rows.

use crate::plain_numeric::with_all_digits;
use async_trait::async_trait;
use model::{ColumnType, ExecutorChoice, Result, Value};
use postgres::types::{Field, Type};
use sql_cluster::result::{ResultColumn, RowSet, RowSink};
use sql_cluster::stop::StopFlag;
use sql_cluster::{Cluster, FunctionCaller, Schema};
use sql_syntax::parameter::Parameters;
use sql_syntax::qualified::QualifiedQuery;
use sqlparser::ast::{CastKind, DataType, Expr, Query, SelectItem, SetExpr};
use std::sync::Arc;
use std::time::Instant;

/// A query for the engine, with all placeholders already substituted.
#[derive(Clone)]
pub struct QueryRequest<'a> {
    pub query: Box<Query>,
    /// The maximum number of rows; exceeding it is `LimitExceeded`.
    pub rows_max: usize,
    /// Set if only so many rows are read. Functions need not be called for others, which may then be missing.
    pub rows_needed: Option<usize>,
    /// Memory that the query may take on each instance; more is `LimitExceeded`.
    pub memory_bytes_max: usize,
    /// The time by which the result has to be complete.
    pub deadline: Instant,
    /// Cancels the query, even in the middle of a long computation.
    pub stop: StopFlag,
    /// The executor that the caller has asked for.
    pub executor: ExecutorChoice,
    /// Whether wide products get their exact scale if they fit it, even where a smaller one would drop only zeros.
    pub prefers_exact_products: bool,
    /// Runs the interpreted functions that the query calls.
    pub caller: &'a dyn FunctionCaller,
}

/// A running query. Dropping it ends the query everywhere.
#[async_trait]
pub trait RowStream: Send {
    fn columns(&self) -> &[ResultColumn];

    /// For each column, the table column type that can store its values; None where there is none.
    fn stored_types(&self) -> Vec<Option<ColumnType>> {
        self.columns().iter().map(|column| ColumnType::from_name(column.ty.name())).collect()
    }

    /// Like `stored_types`, for values that another query is going to read. A cast to these types rounds none.
    fn exact_types(&self) -> Vec<Option<ColumnType>> {
        let types = self.stored_types().into_iter().zip(self.columns());
        types.map(|(ty, column)| if column.ty.is_padded() { ty } else { ty.map(with_all_digits) }).collect()
    }

    /// Whether a column is an `int2vector` or an `oidvector`, which is stored as an array but has another text.
    fn is_vector(&self, _column: usize) -> bool {
        false
    }

    /// Appends the next batch of rows to `out`, each as a MessagePack array in the client format. Returns the number of
    /// rows; None at the end.
    async fn next_encoded(&mut self, out: &mut Vec<u8>) -> Result<Option<usize>>;

    /// The next batch of rows as values; None at the end.
    async fn next_values(&mut self) -> Result<Option<Vec<Vec<Value>>>>;
}

#[async_trait]
pub trait QueryEngine: Send + Sync {
    /// Plans the query and begins to run it.
    ///
    /// Errors: name and type errors, before any row is read.
    async fn query(&self, cluster: &Arc<dyn Cluster>, input: QueryRequest<'_>) -> Result<Box<dyn RowStream>>;

    /// Runs a query, sends its rows to `sink`, and returns the last ones. Only the request limits their number.
    async fn stream(&self, cluster: &Arc<dyn Cluster>, input: QueryRequest<'_>, sink: &dyn RowSink) -> Result<RowSet>;

    /// Fully qualifies every name in a query, so that its meaning does not depend on where it is used or on columns
    /// added later. Returns the internal and the user-visible name of each output column.
    ///
    /// Errors: name resolution errors.
    fn resolve(&self, schema: &dyn Schema, query: &mut Query) -> Result<Vec<(String, String)>>;

    /// Like `resolve`, into the form of `sql_syntax::qualified`. Only for a schema that `uses_binder`.
    ///
    /// Errors: name and type errors.
    fn qualify(&self, schema: &dyn Schema, query: &mut Query) -> Result<QualifiedQuery>;

    /// Plans a query without running it, and returns its columns with PostgreSQL's names for the engine's types.
    ///
    /// Errors: name and type errors.
    fn fields(&self, schema: &Arc<dyn Schema>, query: &Query) -> Result<Vec<Field>>;

    /// Returns the columns of a query as a client sees them. It gives a type to each parameter that is `Type::UNKNOWN`,
    /// if a use in the query implies one. Only for a schema that `uses_binder`.
    ///
    /// Errors: name and type errors.
    fn describe(&self, schema: &dyn Schema, query: &Query, parameters: &mut [Type]) -> Result<Vec<Field>>;

    /// A result has each record as its text. Returns for each such column of a query the type to which another query
    /// can cast that text back. The list may end early.
    ///
    /// Errors: name and type errors.
    fn record_types(&self, schema: &dyn Schema, query: &Query) -> Result<Vec<Option<DataType>>>;

    /// Fails if a query has a name that it does not define itself, such as a column of an enclosing query.
    fn check_names(&self, schema: &dyn Schema, query: &mut Query) -> Result<()> {
        match schema.uses_binder() {
            true => self.describe(schema, query, &mut []).map(drop),
            false => self.resolve(schema, query).map(drop),
        }
    }

    /// Errors: name and type errors, also for a constant that the readers of this view would read differently.
    fn check_view(&self, schema: &Arc<dyn Schema>, query: &Query) -> Result<()>;

    /// Plans a query for the light executor, whatever the values of its placeholders. Also returns its columns.
    ///
    /// Errors: name and type errors; `Unsupported` for what the light executor lacks.
    fn lower_query(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::planner::Query, Vec<ResultColumn>)>;

    /// Like `lower_query`, for the select list and the WHERE clause alone. The columns in FROM stand for an input row.
    fn lower_projection(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::Projection, Vec<ResultColumn>)>;

    /// Whether a query, with its views and functions expanded, may return other rows when it reads a snapshot again.
    fn is_nondeterministic(&self, query: &Query) -> Result<bool>;

    /// Whether a function computes a value over many rows.
    fn is_aggregate(&self, name: &str) -> bool;

    /// Returns the distributed plan, one line per step. With `analyze`, runs the query and includes the measured costs.
    async fn explain(&self, cluster: &Arc<dyn Cluster>, input: QueryRequest<'_>, analyze: bool) -> Result<Vec<String>>;
}

pub(crate) fn cast_to(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None }
}

/// Casts the columns of a generated query, from the position `first` on, to these `QueryEngine::record_types`.
pub(crate) fn restore_records(query: &mut Query, first: usize, types: &[Option<DataType>]) {
    let SetExpr::Select(select) = &mut *query.body else { return };
    for (item, ty) in select.projection.iter_mut().skip(first).zip(types) {
        if let (SelectItem::ExprWithAlias { expr, .. }, Some(ty)) = (item, ty) {
            *expr = cast_to(expr.clone(), ty.clone());
        }
    }
}
