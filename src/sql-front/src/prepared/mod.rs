//! Prepared statements: short queries and DML that are compiled once, and run by the light executor.
//!
//! 1. `text` takes the literals out of a statement's text, so that texts which differ only in them share a cache entry.
//!    The parameters, these literals and the current time are the statement's *arguments*.
//! 2. On a miss, a worker thread parses the text. `parameterize` finds the arguments whose values the plan does not
//!    depend on, and `compile` plans the statement with only their types.
//! 3. `cache` keeps the plan under the text, those types, and the values of all other arguments.
//! 4. `run` and `insert` execute it on the calling fiber, with its `triggers`.

mod cache;
mod compile;
mod index_values;
mod insert;
mod parameterize;
mod run;
mod text;
mod triggers;

pub use crate::dml::Attempts;
use cache::Backoff;
pub use cache::{Compiled, Lookup, PlanCache};
pub(super) use parameterize::literal_locations;
pub use run::{Host, PlanRunner};
pub use text::{NormalizedText, is_dml_or_query};

use crate::dml::SourceCasts;
use crud::change::ChangeColumns;
use light::plan::WideScan;
use light::statistics::TableStatistics;
use light::{Plan, Projection};
use model::{Code, Error, RequiredRights, Table, TableId, Value};
use sql_cluster::result::ResultColumns;
use sql_syntax::parts::quoted_text;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use triggers::StatementTriggers;

/// The number of users whose authorization a statement remembers.
const AUTHORIZED_MAX: usize = 8;

/// A compiled statement. It is valid while the definitions of tables, views and routines stay the same.
#[derive(Debug)]
pub struct Prepared {
    action: Action,
    /// The privileges that a user needs.
    pub needs: Vec<RequiredRights>,
    /// The class of the arguments that it was planned for, and the number of plans made since for other classes.
    class: u64,
    variant_count: AtomicU32,
    /// Counts the executions that go straight to DataFusion, because all so far have turned out large.
    backoff: Backoff,
    has_been_short: AtomicBool,
    authorized: Mutex<Vec<Authorization>>,
}

/// A user who had the privileges for a statement, at a version of all privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Authorization {
    pub user: u32,
    pub is_impersonating: bool,
    pub privileges_version: u64,
}

#[derive(Debug)]
enum Action {
    Query { plan: Arc<Plan>, columns: ResultColumns },
    Change(Box<Change>),
    Insert(Box<insert::Insert>),
}

/// An UPDATE or a DELETE.
#[derive(Debug)]
struct Change {
    table: Arc<Table>,
    /// The query that finds the rows.
    plan: Plan,
    casts: SourceCasts,
    columns: ChangeColumns,
    /// Whether a join with other tables may return the same row more than once.
    is_joined: bool,
    needs_recheck: bool,
    triggers: StatementTriggers,
    returning: Option<Returning>,
}

#[derive(Debug)]
struct Returning {
    columns: ResultColumns,
    /// For each column of the result, the column of the table that it repeats.
    positions: Vec<Option<usize>>,
    /// The whole list, if it has more than columns.
    computed: Option<Projection>,
}

impl Prepared {
    fn new(action: Action, needs: Vec<RequiredRights>, arguments: &[Value]) -> Self {
        let (variant_count, backoff, has_been_short, authorized) = Default::default();
        let prepared = Self { action, needs, class: 0, variant_count, backoff, has_been_short, authorized };
        Self { class: prepared.class_of(arguments), ..prepared }
    }

    /// The plan that finds the rows of the statement.
    pub fn main_plan(&self) -> Option<&Plan> {
        match &self.action {
            Action::Query { plan, .. } => Some(plan),
            Action::Change(change) => Some(&change.plan),
            Action::Insert(insert) => insert.source_plan(),
        }
    }

    pub(crate) fn query_plan(&self) -> Option<&Arc<Plan>> {
        if let Action::Query { plan, .. } = &self.action { Some(plan) } else { None }
    }

    fn class_of(&self, arguments: &[Value]) -> u64 {
        self.main_plan().map_or(0, |plan| plan.class_of(arguments))
    }

    /// The tables whose statistics have guided the plan, each with those that it had.
    pub fn statistics(&self) -> impl Iterator<Item = (&Arc<Table>, Option<&Arc<TableStatistics>>)> {
        self.main_plan().into_iter().flat_map(|plan| &plan.statistics).map(|(table, it)| (table, it.as_ref()))
    }

    /// Whether the tables still have the statistics that have guided the plan.
    pub fn has_statistics_of(&self, current: &dyn Fn(&Table) -> Option<Arc<TableStatistics>>) -> bool {
        self.statistics().all(|(table, used)| used.map(Arc::as_ptr) == current(table).as_ref().map(Arc::as_ptr))
    }

    /// Whether this execution should go straight to DataFusion. A plan that has been short once is always tried, so that
    /// large executions never slow small ones down.
    pub fn skips_execution(&self) -> bool {
        !self.has_been_short.load(Ordering::Relaxed) && self.backoff.skips()
    }

    pub fn on_short_execution(&self) {
        self.has_been_short.store(true, Ordering::Relaxed);
    }

