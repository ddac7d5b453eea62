//! System tables for keys and constraints, our own and those of `information_schema`.

use super::information::{catalog_name, row_of_object, standard_table, yes_or_no};
use super::objects::{column_names, tables};
use super::{BOOLEAN, NUMBER, Rows, SystemTable, TEXT, list, number, optional, text};
use crate::state::State;
use model::namespace::stored_name;
use model::{Deferral, ForeignKey, ReferentialAction, Table, Value};
use std::collections::BTreeSet;

pub const TABLES: &[SystemTable] = &[
    SystemTable::own(
        "_pico_foreign_key",
        &[
            ("table_name", TEXT),
            ("name", TEXT),
            ("columns", TEXT),
            ("referenced_table", TEXT),
            ("referenced_columns", TEXT),
            ("on_delete", TEXT),
            ("on_update", TEXT),
            ("is_match_full", BOOLEAN),
            ("is_deferrable", BOOLEAN),
            ("is_initially_deferred", BOOLEAN),
            ("is_valid", BOOLEAN),
        ],
        |state, _| {
            let row = |(key, child, parent): (&ForeignKey, &Table, &Table)| {
                vec![
                    text(&child.name),
                    text(&key.name),
                    list(column_names(child, &key.columns)),
                    text(&parent.name),
                    list(column_names(parent, &key.parent_columns)),
                    action(key.on_delete),
                    action(key.on_update),
                    Value::Boolean(key.is_match_full),
                    Value::Boolean(key.deferral != Deferral::NotDeferrable),
                    Value::Boolean(key.deferral == Deferral::InitiallyDeferred),
                    Value::Boolean(key.is_valid),
                ]
            };
            foreign_keys(state).map(row).collect()
        },
    ),
    standard_table(
        "table_constraints",
        &[
            ("constraint_catalog", TEXT),
            ("constraint_schema", TEXT),
            ("constraint_name", TEXT),
            ("table_schema", TEXT),
            ("table_name", TEXT),
            ("constraint_type", TEXT),
            ("is_deferrable", TEXT),
            ("initially_deferred", TEXT),
        ],
        |state, _| {
            let mut rows = Vec::new();
            for table in tables(state) {
                let keys = keys(table).into_iter().map(|(name, kind, _)| (name, kind));
                let checks = table.checks.iter().map(|check| (check.name.clone(), "CHECK"));
                let immediate = keys.chain(checks).map(|(name, kind)| (name, kind, Deferral::NotDeferrable));
                let foreign = table.constraints.foreign_keys.iter();
                let foreign = foreign.map(|key| (key.name.clone(), "FOREIGN KEY", key.deferral));
                rows.extend(immediate.chain(foreign).map(|(name, kind, deferral)| {
                    let deferrable = yes_or_no(deferral != Deferral::NotDeferrable);
                    let deferred = yes_or_no(deferral == Deferral::InitiallyDeferred);
                    let (schema, bare) = state.schema.namespaces.split_name(&table.name);
                    let values = [text(schema), text(bare), text(kind), deferrable, deferred];
                    row_of_object(state, &stored_name(schema, &name), values)
                }));
            }
            rows
        },
    ),
    standard_table(
        "key_column_usage",
        &[
            ("constraint_catalog", TEXT),
            ("constraint_schema", TEXT),
            ("constraint_name", TEXT),
            ("table_schema", TEXT),
            ("table_name", TEXT),
            ("column_name", TEXT),
            ("ordinal_position", NUMBER),
            ("position_in_unique_constraint", NUMBER),
        ],
        |state, _| key_column_usage(state),
    ),
    standard_table(
        "referential_constraints",
        &[
            ("constraint_catalog", TEXT),
            ("constraint_schema", TEXT),
            ("constraint_name", TEXT),
            ("unique_constraint_catalog", TEXT),
            ("unique_constraint_schema", TEXT),
            ("unique_constraint_name", TEXT),
            ("match_option", TEXT),
            ("update_rule", TEXT),
            ("delete_rule", TEXT),
        ],
        |state, _| {
            let row = |(key, child, parent): (&ForeignKey, &Table, &Table)| {
                let values = [
                    catalog_name(state),
                    text(state.schema_of(&parent.name)),
                    optional(parent.unique_key_name(&key.parent_columns), text),
                    text(if key.is_match_full { "FULL" } else { "NONE" }),
                    action(key.on_update),
                    action(key.on_delete),
                ];
                row_of_object(state, &stored_name(state.schema_of(&child.name), &key.name), values)
            };
            foreign_keys(state).map(row).collect()
        },
    ),
    standard_table(
        "constraint_column_usage",
        &[
            ("table_catalog", TEXT),
            ("table_schema", TEXT),
            ("table_name", TEXT),
            ("column_name", TEXT),
            ("constraint_catalog", TEXT),
            ("constraint_schema", TEXT),
            ("constraint_name", TEXT),
        ],
        |state, _| constraint_column_usage(state),
    ),
];

