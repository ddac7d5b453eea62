//! The rows about triggers. PostgreSQL's internal triggers, which enforce foreign keys, have no counterpart.

use super::Rows;
use crate::definitions::TextForm;
use crate::objects::TableTrigger;
use crate::relations;
use crate::snapshot::Catalog;
use crate::triggers::action_text;
use catalog::access::Object;
use model::trigger::{Trigger, TriggerEvent, TriggerLevel, TriggerTiming};
use model::{PrivilegeTarget, Rights, Table, Value};
use postgres::oids;
use std::collections::BTreeSet;

/// The bits of `tgtype`.
fn type_bits(trigger: &Trigger) -> i16 {
    let bit = |event: &TriggerEvent| match event {
        TriggerEvent::Insert => 4_i16,
        TriggerEvent::Delete => 8,
        TriggerEvent::Update => 16,
        TriggerEvent::Truncate => 32,
    };
    i16::from(trigger.level == TriggerLevel::Row)
        + 2 * i16::from(trigger.timing == TriggerTiming::Before)
        + trigger.events.iter().map(bit).sum::<i16>()
}

fn column_number(table: &Table, name: &str) -> i16 {
    table.column_position(name).map_or(0, |at| oids::column_number(table, at))
}

fn function_oid(catalog: &Catalog, name: &str) -> u32 {
    catalog.state.schema.routines.get(name).map_or(0, |routine| oids::of_routine(routine.id))
}

/// Fills `pg_trigger`. Its `tgqual` holds SQL text, not an expression tree as in PostgreSQL.
pub fn fill_pg_trigger(catalog: &Catalog, rows: &mut Rows) {
    for (oid, TableTrigger { table, trigger }) in &catalog.objects().triggers {
        let columns: Vec<i16> = trigger.update_columns.iter().map(|name| column_number(table, name)).collect();
        let arguments: Vec<u8> = trigger.arguments.iter().flat_map(|argument| argument.bytes().chain([0])).collect();
        row!(rows,
            oid: *oid, tgrelid: oids::of_table(table), tgname: &trigger.name, tgtype: type_bits(trigger),
            tgfoid: function_oid(catalog, &trigger.function), tgenabled: if trigger.is_enabled { 'O' } else { 'D' },
            tgconstraint: if trigger.is_constraint { *oid } else { 0 }, tgattr: columns,
            tgnargs: trigger.arguments.len(), tgargs: Value::Bytes(arguments),
            tgqual: catalog.trigger_condition_text(table, trigger, TextForm::Plain),
            tgoldtable: trigger.old_table.as_ref(), tgnewtable: trigger.new_table.as_ref(),
        );
    }
}

/// Adds the constraint triggers to `pg_constraint`, under their own OIDs.
pub(super) fn add_to_pg_constraint(catalog: &Catalog, rows: &mut Rows) {
    for (oid, TableTrigger { table, trigger }) in &catalog.objects().triggers {
        if trigger.is_constraint {
            row!(rows,
                oid: *oid, conname: &trigger.name, contype: 't', conrelid: oids::of_table(table), connoinherit: true,
                connamespace: catalog.namespace_of(&table.name),
                confupdtype: ' ', confdeltype: ' ', confmatchtype: ' ',
            );
        }
    }
}

/// Adds the dependencies of triggers on their tables, columns and functions to `pg_depend`.
pub(super) fn add_to_pg_depend(catalog: &Catalog, rows: &mut Rows) {
    let [pg_trigger, pg_class, pg_proc] = ["pg_trigger", "pg_class", "pg_proc"].map(relations::oid_of);
    for (oid, TableTrigger { table, trigger }) in &catalog.objects().triggers {
        let mut add = |class: u32, object: u32, number: i16, kind: char| {
            row!(rows,
                classid: pg_trigger, objid: *oid, refclassid: class, refobjid: object, refobjsubid: number,
                deptype: kind,
            );
        };
        add(pg_class, oids::of_table(table), 0, 'a');
        let columns: BTreeSet<i16> = trigger.columns().map(|name| column_number(table, name)).collect();
        columns.into_iter().for_each(|number| add(pg_class, oids::of_table(table), number, 'n'));
        trigger.functions().for_each(|name| add(pg_proc, function_oid(catalog, name), 0, 'n'));
    }
}

/// Fills `information_schema.triggers`, with a row for each event but TRUNCATE. A role sees the triggers of the tables
/// that it may write, and the conditions of those that it owns.
pub(super) fn fill_information_schema(catalog: &Catalog, rows: &mut Rows) {
    let (state, database) = (&catalog.state, catalog.database());
    for (class, table) in catalog.tables().filter(|(_, table)| !table.triggers.is_empty()) {
        let is_owner = state.require_ownership(&catalog.by, &PrivilegeTarget::Table(table.name.clone())).is_ok();
        if !is_owner && state.access.rights(&catalog.by, &Object::Table(table.id)).without(Rights::SELECT).is_empty() {
            continue;
        }
        for (at, trigger) in table.triggers.iter().enumerate() {
            let condition = catalog.trigger_condition_text(table, trigger, TextForm::Plain).filter(|_| is_owner);
            let action = action_text(trigger, &catalog.trigger_function_text(trigger));
            for event in trigger.events.iter().filter(|event| **event != TriggerEvent::Truncate) {
                let fires_with = |other: &&Trigger| {
                    (other.timing, other.level) == (trigger.timing, trigger.level) && other.events.contains(event)
                };
                row!(rows,
                    trigger_catalog: database, trigger_schema: class.schema(), trigger_name: &trigger.name,
                    event_object_catalog: database, event_object_schema: class.schema(),
                    event_object_table: &class.name,
                    event_manipulation: event.name(), action_condition: condition.as_ref(), action_statement: &action,
                    action_order: table.triggers[..=at].iter().filter(fires_with).count(),
                    action_orientation: trigger.level.name(), action_timing: trigger.timing.name(),
                    action_reference_old_table: trigger.old_table.as_ref(),
                    action_reference_new_table: trigger.new_table.as_ref(),
                );
            }
        }
    }
}
