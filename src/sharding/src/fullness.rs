//! Plans bucket moves by data size, and then by load.
//!
//! A replicaset's *fullness* is its bytes divided by its weight. Each move for fullness reduces the sum of `bytes² /
//! weight`, whichever subset of a round's moves is executed. So balancing terminates, and no plan has to be stored.

use crate::BucketRange;
use std::cmp::Reverse;

/// The gap between the fullest and the emptiest replicaset, relative to the mean, at which balancing starts and stops.
pub const IMBALANCE_TO_START: f64 = 0.10;
pub const IMBALANCE_TO_STOP: f64 = 0.02;
/// The nominal size of an empty cell (a group of adjacent buckets), so that the buckets of a new table are balanced
/// too.
pub const EMPTY_CELL_BYTES: u64 = 512;

/// The fraction of the mean replicaset size above which a bucket group counts as large. Large groups are placed first,
/// and small ones then fill the gaps.
const LARGE: f64 = 0.02;
/// A replicaset is busy if it has at least `LOAD_MIN` requests per second and more than `BUSY` times its share of the
/// load.
const LOAD_MIN: u64 = 100;
const BUSY: f64 = 1.2;
/// The number of most loaded bucket groups that are considered for a swap between replicasets.
const HOT_MAX: usize = 16;

/// A replicaset as the balancer sees it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicasetCapacity {
    /// With weight 0 all its buckets are moved away.
    pub weight: f64,
    /// The memory in bytes up to which moves may fill it.
    pub memory_limit: u64,
    /// Whether it can send and receive buckets now. If not, the others are balanced without it.
    pub is_available: bool,
}

/// Buckets that move together.
#[derive(Clone, Copy, Debug)]
pub struct BucketGroup {
    pub buckets: BucketRange,
    /// The index of the replicaset that will own these buckets once the running moves finish.
    pub owner: usize,
    /// The size of these buckets for balancing; `memory` is the part that is in memory.
    pub bytes: u64,
    pub memory: u64,
    /// Requests per second.
    pub load: u64,
    /// Whether these buckets are already being moved.
    pub is_pinned: bool,
}

/// A model of a tier, on which moves are simulated.
#[derive(Clone, Debug)]
pub struct Balancer {
    pub replicasets: Vec<ReplicasetCapacity>,
    /// The groups of adjacent buckets that can be moved, sorted by bucket.
    pub groups: Vec<BucketGroup>,
    /// The total size of the bucket groups on each replicaset; `memory` is the same for their memory usage.
    pub bytes: Vec<u64>,
    pub memory: Vec<u64>,
}

impl Balancer {
    pub fn new(holders: Vec<ReplicasetCapacity>, pieces: Vec<BucketGroup>) -> Self {
        let (mut bytes, mut memory) = (vec![0; holders.len()], vec![0; holders.len()]);
        for piece in &pieces {
            bytes[piece.owner] += piece.bytes;
            memory[piece.owner] += piece.memory;
        }
        Self { replicasets: holders, groups: pieces, bytes, memory }
    }

    /// Returns the replicasets that can receive buckets.
    pub fn receivers(&self) -> impl Iterator<Item = usize> {
        (0..self.replicasets.len())
            .filter(|at| self.replicasets[*at].is_available && self.replicasets[*at].weight > 0.0)
    }

    pub fn fullness(&self, holder: usize) -> f64 {
        self.bytes[holder] as f64 / self.replicasets[holder].weight
    }

    fn movable_bytes(&self) -> f64 {
        self.replicasets
            .iter()
            .zip(&self.bytes)
            .filter(|(holder, _)| holder.is_available)
            .map(|(_, bytes)| *bytes as f64)
            .sum()
    }

    /// Returns the bytes per unit of weight that each replicaset able to receive buckets would have in a perfect
    /// balance.
    pub fn mean_fullness(&self) -> f64 {
        self.movable_bytes() / self.receivers().map(|at| self.replicasets[at].weight).sum::<f64>()
    }

