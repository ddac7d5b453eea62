//! Divides a join that does not fit in memory into joins that do (a Grace hash join).
//!
//! Both inputs are written to files, in partitions by the hash of their keys. For each pair of partitions:
//!
//! 1. If a side fits, it is kept in memory, whichever side it is.
//! 2. Otherwise the pair is partitioned again, with another hash.
//! 3. If that does not help, because one key is very frequent or the join has no keys, one side is read in blocks, and
//!    each block is joined with the whole other side. A row of a block has then met all its possible matches, so the
//!    blocks are taken from the side whose rows the join may return on their own. A FULL join has two such sides: it
//!    becomes a LEFT join, and an anti join for the other side.

use super::join_node::JoinNode;
use super::stored_rows::StoredRows;
use super::{Batches, SpillFolder};
use crate::run::partitioner::partition_rows;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::JoinType;
use datafusion::common::hash_utils::{RandomState, create_hashes};
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr_common::utils::evaluate_expressions_to_arrays;
use datafusion::physical_plan::metrics::Count;
use std::sync::Arc;

const PARTITION_BITS: u32 = 5;
/// How often rows may be partitioned. Three rounds divide a join by 32,768.
const ROUNDS_MAX: u64 = 3;

/// A join of two stored inputs.
pub struct JoinPart {
    pub join: JoinNode,
    pub inputs: [StoredRows; 2],
    /// How often its rows were partitioned; `ROUNDS_MAX` if that does not help.
    rounds: u64,
}

/// The parts of a join that are yet to run.
pub struct JoinParts {
    pending: Vec<JoinPart>,
    folder: Arc<SpillFolder>,
    round_bytes: usize,
    spilled_bytes: Count,
}

impl JoinParts {
    /// `round_bytes` is the memory for partitioning, and the size of the largest stored batch.
    pub fn new(folder: Arc<SpillFolder>, round_bytes: usize, spilled_bytes: Count) -> Self {
        Self { pending: Vec::new(), folder, round_bytes, spilled_bytes }
    }

    /// Partitions the inputs of a join, the left one first. They were partitioned `rounds` times before.
    pub async fn add(&mut self, join: &JoinNode, [left, right]: [Batches; 2], rounds: u64) -> DfResult<()> {
        let (left, right) = (self.store(join, 0, left, rounds).await?, self.store(join, 1, right, rounds).await?);
        let total = left.iter().map(StoredRows::rows).sum::<usize>();
        for (left, right) in left.into_iter().zip(right).filter(|(left, right)| left.rows() + right.rows() > 0) {
            let is_undivided = left.rows() > total / 2;
            let rounds = if is_undivided { ROUNDS_MAX } else { rounds + 1 };
            self.pending.push(JoinPart { join: join.clone(), inputs: [left, right], rounds });
        }
        Ok(())
    }

    async fn store(&self, join: &JoinNode, side: usize, rows: Batches, rounds: u64) -> DfResult<Vec<StoredRows>> {
        let keys = join.partition_keys(side);
        let partitions = if keys.is_empty() { 1 } else { 1 << PARTITION_BITS };
        let rounds = partition_rows(rows, partitions, self.round_bytes, move |batch| assign(batch, &keys, rounds));
        let stored = StoredRows::write(rounds, partitions, join.input_schema(side), self.folder.clone()).await?;
        self.spilled_bytes.add(stored.iter().map(StoredRows::bytes).sum());
        Ok(stored)
    }

    /// Returns the next part, and the side of it to keep in memory. That side takes at most `bytes_max`, unless it is
    /// one batch.
    pub async fn next(&mut self, bytes_max: usize) -> DfResult<Option<(JoinPart, usize)>> {
        while let Some(mut part) = self.pending.pop() {
            let join = part.join.clone();
            let fits = |rows: usize, bytes: usize| join.memory_for(rows, bytes) <= bytes_max;
            let [left, right] = &part.inputs;
            let smaller = usize::from(join.may_swap() && right.bytes() < left.bytes());
            if fits(part.inputs[smaller].rows(), part.inputs[smaller].bytes()) {
                return Ok(Some((part, smaller)));
            }
            if part.rounds < ROUNDS_MAX {
                self.add(&join, part.inputs.map(|rows| rows.read()), part.rounds).await?;
                continue;
            }
            let side = match join.kind() {
                JoinType::Inner => smaller,
                JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => 0,
                JoinType::Right | JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => 1,
                JoinType::Full => {
                    let halves = join.halves_of_full_join()?;
                    self.pending.extend(halves.map(|join| JoinPart { join, inputs: part.inputs.clone(), ..part }));
                    continue;
                }
            };
            if let Some(rest) = part.inputs[side].split_after_block(&fits) {
                let mut inputs = part.inputs.clone();
                inputs[side] = rest;
                self.pending.push(JoinPart { join: join.clone(), inputs, rounds: part.rounds });
            }
            return Ok(Some((part, side)));
        }
        Ok(None)
    }
}

/// Finds the partition of each row.
fn assign(batch: &RecordBatch, keys: &[PhysicalExprRef], rounds: u64) -> DfResult<Vec<usize>> {
    /// An odd number with evenly spread bits. Multiplying by it makes the top bits of a hash depend on all others.
    const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut hashes = vec![0; batch.num_rows()];
    create_hashes(&evaluate_expressions_to_arrays(keys, batch)?, &RandomState::with_seed(MIX ^ rounds), &mut hashes)?;
    Ok(hashes.into_iter().map(|hash| (hash.wrapping_mul(MIX) >> (u64::BITS - PARTITION_BITS)) as usize).collect())
}
