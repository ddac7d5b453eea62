//! Executes INSERT, UPDATE and DELETE on DataFusion: a query computes the changes, which are then
//! written.
//!
//! UPDATE and DELETE become a SELECT of the primary key, the old values of every column that the statement reads, and
//! the new values. For `UPDATE t SET n = n + 1`:
//!
//! 1. The query reads `n = 10` and computes 11.
//! 2. Another client sets `n = 20`.
//! 3. The change arrives with the old value 10, so the write only locks the row, and returns `Conflict`.
//! 4. The statement runs again for the same rows (`attempts`), reads 20 and writes 21.
//!
//! In a statement that also reads other rows, `exec::recheck` takes the place of step 4.
//!
//! All rows are collected before the first is written, so a statement never sees its own changes. RETURNING is also
//! computed before the write, so an error in it changes nothing.
//!
//! `exec::triggers` runs the statements that fire triggers, with the rows that `whole_rows` computes. It also runs
//! those whose VOLATILE functions must see their changes (`row_by_row`).

mod arbiter;
mod attempts;
pub mod bulk;
mod by_key;
mod casts;
pub(super) mod condition_zone;
mod conflict;
mod copy;
mod defaults;
mod effects;
mod extra_columns;
mod insert;
mod joined_wildcards;
mod literal_rows;
mod moved;
mod parts;
mod projection;
mod retries;
mod returning;
mod row_by_row;
mod select;
mod values;
mod volatile_rows;
mod whole_rows;
mod wide_numbers;

pub(super) use arbiter::{Arbiter, changed_twice_error};
pub use attempts::Attempts;
pub(super) use by_key::{KeyedChange, KeyedSelect};
pub(super) use casts::{SourceCasts, TargetTypes, has_styles, needs_typed_cast, target_types, typed_cast};
pub(super) use conflict::{ChangedRow, ConflictUpdate, conditional_update, insert_change, inserts_for_absent_rows};
pub(super) use defaults::{
    DefaultInputs, apply_time_zone, check_complete_row, coerce_given_values, merged_rows, missing_defaults,
    sequence_of, statement_start_us,
};
pub use effects::{CallMark, Effects};
pub(super) use insert::{InsertRows, arbiters, unconditional_insert_change};
pub(super) use literal_rows::{as_scanned, declared_sql_type};
pub(super) use parts::{ChangedKeys, PendingWrites};
pub(super) use projection::RowFrame;
pub(super) use retries::Retries;
pub(super) use returning::Returning;
pub(super) use row_by_row::{LateInputs, RowByRow, late_defaults};
pub(super) use select::{TargetRowsQuery, add_columns_read, keep_first_of_each, query_of};
pub(super) use whole_rows::{ConflictAction, EvaluatedInsert, LockedRows, TargetRow, change_between};

use crate::body::datum::ANY_CHAR;
use crate::cache::StatementCache;
use crate::expand::{nextval, views};
use crate::parse::assigned_rows::drop_other_items;
use crate::program::variable_of_placeholder;
use crate::queries::{QueryEngine, QueryRequest, RowStream};
use crate::statement::Statement;
pub(crate) use crud::change::{coerce_to_column, null_violation};
use model::{Code, ColumnType, Error, ExecutorChoice, Result, Table, Value, text};
use postgres::datetime::is_date_or_time;
use sql_cluster::result::{ResultColumn, ResultType, RowSet};
use sql_cluster::stop::StopFlag;
use sql_cluster::{Cluster, FunctionCaller, RowChange, Schema};
use sql_syntax::literal;
use sql_syntax::stored_value::{declared_type, stored_as};
use sql_syntax::time_zone::assignment_in_dialect;
use sqlparser::ast::{Expr, Query};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use zones::TimeZone;

/// Limits on DML statements.
#[derive(Clone, Copy, Debug)]
pub struct DmlLimits {
    /// The maximum number of rows that one statement may change.
    pub rows_max: usize,
    /// The maximum number of retries after concurrent changes of the rows.
    pub retries_max: u32,
}

impl Default for DmlLimits {
    fn default() -> Self {
        Self { rows_max: 1_000_000, retries_max: 10 }
    }
}

