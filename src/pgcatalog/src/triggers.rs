//! The SQL text of triggers, as PostgreSQL prints it. `pg_dump` and psql show these texts unchanged.

use crate::definitions::TextForm;
use crate::names::{identifier, quote_literal};
use crate::snapshot::Catalog;
use catalog::State;
use model::Table;
use model::trigger::{Trigger, TriggerEvent};

/// The parts of CREATE TRIGGER whose spelling depends on the reader.
pub struct Spellings {
    pub table: String,
    pub condition: Option<String>,
    pub function: String,
}

pub fn create_trigger_text(trigger: &Trigger, spellings: &Spellings) -> String {
    let event = |event: &TriggerEvent| {
        if *event != TriggerEvent::Update || trigger.update_columns.is_empty() {
            return event.name().to_owned();
        }
        let columns: Vec<String> = trigger.update_columns.iter().map(|column| identifier(column)).collect();
        format!("UPDATE OF {}", columns.join(", "))
    };
    let events: Vec<String> = trigger.events.iter().map(event).collect();
    let kind = if trigger.is_constraint { "CONSTRAINT TRIGGER" } else { "TRIGGER" };
    let clauses = [
        Some(format!("CREATE {kind} {} {}", identifier(&trigger.name), trigger.timing.name())),
        Some(format!("{} ON {}", events.join(" OR "), spellings.table)),
        trigger.is_constraint.then(|| "NOT DEFERRABLE INITIALLY IMMEDIATE".to_owned()),
        (trigger.old_table.is_some() || trigger.new_table.is_some()).then(|| "REFERENCING".to_owned()),
        trigger.old_table.as_ref().map(|name| format!("OLD TABLE AS {}", identifier(name))),
        trigger.new_table.as_ref().map(|name| format!("NEW TABLE AS {}", identifier(name))),
        Some(format!("FOR EACH {}", trigger.level.name())),
        spellings.condition.as_ref().map(|condition| format!("WHEN ({condition})")),
        Some(action_text(trigger, &spellings.function)),
    ];
    clauses.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// The clause that begins with EXECUTE, given the function's name as SQL text.
pub fn action_text(trigger: &Trigger, function: &str) -> String {
    let arguments: Vec<String> = trigger.arguments.iter().map(|argument| quote_literal(argument)).collect();
    format!("EXECUTE FUNCTION {function}({})", arguments.join(", "))
}

/// The name by which SQL calls a trigger's function.
pub fn function_name<'a>(state: &'a State, trigger: &'a Trigger) -> &'a str {
    state.schema.routines.get(&trigger.function).map_or(trigger.function.as_str(), |routine| routine.sql_name())
}

impl Catalog {
    pub(crate) fn trigger_condition_text(&self, table: &Table, trigger: &Trigger, form: TextForm) -> Option<String> {
        let text = trigger.condition.as_ref()?;
        Some(self.sql.print_trigger_condition(text, table, form == TextForm::Pretty, self.qualifies_names))
    }

    pub(crate) fn trigger_function_text(&self, trigger: &Trigger) -> String {
        match trigger.function.split_once('.').filter(|_| trigger.is_built_in()) {
            Some((_, name)) => name.to_owned(),
            None => self.routine_name(function_name(&self.state, trigger)),
        }
    }

    pub(crate) fn trigger_text(&self, table: &Table, trigger: &Trigger, form: TextForm) -> String {
        let spellings = Spellings {
            table: match form {
                TextForm::Plain => self.qualified_name(&table.name),
                TextForm::Pretty => self.public_name(&table.name),
            },
            condition: self.trigger_condition_text(table, trigger, form),
            function: self.trigger_function_text(trigger),
        };
        create_trigger_text(trigger, &spellings)
    }
}
