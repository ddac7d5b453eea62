//! The rows of a group, as the bodies of aggregates get them: an array with a record of the arguments for each row.
//! The entries here apply DISTINCT and ORDER BY to it.

use crate::call::{Argument, Call, Typed, body, from_value};
use crate::errors::type_mismatch;
use crate::table::Table;
use crate::{Field, Type, sort_key};
use model::{Result, Value};
use std::collections::BTreeMap;

pub(super) fn register(table: &mut Table) {
    table.syntax("sort_key(any) -> bytea", body!(|value| key_of(value)?));
    table.syntax("index_key(any) -> bytea", body!(|value| index_key(value)));
    table.syntax("distinct_rows(anyarray) -> anyarray", body!(|rows| distinct(rows)?));
    table.syntax("sorted_rows(anyarray, bool[]) -> anyarray", body!(|rows, flags| sorted(rows, flags)?));
}

pub struct Rows<'a> {
    pub call: &'a Call<'a>,
    /// A record that is NULL has not passed FILTER, and is left out.
    records: Vec<&'a [Value]>,
    fields: &'a [Field],
}

impl<'a> Argument<'a> for Rows<'a> {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        let array: Typed = Argument::take(call, position)?;
        let Some(Type::Record(fields)) = array.ty.element() else { return Err(type_mismatch()) };
        let records = from_value::<&[Value]>(array.value)?.iter().filter(|record| !record.is_null());
        Ok(Self { call, records: records.map(from_value).collect::<Result<_>>()?, fields })
    }
}

impl<'a> Rows<'a> {
    /// The values of one argument.
    pub fn column(&self, position: usize) -> impl Iterator<Item = Typed<'a>> {
        self.records
            .iter()
            .filter_map(move |it| Some(Typed { value: it.get(position)?, ty: &self.fields.get(position)?.ty }))
    }

    /// The values of the first argument that are not NULL.
    pub fn values(&self) -> impl Iterator<Item = Typed<'a>> {
        self.column(0).filter(|it| !it.value.is_null())
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

pub fn key_of(value: Typed<'_>) -> Result<Vec<u8>> {
    let mut key = Vec::new();
    sort_key::write(value.value, value.ty, &mut key).map(|()| key)
}

/// The key that an index stores for a value. NULL for one that no column can hold, so that no row is found.
fn index_key(value: Typed<'_>) -> Option<Vec<u8>> {
    model::index_key::encode(value.value, value.ty.column_type()?.with_enum_as_text()).ok()
}

/// As in PostgreSQL, this also sorts them.
fn distinct(rows: Rows<'_>) -> Result<Vec<Value>> {
    let (ty, mut found) = (Type::Record(rows.fields.into()), BTreeMap::new());
    for record in rows.records.into_iter().map(|fields| Value::Array(fields.to_vec())) {
        found.entry(key_of(Typed { value: &record, ty: &ty })?).or_insert(record);
    }
    Ok(found.into_values().collect())
}

/// The last fields are the keys. `flags` has two for each: whether it descends, and whether its NULLs come first.
fn sorted(rows: Rows<'_>, flags: &[Value]) -> Result<Vec<Value>> {
    let (flags, mut keyed) = (flags.as_chunks().0, Vec::new());
    for record in rows.records {
        let mut key = Vec::new();
        let keys = record.iter().zip(rows.fields).skip(record.len().saturating_sub(flags.len()));
        for ((value, field), [is_descending, are_nulls_first]) in keys.zip(flags) {
            sort_key::write_ordered(
                value,
                &field.ty,
                from_value(is_descending)?,
                from_value(are_nulls_first)?,
                &mut key,
            )?;
        }
        keyed.push((key, record));
    }
    keyed.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(keyed.into_iter().map(|(_, record)| Value::Array(record.to_vec())).collect())
}
