//! The advisory locks of this instance's sessions and transactions, and the lease under which it holds them.
//!
//! Taking a lock again, and giving up all but the last use of it, needs no message.

use super::messages::{ANSWER_MS, Request, Response, Term, no_leader_error};
use crate::host::{Deadline, Event, WorkSignal, clock, fiber, random};
use crate::node;
use crate::router::execute::has_no_leader;
use model::{Code, Error, Result, TransactionId, sqlstate};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use transactions::advisory::{Claim, Claims, HOLDER_LEASE_NS, Key, Owner, Process, Status};
use transactions::protocol::unexpected_response;

/// The most claims of one instance. Each renewal lists them all.
const CLAIMS_MAX: usize = 10_000;
const RENEWAL_MS: u64 = 500;
/// The pause after a request to the leader has failed.
const RETRY_MS: u64 = 50;
/// The longest time for which one request waits in the leader.
const WAIT_MS: u64 = 1_000;
/// How long the lease is kept after the last claim, so that the next one need not wait for it.
const LINGER_MS: u64 = 10_000;

/// Identifies a claim on this instance. The claims of one owner are adjacent in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimName {
    pub owner: Owner,
    pub key: Key,
    pub is_shared: bool,
}

/// The reasons for which an owner holds a lock. It is released when none is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockUses {
    /// How often the session has taken it.
    pub by_session: u64,
    /// The transaction that has taken it, and its first command that did.
    pub by_transaction: Option<(TransactionId, u32)>,
    /// Whether the lock outlasts its transaction: a schema change has committed that early, and the client's block goes
    /// on.
    pub is_kept: bool,
}

/// One call of a locking function.
pub struct Acquisition<'a> {
    pub name: ClaimName,
    pub waits: bool,
    pub deadline: Deadline,
    /// Fails once the call's statement has ended or was cancelled.
    pub check: &'a dyn Fn() -> Result<()>,
    pub add_use: &'a dyn Fn(&mut LockUses),
    /// Ends the owner, because it has lost the lock. It must not yield.
    pub on_loss: Rc<dyn Fn(Error)>,
}

struct LocalClaim {
    number: u64,
    /// Why the owner holds the lock; None until the lock is granted.
    uses: Option<LockUses>,
    on_loss: Rc<dyn Fn(Error)>,
}

/// This instance's claims to advisory locks, and its lease from the leader.
pub struct LockHolder {
    process: Process,
    claims: RefCell<BTreeMap<ClaimName, LocalClaim>>,
    next_number: Cell<u64>,
    /// The newest term whose leader knows the claims. Answers from earlier terms are ignored.
    term: Cell<u64>,
    /// The term of the last renewal, and the end of the lease; None without a lease.
    lease: Cell<Option<(u64, u64)>>,
    /// The number of leases that have expired. The leader may have freed what it had granted before.
    expiries: Cell<u64>,
    renews_until: Cell<Deadline>,
    renewal_due: WorkSignal,
    renewed: Event,
}

tx_local! {
    static HOLDER: OnceCell<&'static LockHolder> = const { OnceCell::new() };
}

/// Returns this instance's holder of advisory locks, creating it on first use.
///
/// Errors: `NotReady` before this instance is a member.
pub fn get() -> Result<&'static LockHolder> {
    if let Some(holder) = existing() {
        return Ok(holder);
    }
    let holder: &'static LockHolder = Box::leak(Box::new(LockHolder {
        process: Process { raft_id: node::get()?.me.raft_id, nonce: random::number() },
        claims: RefCell::default(),
        next_number: Cell::new(0),
        term: Cell::new(0),
        lease: Cell::new(None),
        expiries: Cell::new(0),
        renews_until: Cell::new(Deadline::after_ms(0)),
        renewal_due: WorkSignal::new()?,
        renewed: Event::new()?,
    }));
    HOLDER.with(|cell| _ = cell.set(holder));
    fiber::spawn("pico_advisory", || holder.keep_lease())?;
    Ok(holder)
}

/// Like `get`; None if this instance has never dealt with advisory locks.
#[inline]
pub fn existing() -> Option<&'static LockHolder> {
    HOLDER.with(|cell| cell.get().copied())
}

fn lost_error() -> Error {
    let message = "an advisory lock was lost, because this instance could not reach the Raft leader in time";
    Error::precise(Code::Conflict, sqlstate::ADMIN_SHUTDOWN, message)
        .with_hint("another session may have the lock now: connect again, and take the lock before you continue")
}

