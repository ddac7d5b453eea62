//! The functions that convert between the names of an object and its address: its catalog, its OID and the number of
//! a column.

use super::records::{array, record};
use super::{Call, found};
use crate::identities::{CATALOGS, Identity, dotted, kind_of};
use crate::names::identifier;
use crate::objects::Class;
use crate::relations::{self, PG_CATALOG};
use crate::snapshot::Catalog;
use model::{Code, Error, Result, Value, sqlstate};
use postgres::types::Type;

/// Returns the kind of the object at the address in the arguments, and its identity if it exists.
fn object_of(call: &Call<'_>) -> Result<(String, Option<Identity>)> {
    let (class, oid, column) = (call.oid(0)?, call.oid(1)?, call.integer(2)?);
    let Some(known) = CATALOGS.into_iter().find(|(name, _)| catalog_oid(name) == Some(class)) else {
        let message =
            format!("the objects of catalog {} cannot be named", call.catalog.print_oid(class, Type::REGCLASS));
        return Err(Error::new(Code::Unsupported, message));
    };
    let identity = call.catalog.identify(known.0, oid, column);
    let kind = match (&identity, call.catalog.class(oid).filter(|_| known.0 == "pg_class")) {
        (Some(identity), _) => identity.kind.clone(),
        (None, Some(relation)) => format!("{} column", kind_of(relation)),
        (None, None) => known.1.to_owned(),
    };
    Ok((kind, identity))
}

fn catalog_oid(name: &str) -> Option<u32> {
    relations::find(PG_CATALOG, name).map(|relation| relation.oid)
}

/// Implements `pg_describe_object`. `pg_depend` has an address of zeros for a pinned object.
pub fn describe(call: &Call<'_>) -> Result<Value> {
    if (call.oid(0)?, call.oid(1)?) == (0, 0) {
        return Ok(Value::Null);
    }
    found(object_of(call)?.1.map(|identity| identity.description))
}

/// Implements `pg_identify_object`.
pub fn identify(call: &Call<'_>) -> Result<Value> {
    let (kind, identity) = object_of(call)?;
    let quoted = |name: Option<String>| name.as_deref().map(identifier);
    let [schema, name, text] =
        identity.map(|it| [quoted(it.schema), quoted(it.name), Some(it.text)]).unwrap_or_default();
    found(record([Some(kind), schema, name, text]))
}

/// Implements `pg_identify_object_as_address`.
pub fn names(call: &Call<'_>) -> Result<Value> {
    let (kind, identity) = object_of(call)?;
    let (names, arguments) = identity.map(|it| (array(&it.names), array(&it.arguments))).unzip();
    found(record([Some(kind), names, arguments]))
}

/// Implements `pg_get_object_address`.
pub fn address(call: &Call<'_>) -> Result<Value> {
    let (catalog, kind, names, arguments) = (call.catalog, call.text(0)?, call.texts(1)?, call.texts(2)?);
    let Some((last, before)) = names.split_last() else {
        return Err(Error::new(Code::Argument, "the list of names is empty"));
    };
    let request = Request { catalog, kind, last, before, arguments: &arguments };
    let (class, oid, column) = request.find()?;
    found(record([catalog_oid(class).map(|it| it.to_string()), Some(oid.to_string()), Some(column.to_string())]))
}

/// The arguments of `pg_get_object_address`, with the last name apart from those before it.
struct Request<'a> {
    catalog: &'a Catalog,
    kind: &'a str,
    last: &'a str,
    before: &'a [&'a str],
    arguments: &'a [&'a str],
}

impl Request<'_> {
    fn find(&self) -> Result<(&'static str, u32, i16)> {
        let (catalog, names) = (self.catalog, [self.before, &[self.last]].concat());
        let (class, oid) = match self.kind {
            "table" | "index" | "sequence" | "view" => ("pg_class", self.relation(&names)?.oid),
            "table column" => return self.column(),
            "function" | "procedure" | "aggregate" => {
                let signature = format!("{}({})", dotted(&names), self.arguments.join(","));
                ("pg_proc", catalog.read_oid(&signature, Type::REGPROCEDURE)?)
            }
            "type" => ("pg_type", catalog.read_oid(&names.join("."), Type::REGTYPE)?),
            "schema" => ("pg_namespace", catalog.read_oid(&dotted(&names), Type::REGNAMESPACE)?),
            "table constraint" => return self.part_of_relation("pg_constraint"),
            "default value" => return self.part_of_relation("pg_attrdef"),
            "rule" => return self.part_of_relation("pg_rewrite"),
            "trigger" => return self.part_of_relation("pg_trigger"),
            "domain constraint" => {
                let domain = catalog.read_oid(&names.join("."), Type::REGTYPE)?;
                let name = catalog.identify("pg_type", domain, 0).map(|it| it.text).unwrap_or_default();
                return self.search("pg_constraint", &[&name]);
            }
            "collation" if self.before.is_empty() => return self.search("pg_collation", &[PG_CATALOG, self.last]),
            kind => {
                let unknown = || Error::new(Code::Argument, format!("unrecognized object type \"{kind:.64}\""));
                let (class, _) = CATALOGS.into_iter().find(|(_, known)| *known == kind).ok_or_else(unknown)?;
                return self.search(class, &names);
            }
        };
        if catalog.identify(class, oid, 0).is_none_or(|identity| identity.kind != self.kind) {
            let message = format!("\"{}\" is not of the type {}", self.last, self.kind);
            return Err(Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message));
        }
        Ok((class, oid, 0))
    }

    fn relation(&self, names: &[&str]) -> Result<&Class> {
        let oid = self.catalog.read_oid(&dotted(names), Type::REGCLASS)?;
        self.catalog.class(oid).ok_or_else(|| self.missing_error())
    }

    fn column(&self) -> Result<(&'static str, u32, i16)> {
        let relation = self.relation(self.before)?;
        Ok(("pg_class", relation.oid, self.catalog.attribute_number(relation, self.last)?))
    }

    fn part_of_relation(&self, class: &'static str) -> Result<(&'static str, u32, i16)> {
        let relation = self.relation(self.before)?;
        self.search(class, &[self.catalog.aliased(relation.schema()), &relation.name, self.last])
    }

    /// Looks for the object that has exactly these names.
    fn search(&self, class: &'static str, names: &[&str]) -> Result<(&'static str, u32, i16)> {
        let is_meant = |it: Identity| it.kind == self.kind && it.names == names && it.arguments == self.arguments;
        let mut oids = self.catalog.oids_in(class).into_iter().inspect(|_| model::budget::checkpoint());
        let oid = oids.find(|oid| self.catalog.identify(class, *oid, 0).is_some_and(is_meant));
        oid.map(|oid| (class, oid, 0)).ok_or_else(|| self.missing_error())
    }

    fn missing_error(&self) -> Error {
        let message = format!("{} \"{}\" does not exist", self.kind, self.last);
        Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_OBJECT, message)
    }
}
