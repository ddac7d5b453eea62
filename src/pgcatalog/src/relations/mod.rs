//! The relations of `pg_catalog` and `information_schema`, with the columns of PostgreSQL 15.
//!
//! The text files beside this one declare them. A section's first line has a relation's name, OID and kind. Its other
//! lines list the columns as `name:type`, or `name:type=value` for a value that most rows have.

use catalog::State;
use catalog::access::Object;
use model::access::ADMIN;
use model::{RoleId, Value};
use postgres::oids;
use postgres::types::Type;
use std::ops::Bound;
use std::sync::LazyLock;

pub const PG_CATALOG: &str = "pg_catalog";
pub const INFORMATION_SCHEMA: &str = catalog::system::INFORMATION_SCHEMA;
pub const PUBLIC: &str = "public";

/// The schemas of a new cluster, with their OIDs.
const SCHEMAS: [(&str, u32); 3] =
    [(PG_CATALOG, oids::PG_CATALOG), (PUBLIC, oids::PUBLIC), (INFORMATION_SCHEMA, oids::INFORMATION_SCHEMA)];

#[derive(Debug)]
pub struct Relation {
    pub schema: &'static str,
    pub name: &'static str,
    pub oid: u32,
    pub kind: RelationKind,
    pub columns: Vec<(&'static str, Type)>,
    /// The values of the columns that a row does not set.
    pub(crate) defaults: Vec<Value>,
}

impl Relation {
    /// The column that a query can name, but that `*` leaves out.
    pub fn system_column(&self) -> Option<(&'static str, Type)> {
        (self.kind == RelationKind::Table).then_some(("tableoid", Type::OID))
    }

