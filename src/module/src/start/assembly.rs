//! Creates and connects the components of a running instance: Raft, the catalog, and everything that reacts to its
//! changes.

use crate::access::{audited, latest, logins};
use crate::admin::shutdown;
use crate::bridge;
use crate::governor;
use crate::governor::report;
use crate::host::lua::internal;
use crate::host::{Event, FiberMutex, WorkSignal, clock, guard, inbox};
use crate::local::format;
use crate::mastership;
use crate::moving;
use crate::net::LinkEvent;
use crate::node::offline::{self, OnlineInstances};
use crate::node::raft::messages;
use crate::node::raft::snapshot::SnapshotRows;
use crate::node::raft::{PublishedCatalog, RaftRuntime, StateMachine, disk, leader_watch, machine};
use crate::node::{self, LocalIdentity, LocalStatus, Node, identity};
use crate::query;
use crate::replication::acks;
use crate::replication::history;
use crate::roles;
use crate::router;
use crate::schema::global_rows;
use crate::schema::{inspector, reconciler};
use crate::start::membership;
use crate::tasks;
use boot::Config;
use catalog::State;
use consensus::Log;
use model::{RaftId, Result};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// Starts Raft from the state on disk, and all background fibers. The storage must be open. `joined_in` is the term of
/// the master from which the storage was originally copied.
pub fn start_node(config: Config, me: LocalIdentity, bootstrap: bool, joined_in: u64) -> Result<&'static Node> {
    inbox::start()?;
    let pool = identity::new_connection_pool(&config, me.member())?;
    let log = restore_log(&me, bootstrap)?;
    let (state, snapshot_index) = machine::restore(&log)?;
    membership::check_still_member(&config, &me, &state)?;
    let applied = log.applied();
    let catalog = PublishedCatalog::new(state.clone())?;
    let raft_node = consensus::Node::new(consensus::Config::new(me.raft_id, seed(&me)), log)?;
    let machine = StateMachine::new(
        state,
        applied,
        snapshot_index,
        Rc::new(global_rows::GlobalRows),
        Rc::clone(&catalog),
        Box::new(on_catalog_change),
    )?;
    let raft = RaftRuntime::start(raft_node, machine, Rc::new(PeerTransport))?;
    history::open(joined_in)?;
    let node = node::set(Node {
        config,
        me,
        pool,
        raft,
        catalog,
        senders: RefCell::default(),
        online_instances: OnlineInstances::default(),
        status: LocalStatus::new()?,
        mastership: WorkSignal::new()?,
        schema_work: FiberMutex::new("other work on the schema")?,
        reconciliation: FiberMutex::new("another update of the spaces")?,
        storage_changed: Rc::new(Event::new()?),
    })?;
    internal::TRIGGERS.call_msgpack("install", &[0x90])?;
    crate::storage::watching::choose_trigger();
    node.pool.subscribe(|_, event| {
        if event == LinkEvent::Up {
            router::wake_waiters();
        }
    });
    bridge::configure(node.config.sql_threads.into())?;
    roles::start(node)?;
    shutdown::prepare(node)?;
    query::advisory::start();
    router::coordinator::catalog_record::start(node)?;
    on_catalog_change(&node.state());
    mastership::start(node)?;
    reconciler::start(node)?;
    inspector::start(node)?;
    logins::start(node)?;
    history::start(node)?;
    leader_watch::start(node)?;
    moving::size_sampler::start(node)?;
    governor::start(node)?;
    tasks::start(node)?;
    query::temporary::orphans::start(node)?;
    query::validations::start(node)?;
    Ok(node)
}

/// Reads the log from disk; on the first instance of a cluster, creates it.
fn restore_log(me: &LocalIdentity, bootstrap: bool) -> Result<Log> {
    let state = disk::read_state()?;
    if !state.is_empty() {
        return Log::restore(disk::read_log()?, state);
    }
    if !bootstrap {
        return Ok(Log::empty());
    }
    let (log, persist) = Log::bootstrap(me.raft_id);
    let transaction = crate::host::Transaction::begin()?;
    disk::write(&persist)?;
    disk::write_catalog(log.applied(), &State::default().to_bytes()?)?;
    transaction.commit()?;
    Ok(log)
}

/// Returns a random seed that differs on every instance and at every start.
fn seed(me: &LocalIdentity) -> u64 {
    clock::precise_ns().rotate_left(32) ^ me.raft_id
}

/// Notifies all components after each Raft transaction, on the Raft fiber, without waiting. A panic in one is logged
/// and affects neither the others nor Raft.
fn on_catalog_change(state: &Arc<State>) {
    let Ok(node) = node::get() else { return };
    let tell = |f: &dyn Fn()| {
        let _ = guard::catch_panic(|| {
            f();
            Ok(())
        });
    };
    tell(&|| format::on_catalog_change(state.format));
    tell(&|| crate::local::tls::follow_setting(state.settings.boolean(catalog::Setting::RequireTls)));
    tell(&|| latest::on_catalog_change(node, state));
    tell(&|| audited::on_catalog_change(state));
    tell(&|| query::activity::on_catalog_change(state));
    tell(&|| query::temporary::orphans::on_catalog_change(state));
    tell(&|| router::coordinator::catalog_record::on_catalog_change(node, state));
    tell(&|| query::on_catalog_change(node, state));
    tell(&|| crate::interactive::on_catalog_change(state));
    tell(&|| crate::http::on_catalog_change(state));
    tell(&|| acks::on_catalog_change(node, state));
    tell(&|| mastership::on_catalog_change(node, state));
    tell(&|| history::on_catalog_change(node, state));
    tell(&|| offline::on_catalog_change(node, state));
    tell(&|| crate::notifications::on_catalog_change(node, state));
    tell(&|| report::on_catalog_change(node, state));
    tell(&|| reconciler::on_catalog_change());
    tell(&|| inspector::on_catalog_change(state));
    tell(&|| logins::on_catalog_change());
    tell(&|| moving::on_catalog_change(node, state));
    tell(&|| roles::on_catalog_change(node, state));
    tell(&|| governor::on_catalog_change());
}

/// Ends the work that belonged to a connection, by the id of its session.
pub fn on_disconnect(connection: u64) {
    crate::interactive::on_disconnect(connection);
    query::activity::prompt::on_disconnect(connection);
    query::fragments::on_disconnect(connection);
}

/// Sends Raft messages over the pool's connections.
struct PeerTransport;

impl crate::node::raft::Transport for PeerTransport {
    fn send(&self, to: RaftId, message: Vec<u8>, snapshot: Option<Rc<SnapshotRows>>) {
        let Ok(node) = node::get() else { return };
        let is_snapshot = snapshot.is_some();
        if let Err(error) = messages::send(node, to, message, snapshot) {
            log::debug!("raft: a message to {to} was not sent: {error}");
            node.raft.report_unreachable(to);
            if is_snapshot {
                node.raft.snapshot_sent(to, false);
            }
        }
    }
}
