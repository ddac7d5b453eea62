//! `picodata.peer.leavers`: estimates for a dry run how many bytes a relocation would send from this instance. Scans
//! the tables.

use crate::host::{Call, Deadline, fiber};
use crate::moving::size_sampler;
use crate::moving::sweep::{ALL_BUCKETS, BucketCursor};
use crate::node;
use crate::storage;
use crud::batch::no_such_table;
use crud::row::bucket_of_stored;
use model::{Code, Error, ReplicasetName, Result, TableId, Tiering};
use std::collections::BTreeMap;
use wire::message::{decode, encode};

/// Takes tables with their new tierings, and a timeout in milliseconds; returns bytes by destination.
pub const ESTIMATE_RPC: &str = "picodata.peer.leavers";

pub fn serve_size_estimate(call: &mut Call<'_>) -> Result<()> {
    let (tierings, timeout_ms): (Vec<(TableId, Tiering)>, u64) = decode(call.args())?;
    let (state, storage, deadline) = (node::get()?.state(), storage::get()?, Deadline::after_ms(timeout_ms));
    let (tables, mut bytes) = (storage.tables(), BTreeMap::<&ReplicasetName, u64>::new());
    for (table, next) in tierings {
        let layout = tables.get(table).ok_or_else(|| no_such_table(table))?;
        let mut count = |tuple: &[u8]| {
            let (from, to) = (bucket_of_stored(tuple)?, layout.bucket_for_tiering(&next, tuple)?);
            if let Some(owner) =
                state.placement.owner(to).filter(|_| from != to && storage.guard.borrow().is_readable(from))
            {
                *bytes.entry(owner).or_default() += tuple.len() as u64 + size_sampler::row_overhead(layout);
            }
            Ok(())
        };
        let mut sweep = BucketCursor::new(table, ALL_BUCKETS);
        while sweep.next(layout, &mut count)? {
            if deadline.has_passed() {
                return Err(Error::new(Code::Timeout, "timed out counting rows"));
            }
            fiber::sleep_zero();
        }
    }
    call.reply(&encode(&bytes)?)
}
