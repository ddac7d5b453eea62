//! Reads a table with several scans, where a single one would read too much.
//!
//! | the query has | the plan |
//! |---|---|
//! | `a = 1 OR b = 2`; `(a, b) > (1, 2)` | a scan for each branch, which skips the rows of earlier branches |
//! | `a IN (1, 2) ORDER BY b LIMIT 9` | a scan for each value, merged in order |
//! | `ORDER BY a DESC, b LIMIT 9` | a scan of the distinct values of `a`, and for each a scan in the order of `b` |

use super::access::{AccessPath, Restricted, Source};
use super::cost::Cost;
use super::{Needs, Planner, Stream, TemporarySlot};
use crate::plan::{Merge, Node, Scan};
use crate::relation::JoinKind;
use crate::{Expr, Slot};
use model::program::Comparison;

/// The limits on an OR that is split. Each branch gets a copy of those before it.
const BRANCHES_MAX: usize = 16;
const DISJUNCTION_BYTES_MAX: usize = 16 << 10;
/// The maximum number of scans that are planned as parts of combinations, for one query.
const PARTS_MAX: usize = 256;
/// The cost of each further scan, apart from its rows.
const SCAN_COST: f64 = 3.0;

impl Planner<'_> {
    /// Returns the cheapest way to read a table. Only the conditions in `splittable` may lead to several scans.
    pub(super) fn cheapest_read(
        &mut self,
        restricted: &Restricted<'_>,
        source: Source<'_>,
        needs: &Needs,
        splittable: &[Expr],
    ) -> Stream {
        let mut paths = restricted.paths(&mut self.estimator);
        let is_page = needs.stops_after.is_some() && !needs.order.is_empty();
        let mut others: Vec<Stream> = Vec::new();
        if is_page {
            others.extend(paths.iter().filter_map(|path| self.value_by_value(source, path, needs)));
        }
        let single = self.scan(source, paths.swap_remove(0), needs);
        for condition in splittable.iter().filter(|_| single.cost.total > 2.0 * SCAN_COST) {
            match condition {
                Expr::Or(branches) if branches.len() <= BRANCHES_MAX => {
                    let rest = needs.without(condition);
                    others.extend(is_page.then(|| self.union(source, branches, &rest)).flatten());
                    others.extend(self.union(source, branches, &Needs { order: Vec::new(), ..rest }));
                }
                Expr::In(value, list) if is_page => {
                    others.extend(self.merged_list(source, value, list, &needs.without(condition), single.rows));
                }
                _ => {}
            }
        }
        // As for a single scan, a LIMIT without an order favours no plan.
        let cost = |stream: &Stream| if is_page { stream.cost_for(needs) } else { stream.cost.total };
        let rows = single.rows;
        let others = others.into_iter().map(|other| Stream { rows: other.rows.min(rows), ..other });
        others.fold(single, |best, other| if cost(&other) < cost(&best) { other } else { best })
    }

    /// Plans one scan of a combination; None once too many were tried.
    fn part(&mut self, source: Source<'_>, needs: &Needs, added: &[Expr]) -> Option<Stream> {
        self.parts += 1;
        if self.parts > PARTS_MAX {
            return None;
        }
        let needs = Needs { conditions: [&needs.conditions, added].concat(), ..needs.clone() };
        Some(self.cheapest_read(&Restricted::new(source, &needs), source, &needs, added))
    }

    fn union(&mut self, source: Source<'_>, branches: &[Expr], needs: &Needs) -> Option<Stream> {
        if branches.iter().map(Expr::size_bytes).sum::<usize>() > DISJUNCTION_BYTES_MAX {
            return None;
        }
        let is_not_true = |branch: &Expr| Expr::IsDistinct(Box::new(branch.clone()), Box::new(Expr::boolean(true)));
        let mut parts = Vec::with_capacity(branches.len());
        for (at, branch) in branches.iter().enumerate() {
            let part = self.part(source, needs, branch.conjuncts())?;
            let cost = part.cost.after(SCAN_COST);
            parts.push(Stream { cost, ..part.filter(branches[..at].iter().map(is_not_true).collect()) });
        }
        if needs.order.is_empty() {
            return Some(Stream::append(parts));
        }
        let sorted = parts.iter().map(|part| part.sorted).min().filter(|sorted| *sorted > 0)?;
        // The merge reads a page from each branch, however few of its rows are returned.
        let startup: f64 = parts.iter().map(|part| part.cost_for(needs)).sum();
        let all = Stream::append(parts);
        let Node::Append(inputs) = all.node else { return None };
        let cost = Cost { startup, total: all.cost.total.max(startup) };
        Some(Stream { node: merge(inputs, None, needs, sorted), sorted, cost, ..all })
    }

    /// `rows` is the estimate for the whole list. That of one scan is for an average value, which may be far more frequent.
    fn merged_list(
        &mut self,
        source: Source<'_>,
        value: &Expr,
        list: &Expr,
        needs: &Needs,
        rows: f64,
    ) -> Option<Stream> {
        let Expr::Slot(column) = *value else { return None };
        if !list.reads_only(&|slot| needs.known.contains(&slot)) {
            return None;
        }
        let (item, mut needs) = (self.temporary_slot(TemporarySlot::ListItem, column), needs.clone());
        if !needs.known.insert(item) {
            return None;
        }
        let equality = Expr::Compare(Comparison::Equal, Box::new(value.clone()), Box::new(Expr::Slot(item)));
        let part = self.part(source, &needs, &[equality]).filter(|part| part.sorted > 0)?;
        let length = self.estimator.list_length(list).max(1.0);
        let runs = length.min(rows / part.rows);
        let cost = Cost { startup: runs * part.cost.startup, total: runs * part.cost.total };
        Some(Stream {
            node: merge(vec![part.node], Some((list.clone(), item)), &needs, part.sorted),
            has_at_most_one_row: false,
            rows: runs * part.rows,
            cost: cost.after(length * 2.0 * SCAN_COST),
            ..part
        })
    }

    /// If a path gives only the first sort keys, steps through the distinct values of its first ordered column, and reads
    /// the rows of each in the remaining order.
    fn value_by_value(&mut self, source: Source<'_>, path: &AccessPath, needs: &Needs) -> Option<Stream> {
        let (scan, key) = (&path.scan, source.key_of(path.scan.index));
        let is_partly_sorted = scan.order.is_some() && path.sorted < needs.order.len();
        let has_one_prefix = path.is_one_run && scan.prefix.iter().all(|values| values.is_single());
        let &[position, _, ..] = &key[scan.prefix.len()..] else { return None };
        let column = source.slot_of(position).filter(|_| is_partly_sorted && has_one_prefix)?;
        // Without statistics, few rows are assumed to have each value, and sorting those is cheaper.
        let distinct = self.estimator.column(column)?.distinct;
        let (value, mut needs) = (self.temporary_slot(TemporarySlot::DistinctValue, column), needs.clone());
        needs.known.insert(value);
        let is_same = Expr::IsDistinct(Box::new(Expr::Slot(column)), Box::new(Expr::Slot(value))).negated();
        let inner = self.part(source, &needs, &[is_same]).filter(|inner| inner.sorted > path.sorted)?;
        let values = Node::DistinctScan(Box::new(Scan { columns: vec![(position, value)], ..scan.clone() }));
        let total = (distinct * (inner.cost.total + 2.0 * SCAN_COST)).max(path.cost.total);
        Some(Stream {
            node: Node::join(values, inner.node, JoinKind::Inner),
            has_at_most_one_row: false,
            rows: path.rows,
            cost: Cost { startup: inner.cost.startup, total },
            ..inner
        })
    }
}

impl Needs {
    fn without(&self, condition: &Expr) -> Needs {
        let mut needs = self.clone();
        needs.conditions.retain(|other| other != condition);
        needs
    }
}

fn merge(inputs: Vec<Node>, list: Option<(Expr, Slot)>, needs: &Needs, sorted: usize) -> Node {
    let (keys, expected_rows) = (needs.order[..sorted].to_vec(), needs.stops_after.unwrap_or(0.0) as u32);
    Node::Merge(Box::new(Merge { inputs, list, keys, expected_rows, slots: Vec::new() }))
}
