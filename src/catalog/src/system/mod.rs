//! System tables, which show the catalog as rows for queries. Every user sees names and definitions. Routine bodies are
//! shown only to users who may call them, and password verifiers to nobody.

mod constraints;
mod information;
mod members;
mod objects;
mod outdated;
mod programs;
mod roles;
#[cfg(test)]
mod tests;

use crate::access::Identity;
use crate::state::State;
use model::sequence_change::{IdentityChange, SequenceChange};
use model::{Alteration, Code, ColumnType, Error, Result, SchemaChange, Value};
pub use programs::{SCHEDULES, schedule_row};

/// The name prefix of system tables.
pub const TABLE_NAME_PREFIX: &str = "_pico_";
/// The schema of the tables that the SQL standard defines.
pub const INFORMATION_SCHEMA: &str = "information_schema";
const PUBLIC: &str = "public";

/// The names and types of a system table's columns.
pub type Columns = &'static [(&'static str, ColumnType)];
type Rows = Vec<Vec<Value>>;

pub struct SystemTable {
    pub schema: &'static str,
    pub name: &'static str,
    pub columns: Columns,
    rows: fn(&State, &Identity) -> Rows,
}

impl SystemTable {
    const fn own(name: &'static str, columns: Columns, rows: fn(&State, &Identity) -> Rows) -> Self {
        Self { schema: PUBLIC, name, columns, rows }
    }

    /// The rows that a role may see, each with a value for every column.
    pub fn rows(&self, state: &State, by: &Identity) -> Rows {
        (self.rows)(state, by)
    }
}

/// The running statements. The rows are collected from all instances, not from the catalog.
pub const QUERIES: SystemTable = SystemTable::own(
    "_pico_query",
    &[
        ("id", TEXT),
        ("instance", TEXT),
        ("session", NUMBER),
        ("user_name", TEXT),
        ("text", TEXT),
        ("seconds", ColumnType::Double),
        ("seconds_left", ColumnType::Double),
    ],
    |_, _| Vec::new(),
);

/// The statistics of statements, summed over all instances.
pub const STATEMENTS: SystemTable = SystemTable::own(
    "_pico_statement",
    &[
        ("user_name", TEXT),
        ("text", TEXT),
        ("calls", NUMBER),
        ("errors", NUMBER),
        ("rows", NUMBER),
        ("total_ms", ColumnType::Double),
        ("mean_ms", ColumnType::Double),
        ("max_ms", ColumnType::Double),
        ("slow_calls", NUMBER),
        ("compilations", NUMBER),
        ("hand_overs", NUMBER),
        ("worker_calls", NUMBER),
        ("rows_read", NUMBER),
        ("suggested_indexes", TEXT),
    ],
    |_, _| Vec::new(),
);

/// The open transactions, collected from all instances.
pub const TRANSACTIONS: SystemTable = SystemTable::own(
    "_pico_transaction",
    &[
        ("id", TEXT),
        ("coordinator", TEXT),
        ("user_name", TEXT),
        ("isolation", TEXT),
        ("state", TEXT),
        ("started_at", ColumnType::TimestampTz),
        ("client", TEXT),
        ("statement", TEXT),
        ("statement_started_at", ColumnType::TimestampTz),
    ],
    |_, _| Vec::new(),
);

/// The row locks and the waits for them, collected from all masters.
pub const LOCKS: SystemTable = SystemTable::own(
    "_pico_lock",
    &[
        ("transaction_id", TEXT),
        ("instance", TEXT),
        ("table_name", TEXT),
        ("key", TEXT),
        ("mode", TEXT),
        ("granted", ColumnType::Boolean),
        ("blocked_by", TEXT),
    ],
    |_, _| Vec::new(),
);

/// The progress of the pending schema change, collected from all masters.
pub const SCHEMA_CHANGE: SystemTable = SystemTable::own(
    "_pico_schema_change",
    &[
        ("id", NUMBER),
        ("object_name", TEXT),
        ("instance", TEXT),
        ("phase", TEXT),
        ("rows_done", NUMBER),
        ("rows_total", NUMBER),
        ("started_at", ColumnType::TimestampTz),
    ],
    |_, _| Vec::new(),
);

/// The tables whose rows the module collects from the instances.
const COLLECTED: [&SystemTable; 5] = [&QUERIES, &STATEMENTS, &TRANSACTIONS, &LOCKS, &SCHEMA_CHANGE];

/// The tables whose rows come from the catalog.
pub fn all() -> impl Iterator<Item = &'static SystemTable> {
    members::TABLES
        .iter()
        .chain(objects::TABLES)
        .chain(outdated::TABLES)
        .chain(roles::TABLES)
        .chain(programs::TABLES)
        .chain(information::TABLES)
        .chain(constraints::TABLES)
}

/// Whether the schema `public` has a system table of this name.
pub fn is_system_table(name: &str) -> bool {
    all().chain(COLLECTED).any(|table| table.schema == PUBLIC && table.name == name)
}

impl State {
    /// Looks up a system table. A user's older table or view with the same name takes precedence.
    pub fn system_table(&self, schema: &str, name: &str) -> Option<&'static SystemTable> {
        let is_users = || self.schema.tables.contains_key(name) || self.schema.views.contains_key(name);
        let found = all().chain(COLLECTED).find(|table| table.schema == schema && table.name == name);
        found.filter(|_| schema != PUBLIC || !is_users())
    }
}

/// Errors: `InvalidStatement` if the change would create an empty, too long or reserved name.
pub fn check_names(change: &SchemaChange) -> Result<()> {
    let name = match change {
        SchemaChange::CreateTable { .. }
        | SchemaChange::CreateView { .. }
        | SchemaChange::CreateSequence { .. }
        | SchemaChange::CreateRoutine { .. } => change.object_name(),
        SchemaChange::AlterTable { alteration: Alteration::RenameTable { to }, .. }
        | SchemaChange::Sequence(
            SequenceChange::Rename { to, .. }
            | SequenceChange::Identity { change: IdentityChange::Add { name: Some(to), .. }, .. },
        )
        | SchemaChange::RenameView { to, .. }
        | SchemaChange::RenameRoutine { to, .. } => to,
        _ => return Ok(()),
    };
    model::table::check_name("new object", name)?;
    if !name.starts_with(TABLE_NAME_PREFIX) {
        return Ok(());
    }
    let message = format!("names that begin with {TABLE_NAME_PREFIX} are reserved for the system");
    Err(Error::new(Code::InvalidStatement, message).with_hint("choose another name"))
}

const TEXT: ColumnType = ColumnType::Text;
const NUMBER: ColumnType = ColumnType::BigInt;
const BOOLEAN: ColumnType = ColumnType::Boolean;

fn text(value: impl ToString) -> Value {
    Value::Text(value.to_string())
}

fn optional<T>(value: Option<T>, shown: impl FnOnce(T) -> Value) -> Value {
    value.map_or(Value::Null, shown)
}

fn number(value: impl TryInto<i64>) -> Value {
    Value::Integer(value.try_into().unwrap_or(i64::MAX))
}

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> Value {
    text(items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", "))
}
