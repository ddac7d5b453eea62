//! Refuses names that Tarantool would refuse, before they reach the catalog.
//!
//! Tables, columns, indexes and users have the same names in Tarantool's own schema. A rename takes effect in the
//! catalog at once and on each master later, when an error could no longer be reported. These checks are not in the
//! catalog itself, because it must apply the logs of older versions with the same results.

use crate::host::Space;
use catalog::State;
use crud::selection::PRIMARY_INDEX_NAME;
use model::msgpack::{Reader, write_array_len, write_str};
use model::{AccessChange, Alteration, Code, Error, Result, SchemaChange, Table, TableId};
use regex::Regex;
use std::sync::LazyLock;

/// The first field in the space of a sharded table. No user sees it.
pub const BUCKET_FIELD: &str = "_pico_bucket_id";
/// Tarantool's `_space`, and its index by name.
const SPACES: (Space, u32) = (Space(280), 2);

/// The characters that Tarantool refuses in an identifier. It asks its ICU library which code points are assigned; that
/// of Debian 12 knows Unicode 15.0.
static UNPRINTABLE: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"[\p{Cc}\p{Zl}\p{Zp}\p{Cn}\P{Age=15.0}\x{FFFD}]").ok());

/// Checks the names that one part of a schema change introduces.
///
/// Errors: `InvalidStatement`; `AlreadyExists` for the name of a space that is not a table.
pub fn check_schema_change(change: &SchemaChange, state: &State) -> Result<()> {
    match change {
        SchemaChange::CreateTable { table } => check_new_table(table, state),
        SchemaChange::CreateIndex { index, .. } => check_index(&index.name),
        SchemaChange::AlterTable { alteration, .. } => match alteration {
            Alteration::RenameTable { to } => check_table(to, state),
            Alteration::AddColumn { column } | Alteration::AddFilledColumn { column, .. } => check_column(&column.name),
            Alteration::RenameColumn { to, .. } => check_column(to),
            Alteration::RenameIndex { to, .. } | Alteration::RenameConstraint { to, .. } => check_index(to),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Checks the name that a change of users introduces.
///
/// Errors: `InvalidStatement`.
pub fn check_access_change(change: &AccessChange) -> Result<()> {
    match change {
        AccessChange::CreateRole { name, .. } | AccessChange::RenameRole { to: name, .. } => {
            check_printable("a user or role", name)
        }
        _ => Ok(()),
    }
}

fn check_new_table(table: &Table, state: &State) -> Result<()> {
    check_table(&table.name, state)?;
    table.columns.iter().try_for_each(|column| check_column(&column.name))?;
    table.indexes.iter().try_for_each(|index| check_index(&index.name))
}

fn check_table(name: &str, state: &State) -> Result<()> {
    check_printable("a table", name)?;
    // The space of a table that was just dropped or renamed may still have the name.
    let is_foreign = |space: TableId| !state.schema.is_allocated_table_id(space);
    if !state.database().is_main() || !space_named(name)?.is_some_and(is_foreign) {
        return Ok(());
    }
    let message = format!("the name \"{name}\" is taken by a space of Tarantool");
    Err(Error::new(Code::AlreadyExists, message).with_hint("choose another name"))
}

fn check_column(name: &str) -> Result<()> {
    if name == BUCKET_FIELD {
        let message = format!("the column name \"{name}\" is reserved");
        return Err(Error::new(Code::InvalidStatement, message).with_hint("choose another name"));
    }
    check_printable("a column", name)
}

fn check_index(name: &str) -> Result<()> {
    if name == PRIMARY_INDEX_NAME {
        let message = format!("the index of the primary key is already named \"{name}\"");
        return Err(Error::new(Code::AlreadyExists, message).with_hint("choose another name"));
    }
    check_printable("an index", name)
}

fn check_printable(kind: &str, name: &str) -> Result<()> {
    if name.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
        return Ok(());
    }
    let pattern = UNPRINTABLE.as_ref().ok_or_else(|| Error::internal("the pattern for names does not compile"))?;
    let Some(found) = pattern.find(name).and_then(|found| found.as_str().chars().next()) else { return Ok(()) };
    let message = format!("the name of {kind} cannot contain the character U+{:04X}", u32::from(found));
    let hint = match found {
        char::REPLACEMENT_CHARACTER => "it stands for bytes that were not UTF-8: check the encoding of the statement",
        _ => "names cannot contain control characters, line separators or unassigned code points",
    };
    Err(Error::new(Code::InvalidStatement, message).with_hint(hint))
}

fn space_named(name: &str) -> Result<Option<TableId>> {
    let mut key = Vec::new();
    write_array_len(&mut key, 1);
    write_str(&mut key, name);
    let Some(row) = SPACES.0.get(SPACES.1, &key)?.map(|row| row.to_vec()) else { return Ok(None) };
    let mut reader = Reader::new(&row);
    reader.array_len()?;
    Ok(TableId::try_from(reader.uint()?).ok())
}
