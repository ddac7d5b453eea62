//! Finds the spaces that may differ from the catalog, so that a master need not compare all after each change.

use catalog::State;
use model::TableId;
use std::cell::RefCell;
use std::collections::BTreeSet;

tx_local! {
    static STALE: RefCell<BTreeSet<TableId>> = RefCell::default();
    /// The state up to which changed tables have been marked.
    static SEEN: RefCell<State> = RefCell::default();
}

/// Records spaces that may exist and differ from their committed tables.
pub(super) fn mark(ids: impl IntoIterator<Item = TableId>) {
    STALE.with_borrow_mut(|stale| stale.extend(ids));
}

/// The spaces of the tables that were created, changed or dropped since `confirm`, and the marked ones.
pub(super) fn find(state: &State) -> BTreeSet<TableId> {
    mark(state.uncommitted_spaces());
    mark(state.tables_changed_since(&SEEN.replace(state.clone())));
    STALE.with_borrow(Clone::clone)
}

/// Records that these spaces match the state of the last `find`.
pub(super) fn confirm(state: &State, ids: &BTreeSet<TableId>) {
    STALE.with_borrow_mut(|stale| stale.retain(|id| !ids.contains(id)));
    mark(state.uncommitted_spaces());
}
