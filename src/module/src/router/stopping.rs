//! An instance that is about to stop notifies the others, which then send it no more requests. Otherwise a request
//! could be in flight when the process exits, and its sender could not know whether it ran.
//!
//! ```text
//! i1 to i2   stopping(i1, incarnation); from now on i2 waits for another master or holder
//! i2 to i1   the same call, after all earlier requests on that connection
//! i2 to i1   the response to the first call: all requests of i2 have arrived at i1
//! ```

use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline, fiber};
use crate::net::{self, InstancePeer, Priority};
use crate::node::stopping_peers::{self, StoppingPeer};
use crate::node::{self, Node};
use model::{InstanceName, Result};
use wire::message::{decode, encode};

pub const SHUTDOWN_NOTICE_RPC: &str = "picodata.peer.stopping";

const FIBERS_MAX: usize = 64;
const ECHO_MS: u64 = 1_000;

/// Errors: `NotReady` when the peer has announced that it is stopping.
pub fn check_peer_accepts_requests(peer: &InstancePeer) -> Result<()> {
    stopping_peers::check_accepts_requests(peer.uuid())
}

/// Notifies all online instances that this one is stopping. Returns those that responded.
pub fn notify_online_instances(node: &'static Node, deadline: Deadline) -> Vec<InstanceName> {
    let state = node.state();
    let others = state.topology.instances.values().filter(|other| other.is_online() && other.name != node.me.name);
    notify(node, others.map(|other| other.name.clone()).collect(), deadline)
}

/// Waits until these instances have received all responses sent so far, by repeating the exchange after them.
pub fn await_responses_delivered(node: &'static Node, notified: Vec<InstanceName>, deadline: Deadline) {
    notify(node, notified, deadline);
    // Tarantool exits without waiting for its network thread, which may still hold responses to clients. That thread
    // answers a call of this instance to itself only after it has sent them.
    if let (Ok(itself), Ok(args)) = (node.peer(&node.me.name), notice(node)) {
        _ = itself.call(SHUTDOWN_NOTICE_RPC, &args, Priority::Normal, deadline);
    }
    // With TLS that call does not pass through Tarantool, and the responses have further to go.
    net::server::flush_clients(deadline);
}

fn notice(node: &Node) -> Result<Vec<u8>> {
    encode(&(&node.me.name, node.status.incarnation.get()))
}

fn notify(node: &'static Node, names: Vec<InstanceName>, deadline: Deadline) -> Vec<InstanceName> {
    let notify_one = |name: InstanceName| -> Task<Option<InstanceName>> {
        Box::new(move || {
            let args = notice(node).ok()?;
            // An older build lacks this endpoint; its requests are simply rejected.
            node.request_discarding_result(&name, SHUTDOWN_NOTICE_RPC, &args, deadline).ok().map(|()| name)
        })
    };
    let notified = concurrently::run("pico_stopping", FIBERS_MAX, names.into_iter().map(notify_one).collect());
    notified.into_iter().flatten().flatten().collect()
}

/// `picodata.peer.stopping(name, incarnation)`
pub fn serve_shutdown_notice(call: &mut Call<'_>) -> Result<()> {
    let (node, args) = (node::get()?, call.copy_args());
    let (name, incarnation): (InstanceName, u64) = decode(&args)?;
    if name == node.me.name {
        return Ok(());
    }
    let uuid = node.state().topology.instance(&name)?.uuid.clone();
    stopping_peers::add(StoppingPeer { uuid, name: name.clone(), incarnation });
    // Yield, so that the operations batched in this event loop turn are sent first.
    fiber::sleep_zero();
    node.request_discarding_result(&name, SHUTDOWN_NOTICE_RPC, &args, Deadline::after_ms(ECHO_MS))
}
