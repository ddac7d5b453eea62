//! What an instance keeps in memory about the tasks of the buckets that it writes.

use super::timetable::Timetable;
use crate::host::{Deadline, Due, Event, Exclusive, Space};
use crate::local::notes;
use crate::node::Node;
use crate::replication::{acks, lease};
use crate::router::{self, TableRoute};
use crate::storage::{self, Storage};
use catalog::{Setting, State};
use crud::BucketState;
use foldhash::{HashMap, HashSet};
use model::msgpack::{write_array_len, write_int, write_uint};
use model::{BucketId, Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tasks::{Agenda, Id, Task, Worker};

pub struct Master {
    pub node: &'static Node,
    pub storage: &'static Storage,
    pub agenda: RefCell<Agenda>,
    pub timetable: RefCell<Timetable>,
    /// The tenure that the agenda is of; None on a replica, and before there is a table of tasks.
    tenure: Cell<Option<u64>>,
    /// When tasks last came from another tier or went there.
    switched: Cell<u64>,
    /// The offset and the count of this tier's buckets. The agenda numbers them from 1.
    pub buckets: Cell<(u32, u32)>,
    /// The catalog version that queues, workers and schedules were last compared with.
    surveyed: Cell<u64>,
    /// For the dispatcher, and for the loader.
    pub due: Due,
    pub unread: Due,
    /// Fires when tasks may be on offer that were not.
    pub offered: Event,
    /// Fire when a task is over, or not this master's any more.
    pub awaited: RefCell<HashMap<Id, Rc<Event>>>,
    /// Tasks whose handlers have just waited within their transactions.
    pub blamed: RefCell<HashSet<Id>>,
    /// Until when each handler has a transaction to itself, because one has waited and it is not known which.
    pub wary_until: Cell<Deadline>,
    /// Held by an `apply` that may have ended the previous master.
    pub probation: Rc<Exclusive>,
    /// Held while this process runs a suspect, as a master or as a worker.
    pub suspect: Rc<Exclusive>,
    /// When this instance last stopped in good order; 0 if it never did.
    pub stopped_us: i64,
}

thread_local! {
    static MASTER: Cell<Option<&'static Master>> = const { Cell::new(None) };
}

pub fn open(node: &'static Node) -> Result<&'static Master> {
    MASTER.set(Some(Box::leak(Box::new(Master {
        node,
        storage: storage::get()?,
        agenda: RefCell::default(),
        timetable: RefCell::default(),
        tenure: Cell::new(None),
        switched: Cell::new(0),
        buckets: Cell::new((0, 0)),
        surveyed: Cell::new(0),
        due: Due::new()?,
        unread: Due::new()?,
        offered: Event::new()?,
        awaited: RefCell::default(),
        blamed: RefCell::default(),
        wary_until: Cell::new(Deadline::after_ms(0)),
        probation: Exclusive::new("other tasks of the previous master")?,
        suspect: Exclusive::new("a task that runs alone")?,
        stopped_us: notes::read_number(notes::STOPPED_KEY)? as i64,
    }))));
    get()
}

/// Errors: `NotReady` before this instance is a member.
pub fn get() -> Result<&'static Master> {
    MASTER.get().ok_or_else(|| Error::new(Code::NotReady, "this instance is not part of a cluster yet"))
}

/// The table of tasks. Errors: `NotReady` while it is on its way here.
pub fn table() -> Result<Rc<TableRoute>> {
    router::get()?.task_table().ok_or_else(|| Error::new(Code::NotReady, "the table of tasks is not here yet"))
}

pub fn in_other_tier(id: Id) -> Error {
    Error::new(Code::WrongBucket, format!("task {id} belongs to another tier"))
}

/// Appends the key of the primary index.
pub fn write_key(out: &mut Vec<u8>, bucket: BucketId, id: Id) {
    write_array_len(out, 3);
    write_uint(out, bucket.into());
    write_int(out, id.home);
    write_int(out, id.number);
}

/// Whether a worker is an instance whose process the cluster has given up.
pub fn is_gone(state: &State, worker: &Worker) -> bool {
    worker.incarnation.is_some_and(|incarnation| !state.topology.is_alive(&worker.name.as_str().into(), incarnation))
}

impl Master {
    /// Brings the agenda in line with the catalog and the buckets that take writes here. Does not yield.
    pub fn survey(&self) {
        let Ok(table) = table() else { return };
        let (state, guard, mut agenda) = (self.node.state(), self.storage.guard.borrow(), self.agenda.borrow_mut());
        let tenure = guard.is_master().then(|| guard.tenure());
        let Ok(tier) = state.topology.tier(&self.node.config.tier.as_str().into()) else { return };
        self.buckets.set((tier.bucket_offset, tier.bucket_count));
        let switched = table.layout.table.location.switched;
        let mut has_changed = (self.tenure.replace(tenure), self.switched.replace(switched)) != (tenure, switched);
        if has_changed {
            *agenda = Agenda::new(tier.bucket_count);
        }
        let is_news = self.surveyed.replace(state.version) != state.version;
        if is_news || has_changed {
            agenda.configure(&state.programs.queues);
            agenda.recall(|worker| is_gone(&state, worker));
        }
        has_changed |=
            tenure.is_some() && agenda.own(|bucket| guard.state(tier.bucket_offset + bucket) == BucketState::Active);
        if has_changed {
            self.awaited.borrow().values().for_each(|awaited| awaited.notify_all());
            self.unread.wake();
        }
        if is_news || has_changed {
            self.timetable.borrow_mut().follow(&state, &tier.name, &mut agenda);
        }
        self.announce();
    }

    /// Tells those who take tasks to look at the agenda.
    pub fn announce(&self) {
        self.due.wake();
        self.offered.notify_all();
    }

    /// It is not known what became of a transaction: the agenda is read anew.
    pub fn doubt(&self) {
        self.agenda.take();
        self.tenure.set(None);
        self.awaited.borrow().values().for_each(|awaited| awaited.notify_all());
        self.survey();
    }

    pub fn is_master(&self) -> bool {
        self.tenure.get().is_some()
    }

    /// Whether a transaction has a chance just now.
    pub fn can_write(&self) -> bool {
        let is_open = table().is_ok_and(|table| storage::relocating::check_open(&table.layout).is_ok());
        self.is_master() && is_open && lease::holds() && acks::check_in_sync().is_ok()
    }

    /// The bucket of an id in this tier.
    pub fn bucket(&self, id: Id) -> BucketId {
        let (offset, count) = self.buckets.get();
        offset + id.bucket(count)
    }

    /// A row as it is in memory, which may be lost yet. Errors: those of a write to its bucket.
    pub fn read(&self, table: &TableRoute, id: Id) -> Result<Option<Task>> {
        let (bucket, mut bytes) = (self.bucket(id), Vec::with_capacity(256));
        self.storage.guard.borrow().check_write(bucket)?;
        storage::relocating::check_open(&table.layout)?;
        if self.switched.get() != table.layout.table.location.switched || self.buckets.get().1 == 0 {
            return Err(Error::new(Code::NotReady, "the master has yet to look at its tasks"));
        }
        write_key(&mut bytes, bucket, id);
        let found = Space(table.layout.table.id).get(0, &bytes).map_err(storage::spaces::out_of_step)?;
        let Some(tuple) = found else { return Ok(None) };
        bytes.clear();
        tuple.copy_to(&mut bytes);
        if table.layout.shows(&bytes) { Task::from_tuple(&bytes).map(Some) } else { Err(in_other_tier(id)) }
    }

    /// What all rows of tasks may take here.
    pub fn bytes_max(&self, state: &State) -> usize {
        self.node.config.memtx_memory_bytes as usize / 100 * state.settings.count(Setting::TaskMemoryPercent)
    }
}
