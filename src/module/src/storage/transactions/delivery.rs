//! The home's duty after a commit: it tells every participant until each has applied its rows durably, and only then
//! deletes the decision.

use super::{ROWS_PER_SLICE, Transactions, messages, records};
use crate::host::{Deadline, failpoint, fiber};
use crate::replication::acks;
use model::{Code, Result, TransactionId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use transactions::protocol::Request;
use transactions::record::Decision;

/// How long one attempt waits for the participants. A large transaction goes on applying after that.
const ATTEMPT_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct Deliveries {
    /// The decisions that some participants have not applied; None while a fiber is telling them.
    pending: RefCell<BTreeMap<TransactionId, Option<Decision>>>,
    /// The decisions that can be deleted. They are collected, to share one write of the log.
    delivered: RefCell<Vec<TransactionId>>,
}

impl Deliveries {
    pub fn is_empty(&self) -> bool {
        self.pending.borrow().is_empty() && self.delivered.borrow().is_empty()
    }

    pub fn reset(&self, decisions: BTreeMap<TransactionId, Decision>) {
        self.pending.replace(decisions.into_iter().map(|(id, decision)| (id, Some(decision))).collect());
        self.delivered.take();
    }
}

impl Transactions {
    /// Starts one attempt to deliver a decision.
    pub(super) fn deliver(&'static self, id: TransactionId, decision: Decision) {
        self.resume_maintenance();
        let (epoch, unsent) = (self.epoch.get(), decision.clone());
        self.deliveries.pending.borrow_mut().insert(id, None);
        let spawned = fiber::spawn("pico_finish", move || {
            let mut decision = decision;
            let sent = send_finish(id, &mut decision);
            if self.epoch.get() != epoch {
                return;
            }
            if sent.is_err() || !decision.participants.is_empty() {
                self.deliveries.pending.borrow_mut().insert(id, Some(decision));
                return;
            }
            failpoint::trigger("home.delivered");
            self.deliveries.pending.borrow_mut().remove(&id);
            self.deliveries.delivered.borrow_mut().push(id);
        });
        if spawned.is_err() {
            self.deliveries.pending.borrow_mut().insert(id, Some(unsent));
        }
    }

    /// Repeats the deliveries that have failed, and deletes the decisions that are delivered.
    pub(super) fn continue_deliveries(&'static self) -> Result<()> {
        let take = |(id, decision): (&TransactionId, &mut Option<Decision>)| Some((*id, decision.take()?));
        let due: Vec<_> = self.deliveries.pending.borrow_mut().iter_mut().filter_map(take).collect();
        due.into_iter().for_each(|(id, decision)| self.deliver(id, decision));
        let delivered = self.deliveries.delivered.borrow().clone();
        for ids in delivered.chunks(ROWS_PER_SLICE.get()) {
            records::delete_decisions(ids)?;
            let mut left = self.deliveries.delivered.borrow_mut();
            if left.starts_with(ids) {
                left.drain(..ids.len());
            }
            self.changed.notify_all();
        }
        Ok(())
    }
}

/// Tells the participants, and removes from the decision those that are done.
fn send_finish(id: TransactionId, decision: &mut Decision) -> Result<()> {
    // Nobody may act on a decision that a failover could lose.
    acks::await_visible_rows_replicated().and_then(|()| acks::await_in_sync())?;
    let (mut asked, mut requests, mut left) = (Vec::new(), Vec::new(), Vec::new());
    for replicaset in &decision.participants {
        match messages::master_of(replicaset) {
            Ok(master) => {
                asked.push(replicaset.clone());
                requests.push((master, Request::Finish { id, at: decision.at }));
            }
            // It was expelled, which it could only be without rows.
            Err(error) if error.code != Code::NoMaster || !super::recovery::has_members(replicaset) => {}
            Err(_) => left.push(replicaset.clone()),
        }
    }
    let answers = messages::ask_all(requests, Deadline::after_ms(ATTEMPT_MS))?;
    left.extend(asked.into_iter().zip(answers).filter(|(_, answer)| answer.is_err()).map(|(replicaset, _)| replicaset));
    decision.participants = left;
    Ok(())
}
