//! The light executor on an in-memory cluster. Requests to other nodes are really encoded and decoded.

use super::cluster::{BUCKET_COUNT, Shared, lock};
use super::store::Store;
use async_trait::async_trait;
use crud::Layout;
use crud::scan::Direction;
use light::executor::{changes_from_rows, run_request};
use light::protocol::{Request, read_response, write_response};
use light::{Abort, Budget, Cursor, FragmentTarget, Outcome, Storage, Transport};
use model::msgpack::Reader;
use model::{BucketId, Code, Error, Result, Sequence, Table, TableId, Value};
use sharding::BucketRange;
use sql_cluster::RowChange;
use sql_cluster::result::StatementResult;
use sql_engine::decode_light_fragment;
use sql_front::prepared::{Host, PlanRunner, Prepared};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

/// The router of node number `at`.
pub(super) struct MemoryHost<'s> {
    pub shared: &'s Shared,
    pub at: usize,
}

impl Transport for MemoryHost<'_> {
    fn bucket_count(&self, _: &Table) -> Outcome<u32> {
        Ok(BUCKET_COUNT)
    }

    fn owner(&self, _: &Table, bucket: BucketId) -> Outcome<FragmentTarget> {
        Ok(FragmentTarget::Replicaset(self.shared.owner(bucket)))
    }

    fn owners(&self, _: &Table) -> Outcome<Vec<(FragmentTarget, Vec<BucketRange>)>> {
        let ranges = self.shared.placement.iter().enumerate();
        Ok(ranges.map(|(at, range)| (FragmentTarget::Replicaset(at), vec![range.buckets])).collect())
    }

    fn send(&self, requests: &[(FragmentTarget, Request)]) -> Outcome<Vec<Vec<u8>>> {
        let send = |(site, request): &(FragmentTarget, Request)| match *site {
            FragmentTarget::Replicaset(at) if at != self.at => {
                let planner = self.shared.planner.get().map(|planner| &**planner);
                let decode = |_, bytes: Option<&[u8]>| {
                    bytes.map(|bytes| decode_light_fragment(bytes, planner).map(Arc::new)).transpose()
                };
                let (request, _) =
                    Request::decode(&request.encode(0, true), &decode)?.expect("a fragment that was sent");
                let mut response = Vec::new();
                write_response(&self.run(at, &request), 0, &mut response);
                Ok(read_response(response)?.expect("rows").0)
            }
            _ => self.run(self.at, request),
        };
        requests.iter().map(send).collect()
    }
}

impl MemoryHost<'_> {
    fn run(&self, at: usize, request: &Request) -> Outcome<Vec<u8>> {
        let (rows, changes) = {
            let store = lock(&self.shared.stores[at]);
            let storage = MemoryStorage { shared: self.shared, at, store: &store, indexes: RefCell::default() };
            let rows = run_request(request, &storage, &Budget::default())?;
            let changes =
                request.is_write.then(|| changes_from_rows(&request.part.fragment, &rows, &storage)).transpose()?;
            (rows, changes)
        };
        changes.into_iter().try_for_each(|found| self.shared.write(&found.layout.table, found.changes).map(drop))?;
        Ok(rows)
    }
}

impl Host for MemoryHost<'_> {
    fn write(&self, table: &Table, changes: Vec<RowChange>) -> Result<u64> {
        self.shared.write(table, changes)
    }

    fn style(&self) -> postgres::values::Style {
        Default::default()
    }

    fn next_sequence_values(&self, sequence: &Sequence, count: usize) -> Result<Vec<i64>> {
        lock(&self.shared.catalog).next_sequence_values(sequence, count)
    }

    /// Statements in memory run in turn, so the sequence can go back.
    fn give_back_sequence_values(&self, sequence: &Sequence, numbers: Vec<i64>) {
        if let Some(first) = numbers.first() {
            lock(&self.shared.catalog).set_sequence(sequence, *first, false).expect("a number that it has had");
        }
    }

    fn random(&self) -> Result<[u8; 16]> {
        Ok(super::cluster::distinct_bytes())
    }
}

/// Runs the plans of routines on node number `at`.
pub(super) struct MemoryPlanRunner {
    pub shared: Arc<Shared>,
    pub at: usize,
}

impl fmt::Debug for MemoryPlanRunner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryPlanRunner({})", self.at)
    }
}

