//! A change of users, roles or rights from the asking to the answer: in the log, applied by every instance that may judge
//! by it, and known to Tarantool where it is about logging in.

use crate::access::{latest, logins};
use crate::host::{Call, Deadline, failpoint};
use crate::node::schema_change::{self, Everywhere, applied};
use crate::node::{self, Node, propose};
use catalog::Op;
use catalog::op::FORMAT_7;
use model::{AccessChange, Result, RoleId};

pub const DOOR: &str = "picodata.peer.access_applied";

/// Makes a change as a role asks for it. Returns when every instance goes by it that could still judge.
///
/// Errors: what the catalog refuses; `NotReady` while an instance runs a build that can not make it; `Unknown` when the change is
/// in the log and the deadline passed before all had it.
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
        what: "the change of rights",
        includes: latest::may_judge,
        here: if is_about_logins { applied_with_logins } else { applied },
    };
    schema_change::wait_everywhere(node, &everywhere, answer.index, deadline)
}

/// Waits until this instance has applied an entry of the log, and Tarantool lets in whom the catalog does.
fn applied_with_logins(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    applied(node, index, deadline)?;
    logins::await_in_place(node, deadline)
}

/// `picodata.peer.access_applied(index, seconds)`
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    schema_change::serve_wait(call, applied_with_logins)
}
