//! The OIDs of database objects, and the numbers of columns.
//!
//! Nothing stores them. They are computed from ids of the replicated catalog, so they are equal on all instances and
//! survive restarts and renames. Objects without an id get a hash of their name. All are below 2^31, because some
//! clients read an OID as a signed integer.

use model::access::{ADMIN, MONITOR, READ_ALL, WRITE_ALL};
use model::namespace::NamespaceId;
use model::table::ROW_ID;
use model::temporary::is_temporary;
use model::{DatabaseId, Extension, RoleId, RoutineId, SequenceId, Table};

pub const PG_CATALOG: u32 = 11;
pub const PUBLIC: u32 = 2200;
pub const INFORMATION_SCHEMA: u32 = 13_207;
/// The main database. PostgreSQL's OIDs for users' objects begin here.
pub const DATABASE: u32 = 16_384;

/// Each table has a block of OIDs, for itself, its row type and its indexes.
const TABLE_BLOCK: u32 = 256;
const TABLES: u32 = DATABASE + TABLE_BLOCK;
/// Temporary tables use up ids so fast that their OIDs wrap around, which must not lead to those of permanent tables.
const TEMPORARY_TABLES: u32 = 0x3000_0000;
/// Each enum and domain has two OIDs, for itself and its array type.
pub const USER_TYPES: std::ops::Range<u32> = SEQUENCES - 2 * model::user_type::OID_NUMBER_COUNT..SEQUENCES;
const SEQUENCES: u32 = 0x4000_0000;
const SCHEMAS: u32 = 0x4f00_0000;
/// Each view has a block of OIDs, for itself, its row type and its rule.
pub const VIEW_BLOCK: u32 = 4;
const VIEWS: u32 = 0x5000_0000;
const TABLE_PARTS: u32 = 0x6000_0000;
const ROUTINES: u32 = 0x7f00_0000;
const END: u32 = 0x8000_0000;

/// Maps a number to the start of a block within a range.
fn block(number: u64, size: u32, range: std::ops::Range<u32>) -> u32 {
    range.start + (number % u64::from((range.end - range.start) / size)) as u32 * size
}

pub fn of_database(id: DatabaseId) -> u32 {
    if id == DatabaseId::EMPTY_TEMPLATE { 1 } else { DATABASE.wrapping_add(id.0) }
}

pub fn of_table(table: &Table) -> u32 {
    let range = if is_temporary(&table.name) { TEMPORARY_TABLES..USER_TYPES.start } else { TABLES..TEMPORARY_TABLES };
    block(table.stable_id().into(), TABLE_BLOCK, range)
}

/// The OID of a table's index by its number in Tarantool, which is 0 for the primary key and at most 127.
pub fn of_index(table: &Table, index: u32) -> u32 {
    of_table(table) + TABLE_BLOCK / 2 + index
}

/// The OIDs of the row type of a table or a view, and of its array type.
pub fn of_row_types(relation: u32) -> (u32, u32) {
    (relation + 1, relation + 2)
}

/// The OID of the rule that holds a view's query.
pub fn of_rule(view: u32) -> u32 {
    view + 3
}

pub fn of_sequence(id: SequenceId) -> u32 {
    block(id, 1, SEQUENCES..SCHEMAS)
}

/// The OID of a schema other than `public`.
pub fn of_schema(id: NamespaceId) -> u32 {
    block(id.into(), 1, SCHEMAS..VIEWS)
}

/// The OID of a view, unless another view's name has the same hash.
pub fn of_view(hash: u64) -> u32 {
    block(hash, VIEW_BLOCK, VIEWS..TABLE_PARTS)
}

/// The OID of a constraint, a default or a list of default privileges, unless another one has the same hash.
pub fn of_hashed_object(hash: u64) -> u32 {
    block(hash, 1, TABLE_PARTS..ROUTINES)
}

pub fn of_routine(id: RoutineId) -> u32 {
    block(id.into(), 1, ROUTINES..END)
}

/// `pg_dump` takes an extension with an OID below that of the database for a built-in one, and leaves it out.
pub fn of_extension(extension: Extension) -> u32 {
    match extension {
        Extension::Plpgsql => 13_559,
        Extension::Pgcrypto => DATABASE + 1,
        Extension::UuidOssp => DATABASE + 2,
    }
}

/// Predefined roles have the OIDs that PostgreSQL gives them.
pub fn of_role(id: RoleId) -> u32 {
    match id {
        ADMIN => 10,
        model::access::PUBLIC => 0,
        READ_ALL => 6181,
        WRITE_ALL => 6182,
        MONITOR => 3373,
        id => id,
    }
}

/// The stored positions of a table's columns in the order of their numbers, which begin at 1. A dropped column keeps
/// its number. The hidden key, the key columns of indexes, and the columns that a change of type has left behind have
/// none.
pub fn numbered_columns(table: &Table) -> impl Iterator<Item = usize> + '_ {
    let places = (0..table.columns.len()).map(|place| (place, table.rewrites.stored_position(place)));
    // ADD PRIMARY KEY drops the hidden key, which is the last of the columns that the table was created with.
    let former_key =
        table.location.original_id.and_then(|_| table.columns.iter().rposition(|column| column.added.is_none()));
    let is_numbered = move |(place, at): &(usize, usize)| {
        table.columns.get(*at).is_some_and(|column| {
            !column.hidden
                || at >= place && !column.name.starts_with(ROW_ID) && !column.is_key_column() && Some(*at) != former_key
        })
    };
    places.filter(is_numbered).map(|(_, at)| at)
}

/// The number (`attnum`) of the column at a stored position; 0 if it has none.
pub fn column_number(table: &Table, position: usize) -> i16 {
    numbered_columns(table).position(|at| at == position).map_or(0, |index| index as i16 + 1)
}
