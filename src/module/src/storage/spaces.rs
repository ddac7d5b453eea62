//! Creates, alters and drops box spaces and indexes from table definitions, by writing to Tarantool's system spaces.
//! Every function is idempotent.
//!
//! Space ids are table ids, index ids those of the catalog. A sharded table's first field is the bucket.

use super::{index_build, truncation};
use crate::host::space::DATABASE_PREFIX;
use crate::host::{IteratorKind, Space, Transaction, local_writes};
use crate::local::box_cfg;
use crate::node::names::BUCKET_FIELD;
use catalog::SchemaChangeId;
use crud::compare::field_of;
use crud::selection::PRIMARY_INDEX_NAME;
use model::msgpack::{self, Reader};
use model::{Code, Engine, Error, Index, Result, Table, TableId};
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Tarantool's `_space`.
const SPACE: Space = Space(280);
/// Tarantool's `_index`.
const INDEX: Space = Space(288);
/// Tarantool's `_truncate`.
const TRUNCATE: Space = Space(330);
/// Tarantool's id of the user `admin`, who owns picodata's spaces.
const ADMIN: u64 = 1;
/// Tarantool's replication group of rows that stay on their instance.
const LOCAL_GROUP: u64 = 1;
/// Field numbers in `_space` and `_index`.
const NAME: usize = 2;
const INDEX_TYPE: usize = 3;
const INDEX_PARTS: usize = 5;
const SPACE_FORMAT: usize = 6;
/// Marks a provisional index, whose row in `_index` is not replicated: see `schema::provisional_indexes`. Tarantool
/// ignores the case of a type, so removing the mark rebuilds nothing.
const PROVISIONAL_TYPE: &str = "tREE";

