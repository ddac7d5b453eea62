//! System tables for tables, columns, indexes, views, sequences, procedures and functions.

use super::{BOOLEAN, NUMBER, SystemTable, TEXT, list, number, optional, text};
use crate::access::{Identity, Object};
use crate::state::State;
use model::index::{IndexDefinition, KeyValue};
use model::routine::{Parameter, ParameterMode, Returns, Routine, RoutineKind};
use model::{Column, ColumnType, Distribution, Generated, Rights, Table, TableState, Value};

pub const TABLES: &[SystemTable] = &[
    SystemTable::own(
        "_pico_table",
        &[
            ("id", NUMBER),
            ("name", TEXT),
            ("distribution", TEXT),
            ("tier", TEXT),
            ("sharding_key", TEXT),
            ("engine", TEXT),
            ("durability", TEXT),
            ("owner", TEXT),
            ("comment", TEXT),
        ],
        |state, _| {
            let row = |table: &Table| {
                let (distribution, tier, key) = match &table.distribution {
                    Distribution::Global => ("global", Value::Null, Value::Null),
                    Distribution::Sharded { key, tier } => ("sharded", text(tier), list(column_names(table, key))),
                };
                vec![
                    number(table.id),
                    text(&table.name),
                    text(distribution),
                    tier,
                    key,
                    text(table.engine.name()),
                    text(table.durability.name()),
                    owner(state, &Object::Table(table.id)),
                    comment(state, table, 0),
                ]
            };
            tables(state).map(row).collect()
        },
    ),
    SystemTable::own(
        "_pico_rule",
        &[("table_name", TEXT), ("name", TEXT), ("condition", TEXT), ("tier", TEXT)],
        |state, _| {
            let rows = |table: &Table| {
                let tiering = table.location.present.as_ref()?;
                let column = &table.columns[*table.sharding_key()?.get(tiering.part)?].name;
                let row = |rule: &model::TierRule| {
                    vec![
                        text(&table.name),
                        text(&rule.name),
                        text(rule.values.to_sql(column)),
                        text(&rule.buckets.tier),
                    ]
                };
                Some(tiering.rules.iter().map(row).collect::<Vec<_>>())
            };
            tables(state).filter_map(rows).flatten().collect()
        },
    ),
    SystemTable::own(
        "_pico_column",
        &[
            ("table_name", TEXT),
            ("position", NUMBER),
            ("name", TEXT),
            ("type", TEXT),
            ("is_nullable", BOOLEAN),
            ("default_value", TEXT),
            ("comment", TEXT),
        ],
        |state, _| {
            let row = |table: &Table, (number_of, at): (usize, usize)| {
                let column = &table.columns[at];
                vec![
                    text(&table.name),
                    number(number_of + 1),
                    text(&column.name),
                    text(column.ty),
                    Value::Boolean(column.nullable),
                    optional(default_of(column), text),
                    comment(state, table, at + 1),
                ]
            };
            tables(state)
                .flat_map(|table| table.visible_positions().enumerate().map(move |column| row(table, column)))
                .collect()
        },
    ),
    SystemTable::own(
        "_pico_index",
        &[
            ("table_name", TEXT),
            ("name", TEXT),
            ("columns", TEXT),
            ("is_unique", BOOLEAN),
            ("is_primary", BOOLEAN),
            ("is_valid", BOOLEAN),
        ],
        |state, _| {
            let row = |table: &Table, name: &str, definition: IndexDefinition, unique, primary, valid| {
                let keys = definition.keys.iter().map(|key| match &key.value {
                    KeyValue::Column(at) => table.columns[*at].name.as_str(),
                    KeyValue::Expression(program, _) => program.text.as_str(),
                });
                vec![
                    text(&table.name),
                    text(name),
                    list(keys),
                    Value::Boolean(unique),
                    Value::Boolean(primary),
                    Value::Boolean(valid),
                ]
            };
            let mut rows = Vec::new();
            for table in tables(state) {
                if !table.has_hidden_key() {
                    rows.push(row(table, "primary", IndexDefinition::on_columns(&table.primary_key), true, true, true));
                }
                for index in &table.indexes {
                    let global = table.global_unique(index);
                    let (unique, valid) =
                        (index.unique || global.is_some(), global.is_none_or(|global| global.is_valid));
                    rows.push(row(table, &index.name, index.to_definition(), unique, false, valid));
                }
            }
            rows
        },
    ),
    SystemTable::own("_pico_view", &[("name", TEXT), ("definition", TEXT), ("owner", TEXT)], |state, _| {
        let row = |view: &model::View| {
            vec![text(&view.name), text(&view.text), owner(state, &Object::View(view.name.clone()))]
        };
        state.schema.views.values().map(|view| row(view)).collect()
    }),
    SystemTable::own(
        "_pico_sequence",
        &[
            ("name", TEXT),
            ("start_value", NUMBER),
            ("increment", NUMBER),
            ("minimum_value", NUMBER),
            ("maximum_value", NUMBER),
            ("owner", TEXT),
        ],
        |state, _| {
            let row = |(name, id): (&String, &model::SequenceId)| {
                let sequence = &state.sequences.running.get(id)?.sequence;
                Some(vec![
                    text(name),
                    number(sequence.start),
                    number(sequence.increment),
                    number(sequence.min),
                    number(sequence.max),
                    owner(state, &Object::Sequence(*id)),
                ])
            };
            state.standalone_sequences().filter_map(row).collect()
        },
    ),
    SystemTable::own(
        "_pico_routine",
        &[
            ("name", TEXT),
            ("kind", TEXT),
            ("parameters", TEXT),
            ("returns", TEXT),
            ("language", TEXT),
            ("is_security_definer", BOOLEAN),
            ("owner", TEXT),
            ("body", TEXT),
        ],
        |state, by| {
            let row = |routine: &Routine| {
                vec![
                    text(routine.sql_name()),
                    text(routine.kind),
                    list(routine.parameters.iter().map(parameter)),
                    optional(return_type_text(routine), text),
                    text(routine.language.name()),
                    Value::Boolean(routine.as_owner),
                    owner(state, &Object::Routine(routine.id)),
                    routine_body_if_callable(state, by, routine),
                ]
            };
            state.schema.routines.values().map(|routine| row(routine)).collect()
        },
    ),
];

