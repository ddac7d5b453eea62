//! The router: sends each operation to the master that owns its bucket, and retries after transient errors.
//!
//! An operation runs in the local storage if this instance is that master, and goes over the network otherwise.
//! Look-ups use a snapshot of the catalog, which is replaced as a whole on every catalog change. Each attempt uses the
//! current snapshot.

pub mod changes;
pub mod coordinator;
pub mod execute;
pub mod fragments;
pub mod global;
mod migrations;
pub mod operations;
pub mod ordered_sequences;
pub mod outage;
pub mod peer;
pub mod replicas;
pub mod rows;
pub mod scatter;
pub mod sequences;
mod sizes;
pub mod stopping;
pub mod submission;
mod table_routes;
mod task_homes;
pub mod tasks;

use crate::host::{Deadline, Event};
use crate::net::{InstancePeer, Pool};
use crate::storage::{self, TableSet};
use catalog::{Placement, Shared, State, Topology};
use crud::{Layout, RowWriter};
use model::error::closest_name;
use model::{BucketId, Code, Error, InstanceName, ReplicasetName, Result, Table, TableId, TierBuckets, TierName};
use sharding::BucketRange;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use table_routes::{TableRoutes, TierRoutes};

/// A replicaset as a router sees it.
pub struct ReplicasetRoute {
    pub replicaset: ReplicasetName,
    /// The tier's buckets that the replicaset owns, in order.
    pub ranges: Vec<BucketRange>,
    pub master: Option<MasterRoute>,
}

/// The way to a replicaset's master.
pub enum MasterRoute {
    /// This instance.
    Local,
    Remote(InstancePeer, InstanceName),
}

/// The buckets of a tier and who owns them.
pub struct TierRoute {
    pub buckets: TierBuckets,
    /// The owner of each bucket, counted from 0, by its position in `targets`.
    owners: Rc<[u16]>,
    pub targets: Vec<Rc<ReplicasetRoute>>,
}

impl TierRoute {
    /// The owner of a bucket.
    #[inline]
    pub fn bucket_owner(&self, bucket: BucketId) -> Option<&Rc<ReplicasetRoute>> {
        let owner = self.owners.get(bucket.checked_sub(self.buckets.offset + 1)? as usize)?;
        self.targets.get(usize::from(*owner))
    }
}

/// A table's layout and the tiers that store its rows.
#[derive(Clone)]
pub struct TableRoute {
    pub layout: Arc<Layout>,
    /// The bucket routes of the table's own tier; None for a global table.
    pub tier: Option<Rc<TierRoute>>,
    /// The table's own tier and the tiers of its placement rules; all tiers for the task table.
    pub tiers: Vec<Rc<TierRoute>>,
    /// Whether a master can check the constraints of a new row alone, so that writes are first tried without a
    /// transaction.
    pub is_checked_by_masters: bool,
}

impl TableRoute {
    pub fn writer(&self) -> RowWriter<'_> {
        RowWriter::new(&self.layout, self.tier.as_ref().map_or(0, |tier| tier.buckets.count))
    }

    /// The owner of one of the table's buckets.
    #[inline]
    pub fn bucket_owner(&self, bucket: BucketId) -> Option<&Rc<ReplicasetRoute>> {
        self.tiers.iter().find_map(|tier| tier.bucket_owner(bucket))
    }

    /// Whether a relocation has changed the buckets of rows since the given definition of the table.
    pub fn is_relocated_since(&self, original: &Table) -> bool {
        original.version < self.layout.table.location.switched
    }

    /// Errors: `SchemaChanged` when rows that were encoded for this definition have other buckets now.
    pub fn check_not_relocated_since(&self, original: &Table) -> Result<()> {
        let message = || format!("rows of table \"{}\" have moved to another tier", original.name);
        if self.is_relocated_since(original) { Err(Error::new(Code::SchemaChanged, message())) } else { Ok(()) }
    }
}

