//! A transaction's record in the catalog, which has its table locks and its draft (`catalog::transactions`).
//!
//! A proposal may fail, or arrive after its transaction has ended. So a fiber releases every record of this instance
//! that no transaction or session claims.

use super::{StatementScope, Transaction, registry};
use crate::host::{Deadline, WorkSignal, fiber};
use crate::local::disk_full;
use crate::node::{self, Node, propose, schema_change};
use catalog::op::FORMAT_WITH_DRAFTS;
use catalog::transactions::{Action, TransactionOp, lost_error};
use catalog::{Op, State};
use governor::instance::OwnRecords;
use model::{Code, Error, Result, TransactionId};
use postgres::session::ClientSession;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long the end of a transaction waits for its release, before it leaves that to the fiber.
const RELEASE_MS: u64 = 2_000;
/// How long ROLLBACK TO may take. After it the whole transaction is lost.
const ROLLBACK_MS: u64 = 30_000;
const RETRY_MS: u64 = 200;

#[derive(Clone)]
pub(super) struct CatalogRecord {
    id: TransactionId,
    client: Arc<ClientSession>,
    /// The last command that has proposed anything.
    last_command: u32,
}

tx_local! {
    static SIGNAL: Cell<Option<&'static WorkSignal>> = const { Cell::new(None) };
    static KNOWN: RefCell<OwnRecords> = RefCell::default();
    /// The records that outlast their transactions, by the pids of their sessions: see `keep_table_locks`.
    static KEPT: RefCell<BTreeMap<i32, TransactionId>> = const { RefCell::new(BTreeMap::new()) };
}

/// Starts the fiber that releases unclaimed records.
pub fn start(node: &'static Node) -> Result<()> {
    let signal: &'static WorkSignal = Box::leak(Box::new(WorkSignal::new()?));
    SIGNAL.set(Some(signal));
    let is_claimed = |id| is_kept(id) || registry::find(id).is_some_and(|it| it.catalog_record.borrow().is_some());
    let sweep = move || {
        while !fiber::is_cancelled() {
            signal.wait();
            let known = KNOWN.with_borrow(Clone::clone);
            let mut unclaimed = known.iter().filter(|id| !is_claimed(*id));
            if unclaimed.try_for_each(|id| propose_release(node, id)).is_err() {
                signal.retry_after_ms(RETRY_MS);
            }
        }
    };
    fiber::spawn("pico_table_locks", sweep).map(drop)
}

/// Fails the transactions that have lost their records. It must be called before statements see the new catalog.
pub fn on_catalog_change(node: &Node, state: &State) {
    let own = OwnRecords::of(state, node.me.raft_id);
    let before = KNOWN.replace(own.clone());
    for transaction in before.missing_from(&own).filter_map(registry::find) {
        if transaction.owns_catalog_record() && !transaction.is_ending_early.get() {
            transaction.abandon_soon(lost_error());
        }
    }
    SIGNAL.get().filter(|_| own.missing_from(&before).next().is_some()).inspect(|signal| signal.wake());
}

fn is_kept(id: TransactionId) -> bool {
    KEPT.with_borrow(|kept| kept.values().any(|other| *other == id))
}

fn propose_release(node: &Node, id: TransactionId) -> Result<()> {
    let op = TransactionOp { id, begins: None, command: 0, action: Action::Release };
    node.propose(Op::Transaction(op), Deadline::after_ms(RELEASE_MS)).map(drop)
}

fn release(id: TransactionId) {
    if KNOWN.with_borrow(|known| known.contains(id)) && node::get().and_then(|it| propose_release(it, id)).is_err() {
        SIGNAL.get().inspect(|signal| signal.wake());
    }
}

/// Releases the locks of `keep_table_locks`. Yields if there are any.
pub fn release_kept(pid: i32) {
    KEPT.with_borrow_mut(|kept| kept.remove(&pid)).into_iter().for_each(release);
}

/// Like `release_kept`, but does not wait.
pub fn release_kept_soon(pid: i32) {
    KEPT.with_borrow_mut(|kept| kept.remove(&pid)).and(SIGNAL.get()).inspect(|signal| signal.wake());
}

/// Lets a transaction's locks outlast the commit before a schema change. The session's next transactions adopt them,
/// until `release_kept`. Returns whether that has added any.
pub fn keep_table_locks(id: TransactionId) -> bool {
    registry::running().iter().any(|transaction| transaction.id == id && transaction.keep_table_locks())
}

impl Transaction {
    fn keep_table_locks(&self) -> bool {
        let record = self.catalog_record.borrow().clone().filter(|_| !self.has_draft());
        record.is_some_and(|it| KEPT.with_borrow_mut(|kept| kept.insert(it.client.identity.pid, it.id)).is_none())
    }

    /// Whether it has a record that ends with it, so that the Raft log decides its commit.
    pub(super) fn owns_catalog_record(&self) -> bool {
        self.catalog_record.borrow().as_ref().is_some_and(|record| !is_kept(record.id) || self.has_draft())
    }

    /// The id of its locks in the catalog, if it may have any.
    pub fn lock_holder(&self) -> Option<TransactionId> {
        self.catalog_record.borrow().as_ref().map(|record| record.id)
    }

