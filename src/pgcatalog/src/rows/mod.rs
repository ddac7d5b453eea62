//! The rows of the relations. One that `row_source` does not list is empty: it describes a feature that picodata lacks.

/// Adds a row with these values in the named columns.
macro_rules! row {
    ($rows:expr, $($column:ident: $value:expr),+ $(,)?) => {
        $rows.add([$((stringify!($column), $crate::rows::IntoValue::value($value))),+])
    };
}

/// Sets more columns of the last row.
macro_rules! set {
    ($rows:expr, $($column:ident: $value:expr),+ $(,)?) => {
        $rows.set([$((stringify!($column), $crate::rows::IntoValue::value($value))),+])
    };
}

mod aggregates;
mod classes;
mod constraints;
mod databases;
mod default_privileges;
mod extensions;
mod fixed;
mod information;
mod roles;
mod routines;
pub mod session_objects;
pub mod settings;
mod statistics;
mod time_zones;
mod triggers;
mod user_types;

use crate::relations::{INFORMATION_SCHEMA, Relation};
use crate::snapshot::Catalog;
use model::Value;
use postgres::types::Type;

type Fill = fn(&Catalog, &mut Rows);

/// The readers for whom a relation has the same rows, in one version of the schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CacheScope {
    Everybody,
    /// The rows depend on the reader's privileges, and so are the same for all superusers.
    Role,
    /// The rows change while the schema does not.
    Statement,
}

pub fn row_source(relation: &Relation) -> (Fill, CacheScope) {
    let for_everybody: Fill = match relation.name {
        _ if relation.schema == INFORMATION_SCHEMA => return information::row_source(relation.name),
        "pg_authid" => return (roles::fill_pg_authid, CacheScope::Statement),
        "pg_proc" => return (routines::fill_pg_proc, CacheScope::Role),
        "pg_sequences" => return (classes::fill_pg_sequences, CacheScope::Statement),
        "pg_timezone_names" => return (time_zones::fill_pg_timezone_names, CacheScope::Statement),
        "pg_aggregate" => aggregates::fill_pg_aggregate,
        "pg_am" => fixed::fill_pg_am,
        "pg_attrdef" => classes::fill_pg_attrdef,
        "pg_attribute" => classes::fill_pg_attribute,
        "pg_auth_members" => roles::fill_pg_auth_members,
        "pg_available_extensions" => extensions::fill_pg_available_extensions,
        "pg_class" => classes::fill_pg_class,
        "pg_collation" => fixed::fill_pg_collation,
        "pg_constraint" => constraints::fill_pg_constraint,
        "pg_database" => databases::fill_pg_database,
        "pg_shdescription" => databases::fill_pg_shdescription,
        "pg_db_role_setting" => databases::fill_pg_db_role_setting,
        "pg_default_acl" => default_privileges::fill_pg_default_acl,
        "pg_depend" => constraints::fill_pg_depend,
        "pg_description" => classes::fill_pg_description,
        "pg_enum" => user_types::fill_pg_enum,
        "pg_extension" => extensions::fill_pg_extension,
        "pg_get_keywords" => fixed::fill_pg_get_keywords,
        "pg_group" => roles::fill_pg_group,
        "pg_index" => constraints::fill_pg_index,
        "pg_indexes" => constraints::fill_pg_indexes,
        "pg_language" => fixed::fill_pg_language,
        "pg_namespace" => fixed::fill_pg_namespace,
        "pg_opclass" => fixed::fill_pg_opclass,
        "pg_opfamily" => fixed::fill_pg_opfamily,
        "pg_rewrite" => classes::fill_pg_rewrite,
        "pg_roles" => roles::fill_pg_roles,
        "pg_sequence" => classes::fill_pg_sequence,
        "pg_stat_all_indexes" | "pg_stat_user_indexes" | "pg_statio_all_indexes" | "pg_statio_user_indexes" => {
            statistics::fill_for_indexes
        }
        "pg_stat_archiver" | "pg_stat_bgwriter" | "pg_stat_wal" => statistics::fill_for_server,
        "pg_stat_database" | "pg_stat_database_conflicts" => databases::fill_statistics,
        "pg_statio_all_sequences" | "pg_statio_user_sequences" => statistics::fill_for_sequences,
        "pg_stat_all_tables" | "pg_stat_user_tables" => classes::fill_pg_stat_tables,
        "pg_statio_all_tables" | "pg_statio_user_tables" => classes::fill_pg_statio_tables,
        "pg_tables" => classes::fill_pg_tables,
        "pg_tablespace" => fixed::fill_pg_tablespace,
        "pg_timezone_abbrevs" => time_zones::fill_pg_timezone_abbrevs,
        "pg_trigger" => triggers::fill_pg_trigger,
        "pg_type" => fixed::fill_pg_type,
        "pg_user" => roles::fill_pg_user,
        "pg_views" => classes::fill_pg_views,
        _ => |_, _| {},
    };
    (for_everybody, CacheScope::Everybody)
}

/// The rows of one relation while they are built.
pub struct Rows {
    relation: &'static Relation,
    rows: Vec<Vec<Value>>,
}

impl Rows {
    pub fn of(relation: &'static Relation) -> Self {
        Self { relation, rows: Vec::new() }
    }

    fn add(&mut self, values: impl IntoIterator<Item = (&'static str, Value)>) {
        self.rows.push(self.relation.defaults.clone());
        self.set(values);
    }

    fn set(&mut self, values: impl IntoIterator<Item = (&'static str, Value)>) {
        for (name, value) in values {
            let at = self.relation.columns.iter().position(|(column, _)| *column == name);
            debug_assert!(at.is_some(), "{} has no column {name}", self.relation.name);
            if let Some((at, row)) = at.zip(self.rows.last_mut()) {
                row[at] = value;
            }
        }
    }

    pub fn finish(self) -> Vec<Vec<Value>> {
        self.rows
    }
}

/// A value of a column, or the result of a function.
pub trait IntoValue {
    fn value(self) -> Value;
}

macro_rules! cells {
    ($($ty:ty => $convert:expr),+ $(,)?) => {$(
        impl IntoValue for $ty {
            fn value(self) -> Value {
                let convert: fn($ty) -> Value = $convert;
                convert(self)
            }
        }
    )+};
}

cells! {
    bool => Value::Boolean,
    i16 => |number| Value::Integer(number.into()),
    i32 => |number| Value::Integer(number.into()),
    i64 => Value::Integer,
    u32 => |number| Value::Integer(number.into()),
    u64 => |number| Value::Integer(number.try_into().unwrap_or(i64::MAX)),
    usize => |number| Value::Integer(number.try_into().unwrap_or(i64::MAX)),
    f64 => Value::Double,
    char => |code| Value::Text(code.into()),
    &str => |text| Value::Text(text.to_owned()),
    &String => |text| Value::Text(text.clone()),
    String => Value::Text,
    Value => |value| value,
    Type => |ty| Value::Integer(ty.0.into()),
}

impl<T: IntoValue> IntoValue for Option<T> {
    fn value(self) -> Value {
        self.map_or(Value::Null, IntoValue::value)
    }
}

impl<T: IntoValue> IntoValue for Vec<T> {
    fn value(self) -> Value {
        Value::Array(self.into_iter().map(IntoValue::value).collect())
    }
}
