//! The rows of the relations. One that `source` does not list is empty: it describes a feature that picodata lacks.

/// Adds a row with these values in the named columns.
macro_rules! row {
    ($rows:expr, $($column:ident: $value:expr),+ $(,)?) => {
        $rows.add([$((stringify!($column), $crate::rows::Cell::value($value))),+])
    };
}

/// Sets more columns of the last row.
macro_rules! set {
    ($rows:expr, $($column:ident: $value:expr),+ $(,)?) => {
        $rows.set([$((stringify!($column), $crate::rows::Cell::value($value))),+])
    };
}

mod classes;
mod constraints;
mod default_privileges;
mod extensions;
mod fixed;
mod information;
mod roles;
mod routines;
pub mod session_objects;
pub mod settings;
mod time_zones;
mod user_types;

use crate::relations::{INFORMATION_SCHEMA, Relation};
use crate::snapshot::Catalog;
use model::Value;
use postgres::types::Type;

type Fill = fn(&Catalog, &mut Rows);

/// The readers for whom a relation has the same rows, in one version of the schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    Everybody,
    /// The rows depend on the reader's privileges, and so are the same for all superusers.
    Role,
    /// The rows change while the schema does not.
    Statement,
}

pub fn source(relation: &Relation) -> (Fill, Audience) {
    let for_everybody: Fill = match relation.name {
        _ if relation.schema == INFORMATION_SCHEMA => return information::source(relation.name),
        "pg_proc" => return (routines::procedures, Audience::Role),
        "pg_sequences" => return (classes::sequence_summaries, Audience::Statement),
        "pg_timezone_names" => return (time_zones::names, Audience::Statement),
        "pg_am" => fixed::access_methods,
        "pg_attrdef" => classes::defaults,
        "pg_attribute" => classes::attributes,
        "pg_auth_members" => roles::memberships,
        "pg_authid" | "pg_roles" => roles::roles,
        "pg_available_extensions" => extensions::available,
        "pg_class" => classes::classes,
        "pg_collation" => fixed::collations,
        "pg_constraint" => constraints::constraints,
        "pg_database" => fixed::databases,
        "pg_default_acl" => default_privileges::lists,
        "pg_depend" => constraints::dependencies,
        "pg_description" => classes::descriptions,
        "pg_enum" => user_types::labels,
        "pg_extension" => extensions::installed,
        "pg_get_keywords" => fixed::keywords,
        "pg_group" => roles::groups,
        "pg_index" => constraints::indexes,
        "pg_indexes" => constraints::index_summaries,
        "pg_language" => fixed::languages,
        "pg_namespace" => fixed::namespaces,
        "pg_opclass" => fixed::operator_classes,
        "pg_opfamily" => fixed::operator_families,
        "pg_rewrite" => classes::rules,
        "pg_sequence" => classes::sequences,
        "pg_stat_user_tables" => classes::table_statistics,
        "pg_statio_all_tables" | "pg_statio_user_tables" => classes::block_statistics,
        "pg_tables" => classes::table_summaries,
        "pg_tablespace" => fixed::tablespaces,
        "pg_timezone_abbrevs" => time_zones::abbreviations,
        "pg_type" => fixed::types,
        "pg_user" => roles::users,
        "pg_views" => classes::view_summaries,
        _ => |_, _| {},
    };
    (for_everybody, Audience::Everybody)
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
pub trait Cell {
    fn value(self) -> Value;
}

macro_rules! cells {
    ($($ty:ty => $convert:expr),+ $(,)?) => {$(
        impl Cell for $ty {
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

impl<T: Cell> Cell for Option<T> {
    fn value(self) -> Value {
        self.map_or(Value::Null, Cell::value)
    }
}

impl<T: Cell> Cell for Vec<T> {
    fn value(self) -> Value {
        Value::Array(self.into_iter().map(Cell::value).collect())
    }
}
