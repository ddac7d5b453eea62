//! Finds the spaces that may differ from the catalog, so that a master need not compare all after each change.

use catalog::State;
use foldhash::HashMap;
use model::TableId;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// No table has this version, so its space is compared in the next pass.
const UNKNOWN: u64 = 0;

tx_local! {
    /// The version of the committed table that each space was last found to match.
    static MATCHED: RefCell<HashMap<TableId, u64>> = RefCell::default();
}

/// Records spaces that may exist and differ from their committed tables.
pub(super) fn mark(ids: impl IntoIterator<Item = TableId>) {
    MATCHED.with_borrow_mut(|matched| matched.extend(ids.into_iter().map(|id| (id, UNKNOWN))));
}

/// The spaces of the tables that were created, changed or dropped since `confirm`, and the marked ones.
pub(super) fn find(state: &State) -> BTreeSet<TableId> {
    mark(state.uncommitted_spaces());
    MATCHED.with_borrow(|matched| {
        let mut unseen = matched.clone();
        let changed = state.all_tables().filter(|table| unseen.remove(&table.id) != Some(table.version));
        let changed: Vec<_> = changed.map(|table| table.id).collect();
        unseen.into_keys().chain(changed).collect()
    })
}

/// Records that these spaces match a state.
pub(super) fn confirm(state: &State, ids: &BTreeSet<TableId>) {
    MATCHED.with_borrow_mut(|matched| {
        ids.iter().for_each(|id| _ = matched.remove(id));
        matched
            .extend(state.all_tables().filter(|table| ids.contains(&table.id)).map(|table| (table.id, table.version)));
    });
    mark(state.uncommitted_spaces());
}
