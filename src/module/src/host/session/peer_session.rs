//! The session of another instance whose connection the module serves itself, so that Tarantool has none for it.

use super::FIRST_PEER_ID;
use crate::host::fiber;
use foldhash::HashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

pub struct PeerSession {
    id: u64,
    user: u32,
    /// The descriptor of the connection, while it is open.
    socket: Cell<Option<u64>>,
}

tx_local! {
    static NEXT_ID: Cell<u64> = const { Cell::new(FIRST_PEER_ID) };
    /// The session that each fiber works for, by fiber id, and the number of entries.
    static BY_FIBER: RefCell<HashMap<usize, Rc<PeerSession>>> = RefCell::default();
    static COUNT: Cell<usize> = const { Cell::new(0) };
}

impl PeerSession {
    pub fn new(user: u32, socket: u64) -> Rc<Self> {
        Rc::new(Self { id: NEXT_ID.replace(NEXT_ID.get() + 1), user, socket: Cell::new(Some(socket)) })
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn user(&self) -> u32 {
        self.user
    }

    pub(super) fn socket(&self) -> Option<u64> {
        self.socket.get()
    }

    pub fn is_open(&self) -> bool {
        self.socket().is_some()
    }

    pub fn close(&self) {
        self.socket.set(None);
    }

    /// Runs `f` with this as the session of the running fiber.
    pub fn enter<T>(self: &Rc<Self>, f: impl FnOnce() -> T) -> T {
        /// Ends the entry, also after a panic: another fiber may get the same id later.
        struct Entered(usize);
        impl Drop for Entered {
            fn drop(&mut self) {
                BY_FIBER.with_borrow_mut(|sessions| sessions.remove(&self.0));
                COUNT.set(COUNT.get() - 1);
            }
        }
        let entered = Entered(fiber::id());
        BY_FIBER.with_borrow_mut(|sessions| sessions.insert(entered.0, Rc::clone(self)));
        COUNT.set(COUNT.get() + 1);
        f()
    }

    /// Reads from the session of the running fiber, if it has one of these.
    #[inline]
    pub(super) fn current<T>(read: impl FnOnce(&Self) -> T) -> Option<T> {
        if COUNT.get() == 0 {
            None
        } else {
            BY_FIBER.with_borrow(|sessions| sessions.get(&fiber::id()).map(|it| read(it)))
        }
    }
}
