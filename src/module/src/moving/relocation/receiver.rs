//! `picodata.peer.relocate`: stores rows received from another tier. They stay hidden until the switch.

use super::CALL_TIMEOUT_MS;
use crate::host::{Call, Deadline, FiberMutex, failpoint};
use crate::local::memory;
use crate::moving::sweep::BucketCursor;
use crate::moving::{check_tenure, intake};
use crate::node::{self, Node};
use crate::replication::acks;
use crate::storage::{self, relocating};
use catalog::placement::relocation::{RelocationHeader, StaleBatchFilter};
use crud::batch::no_such_table;
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::rc::Rc;
use wire::message::{decode, encode};

pub const RELOCATE_RPC: &str = "picodata.peer.relocate";

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum RelocateAction<'a> {
    /// Delete the sender's copies from the next slice of rows. The response is the position to continue from.
    Wipe(BucketCursor),
    /// Store these rows, which are encoded as a `Payload`.
    Rows(#[serde(borrow)] &'a serde_bytes::Bytes),
}

#[derive(Serialize, Deserialize)]
pub(super) struct RelocateRequest<'a> {
    pub envelope: RelocationHeader,
    /// The sender's catalog version.
    pub version: u64,
    #[serde(borrow)]
    pub content: RelocateAction<'a>,
}

tx_local! {
    static GATE: RefCell<StaleBatchFilter> = RefCell::default();
    static WRITE_LOCK: Result<Rc<FiberMutex>> = FiberMutex::new("other rows from another tier");
}

/// Runs `work` under the lock that serializes writes of rows relocated from another tier.
pub(super) fn with_write_lock<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    WRITE_LOCK.with(Clone::clone)?.run(Deadline::after_ms(CALL_TIMEOUT_MS), work)
}

pub fn serve_relocate_request(call: &mut Call<'_>) -> Result<()> {
    let (node, args) = (node::get()?, call.copy_args());
    let [RelocateRequest { envelope, version, content }] = decode(&args)?;
    node.wait_for(Deadline::after_ms(CALL_TIMEOUT_MS), "the sender's catalog", |state| {
        (state.version >= version).then_some(())
    })?;
    let next = with_write_lock(|| {
        check_tenure(node, &envelope.to.1)?;
        GATE.with_borrow_mut(|gate| gate.admit(&node.state(), &envelope))?;
        match content {
            RelocateAction::Wipe(sweep) => wipe(node, &envelope, sweep),
            RelocateAction::Rows(payload) => {
                check_free_memory(node, &envelope)?;
                intake::store(payload)?;
                failpoint::trigger("relocation.stored");
                Ok(None)
            }
        }
    })?;
    call.reply(&encode(&next)?)
}

fn wipe(node: &Node, envelope: &RelocationHeader, mut sweep: BucketCursor) -> Result<Option<BucketCursor>> {
    let (state, tables) = (node.state(), storage::get()?.tables());
    let layout = tables.get(sweep.table).ok_or_else(|| no_such_table(sweep.table))?;
    let source = |tuple: &[u8]| state.placement.owner(relocating::old_and_new_bucket(layout, tuple)?.0);
    let has_more =
        sweep.delete_next(layout, |tuple| !layout.is_visible(tuple) && source(tuple) == Some(&envelope.from.0))?;
    acks::await_visible_rows_replicated().map(|()| has_more.then_some(sweep))
}

fn check_free_memory(node: &Node, envelope: &RelocationHeader) -> Result<()> {
    let quota = node.state().topology.memory_of(&envelope.to.0).unwrap_or(node.config.memtx_memory_bytes);
    let limit = governor::fill_limit(quota);
    if memory::used_bytes()? < limit {
        return Ok(());
    }
    Err(Error::new(
        Code::Storage,
        format!("moves may use {} of its {} MiB of memory, and that limit is reached", limit >> 20, quota >> 20),
    )
    .with_hint("cancel with ALTER TABLE ... CANCEL MOVE, add a replicaset to its tier, and try again"))
}
