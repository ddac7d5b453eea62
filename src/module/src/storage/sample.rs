//! Draws random rows of a table on this instance, for the statistics of the planner.
//!
//! The response is `[row count, [tuple, ...]]`. It is no snapshot, and may have rows of buckets that are moving.

use crate::host::{Call, IteratorKind, Space, fiber, random};
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{Code, Error, Result, TableId};
use std::collections::HashSet;
use wire::message::decode;

pub const SAMPLE_RPC: &str = "picodata.peer.sample_rows";

/// The limits on a sample. A table of wide rows gives fewer rows.
pub const ROWS_MAX: usize = 2_048;
const BYTES_MAX: usize = 2 << 20;
/// The number of rows after which other fibers may run.
const SLICE_ROWS: usize = 128;

/// Distinct random tuples of a table, and the number of all its rows on the instance that drew them.
pub struct Sample {
    pub row_count: u64,
    pub tuples: Vec<Vec<u8>>,
}

impl Sample {
    pub fn decode(response: &[u8]) -> Result<Self> {
        let mut reader = Reader::new(response);
        reader.array_len()?;
        let row_count = reader.uint()?;
        let tuples = (0..reader.array_len()?).map(|_| reader.raw().map(<[u8]>::to_vec)).collect::<Result<_>>()?;
        Ok(Self { row_count, tuples })
    }
}

/// `picodata.peer.sample_rows(table id, version of its definition, rows)`
pub fn serve_sample(call: &mut Call<'_>) -> Result<()> {
    let (table, version, wanted): (TableId, u64, usize) = decode(call.args())?;
    let (storage, wanted) = (super::get()?, wanted.min(ROWS_MAX));
    let row_count = storage.row_count(table)?;
    // Random draws would miss many rows of a table that is no larger than the sample.
    let mut all =
        (row_count <= wanted as u64).then(|| Space(table).iterate(0, IteratorKind::All, &[0x90])).transpose()?;
    let (mut tuples, mut bytes) = (HashSet::new(), 0);
    for draw in 1..=wanted {
        let tuple = match &mut all {
            Some(rows) => rows.next_tuple()?,
            None => Space(table).random(0, random::number() as u32)?,
        };
        let Some(tuple) = tuple.filter(|tuple| bytes + tuple.size() <= BYTES_MAX) else { break };
        bytes += tuple.size();
        tuples.insert(tuple.to_vec());
        if draw % SLICE_ROWS == 0 {
            fiber::sleep_zero();
        }
    }
    if storage.tables().for_reader(table, version).is_none_or(|layout| layout.table.version != version) {
        return Err(Error::new(Code::SchemaChanged, "the table was changed while it was sampled"));
    }
    let mut out = Vec::with_capacity(bytes + 16);
    write_array_len(&mut out, 2);
    write_uint(&mut out, row_count);
    write_array_len(&mut out, tuples.len());
    // The order of a hash set is random, so the first tuples are a sample too.
    tuples.into_iter().for_each(|tuple| out.extend(tuple));
    call.reply(&out)
}
