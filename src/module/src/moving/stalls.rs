//! Records the errors that block moves and relocations, for the log and `picodata.status()`.

use catalog::{MoveId, State};
use model::Error;
use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StalledOperation {
    Move(MoveId),
    Relocation,
}

tx_local! {
    static STALLS: RefCell<BTreeMap<StalledOperation, String>> = RefCell::default();
}

/// Records the error that blocks a move or the relocation, and logs it if it is new.
pub fn record(subject: StalledOperation, error: &Error) {
    let text = error.to_string();
    if STALLS.with_borrow_mut(|stalls| stalls.insert(subject, text.clone())).as_ref() != Some(&text) {
        match subject {
            StalledOperation::Move(id) => log::warn!("move {id} is stalled: {text}"),
            StalledOperation::Relocation => log::warn!("the relocation is stalled: {text}"),
        }
    }
}

/// Clears the recorded error after progress was made.
pub fn clear(subject: StalledOperation) {
    STALLS.with_borrow_mut(|stalls| stalls.remove(&subject));
}

/// Drops the errors of moves and relocations that have ended.
pub fn remove_finished(state: &State) {
    STALLS.with_borrow_mut(|stalls| {
        stalls.retain(|subject, _| match subject {
            StalledOperation::Move(id) => state.placement.moves.contains_key(id),
            StalledOperation::Relocation => state.placement.relocation.is_some(),
        });
    });
}

/// The error that blocks a move. Only the masters of its two sides know it.
pub fn reason(id: MoveId) -> Option<String> {
    STALLS.with_borrow(|stalls| stalls.get(&StalledOperation::Move(id)).cloned())
}

pub fn first_reason() -> Option<String> {
    STALLS.with_borrow(|stalls| stalls.values().next().cloned())
}