pub(super) fn tables(state: &State) -> impl Iterator<Item = &Table> {
    state.schema.public_tables().filter(|table| table.state == TableState::Operable)
}

/// The comment on a table if `place` is 0, and otherwise on its column at that position, counted from 1.
fn comment(state: &State, table: &Table, place: usize) -> Value {
    optional(state.schema.comments.get(&table.id).and_then(|comments| comments.get(&place)), text)
}

/// The columns that users see.
pub(super) fn columns(table: &Table) -> impl Iterator<Item = &Column> {
    table.visible_positions().map(|at| &table.columns[at])
}

pub(super) fn column_names<'t>(table: &'t Table, columns: &'t [usize]) -> impl Iterator<Item = &'t str> {
    columns.iter().map(|at| table.columns[*at].name.as_str())
}

pub(super) fn owner(state: &State, object: &Object) -> Value {
    text(state.access.name_of(state.access.owner(object)))
}

/// The default of a column as SQL; None for an identity column.
pub(super) fn default_of(column: &Column) -> Option<String> {
    match &column.generated {
        None => column.default.as_ref().map(Value::to_string),
        Some(Generated::Computed(program)) => Some(program.text.clone()),
        Some(Generated::NextOf { name, .. }) => Some(format!("nextval({})", Value::Text(name.clone()))),
        Some(Generated::Identity { .. }) => None,
    }
}

/// The default of a parameter as SQL.
pub(super) fn parameter_default(parameter: &Parameter) -> Option<String> {
    parameter.default.as_ref().map(Value::to_string).or_else(|| parameter.default_expression.clone())
}

fn parameter(parameter: &Parameter) -> String {
    let mode =
        if parameter.mode == ParameterMode::In { String::new() } else { format!("{} ", parameter.mode.keyword()) };
    let default = parameter_default(parameter).map(|value| format!(" DEFAULT {value}")).unwrap_or_default();
    let ty = parameter.own_type_name().map_or_else(|| parameter.ty.to_string(), str::to_owned);
    format!("{mode}{} {ty}{default}", parameter.name)
}

/// The return type of a routine, as written in its definition.
pub(super) fn return_type_text(routine: &Routine) -> Option<String> {
    let text = |at, ty: &ColumnType| routine.declared_result(at).map_or_else(|| ty.to_string(), |it| it.name().into());
    let column = |(at, (name, ty)): (usize, &(String, ColumnType))| format!("{name} {}", text(at, ty));
    let set_of = if routine.returns.is_set() { "SETOF " } else { "" };
    match &routine.returns {
        Returns::Nothing => (routine.kind == RoutineKind::Function).then(|| "void".to_owned()),
        Returns::Value(ty) | Returns::Values(ty) => Some(format!("{set_of}{}", text(0, ty))),
        Returns::Record { .. } => Some(format!("{set_of}record")),
        Returns::RowOf { relation, .. } => Some(format!("{set_of}{relation}")),
        Returns::Trigger => Some("trigger".to_owned()),
        Returns::Rows(columns) => {
            Some(format!("TABLE ({})", columns.iter().enumerate().map(column).collect::<Vec<_>>().join(", ")))
        }
    }
}

/// The body, if `by` may call the routine.
pub(super) fn routine_body_if_callable(state: &State, by: &Identity, routine: &Routine) -> Value {
    let rights = state.access.rights(by, &Object::Routine(routine.id));
    if Rights::EXECUTE.without(rights).is_empty() { text(&routine.body) } else { Value::Null }
}
