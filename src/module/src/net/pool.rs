//! All peers of this instance, by address, and the listeners for their connection events.

use super::expiry::DeadlineTimer;
use super::handshake::Verifier;
use super::peer::Peer;
use crate::host::guard;
use model::Result;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

/// A change in a connection's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// The connection was established.
    Up,
    /// An established connection broke: the other process has probably exited.
    Down,
    /// A connection attempt failed.
    Failed,
}

/// Called in the connection's own fiber; must not yield.
pub type Listener = Rc<dyn Fn(&str, LinkEvent)>;

/// The state shared by all peers of a pool.
pub(super) struct PoolState {
    pub verifier: Option<Box<dyn Verifier>>,
    pub expiry: Rc<DeadlineTimer>,
    listeners: RefCell<Vec<Listener>>,
}

impl PoolState {
    pub fn notify(&self, address: &str, event: LinkEvent) {
        let listeners = self.listeners.borrow().clone();
        for listener in listeners {
            // A listener's panic must not affect the connection; the panic hook has already logged it.
            let _ = guard::catch_panic(|| {
                listener(address, event);
                Ok(())
            });
        }
    }
}

pub struct Pool {
    shared: Rc<PoolState>,
    peers: RefCell<HashMap<String, Rc<Peer>>>,
}

impl Pool {
    /// A pool for requests that name the cluster themselves. Works before `box.cfg`.
    pub fn new() -> Result<Rc<Pool>> {
        Self::with_verifier(None)
    }

    /// Like `new`, but a connection is used only after `verifier` has accepted it.
    pub fn with_verifier(verifier: Option<Box<dyn Verifier>>) -> Result<Rc<Pool>> {
        let shared = PoolState { verifier, expiry: DeadlineTimer::start()?, listeners: RefCell::default() };
        Ok(Rc::new(Pool { shared: Rc::new(shared), peers: RefCell::default() }))
    }

    /// The peer at `host:port`, without connecting.
    pub fn peer(&self, address: &str) -> Result<Rc<Peer>> {
        if let Some(peer) = self.peers.borrow().get(address) {
            return Ok(Rc::clone(peer));
        }
        let peer = Peer::new(address, &self.shared)?;
        self.peers.borrow_mut().insert(address.to_owned(), Rc::clone(&peer));
        Ok(peer)
    }

    /// Calls `listener` for every later connection event.
    pub fn subscribe(&self, listener: impl Fn(&str, LinkEvent) + 'static) {
        self.shared.listeners.borrow_mut().push(Rc::new(listener));
    }

    /// Closes all connections.
    pub fn close(&self) {
        let peers = std::mem::take(&mut *self.peers.borrow_mut());
        peers.values().for_each(|peer| peer.close());
    }
}
