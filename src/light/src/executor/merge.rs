//! Merges sorted inputs, such as the scans for each value in `state IN (1, 2) ORDER BY due`.
//!
//! An operator cannot be suspended, so the merge buffers the first rows of each input. When a buffer runs out, its input
//! runs again, skips the rows that it gave before, and fills a larger buffer. That gives the same rows, because a merge
//! runs only on a storage, which does not yield.

use super::sort::compare_by;
use super::{Consumer, Execution, Flow, Step};
use crate::plan::{Merge, Node};
use crate::relation::SortKey;
use crate::{Outcome, Slot};
use model::Value;
use std::cmp::Ordering;

/// The factor by which each further run of an input reads more rows.
const GROWTH: usize = 4;

/// One input, for one item of the list.
struct Branch<'b> {
    input: &'b Node,
    item: Option<(Slot, Value)>,
    /// The buffered rows, and the range of those that are not returned yet.
    values: Vec<Value>,
    unread: std::ops::Range<usize>,
    /// The number of rows that the input has given; None once it has no more.
    given: Option<usize>,
}

impl<'a> Execution<'a> {
    pub(super) fn merge_inputs(&mut self, merge: &Merge, consumer: Consumer<'_, 'a>) -> Step {
        let items = match &merge.list {
            Some((list, slot)) => match list.evaluate(&self.frame, self.budget)?.into_owned() {
                Value::Array(items) => items.into_iter().map(|item| Some((*slot, item))).collect(),
                _ => Vec::new(),
            },
            None => vec![None],
        };
        let first_rows = (2 * merge.expected_rows as usize / (items.len() * merge.inputs.len()).max(1)).max(2);
        let mut branches = Vec::new();
        for (item, input) in items.iter().flat_map(|item| merge.inputs.iter().map(move |input| (item.clone(), input))) {
            let mut branch = Branch { input, item, values: Vec::new(), unread: 0..0, given: Some(0) };
            self.refill(&mut branch, first_rows, &merge.slots)?;
            branches.extend(Some(branch).filter(|branch| !branch.unread.is_empty()));
        }
        // A key that is not part of the rows is the same for all of them.
        let column_of = |key: &SortKey| Some((merge.slots.iter().position(|slot| *slot == key.slot)?, *key));
        let (keys, width): (Vec<_>, _) = (merge.keys.iter().filter_map(column_of).collect(), merge.slots.len());
        let order = |a: &Branch<'_>, b: &Branch<'_>| {
            let (a, b) = (&a.values[a.unread.start * width..], &b.values[b.unread.start * width..]);
            let mut by_keys = keys.iter().map(|(at, key)| compare_by(key, &a[*at], &b[*at]));
            by_keys.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        };
        while let Some(next) = (0..branches.len()).min_by(|a, b| order(&branches[*a], &branches[*b])) {
            self.budget.charge(branches.len())?;
            let branch = &mut branches[next];
            self.restore(&merge.slots, &mut branch.values[branch.unread.start * width..][..width]);
            branch.unread.start += 1;
            if consumer(self)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
            if branch.unread.is_empty() {
                self.refill(branch, first_rows, &merge.slots)?;
            }
            if branch.unread.is_empty() {
                branches.remove(next);
            }
        }
        Ok(Flow::Continue)
    }

    /// Buffers the next rows of a branch, if it has any.
    fn refill(&mut self, branch: &mut Branch<'_>, first_rows: usize, slots: &[Slot]) -> Outcome<()> {
        let Some(given) = branch.given else { return Ok(()) };
        if let Some((slot, item)) = &branch.item {
            self.frame[*slot] = item.clone();
            self.charge_slots(&[*slot])?;
        }
        let (end, mut count) = (first_rows.max(given * GROWTH), 0);
        branch.values.clear();
        self.limit(branch.input, given, end, &mut |this| {
            count += 1;
            this.save(slots, &mut branch.values).map(|()| Flow::Continue)
        })?;
        (branch.unread, branch.given) = (0..count, (given + count == end).then_some(end));
        Ok(())
    }
}