/// Whether the table's space and all its indexes exist.
///
/// Errors: any Tarantool error.
pub fn exists(table: &Table) -> Result<bool> {
    if find_space(table.id)?.is_none() || !has_index(table.id, 0)? {
        return Ok(false);
    }
    for index in table.built_indexes() {
        if !has_index(table.id, index.id)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the space exists and has exactly the unique indexes of the definition, fully built.
///
/// Errors: any Tarantool error.
pub fn uniqueness_matches_definition(table: &Table) -> Result<bool> {
    let mut iterator = INDEX.iterate(0, IteratorKind::Eq, &key(&[table.id.into()]))?;
    let (mut wanted, mut row, mut has_primary) = (0, Vec::new(), false);
    while iterator.copy_next(&mut row)? {
        let (index, is_unique) = uniqueness(&row)?;
        match table.indexes.iter().find(|known| known.id == index) {
            _ if index == 0 => has_primary = true,
            Some(known) if known.unique && is_unique => wanted += 1,
            _ if is_unique => return Ok(false),
            _ => {}
        }
        // An index has a row in `_index` while it is still being built.
        if is_unique && Space(table.id).len(index).is_err() {
            return Ok(false);
        }
        row.clear();
    }
    Ok(has_primary && wanted == table.indexes.iter().filter(|index| index.unique).count())
}

/// Whether the space and its indexes allow NULL wherever the definition does.
///
/// Errors: any Tarantool error.
pub fn nullability_matches_definition(table: &Table) -> Result<bool> {
    let takes_nulls = |row: &[u8], at: usize| {
        let fields = field_of(row, at).and_then(|list| rmp_serde::from_slice::<Vec<Field>>(list).ok());
        fields.unwrap_or_default().iter().enumerate().all(|(place, Field { field, is_nullable })| {
            let position = field.unwrap_or(place).checked_sub(table.first_column_field());
            *is_nullable || position.and_then(|at| table.columns.get(at)).is_none_or(|column| !column.nullable)
        })
    };
    let in_space = find_space(table.id)?.is_some_and(|space| takes_nulls(&space, SPACE_FORMAT));
    Ok(in_space && index_rows(table.id)?.values().all(|index| takes_nulls(index, INDEX_PARTS)))
}

/// A field of a space's format, or a part of an index. Only a part has `field`.
#[derive(Deserialize)]
struct Field {
    field: Option<usize>,
    #[serde(default)]
    is_nullable: bool,
}

/// Whether an index exists and is unique.
///
/// Errors: any Tarantool error.
pub fn is_unique(table: TableId, index: u32) -> Result<bool> {
    let row = INDEX.get(0, &key(&[table.into(), index.into()]))?;
    row.map_or(Ok(false), |row| uniqueness(&row.to_vec()).map(|(_, is_unique)| is_unique))
}

/// Reads the index id and the `unique` option from a row of `_index`.
fn uniqueness(row: &[u8]) -> Result<(u32, bool)> {
    let broken = |_| Error::new(Code::Corrupted, "a row of Tarantool's _index cannot be read");
    let mut reader = Reader::new(row);
    reader.array_len().map_err(broken)?;
    reader.skip().map_err(broken)?;
    let index = u32::try_from(reader.uint().map_err(broken)?).unwrap_or(u32::MAX);
    (0..2).try_for_each(|_| reader.skip()).map_err(broken)?;
    for _ in 0..reader.map_len().map_err(broken)? {
        let name = reader.str().map_err(broken)?;
        if name == "unique" {
            return Ok((index, reader.bool().map_err(broken)?));
        }
        reader.skip().map_err(broken)?;
    }
    // An index without the `unique` option is unique by default in Tarantool.
    Ok((index, true))
}

/// Whether the table's space and all its indexes exist, none is provisional, and the space matches the definition.
///
/// Errors: any Tarantool error.
pub fn matches_definition(table: &Table) -> Result<bool> {
    let is_published = !index_rows(table.id)?.values().any(|row| is_provisional(row));
    Ok(is_published && exists(table)? && find_space(table.id)?.is_some_and(|space| space == space_row(table)))
}

/// Updates the name and format of the table's space from its definition, if the space exists.
///
/// Errors: any Tarantool error. Tarantool checks the rows if the new format is stricter.
pub fn update_format(table: &Table) -> Result<()> {
    let wanted = space_row(table);
    match find_space(table.id)? {
        Some(space) if space != wanted => SPACE.replace(&wanted).map(drop),
        _ => Ok(()),
    }
}

/// Creates the space with all its indexes, or only the indexes that are missing or differ. An index on existing rows is
/// built now, which may take long and yield.
///
/// Errors: `AlreadyExists` when another table's space has the id or the name, `DuplicateKey` when a unique index finds
/// equal rows, and any Tarantool error.
pub fn create_or_update(table: &Table) -> Result<()> {
    create_or_update_with(table, |index, row| build_index(table, index, row))
}

/// Like `create_or_update`. Calls `build` with the id and the row of each index that an existing space needs.
pub fn create_or_update_with(table: &Table, build: impl Fn(u32, &[u8]) -> Result<()>) -> Result<()> {
    match find_space(table.id)? {
        Some(space) if name_of(&space)? == space_name(table) => {}
        Some(space) => {
            let message = format!(
                "Tarantool space {} is named \"{}\", not \"{}\"",
                table.id,
                name_of(&space)?,
                space_name(table)
            );
            return Err(Error::new(Code::AlreadyExists, message));
        }
        None => return create_all(table),
    }
    let names = table.indexes.iter().map(|index| (vec![table.id.into(), index.id.into()], Cow::from(&index.name)));
    rename(INDEX, names)?;
    let present = index_rows(table.id)?;
    for (id, row) in defined_index_rows(table) {
        if present.get(&id) != Some(&row) {
            build(id, &row)?;
        }
    }
    truncation::ensure_truncation_record(table.id)
}

/// Creates or changes an index; `row` is its row in `_index`. Yields.
///
/// Errors: those of `index_build::build`.
pub fn build_index(table: &Table, index: u32, row: &[u8]) -> Result<()> {
    // The primary index is only ever built for an empty table.
    if index == 0 {
        return put_index(row);
    }
    let build = || match table.engine {
        Engine::Memtx => index_build::build(table, index, row),
        Engine::Vinyl => put_index(row),
    };
    // Tarantool may be unable to start from a checkpoint that began during a build: see `checkpoints.lua`.
    if Space(table.id).len(0)? == 0 { build() } else { box_cfg::without_checkpoints(build) }
}

/// Returns a row of `_index` with the mark of a provisional index.
pub fn marked_provisional(row: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, INDEX_PARTS + 1);
    for at in 0..=INDEX_PARTS {
        match at {
            INDEX_TYPE => msgpack::write_str(&mut out, PROVISIONAL_TYPE),
            _ => out.extend_from_slice(field_of(row, at).unwrap_or_default()),
        }
    }
    out
}

fn is_provisional(row: &[u8]) -> bool {
    field_of(row, INDEX_TYPE).and_then(|field| Reader::new(field).str().ok()) == Some(PROVISIONAL_TYPE)
}

/// Whether an index exists and is provisional.
///
/// Errors: any Tarantool error.
pub fn has_provisional_index(table: TableId, index: u32) -> Result<bool> {
    Ok(INDEX.get(0, &key(&[table.into(), index.into()]))?.is_some_and(|row| is_provisional(&row.to_vec())))
}

/// Writes a row to `_index`, which builds the index if necessary. May yield.
///
/// Errors: any Tarantool error.
pub fn put_index(row: &[u8]) -> Result<()> {
    let put = || INDEX.replace(row).map(drop);
    if !is_provisional(row) {
        return put();
    }
    // The published row may have arrived since the caller looked. With the mark, it would be dropped later.
    let mut fields = Reader::new(row);
    let (_, table, index) = (fields.array_len()?, fields.uint()?, fields.uint()?);
    if INDEX.get(0, &key(&[table, index]))?.is_some() { Ok(()) } else { local_writes::run(INDEX, put) }
}

fn space_name(table: &Table) -> Cow<'_, str> {
    let database = table.location.database;
    if database.is_main() {
        Cow::from(&table.name)
    } else {
        format!("{DATABASE_PREFIX}{}.{}", database.0, table.name).into()
    }
}

