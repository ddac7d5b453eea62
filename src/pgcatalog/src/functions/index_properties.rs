//! `pg_index_has_property` and its kin. They describe an index as PostgreSQL would build it, as `pg_index` does.
//! The answer is NULL for an unknown property, and for an object of another kind.

use super::{Call, found};
use crate::indexes::access_method;
use crate::objects::{ClassKind, Key};
use model::index::IndexMethod::{self, Brin, Btree, Gin, Gist, Hash};
use model::{Result, Value};

/// Properties, each with the methods that have it.
type Properties = [(&'static str, &'static [IndexMethod])];

const OF_METHODS: &Properties = &[
    ("can_order", &[Btree]),
    ("can_unique", &[Btree]),
    ("can_multi_col", &[Btree, Gist, Gin, Brin]),
    ("can_exclude", &[Btree, Hash, Gist]),
    ("can_include", &[Btree, Gist]),
];
const OF_INDEXES: &Properties = &[
    ("clusterable", &[Btree, Gist]),
    ("index_scan", &[Btree, Hash, Gist]),
    ("bitmap_scan", &IndexMethod::ALL),
    ("backward_scan", &[Btree, Hash]),
];
const OF_KEYS: &Properties = &[
    ("orderable", &[Btree]),
    ("distance_orderable", &[]),
    ("returnable", &[Btree, Gist]),
    ("search_array", &[Btree]),
    ("search_nulls", &[Btree, Gist, Brin]),
];
const OF_INCLUDED_COLUMNS: &Properties =
    &[("orderable", &[]), ("distance_orderable", &[]), ("returnable", &[Btree, Gist])];

fn look_up(properties: &Properties, name: &str, method: IndexMethod) -> Option<bool> {
    properties.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, methods)| methods.contains(&method))
}

fn index<'c>(call: &'c Call<'_>) -> Result<Option<&'c Key>> {
    Ok(call.class(0)?.and_then(|class| if let ClassKind::Index(key) = &class.kind { Some(key) } else { None }))
}

pub fn of_method(call: &Call<'_>) -> Result<Value> {
    let (oid, name) = (call.oid(0)?, call.text(1)?);
    let method = IndexMethod::ALL.into_iter().find(|method| access_method(*method).0 == oid);
    found(method.and_then(|method| look_up(OF_METHODS, name, method)))
}

pub fn of_index(call: &Call<'_>) -> Result<Value> {
    let name = call.text(1)?;
    found(index(call)?.and_then(|key| look_up(OF_INDEXES, name, key.definition.method)))
}

pub fn of_column(call: &Call<'_>) -> Result<Value> {
    let position = usize::try_from(call.integer(1)?).ok().and_then(|number| number.checked_sub(1));
    let name = call.text(2)?.to_ascii_lowercase();
    found(index(call)?.zip(position).and_then(|(key, position)| column_property(key, position, &name)))
}

fn column_property(Key { definition, .. }: &Key, position: usize, name: &str) -> Option<bool> {
    let Some(key) = definition.keys.get(position) else {
        definition.included.get(position - definition.keys.len())?;
        return look_up(OF_INCLUDED_COLUMNS, name, definition.method);
    };
    let has_order = match name {
        "asc" => !key.options.is_descending,
        "desc" => key.options.is_descending,
        "nulls_first" => key.options.nulls_first,
        "nulls_last" => !key.options.nulls_first,
        _ => return look_up(OF_KEYS, name, definition.method),
    };
    Some(has_order && definition.method == Btree)
}
