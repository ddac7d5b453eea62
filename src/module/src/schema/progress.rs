//! Counts this master's work on the pending schema changes, and collects the rows of `_pico_schema_change`.

use crate::host::{Call, Space, clock};
use crate::node;
use crate::storage::transactions::messages;
use catalog::op::FORMAT_WITH_DRAFTS;
use catalog::{PendingChange, SchemaChangeId, State};
use model::{Result, TableId, Value};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::message::{decode, encode};

pub const SCHEMA_PROGRESS_RPC: &str = "picodata.peer.schema_progress";

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    #[default]
    Starting,
    Checking,
    Rewriting,
    Copying,
    Indexing,
    Done,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Progress {
    change: SchemaChangeId,
    started_us: Option<i64>,
    phase: Phase,
    rows_done: Option<i64>,
    /// The size of the table when the phase began.
    rows_total: Option<i64>,
}

tx_local! {
    static PROGRESS: RefCell<BTreeMap<SchemaChangeId, Progress>> = const { RefCell::new(BTreeMap::new()) };
}

pub(super) fn begin_change(state: &State, change: SchemaChangeId) {
    PROGRESS.with_borrow_mut(|all| {
        all.retain(|id, _| state.schema.pending.has(*id));
        all.entry(change).or_insert(Progress { change, started_us: Some(clock::wall_us()), ..Progress::default() });
    });
}

fn update(change: SchemaChangeId, edit: impl FnOnce(&mut Progress)) {
    PROGRESS.with_borrow_mut(|all| all.get_mut(&change).map(edit));
}

pub(super) fn begin(change: SchemaChangeId, phase: Phase, table: TableId) {
    // Tarantool does not tell how far the build of an index is.
    let (rows_done, rows_total) =
        ((phase != Phase::Indexing).then_some(0), Space(table).len(0).ok().map(|rows| rows as i64));
    update(change, |it| *it = Progress { phase, rows_done, rows_total, ..*it });
}

pub(super) fn count_row(change: SchemaChangeId) {
    update(change, |it| it.rows_done = it.rows_done.map(|rows| rows + 1));
}

/// `picodata.peer.schema_progress(change)`
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let [change]: [SchemaChangeId; 1] = decode(call.args())?;
    let mut progress = PROGRESS.with_borrow(|all| all.get(&change).copied()).unwrap_or_default();
    if node::get()?.status.schema.borrow().contains_key(&change) {
        (progress.phase, progress.rows_done) = (Phase::Done, progress.rows_total);
    }
    call.reply(&encode(&progress)?)
}

/// Returns a row for each change and master.
pub fn rows() -> Result<Vec<Vec<Value>>> {
    let (state, mut rows) = (node::get()?.state(), Vec::new());
    for pending in state.schema.pending.iter().filter(|_| state.format >= FORMAT_WITH_DRAFTS) {
        rows.extend(rows_of(&state, pending)?);
    }
    Ok(rows)
}

fn rows_of(state: &State, pending: &PendingChange) -> Result<Vec<Vec<Value>>> {
    let node = node::get()?;
    let answers =
        node.request_each(messages::masters()?, SCHEMA_PROGRESS_RPC, &encode(&[pending.id])?, ANSWER_TIMEOUT)?;
    let rows = answers.into_iter().map(|(instance, answer)| {
        let progress: Option<Progress> = answer.and_then(|answer| decode(&answer)).ok();
        let phase = progress.map_or("no answer", |it| match it.phase {
            Phase::Starting => "starting",
            Phase::Checking => "checking rows",
            Phase::Rewriting => "rewriting rows",
            Phase::Copying => "copying rows",
            Phase::Indexing => "building an index",
            Phase::Done if state.is_held_change_built(pending.id) => "waiting for transactions",
            Phase::Done => "waiting for other instances",
        });
        let Progress { rows_done, rows_total, started_us, .. } = progress.unwrap_or_default();
        let count = |rows: Option<i64>| rows.map_or(Value::Null, Value::Integer);
        vec![
            Value::Integer(pending.id.cast_signed()),
            Value::Text(pending.change.object_name().into()),
            Value::Text(instance.to_string()),
            Value::Text(phase.into()),
            count(rows_done),
            count(rows_total.max(rows_done)),
            started_us.map_or(Value::Null, Value::TimestampTz),
        ]
    });
    Ok(rows.collect())
}
