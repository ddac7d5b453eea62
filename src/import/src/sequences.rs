//! Compares imported ids with the sequence of their column, which must not issue them again.

use model::Sequence;

/// The ids of a batch that are within the limits of a sequence.
pub struct LoadedIds {
    ids: Vec<i64>,
    increment: i64,
}

impl LoadedIds {
    pub fn new(sequence: &Sequence, ids: impl Iterator<Item = i64>) -> Self {
        Self { ids: ids.filter(|id| sequence.contains(*id)).collect(), increment: sequence.increment }
    }

    /// Maps values so that the sequence ascends.
    fn rank(&self, value: i64) -> i128 {
        i128::from(value) * i128::from(self.increment.signum())
    }

    /// Returns how many values from `next` on the sequence must skip, and the last of them; None if it is past all ids.
    pub fn values_to_skip(&self, next: i64) -> Option<(u128, i64)> {
        let distance = self.ids.iter().map(|id| self.rank(*id) - self.rank(next)).max().filter(|it| *it >= 0)?;
        let steps = distance / i128::from(self.increment).abs();
        let last = i128::from(next) + steps * i128::from(self.increment);
        Some((steps.unsigned_abs() + 1, i64::try_from(last).ok()?))
    }

    /// Whether an id is among the values from `from` up to, but without, `until`. None is that end of the sequence.
    pub fn has_any_between(&self, from: Option<i64>, until: Option<i64>) -> bool {
        let range = from.map_or(i128::MIN, |from| self.rank(from))..until.map_or(i128::MAX, |until| self.rank(until));
        self.ids.iter().any(|id| range.contains(&self.rank(*id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(increment: i64, ids: &[i64]) -> LoadedIds {
        LoadedIds::new(&Sequence { increment, min: i64::MIN, max: 100, ..Sequence::default() }, ids.iter().copied())
    }

    #[test]
    fn a_sequence_keeps_its_direction_its_step_and_its_limits() {
        assert_eq!(loaded(1, &[3, 1, 101]).values_to_skip(1), Some((3, 3)));
        assert_eq!(loaded(1, &[3]).values_to_skip(3), Some((1, 3)));
        assert_eq!(loaded(10, &[3]).values_to_skip(4), None);
        assert_eq!(loaded(10, &[25]).values_to_skip(1), Some((3, 21)));
        assert_eq!(loaded(-2, &[7, -6]).values_to_skip(-1), Some((3, -5)));
        assert_eq!(loaded(-1, &[i64::MIN]).values_to_skip(0), Some(((1 << 63) + 1, i64::MIN)));
    }

    #[test]
    fn a_range_has_its_first_value_but_not_its_end() {
        for sign in [1, -1] {
            let (ids, at) = (loaded(sign, &[5 * sign]), |value: i64| Some(value * sign));
            assert!(ids.has_any_between(at(5), at(6)) && ids.has_any_between(None, None));
            assert!(!ids.has_any_between(None, at(5)) && !ids.has_any_between(at(6), None));
        }
    }
}
