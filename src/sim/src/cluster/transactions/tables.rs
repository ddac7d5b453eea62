//! The two tables of transactions. A row stands for the list of its key: it has the list's length and last write.

use crate::catalog_machine::table;
use crate::cluster::scenario::{BUCKETS, KEY_COUNT};
use crate::cluster::store::Key;
use crate::cluster::world::World;
use crate::invariants::CheckResult;
use crate::invariants::history::RowVersion;
use catalog::{Op, State};
use crud::Layout;
use crud::ordered_key::KeyFormat;
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{BucketId, Column, ColumnType, Index, SchemaChange, Table, TableState};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use transactions::locks::LockName;

/// The keys of the global table. All lower ones are in the sharded table.
pub const GLOBAL_KEYS: Range<Key> = KEY_COUNT..KEY_COUNT + 2;
const SHARDED: &str = crate::cluster::tiers::TABLE;
const GLOBAL: &str = "rates";
const INDEX: &str = "by_length";

pub fn is_global(key: Key) -> bool {
    GLOBAL_KEYS.contains(&key)
}

/// The bucket in tuples and in the names of locks. It stays the same in another tier: routing uses `tiers::bucket_of`.
fn bucket_of(key: Key) -> BucketId {
    sharding::bucket_of(key, BUCKETS)
}

pub fn pack(key: Key, fields: &[u64]) -> Vec<u8> {
    let (mut out, bucket) = (Vec::new(), (!is_global(key)).then(|| u64::from(bucket_of(key))));
    write_array_len(&mut out, usize::from(bucket.is_some()) + 1 + fields.len());
    bucket.iter().chain([&key]).chain(fields).for_each(|field| write_uint(&mut out, *field));
    out
}

pub fn stored_key(key: Key) -> Vec<u8> {
    pack(key, &[])
}

pub fn tuple(key: Key, version: RowVersion) -> Rc<[u8]> {
    pack(key, &[version.length as u64, version.last]).into()
}

/// Returns the last fields of a tuple or a key.
pub fn last_fields<const N: usize>(array: &[u8]) -> [u64; N] {
    let mut reader = Reader::new(array);
    let skipped = reader.array_len().expect("rows are arrays") - N;
    let mut fields = std::iter::repeat_with(|| reader.uint().expect("fields are numbers")).skip(skipped);
    std::array::from_fn(|_| fields.next().unwrap_or(0))
}

pub fn parse(tuple: &[u8]) -> (Key, RowVersion) {
    let [key, length, last] = last_fields(tuple);
    (key, RowVersion { length: length as usize, last })
}

/// The layouts of both tables in one version of the catalog.
#[derive(Clone)]
pub struct Tables {
    pub sharded: Arc<Layout>,
    pub global: Arc<Layout>,
}

fn operable<'s>(state: &'s State, name: &str) -> Option<&'s Table> {
    state.schema.tables.get(name).map(|table| &**table).filter(|table| table.state == TableState::Operable)
}

impl Tables {
    /// None before both tables are created. Reuses the layouts that have not changed.
    pub fn of(state: &State, earlier: Option<Self>) -> Option<Self> {
        let layout = |name, earlier: Option<Arc<Layout>>| {
            let table = operable(state, name)?;
            let same = earlier.filter(|layout| layout.table.version == table.version);
            Some(same.unwrap_or_else(|| Arc::new(Layout::new(Arc::new(table.clone())))))
        };
        let (sharded, global) = earlier.map(|tables| (tables.sharded, tables.global)).unzip();
        Some(Self { sharded: layout(SHARDED, sharded)?, global: layout(GLOBAL, global)? })
    }

    pub fn of_key(&self, key: Key) -> &Arc<Layout> {
        if is_global(key) { &self.global } else { &self.sharded }
    }

    pub fn ordered_key(&self, key: Key) -> Vec<u8> {
        KeyFormat::of_primary_key(self.of_key(key)).encode_array(&stored_key(key)).expect("keys have the table's types")
    }

    pub fn lock_name(&self, key: Key) -> Vec<u8> {
        LockName { bucket: bucket_of(key), table: self.sharded.table.id, index: 0, key: &self.ordered_key(key) }
            .encode()
    }
}

impl World {
    fn propose_schema_change(&mut self, leader: u64, change: SchemaChange) -> CheckResult {
        self.propose(leader, Op::SchemaPrepare { change, timeout_ms: 2_000, by: model::access::ADMIN })
    }

    /// Proposes the next table that is missing.
    pub fn create_tables_of_transactions(&mut self) -> CheckResult {
        let drafted = if self.options.has_drafts { &super::drafts::TABLES[..] } else { &[] };
        let Some(leader) = self.leader() else { return Ok(()) };
        let Some(process) = self.process(leader).filter(|it| it.state.schema.pending.is_empty()) else { return Ok(()) };
        let mut names = drafted.iter().copied().chain([SHARDED, GLOBAL]);
        let Some(name) = names.find(|name| operable(&process.state, name).is_none()) else {
            return Ok(());
        };
        let columns = ["id", "length", "last"].map(|name| Column::new(name, ColumnType::BigInt, false)).into();
        let table = Table { columns, ..table(name, name == GLOBAL) };
        self.propose_schema_change(leader, SchemaChange::CreateTable { table })
    }

    /// Creates or drops an index of one of the tables, which changes its version.
    pub fn change_tables_of_transactions(&mut self) -> CheckResult {
        let [often, rarely] = if self.options.has_drafts { super::drafts::TABLES } else { [SHARDED, GLOBAL] };
        let name = if self.rng.chance(2, 3) { often } else { rarely };
        let Some(leader) = self.leader() else { return Ok(()) };
        let Some(found) = self.process(leader).and_then(|process| operable(&process.state, name)) else {
            return Ok(());
        };
        let (table, name) = (name.to_owned(), format!("{name}_{INDEX}"));
        let change = match found.indexes.is_empty() {
            true => SchemaChange::CreateIndex {
                table,
                index: Index { id: 0, name, columns: vec![1], unique: false, is_standalone: false, definition: None },
            },
            false => SchemaChange::DropIndex { table, index: name },
        };
        self.propose_schema_change(leader, change)
    }
}
