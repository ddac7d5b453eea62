//! Drops the temporary schemas whose sessions are gone, and ends the sessions whose schemas are gone.
//!
//! One fiber compares the catalog with the sessions, whenever either changes. Each instance drops the schemas that have
//! its Raft id but none of its sessions, which covers a restart too. The online instance with the lowest Raft id also
//! drops those of instances that were expelled or stay offline.

use crate::host::{Deadline, WorkSignal, fiber};
use crate::node::Node;
use crate::query::activity;
use catalog::{InstanceState, State};
use model::temporary::session_of;
use model::{Code, DatabaseId, Error, RaftId, Result, sqlstate};
use postgres::session::ClientSession;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long an instance may be offline before its sessions lose their temporary objects.
const OFFLINE_MS_MAX: u64 = 30_000;
/// The pause after a drop has failed. It keeps other schema changes waiting while it is pending.
const RETRY_MS: u64 = 5_000;

tx_local! {
    static SIGNAL: Cell<Option<&'static WorkSignal>> = const { Cell::new(None) };
    /// The temporary schemas in the last version of the catalog.
    static KNOWN: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

pub fn start(node: &'static Node) -> Result<()> {
    let signal: &'static WorkSignal = Box::leak(Box::new(WorkSignal::new()?));
    SIGNAL.set(Some(signal));
    fiber::spawn("pico_temporary", move || {
        let mut sweeper = Sweeper { node, grace_ends: BTreeMap::new(), retry_at: None };
        let mut next = Deadline::NEVER;
        while !fiber::is_cancelled() {
            signal.wait_until(next);
            next = sweeper.sweep();
        }
    })
    .map(drop)
}

/// Makes the fiber look for orphans, if there are temporary schemas. Does not yield.
pub fn wake() {
    if KNOWN.with_borrow(|known| !known.is_empty()) {
        SIGNAL.get().inspect(|signal| signal.wake());
    }
}

/// Ends the sessions that have lost their schemas, because their names could now mean permanent tables. So this must
/// be called before statements can see the new catalog.
pub fn on_catalog_change(state: &State) {
    let names: BTreeSet<&str> = state.temporary_schemas().map(|(_, name)| name).collect();
    if !KNOWN.with_borrow(|known| known.iter().eq(&names)) {
        let before = KNOWN.replace(names.iter().copied().map(str::to_owned).collect());
        let lost = before.iter().filter(|schema| !names.contains(schema.as_str()));
        for client in lost.filter_map(|schema| owner_of(schema)).filter(|client| client.temporary.is_in_use()) {
            let message = "terminating connection because its temporary objects were dropped";
            let error = Error::precise(Code::Cancelled, sqlstate::ADMIN_SHUTDOWN, message);
            activity::terminate(client.identity.pid, error.with_hint("connect again, and create them again"));
        }
    }
    wake();
}

/// The session of this instance that a temporary schema belongs to.
fn owner_of(schema: &str) -> Option<Arc<ClientSession>> {
    activity::client_of(session_of(schema)?).filter(|client| client.temporary.name() == schema)
}

/// Whether a drop can finish now, rather than keep other schema changes waiting until it times out.
fn has_all_masters(state: &State) -> bool {
    let topology = &state.topology;
    topology.replicasets.values().filter(|it| state.placement.owns_buckets(&it.name)).all(|replicaset| {
        replicaset.master.as_ref().and_then(|name| topology.instances.get(name)).is_some_and(|it| it.is_online())
    })
}

struct Sweeper {
    node: &'static Node,
    /// For each schema of an offline instance, when its session counts as ended.
    grace_ends: BTreeMap<String, Deadline>,
    retry_at: Option<Deadline>,
}

impl Sweeper {
    /// Drops the orphans that this instance is responsible for. Returns when to look again without an event.
    fn sweep(&mut self) -> Deadline {
        if let Some(retry_at) = self.retry_at.filter(|at| !at.has_passed()) {
            return retry_at;
        }
        for (database, schema) in self.find_orphans(&self.node.state()) {
            if let Err(error) = super::drop_schema(database, &schema, super::cleanup_deadline()) {
                log::warn!("the temporary schema {schema} of an ended session is not dropped yet: {error}");
                return *self.retry_at.insert(Deadline::after_ms(RETRY_MS));
            }
        }
        self.grace_ends.values().copied().filter(|end| !end.has_passed()).fold(Deadline::NEVER, Deadline::min)
    }

    fn find_orphans(&mut self, state: &State) -> Vec<(DatabaseId, String)> {
        let members = || state.topology.instances.values().filter(|it| it.state != InstanceState::Expelled);
        let is_online: BTreeMap<RaftId, bool> = members().map(|it| (it.raft_id, it.is_online())).collect();
        let me = self.node.me.raft_id;
        let is_first = is_online.iter().find(|(_, is_online)| **is_online).is_some_and(|(id, _)| *id == me);
        let (mut orphans, earlier) = (Vec::new(), std::mem::take(&mut self.grace_ends));
        for (database, schema) in state.temporary_schemas() {
            let Some(instance) = session_of(schema).and_then(activity::instance_of) else { continue };
            let is_orphan = match is_online.get(&instance) {
                _ if instance == me => owner_of(schema).is_none(),
                _ if !is_first => false,
                Some(true) => false,
                Some(false) => {
                    let end = earlier.get(schema).copied().unwrap_or_else(|| Deadline::after_ms(OFFLINE_MS_MAX));
                    self.grace_ends.insert(schema.to_owned(), end);
                    end.has_passed()
                }
                None => true,
            };
            orphans.extend(is_orphan.then(|| (database, schema.to_owned())));
        }
        if self.node.is_online(state) && has_all_masters(state) { orphans } else { Vec::new() }
    }
}
