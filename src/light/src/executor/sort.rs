//! Sorting, and top-k with an input that may be sorted by the first keys already.
//!
//! For `ORDER BY day DESC, id LIMIT 3` over an index on `day`, the input is read until there are 3 rows and `day`
//! changes. No later row can be among the first 3, so only the rows read so far are sorted.

use super::{Consumer, Execution, Flow, Step};
use crate::plan::Sort;
use crate::relation::SortKey;
use crate::value::compare;
use crate::{Budget, Outcome};
use model::Value;
use std::cmp::Ordering;

impl<'a> Execution<'a> {
    pub(super) fn sort(&mut self, sort: &Sort, consumer: Consumer<'_, 'a>) -> Step {
        let rows_max = match &sort.limit {
            Some(rows) => self.bounds_of(rows)?.1,
            None => usize::MAX,
        };
        if sort.presorted == sort.keys.len() || rows_max == 0 {
            return self.limit(&sort.input, 0, rows_max, consumer);
        }
        // A key that is not part of the rows is a value of an outer query, which is the same for all of them.
        let column_of = |key: &SortKey| Some((sort.slots.iter().position(|slot| *slot == key.slot)?, *key));
        let keys: Vec<(usize, SortKey)> = sort.keys.iter().filter_map(column_of).collect();
        let presorted = sort.keys[..sort.presorted].iter().filter_map(column_of).count();
        let width = sort.slots.len();
        let (mut values, mut count) = (Vec::new(), 0);
        self.run(&sort.input, &mut |this| {
            if count >= rows_max {
                let last: &[Value] = &values[(count - 1) * width..];
                if keys[..presorted].iter().any(|(at, key)| compare(&last[*at], &this.frame[key.slot]).is_ne()) {
                    return Ok(Flow::Stop);
                }
            }
            count += 1;
            this.save(&sort.slots, &mut values).map(|()| Flow::Continue)
        })?;
        for row in sorted_rows(&values, count, &keys, rows_max, self.budget)? {
            self.restore(&sort.slots, &mut values[row * width..][..width]);
            if consumer(self)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
        }
        Ok(Flow::Continue)
    }
}

/// Returns the numbers of the first `rows_max` rows, in order. Equal rows keep their order.
fn sorted_rows(
    values: &[Value],
    count: usize,
    keys: &[(usize, SortKey)],
    rows_max: usize,
    budget: &Budget,
) -> Outcome<Vec<usize>> {
    let width = values.len().checked_div(count).unwrap_or(0);
    let order = |a: &usize, b: &usize| {
        let by_key = |(at, key): &(usize, SortKey)| compare_by(key, &values[a * width + at], &values[b * width + at]);
        keys.iter().map(by_key).find(|order| order.is_ne()).unwrap_or_else(|| a.cmp(b))
    };
    let mut rows: Vec<usize> = (0..count).collect();
    if rows_max < count / 4 {
        rows.select_nth_unstable_by(rows_max, order);
        rows.truncate(rows_max);
    }
    budget.charge(rows.len() * (rows.len() + 1).ilog2() as usize)?;
    // This sort finds sorted runs, such as the results of several storages, and merges them.
    rows.sort_by(order);
    rows.truncate(rows_max);
    Ok(rows)
}

#[inline]
pub(super) fn compare_by(key: &SortKey, a: &Value, b: &Value) -> Ordering {
    let is_reversed = if a.is_null() || b.is_null() { key.nulls_first } else { key.descending };
    if is_reversed { compare(b, a) } else { compare(a, b) }
}
