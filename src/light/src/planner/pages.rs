//! Plans LIMIT, and keeps a join on the router from reading all its outer rows for the first few results.
//!
//! If no operator between the LIMIT and the join drops rows, the limit applies to the outer rows as it is. Otherwise the
//! LIMIT becomes a `Page`, which runs with some outer rows, and again with more if they give too few results.

use super::cost::Cost;
use super::{Needs, Planner, Stream};
use crate::plan::{Node, Page};
use crate::relation::RowRange;
use crate::{Expr, Relation, Slot};
use model::Result;

/// The number of outer rows for each result from which the first attempt trusts the estimate, and its limit.
const TRUSTED_RATIO_MIN: f64 = 4.0;
const TRUSTED_RATIO_MAX: f64 = 32.0;

/// The offer of a LIMIT to run again if it gets too few rows.
#[derive(Clone)]
pub(super) struct PageRequest {
    /// The slot with the number of outer rows to read.
    count: Slot,
    /// The keys of an aggregation below the LIMIT, which must get all rows of a group or none.
    pub groups: Option<Vec<Slot>>,
}

impl PageRequest {
    /// The limit on the rows of one attempt.
    pub fn rows(&self) -> RowRange {
        RowRange { offset: Expr::NULL, count: Expr::Slot(self.count) }
    }
}

impl Planner<'_> {
    pub(super) fn limit(&mut self, input: &Relation, rows: &RowRange, needs: &Needs) -> Result<Stream> {
        let mut of_input = needs.of_whole_input();
        let mut page_count = None;
        if rows.count != Expr::NULL {
            // The lookups of a repeated join are batched, so it cannot read more outer rows in a later attempt.
            page_count = (!self.is_repeated && input.has_join_or_aggregate()).then(|| self.new_slot());
            of_input.page = page_count.map(|count| PageRequest { count, groups: None });
            (of_input.limit, of_input.stops_after) = (Some(rows.clone()), Some(self.estimator.rows_needed(rows)));
        }
        let guesses_before = self.estimator.guess_count;
        let mut stream = self.plan(input, of_input.clone())?;
        if stream.is_on_several_storages() {
            stream = stream.sort_in_place(&[], of_input.limit.as_ref()).on_router();
        }
        if let Some(count) = page_count.filter(|_| stream.is_paged) {
            let is_estimated = self.estimator.has_large_table() && self.estimator.guess_count == guesses_before;
            let outer_rows_per_row = if is_estimated { stream.outer_rows_per_row(count) } else { 1 };
            let (rows, slots) = (rows.clone(), Vec::new());
            stream = stream
                .then(|input| Node::Page(Box::new(Page { input: *input, rows, count, outer_rows_per_row, slots })));
        }
        let wanted = of_input.stops_after.unwrap_or(f64::INFINITY);
        let cost = Cost { total: stream.cost.of_first(wanted, stream.rows), ..stream.cost };
        let stream = Stream { sorted: 0, is_paged: false, rows: stream.rows.min(wanted), cost, ..stream };
        Ok(stream.then(|input| Node::Limit { input, rows: rows.clone() }))
    }
}

impl Stream {
    /// Makes a stream that is limited to `page.rows()` tell its page whether there are more.
    pub(super) fn into_page_input(self, page: &PageRequest) -> Self {
        let (count, estimated_rows) = (page.count, self.rows);
        Self { is_paged: true, ..self.on_router().then(|input| Node::PageInput { input, count, estimated_rows }) }
    }

    /// The number of outer rows with which the page of this slot begins, for each row that it needs. Half as many again
    /// as the estimate calls for cost less than another attempt.
    fn outer_rows_per_row(&self, page: Slot) -> usize {
        let mut ratio = 1.0;
        self.node.visit(&mut |node| match node {
            Node::PageInput { count, estimated_rows, .. } if *count == page => ratio = estimated_rows / self.rows,
            _ => {}
        });
        if ratio >= TRUSTED_RATIO_MIN { (1.5 * ratio).min(TRUSTED_RATIO_MAX) as usize } else { 1 }
    }

    /// Brings to the router the rows that a join there must read: all, unless the needs allow fewer.
    pub(super) fn needed_rows_on_router(self, needs: &Needs) -> Self {
        let has_whole_groups = |page: &&PageRequest| match (&page.groups, &self.row_key) {
            (Some(groups), Some(key)) => key.iter().all(|slot| groups.contains(slot)),
            (groups, _) => groups.is_none(),
        };
        let page = needs.page.as_ref().filter(|_| !self.is_paged && !self.has_at_most_one_row);
        match (&needs.limit, page.filter(has_whole_groups)) {
            (Some(limit), _) => self.sort(&needs.order, Some(limit)).on_router(),
            (None, Some(page)) => self.sort(&needs.order, Some(&page.rows())).into_page_input(page),
            (None, None) if self.is_paged => self,
            (None, None) => Self { cost: self.cost.blocking(), ..self.on_router() },
        }
    }
}
