//! Triggers: functions that the SQL statements on a table call before or after they change its rows.
//!
//! A table's definition holds its triggers, so a write learns of them without a lookup.

use crate::access::Rights;
use crate::error::{Code, Error, Result};
use crate::rules::SqlRules;
use crate::sqlstate;
use crate::table::{Table, check_name};
use serde::{Deserialize, Serialize};

/// The maximum number of triggers on one table.
pub const TRIGGERS_MAX: usize = 100;
/// The maximum size of a trigger's condition and arguments together.
pub const TEXT_BYTES_MAX: usize = 16 << 10;

/// The `Trigger::function` of the only built-in trigger function. No routine can have this name. Since format 14.
pub const SUPPRESS_REDUNDANT_UPDATES: &str = "pg_catalog.suppress_redundant_updates_trigger";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    pub name: String,
    pub timing: TriggerTiming,
    pub level: TriggerLevel,
    /// Each event once, in the order of `TriggerEvent`.
    pub events: Vec<TriggerEvent>,
    /// The columns of UPDATE OF; empty if any UPDATE fires the trigger.
    pub update_columns: Vec<String>,
    /// The SQL text of WHEN, over the columns of `old` and `new`.
    pub condition: Option<String>,
    /// The rules under which the condition was written. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<SqlRules>,
    /// The columns that the condition names. A whole row, such as `old.*`, names none.
    pub condition_columns: Vec<String>,
    /// The catalog's names of the user-defined functions that the condition calls.
    pub condition_functions: Vec<String>,
    /// The function's name in the catalog.
    pub function: String,
    /// The values of TG_ARGV.
    pub arguments: Vec<String>,
    /// The names of the transition tables, from REFERENCING.
    pub old_table: Option<String>,
    pub new_table: Option<String>,
    pub is_enabled: bool,
    /// Whether CREATE CONSTRAINT TRIGGER made it. It is not deferrable, and so fires like any other.
    pub is_constraint: bool,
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

/// One change of a table's triggers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerChange {
    Create { trigger: Box<Trigger>, replace: bool },
    Drop { name: String },
    Rename { from: String, to: String },
    SetEnabled { triggers: TriggerSelection, is_enabled: bool },
}

/// The object of ENABLE TRIGGER and DISABLE TRIGGER.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerSelection {
    Named(String),
    User,
    /// ALL, where it leaves foreign keys as they are: the same triggers as `User`.
    All,
    /// ALL with the table's end of each foreign key. The catalog sets `Constraints::disabled_below`. Since format 18.
    AllWithForeignKeys,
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
    /// The privilege that a statement needs to cause the event.
    fn privilege(self) -> Rights {
        match self {
            Self::Insert => Rights::INSERT,
            Self::Delete => Rights::DELETE,
            Self::Update => Rights::UPDATE,
            Self::Truncate => Rights::TRUNCATE,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Truncate => "TRUNCATE",
        }
    }
}

impl Trigger {
    /// The columns that cannot be dropped or change their type while the trigger exists. One may occur twice.
    pub fn columns(&self) -> impl Iterator<Item = &String> {
        self.update_columns.iter().chain(&self.condition_columns)
    }

    pub fn uses_column(&self, name: &str) -> bool {
        self.columns().any(|column| column == name)
    }

    pub fn is_built_in(&self) -> bool {
        self.function == SUPPRESS_REDUNDANT_UPDATES
    }

    /// The catalog's names of the trigger's own function unless it is built in, and of those in its condition.
    pub fn functions(&self) -> impl Iterator<Item = &String> {
        (!self.is_built_in()).then_some(&self.function).into_iter().chain(&self.condition_functions)
    }

    pub fn calls(&self, function: &str) -> bool {
        self.functions().any(|called| called == function)
    }

    /// Follows the rename of a column. `texts` has the old and the new text of each expression that names it.
    pub(crate) fn rename_column(&mut self, from: &str, to: &str, texts: &[(String, String)]) {
        let columns = self.update_columns.iter_mut().chain(&mut self.condition_columns);
        columns.filter(|column| column.as_str() == from).for_each(|column| to.clone_into(column));
        if let Some((_, new)) = texts.iter().find(|(old, _)| self.condition.as_ref() == Some(old)) {
            self.condition = Some(new.clone());
        }
    }

    /// Checks the definition against its table. The functions and the meaning of the condition are checked elsewhere.
    ///
    /// Errors: `InvalidStatement`, `Unsupported`, `NoSuchColumn`, `LimitExceeded`.
    pub fn validate(&self, table: &Table) -> Result<()> {
        check_name("trigger", &self.name)?;
        if self.level == TriggerLevel::Row && self.events.contains(&TriggerEvent::Truncate) {
            return Err(Error::new(Code::Unsupported, "TRUNCATE FOR EACH ROW triggers are not supported")
                .with_hint("write FOR EACH STATEMENT"));
        }
        self.validate_transition_tables()?;
        let argument_bytes: usize = self.arguments.iter().map(|argument| argument.len() + 1).sum();
        if argument_bytes + self.condition.as_ref().map_or(0, String::len) > TEXT_BYTES_MAX {
            let message = format!("the condition and the arguments of a trigger have at most {TEXT_BYTES_MAX} bytes");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        for (at, column) in self.update_columns.iter().enumerate() {
            table.require_column(column)?;
            if self.update_columns[..at].contains(column) {
                let message = format!("column \"{column}\" is named twice");
                return Err(Error::precise(Code::InvalidStatement, sqlstate::DUPLICATE_COLUMN, message));
            }
        }
        self.condition_columns.iter().try_for_each(|column| table.require_column(column).map(drop))
    }

    fn validate_transition_tables(&self) -> Result<()> {
        use TriggerEvent::{Delete, Insert, Truncate};
        if self.old_table.is_none() && self.new_table.is_none() {
            return Ok(());
        }
        self.old_table.iter().chain(&self.new_table).try_for_each(|name| check_name("transition table", name))?;
        let invalid =
            |message: &str| Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_OBJECT_DEFINITION, message));
        let unsupported = |triggers: &str| {
            Err(Error::new(Code::Unsupported, format!("transition tables are not supported for {triggers}")))
        };
        match self.events[..] {
            _ if self.timing == TriggerTiming::Before => invalid("only an AFTER trigger can have transition tables"),
            [Truncate] => unsupported("TRUNCATE triggers"),
            [_, _, ..] => unsupported("triggers with more than one event"),
            _ if !self.update_columns.is_empty() => unsupported("triggers with column lists"),
            [Delete] if self.new_table.is_some() => invalid("only an INSERT or UPDATE trigger can have a NEW TABLE"),
            [Insert] if self.old_table.is_some() => invalid("only a DELETE or UPDATE trigger can have an OLD TABLE"),
            _ if self.old_table == self.new_table => invalid("OLD TABLE and NEW TABLE cannot have the same name"),
            _ => Ok(()),
        }
    }
}

