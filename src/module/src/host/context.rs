//! The call or task for which a fiber is running a role's code. Fibers started by that code do not inherit the context:
//! they may outlive the call and work for other users.

use super::fiber;
use model::RoleId;
use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub struct CallContext {
    /// The user who called the function. The function itself has the privileges of `admin`.
    pub caller: Option<RoleId>,
    /// The name and id of the task, for log lines.
    pub task: Option<String>,
}

tx_local! {
    static BY_FIBER: RefCell<BTreeMap<usize, CallContext>> = const { RefCell::new(BTreeMap::new()) };
}

impl CallContext {
    pub fn of_caller(caller: Option<RoleId>) -> CallContext {
        CallContext { caller, task: None }
    }

    /// Runs `f` in this context.
    pub fn enter<T>(self, f: impl FnOnce() -> T) -> T {
        /// Restores the previous context, also after a panic: another fiber may have the same id later.
        struct Previous(usize, Option<CallContext>);
        impl Drop for Previous {
            fn drop(&mut self) {
                BY_FIBER.with_borrow_mut(|all| match self.1.take() {
                    Some(previous) => all.insert(self.0, previous),
                    None => all.remove(&self.0),
                });
            }
        }
        let fiber = fiber::id();
        let _previous = Previous(fiber, BY_FIBER.with_borrow_mut(|all| all.insert(fiber, self)));
        f()
    }
}

pub fn caller() -> Option<RoleId> {
    BY_FIBER.with_borrow(|all| all.get(&fiber::id())?.caller)
}

pub fn task() -> Option<String> {
    BY_FIBER.with_borrow(|all| all.get(&fiber::id())?.task.clone())
}
