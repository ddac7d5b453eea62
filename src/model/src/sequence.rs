//! Sequences: cluster-wide unique numbers, which instances lease in ranges.

use crate::error::{Code, Error, Result};
use crate::sqlstate;
use crate::types::ColumnType;
use serde::{Deserialize, Serialize};

/// The id of a sequence in the catalog; never reused.
pub type SequenceId = u64;

/// The default number of values that an instance leases at once.
pub const CACHE_DEFAULT: u32 = 100;
pub const CACHE_MAX: u32 = 1_000_000;
/// PostgreSQL's limit on names, to which it shortens those that it generates.
const GENERATED_NAME_BYTES_MAX: usize = 63;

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
    /// Whether it continues at one limit after it has reached the other. Since format 11.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cycle: bool,
    /// Whether only the Raft leader leases values, so that all instances get them in order. Since format 17.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ordered: bool,
}

impl Default for Sequence {
    fn default() -> Self {
        Self {
            id: 0,
            start: 1,
            increment: 1,
            min: 1,
            max: i64::MAX,
            cache: CACHE_DEFAULT,
            ty: None,
            cycle: false,
            is_ordered: false,
        }
    }
}

impl Sequence {
    /// Checks that the options fit together. Errors: `InvalidStatement` with the rule that is broken.
    pub fn validate(&self) -> Result<()> {
        let invalid = |message: String| Err(invalid_option(message));
        if self.increment == 0 {
            return invalid("the increment of a sequence must not be 0".into());
        }
        if self.min >= self.max {
            return invalid(format!("MINVALUE ({}) has to be less than MAXVALUE ({})", self.min, self.max));
        }
        if !self.contains(self.start) {
            return invalid(format!("START ({}) is not between {} and {}", self.start, self.min, self.max));
        }
        if !(1..=CACHE_MAX).contains(&self.cache) {
            return invalid(format!("CACHE ({}) must be from 1 to {CACHE_MAX}", self.cache));
        }
        Ok(())
    }

    /// The CACHE that clients see. A dump that has it recreates a sequence with the same order of values.
    pub fn declared_cache(&self) -> u32 {
        if self.is_ordered { 1 } else { self.cache }
    }

    pub fn value_type(&self) -> ColumnType {
        self.ty.unwrap_or(ColumnType::BigInt)
    }

    /// Whether a value is within the limits.
    pub fn contains(&self, value: i64) -> bool {
        (self.min..=self.max).contains(&value)
    }

    /// Whether a type can hold all of its values.
    pub fn fits(&self, ty: ColumnType) -> bool {
        let (lowest, highest) = ty.integer_range();
        self.min >= lowest && self.max <= highest
    }

    /// Takes the type of the column that owns it, or BIGINT if its limits need that.
    pub fn set_type_of_column(&mut self, ty: ColumnType) {
        self.ty = (ty != ColumnType::BigInt && self.fits(ty)).then_some(ty);
    }

    /// The value that follows `value`; None at the end.
    pub fn value_after(&self, value: i64) -> Option<i64> {
        value.checked_add(self.increment).filter(|next| self.contains(*next)).or(self.start_of_cycle())
    }

    fn start_of_cycle(&self) -> Option<i64> {
        self.cycle.then_some(if self.increment > 0 { self.min } else { self.max })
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
        let next = i64::try_from(next).ok().filter(|next| self.contains(*next));
        (taken, next.or(self.start_of_cycle()))
    }
}

/// The error for options of a sequence that do not fit together.
pub fn invalid_option(message: String) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// The name that PostgreSQL gives the sequence of a column. `number` counts the earlier names that were taken.
pub fn column_sequence_name(table: &str, column: &str, number: u32) -> String {
    let suffix = if number == 0 { "seq".to_owned() } else { format!("seq{number}") };
    let bytes_max = GENERATED_NAME_BYTES_MAX - suffix.len() - 2;
    // The longer part is shortened first, and the column if both are equally long.
    let table_bytes = table.len().min(bytes_max.saturating_sub(column.len()).max(bytes_max.div_ceil(2)));
    format!("{}_{}_{suffix}", prefix(table, table_bytes), prefix(column, bytes_max - table_bytes))
}

fn prefix(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max).rev().find_map(|end| text.get(..end)).unwrap_or_default()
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
    fn long_names_are_shortened_as_in_postgresql() {
        let (table, column) = ("t".repeat(60), "c".repeat(60));
        assert_eq!(column_sequence_name("t", "id", 0), "t_id_seq");
        assert_eq!(column_sequence_name(&table, "id", 0), format!("{}_id_seq", &table[..56]));
        assert_eq!(column_sequence_name("t", &column, 0), format!("t_{}_seq", &column[..57]));
        assert_eq!(column_sequence_name(&table, &column, 1), format!("{}_{}_seq1", &table[..29], &column[..28]));
        assert_eq!(column_sequence_name(&"ü".repeat(30), "idx", 0), format!("{}_idx_seq", "ü".repeat(27)));
    }

    #[test]
    fn a_cycle_continues_at_the_other_limit() {
        let sequence = Sequence { start: 2, max: 5, increment: 2, cycle: true, ..Sequence::default() };
        assert_eq!(sequence.available_values(2, 10), (2, Some(1)));
        assert_eq!((sequence.value_after(3), sequence.value_after(5)), (Some(5), Some(1)));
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