#[async_trait]
impl PlanRunner for MemoryPlanRunner {
    async fn run(
        &self,
        plan: Arc<Prepared>,
        _: u64,
        values: Vec<Value>,
        _: Instant,
    ) -> Result<Option<StatementResult>> {
        match plan.execute(&values, &MemoryHost { shared: &self.shared, at: self.at }, &mut Default::default()) {
            Err(Abort::Failed(failure)) => Err(failure.error().clone()),
            outcome => Ok(outcome.ok()),
        }
    }

    fn count_planning(&self) {}
}

/// The entries of an index in their order: the key, which begins with the bucket where box has it, and the tuple.
type Entries<'s> = Rc<Vec<(Vec<Value>, &'s [u8])>>;

/// The indexes that have been read, by the ids of the table and the index.
type Indexes<'s> = BTreeMap<(TableId, u32), (Arc<Table>, Entries<'s>)>;

struct MemoryStorage<'s> {
    shared: &'s Shared,
    at: usize,
    store: &'s Store,
    indexes: RefCell<Indexes<'s>>,
}

impl MemoryStorage<'_> {
    fn definition(&self, id: TableId) -> Result<Arc<Table>> {
        let catalog = lock(&self.shared.catalog);
        let name = catalog.state.schema.table_by_id(id).map(|table| table.name.clone());
        name.and_then(|name| catalog.table(&name))
            .ok_or_else(|| Error::new(Code::SchemaChanged, "the table was dropped"))
    }
}

impl Storage for MemoryStorage<'_> {
    fn table(&self, id: TableId, version: u64) -> Result<(Arc<Layout>, u32)> {
        let table = self.definition(id)?;
        assert_eq!(table.version, version, "a plan outlived the definition of \"{}\"", table.name);
        Ok((Arc::new(Layout::new(table)), BUCKET_COUNT))
    }

    fn begin_read(&self, buckets: &[BucketRange], _: bool) -> Result<()> {
        let owned = self.shared.placement[self.at].buckets;
        assert!(
            buckets.iter().all(|range| owned.contains(range.first) && owned.contains(range.last)),
            "foreign buckets"
        );
        Ok(())
    }

    fn get(&self, table: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        let first = |direction| {
            let mut tuple = Vec::new();
            self.seek(table, 0, direction, key)?.next_into(&mut tuple).map(|_| tuple)
        };
        let found = first(Direction::GreaterOrEqual)?;
        let is_found = !found.is_empty() && found == first(Direction::LessOrEqual)?;
        if is_found {
            out.extend(found);
        }
        Ok(is_found)
    }

    fn seek(&self, id: TableId, index: u32, direction: Direction, key: &[u8]) -> Result<Box<dyn Cursor + '_>> {
        if !self.indexes.borrow().contains_key(&(id, index)) {
            let table = self.definition(id)?;
            let entries = Rc::new(self.store.index_entries(&table, index));
            self.indexes.borrow_mut().insert((id, index), (table, entries));
        }
        let (table, entries) = self.indexes.borrow()[&(id, index)].clone();
        let types = super::store::key_types(&table, index);
        let mut reader = Reader::new(key);
        let key = (0..reader.array_len()?)
            .map(|at| Value::read_stored(&mut reader, types[at]))
            .collect::<Result<Vec<_>>>()?;
        let order = |entry: &(Vec<Value>, &[u8])| super::store::compare_keys(&entry.0, &key);
        let (below, not_above) = (
            entries.partition_point(|entry| order(entry).is_lt()),
            entries.partition_point(|entry| order(entry).is_le()),
        );
        let positions: Box<dyn Iterator<Item = usize>> = match direction {
            Direction::GreaterOrEqual => Box::new(below..entries.len()),
            Direction::Greater => Box::new(not_above..entries.len()),
            Direction::LessOrEqual => Box::new((0..not_above).rev()),
            Direction::Less => Box::new((0..below).rev()),
        };
        Ok(Box::new(MemoryCursor { entries, positions }))
    }
}

struct MemoryCursor<'s> {
    entries: Entries<'s>,
    positions: Box<dyn Iterator<Item = usize>>,
}

impl Cursor for MemoryCursor<'_> {
    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        Ok(self.positions.next().inspect(|at| out.extend_from_slice(self.entries[*at].1)).is_some())
    }
}
