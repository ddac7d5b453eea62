//! What masters tell the leader of their rows, about once a second.

use catalog::State;
use model::{ReplicasetName, TierName};
use serde::{Deserialize, Serialize};
use sharding::sizes::{Grid, Reading, Size};
use std::collections::BTreeMap;

/// A tier whose bytes change by more than this share between two rounds is being loaded or emptied.
const STEADY: f64 = 0.02;

/// Why the masters are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// The regular one.
    Round,
    /// An operator asks for the plan, perhaps so soon after a round that little can have changed.
    Question,
}

/// One master's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Census {
    /// The catalog version that the master had.
    pub version: u64,
    /// Names the readings, which are left out for an asker that has them.
    pub revision: u64,
    pub readings: Vec<Reading>,
    /// Whether measuring still changes them much.
    pub is_rough: bool,
    /// Bytes of `memtx_memory` in use, and how many of them are sharded rows and their indexes.
    pub used_bytes: u64,
    pub row_bytes: u64,
    /// The relocation that it sends rows for, with the bytes that it has sent and expects to send.
    pub sending: Option<(u64, u64, u64)>,
    /// What keeps its rows from moving.
    pub trouble: Option<String>,
}

/// The cells of a tier, whoever owns them: what is known of one outlasts its moves.
#[derive(Clone, Debug, Default)]
pub struct Cells {
    pub grid: Grid,
    /// Size, and requests a second.
    pub known: Vec<Option<(Size, u32)>>,
    pub is_steady: bool,
    /// At the last round.
    bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub tiers: BTreeMap<TierName, Cells>,
    /// The last answer of each, without its readings.
    pub masters: BTreeMap<ReplicasetName, Census>,
}

impl Survey {
    /// Takes the answers that masters gave at one time.
    pub fn take(
        &mut self,
        state: &State,
        occasion: Occasion,
        answers: impl IntoIterator<Item = (ReplicasetName, Census)>,
    ) {
        let topology = &state.topology;
        self.masters.retain(|name, _| topology.replicasets.contains_key(name));
        // A master that answers no more must not keep the others waiting.
        self.masters.values_mut().for_each(|census| census.is_rough = false);
        self.tiers.retain(|name, cells| {
            topology.tiers.get(name).is_some_and(|tier| Grid::new(tier.bucket_range()) == cells.grid)
        });
        for tier in topology.tiers.values() {
            let grid = Grid::new(tier.bucket_range());
            self.tiers.entry(tier.name.clone()).or_insert_with(|| Cells {
                grid,
                known: vec![None; grid.cell_count()],
                ..Cells::default()
            });
        }
        for (name, mut census) in answers {
            let Some(cells) = topology.replicasets.get(&name).and_then(|of| self.tiers.get_mut(&of.tier)) else {
                continue;
            };
            for (at, size, load) in std::mem::take(&mut census.readings) {
                if let Some(cell) = cells.known.get_mut(at) {
                    *cell = Some((size, load.unwrap_or(cell.map_or(0, |(_, load)| load))));
                }
            }
            self.masters.insert(name, census);
        }
        for (tier, cells) in &mut self.tiers {
            let bytes = cells.known.iter().flatten().map(|(size, _)| size.total()).sum();
            let is_rough = topology
                .replicasets_of(tier)
                .any(|of| self.masters.get(&of.name).is_some_and(|census| census.is_rough));
            let is_steady = !is_rough && cells.bytes.abs_diff(bytes) as f64 <= STEADY * bytes as f64;
            match occasion {
                Occasion::Round => (cells.is_steady, cells.bytes) = (is_steady, bytes),
                Occasion::Question => cells.is_steady &= is_steady,
            }
        }
    }
}