/// One execution of a statement that changes rows.
pub struct DmlExecution<'a> {
    pub engine: &'a dyn QueryEngine,
    /// The plans of the assignments of `by_key`.
    pub projections: &'a Mutex<StatementCache<light::Projection>>,
    pub executor: ExecutorChoice,
    /// Runs the interpreted functions that the statement calls.
    pub caller: &'a dyn FunctionCaller,
    pub calls: CallMark<'a>,
    pub cluster: &'a Arc<dyn Cluster>,
    pub text: &'a str,
    pub params: &'a [Value],
    pub limits: DmlLimits,
    pub deadline: Instant,
    /// When the statement began, in microseconds since 1970-01-01 UTC.
    pub now_us: i64,
    /// The session's time zone.
    pub zone: TimeZone,
    /// Whether the INSERT has OVERRIDING SYSTEM VALUE.
    pub overrides: bool,
    /// The memory limit of each of the statement's queries on each instance.
    pub memory_bytes_max: usize,
    pub stop: &'a StopFlag,
}

/// A callback that validates the rows of RETURNING before anything is written.
pub type RowCheck<'a> = &'a (dyn Fn(&RowSet) -> Result<()> + Sync);

/// The result of a DML statement.
pub struct DmlResult {
    /// Rows changed.
    pub count: u64,
    /// The rows of RETURNING.
    pub returned: Option<RowSet>,
}

/// The computed changes of a statement, ready to be written.
pub(super) struct WritePlan {
    table: Arc<Table>,
    changes: Vec<RowChange>,
    returned: Option<RowSet>,
    /// Whether the keys of the new rows were looked up in secondary unique indexes.
    has_looked_up_keys: bool,
}

impl DmlExecution<'_> {
    /// Executes the statement. `began_writing` is set before the first write, after which a retry is no longer safe.
    /// `check` may reject the rows of RETURNING before that.
    ///
    /// Errors: name and type errors before anything is written; `DuplicateKey` and the like from the storages.
    pub async fn run(
        &self,
        statement: &Statement,
        began_writing: &AtomicBool,
        check: RowCheck<'_>,
    ) -> Result<DmlResult> {
        let (mut retries, mut attempts) = (Retries::new(self.limits.retries_max), Attempts::default());
        loop {
            let plan = self.plan(statement, &mut attempts).await?;
            if let Some(result) = self.write(plan, began_writing, check, &mut retries).await? {
                return Ok(result);
            }
            self.undo_calls().await?;
        }
    }

    /// Writes the changes. Returns None if they must be computed again.
    pub(super) async fn write(
        &self,
        plan: WritePlan,
        began_writing: &AtomicBool,
        check: RowCheck<'_>,
        retries: &mut Retries,
    ) -> Result<Option<DmlResult>> {
        plan.returned.iter().try_for_each(check)?;
        began_writing.store(true, Ordering::Relaxed);
        retries.before_write(&plan.changes, plan.has_looked_up_keys);
        let written = match plan.changes.is_empty() {
            true => Ok(0),
            false => self.cluster.write(&plan.table, plan.changes, self.deadline).await,
        };
        match written {
            Ok(count) => Ok(Some(DmlResult { count, returned: plan.returned })),
            Err(error) => retries.check(error).map(|()| None),
        }
    }

    /// Undoes the writes of the statement's functions, before it is computed again.
    pub(super) async fn undo_calls(&self) -> Result<()> {
        self.calls.undo_writes(&**self.cluster, self.deadline).await
    }

    async fn plan(&self, statement: &Statement, attempts: &mut Attempts) -> Result<WritePlan> {
        match statement {
            Statement::Insert(insert) => self.plan_insert(insert, &ChangedKeys::default()).await,
            Statement::Update(_) | Statement::Delete(_) => self.plan_update_or_delete(statement, attempts, None).await,
            other => Err(Error::internal(format!("expected INSERT, UPDATE or DELETE, found {}", other.kind()))),
        }
    }

    /// Waits for this instance to catch up before a global table is read. It is read locally, and writes made through
    /// other instances may not have arrived yet.
    async fn catch_up(&self, table: &Table) -> Result<()> {
        if table.is_global() { self.cluster.catch_up(self.deadline).await } else { Ok(()) }
    }

    pub(crate) fn request(&self, query: Box<Query>) -> QueryRequest<'_> {
        QueryRequest {
            query,
            rows_max: self.limits.rows_max,
            rows_needed: None,
            memory_bytes_max: self.memory_bytes_max,
            deadline: self.deadline,
            stop: self.stop.clone(),
            executor: self.executor,
            prefers_exact_products: false,
            caller: self.caller,
        }
    }

    /// All rows of a query that has a column for each target.
    async fn rows(&self, query: Box<Query>, targets: &TargetTypes) -> Result<Vec<Vec<Value>>> {
        self.rows_of_widths(self.run_query(query).await?, targets.len(), targets).await
    }

    /// Runs a query whose placeholders are substituted, under the limits of a write.
    async fn run_query(&self, mut query: Box<Query>) -> Result<Box<dyn RowStream>> {
        let schema = self.cluster.schema();
        views::expand(&mut query, &*schema)?;
        nextval::evaluate_nextval(&mut query, &*schema, self.cluster, self.deadline).await?;
        self.engine.query(self.cluster, self.request(query)).await
    }

    /// All rows of a query that has columns for at least `width_min` of the targets.
    async fn rows_of_widths(
        &self,
        mut stream: Box<dyn RowStream>,
        width_min: usize,
        targets: &TargetTypes,
    ) -> Result<Vec<Vec<Value>>> {
        let found = stream.columns().len();
        if !(width_min..=targets.len()).contains(&found) {
            return Err(wrong_width_error(found, targets.len()));
        }
        let (columns, mut rows) = (stream.columns().to_vec(), Vec::new());
        let source =
            |(column, ty): (&ResultColumn, _)| if column.ty == ResultType::ANY_CHAR { Some(ANY_CHAR) } else { ty };
        let sources: Vec<_> = columns.iter().zip(stream.stored_types()).map(source).collect();
        let uses_binder = self.cluster.schema().uses_binder();
        let casts = SourceCasts::of_query(&sources, targets, &*self.cluster.schema())
            .with_vectors(|column| stream.is_vector(column));
        while let Some(mut batch) = stream.next_values().await? {
            if uses_binder {
                batch.iter_mut().try_for_each(|row| wide_numbers::round_row(row, &sources, targets))?;
            }
            batch.iter_mut().try_for_each(|row| parse_timestamptz_columns(row, &columns, self.zone))?;
            batch.iter_mut().try_for_each(|row| casts.apply(row))?;
            rows.extend(batch);
            self.check_row_count(rows.len())?;
        }
        Ok(rows)
    }

    /// Errors: `LimitExceeded` if a statement may not change so many rows.
    fn check_row_count(&self, count: usize) -> Result<()> {
        if count > self.limits.rows_max {
            let message = format!("the statement changes more than {} rows", self.limits.rows_max);
            return Err(Error::new(Code::LimitExceeded, message).with_hint("change them in several statements"));
        }
        Ok(())
    }
}