    /// Returns the gap between the fullest and the emptiest replicaset that can receive buckets, relative to the mean
    /// fullness.
    pub fn relative_imbalance(&self) -> f64 {
        extent(self.receivers().map(|at| self.fullness(at))) / self.mean_fullness().max(f64::MIN_POSITIVE)
    }

    /// Returns the bytes of memory on zero-weight replicasets that do not fit into the free capacity of the others.
    pub fn memory_shortfall_bytes(&self) -> u64 {
        let (takers, givers): (Vec<_>, Vec<_>) =
            self.replicasets.iter().zip(&self.memory).partition(|(of, _)| of.weight > 0.0);
        let free_bytes = takers.iter().map(|(holder, memory)| holder.memory_limit.saturating_sub(**memory));
        free_bytes.fold(givers.iter().map(|(_, memory)| **memory).sum(), u64::saturating_sub)
    }

    fn fits(&self, piece: usize, holder: usize) -> bool {
        let memory = self.groups[piece].memory;
        self.memory[holder] + memory <= self.replicasets[holder].memory_limit
            || memory == 0 && self.groups[piece].bytes > EMPTY_CELL_BYTES
    }

    /// Assigns a bucket group to another replicaset, and updates the size totals of both.
    pub fn reassign(&mut self, piece: usize, to: usize) {
        let BucketGroup { owner, bytes, memory, .. } = self.groups[piece];
        (self.bytes[owner], self.memory[owner]) = (self.bytes[owner] - bytes, self.memory[owner] - memory);
        (self.bytes[to], self.memory[to]) = (self.bytes[to] + bytes, self.memory[to] + memory);
        self.groups[piece].owner = to;
    }

    /// Simulates one round of moves between replicasets that are more than `tolerance` apart. Returns false if nothing
    /// moved.
    pub fn run_round(&mut self, tolerance: f64) -> bool {
        let before = self.bytes.clone();
        let large = (self.movable_bytes() * LARGE) as u64 / self.receivers().count().max(1) as u64;
        let mut offers = self.movable_groups(large);
        self.drain(&mut offers, large);
        let drains =
            self.replicasets.iter().zip(&offers).any(|(holder, offer)| holder.weight == 0.0 && !offer.is_empty());
        let (level, targets) = self.targets();
        let excess = |at: usize| (self.bytes[at] as f64 - targets[at] as f64) / self.replicasets[at].weight;
        let is_uneven = extent(self.receivers().map(excess)) > tolerance * level;
        if drains || is_uneven {
            self.move_to_targets(&mut offers, &targets, is_uneven);
            self.drain(&mut offers, 0);
        }
        if self.bytes == before {
            self.even_out(&offers, tolerance * level.min(self.mean_fullness()));
        }
        self.bytes != before
    }

    /// Returns each replicaset's movable bucket groups: large ones by size, then the rest in descending bucket order,
    /// to keep ranges contiguous.
    fn movable_groups(&self, large: u64) -> Vec<Vec<usize>> {
        let mut offers = vec![Vec::new(); self.replicasets.len()];
        for (at, piece) in self.groups.iter().enumerate().rev() {
            if !piece.is_pinned && self.replicasets[piece.owner].is_available {
                offers[piece.owner].push(at);
            }
        }
        offers.iter_mut().for_each(|offer| offer.sort_by_key(|at| Reverse(self.groups[*at].bytes.max(large))));
        offers
    }

    /// Moves each bucket group larger than `above` bytes off the zero-weight replicasets, to the replicaset that is
    /// least full after receiving it.
    fn drain(&mut self, offers: &mut [Vec<usize>], above: u64) {
        for (giver, offer) in offers.iter_mut().enumerate() {
            if self.replicasets[giver].weight > 0.0 {
                continue;
            }
            offer.retain(|&piece| {
                let bytes = self.groups[piece].bytes;
                if bytes <= above {
                    return true;
                }
                let with_it = |at: &usize| (self.bytes[*at] + bytes) as f64 / self.replicasets[*at].weight;
                let taker = self
                    .receivers()
                    .filter(|at| self.fits(piece, *at))
                    .min_by(|a, b| with_it(a).total_cmp(&with_it(b)));
                taker.inspect(|taker| self.reassign(piece, *taker)).is_none()
            });
        }
    }

