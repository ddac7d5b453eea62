//! Holds and renews the lease of a role with `place: one`, on the instance that the catalog assigns it to. The timing
//! rules in `catalog::programs` ensure that two leases never overlap.

use super::agent::Agent;
use crate::host::{Deadline, clock, fiber};
use catalog::programs::{LeaseWindow, SingletonLease};
use std::cell::Cell;
use std::rc::Rc;

const RENEW_MS: u64 = LeaseWindow::LEASE_MS / 8;

#[derive(Default)]
pub struct Lease {
    tenancy: Cell<LeaseWindow>,
    is_renewing: Cell<bool>,
}

fn now_ms() -> u64 {
    clock::since_boot_ns() / 1_000_000
}

impl Lease {
    pub fn is_held(&self) -> bool {
        self.tenancy.get().is_valid_at(now_ms())
    }

    /// The time of the next check: after the renewal interval, or earlier if the lease begins or ends.
    fn next_check(&self) -> Deadline {
        let (LeaseWindow { from_ms, until_ms, .. }, now_ms) = (self.tenancy.get(), now_ms());
        let ahead = [from_ms, until_ms].into_iter().filter(|at_ms| *at_ms > now_ms).map(|at_ms| at_ms - now_ms);
        Deadline::after_ms(ahead.fold(RENEW_MS, u64::min))
    }
}

/// The role's lease record in the catalog, if it names this process.
fn own_lease(agent: &Agent) -> Option<SingletonLease> {
    let seat = agent.node.state().programs.roles.get(&agent.name)?.singleton_lease.clone()?;
    (seat.instance == agent.node.me.name && seat.incarnation == agent.node.status.incarnation.get()).then_some(seat)
}

/// Starts renewing the lease, for as long as the catalog assigns it to this process. Uses its own fiber, because the
/// agent may be blocked in the role's code.
pub fn ensure_renewing(agent: &Rc<Agent>) {
    if !agent.lease.is_renewing.get() && own_lease(agent).is_some() {
        let renewing = Rc::clone(agent);
        agent.lease.is_renewing.set(fiber::spawn("pico_seat", move || renew(&renewing)).is_ok());
    }
}

fn renew(agent: &Agent) {
    let (lease, mut is_held) = (&agent.lease, false);
    let mut enforce = || {
        if is_held != lease.is_held() {
            is_held = !is_held;
            agent.due.wake();
        }
        if !is_held {
            agent
                .loaded_versions()
                .filter(|loaded| loaded.release.is_singleton())
                .for_each(|loaded| loaded.end_fibers());
        }
        is_held
    };
    while (enforce() || own_lease(agent).is_some()) && !fiber::is_cancelled() {
        let (began_ms, next) = (now_ms(), lease.next_check());
        if let (Ok(()), Some(seat)) = (agent.node.catch_up(next), own_lease(agent)) {
            let mut tenancy = lease.tenancy.get();
            tenancy.confirm(&seat, began_ms, now_ms());
            lease.tenancy.set(tenancy);
        }
        enforce();
        fiber::sleep(next.left_s());
    }
    lease.is_renewing.set(false);
}
