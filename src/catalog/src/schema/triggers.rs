//! The dependencies of triggers on functions and on columns. `model::trigger` has the rules within one table.
//!
//! A trigger names its functions and columns. They cannot be dropped while it exists, and a rename changes the trigger.

use crate::schema::Schema;
use model::routine::{Returns, RoutineKind};
use model::trigger::{Trigger, TriggerChange};
use model::{Alteration, Code, Error, Result, Routine, SchemaChange, Table, sqlstate};

fn is_trigger_function(routine: &Routine) -> bool {
    routine.kind == RoutineKind::Function && routine.returns == Returns::Trigger && routine.inputs().next().is_none()
}

fn describe(table: &Table, trigger: &Trigger) -> String {
    format!("trigger \"{}\" of table \"{}\"", trigger.name, table.name)
}

impl Schema {
    /// Checks that a new trigger finds its functions, and that no other change breaks an existing trigger.
    ///
    /// Errors: `NoSuchFunction`, `InvalidStatement`, `InUse`, `Unsupported`, `SchemaChanged`.
    pub(crate) fn check_trigger_dependencies(&self, change: &SchemaChange) -> Result<()> {
        match change {
            SchemaChange::AlterTable {
                alteration: Alteration::Trigger(TriggerChange::Create { trigger, .. }), ..
            } => self.check_functions_of_trigger(trigger),
            SchemaChange::AlterTable { table, alteration } => {
                self.tables.get(table).map_or(Ok(()), |table| check_columns_of_triggers(table, alteration))
            }
            SchemaChange::DropRoutine { name, .. } => {
                let Some((table, trigger)) = self.triggers().find(|(_, it)| it.calls(name)) else { return Ok(()) };
                let message = format!("function \"{name}\" cannot be dropped: {} calls it", describe(table, trigger));
                Err(Error::new(Code::InUse, message).with_hint("drop the trigger first, or both with CASCADE"))
            }
            SchemaChange::RenameRoutine { name, .. } => self.check_function_renamable(name),
            SchemaChange::CreateRoutine { routine, replace: true } if !is_trigger_function(routine) => {
                let caller = self.triggers().find(|(_, trigger)| trigger.function == routine.name);
                let Some((table, trigger)) = caller else { return Ok(()) };
                let message = format!(
                    "function \"{}\" must keep the return type trigger: {} calls it",
                    routine.sql_name(),
                    describe(table, trigger)
                );
                Err(Error::precise(Code::InUse, sqlstate::INVALID_FUNCTION_DEFINITION, message)
                    .with_hint("drop the trigger first"))
            }
            _ => Ok(()),
        }
    }

    /// Errors: `NoSuchFunction`; `InvalidStatement` if the trigger's own function cannot be that of a trigger.
    pub(crate) fn check_functions_of_trigger(&self, trigger: &Trigger) -> Result<()> {
        if !trigger.is_built_in()
            && let function = self.routine(&trigger.function)?
            && !is_trigger_function(function)
        {
            let message = format!("function \"{}\" must return type trigger", function.sql_name());
            return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
        trigger.condition_functions.iter().try_for_each(|name| self.routine(name).map(drop))
    }

    /// All triggers, each with its table.
    pub fn triggers(&self) -> impl Iterator<Item = (&Table, &Trigger)> {
        self.tables.values().flat_map(|table| table.triggers.iter().map(move |trigger| (&**table, trigger)))
    }

    fn check_function_renamable(&self, name: &str) -> Result<()> {
        for (table, trigger) in self.triggers().filter(|(_, trigger)| trigger.calls(name)) {
            // The text of the condition has the old name, and the catalog does not parse SQL.
            if trigger.function != name {
                let message =
                    format!("function \"{name}\" cannot be renamed: the WHEN of {} calls it", describe(table, trigger));
                return Err(Error::new(Code::InUse, message).with_hint("drop the trigger first"));
            }
            self.changeable_table(&table.name)?;
        }
        Ok(())
    }

    /// Gives triggers the present name of their function, which had the definition `before`.
    pub(crate) fn follow_function_rename(&mut self, before: &Routine, version: u64) {
        let renamed = self.routine_by_id(before.id).map(|now| now.name.clone()).filter(|name| *name != before.name);
        let Some(name) = renamed else { return };
        let is_caller = |trigger: &Trigger| trigger.function == before.name;
        let change = |table: &mut Table| {
            table.version = version;
            table.triggers.iter_mut().filter(|it| is_caller(it)).for_each(|it| it.function.clone_from(&name));
        };
        self.tables.edit_where(|table| table.triggers.iter().any(is_caller), change);
    }
}

fn check_columns_of_triggers(table: &Table, alteration: &Alteration) -> Result<()> {
    let user_of = |column: &str| {
        let trigger = table.triggers.iter().find(|trigger| trigger.uses_column(column))?;
        Some(format!("{} uses column \"{column}\"", describe(table, trigger)))
    };
    let refusal = match alteration {
        Alteration::DropColumn { column } => user_of(column)
            .map(|message| Error::new(Code::InUse, message).with_hint("drop the trigger first, or both with CASCADE")),
        Alteration::SetType { column, .. } | Alteration::Convert { column, .. } => user_of(column).map(|user| {
            Error::new(Code::Unsupported, format!("{user}, whose type therefore cannot change"))
                .with_hint("drop the trigger first, and create it again afterwards")
        }),
        Alteration::RenameColumn { from, check_texts, .. } => {
            let has_text =
                |trigger: &Trigger| check_texts.iter().any(|(old, _)| trigger.condition.as_ref() == Some(old));
            let missed = table.triggers.iter().find(|it| it.condition_columns.contains(from) && !has_text(it));
            missed.map(|it| Error::new(Code::SchemaChanged, format!("{} was changed meanwhile", describe(table, it))))
        }
        _ => None,
    };
    refusal.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests;
