//! Counts this master's work on the pending schema change, and collects the rows of `_pico_schema_change`.

use crate::host::{Call, Space, clock};
use crate::node;
use crate::storage::transactions::messages;
use catalog::SchemaChangeId;
use catalog::op::FORMAT_WITH_DRAFTS;
use model::{Result, TableId, Value};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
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
    static PROGRESS: Cell<Progress> = Cell::default();
}

pub(super) fn begin_change(change: SchemaChangeId) {
    if PROGRESS.get().change != change {
        PROGRESS.set(Progress { change, started_us: Some(clock::wall_us()), ..Progress::default() });
    }
}

pub(super) fn begin(phase: Phase, table: TableId) {
    // Tarantool does not tell how far the build of an index is.
    let (rows_done, rows_total) =
        ((phase != Phase::Indexing).then_some(0), Space(table).len(0).ok().map(|rows| rows as i64));
    PROGRESS.set(Progress { phase, rows_done, rows_total, ..PROGRESS.get() });
}

pub(super) fn count_row() {
    let it = PROGRESS.get();
    PROGRESS.set(Progress { rows_done: it.rows_done.map(|rows| rows + 1), ..it });
}

/// `picodata.peer.schema_progress(change)`
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let [change]: [SchemaChangeId; 1] = decode(call.args())?;
    let mut progress = Some(PROGRESS.get()).filter(|it| it.change == change).unwrap_or_default();
    if node::get()?.status.schema.borrow().as_ref().is_some_and(|(id, _)| *id == change) {
        (progress.phase, progress.rows_done) = (Phase::Done, progress.rows_total);
    }
    call.reply(&encode(&progress)?)
}

/// Returns a row for each master.
pub fn rows() -> Result<Vec<Vec<Value>>> {
    let node = node::get()?;
    let state = node.state();
    let Some(pending) = state.schema.pending.as_ref().filter(|_| state.format >= FORMAT_WITH_DRAFTS) else {
        return Ok(Vec::new());
    };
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
            Phase::Done if state.is_held_change_built() => "waiting for transactions",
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
