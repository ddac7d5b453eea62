//! The transactions that this instance coordinates, as participants and operators ask about them.

use super::Transaction;
use crate::host::{clock, fiber};
use crate::node;
use catalog::op::FORMAT_12;
use model::{Code, Error, Result, TransactionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use transactions::protocol::{Request, Response, TransactionInfo};

/// The number of transactions, oldest first, that are listed with their statements.
const STATEMENTS_MAX: usize = 1_000;
const STATEMENTS_PER_YIELD: usize = 32;

tx_local! {
    static LAST: Cell<u64> = const { Cell::new(0) };
    static REGISTERED: RefCell<BTreeMap<TransactionId, Weak<Transaction>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Returns an id that no earlier process of this instance has used: the high bits are its incarnation.
pub fn next_id() -> Result<TransactionId> {
    const COUNTER_BITS: u32 = 44;
    let node = node::get()?;
    // A restored backup can repeat an incarnation, so the counter does not start at the same number each time.
    let first = || (clock::wall_us().cast_unsigned() / 1_000) % (1 << (COUNTER_BITS - 1));
    LAST.set(if LAST.get() == 0 { first() } else { LAST.get() } + 1);
    let number = (node.status.incarnation.get() << COUNTER_BITS) | (LAST.get() % (1 << COUNTER_BITS));
    Ok(TransactionId { coordinator: node.me.raft_id, number })
}

pub(super) fn register(transaction: &Rc<Transaction>) {
    let id = transaction.current_id();
    REGISTERED.with_borrow_mut(|all| _ = all.entry(id).or_insert_with(|| Rc::downgrade(transaction)));
}

pub(super) fn unregister(id: TransactionId) {
    REGISTERED.with_borrow_mut(|all| all.remove(&id));
}

pub(super) fn find(id: TransactionId) -> Option<Rc<Transaction>> {
    REGISTERED.with_borrow(|all| all.get(&id)?.upgrade())
}

fn find_running(id: TransactionId) -> Option<Rc<Transaction>> {
    find(id).filter(|transaction| !transaction.is_ended.get())
}

/// The transactions that have not ended. That of a short query by itself is not among them.
pub(super) fn running() -> Vec<Rc<Transaction>> {
    let all: Vec<Rc<Transaction>> = REGISTERED.with_borrow(|all| all.values().filter_map(Weak::upgrade).collect());
    all.into_iter().filter(|transaction| !transaction.is_ended.get()).collect()
}

/// The age in seconds of each open transaction.
pub fn open_ages_s() -> Vec<f64> {
    let (open, now_us) = (running().into_iter().filter(|it| it.is_open.get()), clock::wall_us());
    open.map(|transaction| (now_us - transaction.started_us).max(0) as f64 / 1e6).collect()
}

/// Handles the requests to a coordinator; see `messages::CoordinatorHandler`.
pub fn handle(request: Request) -> Result<Result<Response>, Box<Request>> {
    Ok(match request {
        Request::AreOpen(ids) => Ok(Response::Open(ids.into_iter().filter(|id| find_running(*id).is_some()).collect())),
        Request::Transactions => list().and_then(with_statements).map(Response::Transactions),
        Request::Cancel { id, user } => {
            let transaction = find_running(id).filter(|transaction| user.is_none_or(|user| user == transaction.user));
            let cancelled = transaction.filter(|transaction| !transaction.is_committing()).map(|transaction| {
                transaction.abandon(Error::new(Code::Cancelled, "the transaction was cancelled and rolled back"));
                id
            });
            Ok(Response::Open(cancelled.into_iter().collect()))
        }
        request => return Err(Box::new(request)),
    })
}

fn list() -> Result<Vec<TransactionInfo>> {
    let coordinator = &node::get()?.me.name;
    // A query outside a transaction is listed in `_pico_query` instead.
    let is_listed = |it: &&Rc<Transaction>| it.is_open.get() || it.members.borrow().values().any(|it| it.needs_release);
    let describe = |transaction: &Rc<Transaction>| TransactionInfo {
        id: transaction.current_id(),
        coordinator: coordinator.clone(),
        user: transaction.user,
        isolation: transaction.isolation.get(),
        state: transaction.state.get().into(),
        started_us: transaction.started_us,
        statement: None,
    };
    Ok(running().iter().filter(is_listed).map(describe).collect())
}

fn with_statements(mut listed: Vec<TransactionInfo>) -> Result<Vec<TransactionInfo>> {
    if node::get()?.state().format < FORMAT_12 {
        return Ok(listed);
    }
    for (count, info) in (1..=STATEMENTS_MAX).zip(&mut listed) {
        let last = find(info.id).and_then(|transaction| transaction.last_statement.borrow().clone());
        info.statement = last.map(|last| last.describe());
        if count % STATEMENTS_PER_YIELD == 0 {
            fiber::sleep_zero();
        }
    }
    Ok(listed)
}
