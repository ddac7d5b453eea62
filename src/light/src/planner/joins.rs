//! Plans joins as nested loops: orders inner joins, and keeps a join on the storages if its inner rows are where its
//! outer rows are.

use super::cost::{self, Cost};
use super::{Location, Needs, Planner, Stream};
use crate::expr::Slots;
use crate::plan::Node;
use crate::relation::JoinKind;
use crate::{Expr, Relation};
use model::Result;

/// The largest number of inner joins whose order is chosen, with a large table and without. More are joined as written.
const REORDERED_MAX: usize = 16;
const REORDERED_SMALL_MAX: usize = 6;
/// The cost of a message that cannot be batched with those of other outer rows. An execution may send only a few.
const UNBATCHED_ROUND_COST: f64 = 1_000.0;

/// A relation among those that inner joins combine.
pub(super) struct Member<'r> {
    pub relation: &'r Relation,
    pub slots: Slots,
}

/// Collects the members and the conditions of a tree of inner joins.
pub(super) fn flatten<'r>(relation: &'r Relation, members: &mut Vec<Member<'r>>, conditions: &mut Vec<Expr>) {
    match relation {
        Relation::Join { left, right, kind: JoinKind::Inner } => {
            flatten(left, members, conditions);
            flatten(right, members, conditions);
        }
        Relation::Filter { input, condition } if !condition.may_fail() => {
            conditions.splice(..0, condition.conjuncts().iter().cloned());
            flatten(input, members, conditions);
        }
        relation => members.push(Member { relation, slots: relation.defined_slots() }),
    }
}

/// Whether a condition is never true if these slots are NULL.
pub(super) fn rejects_nulls(condition: &Expr, slots: &Slots) -> bool {
    let is_among = |operand: &Expr| matches!(operand, Expr::Slot(slot) if slots.contains(slot));
    match condition {
        Expr::Compare(_, a, b) => is_among(a) || is_among(b),
        Expr::In(operand, _) | Expr::Like { text: operand, .. } => is_among(operand),
        Expr::Not(operand) => matches!(&**operand, Expr::IsNull(operand) if is_among(operand)),
        other => is_among(other),
    }
}

