//! Estimates the size and load of buckets. In a very large tier, adjacent buckets are counted together as a *cell*,
//! which limits the size of memory, messages and plans.

use crate::BucketRange;
use model::BucketId;
use serde::{Deserialize, Serialize};

const CELLS_MAX: u32 = 16_384;

/// The division of a tier's buckets into cells, numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CellGrid {
    buckets: BucketRange,
    /// The base-2 logarithm of the number of buckets per cell.
    shift: u32,
}

impl CellGrid {
    pub fn new(buckets: BucketRange) -> Self {
        Self { buckets, shift: buckets.count().div_ceil(CELLS_MAX).next_power_of_two().ilog2() }
    }

    pub fn cell_count(self) -> usize {
        self.buckets.count().div_ceil(1 << self.shift) as usize
    }

    /// Returns the index of the cell (range of adjacent buckets) that contains a bucket of the tier.
    #[inline]
    pub fn cell_of(self, bucket: BucketId) -> usize {
        (bucket.wrapping_sub(self.buckets.first) >> self.shift) as usize
    }

    pub fn buckets_of(self, cell: usize) -> BucketRange {
        let first = self.buckets.first + ((cell as u32) << self.shift);
        BucketRange::new(first, (first + (1 << self.shift) - 1).min(self.buckets.last))
    }

    /// Splits a bucket range by cell (a group of adjacent buckets that is measured together). Returns each cell's index
    /// and its part of the range.
    pub fn split(self, range: BucketRange) -> impl Iterator<Item = (usize, BucketRange)> {
        (self.cell_of(range.first)..=self.cell_of(range.last)).map(move |cell| {
            let whole = self.buckets_of(cell);
            (cell, BucketRange::new(whole.first.max(range.first), whole.last.min(range.last)))
        })
    }
}

impl Default for CellGrid {
    fn default() -> Self {
        Self::new(BucketRange::new(1, 0))
    }
}

/// Bytes of rows and indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageSize {
    pub memory: u64,
    pub disk: u64,
}

impl StorageSize {
    pub fn total(self) -> u64 {
        self.memory + self.disk
    }

    /// The size times `part / whole`.
    pub fn scaled(self, part: u32, whole: u32) -> StorageSize {
        let scale = |bytes: u64| if part == whole { bytes } else { bytes * u64::from(part) / u64::from(whole.max(1)) };
        StorageSize { memory: scale(self.memory), disk: scale(self.disk) }
    }
}

/// A master's report on a cell: its number, its size, and its requests per second once those have been observed long
/// enough.
pub type CellMeasurement = (usize, StorageSize, Option<u32>);

/// The numbers of reads and writes of a cell, a range of adjacent buckets.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadWriteCounts {
    pub reads: u32,
    pub writes: u32,
}

/// The length of a load window. A cell's load is the lower rate of the last two windows, so a burst causes no move.
const WINDOW_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Cell {
    /// The number of buckets in this cell (range of adjacent buckets) that this replicaset owns.
    owned: u32,
    size: Option<StorageSize>,
    /// Writes since the size was last adjusted by `adjust_to_total`, and since it was last measured.
    unfitted: u32,
    unmeasured: u32,
    /// The number of requests to these buckets in the current time window, and the request rates of the last two
    /// windows.
    requests: u32,
    rates: [Option<u32>; 2],
}

/// Size and load estimates for one replicaset's cells. The storage reports only the total size, so a change in the
/// total is attributed to cells by their write counts. Cells that were written to are measured again in the background.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CellEstimates {
    grid: CellGrid,
    cells: Vec<Cell>,
    window_ms: u64,
    /// The index of the cell (a group of adjacent buckets) at which round-robin size measurement resumes.
    next_cell: usize,
    may_lack_sizes: bool,
}

impl CellEstimates {
    pub fn grid(&self) -> CellGrid {
        self.grid
    }

    /// Sets the buckets that the replicaset owns. A cell whose share changes has an unknown size.
    pub fn set_owned(&mut self, grid: CellGrid, ranges: impl Iterator<Item = BucketRange>) {
        let mut owned = vec![0; grid.cell_count()];
        ranges.flat_map(|range| grid.split(range)).for_each(|(cell, part)| owned[cell] += part.count());
        (self.grid, self.may_lack_sizes) = (grid, true);
        self.cells.resize(owned.len(), Cell::default());
        for (cell, owned) in self.cells.iter_mut().zip(owned).filter(|(cell, owned)| cell.owned != *owned) {
            *cell = Cell { owned, ..Cell::default() };
        }
    }

    /// Records the reads and writes of the last `passed_ms` for each cell (a group of adjacent buckets).
    pub fn count_requests(&mut self, traffic: &[ReadWriteCounts], passed_ms: u64) {
        for (cell, ReadWriteCounts { reads, writes }) in self.cells.iter_mut().zip(traffic) {
            cell.unfitted = cell.unfitted.saturating_add(*writes);
            cell.unmeasured = cell.unmeasured.saturating_add(*writes);
            cell.requests = cell.requests.saturating_add(reads.saturating_add(*writes));
        }
        self.window_ms += passed_ms;
        if self.window_ms >= WINDOW_MS {
            let window_ms = std::mem::take(&mut self.window_ms);
            for cell in &mut self.cells {
                let rate = u64::from(std::mem::take(&mut cell.requests)) * 1_000 / window_ms;
                cell.rates = [Some(rate as u32), cell.rates[0]];
            }
        }
    }

    fn is_complete(&self) -> bool {
        self.cells.iter().all(|cell| cell.owned == 0 || cell.size.is_some())
    }

