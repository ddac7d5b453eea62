//! Plans subqueries, and decides from which side a semi-join starts.
//!
//! `a.x IN (SELECT y FROM b)` and `EXISTS (SELECT FROM b WHERE y = a.x)` select the same rows. The first reads `b` and
//! then looks `a` up; the second does the opposite. With a large table, each is also tried in the form of the other.
//! A row that is the same for all outer rows, such as the tag with a given name, can be read before both.

use super::cost::{self, Cost};
use super::joins::{flatten, rejects_nulls};
use super::key_lists::candidate_keys;
use super::{Location, Needs, Planner, Query, Stream, TemporarySlot};
use crate::expr::Slots;
use crate::plan::Node;
use crate::relation::{JoinKind, RowRange, SubqueryKind};
use crate::{Expr, Relation, Slot};
use model::Result;
use model::program::Comparison;

/// The cost of a plan below which its other form is not worth planning.
const REVERSED_COST_MIN: f64 = 500.0;

/// A subquery without the conditions that read the outer row.
struct Decorrelated {
    relation: Relation,
    /// The columns of the subquery and of the outer row that must be equal.
    inner: Slot,
    outer: Slot,
    /// If that equality is the only such condition, the remains of the subquery that must still be tested: its LIMIT.
    remainder: Option<Relation>,
}

