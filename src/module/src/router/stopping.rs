//! An instance that is about to end tells the others, which send it no further request. Otherwise a request could be on
//! its way when the process ends, and its sender could not know whether it ran.
//!
//! ```text
//! i1 to i2   stopping(i1, incarnation); from now on i2 waits for another master or holder
//! i2 to i1   the same call, behind all earlier requests on that connection
//! i2 to i1   the answer to the first call: all requests of i2 have arrived at i1
//! ```

use crate::host::side_by_side::{self, Task};
use crate::host::{Call, Deadline, fiber};
use crate::net::InstancePeer;
use crate::node::{self, Node};
use model::{Code, Error, InstanceName, Result};
use std::cell::RefCell;
use wire::message::{decode, encode};

pub const DOOR: &str = "picodata.peer.stopping";

const FIBERS_MAX: usize = 64;
const ECHO_MS: u64 = 1_000;

struct Stopping {
    uuid: String,
    name: InstanceName,
    incarnation: u64,
}

thread_local! {
    static STOPPING: RefCell<Vec<Stopping>> = const { RefCell::new(Vec::new()) };
}

/// Errors: `NotReady` when the process at the other end has said that it stops.
pub fn check(peer: &InstancePeer) -> Result<()> {
    STOPPING.with_borrow_mut(|all| {
        let Some(at) = all.iter().position(|one| one.uuid == peer.uuid()) else { return Ok(()) };
        let Stopping { name, incarnation, .. } = &all[at];
        // Once it is offline, or has restarted, the catalog says all there is to know.
        if node::get()?.state().topology.is_alive(name, *incarnation) {
            return Err(Error::new(Code::NotReady, format!("instance {name} is stopping")));
        }
        all.swap_remove(at);
        Ok(())
    })
}

/// Tells all online instances that this one stops; returns those that have answered.
pub fn announce(node: &'static Node, deadline: Deadline) -> Vec<InstanceName> {
    let state = node.state();
    let others = state.topology.instances.values().filter(|other| other.is_online() && other.name != node.me.name);
    tell(node, others.map(|other| other.name.clone()).collect(), deadline)
}

/// Waits until these instances have the answers that this one has given so far: the exchange is repeated behind them.
pub fn flush(node: &'static Node, told: Vec<InstanceName>, deadline: Deadline) {
    tell(node, told, deadline);
}

fn tell(node: &'static Node, names: Vec<InstanceName>, deadline: Deadline) -> Vec<InstanceName> {
    let tell_one = |name: InstanceName| -> Task<Option<InstanceName>> {
        Box::new(move || {
            let args = encode(&(&node.me.name, node.facts.incarnation.get())).ok()?;
            // An older build lacks the function, and is only refused.
            node.ask(&name, DOOR, &args, deadline).ok().map(|()| name)
        })
    };
    let told = side_by_side::run("pico_stopping", FIBERS_MAX, names.into_iter().map(tell_one).collect());
    told.into_iter().flatten().flatten().collect()
}

/// `picodata.peer.stopping(name, incarnation)`
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let (node, args) = (node::get()?, call.copy());
    let (name, incarnation): (InstanceName, u64) = decode(&args)?;
    if name == node.me.name {
        return Ok(());
    }
    let uuid = node.state().topology.instance(&name)?.uuid.clone();
    STOPPING.with_borrow_mut(|all| {
        all.retain(|one| one.name != name);
        all.push(Stopping { uuid, name: name.clone(), incarnation });
    });
    // Operations of this turn leave as a batch at its end.
    fiber::sleep_zero();
    node.ask(&name, DOOR, &args, Deadline::after_ms(ECHO_MS))
}
