//! Runs a change of users, roles or privileges. It returns only after the change is committed, applied by every
//! instance that may still authorize requests and, if it affects logins, written to Tarantool's users.

use crate::access::{latest, logins};
use crate::host::{Call, Deadline, failpoint};
use crate::node::schema_change::{self, Everywhere, applied};
use crate::node::{self, Node, propose};
use catalog::Op;
use catalog::op::FORMAT_7;
use model::{AccessChange, Result, RoleId};

pub const DOOR: &str = "picodata.peer.access_applied";

/// Runs a change on behalf of the role `by`. Returns when every instance that may authorize requests has applied it.
///
/// Errors: the catalog's rejections; `NotReady` while an instance runs a build that does not support the change;
/// `Unknown` when the change is committed but the deadline passed before all instances had it.
pub fn change(change: AccessChange, by: RoleId, deadline: Deadline) -> Result<()> {
    let node = node::get()?;
    node::names::check_access_change(&change)?;
    let is_about_logins = change.is_about_logins();
    if is_about_logins {
        logins::check_room(&change, &node.state())?;
    }
    if node.state().is_incomplete_revoke(by, &change) {
        propose::await_format(node, FORMAT_7, deadline)?;
    }
    let answer = node.propose(Op::ChangeAccess { change, by }, deadline)?;
    failpoint::reach("access.proposed");
    let everywhere = Everywhere {
        door: if is_about_logins { DOOR } else { schema_change::CATCH_UP_DOOR },
        what: "the change of privileges",
        includes: latest::may_judge,
        here: if is_about_logins { applied_with_logins } else { applied },
    };
    schema_change::wait_everywhere(node, &everywhere, answer.index, deadline)
}

/// Waits until this instance has applied a log entry, and Tarantool's users match the catalog.
fn applied_with_logins(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    applied(node, index, deadline)?;
    logins::await_in_place(node, deadline)
}

/// `picodata.peer.access_applied(index, seconds)`
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    schema_change::serve_wait(call, applied_with_logins)
}