/// Renames existing spaces after their tables. A name that Tarantool rejects does not stop the other renames.
///
/// Errors: the first that Tarantool reports.
pub fn rename_spaces<'t>(tables: impl Iterator<Item = &'t Table>) -> Result<()> {
    rename(SPACE, tables.map(|table| (vec![table.id.into()], space_name(table))))
}

/// Sets the names in rows of `_space` or `_index`, given their keys.
fn rename<'n>(system_space: Space, names: impl Iterator<Item = (Vec<u64>, Cow<'n, str>)>) -> Result<()> {
    let set_name = |ids: &[u64], name: &str| {
        let mut operations = Vec::new();
        msgpack::write_array_len(&mut operations, 1);
        msgpack::write_array_len(&mut operations, 3);
        msgpack::write_str(&mut operations, "=");
        msgpack::write_uint(&mut operations, NAME as u64);
        msgpack::write_str(&mut operations, name);
        system_space.update(0, &key(ids), &operations, 0).map(drop)
    };
    let mut renamed = Vec::new();
    for (ids, name) in names {
        if let Some(row) = system_space.get(0, &key(&ids))?
            && name_of(&row.to_vec())? != name
        {
            renamed.push((ids, name));
        }
    }
    // Use temporary names first: two objects may have swapped names.
    renamed.iter().skip(1).try_for_each(|(ids, _)| set_name(ids, &format!("_pico_renamed_{ids:?}")))?;
    let results: Vec<Result<()>> = renamed.iter().map(|(ids, name)| set_name(ids, name)).collect();
    results.into_iter().collect()
}

fn create_all(table: &Table) -> Result<()> {
    let transaction = Transaction::begin()?;
    SPACE.insert(&space_row(table))?;
    for row in defined_index_rows(table).values() {
        INDEX.insert(row)?;
    }
    truncation::ensure_truncation_record(table.id)?;
    transaction.commit()
}

/// Whether a space was created for a table rather than by hand. Older builds wrote no truncation marks.
///
/// Errors: any Tarantool error.
pub fn is_table_space(space: TableId) -> Result<bool> {
    let mut bucket = Vec::new();
    write_field(&mut bucket, BUCKET_FIELD, "unsigned", false);
    let has_buckets =
        |row: Vec<u8>| field_of(&row, SPACE_FORMAT).and_then(|format| field_of(format, 0)) == Some(&bucket);
    Ok(truncation::recorded_truncation(space).is_some() || find_space(space)?.is_some_and(has_buckets))
}