    /// Returns the bytes per unit of weight that balancing aims for, and each replicaset's target size: at least its
    /// largest bucket group, and at most its capacity.
    fn targets(&self) -> (f64, Vec<u64>) {
        let mut largest = vec![0; self.replicasets.len()];
        self.groups.iter().for_each(|piece| largest[piece.owner] = largest[piece.owner].max(piece.bytes));
        let all = self.movable_bytes();
        let bytes_per_memory = self.bytes.iter().sum::<u64>() as f64 / self.memory.iter().sum::<u64>().max(1) as f64;
        let target = |at: usize, level: f64| {
            let free = self.replicasets[at].memory_limit.saturating_sub(self.memory[at]) as f64 * bytes_per_memory;
            (level * self.replicasets[at].weight).max(largest[at] as f64).min(self.bytes[at] as f64 + free)
        };
        let (mut low, mut high) =
            (0.0, self.receivers().map(|at| all / self.replicasets[at].weight).fold(0.0, f64::max));
        for _ in 0..64 {
            let level = f64::midpoint(low, high);
            let is_enough = self.receivers().map(|at| target(at, level)).sum::<f64>() >= all;
            (low, high) = if is_enough { (low, level) } else { (level, high) };
        }
        let mut targets = vec![0; self.replicasets.len()];
        self.receivers().for_each(|at| targets[at] = target(at, high).round() as u64);
        (high, targets)
    }

    /// Moves bucket groups from replicasets above their target size to those below it, without overshooting a target.
    fn move_to_targets(&mut self, offers: &mut [Vec<usize>], targets: &[u64], do_all_give: bool) {
        let mut takers: Vec<usize> = self.receivers().filter(|at| self.bytes[*at] < targets[*at]).collect();
        for (giver, offer) in offers.iter_mut().enumerate() {
            let smallest = offer.iter().map(|at| self.groups[*at].bytes).min();
            let Some(smallest) = smallest.filter(|_| do_all_give || self.replicasets[giver].weight == 0.0) else {
                continue;
            };
            takers.sort_by_key(|at| Reverse(targets[*at] - self.bytes[*at]));
            for &taker in &takers {
                let mut left = self.bytes[giver].saturating_sub(targets[giver]).min(targets[taker] - self.bytes[taker]);
                if left < smallest {
                    break;
                }
                offer.retain(|&piece| {
                    let goes = self.groups[piece].bytes <= left && self.fits(piece, taker);
                    if goes {
                        left -= self.groups[piece].bytes;
                        self.reassign(piece, taker);
                    }
                    !goes
                });
            }
        }
    }

    /// Moves single bucket groups that are too large for `move_to_targets`, if that narrows the difference in fullness
    /// between two replicasets. Each replicaset takes part once.
    fn even_out(&mut self, offers: &[Vec<usize>], gap_min: f64) {
        let mut by_fullness: Vec<usize> = self.receivers().collect();
        by_fullness.sort_by(|a, b| self.fullness(*a).total_cmp(&self.fullness(*b)));
        while let Some(giver) = by_fullness.pop() {
            let best = |(place, &taker): (usize, &usize)| {
                let gap = Some(self.fullness(giver) - self.fullness(taker)).filter(|gap| *gap > gap_min)?;
                let ideal =
                    (gap / (self.replicasets[giver].weight.recip() + self.replicasets[taker].weight.recip())) as u64;
                // Skip bucket groups of about twice the ideal size or more: moving one would only reverse the
                // imbalance.
                let helps = |at: &&usize| self.groups[**at].bytes * 10 < ideal * 19 && self.fits(**at, taker);
                Some((
                    place,
                    *offers[giver].iter().filter(helps).min_by_key(|at| self.groups[**at].bytes.abs_diff(ideal))?,
                ))
            };
            if let Some((place, piece)) = by_fullness.iter().enumerate().find_map(best) {
                self.reassign(piece, by_fullness.remove(place));
            }
        }
    }

