//! Executes a prepared query, UPDATE or DELETE, on a fiber.

use super::triggers::StatementTriggers;
use super::{Action, Change, Prepared, Returning};
use crate::dml::{Attempts, RowFrame, keep_first_of_each};
use async_trait::async_trait;
use crud::change::coerce_to_column;
use light::executor::{Changes, Row};
use light::protocol::Request;
use light::{Abort, Budget, FragmentTarget, Outcome, Plan, Transport};
use model::msgpack::write_array_len;
use model::value::parse_uuid;
use model::{BucketId, Code, Error, LockMode, LockWait, Result, Sequence, Table, Value};
use postgres::values::Style;
use sql_cluster::result::{ResultColumns, ResultType, RowSet, StatementResult};
use sql_cluster::{BucketRange, LockRequest, RowChange, check_fires_no_trigger};
use std::sync::Arc;
use std::time::Instant;

/// The cluster, as a prepared statement uses it. Its methods wait on the calling fiber.
pub trait Host: Transport {
    /// Applies changes to a table, as `DataWriter::write` does. The table's triggers have fired.
    fn write(&self, table: &Table, changes: Vec<RowChange>) -> Result<u64>;

    /// The session's settings for the text of values.
    fn style(&self) -> Style;

    fn next_sequence_values(&self, sequence: &Sequence, count: usize) -> Result<Vec<i64>>;

    /// Takes numbers that an execution without effect has had. The next execution of the statement gets them again.
    fn give_back_sequence_values(&self, sequence: &Sequence, numbers: Vec<i64>);

    /// Sixteen random bytes.
    fn random(&self) -> Result<[u8; 16]>;

    /// Precedes the expressions of a table's definition for one row, whose work the executor does not count. May yield.
    ///
    /// Errors: `Timeout`, `Cancelled`.
    fn before_row_expressions(&self) -> Result<()> {
        Ok(())
    }
}

/// Runs prepared statements for the routines of one call, which a worker thread interprets.
#[async_trait]
pub trait PlanRunner: Send + Sync + std::fmt::Debug {
    /// Runs a statement that is authorized and has its table locks, and checks its constraints. `version` is that of
    /// the definitions for which it was compiled. Returns None, with nothing changed, if it is declined.
    async fn run(
        &self,
        prepared: Arc<Prepared>,
        version: u64,
        arguments: Vec<Value>,
        deadline: Instant,
    ) -> Result<Option<StatementResult>>;

    /// Notes that a statement of a routine is planned, for either executor.
    fn count_planning(&self);
}

/// The transport of a query that reads no table.
struct NoTables;

fn no_tables<T>() -> Outcome<T> {
    Err(Abort::evaluation(Error::internal("a plan without tables reads one")))
}

impl Transport for NoTables {
    fn bucket_count(&self, _: &Table) -> Outcome<u32> {
        no_tables()
    }

    fn owner(&self, _: &Table, _: BucketId) -> Outcome<FragmentTarget> {
        no_tables()
    }

    fn owners(&self, _: &Table) -> Outcome<Vec<(FragmentTarget, Vec<BucketRange>)>> {
        no_tables()
    }

    fn send(&self, _: &[(FragmentTarget, Request)]) -> Outcome<Vec<Vec<u8>>> {
        no_tables()
    }
}

impl Prepared {
    /// Executes a query that reads no table, on any thread. Returns None for any other statement.
    pub(crate) fn execute_without_tables(&self, arguments: &[Value]) -> Option<Outcome<RowSet>> {
        let Action::Query { plan, columns } = &self.action else { return None };
        plan.tables.is_empty().then(|| query(plan, columns, arguments, &NoTables))
    }

    /// Executes the statement once. After `Abort::RowsChanged` it may be executed again, with the same `attempts`.
    pub fn execute(&self, arguments: &[Value], host: &dyn Host, attempts: &mut Attempts) -> Outcome<StatementResult> {
        match &self.action {
            Action::Query { plan, columns } => query(plan, columns, arguments, host).map(StatementResult::Rows),
            Action::Change(change) => change.execute(arguments, host, attempts),
            Action::Insert(insert) => insert.execute(arguments, host),
        }
    }

    /// Runs the first pass of an UPDATE or DELETE without changing rows, and returns the request for their locks.
    /// Returns None for any other statement.
    pub fn rows_to_lock(
        &self,
        arguments: &[Value],
        host: &dyn Host,
        attempts: &mut Attempts,
    ) -> Outcome<Option<LockRequest>> {
        let Action::Change(change) = &self.action else { return Ok(None) };
        let (table, mut keys) = (Arc::clone(&change.table), Vec::new());
        change.plan.execute(arguments, host, &mut |row| {
            let key = table
                .primary_key
                .iter()
                .zip(row.values())
                .map(|(at, value)| coerce_to_column(&table, *at, value.clone()));
            keys.push(key.collect::<Result<Vec<_>>>()?);
            Ok(())
        })?;
        keep_first_of_each(&table, &mut keys);
        attempts.keep_first_pass_rows(&table, &mut keys);
        let mode = if change.columns.set.is_some() { LockMode::NoKeyUpdate } else { LockMode::Update };
        Ok(Some(LockRequest { table, keys, mode, wait: LockWait::Wait, count_max: usize::MAX, is_ordered: false }))
    }
}