/// Whether the table's space existed on this replicaset and is now missing. A later TRUNCATE clears this state.
///
/// Errors: any Tarantool error.
pub fn has_space_disappeared(table: TableId, truncated: Option<SchemaChangeId>) -> Result<bool> {
    Ok(!has_index(table, 0)?
        && truncation::recorded_truncation(table).is_some_and(|seen| seen >= truncated.unwrap_or(0)))
}

/// All indexes, as (space, index), of the spaces from this id on.
///
/// Errors: any Tarantool error.
pub fn existing_indexes(first: TableId) -> Result<Vec<(TableId, u32)>> {
    let mut iterator = INDEX.iterate(0, IteratorKind::Ge, &key(&[first.into()]))?;
    let (mut made, mut row) = (Vec::new(), Vec::new());
    while iterator.copy_next(&mut row)? {
        let number = |at| field_of(&row, at).and_then(|field| Reader::new(field).uint().ok());
        if let (Some(Ok(space)), Some(Ok(index))) = (number(0).map(TableId::try_from), number(1).map(u32::try_from)) {
            made.push((space, index));
        }
        row.clear();
    }
    Ok(made)
}

/// Drops one secondary index.
///
/// Errors: any Tarantool error.
pub fn drop_index(table: TableId, index: u32) -> Result<()> {
    let delete = || INDEX.delete(0, &key(&[table.into(), index.into()])).map(drop);
    let is_local = has_provisional_index(table, index)? && local_writes::are_supported();
    if is_local { local_writes::run(INDEX, delete) } else { delete() }
}

/// Drops the space with its rows and indexes.
///
/// Errors: any Tarantool error.
pub fn drop_space(table: TableId) -> Result<()> {
    if find_space(table)?.is_none() {
        return Ok(());
    }
    let transaction = Transaction::begin()?;
    for index in index_rows(table)?.into_keys().rev() {
        INDEX.delete(0, &key(&[table.into(), index.into()]))?;
    }
    TRUNCATE.delete(0, &key(&[table.into()]))?;
    truncation::delete_last_applied(table)?;
    SPACE.delete(0, &key(&[table.into()]))?;
    transaction.commit()
}

/// Returns a space's row in `_space`.
pub fn find_space(table: TableId) -> Result<Option<Vec<u8>>> {
    Ok(SPACE.get(0, &key(&[table.into()]))?.map(|tuple| tuple.to_vec()))
}

/// Converts a missing space or index to the retryable `SchemaChanged`: a replica's spaces and its catalog apply a
/// change at different times.
pub fn missing_as_schema_changed(error: Error) -> Error {
    match error.code {
        Code::NoSuchTable | Code::NoSuchIndex => Error { code: Code::SchemaChanged, ..error },
        _ => error,
    }
}

/// Whether an index exists.
///
/// Errors: any Tarantool error.
pub fn has_index(table: TableId, index: u32) -> Result<bool> {
    Ok(INDEX.get(0, &key(&[table.into(), index.into()]))?.is_some())
}

/// Returns a space's rows in `_index`, by index id.
///
/// Errors: any Tarantool error.
pub fn index_rows(table: TableId) -> Result<BTreeMap<u32, Vec<u8>>> {
    let mut iterator = INDEX.iterate(0, IteratorKind::Eq, &key(&[table.into()]))?;
    let (mut rows, mut row) = (BTreeMap::new(), Vec::new());
    while iterator.copy_next(&mut row)? {
        let (id, _) = uniqueness(&row)?;
        rows.insert(id, std::mem::take(&mut row));
    }
    Ok(rows)
}

/// The name in the row of a space or an index.
///
/// Errors: `Corrupted`.
pub fn name_of(row: &[u8]) -> Result<&str> {
    let name = field_of(row, NAME).and_then(|field| Reader::new(field).str().ok());
    name.ok_or_else(|| Error::new(Code::Corrupted, "a row of Tarantool's catalogue cannot be read"))
}

fn key(parts: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, parts.len());
    parts.iter().for_each(|part| msgpack::write_uint(&mut out, *part));
    out
}