    fn loads(&self) -> Vec<u64> {
        let mut loads = vec![0; self.replicasets.len()];
        self.groups.iter().for_each(|piece| loads[piece.owner] += piece.load);
        loads
    }

    /// Returns the overloaded replicasets: those that can receive buckets and have clearly more than their weight's
    /// share of requests.
    fn busy(&self, loads: &[u64]) -> Vec<usize> {
        let weight: f64 = self.receivers().map(|at| self.replicasets[at].weight).sum();
        let mean = self.receivers().map(|at| loads[at] as f64).sum::<f64>() / weight;
        self.receivers()
            .filter(|at| loads[*at] >= LOAD_MIN && loads[*at] as f64 > BUSY * mean * self.replicasets[*at].weight)
            .collect()
    }

    /// Returns the bucket groups that cause over half of an overloaded replicaset's load, with their share in percent.
    /// Moving one would only move the overload.
    pub fn hot_spots(&self) -> Vec<(&BucketGroup, u64)> {
        let loads = self.loads();
        let busy = self.busy(&loads);
        let hot = self.groups.iter().filter(|piece| piece.load * 2 > loads[piece.owner] && busy.contains(&piece.owner));
        hot.map(|piece| (piece, piece.load * 100 / loads[piece.owner])).collect()
    }

    /// Finds two groups to swap: a hot one on a busy replicaset, and a cold one of similar size on the idlest
    /// replicaset.
    pub fn find_swap(&self) -> Option<[usize; 2]> {
        let loads = self.loads();
        let heat = |at: &usize| loads[*at] as f64 / self.replicasets[*at].weight;
        let idlest = self.receivers().min_by(|a, b| heat(a).total_cmp(&heat(b)))?;
        let of = |holder| {
            (0..self.groups.len()).filter(move |at| self.groups[*at].owner == holder && !self.groups[*at].is_pinned)
        };
        self.busy(&loads).into_iter().find_map(|busy| {
            let per_weight = self.replicasets[busy].weight.recip() + self.replicasets[idlest].weight.recip();
            let relief = loads[busy] / 500 + 1..=((heat(&busy) - heat(&idlest)) / per_weight * 1.5) as u64;
            let (gap, gap_max) =
                (self.fullness(busy) - self.fullness(idlest), IMBALANCE_TO_STOP * self.mean_fullness());
            let matches = |hot: usize, cool: usize| {
                let (a, b) = (&self.groups[hot], &self.groups[cool]);
                let gap_after = gap - (a.bytes as f64 - b.bytes as f64) * per_weight;
                relief.contains(&a.load.saturating_sub(b.load))
                    && gap_after.abs() <= gap.abs().max(gap_max)
                    && self.fits(hot, idlest)
                    && self.fits(cool, busy)
            };
            let is_useful = |load: u64| load * 2 <= loads[busy] && load >= *relief.start();
            let mut hot: Vec<usize> = of(busy).filter(|at| is_useful(self.groups[*at].load)).collect();
            hot.sort_by_key(|at| Reverse(self.groups[*at].load));
            hot.into_iter().take(HOT_MAX).find_map(|hot| {
                let rank =
                    |cool: &usize| (self.groups[*cool].load, self.groups[*cool].bytes.abs_diff(self.groups[hot].bytes));
                Some([hot, of(idlest).filter(|cool| matches(hot, *cool)).min_by_key(rank)?])
            })
        })
    }
}

/// Returns the maximum minus the minimum; 0 for no values.
fn extent(values: impl Iterator<Item = f64>) -> f64 {
    let (least, greatest) = values.fold((f64::MAX, f64::MIN), |(least, greatest), v| (least.min(v), greatest.max(v)));
    (greatest - least).max(0.0)
}
