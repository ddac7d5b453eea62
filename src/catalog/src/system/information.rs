//! The standard `information_schema`, with the columns that tools read.

use super::objects::{columns, default_of, parameter_default, return_type_text, routine_body_if_callable};
use super::roles::{memberships, table_privileges};
use super::{Columns, INFORMATION_SCHEMA, NUMBER, Rows, SystemTable, TEXT, number, optional, text};
use crate::access::Identity;
use crate::state::State;
use model::access::PUBLIC;
use model::routine::{ParameterMode, RoutineKind};
use model::temporary::is_temporary;
use model::{ColumnType, Generated, Table, Value};

/// The permanent tables. The callers of these views have no session, and so no temporary ones.
fn tables(state: &State) -> impl Iterator<Item = &Table> {
    super::objects::tables(state).filter(|table| !is_temporary(&table.name))
}

pub(super) const fn standard_table(
    name: &'static str,
    columns: Columns,
    rows: fn(&State, &Identity) -> Rows,
) -> SystemTable {
    SystemTable { schema: INFORMATION_SCHEMA, name, columns, rows }
}

pub const TABLES: &[SystemTable] = &[
    standard_table("schemata", &[("catalog_name", TEXT), ("schema_name", TEXT), ("schema_owner", TEXT)], |state, _| {
        let row = |schema: &str| {
            let owner = state.schema_object(schema).map(|object| state.access.owner(&object));
            vec![catalog_name(state), text(schema), text(owner.map_or("admin", |id| state.access.name_of(id)))]
        };
        state.schema.namespaces.names().chain([INFORMATION_SCHEMA]).map(row).collect()
    }),
    standard_table(
        "tables",
        &[("table_catalog", TEXT), ("table_schema", TEXT), ("table_name", TEXT), ("table_type", TEXT)],
        |state, _| {
            let tables = tables(state).map(|table| (&table.name, "BASE TABLE"));
            let views = state.schema.views.keys().filter(|name| !is_temporary(name)).map(|name| (name, "VIEW"));
            tables.chain(views).map(|(name, kind)| row_of_object(state, name, [text(kind)])).collect()
        },
    ),
    standard_table(
        "columns",
        &[
            ("table_catalog", TEXT),
            ("table_schema", TEXT),
            ("table_name", TEXT),
            ("column_name", TEXT),
            ("ordinal_position", NUMBER),
            ("column_default", TEXT),
            ("is_nullable", TEXT),
            ("data_type", TEXT),
            ("character_maximum_length", NUMBER),
            ("numeric_precision", NUMBER),
            ("numeric_scale", NUMBER),
            ("is_identity", TEXT),
            ("identity_generation", TEXT),
        ],
        |state, _| tables(state).flat_map(|table| columns_of(state, table)).collect(),
    ),
    standard_table(
        "views",
        &[("table_catalog", TEXT), ("table_schema", TEXT), ("table_name", TEXT), ("view_definition", TEXT)],
        |state, _| {
            let views = state.schema.views.values().filter(|view| !is_temporary(&view.name));
            views.map(|view| row_of_object(state, &view.name, [text(&view.text)])).collect()
        },
    ),
    standard_table(
        "check_constraints",
        &[("constraint_catalog", TEXT), ("constraint_schema", TEXT), ("constraint_name", TEXT), ("check_clause", TEXT)],
        |state, _| {
            let checks = tables(state).flat_map(|table| &table.checks);
            checks.map(|check| row_of_object(state, &check.name, [text(&check.program.text)])).collect()
        },
    ),
    standard_table(
        "sequences",
        &[
            ("sequence_catalog", TEXT),
            ("sequence_schema", TEXT),
            ("sequence_name", TEXT),
            ("data_type", TEXT),
            ("start_value", TEXT),
            ("minimum_value", TEXT),
            ("maximum_value", TEXT),
            ("increment", TEXT),
        ],
        |state, _| {
            let known =
                state.standalone_sequences().filter_map(|(name, _)| Some((name, state.sequences.by_name(name)?)));
            let row = |(name, sequence): (&String, &model::Sequence)| {
                let numbers = [sequence.start, sequence.min, sequence.max, sequence.increment].map(text);
                row_of_object(
                    state,
                    name,
                    [text(standard_type(sequence.ty.unwrap_or(ColumnType::BigInt)))].into_iter().chain(numbers),
                )
            };
            known.map(row).collect()
        },
    ),
    standard_table(
        "routines",
        &[
            ("specific_catalog", TEXT),
            ("specific_schema", TEXT),
            ("specific_name", TEXT),
            ("routine_schema", TEXT),
            ("routine_name", TEXT),
            ("routine_type", TEXT),
            ("data_type", TEXT),
            ("external_language", TEXT),
            ("security_type", TEXT),
            ("routine_definition", TEXT),
        ],
        |state, by| {
            let row = |routine: &model::Routine| {
                let kind = match routine.kind {
                    RoutineKind::Procedure => "PROCEDURE",
                    RoutineKind::Function => "FUNCTION",
                    RoutineKind::Aggregate => "AGGREGATE",
                };
                let (schema, name) = state.schema.namespaces.split_name(routine.sql_name());
                let values = [
                    text(schema),
                    text(name),
                    text(kind),
                    optional(return_type_text(routine), text),
                    text(routine.language.name().to_uppercase()),
                    text(if routine.as_owner { "DEFINER" } else { "INVOKER" }),
                    routine_body_if_callable(state, by, routine),
                ];
                row_of_object(state, &routine.name, values)
            };
            state.schema.routines.values().map(|routine| row(routine)).collect()
        },
    ),
    standard_table(
        "parameters",
        &[
            ("specific_catalog", TEXT),
            ("specific_schema", TEXT),
            ("specific_name", TEXT),
            ("ordinal_position", NUMBER),
            ("parameter_mode", TEXT),
            ("parameter_name", TEXT),
            ("data_type", TEXT),
            ("parameter_default", TEXT),
        ],
        |state, _| {
            let mut rows = Vec::new();
            for routine in state.schema.routines.values() {
                let given = routine.parameters.iter().map(|parameter| {
                    let mode = if parameter.mode == ParameterMode::Variadic { "IN" } else { parameter.mode.keyword() };
                    let ty = if parameter.row_type.is_some() {
                        text("USER-DEFINED")
                    } else {
                        text(standard_type(parameter.ty))
                    };
                    (mode, &parameter.name, ty, parameter_default(parameter))
                });
                let all = given.chain(
                    routine.table_columns().iter().map(|(name, ty)| ("OUT", name, text(standard_type(*ty)), None)),
                );
                rows.extend(all.enumerate().map(|(at, (mode, name, ty, default))| {
                    let values = [number(at + 1), text(mode), text(name), ty, optional(default, text)];
                    row_of_object(state, &routine.name, values)
                }));
            }
            rows
        },
    ),
    standard_table(
        "table_privileges",
        &[
            ("grantor", TEXT),
            ("grantee", TEXT),
            ("table_catalog", TEXT),
            ("table_schema", TEXT),
            ("table_name", TEXT),
            ("privilege_type", TEXT),
            ("is_grantable", TEXT),
        ],
        |state, _| {
            let role = |id| text(if id == PUBLIC { "PUBLIC" } else { state.access.name_of(id) });
            let mut rows = Vec::new();
            for (by, to, table, right, is_grantable) in table_privileges(state) {
                let table = row_of_object(state, &table, [text(right), yes_or_no(is_grantable)]);
                rows.push([role(by), role(to)].into_iter().chain(table).collect());
            }
            rows
        },
    ),
    standard_table(
        "applicable_roles",
        &[("grantee", TEXT), ("role_name", TEXT), ("is_grantable", TEXT)],
        |state, _| {
            let row = |membership: Vec<Value>| match &membership[..] {
                [role, member, _, may_grant] => {
                    vec![member.clone(), role.clone(), yes_or_no(*may_grant == Value::Boolean(true))]
                }
                _ => Vec::new(),
            };
            memberships(state).into_iter().map(row).collect()
        },
    ),
];