/// One version of the catalog, ready for look-ups.
#[derive(Default)]
pub struct RoutingSnapshot {
    pub version: u64,
    /// The catalog version of the last table change. Anything compiled from definitions is valid while it stays the
    /// same.
    pub schema_version: u64,
    /// Whether a write is likely to meet a new definition: a schema change is pending, or writes may take several steps
    /// because of constraints.
    pub may_change_definitions: bool,
    pub has_table_locks: bool,
    /// The catalog version at which rows last changed their tier (`Placement::switched`).
    pub switched: u64,
    /// The catalog version at which rows last changed their replicaset, by a move of buckets or between tiers.
    pub moved: u64,
    tables: Rc<TableRoutes>,
    tiers: TierRoutes,
    /// The parts of the catalog that `tiers` was built from.
    topology: Shared<Topology>,
    placement: Shared<Placement>,
}

impl RoutingSnapshot {
    /// A table of the main database by its name.
    ///
    /// Errors: `NoSuchTable` with the nearest name.
    pub fn table(&self, name: &str) -> Result<&Rc<TableRoute>> {
        self.tables.by_name.get(name).ok_or_else(|| {
            if self.version == 0 {
                return Error::new(Code::NotReady, "this instance is starting, and does not know the tables yet");
            }
            if catalog::system::is_system_table(name) {
                let message = format!("\"{name}\" is a system table: it can only be read, and only with SQL");
                return Error::new(Code::NoSuchTable, message);
            }
            let error = Error::new(Code::NoSuchTable, format!("there is no table \"{name}\""));
            match closest_name(name, self.tables.by_name.keys().map(AsRef::as_ref)) {
                Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
                None => error,
            }
        })
    }

    /// A table of any database, by its committed definition.
    ///
    /// Errors: `SchemaChanged` when it was dropped, or a transaction is changing it.
    pub fn committed_table(&self, table: &Table) -> Result<&Rc<TableRoute>> {
        let route = Some(self.table_by_id(table.id)?).filter(|route| route.layout.table.version == table.version);
        route.ok_or_else(|| Error::new(Code::SchemaChanged, format!("table \"{}\" is being changed", table.name)))
    }

    /// A table by its id.
    ///
    /// Errors: `SchemaChanged` when it was dropped.
    pub fn table_by_id(&self, id: TableId) -> Result<&Rc<TableRoute>> {
        self.tables
            .by_id
            .get(&id)
            .ok_or_else(|| Error::new(Code::SchemaChanged, "the table was dropped while a request used it"))
    }

    /// The owner of a bucket of any tier. Errors: `SchemaChanged` when its tier was dropped.
    pub fn bucket_owner(&self, bucket: BucketId) -> Result<Rc<ReplicasetRoute>> {
        let target = self.tiers.values().find_map(|tier| tier.bucket_owner(bucket)).cloned();
        target.ok_or_else(|| Error::new(Code::SchemaChanged, format!("bucket {bucket} does not belong to any tier")))
    }

    /// The replicasets that own buckets.
    pub fn replicasets(&self) -> impl Iterator<Item = &Rc<ReplicasetRoute>> {
        self.tiers.values().flat_map(|tier| &tier.targets)
    }

    /// The tier that the cluster was founded with. It is never dropped.
    pub fn first_tier(&self) -> Option<&Rc<TierRoute>> {
        self.tiers.values().find(|tier| tier.buckets.offset == 0)
    }

    /// Errors: `SchemaChanged` when a request built for this definition must be rebuilt.
    fn check_request(&self, original: &Table) -> Result<()> {
        self.table_by_id(original.id)?.layout.table.check_request_version(original.version)
    }

    /// Returns a table's current route, if rows that were encoded for this definition can still be sent.
    pub fn route_for_encoded(&self, table: &Table) -> Result<Rc<TableRoute>> {
        let route = self.check_request(table).and_then(|()| self.table_by_id(table.id))?;
        route.check_not_relocated_since(table).map(|()| Rc::clone(route))
    }