impl Planner<'_> {
    /// Plans a whole query.
    pub(super) fn query(&mut self, query: &Query, known: &Slots) -> Result<Stream> {
        let (mut best, mut rewritten) = (self.after_subqueries(query, known)?, None);
        for (_, kind) in &query.uncorrelated {
            if !self.is_worth_rewriting(&best) {
                break;
            }
            let Some(other) = as_exists(rewritten.as_ref().unwrap_or(query), *kind) else { continue };
            if let Ok(stream) = self.after_subqueries(&other, known)
                && stream.cost.total < best.cost.total
            {
                (best, rewritten) = (stream, Some(other));
            }
        }
        for key in candidate_keys(&query.relation) {
            if !self.is_worth_rewriting(&best) {
                break;
            }
            let Some(other) = self.with_key_list(rewritten.as_ref().unwrap_or(query), key, known) else { continue };
            if let Ok(stream) = self.after_subqueries(&other, known)
                && stream.cost.total < best.cost.total
            {
                (best, rewritten) = (stream, Some(other));
            }
        }
        Ok(best)
    }

    fn is_worth_rewriting(&self, best: &Stream) -> bool {
        self.estimator.has_large_table() && best.cost.total >= REVERSED_COST_MIN && !self.is_short_of_steps()
    }

    /// Plans the uncorrelated subqueries, and then the query that reads their results.
    fn after_subqueries(&mut self, query: &Query, known: &Slots) -> Result<Stream> {
        let (mut first, mut known) = (Vec::new(), known.clone());
        for (relation, kind) in &query.uncorrelated {
            first.push((self.subquery(relation, *kind, Needs::knowing(&known))?, *kind));
            if let JoinKind::Subquery { result, .. } = kind {
                known.insert(*result);
            }
        }
        Ok(self.plan(&query.relation, Needs::knowing(&known))?.on_router().after(first))
    }

    /// Plans the inner side of a join. A subquery needs at most one or two of its rows.
    pub(super) fn subquery(&mut self, relation: &Relation, kind: JoinKind, mut needs: Needs) -> Result<Stream> {
        let JoinKind::Subquery { kind, result } = kind else { return self.plan(relation, needs) };
        needs.stops_after = (kind == SubqueryKind::Exists).then_some(1.0);
        let mut stream = self.plan(relation, needs)?;
        self.estimator.subquery_rows.insert(result, stream.rows);
        let limit = match kind {
            SubqueryKind::Exists => {
                stream.cost.total = stream.cost.of_first(1.0, stream.rows);
                RowRange::first(1)
            }
            SubqueryKind::Scalar(_) => RowRange::first(2),
            SubqueryKind::List(_) => return Ok(stream),
        };
        let is_remote = matches!(stream.location, Location::Storages { .. });
        Ok(if is_remote { stream.sort_in_place(&[], Some(&limit)) } else { stream })
    }

    pub(super) fn outer_join_or_subquery(
        &mut self,
        left: &Relation,
        right: &Relation,
        kind: JoinKind,
        needs: Needs,
    ) -> Result<Stream> {
        let JoinKind::Subquery { kind: own_kind @ (SubqueryKind::Exists | SubqueryKind::Scalar(_)), result } = kind
        else {
            return self.outer_join(left, right, kind, needs);
        };
        let mut as_written = self.outer_join(left, right, kind, needs.clone())?;
        let may_change = self.estimator.has_large_table()
            && as_written.cost_for(&needs) >= REVERSED_COST_MIN
            && !self.is_repeated
            && needs.outer.is_none()
            && !self.is_short_of_steps();
        if may_change
            && let Ok(Some(other)) = self.with_fixed_row_first(left, right, kind, &needs)
            && other.cost_for(&needs) < as_written.cost_for(&needs)
        {
            as_written = other;
        }
        // `(SELECT ...) IS NOT NULL` and `(SELECT ...) = 1` also keep only the rows that have a match.
        let needs_match = |condition: &Expr| match own_kind {
            SubqueryKind::Exists => *condition == Expr::Slot(result),
            _ => rejects_nulls(condition, &Slots::from([result])),
        };
        let may_reverse = may_change && needs.conditions.iter().any(needs_match);
        let Some(subquery) = may_reverse.then(|| decorrelate(right, &left.defined_slots(), &needs.known)).flatten()
        else {
            return Ok(as_written);
        };
        let list = self.temporary_slot(TemporarySlot::SubqueryList, result);
        let list_kind = JoinKind::Subquery { kind: SubqueryKind::List(subquery.inner), result: list };
        let mut of_main = needs.clone();
        of_main.known.insert(list);
        of_main.conditions.push(Expr::In(Box::new(Expr::Slot(subquery.outer)), Box::new(Expr::Slot(list))));
        let reversed = self.subquery(&subquery.relation, list_kind, Needs::knowing(&needs.known)).and_then(|items| {
            let remainder = subquery.remainder.as_ref().filter(|_| own_kind == SubqueryKind::Exists);
            let main = self.outer_join(left, remainder.unwrap_or(right), kind, of_main)?;
            Ok(main.needed_rows_on_router(&needs).after(vec![(items, list_kind)]))
        });
        Ok(reversed.ok().filter(|it| it.cost_for(&needs) < as_written.cost_for(&needs)).unwrap_or(as_written))
    }

    /// If a subquery joins a row that a unique key fixes, reads that row first. The subquery then has one table less, and
    /// its lookups may fit in one round.
    fn with_fixed_row_first(
        &mut self,
        left: &Relation,
        right: &Relation,
        kind: JoinKind,
        needs: &Needs,
    ) -> Result<Option<Stream>> {
        let (mut joins, mut members, mut conditions) = (right, Vec::new(), Vec::new());
        while let Relation::Limit { input, .. } | Relation::Compute { input, .. } | Relation::Sort { input, .. } = joins
        {
            joins = input;
        }
        flatten(joins, &mut members, &mut conditions);
        for member in members.iter().filter(|it| members.len() > 1 && matches!(it.relation, Relation::Table { .. })) {
            let known = &needs.known | &member.slots;
            let is_own = |condition: &&Expr| condition.reads_only(&|slot| known.contains(&slot));
            let own: Vec<Expr> = conditions.iter().filter(is_own).cloned().collect();
            // Without such a row its columns are NULL, and its conditions, which stay, must reject that. They also run
            // if no outer row asks for them.
            if !own.iter().any(|it| rejects_nulls(it, &member.slots))
                || own.iter().any(|it| it.may_fail() || it.is_volatile())
            {
                continue;
            }
            let row = self.plan(member.relation, Needs { conditions: own, ..Needs::knowing(&needs.known) })?;
            if row.has_at_most_one_row {
                let rest = without_table(right, &member.slots);
                let main = self.outer_join_or_subquery(left, &rest, kind, Needs { known, ..needs.clone() })?;
                return Ok(Some(main.needed_rows_on_router(needs).after(vec![(row, JoinKind::Left)])));
            }
        }
        Ok(None)
    }
}

impl Stream {
    /// Runs subqueries first, once each. The stream must be on the router.
    fn after(mut self, subqueries: Vec<(Stream, JoinKind)>) -> Self {
        let mut first = None;
        for (subquery, kind) in subqueries {
            let subquery = subquery.on_router();
            self.cost = Cost::after(self.cost, subquery.cost.total + cost::ROUND);
            self.wide_scans.extend(subquery.wide_scans);
            first = Some(Node::join(first.unwrap_or(Node::Single), subquery.node, kind));
        }
        match first {
            Some(first) => self.then(|main| Node::join(first, *main, JoinKind::Inner)),
            None => self,
        }
    }
}

