//! The instances that have announced that they are stopping (`router::stopping`). They get no more requests.

use crate::node;
use model::sqlstate::SERIALIZATION_FAILURE;
use model::{Code, Error, InstanceName, Result};
use std::cell::RefCell;

pub struct StoppingPeer {
    pub uuid: String,
    pub name: InstanceName,
    pub incarnation: u64,
}

tx_local! {
    static STOPPING: RefCell<Vec<StoppingPeer>> = const { RefCell::new(Vec::new()) };
}

pub fn add(peer: StoppingPeer) {
    STOPPING.with_borrow_mut(|all| {
        all.retain(|one| one.name != peer.name);
        all.push(peer);
    });
}

/// Errors: `NotReady` when the instance with this UUID has announced that it is stopping. PostgreSQL clients are
/// told to retry, because the usual SQLSTATE would make their pools drop a healthy connection.
pub fn check_accepts_requests(uuid: &str) -> Result<()> {
    STOPPING.with_borrow_mut(|all| {
        let Some(at) = all.iter().position(|one| one.uuid == uuid) else { return Ok(()) };
        let StoppingPeer { name, incarnation, .. } = &all[at];
        // Once the peer is offline or has restarted, the catalog has its state and this entry is obsolete.
        if node::get()?.state().topology.is_alive(name, *incarnation) {
            return Err(Error::precise(Code::NotReady, SERIALIZATION_FAILURE, format!("instance {name} is stopping")));
        }
        all.swap_remove(at);
        Ok(())
    })
}