    /// The columns of its rows.
    pub fn all_columns(&self) -> impl Iterator<Item = (&'static str, Type)> + '_ {
        self.columns.iter().copied().chain(self.system_column())
    }

    /// Whether its rows come from the running sessions instead of the replicated catalog.
    pub fn describes_sessions(&self) -> bool {
        matches!(
            self.name,
            "pg_cursors"
                | "pg_locks"
                | "pg_prepared_statements"
                | "pg_settings"
                | "pg_show_all_settings"
                | "pg_stat_activity"
                | "pg_stat_ssl"
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelationKind {
    Table,
    View,
    /// A function without arguments that returns rows.
    Function,
}

static RELATIONS: LazyLock<Vec<Relation>> = LazyLock::new(|| {
    let own = split_sections(include_str!("pg_catalog.txt")).map(|section| (PG_CATALOG, section));
    let standard = split_sections(include_str!("information_schema.txt")).map(|section| (INFORMATION_SCHEMA, section));
    own.chain(standard).filter_map(|(schema, (head, columns))| declare(schema, head, columns)).collect()
});

/// Splits a text at its empty lines. Returns the first line of each section, and the words of its other lines.
pub(crate) fn split_sections(text: &str) -> impl Iterator<Item = (&str, impl Iterator<Item = &str>)> {
    text.split("\n\n")
        .filter_map(|section| section.split_once('\n'))
        .map(|(head, rest)| (head, rest.split_whitespace()))
}

fn declare(schema: &'static str, head: &'static str, columns: impl Iterator<Item = &'static str>) -> Option<Relation> {
    let mut words = head.split(' ');
    let (name, oid) = (words.next()?, words.next()?.parse().ok()?);
    let kind = match words.next()? {
        "table" => RelationKind::Table,
        "view" => RelationKind::View,
        _ => RelationKind::Function,
    };
    let mut relation = Relation { schema, name, oid, kind, columns: Vec::new(), defaults: Vec::new() };
    for column in columns {
        let (column, default) = column.split_once('=').map_or((column, None), |(column, value)| (column, Some(value)));
        let (name, ty) = column.split_once(':')?;
        let ty = postgres::types::TYPES.iter().find(|info| info.name == ty)?.ty;
        relation.columns.push((name, ty));
        relation.defaults.push(default_value(ty, default, kind)?);
    }
    relation.defaults.extend(relation.system_column().map(|_| Value::Integer(oid.into())));
    Some(relation)
}

/// As in PostgreSQL, the numbers, flags and codes of a table are never NULL.
fn default_value(ty: Type, written: Option<&str>, kind: RelationKind) -> Option<Value> {
    Some(match (ty, written) {
        (_, None) if kind != RelationKind::Table => Value::Null,
        (Type::BOOL, flag) => Value::Boolean(flag == Some("t")),
        (Type::INT2 | Type::INT4 | Type::INT8 | Type::OID | Type::XID | Type::REGPROC, number) => {
            Value::Integer(number.unwrap_or("0").parse().ok()?)
        }
        (Type::FLOAT4, number) => Value::Double(number.unwrap_or("0").parse().ok()?),
        (Type::CHAR, None) => Value::Text(String::new()),
        (_, Some(text)) => Value::Text(text.to_owned()),
        (_, None) => Value::Null,
    })
}

pub fn all() -> &'static [Relation] {
    &RELATIONS
}

pub fn find(schema: &str, name: &str) -> Option<&'static Relation> {
    all().iter().find(|relation| relation.name == name && relation.schema == schema)
}

/// Looks up a name of a query, in which `public` stands for a missing schema. A user's table or view takes precedence.
///
/// Other protocols than PostgreSQL's keep the `information_schema` of `catalog::system`, where it has the relation.
pub fn resolve(state: &State, is_postgres_client: bool, schema: &str, name: &str) -> Option<&'static Relation> {
    match schema {
        PUBLIC if !name.starts_with("pg_") => None,
        PUBLIC if state.schema.tables.contains_key(name) || state.schema.views.contains_key(name) => None,
        PUBLIC => find(PG_CATALOG, name),
        INFORMATION_SCHEMA if !is_postgres_client && state.system_table(schema, name).is_some() => None,
        PG_CATALOG | INFORMATION_SCHEMA => find(schema, name),
        _ => None,
    }
}

/// The tables and views of `public` that have the name of a relation of `pg_catalog`, with their owners, unless that
/// is `admin`. Each hides the relation only from its owner: a view would run its functions as any other reader.
pub fn namesakes(state: &State) -> impl Iterator<Item = (&String, RoleId)> {
    // The ranges leave out the temporary tables of all sessions.
    let candidates = [("pg_", "pg_temp"), ("pg_temp~", "pg_~")].into_iter().flat_map(move |(from, to)| {
        let range = (Bound::Included(from), Bound::Excluded(to));
        let tables = state.schema.tables.range::<_, str>(range).map(|(name, _)| name);
        tables.chain(state.schema.views.range::<str, _>(range).map(|(name, _)| name))
    });
    candidates.filter(|name| find(PG_CATALOG, name).is_some()).filter_map(move |name| {
        let object =
            state.schema.tables.get(name).map_or_else(|| Object::View(name.clone()), |it| Object::Table(it.id));
        Some((name, state.access.owner(&object))).filter(|(_, owner)| *owner != ADMIN)
    })
}

/// The OID of a table of `pg_catalog`, by which other rows refer to it.
pub(crate) fn oid_of(name: &str) -> u32 {
    find(PG_CATALOG, name).map_or(0, |relation| relation.oid)
}

pub(crate) fn schema_oid(name: &str) -> Option<u32> {
    SCHEMAS.iter().find(|(known, _)| *known == name).map(|(_, oid)| *oid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_declaration_is_valid() {
        for (schema, text) in
            [(PG_CATALOG, include_str!("pg_catalog.txt")), (INFORMATION_SCHEMA, include_str!("information_schema.txt"))]
        {
            for (head, columns) in split_sections(text) {
                assert!(declare(schema, head, columns).is_some(), "{head}");
            }
        }
    }
}
