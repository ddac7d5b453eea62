//! Breaks deadlocks. A master on which a transaction has waited for a while collects the waits of all masters, and
//! fails the youngest transaction of each cycle.

use super::{Transactions, messages};
use crate::host::{Deadline, fiber};
use crate::node;
use model::{Code, Error, Result};
use transactions::deadlock::{Wait, choose_victims, persistent_waits};
use transactions::protocol::{Request, Response};

/// The age at which a wait is first checked.
pub(super) const FIRST_CHECK_MS: u64 = 100;
/// The pause before it is checked again. A new cycle has a new wait, so this only covers lost messages.
const NEXT_CHECK_MS: u64 = 1_000;
/// How long a master may take to list its waits.
const ANSWER_MS: u64 = 250;

pub fn deadlock_error() -> Error {
    Error::new(Code::Deadlock, "deadlock detected: this transaction and others were waiting for each other's locks")
        .with_hint("run the transaction again; to avoid deadlocks, lock rows in the same order everywhere")
}

impl Transactions {
    pub(super) fn list_waits(&self) -> Result<Vec<Wait>> {
        let (participants, instance) = (self.participants.borrow(), &node::get()?.me.name);
        let describe = |(id, number)| {
            let participant = participants.find(id)?;
            let (name, mode) = participant.waiting.as_ref()?;
            let lock = participants.locks.get(name)?;
            let blockers = lock.nearest_blockers(id, *mode);
            Some(Wait { waiter: id, started_us: participant.started_us, instance: instance.clone(), number, blockers })
        };
        Ok(self
            .waits
            .by_transaction
            .borrow()
            .iter()
            .map(|(id, wait)| (*id, wait.number))
            .filter_map(describe)
            .collect())
    }

    /// The body of the detector's fiber.
    pub(super) fn detect_deadlocks(&self) {
        while !fiber::is_cancelled() {
            let waits = &self.waits.by_transaction;
            let next = waits.borrow().values().map(|wait| wait.check_at.get()).fold(Deadline::NEVER, Deadline::min);
            if next == Deadline::NEVER {
                self.waits.begun.wait();
                continue;
            }
            // A wait that begins meanwhile is due no sooner than this pause ends.
            fiber::sleep(next.min(Deadline::after_ms(FIRST_CHECK_MS)).left_s().max(0.01));
            let waits: Vec<_> = waits.borrow().values().filter(|it| it.check_at.get().has_passed()).cloned().collect();
            waits.iter().for_each(|wait| wait.check_at.set(Deadline::after_ms(NEXT_CHECK_MS)));
            if !waits.is_empty()
                && let Err(error) = break_cycles()
            {
                log::warn!("transactions: cannot look for deadlocks: {error}");
            }
        }
    }
}

/// Lists the waits for rows on the masters that answer.
pub fn collect_waits() -> Result<Vec<Wait>> {
    let requests = messages::masters()?.into_iter().map(|master| (master, Request::Waits)).collect();
    let answers = messages::ask_all(requests, Deadline::after_ms(ANSWER_MS))?.into_iter();
    Ok(answers.flat_map(|answer| if let Ok(Response::Waits(waits)) = answer { waits } else { Vec::new() }).collect())
}

fn break_cycles() -> Result<()> {
    let earlier = collect_waits()?;
    if choose_victims(&earlier).is_empty() {
        return Ok(());
    }
    let waits = persistent_waits(&earlier, collect_waits()?);
    let fail = |wait: &Wait| (wait.instance.clone(), Request::FailWait { id: wait.waiter, number: wait.number });
    messages::ask_all(choose_victims(&waits).into_iter().map(fail).collect(), Deadline::after_ms(ANSWER_MS)).map(drop)
}