/// Rewrites `(a LEFT JOIN b) JOIN c` as `(a JOIN c) LEFT JOIN b`, so that `a` and `c` can be joined in either order.
/// Returns None if no member is a left join that the others can do without.
fn with_left_join_last(members: &[Member<'_>], conditions: &[Expr]) -> Option<Relation> {
    members.iter().enumerate().rev().find_map(|(at, member)| {
        let Relation::Join { left, right, kind: JoinKind::Left } = member.relation else { return None };
        let slots = right.defined_slots();
        let is_read = conditions.iter().any(|condition| !condition.reads_only(&|slot| !slots.contains(&slot)));
        if is_read && !conditions.iter().any(|condition| rejects_nulls(condition, &slots)) {
            return None;
        }
        let others = members.iter().enumerate().map(|(own, it)| if own == at { &**left } else { it.relation });
        let inner = others.cloned().reduce(|joined, next| joined.join(next, JoinKind::Inner))?;
        Some(inner.join((**right).clone(), JoinKind::Left))
    })
}

impl Planner<'_> {
    pub(super) fn inner_joins(&mut self, relation: &Relation, mut needs: Needs) -> Result<Stream> {
        let mut members = Vec::new();
        flatten(relation, &mut members, &mut needs.conditions);
        // A member that reads earlier ones must follow them, and all their conditions.
        let is_lateral = members.iter().any(|member| !member.relation.free_slots().is_subset(&needs.known));
        let has_large_table = self.estimator.has_large_table();
        if has_large_table
            && !is_lateral
            && let Some(rewritten) = with_left_join_last(&members, &needs.conditions)
        {
            return self.plan(&rewritten, needs);
        }
        let in_written_order: Vec<usize> = (0..members.len()).collect();
        let mut best = self.join_in_order(&members, &in_written_order, &needs)?;
        if is_lateral || members.len() > if has_large_table { REORDERED_MAX } else { REORDERED_SMALL_MAX } {
            return Ok(best);
        }
        for first in self.first_members(&members, &needs)? {
            if members.len() > REORDERED_SMALL_MAX && self.is_short_of_steps() {
                break;
            }
            let order = self.greedy_order(&members, first, &needs)?;
            if order != in_written_order {
                let other = self.join_in_order(&members, &order, &needs)?;
                best = if other.cost_for(&needs) < best.cost_for(&needs) { other } else { best };
            }
        }
        Ok(best)
    }

    /// Returns the members to start from. If there are too many to try all, the most promising come first.
    fn first_members(&mut self, members: &[Member<'_>], needs: &Needs) -> Result<Vec<usize>> {
        let mut order: Vec<usize> = (0..members.len()).collect();
        if members.len() > REORDERED_SMALL_MAX {
            let ranks = members.iter().map(|member| self.lookup_rank(member, &needs.known, needs));
            let ranks = ranks.collect::<Result<Vec<_>>>()?;
            let gives_order =
                |at: &usize| needs.order.first().is_some_and(|key| members[*at].slots.contains(&key.slot));
            order.sort_by(|a, b| gives_order(b).cmp(&gives_order(a)).then(ranks[*a].total_cmp(&ranks[*b])));
        }
        Ok(order)
    }

    /// Rates a member as the next to join: by the cost of looking it up, and the rows that later lookups then get.
    fn lookup_rank(&mut self, member: &Member<'_>, known: &Slots, needs: &Needs) -> Result<f64> {
        let is_own = |condition: &&Expr| {
            condition.reads_only(&|slot| known.contains(&slot) || member.slots.contains(&slot))
                && !condition.reads_only(&|slot| known.contains(&slot))
        };
        let conditions: Vec<Expr> = needs.conditions.iter().filter(is_own).cloned().collect();
        let is_linked = |it: &Expr| !it.reads_only(&|slot| needs.known.contains(&slot) || member.slots.contains(&slot));
        let is_cross_join = *known != needs.known && !conditions.iter().any(is_linked);
        let lookup = self.plan(member.relation, Needs { conditions, ..Needs::knowing(known) })?;
        // A cross join repeats all later lookups, and narrows none of the rows so far.
        let penalty =
            if is_cross_join && lookup.rows > 1.0 && self.estimator.has_large_table() { lookup.rows } else { 1.0 };
        Ok((lookup.cost.total + lookup.rows) * penalty)
    }

    /// Orders the members: after `first`, always the one that is cheapest to look up.
    fn greedy_order(&mut self, members: &[Member<'_>], first: usize, needs: &Needs) -> Result<Vec<usize>> {
        let mut remaining: Vec<usize> = (0..members.len()).filter(|at| *at != first).collect();
        let (mut order, mut known) = (vec![first], &needs.known | &members[first].slots);
        while remaining.len() > 1 {
            let mut cheapest = (0, f64::INFINITY);
            for (place, member) in remaining.iter().map(|at| &members[*at]).enumerate() {
                let rank = self.lookup_rank(member, &known, needs)?;
                cheapest = if rank < cheapest.1 { (place, rank) } else { cheapest };
            }
            let next = remaining.remove(cheapest.0);
            known.extend(&members[next].slots);
            order.push(next);
        }
        order.extend(remaining);
        Ok(order)
    }

    fn join_in_order(&mut self, members: &[Member<'_>], order: &[usize], needs: &Needs) -> Result<Stream> {
        let (mut joined, mut known, mut conditions) = (None::<Stream>, needs.known.clone(), needs.conditions.clone());
        // An inner join may drop rows, so its inputs get a page but no limit.
        let ordered = Needs {
            order: needs.order.clone(),
            page: needs.page.clone(),
            stops_after: needs.stops_after,
            ..Needs::default()
        };
        for member in order.iter().map(|at| &members[*at]) {
            // The order of the rows comes from the first member that has several.
            let gives_order = joined.as_ref().is_none_or(|outer| outer.has_at_most_one_row);
            let mut of_outer = if gives_order { Needs::default() } else { ordered.clone() };
            of_outer.narrow(&|slot| known.contains(&slot));
            let own = if gives_order { ordered.clone() } else { Needs::default() };
            let mut own = Needs { conditions, outer: needs.outer.clone(), known: known.clone(), ..own };
            known.extend(&member.slots);
            conditions = own.narrow(&|slot| known.contains(&slot));
            joined = Some(match joined {
                Some(outer) => self.join(outer, &of_outer, member.relation, JoinKind::Inner, own)?,
                None => self.plan(member.relation, own)?,
            });
        }
        let joined = joined.ok_or_else(|| model::Error::internal("a join has no inputs"))?;
        Ok(self.filter(joined, conditions, &needs.known))
    }

    /// Plans a left join or a subquery. Each left row gives at least one row, so a limit applies to the left side too.
    pub(super) fn outer_join(
        &mut self,
        left: &Relation,
        right: &Relation,
        kind: JoinKind,
        mut needs: Needs,
    ) -> Result<Stream> {
        let right_slots = right.defined_slots();
        if kind == JoinKind::Left && needs.conditions.iter().any(|condition| rejects_nulls(condition, &right_slots)) {
            return self.inner_joins(&left.clone().join(right.clone(), JoinKind::Inner), needs);
        }
        let known = &needs.known | &left.defined_slots();
        let kept = needs.narrow(&|slot| known.contains(&slot));
        let inner = Needs { outer: needs.outer.clone(), ..Needs::knowing(&known) };
        let outer = self.plan(left, needs.clone())?;
        let joined = self.join(outer, &needs, right, kind, inner)?;
        Ok(self.filter(joined, kept, &needs.known))
    }

    /// Joins a relation to a stream. If the join runs on the router, `of_outer` says which outer rows it must read.
    fn join(
        &mut self,
        mut outer: Stream,
        of_outer: &Needs,
        relation: &Relation,
        kind: JoinKind,
        mut needs: Needs,
    ) -> Result<Stream> {
        needs.outer = match outer.location {
            Location::Router => None,
            _ => outer.sharding_key.clone().or(needs.outer),
        };
        let was_repeated = self.is_repeated;
        self.is_repeated |= !outer.has_at_most_one_row || outer.is_paged;
        let mut inner = self.subquery(relation, kind, needs.clone())?;
        let is_inner_local = matches!(inner.location, Location::Anywhere { .. });
        if !is_inner_local && needs.outer.is_some() {
            // The inner side cannot run on the outer row's storage, but parts of its plan may assume that they do. So
            // plan it again without that assumption.
            inner = self.subquery(relation, kind, Needs { outer: None, ..needs.clone() })?;
        }
        self.is_repeated = was_repeated;
        let mut round_cost = 0.0;
        match (&mut outer.location, &inner.location) {
            (_, Location::Anywhere { reads_tables: false })
            | (Location::Storages { .. }, Location::Anywhere { .. }) => {}
            (Location::Anywhere { reads_tables }, Location::Anywhere { .. }) => *reads_tables = true,
            _ => {
                needs.page.take_if(|_| outer.is_paged);
                (outer, inner) = (outer.needed_rows_on_router(of_outer), inner.needed_rows_on_router(&needs));
                round_cost = cost::ROUND;
                if !outer.has_at_most_one_row && inner.node.has_later_gathers() {
                    inner.cost = inner.cost.after(UNBATCHED_ROUND_COST);
                }
            }
        }
        if let (Some(key), Some(inner_key)) = (&mut outer.sharding_key, &inner.sharding_key) {
            // Record that the first expression of each inner key column equals the outer key, or is NULL. The inner
            // side's other expressions may differ from it, so they are left out.
            key.columns.iter_mut().zip(&inner_key.columns).for_each(|(all, inner)| all.extend(inner.first().cloned()));
        }
        let rows_per_outer_row = match kind {
            JoinKind::Inner => inner.rows,
            JoinKind::Left => inner.rows.max(1.0),
            JoinKind::Subquery { .. } => 1.0,
        };
        let keeps_rows_apart = inner.has_at_most_one_row || matches!(kind, JoinKind::Subquery { .. });
        let total = outer.cost.total + outer.rows.max(1.0) * inner.cost.total;
        let cost = Cost { startup: outer.cost.startup + inner.cost.startup, total }.after(round_cost);
        let is_blocking = round_cost > 0.0 && !outer.is_paged && !inner.is_paged && of_outer.limit.is_none();
        outer.wide_scans.extend(inner.wide_scans);
        Ok(Stream {
            node: Node::join(outer.node, inner.node, kind),
            sorted: if needs.order.is_empty() { outer.sorted } else { inner.sorted },
            row_key: match (keeps_rows_apart, outer.has_at_most_one_row) {
                (true, _) => outer.row_key,
                (false, is_one_row) => inner.row_key.filter(|_| is_one_row),
            },
            has_at_most_one_row: outer.has_at_most_one_row && keeps_rows_apart,
            is_paged: outer.is_paged || inner.is_paged,
            rows: outer.rows.max(1.0) * rows_per_outer_row,
            cost: if is_blocking { cost.blocking() } else { cost },
            ..outer
        })
    }
}