impl TriggerChange {
    /// Whether a write that was prepared before the change could miss a trigger.
    pub fn enables_triggers(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::SetEnabled { is_enabled: true, .. })
    }

    /// Applies the change to a table's definition.
    ///
    /// Errors: `NoSuchIndex` for a missing trigger, `AlreadyExists`, and those of `Trigger::validate`.
    pub fn apply(&self, table: &mut Table) -> Result<()> {
        match self {
            Self::Create { trigger, replace } => table.add_trigger(trigger, *replace)?,
            Self::Drop { name } => {
                let at = table.require_trigger(name)?;
                table.triggers.remove(at);
            }
            Self::Rename { from, to } => {
                let at = table.require_trigger(from)?;
                let renamed = Trigger { name: to.clone(), ..table.triggers.remove(at) };
                table.add_trigger(&renamed, false)?;
            }
            Self::SetEnabled { triggers: TriggerSelection::Named(name), is_enabled } => {
                let at = table.require_trigger(name)?;
                table.triggers[at].is_enabled = *is_enabled;
            }
            Self::SetEnabled { is_enabled, .. } => {
                table.triggers.iter_mut().for_each(|trigger| trigger.is_enabled = *is_enabled);
            }
        }
        Ok(())
    }
}

/// The error for a trigger that a table or a view does not have.
pub fn missing_error(relation: &str, name: &str) -> Error {
    Error::new(Code::NoSuchIndex, format!("trigger \"{name}\" for table \"{relation}\" does not exist"))
}

impl Table {
    /// The enabled triggers of an event, in the order in which they fire.
    pub fn triggers_on(&self, event: TriggerEvent) -> impl Iterator<Item = &Trigger> {
        self.triggers.iter().filter(move |trigger| trigger.is_enabled && trigger.events.contains(&event))
    }

    pub fn has_triggers_on(&self, event: TriggerEvent) -> bool {
        self.triggers_on(event).next().is_some()
    }

    /// Returns the position of a trigger in `triggers`. Errors: `NoSuchIndex`.
    pub fn require_trigger(&self, name: &str) -> Result<usize> {
        self.triggers.iter().position(|trigger| trigger.name == name).ok_or_else(|| missing_error(&self.name, name))
    }

    /// Checks a write that is not an SQL statement, and so cannot fire triggers. The privileges that it needs tell
    /// which events it can cause.
    ///
    /// Errors: `Unsupported` if one of them has an enabled trigger.
    #[inline]
    pub fn check_no_trigger_missed(&self, needed: Rights) -> Result<()> {
        for trigger in self.triggers.iter().filter(|trigger| trigger.is_enabled) {
            if let Some(event) = trigger.events.iter().find(|event| needed.has(event.privilege())) {
                return Err(self.missed_trigger_error(trigger, *event));
            }
        }
        Ok(())
    }

    #[cold]
    fn missed_trigger_error(&self, trigger: &Trigger, event: TriggerEvent) -> Error {
        let (table, name, event) = (&self.name, &trigger.name, event.name());
        let message = format!("table \"{table}\" has the trigger \"{name}\" on {event}, which only SQL can fire");
        Error::new(Code::Unsupported, message)
            .with_hint("write the rows with SQL, or skip the trigger with ALTER TABLE ... DISABLE TRIGGER")
            .with_table(table)
    }

    fn add_trigger(&mut self, trigger: &Trigger, replace: bool) -> Result<()> {
        trigger.validate(self)?;
        let duplicate = |what: &str| {
            let message = format!("table \"{}\" has a {what} \"{}\" already", self.name, trigger.name);
            Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_OBJECT, message))
        };
        match self.triggers.binary_search_by(|known| known.name.cmp(&trigger.name)) {
            Ok(at) if self.triggers[at].is_constraint => return duplicate("constraint trigger"),
            Ok(_) if !replace => return duplicate("trigger"),
            Ok(at) => self.triggers[at] = trigger.clone(),
            Err(_) if trigger.is_constraint && self.has_constraint(&trigger.name) => return duplicate("constraint"),
            Err(_) if self.triggers.len() >= TRIGGERS_MAX => {
                return Err(Error::new(Code::LimitExceeded, format!("a table has {TRIGGERS_MAX} triggers at most")));
            }
            Err(at) => self.triggers.insert(at, trigger.clone()),
        }
        Ok(())
    }
}