    /// Carries over what executions have shown about the plan that this one replaces.
    pub fn succeed(&self, replaced: &Prepared) {
        self.has_been_short.fetch_or(replaced.has_been_short.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    pub fn on_large_execution(&self) {
        self.backoff.on_failure();
    }

    fn plans(&self) -> Vec<&Plan> {
        match &self.action {
            Action::Query { plan, .. } => vec![plan],
            Action::Change(change) => vec![&change.plan],
            Action::Insert(insert) => insert.plans(),
        }
    }

    /// An estimate of the memory of the plans and the expressions.
    fn size_bytes(&self) -> usize {
        let (returning, update, trigger_bytes) = match &self.action {
            Action::Query { .. } => (None, None, 0),
            Action::Change(change) => (change.returning.as_ref(), None, change.triggers.size_bytes()),
            Action::Insert(insert) => (insert.returning.as_ref(), insert.update_values(), insert.triggers.size_bytes()),
        };
        let projections = returning.and_then(|returning| returning.computed.as_ref()).into_iter().chain(update);
        let plans = self.plans().into_iter().map(|plan| plan.size_bytes);
        trigger_bytes + projections.map(Projection::size_bytes).chain(plans).sum::<usize>()
    }

    /// The table that the statement changes.
    pub fn target(&self) -> Option<&Arc<Table>> {
        match &self.action {
            Action::Query { .. } => None,
            Action::Change(change) => Some(&change.table),
            Action::Insert(insert) => Some(&insert.table),
        }
    }

    /// Whether the statement must keep its snapshot while it waits for locks.
    pub fn needs_recheck(&self) -> bool {
        matches!(&self.action, Action::Change(change) if change.needs_recheck)
    }

    /// The tables that the statement reads.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.plans().into_iter().flat_map(|plan| &plan.tables)
    }

    /// The tables that the statement reads or changes, each once.
    pub fn table_ids(&self) -> Vec<TableId> {
        Vec::from_iter(self.tables().chain(self.target()).map(|table| table.id).collect::<BTreeSet<_>>())
    }

    /// The number of places in which the statement reads a table.
    pub fn scan_count(&self, table: TableId) -> usize {
        self.plans().into_iter().map(|plan| plan.scan_count(table)).sum()
    }

    /// A table that the statement reads in full, and that is estimated to have too many rows for that.
    pub fn table_too_large_to_scan(&self, schema: &dyn sql_cluster::Schema) -> Option<&Arc<Table>> {
        let is_large = |table: &&Arc<Table>| {
            let owners = schema.owners(table);
            let replicasets: BTreeSet<_> = owners.iter().map(|range| &range.replicaset).collect();
            schema.row_count(table.id).unwrap_or(0) > (light::ENTRIES_MAX * replicasets.len().max(1)) as u64
        };
        let scans = self.plans().into_iter().flat_map(|plan| &plan.wide_scans);
        scans.filter(|scan| scan.is_full).map(|scan| &scan.table).find(is_large)
    }

    /// Whether `suggested_indexes` may have any.
    pub fn lacks_index(&self) -> bool {
        self.main_plan().is_some_and(|plan| plan.wide_scans.iter().any(|scan| scan.better_index.is_some()))
    }

    /// The statements that create the indexes with which this one is expected to read far fewer rows. They follow from
    /// statistics, so they are only for tables that the caller may read.
    pub fn suggested_indexes(&self, schema: &dyn sql_cluster::Schema) -> BTreeSet<String> {
        let suggestion = |scan: &WideScan| {
            let columns =
                scan.better_index.as_ref().filter(|_| schema.may_read_all(std::slice::from_ref(&scan.table)))?;
            let columns: Vec<String> = columns.iter().map(|at| quoted_text(&scan.table.columns[*at].name)).collect();
            let (namespace, name) = schema.split_name(&scan.table.name);
            Some(format!("CREATE INDEX ON {}.{} ({})", quoted_text(namespace), quoted_text(name), columns.join(", ")))
        };
        self.main_plan().into_iter().flat_map(|plan| &plan.wide_scans).filter_map(suggestion).collect()
    }

    /// The lines of EXPLAIN.
    pub fn explain(&self) -> Vec<String> {
        let write = match &self.action {
            Action::Query { .. } => None,
            Action::Change(change) if change.columns.set.is_some() => Some(("update", &change.table)),
            Action::Change(change) => Some(("delete from", &change.table)),
            Action::Insert(insert) => Some(("insert into", &insert.table)),
        };
        let indent = if write.is_some() { "  " } else { "" };
        let reads = self.plans().into_iter().flat_map(Plan::explain).map(|line| format!("{indent}{line}"));
        write.map(|(verb, table)| format!("{verb} \"{}\"", table.name)).into_iter().chain(reads).collect()
    }

    pub fn is_authorized(&self, authorization: Authorization) -> bool {
        self.authorized.lock().unwrap_or_else(PoisonError::into_inner).contains(&authorization)
    }

    pub fn record_authorization(&self, authorization: Authorization) {
        let mut authorized = self.authorized.lock().unwrap_or_else(PoisonError::into_inner);
        authorized.truncate(AUTHORIZED_MAX - 1);
        authorized.insert(0, authorization);
    }
}

/// Returns the error of a statement that asks for the light executor and was declined. A reason that is `Unsupported`
/// has a clause as its message, such as "it has grouping sets". Any other is the statement's own error.
pub fn light_refusal_error(reason: Error) -> Error {
    if reason.code != Code::Unsupported && reason != work_limit_error() {
        return reason;
    }
    Error::new(reason.code, format!("the light executor cannot run this statement: {}", reason.message))
        .with_hint("leave out the option executor")
}

/// The reason for `light_refusal_error` after `Abort::TooLarge`.
pub fn work_limit_error() -> Error {
    let message = format!("it takes more work than reading {} index entries", light::ENTRIES_MAX);
    Error::new(Code::LimitExceeded, message)
}
