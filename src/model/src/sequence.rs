//! Sequences: cluster-wide unique numbers, which instances lease in ranges.

use crate::error::{Code, Error, Result};
use crate::types::ColumnType;
use serde::{Deserialize, Serialize};

/// The id of a sequence in the catalog; never reused.
pub type SequenceId = u64;

/// The default number of values that an instance leases at once.
pub const CACHE_DEFAULT: u32 = 100;
pub const CACHE_MAX: u32 = 1_000_000;

/// The definition of a sequence: `start`, `start + increment`, ... between `min` and `max`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    /// The sequence's id; 0 until the catalog assigns one.
    pub id: SequenceId,
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    /// The number of values that an instance leases at once.
    pub cache: u32,
    /// The type after AS in CREATE SEQUENCE, unless it is BIGINT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ty: Option<ColumnType>,
}

impl Default for Sequence {
    fn default() -> Self {
        Self { id: 0, start: 1, increment: 1, min: 1, max: i64::MAX, cache: CACHE_DEFAULT, ty: None }
    }
}

impl Sequence {
    /// Errors: `InvalidStatement` with the rule that is broken.
    pub fn validate(&self) -> Result<()> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        if self.increment == 0 {
            return invalid("the increment of a sequence must not be 0".into());
        }
        if self.min >= self.max {
            return invalid(format!("MINVALUE ({}) has to be less than MAXVALUE ({})", self.min, self.max));
        }
        if !(self.min..=self.max).contains(&self.start) {
            return invalid(format!("START ({}) is not between {} and {}", self.start, self.min, self.max));
        }
        if !(1..=CACHE_MAX).contains(&self.cache) {
            return invalid(format!("CACHE ({}) must be from 1 to {CACHE_MAX}", self.cache));
        }
        Ok(())
    }

    /// Moves `min` and `max` to the limits of a column's new type, if they were at the limits of its old type.
    pub fn adjust_limits_to_type(&mut self, before: (i64, i64), after: (i64, i64)) {
        self.min = if self.min == before.0 { after.0 } else { self.min };
        self.max = if self.max == before.1 { after.1 } else { self.max };
    }

    /// Takes up to `count` values starting at `from`. Returns how many were available, and the next value, if there is
    /// one.
    pub fn available_values(&self, from: i64, count: u32) -> (u32, Option<i64>) {
        let end = if self.increment > 0 { self.max } else { self.min };
        let available = (i128::from(end) - i128::from(from)) / i128::from(self.increment) + 1;
        let taken = u32::try_from(available.clamp(0, i128::from(count))).unwrap_or(count);
        let next = i128::from(from) + i128::from(taken) * i128::from(self.increment);
        let next = i64::try_from(next).ok().filter(|next| (self.min..=self.max).contains(next));
        (taken, next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn consecutive_ranges_cover_the_sequence(
            start in -50i64..50, increment in prop_oneof![-7i64..=-1, 1i64..=7], counts in proptest::collection::vec(1u32..9, 1..60),
        ) {
            let sequence = Sequence { start, increment, min: -60, max: 60, ..Sequence::default() };
            let (mut numbers, mut next) = (Vec::new(), Some(start));
            for count in counts {
                let Some(from) = next else { break };
                let (taken, after) = sequence.available_values(from, count);
                prop_assert!(taken >= 1 && taken <= count);
                numbers.extend((0..i64::from(taken)).map(|n| from + n * increment));
                next = after;
                prop_assert!(after.is_some() || taken <= count);
            }
            for (at, number) in numbers.iter().enumerate() {
                prop_assert_eq!(*number, start + at as i64 * increment);
                prop_assert!((-60..=60).contains(number));
            }
            if next.is_none() {
                let beyond = start + numbers.len() as i64 * increment;
                prop_assert!(!(-60..=60).contains(&beyond));
            }
        }
    }

    #[test]
    fn the_maximum_value_is_usable() {
        let sequence = Sequence { start: i64::MAX - 1, ..Sequence::default() };
        assert_eq!(sequence.available_values(i64::MAX - 1, 10), (2, None));
        assert_eq!(sequence.available_values(5, 10), (10, Some(15)));
        assert!(Sequence { min: 5, max: 1, ..Sequence::default() }.validate().is_err());
        assert!(Sequence { increment: 0, ..Sequence::default() }.validate().is_err());
        assert!(Sequence { start: 0, ..Sequence::default() }.validate().is_err());
    }
}
