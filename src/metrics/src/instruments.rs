//! Counters and latency histograms that the tx thread updates and any thread reads.
//!
//! With a single writer an update needs no locked instruction, so it costs as much as that of a plain integer. A second
//! writing thread would lose updates.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The upper bounds of the buckets of latency histograms, in seconds.
pub const BOUNDS_S: [f64; 16] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0];

const BUCKETS: usize = BOUNDS_S.len() + 1;

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    #[inline]
    pub fn increment(&self) {
        self.add(1);
    }

    #[inline]
    pub fn add(&self, count: u64) {
        self.0.store(self.get() + count, Relaxed);
    }

    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

#[derive(Debug, Default)]
pub struct Histogram {
    /// The sum of the observations in seconds, as the bits of an `f64`.
    sum_s: AtomicU64,
    counts: [Counter; BUCKETS],
}

/// The contents of a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Distribution {
    /// The observations in each bucket, not cumulative. The last bucket has no upper bound.
    pub counts: [u64; BUCKETS],
    pub sum_s: f64,
}

impl Histogram {
    pub const fn new() -> Self {
        Self { sum_s: AtomicU64::new(0), counts: [const { Counter::new() }; BUCKETS] }
    }

    #[inline]
    pub fn observe(&self, seconds: f64) {
        self.counts[bucket_of(&BOUNDS_S, seconds)].increment();
        self.sum_s.store((f64::from_bits(self.sum_s.load(Relaxed)) + seconds).to_bits(), Relaxed);
    }

    pub fn read(&self) -> Distribution {
        Distribution {
            counts: self.counts.each_ref().map(Counter::get),
            sum_s: f64::from_bits(self.sum_s.load(Relaxed)),
        }
    }
}

impl Distribution {
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// The index of the first bound that is not below the value. The search is linear because most requests are fast.
#[inline]
pub(crate) fn bucket_of(bounds: &[f64], value: f64) -> usize {
    bounds.iter().position(|bound| value <= *bound).unwrap_or(bounds.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        let histogram = Histogram::new();
        [0.0, 0.0001, 0.00011, 60.0, 61.0].into_iter().for_each(|seconds| histogram.observe(seconds));
        let read = histogram.read();
        assert_eq!([read.counts[0], read.counts[1], read.counts[15], read.counts[16]], [2, 1, 1, 1]);
        assert_eq!(read.count(), 5);
        assert!((read.sum_s - 121.00021).abs() < 1e-9);
    }
}
