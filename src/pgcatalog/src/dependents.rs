//! The statements that tie a table to other objects: its owner, its grants, foreign keys from and to it, and the views
//! that read it. The restore of a single table leaves these out, and prints them. It does the same with the triggers
//! whose functions are missing.

use crate::definitions::foreign_key_text;
use crate::names::identifier;
use crate::relations::PUBLIC;
use crate::triggers::{Spellings, create_trigger_text, function_name};
use catalog::State;
use catalog::access::Object;
use model::Table;
use model::access::ADMIN;

pub fn dependent_statements(state: &State, table: &Table) -> Vec<String> {
    [privileges(state, table), foreign_keys(state, table), views(state, table)].concat()
}

/// The statements that create those triggers of `saved`, a table in `backup`, that its restored copy lacks.
pub fn missing_triggers(backup: &State, saved: &Table, restored: &Table) -> Vec<String> {
    let (table, mut statements) = (relation_name(backup, &saved.name), Vec::new());
    for trigger in saved.triggers.iter().filter(|trigger| restored.require_trigger(&trigger.name).is_err()) {
        let (condition, function) = (trigger.condition.clone(), relation_name(backup, function_name(backup, trigger)));
        statements.push(create_trigger_text(trigger, &Spellings { table: table.clone(), condition, function }));
        if !trigger.is_enabled {
            statements.push(format!("ALTER TABLE {table} DISABLE TRIGGER {}", identifier(&trigger.name)));
        }
    }
    statements
}

/// Prints a stored name for a caller whose search path is `public`.
fn relation_name(state: &State, stored: &str) -> String {
    match state.schema.namespaces.split_name(stored) {
        (PUBLIC, name) => identifier(name),
        (schema, name) => format!("{}.{}", identifier(schema), identifier(name)),
    }
}

fn privileges(state: &State, table: &Table) -> Vec<String> {
    let (object, name, mut statements) = (Object::Table(table.id), relation_name(state, &table.name), Vec::new());
    let owner = state.access.owner(&object);
    if owner != ADMIN {
        statements.push(format!("ALTER TABLE {name} OWNER TO {}", identifier(state.access.name_of(owner))));
    }
    for role in state.access.roles.values() {
        for held in role.grants.get(&object).into_iter().flat_map(|by_grantor| by_grantor.values()) {
            for (rights, option) in [(held.rights.without(held.grantable), ""), (held.grantable, " WITH GRANT OPTION")]
            {
                if !rights.is_empty() {
                    statements.push(format!("GRANT {rights} ON {name} TO {}{option}", identifier(&role.name)));
                }
            }
        }
    }
    statements
}

fn foreign_keys(state: &State, table: &Table) -> Vec<String> {
    let tables = state.schema.public_tables();
    let keys = tables.flat_map(|child| child.constraints.foreign_keys.iter().map(move |key| (child, key)));
    keys.filter(|(child, key)| child.id == table.id || key.parent == table.id)
        .filter_map(|(child, key)| {
            let parent = state.schema.table_by_id(key.parent)?;
            let definition = foreign_key_text(child, key, parent, &relation_name(state, &parent.name));
            Some(format!(
                "ALTER TABLE {} ADD CONSTRAINT {} {definition}",
                relation_name(state, &child.name),
                identifier(&key.name)
            ))
        })
        .collect()
}

fn views(state: &State, table: &Table) -> Vec<String> {
    let views = state.schema.views.values().filter(|view| view.uses.contains(&table.name));
    views
        .map(|view| {
            let columns: Vec<_> = view.columns.iter().map(|(_, name)| identifier(name)).collect();
            format!("CREATE VIEW {} ({}) AS {}", relation_name(state, &view.name), columns.join(", "), view.text)
        })
        .collect()
}
