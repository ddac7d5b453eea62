//! `picodata.recover{missing = true}`: an operator accepts that a master restored from a backup lacks the rows of some
//! of its buckets. Those buckets are then served without them.

use crate::host::{audit, space};
use crate::node::Node;
use crate::router;
use crate::storage::{self, bucket_audit};
use model::{Code, Error, Result};
use serde::Serialize;

#[derive(Serialize)]
struct Plan {
    summary: String,
    confirm: String,
}

/// Returns the recovery plan, and runs it if `confirmed` equals its confirmation string.
///
/// Errors: `Argument` when nothing is missing here; `Conflict` when something else was confirmed; those of a write.
pub fn accept_loss(node: &Node, confirmed: Option<&str>) -> Result<Vec<u8>> {
    let (state, count) = (node.state(), storage::get()?.missing_count());
    let me = state.topology.instance(&node.me.name)?;
    if count == 0 {
        let error =
            Error::new(Code::Argument, format!("instance \"{}\" is not a master with missing buckets", me.name));
        return Err(error.with_hint("call it on the master that `unserved` in picodata.status() names"));
    }
    let plan = Plan {
        summary: format!(
            "Replicaset {} serves {count} buckets without the rows that it lacks. Those rows are lost for good.",
            me.replicaset
        ),
        confirm: format!("give up {count} buckets of {}", me.replicaset),
    };
    match confirmed {
        None => {}
        Some(confirmed) if confirmed == plan.confirm => {
            bucket_audit::accept_bucket_data_loss(&state, me)?;
            log::warn!("{}", plan.summary);
            audit::record_for_client("recover", &[("message", plan.summary.as_str().into())]);
            router::install(&node.state(), &node.me.name, !space::is_read_only(), &node.pool)?;
        }
        Some(_) => {
            let message = format!("the confirmation does not match the current plan, which is \"{}\"", plan.confirm);
            return Err(Error::new(Code::Conflict, message).with_hint("ask for the plan again, without confirm"));
        }
    }
    wire::message::encode(&plan)
}
