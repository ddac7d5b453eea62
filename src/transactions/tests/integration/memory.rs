//! A master with one table in memory: `items(shop, id, code, stock)`, sharded by shop, with a unique index on
//! `(shop, code)`. A shop's number is also its bucket.

use crate::reference::{Action, Answer, Operation, Row, RowKey, Rows, apply};
use crud::batch::{Batch, Tables};
use crud::ordered_key::KeyFormat;
use crud::overlay::SharedOverlay;
use crud::wire::{OpKind, OpResponse, read_response, write_op_head};
use crud::{BucketGuard, BucketState, Layout};
use model::msgpack::{self, Reader};
use model::{BucketId, Code, Column, ColumnType, Distribution, Durability, Engine, Index, Result, Table, TableId};
use model::{TableState, Timestamp, TransactionId};
use sharding::BucketRange;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use transactions::Participants;
use transactions::intents::{Attempt, CommittedRows, Interruption};
use transactions::participant::Horizon;

pub const ITEMS: TableId = 600;
pub const BY_CODE: u32 = 1;
pub const TRUNCATION: u64 = 17;
const BUCKETS: BucketId = 30;
/// The numbers of the fields in update operations, which count from 1.
const CODE_FIELD: u64 = 4;
const STOCK_FIELD: u64 = 5;

pub fn items() -> Layout {
    let column = |name| Column::new(name, ColumnType::BigInt, name == "code");
    Layout::new(Arc::new(Table {
        id: ITEMS,
        name: "items".into(),
        version: 1,
        engine: Engine::Memtx,
        distribution: Distribution::Sharded { key: vec![0], tier: "default".into() },
        columns: ["shop", "id", "code", "stock"].map(column).into(),
        primary_key: vec![0, 1],
        indexes: vec![Index {
            id: BY_CODE,
            name: "by_code".into(),
            columns: vec![0, 2],
            unique: true,
            is_standalone: false,
            definition: None,
        }],
        state: TableState::Operable,
        checks: vec![],
        primary_key_name: None,
        rewrites: Default::default(),
        location: Default::default(),
        constraints: Default::default(),
        durability: Durability::Replicated,
        triggers: Vec::new(),
    }))
}

pub fn id(number: u64) -> TransactionId {
    TransactionId { coordinator: 1, number }
}

pub fn row(code: i64) -> Row {
    Row { code: Some(code), stock: 0 }
}

fn write_field(out: &mut Vec<u8>, field: Option<i64>) {
    match field {
        Some(number) => msgpack::write_int(out, number),
        None => msgpack::write_nil(out),
    }
}

fn read_field(reader: &mut Reader<'_>) -> Option<i64> {
    (!reader.take_nil()).then(|| reader.int().unwrap())
}

pub fn pack(fields: &[Option<i64>]) -> Vec<u8> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, fields.len());
    fields.iter().for_each(|field| write_field(&mut out, *field));
    out
}

fn unpack(array: &[u8]) -> Vec<Option<i64>> {
    let mut reader = Reader::new(array);
    (0..reader.array_len().unwrap()).map(|_| read_field(&mut reader)).collect()
}

pub fn tuple(key: RowKey, row: Row) -> Vec<u8> {
    let (shop, id) = key;
    pack(&[Some(shop), Some(shop), Some(id), row.code, Some(row.stock)])
}

pub fn stored_key(key: RowKey) -> Vec<u8> {
    let (shop, id) = key;
    pack(&[shop, shop, id].map(Some))
}

pub fn ordered_key(key: RowKey) -> Vec<u8> {
    KeyFormat::of_primary_key(&items()).encode_array(&stored_key(key)).unwrap()
}

fn parse(tuple: &[u8]) -> (RowKey, Row) {
    let [_, Some(shop), Some(id), code, Some(stock)] = unpack(tuple)[..] else { panic!("not a row: {tuple:?}") };
    ((shop, id), Row { code, stock })
}

fn update(operator: &str, field: u64, argument: Option<i64>) -> Vec<u8> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, 1);
    msgpack::write_array_len(&mut out, 3);
    msgpack::write_str(&mut out, operator);
    msgpack::write_uint(&mut out, field);
    write_field(&mut out, argument);
    out
}

fn encode(table: &Table, operation: Operation) -> Vec<u8> {
    let (key, action) = operation;
    let add = |more| update("+", STOCK_FIELD, Some(more));
    let (verb, elements) = match action {
        Action::Get => (OpKind::Get, vec![stored_key(key)]),
        Action::Insert(row) => (OpKind::Insert, vec![tuple(key, row)]),
        Action::InsertOrSkip(row) => (OpKind::InsertOrSkip, vec![tuple(key, row)]),
        Action::Replace(row) => (OpKind::Replace, vec![tuple(key, row)]),
        Action::Upsert(row) => (OpKind::Upsert, vec![tuple(key, row), stored_key(key), add(1)]),
        Action::SetCode(code) => (OpKind::Update, vec![stored_key(key), update("=", CODE_FIELD, code)]),
        Action::AddStock(more) => (OpKind::Update, vec![stored_key(key), add(more)]),
        Action::Delete => (OpKind::Delete, vec![stored_key(key)]),
    };
    let mut out = Vec::new();
    write_op_head(&mut out, verb, 0, table, elements.len());
    out.extend(elements.concat());
    out
}

