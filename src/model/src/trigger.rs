//! Triggers: functions that the SQL statements on a table call before or after they change its rows.
//!
//! A table's definition holds its triggers, so a write learns of them without a lookup.

use crate::table::Table;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    pub name: String,
    pub timing: TriggerTiming,
    pub level: TriggerLevel,
    pub events: Vec<TriggerEvent>,
    /// The columns of UPDATE OF; empty if any UPDATE fires the trigger.
    pub update_columns: Vec<String>,
    /// The SQL text of WHEN, over the columns of `old` and `new`.
    pub condition: Option<String>,
    /// The function's name in the catalog.
    pub function: String,
    /// The values of TG_ARGV.
    pub arguments: Vec<String>,
    /// The names of the transition tables, from REFERENCING.
    pub old_table: Option<String>,
    pub new_table: Option<String>,
    pub is_enabled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerTiming {
    Before,
    After,
}

/// Whether a trigger fires for each changed row, or once for a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerLevel {
    Row,
    Statement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TriggerEvent {
    Insert,
    Delete,
    Update,
    Truncate,
}

impl TriggerTiming {
    pub fn name(self) -> &'static str {
        match self {
            Self::Before => "BEFORE",
            Self::After => "AFTER",
        }
    }
}

impl TriggerLevel {
    pub fn name(self) -> &'static str {
        match self {
            Self::Row => "ROW",
            Self::Statement => "STATEMENT",
        }
    }
}

impl TriggerEvent {
    pub fn name(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Truncate => "TRUNCATE",
        }
    }
}

impl Table {
    /// The enabled triggers of an event, in the order in which they fire.
    pub fn triggers_on(&self, event: TriggerEvent) -> impl Iterator<Item = &Trigger> {
        self.triggers.iter().filter(move |trigger| trigger.is_enabled && trigger.events.contains(&event))
    }

    pub fn has_triggers_on(&self, event: TriggerEvent) -> bool {
        self.triggers_on(event).next().is_some()
    }
}
