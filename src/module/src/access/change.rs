//! Runs a change of users, roles or privileges. It returns only after the change is committed, applied by every
//! instance that may still authorize requests and, if it affects logins, written to Tarantool's users.

use crate::access::{latest, logins};
use crate::host::{Call, Deadline, failpoint};
use crate::node::schema_change::{self, ClusterWait, wait_applied};
use crate::node::{self, Node, propose};
use catalog::Op;
use catalog::op::FORMAT_7;
use model::{AccessChange, Result, RoleId};

pub const ACCESS_APPLIED_RPC: &str = "picodata.peer.access_applied";

/// Runs a change on behalf of the role `by`. Returns when every instance that may authorize requests has applied it.
///
/// Errors: the catalog's rejections; `NotReady` while an instance runs a build that does not support the change;
/// `Unknown` when the change is committed but the deadline passed before all instances had it.
pub fn propose_and_wait(change: AccessChange, by: RoleId, deadline: Deadline) -> Result<()> {
    let node = node::get()?;
    check(&change, &node.state())?;
    let is_about_logins = change.affects_logins();
    if node.state().is_incomplete_revoke(by, &change) {
        propose::await_format(node, FORMAT_7, deadline)?;
    }
    let answer = node.propose(Op::ChangeAccess { change, by }, deadline)?;
    failpoint::trigger("access.proposed");
    await_applied(node, answer.index, is_about_logins, deadline)
}

/// Makes the checks of a change that the catalog leaves to its proposer.
pub fn check(change: &AccessChange, state: &catalog::State) -> Result<()> {
    node::names::check_access_change(change)?;
    if change.affects_logins() { logins::check_user_limit(change, state) } else { Ok(()) }
}

/// Waits until every instance that may authorize requests has applied a log entry.
pub fn await_applied(node: &'static Node, index: u64, is_about_logins: bool, deadline: Deadline) -> Result<()> {
    let everywhere = ClusterWait {
        rpc: if is_about_logins { ACCESS_APPLIED_RPC } else { schema_change::CATCH_UP_RPC },
        what: "the change of privileges",
        includes: latest::may_still_authorize_requests,
        local: if is_about_logins { applied_with_logins } else { wait_applied },
    };
    schema_change::wait_everywhere(node, &everywhere, index, deadline)
}

/// Waits until this instance has applied a log entry, and Tarantool's users match the catalog.
fn applied_with_logins(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    wait_applied(node, index, deadline)?;
    logins::await_synced(node, deadline)
}

/// `picodata.peer.access_applied(index, seconds)`
pub fn serve_access_applied(call: &mut Call<'_>) -> Result<()> {
    schema_change::serve_wait(call, applied_with_logins)
}