pub(super) fn catalog_name(state: &State) -> Value {
    optional(state.cluster.as_ref(), |_| text(state.database_name(state.database())))
}

/// Builds an `information_schema` row: the database name, the object's schema and name, then `values`.
pub(super) fn row_of_object(state: &State, name: &str, values: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let (schema, name) = state.schema.namespaces.split_name(name);
    [catalog_name(state), text(schema), text(name)].into_iter().chain(values).collect()
}

pub(super) fn yes_or_no(is_true: bool) -> Value {
    text(if is_true { "YES" } else { "NO" })
}

fn columns_of(state: &State, table: &Table) -> Rows {
    let row = |(at, column): (usize, &model::Column)| {
        let (length, precision, scale) = match column.ty {
            ColumnType::Char { length } | ColumnType::Varchar { length } => (number(length), Value::Null, Value::Null),
            ColumnType::Decimal { precision, scale } => (Value::Null, number(precision), number(scale)),
            ColumnType::Numeric { digits: Some(it) } => (Value::Null, number(it.precision), number(it.scale)),
            // The precision of integers and floats is in bits, as in PostgreSQL.
            ColumnType::SmallInt => (Value::Null, number(16), number(0)),
            ColumnType::Integer => (Value::Null, number(32), number(0)),
            ColumnType::BigInt | ColumnType::Unsigned => (Value::Null, number(64), number(0)),
            ColumnType::Real => (Value::Null, number(24), Value::Null),
            ColumnType::Double => (Value::Null, number(53), Value::Null),
            _ => (Value::Null, Value::Null, Value::Null),
        };
        let generation = match &column.generated {
            Some(Generated::Identity { always, .. }) => Some(if *always { "ALWAYS" } else { "BY DEFAULT" }),
            _ => None,
        };
        let values = [
            text(&column.name),
            number(at + 1),
            optional(default_of(column), text),
            yes_or_no(column.nullable),
            text(standard_type(column.ty)),
            length,
            precision,
            scale,
            yes_or_no(generation.is_some()),
            optional(generation, text),
        ];
        row_of_object(state, &table.name, values)
    };
    columns(table).enumerate().map(row).collect()
}