impl LockHolder {
    /// Takes a lock. Returns false if it is not free and the call does not wait.
    ///
    /// Errors: `Timeout`, `Deadlock`, `NoLeader`, `LimitExceeded`, and those of `check`.
    pub fn acquire(&'static self, call: &Acquisition<'_>) -> Result<bool> {
        self.check_lease();
        (call.check)()?;
        if let Some(uses) = self.claims.borrow_mut().get_mut(&call.name).and_then(|claim| claim.uses.as_mut()) {
            (call.add_use)(uses);
            return Ok(true);
        }
        if self.claims.borrow().len() >= CLAIMS_MAX {
            let message = format!("the sessions of this instance hold or await {CLAIMS_MAX} advisory locks");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("find them in pg_locks"));
        }
        let number = self.next_number.replace(self.next_number.get() + 1);
        let local = LocalClaim { number, uses: None, on_loss: Rc::clone(&call.on_loss) };
        // This replaces a claim of a cancelled statement whose fiber has not run since.
        self.claims.borrow_mut().insert(call.name, local);
        self.renews_until.set(Deadline::after_ms(LINGER_MS));

        let granted = self.request(self.claim(call.name, number), call);
        let mut claims = self.claims.borrow_mut();
        match (claims.get_mut(&call.name).filter(|claim| claim.number == number), &granted) {
            (Some(claim), Ok(true)) => (call.add_use)(claim.uses.insert(LockUses::default())),
            (Some(_), _) => _ = claims.remove(&call.name),
            (None, Ok(true)) => return Err(Error::new(Code::Cancelled, "the request for the lock was withdrawn")),
            (None, _) => {}
        }
        drop(claims);
        if granted.is_err() {
            // This fiber may be cancelled, and could not wait for an answer.
            _ = fiber::spawn("pico_unlock", move || self.send_release(vec![number]));
        }
        granted
    }

    fn claim(&self, name: ClaimName, number: u64) -> Claim {
        let ClaimName { owner, key, is_shared } = name;
        Claim { process: self.process, number, owner, key, is_shared }
    }

    /// Asks the leader until it has decided. There is no yield between its grant and the return.
    fn request(&self, claim: Claim, call: &Acquisition<'_>) -> Result<bool> {
        loop {
            let status = self.attempt(claim, call);
            (call.check)()?;
            match status {
                Ok(Status::Granted) => return Ok(true),
                Ok(Status::Blocked) if !call.waits => return Ok(false),
                Ok(Status::Blocked) => {}
                Ok(Status::Deadlocked) => {
                    metrics::events::DEADLOCKS.increment();
                    let message = "deadlock detected: this session and others were waiting for each other's locks";
                    return Err(
                        Error::new(Code::Deadlock, message).with_hint("take locks in the same order everywhere")
                    );
                }
                Err(error) if !error.code.is_retryable() || error.code == Code::LockNotAvailable => return Err(error),
                Err(_) if has_no_leader() => return Err(no_leader_error()),
                Err(_) => _ = self.renewed.wait(call.deadline.min(Deadline::after_ms(RETRY_MS))),
            }
            if call.deadline.has_passed() || fiber::is_cancelled() {
                let error = Error::new(Code::Timeout, "timed out waiting for an advisory lock");
                return Err(error.with_hint("pg_locks shows who holds it"));
            }
        }
    }

    fn attempt(&self, claim: Claim, call: &Acquisition<'_>) -> Result<Status> {
        let term = Term::current()?;
        let has_lease = || {
            self.check_lease();
            self.term.get() == term.number && self.lease.get().is_some_and(|(renewed_in, _)| renewed_in == term.number)
        };
        if !has_lease() {
            self.renewal_due.wake();
            let until = call.deadline.min(Deadline::after_ms(RENEWAL_MS));
            self.renewed.wait_until(until, "the lease of advisory locks", || has_lease().then_some(()))?;
        }
        let (expiries, wait_ms) = (self.expiries.get(), WAIT_MS.min((call.deadline.left_s() * 1e3).ceil() as u64));
        let request = Request::Acquire { claim, wait_ms: call.waits.then_some(wait_ms) };
        match term.ask(request, Deadline::after_ms(wait_ms + ANSWER_MS))? {
            Response::Status(Some(status)) if has_lease() && self.expiries.get() == expiries => Ok(status),
            Response::Status(_) => Err(no_leader_error()),
            _ => Err(unexpected_response()),
        }
    }

    /// Changes the uses of an owner's locks, or of one of them, and releases those that have none left. Returns whether
    /// anything has changed. If the leader can be reached, the locks are free when this returns.
    pub fn release(&self, owner: Owner, only: Option<(Key, bool)>, change: impl Fn(&mut LockUses)) -> bool {
        let every = ((Key::MIN, false), (Key::MAX, true));
        let (first, last) = only.map_or(every, |lock| (lock, lock));
        let mut has_changed = false;
        let is_unused = |_: &ClaimName, claim: &mut LocalClaim| {
            let Some(uses) = &mut claim.uses else { return false };
            let before = *uses;
            change(uses);
            has_changed |= *uses != before;
            *uses == LockUses::default()
        };
        let name = |(key, is_shared): (Key, bool)| ClaimName { owner, key, is_shared };
        let names = name(first)..=name(last);
        let numbers: Vec<u64> =
            self.claims.borrow_mut().extract_if(names, is_unused).map(|(_, it)| it.number).collect();
        if !numbers.is_empty() {
            self.send_release(numbers);
        }
        has_changed
    }

    /// Asks the leader to release claims. If that fails, the next renewal releases them.
    fn send_release(&self, numbers: Vec<u64>) {
        self.renews_until.set(Deadline::after_ms(LINGER_MS));
        let request = Request::Release { process: self.process, numbers };
        if Term::current().and_then(|term| term.ask(request, Deadline::after_ms(ANSWER_MS))).is_err() {
            self.renewal_due.wake();
        }
    }

    /// Lists the claims for the leader of a term, and stops trusting earlier leaders.
    pub fn report_claims_to(&self, term: u64) -> Claims {
        self.check_lease();
        self.term.set(self.term.get().max(term));
        let mut report = Claims { process: self.process, next_number: self.next_number.get(), ..Claims::default() };
        for (name, claim) in self.claims.borrow().iter() {
            match claim.uses {
                Some(_) => report.held.push(self.claim(*name, claim.number)),
                None => report.requested.push(claim.number),
            }
        }
        report
    }

    /// Ends the owners of all locks if the lease has expired. Does not yield.
    #[inline]
    pub fn check_lease(&self) {
        if self.lease.get().is_some_and(|(_, end_ns)| end_ns <= clock::since_boot_ns()) {
            self.lease.set(None);
            self.expiries.update(|count| count + 1);
            self.lose(&|_| true);
        }
    }

    #[cold]
    fn lose(&self, is_lost: &dyn Fn(u64) -> bool) {
        let is_held_and_lost = |_: &ClaimName, claim: &mut LocalClaim| claim.uses.is_some() && is_lost(claim.number);
        let lost: Vec<_> = self.claims.borrow_mut().extract_if(.., is_held_and_lost).collect();
        if !lost.is_empty() {
            log::warn!("advisory locks: {} are lost for lack of a Raft leader; ending their sessions", lost.len());
        }
        lost.into_iter().for_each(|(_, claim)| (claim.on_loss)(lost_error()));
    }

    /// The body of the fiber that renews the lease while it is needed.
    fn keep_lease(&self) {
        let mut next = Deadline::NEVER;
        while !fiber::is_cancelled() {
            self.renewal_due.wait_until(next);
            next = if self.claims.borrow().is_empty() && self.renews_until.get().has_passed() {
                // The next claim finds no lease, and wakes this fiber.
                self.lease.set(None);
                Deadline::NEVER
            } else {
                Deadline::after_ms(if self.renew().is_ok() { RENEWAL_MS } else { RETRY_MS })
            };
            self.check_lease();
        }
    }

    fn renew(&self) -> Result<()> {
        let term = Term::current()?;
        let (sent_ns, claims) = (clock::since_boot_ns(), self.report_claims_to(term.number));
        let left_ns = self.lease.get().map_or(u64::MAX, |(_, end_ns)| end_ns.saturating_sub(sent_ns));
        let timeout = Duration::from_nanos(left_ns).min(Duration::from_millis(ANSWER_MS));
        let answer = term.ask(Request::Renew(claims), Deadline::after(timeout));
        // An answer that comes after the end of the lease does not bring back its locks.
        self.check_lease();
        match answer? {
            Response::Renewed(lost) if self.term.get() == term.number => {
                self.lose(&|number| lost.contains(&number));
                self.lease.set(Some((term.number, sent_ns + HOLDER_LEASE_NS)));
                self.renewed.notify_all();
                Ok(())
            }
            _ => Err(no_leader_error()),
        }
    }
}
