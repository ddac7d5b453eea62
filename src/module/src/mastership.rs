//! Applies the catalog's choice of master to this instance: makes it writable as the master of its replicaset and
//! read-only otherwise, then updates the schema, the logins and the router to match.

use crate::access::logins;
use crate::host::{failpoint, fiber, space};
use crate::local::{box_cfg, notes};
use crate::node::Node;
use crate::replication::acks;
use crate::replication::history;
use crate::router;
use crate::schema::reconciler;
use crate::storage::transactions::recovery;
use catalog::State;
use model::Result;
use std::sync::Arc;

/// The pause before a failed attempt is retried.
const RETRY_S: f64 = 0.1;

/// Starts the fiber that makes this instance a master or a replica, as the catalog requires. That work may yield.
pub fn start(node: &'static Node) -> Result<()> {
    fiber::spawn("pico_mastership", move || {
        while !fiber::is_cancelled() {
            if let Err(error) = apply_mastership(node) {
                log::error!("mastership: {error}");
                fiber::sleep(RETRY_S);
                node.mastership.wake();
            }
            node.mastership.wait();
        }
    })
    .map(drop)
}

/// Handles a catalog change: runs the non-yielding steps now and wakes the fiber for the rest.
pub fn on_catalog_change(node: &'static Node, state: &Arc<State>) {
    exit_if_expelled(node, state);
    node.forget_stale_sender_addresses(state);
    if let Err(error) = router::install(state, &node.me.name, !space::is_read_only(), &node.pool) {
        log::error!("router: {error}");
    }
    node.mastership.wake();
}

/// Shuts the process down gracefully if this instance was expelled.
fn exit_if_expelled(node: &Node, state: &State) {
    let is_expelled = |instance: &catalog::Instance| instance.state == catalog::InstanceState::Expelled;
    // During startup, `start` fails with the reason instead.
    let is_started = node.status.incarnation.get() > 0;
    if is_started && state.topology.instances.get(&node.me.name).is_some_and(is_expelled) {
        log::error!("instance {} was expelled from the cluster; shutting down", node.me.name);
        // SAFETY: sends this process the signal on which Tarantool shuts down gracefully.
        unsafe { libc::kill(libc::getpid(), libc::SIGTERM) };
    }
}

/// Becomes writable as the master of `term` and writes the term's first row.
///
/// Rows from before the term may not have reached all in-sync members yet. Reads wait until those members have all that
/// this instance has written, and a member that has the first row also has everything before it.
fn become_master(node: &Node, term: u64) -> Result<()> {
    history::become_master(node, term)?;
    recovery::restore()?;
    // Reads that begin before the row is in the log wait for this commit first.
    let commit = acks::begin_commit()?;
    box_cfg::set_read_only(false)?;
    failpoint::trigger("lead.writable");
    let begun = notes::write_master_term_marker(term);
    drop(commit);
    failpoint::trigger("lead.begun");
    begun.or_else(|error| box_cfg::set_read_only(true).and(Err(error)))
}

/// Makes Tarantool writable or read-only as the catalog says.
fn apply_mastership(node: &'static Node) -> Result<()> {
    // Until the cluster has registered this incarnation, the catalog on disk may be far out of date.
    if node.status.incarnation.get() == 0 {
        return Ok(());
    }
    let state = node.state();
    let record = state.topology.instances.get(&node.me.name);
    let replicaset = record.and_then(|record| state.topology.replicasets.get(&record.replicaset));
    // The first member of a replicaset bootstraps its storage before there is a master.
    let Some(replicaset) = replicaset.filter(|r| r.master.is_some() || !r.in_sync.is_empty()) else { return Ok(()) };
    let (is_master, term) = (replicaset.master.as_ref() == Some(&node.me.name), replicaset.master_term);
    if is_master == space::is_read_only() {
        if is_master {
            become_master(node, term)?;
        } else {
            box_cfg::set_read_only(true)?;
            failpoint::trigger("depose.read_only");
        }
        log::info!("mastership: this instance is {}", if is_master { "the master" } else { "a replica" });
        node.status.changed.notify_all();
        node.storage_changed.notify_all();
    } else if is_master && !recovery::is_restored() {
        // Restore prepared transactions: this master was deposed and reappointed before it became read-only.
        recovery::restore()?;
    }
    // A promoted replica may be building an index, and serves its tables meanwhile.
    if node.schema_work.is_busy() {
        router::install(&node.state(), &node.me.name, !space::is_read_only(), &node.pool)?;
    }
    // A new master, even of a new replicaset, may lack spaces that were created while it was not the master. Tables
    // that are ready are served even if another one fails; the caller retries that one.
    let followed = reconciler::reconcile(node);
    logins::on_catalog_change();
    router::install(&node.state(), &node.me.name, !space::is_read_only(), &node.pool)?;
    followed?;
    crate::moving::on_catalog_change(node, &node.state());
    Ok(())
}