/// `[id, owner, name, engine, field count, flags, format]`
pub fn space_row(table: &Table) -> Vec<u8> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, 7);
    msgpack::write_uint(&mut out, table.id.into());
    msgpack::write_uint(&mut out, ADMIN);
    msgpack::write_str(&mut out, &space_name(table));
    msgpack::write_str(&mut out, table.engine.name());
    // No fixed field count: old rows may lack the columns added last. Newly written rows have all columns.
    msgpack::write_uint(&mut out, 0);
    if table.is_global() {
        msgpack::write_map_len(&mut out, 1);
        msgpack::write_str(&mut out, "group_id");
        msgpack::write_uint(&mut out, LOCAL_GROUP);
    } else {
        msgpack::write_map_len(&mut out, 0);
    }
    msgpack::write_array_len(&mut out, table.columns.len() + table.first_column_field());
    if !table.is_global() {
        write_field(&mut out, BUCKET_FIELD, "unsigned", false);
    }
    for column in &table.columns {
        write_field(&mut out, &column.name, column.ty.tarantool_type(), column.is_nullable_in_box());
    }
    out
}

fn write_field(out: &mut Vec<u8>, name: &str, host_type: &str, is_nullable: bool) {
    msgpack::write_map_len(out, 3);
    msgpack::write_str(out, "name");
    msgpack::write_str(out, name);
    msgpack::write_str(out, "type");
    msgpack::write_str(out, host_type);
    msgpack::write_str(out, "is_nullable");
    msgpack::write_bool(out, is_nullable);
}

/// Returns the rows that `_index` should have for the table, by index id.
pub fn defined_index_rows(table: &Table) -> BTreeMap<u32, Vec<u8>> {
    table.built_indexes().map(|index| (index.id, index_row(table, index))).chain([(0, primary_row(table))]).collect()
}

fn primary_row(table: &Table) -> Vec<u8> {
    let mut parts = Vec::new();
    msgpack::write_array_len(&mut parts, table.primary_key.len() + table.first_column_field());
    if !table.is_global() {
        write_part(&mut parts, 0, "unsigned", false);
    }
    table.primary_key.iter().for_each(|column| write_column_part(&mut parts, table, *column));
    index_row_of(table, 0, PRIMARY_INDEX_NAME, true, &table.primary_key, &parts)
}

fn index_row(table: &Table, index: &Index) -> Vec<u8> {
    let mut parts = Vec::new();
    msgpack::write_array_len(&mut parts, index.columns.len());
    index.columns.iter().for_each(|column| write_column_part(&mut parts, table, *column));
    index_row_of(table, index.id, &index.name, index.unique, &index.columns, &parts)
}

/// `[space id, index id, name, type, options, parts]`
fn index_row_of(table: &Table, id: u32, name: &str, unique: bool, columns: &[usize], parts: &[u8]) -> Vec<u8> {
    // Vinyl's Bloom filters hash the bytes of a key, and would miss 1.0 in a search for 1. Secondary keys end with the
    // primary one.
    let has_own_scales = |at: &usize| table.columns[*at].ty.has_wide_numbers();
    let omits_filter =
        table.engine == model::Engine::Vinyl && columns.iter().chain(&table.primary_key).any(has_own_scales);
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, 6);
    msgpack::write_uint(&mut out, table.id.into());
    msgpack::write_uint(&mut out, id.into());
    msgpack::write_str(&mut out, name);
    msgpack::write_str(&mut out, "tree");
    msgpack::write_map_len(&mut out, 1 + usize::from(omits_filter));
    msgpack::write_str(&mut out, "unique");
    msgpack::write_bool(&mut out, unique);
    if omits_filter {
        msgpack::write_str(&mut out, "bloom_fpr");
        msgpack::write_double(&mut out, 1.0);
    }
    out.extend_from_slice(parts);
    out
}

fn write_column_part(out: &mut Vec<u8>, table: &Table, column: usize) {
    let definition = &table.columns[column];
    let is_nullable = definition.is_nullable_in_box() && !table.primary_key.contains(&column);
    write_part(out, column + table.first_column_field(), definition.ty.tarantool_type(), is_nullable);
}

fn write_part(out: &mut Vec<u8>, field: usize, host_type: &str, is_nullable: bool) {
    msgpack::write_map_len(out, 3);
    msgpack::write_str(out, "field");
    msgpack::write_uint(out, field as u64);
    msgpack::write_str(out, "type");
    msgpack::write_str(out, host_type);
    msgpack::write_str(out, "is_nullable");
    msgpack::write_bool(out, is_nullable);
}
