//! The first rows of a join whose lookups go to other replicasets.
//!
//! A join on the router reads all its outer rows before it sends their lookups. For `posts JOIN users ... ORDER BY
//! posts.at LIMIT 20` it must not read all posts, but the first 20 are too few if one of them has no user. So the join
//! runs with 20 posts, and again with more only if that gives fewer than 20 rows.

use super::{Consumer, Execution, Flow, Step};
use crate::Slot;
use crate::plan::{Node, Page};
use model::Value;

/// The largest factor by which a further attempt reads more outer rows.
const GROWTH_MAX: usize = 8;

impl<'a> Execution<'a> {
    pub(super) fn page(&mut self, page: &Page, consumer: Consumer<'_, 'a>) -> Step {
        let wanted = self.bounds_of(&page.rows)?.1;
        let mut outer_rows = i64::try_from(wanted.saturating_mul(page.outer_rows_per_row)).unwrap_or(i64::MAX);
        let history_len = self.exchange()?.history_len();
        let (mut values, count) = loop {
            let (mut values, mut count) = (Vec::new(), 0);
            self.frame[page.count] = Value::Integer(outer_rows);
            self.limit(&page.input, 0, wanted, &mut |this| {
                count += 1;
                this.save(&page.slots, &mut values).map(|()| Flow::Continue)
            })?;
            if count == wanted || self.frame[page.count] != Value::Boolean(true) || outer_rows == i64::MAX {
                break (values, count);
            }
            // No row of this attempt is returned, so it does not matter whether they change.
            self.exchange()?.truncate_history(history_len);
            // Read half as many again as the share of matches so far calls for.
            let growth = wanted.saturating_mul(3).div_ceil(2 * count.max(1)).clamp(2, GROWTH_MAX);
            outer_rows = outer_rows.saturating_mul(if count == 0 { GROWTH_MAX } else { growth } as i64);
        };
        let width = page.slots.len();
        for row in 0..count {
            self.restore(&page.slots, &mut values[row * width..][..width]);
            if consumer(self)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
        }
        Ok(Flow::Continue)
    }

    pub(super) fn page_input(&mut self, input: &Node, count: Slot, consumer: Consumer<'_, 'a>) -> Step {
        let mut seen = 0;
        let flow = self.run(input, &mut |this| {
            seen += 1;
            consumer(this)
        })?;
        if matches!(self.frame[count], Value::Integer(asked) if seen >= asked) {
            self.frame[count] = Value::Boolean(true);
        }
        Ok(flow)
    }
}
