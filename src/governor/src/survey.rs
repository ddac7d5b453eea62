//! The bucket sizes and loads that masters report to the leader, about once a second.

use catalog::State;
use model::{ReplicasetName, TierName};
use serde::{Deserialize, Serialize};
use sharding::sizes::{CellGrid, CellMeasurement, StorageSize};
use std::collections::BTreeMap;

/// A tier whose bytes change by more than this share between two rounds is being loaded or emptied.
const STEADY_CHANGE_MAX: f64 = 0.02;

/// The reason for collecting size reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurveyReason {
    /// The periodic collection of bucket sizes.
    Periodic,
    /// An operator requested the plan, perhaps so soon after a round that little can have changed.
    OnDemand,
}

/// One master's report of its bucket sizes and memory usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizeReport {
    /// The catalog version that the master had.
    pub version: u64,
    /// The revision of the bucket measurements in `readings`. They are omitted if the caller already has this revision.
    pub revision: u64,
    pub readings: Vec<CellMeasurement>,
    /// Whether the reported bucket sizes are still rough estimates that further sampling will change.
    pub is_rough: bool,
    /// Bytes of `memtx_memory` in use, and how many of them are sharded rows and their indexes.
    pub used_bytes: u64,
    pub row_bytes: u64,
    /// Like `used_bytes`, with the free space of slabs and index blocks. Older builds do not report it.
    #[serde(default)]
    pub taken_bytes: Option<u64>,
    /// The relocation that this master is sending rows for: its id, the bytes sent and the bytes expected.
    pub sending: Option<(u64, u64, u64)>,
    /// The error that keeps this master's rows from moving, if any.
    #[serde(rename = "trouble")]
    pub problem: Option<String>,
}

/// The measurements of a tier's cells (ranges of buckets). They are independent of owners, so they survive moves.
#[derive(Clone, Debug, Default)]
pub struct TierSizes {
    pub grid: CellGrid,
    /// The size and the requests per second of each cell; None if it is not measured yet.
    pub known: Vec<Option<(StorageSize, u32)>>,
    pub is_steady: bool,
    /// The tier's total size at the last collection of bucket sizes.
    bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct SizeSurvey {
    pub tiers: BTreeMap<TierName, TierSizes>,
    /// The last size report of each master, without its bucket measurements (`readings`).
    pub masters: BTreeMap<ReplicasetName, SizeReport>,
}

impl SizeSurvey {
    /// Records one round of reports from masters.
    pub fn record(
        &mut self,
        state: &State,
        occasion: SurveyReason,
        reports: impl IntoIterator<Item = (ReplicasetName, SizeReport)>,
    ) {
        let topology = &state.topology;
        self.masters.retain(|name, _| topology.replicasets.contains_key(name));
        // A master that no longer responds must not block balancing for the others.
        self.masters.values_mut().for_each(|report| report.is_rough = false);
        self.tiers.retain(|name, cells| {
            topology.tiers.get(name).is_some_and(|tier| CellGrid::new(tier.bucket_range()) == cells.grid)
        });
        for tier in topology.tiers.values() {
            let grid = CellGrid::new(tier.bucket_range());
            self.tiers.entry(tier.name.clone()).or_insert_with(|| TierSizes {
                grid,
                known: vec![None; grid.cell_count()],
                ..TierSizes::default()
            });
        }
        for (name, mut report) in reports {
            let Some(cells) = topology.replicasets.get(&name).and_then(|of| self.tiers.get_mut(&of.tier)) else {
                continue;
            };
            for (at, size, load) in std::mem::take(&mut report.readings) {
                if let Some(cell) = cells.known.get_mut(at) {
                    *cell = Some((size, load.unwrap_or(cell.map_or(0, |(_, load)| load))));
                }
            }
            self.masters.insert(name, report);
        }
        for (tier, cells) in &mut self.tiers {
            let bytes = cells.known.iter().flatten().map(|(size, _)| size.total()).sum();
            let is_rough = topology
                .replicasets_of(tier)
                .any(|of| self.masters.get(&of.name).is_some_and(|report| report.is_rough));
            let is_steady = !is_rough && cells.bytes.abs_diff(bytes) as f64 <= STEADY_CHANGE_MAX * bytes as f64;
            match occasion {
                SurveyReason::Periodic => (cells.is_steady, cells.bytes) = (is_steady, bytes),
                SurveyReason::OnDemand => cells.is_steady &= is_steady,
            }
        }
    }
}