    /// Sets all sizes to zero, for a storage without rows.
    pub fn clear(&mut self) {
        self.cells.iter_mut().for_each(|cell| (cell.size, cell.unmeasured) = (Some(StorageSize::default()), 0));
    }

    /// Adjusts the in-memory sizes to add up to the storage's total, which was `before` at the last call and is `total`
    /// now. Disk sizes have no usable total, since deleted rows stay on disk for a while.
    pub fn adjust_to_total(&mut self, before: u64, total: u64) {
        let (growth, total) = (total as f64 - before as f64, total as f64);
        let writes: f64 = self.cells.iter().map(|cell| f64::from(cell.unfitted)).sum();
        let grown = |cell: &Cell| {
            (cell.size.unwrap_or_default().memory as f64 + growth * f64::from(cell.unfitted) / writes.max(1.0)).max(0.0)
        };
        let sum: f64 = self.cells.iter().map(grown).sum();
        // A change that writes do not explain, such as a truncation, may have affected any cell.
        let is_off = self.is_complete() && (sum - total).abs() * 200.0 > total;
        let factor = if is_off { total / sum.max(1.0) } else { 1.0 };
        for cell in &mut self.cells {
            cell.size = cell.size.map(|size| StorageSize { memory: (grown(cell) * factor).round() as u64, ..size });
            (cell.unfitted, cell.unmeasured) = (0, cell.unmeasured.max(is_off.into()));
        }
    }

    /// Marks the size of every cell (range of adjacent buckets) as needing a new measurement.
    pub fn mark_all_stale(&mut self) {
        self.cells.iter_mut().for_each(|cell| cell.unmeasured = 1);
    }

    /// Returns the next cell (a group of adjacent buckets) to measure, round-robin, and whether its size is unknown.
    /// Cells of unknown size come first.
    pub fn next_cell_to_measure(&mut self) -> Option<(usize, bool)> {
        let next = |is_due: fn(&Cell) -> bool| {
            (self.next_cell..self.cells.len())
                .chain(0..self.next_cell)
                .find(|at| self.cells.get(*at).is_some_and(|cell| cell.owned > 0 && is_due(cell)))
        };
        let unknown = self.may_lack_sizes.then(|| next(|cell| cell.size.is_none())).flatten();
        let due = unknown.or_else(|| next(|cell| cell.unmeasured > 0))?;
        (self.next_cell, self.may_lack_sizes) = (due + 1, unknown.is_some());
        Some((due, unknown.is_some()))
    }

    /// Stores the size of a cell (a range of adjacent buckets), measured over `buckets` buckets. Returns the previous
    /// estimate.
    pub fn set_measured(&mut self, cell: usize, buckets: u32, size: StorageSize) -> Option<StorageSize> {
        let cell = self.cells.get_mut(cell).filter(|cell| cell.owned == buckets)?;
        cell.unmeasured = 0;
        cell.size.replace(size)
    }

    /// Returns the known size and request rate of each cell (range of adjacent buckets). The size of a partly owned
    /// cell is extrapolated to all its buckets.
    pub fn measurements(&self) -> Vec<CellMeasurement> {
        let reading = |(at, cell): (usize, &Cell)| {
            let size = cell.size?.scaled(self.grid.buckets_of(at).count(), cell.owned);
            Some((at, size, cell.rates[0].min(cell.rates[1])))
        };
        self.cells.iter().enumerate().filter(|(_, cell)| cell.owned > 0).filter_map(reading).collect()
    }

    /// Imports bucket sizes measured by another member of the replicaset, or by this instance before a restart.
    pub fn import_measurements(&mut self, readings: &[CellMeasurement]) {
        for (at, size, _) in readings {
            if let Some(cell) = self.cells.get_mut(*at) {
                let size = Some(size.scaled(cell.owned, self.grid.buckets_of(*at).count()));
                *cell = Cell { owned: cell.owned, size, unmeasured: 1, ..Cell::default() };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(tally: &CellEstimates) -> Vec<u64> {
        tally.measurements().iter().map(|(_, size, _)| size.memory).collect()
    }

    fn three_empty_cells() -> CellEstimates {
        let (mut tally, all) = (CellEstimates::default(), BucketRange::new(11, 13));
        tally.set_owned(CellGrid::new(all), [all].into_iter());
        tally.clear();
        tally
    }

    #[test]
    fn size_growth_is_attributed_to_the_bucket_ranges_that_were_written() {
        let mut tally = three_empty_cells();
        tally.count_requests(&[3, 0, 1].map(|writes| ReadWriteCounts { reads: 9, writes }), 1);
        tally.adjust_to_total(0, 4_000);
        assert_eq!(sizes(&tally), [3_000, 0, 1_000]);
        assert_eq!([tally.next_cell_to_measure(), tally.next_cell_to_measure()], [Some((0, false)), Some((2, false))]);
        tally.adjust_to_total(4_000, 2_000);
        assert_eq!(sizes(&tally), [1_500, 0, 500]);
    }

    #[test]
    fn a_short_burst_does_not_count_as_load() {
        let mut tally = three_empty_cells();
        tally.count_requests(&[500, 500, 0].map(|reads| ReadWriteCounts { reads, writes: 0 }), WINDOW_MS);
        assert_eq!(tally.measurements()[0].2, None);
        tally.count_requests(&[900, 0, 900].map(|reads| ReadWriteCounts { reads, writes: 0 }), WINDOW_MS);
        assert_eq!(tally.measurements().iter().filter_map(|reading| reading.2).collect::<Vec<_>>(), [50, 0, 0]);
    }
}
