//! Counts the statements that this instance executes and logs the slow ones. Serves `_pico_statement`, which adds up the
//! counts of all instances, and `picodata.reset_statements`.

use super::channel::ResultChannel;
use crate::bridge;
use crate::host::{Call, Deadline, Session, clock, logger, session};
use crate::node::{self, TIMEOUT_DEFAULT, propose};
use catalog::op::FORMAT_WITH_OPERATIONS;
use catalog::{Setting, State};
use crud::request::Args;
use metrics::events;
use model::access::ADMIN;
use model::{InstanceName, Result, RoleId, Value};
use serde_json::json;
use sql::front::prepared::NormalizedText;
use sql::front::statistics::{self, Entry, Execution, PathCounts, SlowLogLimit, Statistics};
use sql::result::StatementResult;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use wire::message::{decode, encode};

pub const LIST_RPC: &str = "picodata.peer.statements";
pub const RESET_RPC: &str = "picodata.peer.statements_reset";

/// The timeout for another instance's entries.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

tx_local! {
    static STATISTICS: RefCell<Statistics> = RefCell::default();
    static SLOW_LOG: RefCell<SlowLogLimit> = RefCell::default();
    /// The settings `sql_statistics` and `sql_slow_ms`; the latter is `u64::MAX` while the log is off.
    static IS_COUNTING: Cell<bool> = const { Cell::new(true) };
    static SLOW_NS: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// The facts about one execution that its executors record while it runs.
#[derive(Default)]
pub struct Tally {
    pub compilations: Cell<u64>,
    pub hand_overs: Cell<u64>,
    pub worker_calls: Cell<u64>,
    pub rows_read: Cell<u64>,
    pub suggested_indexes: Cell<Option<String>>,
}

impl Tally {
    fn counts(&self) -> PathCounts {
        PathCounts {
            compilations: self.compilations.get(),
            hand_overs: self.hand_overs.get(),
            worker_calls: self.worker_calls.get(),
            rows_read: self.rows_read.get(),
        }
    }
}

/// Follows the schema and the settings after a catalog change.
pub fn on_catalog_change(state: &State) {
    STATISTICS.with_borrow_mut(|statistics| statistics.set_schema_version(state.schema.version));
    IS_COUNTING.set(state.settings.boolean(Setting::SqlStatistics));
    let slow_ms = state.settings.integer(Setting::SqlSlowMs).unsigned_abs();
    SLOW_NS.set(if slow_ms == 0 { u64::MAX } else { slow_ms * 1_000_000 });
}

/// Runs a statement with `execute`, and records its outcome and duration. It may send rows to `channel`.
pub fn measure(
    session: &Session,
    text: &str,
    normalized: Option<&NormalizedText<'_>>,
    channel: Option<&ResultChannel>,
    execute: impl FnOnce(&Tally) -> Result<StatementResult>,
) -> Result<StatementResult> {
    let (began_ns, tally) = (clock::precise_ns(), Tally::default());
    let result = execute(&tally);
    let suggested_indexes = tally.suggested_indexes.take();
    let duration_ns = clock::precise_ns().saturating_sub(began_ns);
    let rows =
        |result: &StatementResult| result.returned_or_changed_rows() + channel.map_or(0, ResultChannel::rows_sent);
    let execution = Execution {
        // Users created outside picodata act as `admin`.
        user: if session::is_cluster_user(session.user()) { session.user() } else { ADMIN },
        text,
        normalized,
        outcome: result.as_ref().map(rows).map_err(|error| error.code),
        duration_ns,
        is_slow: duration_ns >= SLOW_NS.get(),
        path: tally.counts(),
        suggested_indexes: suggested_indexes.as_deref(),
    };
    events::SQL_ROWS.add(execution.outcome.unwrap_or(0));
    events::SQL_ROWS_READ.add(execution.path.rows_read);
    events::SQL_COMPILATIONS.add(execution.path.compilations);
    events::SQL_HAND_OVERS.add(execution.path.hand_overs);
    if IS_COUNTING.get() {
        STATISTICS.with_borrow_mut(|statistics| statistics.record(&execution));
    }
    if execution.is_slow {
        log_slow(&execution);
    }
    result
}

#[cold]
fn log_slow(execution: &Execution<'_>) {
    let Some(skipped) = SLOW_LOG.with_borrow_mut(|limit| limit.admit(clock::precise_ns())) else { return };
    if skipped > 0 {
        log::warn!("sql: {skipped} slow statements were not logged, because there were too many");
    }
    let Ok(state) = node::get().map(node::Node::state) else { return };
    let (user, text) = (user_name(&state, execution.user).unwrap_or_default(), execution.redacted().text);
    let ms = (execution.duration_ns / 1_000) as f64 / 1e3;
    // An error's message may quote values, so only its code is logged.
    let (outcome, field) = match execution.outcome {
        Ok(rows) => (format!("rows {rows}"), ("rows", json!(rows))),
        Err(code) => (format!("error {}", code.name()), ("error_code", json!(code.name()))),
    };
    logger::warn_with_fields(
        &format!("slow statement: {ms:.3} ms, user \"{user}\", {outcome}: {text}"),
        &[("duration_ms", json!(ms)), ("user", json!(user)), field, ("statement", json!(text))],
    );
}

/// None for a user that was dropped.
fn user_name(state: &State, user: RoleId) -> Option<&str> {
    state.access.roles.get(&user).map(|role| role.name.as_str())
}

fn online_instances(state: &State) -> Vec<InstanceName> {
    let online = state.topology.instances.values().filter(|instance| instance.is_online());
    online.map(|instance| instance.name.clone()).collect()
}

/// The rows of `_pico_statement` for one user, or for all, from the instances that respond. Runs on a worker thread.
pub async fn rows(state: Arc<State>, user_filter: Option<RoleId>) -> Result<Vec<Vec<Value>>> {
    let responses = bridge::on_tx_fiber(move || {
        let node = node::get()?;
        let state = node.state();
        // The catalog may list this instance as offline, as it does for a moment after a network partition.
        let mut names = online_instances(&state);
        names.retain(|name| *name != node.me.name && state.format >= FORMAT_WITH_OPERATIONS);
        names.push(node.me.name.clone());
        node.request_each(names, LIST_RPC, &encode(&(user_filter,))?, LIST_TIMEOUT)
    });
    let answered = responses.await?.into_iter().filter_map(|(_, response)| response.ok());
    let lists: Vec<Vec<Entry>> = answered.map(|bytes| decode(&bytes)).collect::<Result<_>>()?;
    let row = |entry: Entry| {
        let name = user_name(&state, entry.user).map_or(Value::Null, |name| Value::Text(name.into()));
        entry.into_row(name)
    };
    Ok(statistics::merge(lists.into_iter().flatten()).into_iter().map(row).collect())
}

/// `picodata.peer.statements(user or nil)`: the entries of this instance.
pub fn serve_peer_list(call: &mut Call<'_>) -> Result<()> {
    let (user_filter,): (Option<RoleId>,) = decode(call.args())?;
    call.reply(&STATISTICS.with_borrow(|statistics| encode(&statistics.entries(user_filter)))?)
}

/// `picodata.reset_statements()`: discards the statistics of all instances that are online.
pub fn serve_reset(call: &mut Call<'_>) -> Result<()> {
    Args::new(call.name(), call.args())?.end()?;
    let node = node::get()?;
    propose::await_format(node, FORMAT_WITH_OPERATIONS, Deadline::after(TIMEOUT_DEFAULT))?;
    STATISTICS.take();
    for (name, response) in node.request_each(online_instances(&node.state()), RESET_RPC, &[0x90], TIMEOUT_DEFAULT)? {
        let subject = format!("the statistics of instance \"{name}\" were not reset");
        response.map_err(|error| error.with_subject(&subject))?;
    }
    Ok(())
}

/// `picodata.peer.statements_reset()`
pub fn serve_peer_reset(_: &mut Call<'_>) -> Result<()> {
    STATISTICS.take();
    Ok(())
}