/// Removes the table that fills these slots from its inner join.
fn without_table(relation: &Relation, slots: &Slots) -> Relation {
    let mut rest = relation.clone();
    rest.change_relations(&mut |relation| match relation {
        Relation::Table { .. } if relation.defined_slots() == *slots => *relation = Relation::Single,
        Relation::Join { left, right, kind: JoinKind::Inner } => match (&mut **left, &mut **right) {
            (Relation::Single, other) | (other, Relation::Single) => {
                *relation = std::mem::replace(other, Relation::Single)
            }
            _ => {}
        },
        _ => {}
    });
    rest
}

/// Takes the conditions on the outer row out of a subquery. Returns None unless one of them is an
/// equality of two columns.
fn decorrelate(subquery: &Relation, outer_slots: &Slots, known: &Slots) -> Option<Decorrelated> {
    let (mut relation, mut limit) = (subquery, None);
    if let Relation::Limit { input, rows } = relation {
        (relation, limit) = (input, Some(rows.clone()));
    }
    while let Relation::Compute { input, .. } | Relation::Sort { input, .. } = relation {
        relation = input;
    }
    let mut conditions = Vec::new();
    while let Relation::Filter { input, condition } = relation {
        conditions.splice(..0, condition.conjuncts().iter().cloned());
        relation = input;
    }
    // The subquery is going to read rows that no outer row asks for, so it must not fail on them.
    if subquery.may_fail() || !relation.free_slots().is_subset(known) {
        return None;
    }
    let own = relation.defined_slots();
    let (uncorrelated, correlated): (Vec<_>, Vec<_>) =
        conditions.into_iter().partition(|it| it.reads_only(&|slot| own.contains(&slot) || known.contains(&slot)));
    let (inner, outer) = correlated.iter().find_map(|condition| {
        let Expr::Compare(Comparison::Equal, a, b) = condition else { return None };
        let (&Expr::Slot(a), &Expr::Slot(b)) = (&**a, &**b) else { return None };
        [(a, b), (b, a)].into_iter().find(|(inner, outer)| own.contains(inner) && outer_slots.contains(outer))
    })?;
    let remainder = match limit {
        _ if correlated.len() > 1 => None,
        Some(rows) if rows.offset != Expr::NULL => None,
        Some(rows) => Some(Relation::Limit { input: Box::new(Relation::Single), rows }),
        None => Some(Relation::Single),
    };
    Some(Decorrelated { relation: relation.clone().filter(Expr::all(uncorrelated)), inner, outer, remainder })
}

/// Rewrites the condition `column IN (subquery)` of an uncorrelated subquery as EXISTS. Returns None for a subquery that
/// is used in another way.
fn as_exists(query: &Query, kind: JoinKind) -> Option<Query> {
    let JoinKind::Subquery { kind: SubqueryKind::List(item), result } = kind else { return None };
    let mut query = query.clone();
    let (subquery, _) = query.uncorrelated.remove(query.uncorrelated.iter().position(|(_, own)| *own == kind)?);
    let mut subquery = Some(subquery).filter(|subquery| !subquery.may_fail());
    query.relation.change_relations(&mut |relation| {
        let Relation::Filter { input, condition } = relation else { return };
        // IN is tested below the input's expressions, and EXISTS above them, where they would meet more rows.
        if input.may_fail() {
            return;
        }
        let tested = condition.conjuncts().iter().enumerate().find_map(|(at, conjunct)| match conjunct {
            Expr::In(value, list) if matches!(**value, Expr::Slot(_)) && **list == Expr::Slot(result) => {
                Some((at, value))
            }
            _ => None,
        });
        let Some(((at, value), subquery)) = tested.and_then(|tested| Some((tested, subquery.take()?))) else { return };
        let matching = subquery.filter(Expr::Compare(Comparison::Equal, Box::new(Expr::Slot(item)), value.clone()));
        let mut others = condition.conjuncts().to_vec();
        others.remove(at);
        let outer = std::mem::replace(&mut **input, Relation::Single).filter(Expr::all(others));
        *relation =
            outer.join(matching, JoinKind::Subquery { kind: SubqueryKind::Exists, result }).filter(Expr::Slot(result));
    });
    query.relation.defined_slots().contains(&result).then_some(query)
}