    /// Whether it has uncommitted schema changes.
    pub fn has_draft(&self) -> bool {
        self.lock_holder().is_some_and(|id| node::get().is_ok_and(|it| it.state().transactions.draft_of(id).is_some()))
    }

    pub(super) fn catalog_op(&self, action: Action) -> Op {
        let (id, session) = (self.current_id(), self.session.get().filter(|_| self.lost.borrow().is_none()));
        Op::Transaction(KNOWN.with_borrow(|known| known.op(id, session, self.next_command(), action)))
    }

    /// Undoes the locks and schema changes from a command on; 0 ends the record.
    pub(super) fn roll_back_catalog_record(&self, command: u32) -> Result<()> {
        let Some(record) = self.catalog_record.borrow().clone().filter(|it| it.last_command >= command) else {
            return Ok(());
        };
        let (node, had_draft) = (node::get()?, self.has_draft());
        if command == 0 {
            self.catalog_record.take();
            record.client.draft().take_if(|id| *id == record.id);
            // Only the locks of a transaction can be kept.
            if had_draft || node.state().transactions.find(record.id).is_none() && self.may_have_committed.get() {
                KEPT.with_borrow_mut(|kept| kept.retain(|_, id| *id != record.id));
            }
            if !is_kept(record.id) {
                release(record.id);
            }
            return Ok(());
        }
        let (before, deadline) = (node.state().spaces_version(), Deadline::after_ms(ROLLBACK_MS));
        // Each attempt has a new command, so that the catalog refuses an earlier one that arrives after later steps.
        let entry = || catalog::Entry::new(self.catalog_op(Action::RollBack { to: command }));
        while let Err(error) = propose::propose(node, &entry(), deadline, deadline) {
            if error.code != Code::Unknown || deadline.has_passed() {
                return Err(error);
            }
        }
        self.catalog_record.borrow_mut().iter_mut().for_each(|record| record.last_command = command - 1);
        if had_draft && node.state().spaces_version() != before {
            schema_change::await_definitions(node, deadline)
        } else {
            Ok(())
        }
    }
}

impl StatementScope {
    /// Proposes an operation on the transaction's record, and returns its log index.
    ///
    /// Errors: the catalog's rejections. After any error the statement must be rolled back, unless it is a rejection.
    pub(super) fn propose_action(
        &self,
        client: &Arc<ClientSession>,
        action: Action,
        deadline: Deadline,
    ) -> Result<u64> {
        let (node, transaction) = (node::get()?, &self.transaction);
        propose::await_format(node, FORMAT_WITH_DRAFTS, deadline)?;
        self.check()?;
        if disk_full::is_failing() {
            return Err(disk_full::error());
        }
        registry::register(transaction);
        let (id, op) = (transaction.current_id(), transaction.catalog_op(action));
        let record = CatalogRecord { id, client: Arc::clone(client), last_command: transaction.command.get() };
        let earlier = transaction.catalog_record.replace(Some(record));
        transaction.weak_locks.set_holder(id);
        *client.draft() = Some(id);
        let index = node.propose(op, deadline).map(|result| result.index).map_err(|error| {
            // Nothing was logged, so the transaction need not end through the log either.
            if earlier.is_none() && matches!(error.code, Code::Storage | Code::NoLeader) {
                transaction.catalog_record.take();
            }
            self.fail_if_unknown(error)
        })?;
        if let Err(error) = KNOWN.with_borrow(|known| known.confirm(id)) {
            // The record may also have ended with its statement, while this fiber waited.
            self.check()?;
            transaction.abandon_soon(error.clone());
            return Err(self.fail(error));
        }
        Ok(index)
    }

    /// The rollback of the statement settles an unknown outcome.
    pub(super) fn fail_if_unknown(&self, error: Error) -> Error {
        if error.code == Code::Unknown {
            self.fail(Error::new(Code::Conflict, error.message).with_hint("run the transaction again"))
        } else {
            error
        }
    }

    /// Makes the transaction that of a session, and gives it the locks that the session has kept.
    ///
    /// Errors: `Conflict` if they are lost.
    pub fn join_session(&self, client: &Arc<ClientSession>, deadline: Deadline) -> Result<()> {
        let (pid, id) = (client.identity.pid, self.transaction.current_id());
        self.transaction.session.set(Some(pid));
        if let Some(from) = KEPT.with_borrow(|kept| kept.get(&pid).copied()).filter(|from| *from != id) {
            self.propose_action(client, Action::Adopt { from }, deadline)?;
            // The session may have been closed meanwhile.
            KEPT.with_borrow_mut(|kept| kept.get_mut(&pid).map(|kept| *kept = id));
            // Masters must know whose writes to admit.
            self.open(deadline)?;
            schema_change::await_catalog(node::get()?, deadline)?;
        }
        Ok(())
    }

    /// Runs work that commits the transaction and gives it a new id, and carries its locks over.
    pub(super) fn keeping_table_locks(&self, deadline: Deadline, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let Some(CatalogRecord { client, .. }) = self.transaction.catalog_record.borrow().clone() else {
            return work();
        };
        let is_added = self.transaction.keep_table_locks();
        let result = work().and_then(|()| self.transaction.roll_back_catalog_record(0));
        let result = result.and_then(|()| self.join_session(&client, deadline));
        if is_added {
            release_kept_soon(client.identity.pid);
        }
        result
    }
}