    /// Returns the route to a replicaset, also to one that has given all its buckets away.
    pub fn replicaset(&self, name: &ReplicasetName) -> Result<Rc<ReplicasetRoute>> {
        if let Some(owner) = self.replicasets().find(|target| target.replicaset == *name) {
            return Ok(Rc::clone(owner));
        }
        let node = crate::node::get()?;
        let master = MasterResolver { me: &node.me.name, pool: &node.pool }.master_of(&node.state(), name)?;
        Ok(Rc::new(ReplicasetRoute { replicaset: name.clone(), ranges: Vec::new(), master }))
    }

    /// Returns the routes of the same catalog version with other owners of buckets.
    fn rebuilt_for(&self, state: &State) -> Result<Self> {
        let node = crate::node::get()?;
        Self::new(state, &MasterResolver { me: &node.me.name, pool: &node.pool }, &storage::get()?.tables(), self)
    }

    fn new(
        state: &State,
        resolver: &MasterResolver<'_>,
        tables: &Rc<TableSet>,
        before: &RoutingSnapshot,
    ) -> Result<RoutingSnapshot> {
        let has_same_owners =
            std::ptr::eq(&*before.topology, &*state.topology) && std::ptr::eq(&*before.placement, &*state.placement);
        let (routes, tiers) = if has_same_owners {
            (before.tables.updated(state, &before.tiers, tables), before.tiers.clone())
        } else {
            let mut tiers = TierRoutes::default();
            for tier in state.placement.maps.keys() {
                let route = tier_route(state, resolver, tier, before.tiers.get(tier))?;
                tiers.extend(route.map(|route| (tier.clone(), Rc::new(route))));
            }
            (TableRoutes::new(state, &tiers, tables), tiers)
        };
        Ok(RoutingSnapshot {
            version: state.version,
            schema_version: state.schema.version,
            may_change_definitions: !state.schema.pending.is_empty()
                || !state.transactions.locks.is_empty()
                || tables.has_constraints(),
            has_table_locks: !state.transactions.locks.is_empty(),
            switched: state.placement.switched,
            moved: state.placement.version.max(state.placement.switched),
            tiers,
            tables: routes,
            topology: state.topology.clone(),
            placement: state.placement.clone(),
        })
    }
}

/// Finds the master of a replicaset and the connection to it.
struct MasterResolver<'a> {
    me: &'a InstanceName,
    pool: &'a Pool,
}

impl MasterResolver<'_> {
    fn master_of(&self, state: &State, replicaset: &ReplicasetName) -> Result<Option<MasterRoute>> {
        let master = state.topology.replicasets.get(replicaset).and_then(|replicaset| replicaset.master.as_ref());
        let Some(name) = master else { return Ok(None) };
        if name == self.me {
            return Ok(Some(MasterRoute::Local));
        }
        let Some(instance) = state.topology.instances.get(name) else { return Ok(None) };
        Ok(Some(MasterRoute::Remote(
            self.pool.peer(&instance.address)?.with_expected_uuid(&instance.uuid),
            name.clone(),
        )))
    }
}

fn tier_route(
    state: &State,
    resolver: &MasterResolver<'_>,
    tier: &TierName,
    before: Option<&Rc<TierRoute>>,
) -> Result<Option<TierRoute>> {
    let Some(map) = state.placement.map(tier) else { return Ok(None) };
    let mut targets: Vec<ReplicasetRoute> = Vec::new();
    let mut owners: Vec<u16> = Vec::with_capacity(map.bucket_count() as usize);
    for range in map.ranges() {
        let at = match targets.iter().position(|target| target.replicaset == range.replicaset) {
            Some(at) => at,
            None => {
                let replicaset = range.replicaset.clone();
                targets.push(ReplicasetRoute {
                    master: resolver.master_of(state, &replicaset)?,
                    replicaset,
                    ranges: Vec::new(),
                });
                targets.len() - 1
            }
        };
        add_range(&mut targets[at].ranges, range.buckets);
        // There are fewer replicasets than instances, and far fewer of those than 65,536.
        owners.extend(std::iter::repeat_n(at as u16, range.buckets.count() as usize));
    }
    let owners: Rc<[u16]> = match before {
        Some(before) if *before.owners == *owners => Rc::clone(&before.owners),
        _ => owners.into(),
    };
    let targets = targets.into_iter().map(Rc::new).collect();
    Ok(Some(TierRoute { buckets: state.topology.tier(tier)?.buckets(), owners, targets }))
}

