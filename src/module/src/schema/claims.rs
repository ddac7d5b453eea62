//! Keeps concurrent work on Tarantool's schema apart. The build of a change *claims* its spaces: other builds wait
//! for those, and the reconciler passes over them.

use super::{reconciler, stale_spaces};
use crate::host::{Deadline, guard};
use crate::node::Node;
use crate::storage::table_locks::is_unsettled;
use catalog::SchemaChangeId;
use model::{Result, TableId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the change in a claim of the reconciler itself.
pub(super) const NO_CHANGE: SchemaChangeId = 0;

struct Claim {
    change: SchemaChangeId,
    /// False while the reconciler may work on the space.
    is_active: bool,
}

tx_local! {
    static CLAIMS: RefCell<BTreeMap<TableId, Claim>> = const { RefCell::new(BTreeMap::new()) };
}

pub(super) fn is_claimed(space: TableId) -> bool {
    CLAIMS.with_borrow(|claims| claims.contains_key(&space))
}

/// Runs the work of a change when nothing else works on its spaces.
pub(super) fn with_claim(
    node: &Node,
    change: SchemaChangeId,
    spaces: &BTreeSet<TableId>,
    deadline: Deadline,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let are_free = || !spaces.iter().copied().any(is_claimed);
    node.schema_work.run_shared(deadline, are_free, || {
        CLAIMS.with_borrow_mut(|all| all.extend(spaces.iter().map(|id| (*id, Claim { change, is_active: false }))));
        let result = activate(node, change).and_then(|()| guard::catch_panic(work));
        CLAIMS.with_borrow_mut(|claims| claims.retain(|space, _| !spaces.contains(space)));
        stale_spaces::mark(spaces.iter().copied());
        // The reconciler has left the provisional indexes of these spaces. It retries its own failures after a pause.
        if change != NO_CHANGE {
            reconciler::on_catalog_change();
        }
        result
    })
}

/// Lets the reconciler work on the spaces that a change has claimed, while `wait` runs.
pub(super) fn suspended(node: &Node, change: SchemaChangeId, wait: impl FnOnce() -> Result<()>) -> Result<()> {
    set_active(change, false);
    wait().and_then(|()| activate(node, change))
}

/// Waits for a running pass of the reconciler, which does not know the claim.
fn activate(node: &Node, change: SchemaChangeId) -> Result<()> {
    node.reconciliation.run(Deadline::NEVER, || {
        set_active(change, true);
        Ok(())
    })
}

fn set_active(change: SchemaChangeId, is_active: bool) {
    CLAIMS.with_borrow_mut(|all| {
        all.values_mut().filter(|it| it.change == change).for_each(|it| it.is_active = is_active)
    });
}

/// The spaces that builds work on; None if the reconciler is needed for one of them, and so must wait.
pub(super) fn spaces_to_skip(node: &Node) -> Option<BTreeSet<TableId>> {
    let (state, is_same_term) = (node.state(), node.master_term() == Some(node.status.reconciled.get().0));
    let can_skip =
        |space, claim: &Claim| is_same_term && state.schema.pending.has(claim.change) && !is_unsettled(space);
    CLAIMS.with_borrow(|claims| {
        let active = claims.iter().filter(|(_, claim)| claim.is_active);
        active.map(|(space, claim)| can_skip(*space, claim).then_some(*space)).collect()
    })
}