fn query(plan: &Plan, columns: &ResultColumns, arguments: &[Value], host: &dyn Transport) -> Outcome<RowSet> {
    let mut set = RowSet { columns: columns.clone(), rows: Vec::with_capacity(256), count: 0 };
    plan.execute(arguments, host, &mut |row| {
        append_row(&mut set, row.values());
        Ok(())
    })?;
    Ok(set)
}

fn append_row<'v>(set: &mut RowSet, values: impl Iterator<Item = &'v Value>) {
    write_array_len(&mut set.rows, set.columns.len());
    for (value, column) in values.zip(set.columns.iter()) {
        match value {
            Value::Text(text) if column.ty == ResultType::Uuid => {
                parse_uuid(text).map_or_else(|_| value.clone(), Value::Uuid).write_result(&mut set.rows);
            }
            _ => value.write_result(&mut set.rows),
        }
    }
    set.count += 1;
}

/// Applies changes that were computed from rows read earlier.
pub(super) fn write_changes(
    table: &Table,
    changes: Vec<RowChange>,
    fired: &StatementTriggers,
    host: &dyn Host,
) -> Outcome<u64> {
    if !fired.exist {
        check_fires_no_trigger(table, &changes)?;
    }
    match changes.is_empty() {
        true => Ok(0),
        false => host.write(table, changes).map_err(|error| match error.code {
            Code::Conflict => Abort::RowsChanged,
            _ => error.into(),
        }),
    }
}

impl Change {
    fn execute(&self, arguments: &[Value], host: &dyn Host, attempts: &mut Attempts) -> Outcome<StatementResult> {
        let mut rows: Vec<Vec<Value>> = Vec::new();
        let mut collect = |row: Row<'_>| {
            rows.push(row.values().cloned().collect());
            Ok(())
        };
        let handled = match attempts.is_first() {
            true => self.plan.execute_changes(arguments, host, &mut collect)?,
            // On a retry, only read: a storage would also change rows that the first attempt did not select.
            false => self.plan.execute(arguments, host, &mut collect).map(|()| Changes::NotApplied)?,
        };
        if handled == Changes::Applied && self.returning.is_none() {
            return Ok(StatementResult::Count(rows.len() as u64));
        }
        if self.is_joined {
            keep_first_of_each(&self.table, &mut rows);
        }
        // A statement that needs rechecks either has not waited, or still reads the snapshot of its first pass.
        if handled == Changes::NotApplied && !self.needs_recheck {
            attempts.keep_first_pass_rows(&self.table, &mut rows);
        }
        rows.iter_mut().try_for_each(|row| self.casts.apply(row))?;
        let triggers = &self.triggers.on_change;
        let changes = rows.into_iter().map(|row| self.columns.change(&self.table, row));
        let mut changes = changes.collect::<Result<Vec<_>>>().map_err(|error| triggers.abort_for(error))?;
        triggers.fire_for_changes(&self.table, changes.iter_mut(), arguments, host)?;
        let returned = self.returning.as_ref().map(|returning| {
            let rows = changes.iter().map(|change| self.columns.changed_row(&self.table, change));
            returning.evaluate(&self.table, rows.collect::<model::Result<Vec<_>>>()?.into_iter(), arguments)
        });
        let returned = returned.transpose()?;
        let count = if handled == Changes::Applied {
            changes.len() as u64
        } else {
            write_changes(&self.table, changes, &self.triggers, host)?
        };
        Ok(returned.map_or(StatementResult::Count(count), StatementResult::Rows))
    }
}

impl Returning {
    /// Computes the result for these complete rows of the table.
    pub(super) fn evaluate(
        &self,
        table: &Table,
        rows: impl Iterator<Item = Vec<Value>>,
        arguments: &[Value],
    ) -> Outcome<RowSet> {
        let mut set = RowSet { columns: self.columns.clone(), rows: Vec::new(), count: 0 };
        let budget = Budget::default();
        let mut projection = self.computed.as_ref().map(|computed| (computed, RowFrame::new(arguments)));
        for row in rows {
            let computed = match &mut projection {
                Some((computed, frame)) => {
                    frame.evaluate(computed, &table.columns, &[&row], &budget)?.unwrap_or_default()
                }
                None => Vec::new(),
            };
            let value = |(at, position): (usize, &Option<usize>)| position.map_or_else(|| &computed[at], |at| &row[at]);
            append_row(&mut set, self.positions.iter().enumerate().map(value));
        }
        Ok(set)
    }
}