/// Appends a range, merging it with the last one if they are adjacent.
fn add_range(ranges: &mut Vec<BucketRange>, range: BucketRange) {
    match ranges.last_mut() {
        Some(last) if last.last + 1 == range.first => last.last = range.last,
        _ => ranges.push(range),
    }
}

/// The router of this process.
pub struct Router {
    snapshot: RefCell<Rc<RoutingSnapshot>>,
    /// Fires when the catalog, a connection or this instance's role changes, so that waiting requests retry.
    pub changed: Event,
}

tx_local! {
    static ROUTER: OnceCell<&'static Router> = const { OnceCell::new() };
}

/// This instance's router. It knows no table before the first `install`.
///
/// Errors: `Storage` when there is no memory.
#[inline]
pub fn get() -> Result<&'static Router> {
    ROUTER.with(|cell| cell.get().copied()).map_or_else(create, Ok)
}

#[cold]
fn create() -> Result<&'static Router> {
    let router = Box::leak(Box::new(Router { snapshot: RefCell::default(), changed: Event::new()? }));
    storage::transactions::messages::set_coordinator_handler(coordinator::registry::handle);
    Ok(ROUTER.with(|cell| *cell.get_or_init(|| router)))
}

/// Updates the storage and the router from the catalog. Called after each catalog change, and whenever `is_writable`
/// (box accepts writes) changes.
///
/// Errors: `Storage` when there is no memory.
pub fn install(state: &State, me: &InstanceName, is_writable: bool, pool: &Pool) -> Result<()> {
    let storage = storage::get()?;
    storage.apply_catalog(state, me, is_writable);
    if let Ok(node) = crate::node::get() {
        node.status.missing_buckets.set(storage.missing_count());
    }
    outage::on_catalog_change(state);
    let router = get()?;
    let snapshot = RoutingSnapshot::new(state, &MasterResolver { me, pool }, &storage.tables(), &router.routes())?;
    *router.snapshot.borrow_mut() = Rc::new(snapshot);
    router.changed.notify_all();
    Ok(())
}

/// Wakes requests that wait to retry: a connection was established, or this master can serve again.
pub fn wake_waiters() {
    ROUTER.with(|cell| {
        if let Some(router) = cell.get() {
            router.changed.notify_all();
        }
    });
}

impl Router {
    /// Returns the current routes. They stay unchanged when the catalog changes later.
    pub fn routes(&self) -> Rc<RoutingSnapshot> {
        Rc::clone(&self.snapshot.borrow())
    }

    /// Waits before a statement that is a transaction by itself runs again. The pause is random, so that the
    /// transactions of a conflict do not meet again. Returns false if the deadline has passed.
    fn pause_before_restart(&self, attempts: u32, deadline: Deadline) -> bool {
        let longest_ms = (1 << attempts.min(8)).min(execute::PAUSE_MAX_MS);
        self.wait_for_change(0, crate::host::random::number().unsigned_abs() % longest_ms, deadline)
    }

    /// Waits at most `pause_ms` for a change notification after which the local catalog has reached `version`. Returns
    /// false if the deadline has passed or the fiber was cancelled.
    fn wait_for_change(&self, version: u64, pause_ms: u64, deadline: Deadline) -> bool {
        let pause = deadline.min(Deadline::after_ms(pause_ms));
        loop {
            let parked = self.changed.wait(pause);
            if self.snapshot.borrow().version >= version || parked != crate::host::WaitOutcome::Woken {
                return !deadline.has_passed() && !crate::host::fiber::is_cancelled();
            }
        }
    }
}