/// A result has its instants as strings in UTC. An assignment in another zone needs to know that they are instants.
///
/// Errors: `ValueOutOfRange`.
pub(super) fn parse_timestamptz_columns(row: &mut [Value], columns: &[ResultColumn], zone: TimeZone) -> Result<()> {
    for (value, column) in row.iter_mut().zip(columns) {
        let mut types = [ColumnType::TimestampTz, ColumnType::TimestampTz.array()].into_iter();
        if !zone.is_utc()
            && let Some(ty) = types.find(|ty| column.ty == (*ty).into())
        {
            *value = std::mem::replace(value, Value::Null).coerce(ty)?;
        }
    }
    Ok(())
}

pub(super) fn wrong_width_error(found: usize, needed: usize) -> Error {
    Error::new(Code::InvalidStatement, format!("the query has {found} columns, but {needed} are needed"))
}

/// Returns the expression that a query selects for a value of SET.
fn assigned_value(mut value: Expr, ty: ColumnType, schema: &dyn Schema) -> Expr {
    drop_other_items(&mut value, schema);
    if !schema.uses_binder() {
        return assignment_in_dialect(value, ty, schema.dialect());
    }
    // The storage converts a literal by itself, unless that depends on the session.
    let is_literal = literal::exact_constant(&value).is_some() || variable_of_placeholder(&value).is_some();
    let needs_session = is_date_or_time(ty) || text::is_text(ty) && !schema.time_zone().is_utc();
    if is_literal && !needs_session { value } else { stored_as(value, declared_type(ty, None)) }
}

/// Returns the expression that a query selects for a value of INSERT.
pub(super) fn inserted_value(value: Expr, ty: ColumnType, schema: &dyn Schema) -> Expr {
    match schema.uses_binder() && literal::exact_constant(&value).is_none() {
        true => stored_as(value, declared_type(ty, None)),
        false => value,
    }
}

/// The constant default of a column as an expression. NULL stands in for a computed default.
fn default_expression(table: &Table, column: usize) -> Expr {
    literal::expression(table.columns[column].default.as_ref().unwrap_or(&Value::Null))
}
