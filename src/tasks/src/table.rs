//! The table of tasks' rows, and the view `_pico_task` over it.

use crate::{DEFAULT_QUEUE, TaskState};
use model::ColumnType::{self, BigInt, Boolean, Json, Text, TimestampTz, Varbinary};
use model::table::{TASK_TABLE_NAME, TASK_VIEW_NAME};
use model::{Column, ColumnRewrites, Distribution, Durability, Engine, RoleId, Table, TableState, TierName, View};

/// The fields of `Task` after `bucket`.
const STORED_COLUMNS: [(&str, ColumnType); 29] = [
    ("home", BigInt),
    ("number", BigInt),
    ("state", BigInt),
    ("name", Text),
    ("queue", Text),
    ("on_table", Text),
    ("key", Varbinary),
    ("args", Varbinary),
    ("owner", BigInt),
    ("created", TimestampTz),
    ("at", TimestampTz),
    ("attempt", BigInt),
    ("attempts_max", BigInt),
    ("priority", BigInt),
    ("at_most_once", Boolean),
    ("timeout_ms", BigInt),
    ("expires", TimestampTz),
    ("idempotency_key", Text),
    ("digest", BigInt),
    ("remember_s", BigInt),
    ("nonce", BigInt),
    ("worker", Text),
    ("incarnation", BigInt),
    ("strikes", BigInt),
    ("result", Varbinary),
    ("error", Text),
    ("link_home", BigInt),
    ("link_number", BigInt),
    ("table_id", BigInt),
];

/// The columns of `_pico_task`.
pub const VIEW_COLUMNS: &[(&str, ColumnType)] = &[
    ("id", Text),
    ("task", Text),
    ("queue", Text),
    ("state", Text),
    ("on_table", Text),
    ("key", Json),
    ("args", Json),
    ("result", Json),
    ("error", Text),
    ("idempotency_key", Text),
    ("semantics", Text),
    ("priority", BigInt),
    ("attempt", BigInt),
    ("attempts", BigInt),
    ("worker", Text),
    ("created_at", TimestampTz),
    ("run_at", TimestampTz),
    ("ended_at", TimestampTz),
];

/// The columns that only the submitter and operators may read.
const PRIVATE: [&str; 5] = ["key", "args", "result", "error", "idempotency_key"];

/// The definition for the catalog. A row's bucket comes from `home` itself and not from a hash of the sharding key, so
/// the view shows neither of these columns: a condition on them would be sent to the wrong replicaset.
pub fn definition(tier: TierName) -> Table {
    let key = vec![0, 1];
    let columns = STORED_COLUMNS.iter().enumerate().map(|(at, (name, ty))| Column::new(*name, *ty, !key.contains(&at)));
    Table {
        id: 0,
        name: TASK_TABLE_NAME.into(),
        version: 0,
        engine: Engine::Memtx,
        columns: columns.collect(),
        distribution: Distribution::Sharded { key: key.clone(), tier },
        primary_key: key,
        indexes: Vec::new(),
        state: TableState::Preparing,
        checks: Vec::new(),
        durability: Durability::Replicated,
        primary_key_name: None,
        rewrites: ColumnRewrites::default(),
        location: Default::default(),
        constraints: Default::default(),
        triggers: Vec::new(),
    }
}

/// The view for the user `reader`; None for a user who may see everything.
pub fn view(reader: Option<RoleId>) -> View {
    let item = |(name, _): &(&str, ColumnType)| match reader.filter(|_| PRIVATE.contains(name)) {
        Some(reader) => format!("CASE WHEN t.owner = {reader} THEN {} END AS \"{name}\"", expression(name)),
        None => format!("{} AS \"{name}\"", expression(name)),
    };
    let items = VIEW_COLUMNS.iter().map(item).collect::<Vec<_>>().join(", ");
    View {
        name: TASK_VIEW_NAME.into(),
        columns: VIEW_COLUMNS.iter().map(|(name, _)| (name.to_string(), name.to_string())).collect(),
        text: format!("SELECT {items} FROM {TASK_TABLE_NAME} AS t WHERE {}", is_in(|state| state.name().is_some())),
        uses: Vec::new(),
        calls: Vec::new(),
        rules: None,
        version: 0,
    }
}

fn is_in(wanted: impl Fn(TaskState) -> bool) -> String {
    let numbers = TaskState::ALL.into_iter().filter(|state| wanted(*state)).map(|state| (state as u8).to_string());
    format!("t.state IN ({})", numbers.collect::<Vec<_>>().join(", "))
}

fn expression(column: &str) -> String {
    let is_outgoing = is_in(|state| state == TaskState::Outgoing);
    let digits = |part| format!("lpad(to_hex(CASE WHEN {is_outgoing} THEN t.link_{part} ELSE t.{part} END), 16, '0')");
    let named = |state: TaskState| Some(format!(" WHEN {} THEN '{}'", state as u8, state.name()?));
    match column {
        "id" => format!("{} || {}", digits("home"), digits("number")),
        "task" => "t.name".into(),
        "queue" => format!("coalesce(t.queue, '{DEFAULT_QUEUE}')"),
        "state" => format!("CASE t.state{} END", TaskState::ALL.into_iter().filter_map(named).collect::<String>()),
        "key" | "args" | "result" => format!("msgpack_to_json(t.{column})"),
        "semantics" => "CASE WHEN t.at_most_once THEN 'at_most_once' ELSE 'exactly_once' END".into(),
        "attempts" => "t.attempts_max".into(),
        "created_at" => "t.created".into(),
        "run_at" => {
            let waits = is_in(|state| matches!(state, TaskState::Waiting | TaskState::Outgoing));
            format!("CASE WHEN {waits} THEN greatest(t.at, t.created) END")
        }
        "ended_at" => format!("CASE WHEN {} THEN t.at END", is_in(TaskState::is_finished)),
        stored => format!("t.{stored}"),
    }
}