/// All foreign keys, each with its child and its parent.
fn foreign_keys(state: &State) -> impl Iterator<Item = (&ForeignKey, &Table, &Table)> {
    tables(state).flat_map(move |child| {
        let keys = child.constraints.foreign_keys.iter();
        keys.filter_map(move |key| Some((key, child, &**state.schema.table_by_id(key.parent)?)))
    })
}

/// The unique keys of a table: name, kind, columns.
fn keys(table: &Table) -> Vec<(String, &'static str, Vec<usize>)> {
    let mut keys = Vec::from_iter(table.key_name().map(|name| (name, "PRIMARY KEY", table.primary_key.clone())));
    keys.extend(table.unique_indexes().filter_map(|it| Some((it.name.clone(), "UNIQUE", it.declared_columns()?))));
    keys
}

fn key_column_usage(state: &State) -> Rows {
    let mut rows = Vec::new();
    let mut add = |table: &Table, name: &str, columns: &[usize], place: &dyn Fn(usize) -> Option<usize>| {
        rows.extend(column_names(table, columns).enumerate().map(|(at, column)| {
            let place = optional(place(at), |place| number(place + 1));
            let (schema, bare) = state.schema.namespaces.split_name(&table.name);
            let values = [text(schema), text(bare), text(column), number(at + 1), place];
            row_of_object(state, &stored_name(schema, name), values)
        }));
    };
    for table in tables(state) {
        keys(table).into_iter().for_each(|(name, _, columns)| add(table, &name, &columns, &|_| None));
    }
    for (key, child, parent) in foreign_keys(state) {
        let name = parent.unique_key_name(&key.parent_columns);
        let unique = keys(parent).into_iter().find(|(known, ..)| Some(known) == name.as_ref());
        let unique = unique.map_or_else(Vec::new, |(_, _, columns)| columns);
        add(child, &key.name, &key.columns, &|at| unique.iter().position(|column| *column == key.parent_columns[at]));
    }
    rows
}

/// For a foreign key, the standard lists the referenced columns.
fn constraint_column_usage(state: &State) -> Rows {
    let mut rows = Vec::new();
    let mut add = |constrained: &Table, name: &str, table: &Table, columns: &[usize]| {
        let schema = state.schema_of(&constrained.name);
        let row =
            |column| row_of_object(state, &table.name, [text(column), catalog_name(state), text(schema), text(name)]);
        rows.extend(column_names(table, columns).map(row));
    };
    for table in tables(state) {
        keys(table).into_iter().for_each(|(name, _, columns)| add(table, &name, table, &columns));
        for check in &table.checks {
            add(table, &check.name, table, &Vec::from_iter(check.program.columns().collect::<BTreeSet<_>>()));
        }
    }
    foreign_keys(state).for_each(|(key, child, parent)| add(child, &key.name, parent, &key.parent_columns));
    rows
}

fn action(action: ReferentialAction) -> Value {
    text(match action {
        ReferentialAction::NoAction => "NO ACTION",
        ReferentialAction::Restrict => "RESTRICT",
        ReferentialAction::Cascade => "CASCADE",
        ReferentialAction::SetNull => "SET NULL",
        ReferentialAction::SetDefault => "SET DEFAULT",
    })
}