/// The name of a type in PostgreSQL's `information_schema`.
#[deny(clippy::wildcard_enum_match_arm)]
fn standard_type(ty: ColumnType) -> &'static str {
    match ty {
        ColumnType::Boolean => "boolean",
        ColumnType::SmallInt => "smallint",
        ColumnType::Integer => "integer",
        ColumnType::BigInt | ColumnType::Unsigned => "bigint",
        ColumnType::Real => "real",
        ColumnType::Double => "double precision",
        ColumnType::Decimal { .. } | ColumnType::Numeric { .. } => "numeric",
        ColumnType::Char { .. } => "character",
        ColumnType::Varchar { .. } => "character varying",
        ColumnType::Text => "text",
        ColumnType::Varbinary => "bytea",
        ColumnType::Uuid => "uuid",
        ColumnType::Date => "date",
        ColumnType::Time => "time without time zone",
        ColumnType::Timestamp => "timestamp without time zone",
        ColumnType::TimestampTz => "timestamp with time zone",
        ColumnType::Json => "json",
        ColumnType::Jsonb => "jsonb",
        ColumnType::Interval => "interval",
        ColumnType::Inet => "inet",
        ColumnType::Bit { is_varying: false, .. } => "bit",
        ColumnType::Bit { is_varying: true, .. } => "bit varying",
        ColumnType::Enum(_) => "USER-DEFINED",
        ColumnType::Array(_) => "ARRAY",
    }
}
