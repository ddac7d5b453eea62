//! What keeps rows from moving, for the log and `picodata.status()`.

use catalog::{MoveId, State};
use model::Error;
use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Move(MoveId),
    Relocation,
}

thread_local! {
    static TROUBLES: RefCell<BTreeMap<Subject, String>> = RefCell::default();
}

/// Notes that something does not go on.
pub fn note(subject: Subject, error: &Error) {
    let text = error.to_string();
    if TROUBLES.with_borrow_mut(|troubles| troubles.insert(subject, text.clone())).as_ref() != Some(&text) {
        match subject {
            Subject::Move(id) => log::warn!("move {id} does not go on: {text}"),
            Subject::Relocation => log::warn!("the relocation does not go on: {text}"),
        }
    }
}

/// Notes that it goes on.
pub fn clear(subject: Subject) {
    TROUBLES.with_borrow_mut(|troubles| troubles.remove(&subject));
}

/// Forgets what is over.
pub fn forget(state: &State) {
    TROUBLES.with_borrow_mut(|troubles| {
        troubles.retain(|subject, _| match subject {
            Subject::Move(id) => state.placement.moves.contains_key(id),
            Subject::Relocation => state.placement.relocation.is_some(),
        });
    });
}

/// What keeps a move from going on, as far as it is known here: the masters of both sides know.
pub fn of(id: MoveId) -> Option<String> {
    TROUBLES.with_borrow(|troubles| troubles.get(&Subject::Move(id)).cloned())
}

pub fn any() -> Option<String> {
    TROUBLES.with_borrow(|troubles| troubles.values().next().cloned())
}