fn decode(response: &[u8]) -> Answer {
    match read_response(&mut Reader::new(response)).unwrap() {
        OpResponse::Refused(error, _) => {
            assert_eq!(error.code, Code::DuplicateKey, "{error:?}");
            Answer::Duplicate
        }
        OpResponse::Done(done) => done.first.map_or(Answer::Nothing, |first| {
            Reader::new(first).uint().map_or_else(|_| Answer::Row(parse(first).1), Answer::Count)
        }),
    }
}

pub struct Master {
    pub layout: Arc<Layout>,
    pub rows: Rows,
    pub participants: RefCell<Participants>,
    guard: RefCell<BucketGuard>,
}

impl Master {
    pub fn new(rows: impl IntoIterator<Item = (RowKey, Row)>) -> Self {
        let (mut guard, buckets) = (BucketGuard::new("i1"), BucketRange::new(1, BUCKETS));
        let tenure = guard.set_version(7, buckets, true).unwrap();
        guard.confirm_inherited_writes(tenure);
        guard.set_state(buckets, BucketState::Active);
        let (layout, rows) = (Arc::new(items()), rows.into_iter().collect());
        Self { layout, rows, participants: RefCell::default(), guard: guard.into() }
    }

    /// Begins an attempt of a transaction at READ COMMITTED.
    pub fn attempt(&self, id: TransactionId) -> Attempt<'_, Self> {
        self.participants.borrow_mut().join(id, 0);
        Attempt {
            participants: &self.participants,
            committed: self,
            id,
            horizon: Horizon::Latest(Timestamp::MAX),
            locks_reads: false,
            is_serializable: false,
            interruption: RefCell::default(),
            events: RefCell::default(),
        }
    }

    /// Runs an operation once, and undoes its intents if it is interrupted.
    pub fn run(&self, attempt: Attempt<'_, Self>, operation: Operation) -> Result<Answer, Interruption> {
        let start = self.participants.borrow_mut().active(attempt.id).unwrap().position().intents;
        let (operation, mut response) = (encode(&self.layout.table, operation), Vec::new());
        Batch::new(&attempt, self, &self.guard).run_in_own_transaction(&operation, &mut response);
        assert_eq!(self.guard.borrow().writes_in_flight(BucketRange::new(1, BUCKETS)), 0);
        let Some(interruption) = attempt.interruption.take() else { return Ok(decode(&response)) };
        attempt.undo_intents(start);
        Err(interruption)
    }

    /// The committed rows with a transaction's intents applied.
    pub fn rows_with_intents(&self, id: TransactionId) -> Rows {
        let mut rows = self.rows.clone();
        if let Some(intents) = self.participants.borrow().find(id).and_then(|it| it.rows_of(ITEMS)) {
            for (_, version) in intents.borrow().after(&[]) {
                let [_, Some(shop), Some(id), ..] = unpack(&version.tuple)[..] else { panic!("no key: {version:?}") };
                apply(&mut rows, (shop, id), version.row().map(|tuple| parse(tuple).1));
            }
        }
        rows
    }
}

impl Tables for Master {
    fn layout(&self, id: TableId) -> Option<&Layout> {
        (id == ITEMS).then_some(&*self.layout)
    }
}

impl CommittedRows for Master {
    fn table(&self, _: TableId) -> Result<(Arc<Layout>, u64)> {
        Ok((Arc::clone(&self.layout), TRUNCATION))
    }

    fn get(&self, _: TableId, index: u32, key: &[u8]) -> Result<Option<Rc<[u8]>>> {
        let found = match (index, &unpack(key)[..]) {
            (0, &[_, Some(shop), Some(id)]) => self.rows.get_key_value(&(shop, id)),
            (BY_CODE, &[Some(shop), code]) => self.rows.iter().find(|(key, row)| key.0 == shop && row.code == code),
            other => panic!("not a whole key of an index: {other:?}"),
        };
        Ok(found.map(|(key, row)| tuple(*key, *row).into()))
    }

    /// Supports only '=' and '+'.
    fn updated(&self, tuple: &[u8], operations: &[u8]) -> Result<Vec<u8>> {
        let (mut fields, mut reader) = (unpack(tuple), Reader::new(operations));
        for _ in 0..reader.array_len()? {
            reader.array_len()?;
            let (operator, at, argument) = (reader.str()?, reader.uint()? as usize - 1, read_field(&mut reader));
            fields[at] = if operator == "=" { argument } else { fields[at].zip(argument).map(|(a, b)| a + b) };
        }
        Ok(pack(&fields))
    }

    fn check_storable(&self, layout: &Layout, tuple: &[u8]) -> Result<()> {
        layout.check_format(tuple)
    }

    fn on_lock(&self, _: &[u8]) -> Result<()> {
        Ok(())
    }

    fn check_lockable(&self, _: BucketId) -> Result<()> {
        Ok(())
    }

    fn is_admitted(&self, _: BucketId) -> bool {
        false
    }

    fn snapshot(&self, _: &Layout, _: BucketId) -> Result<Option<SharedOverlay>> {
        Ok(None)
    }

    fn wait_confirmed(&self) -> Result<()> {
        Ok(())
    }
}
