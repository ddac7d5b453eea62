//! The steps before and after planning: moving constant expressions out of the operators, dropping the columns that
//! nothing reads, and completing the fragments.

use super::{Query, unsupported};
use crate::expr::Slots;
use crate::plan::{Fragment, Gather, Join, Node, Plan, Routing, SLOTS_MAX};
use crate::relation::{JoinKind, RowRange, SubqueryKind};
use crate::{Budget, Expr, Slot};
use crud::change::ChangeColumns;
use foldhash::HashMap;
use model::{Error, Result, Table, TableId};
use std::sync::Arc;

/// The maximum number of operators that can be active at once. Each takes stack space on a fiber.
const OPERATORS_MAX: usize = 48;
/// The maximum number of times that an execution waits for storages. More means that lookups are not being batched.
const ROUNDS_MAX: usize = 16;
/// The same for a recursive query, which waits once for each step.
const RECURSION_ROUNDS_MAX: usize = 64;
/// An estimate of an operator's memory, apart from its expressions.
const OPERATOR_BYTES: usize = 256;

/// Replaces each expression that reads only arguments with a new slot, and returns these slots with their expressions.
/// One that reads no slot at all is replaced with its value.
pub(super) fn hoist_constants(query: &mut Query) -> Result<Vec<(Slot, Expr)>> {
    let mut hoister = Hoister {
        argument_count: query.argument_count,
        first: query.slot_count,
        constants: Vec::new(),
        slots: HashMap::default(),
    };
    let mut result = Ok(());
    for relation in query.uncorrelated.iter_mut().map(|(relation, _)| relation).chain([&mut query.relation]) {
        relation.change_exprs(&mut |expr| result = hoister.hoist(expr, false).and(result.clone()));
    }
    query.slot_count += hoister.constants.len();
    result.map(|()| hoister.constants)
}

struct Hoister {
    argument_count: usize,
    /// The slot of the first constant.
    first: Slot,
    constants: Vec<(Slot, Expr)>,
    /// The slots by encoded expression. Unlike `==`, the encoding tells 1.0 from 1.00.
    slots: HashMap<Vec<u8>, Slot>,
}

impl Hoister {
    /// `is_guarded`: the expression is evaluated only under a condition, so it must not fail before that is tested.
    fn hoist(&mut self, expr: &mut Expr, is_guarded: bool) -> Result<()> {
        if matches!(expr, Expr::Slot(_) | Expr::Constant(_)) {
            return Ok(());
        }
        if expr.is_volatile() || is_guarded && expr.may_fail() || !expr.reads_only(&|slot| slot < self.argument_count) {
            let guards = matches!(expr, Expr::Case(_) | Expr::Coalesce(_));
            let mut operands = expr.operands_mut().into_iter().enumerate();
            return operands.try_for_each(|(at, operand)| self.hoist(operand, is_guarded || guards && at > 0));
        }
        if expr.reads_only(&|_| false) {
            let value = expr.evaluate(&[], &Budget::default()).map(|value| value.into_owned());
            *expr = Expr::Constant(value.map_err(|_| unsupported("a constant expression in it fails or is large"))?);
            return Ok(());
        }
        // Equal expressions share a slot, so that the planner can see that two tables have the same key.
        let next = self.first + self.constants.len();
        let slot = *self.slots.entry(wire::message::encode(expr)?).or_insert(next);
        let hoisted = std::mem::replace(expr, Expr::Slot(slot));
        self.constants.extend((slot == next).then_some((slot, hoisted)));
        Ok(())
    }
}

pub(super) fn finish_plan(mut plan: Plan, changes: Option<(TableId, ChangeColumns)>) -> Result<Plan> {
    if plan.slot_count > SLOTS_MAX {
        return Err(unsupported("it has too many columns and values"));
    }
    let mut live: Slots = plan.outputs.iter().copied().collect();
    let mut pruner = Pruner { slot_count: plan.slot_count, tables: &plan.tables, fragment_bytes: 0 };
    match &mut plan.root {
        // Pass the plan's outputs on: the rows of an UPDATE or DELETE must have their columns in that order.
        Node::Gather(gather) => pruner.gather(gather, &mut live, Some((&plan.outputs, changes)))?,
        root => pruner.prune(root, &mut live)?,
    }
    plan.size_bytes += size_of::<Plan>() + pruner.fragment_bytes;
    plan.root.visit(&mut |_| plan.size_bytes += OPERATOR_BYTES);
    if active_operators(&plan.root) > OPERATORS_MAX {
        return Err(unsupported(format!("its plan has more than {OPERATORS_MAX} operators")));
    }
    plan.constants.retain(|(slot, _)| live.contains(slot));
    if plan.root.has_later_gathers() {
        let mut is_recursive = false;
        plan.root.visit(&mut |node| is_recursive |= matches!(node, Node::Recursion(_)));
        plan.rounds_max = if is_recursive { RECURSION_ROUNDS_MAX } else { ROUNDS_MAX };
    }
    Ok(plan)
}

fn active_operators(node: &Node) -> usize {
    let inputs = node.inputs().into_iter().map(active_operators);
    match node {
        Node::Append(_) | Node::Merge(_) | Node::Recursion(_) => 1 + inputs.max().unwrap_or(0),
        // EXPLAIN ANALYZE must accept the same queries. A counter takes little stack.
        Node::Counted { .. } => inputs.sum(),
        _ => 1 + inputs.sum::<usize>(),
    }
}

struct Pruner<'p> {
    slot_count: usize,
    tables: &'p [Arc<Table>],
    fragment_bytes: usize,
}

/// The outputs and the changes of a plan that is one fragment.
type WholePlan<'w> = (&'w [Slot], Option<(TableId, ChangeColumns)>);

fn add_bounds(rows: &RowRange, live: &mut Slots) {
    rows.offset.add_slots_to(live);
    rows.count.add_slots_to(live);
}

impl Pruner<'_> {
    /// Removes what no operator reads. On entry `live` has the slots that are read after the node, and on return those
    /// that must have their values before it.
    fn prune(&mut self, node: &mut Node, live: &mut Slots) -> Result<()> {
        match node {
            Node::Single => {}
            Node::Scan(scan) | Node::DistinctScan(scan) => {
                scan.columns.retain(|(_, slot)| live.remove(slot));
                scan.exprs_mut().into_iter().for_each(|expr| expr.add_slots_to(live));
            }
            Node::Filter { input, condition } => {
                condition.add_slots_to(live);
                self.prune(input, live)?;
            }
            Node::Compute { input, values } => {
                values.retain(|(slot, _)| live.remove(slot));
                values.iter().for_each(|(_, value)| value.add_slots_to(live));
                self.prune(input, live)?;
                if values.is_empty() {
                    *node = std::mem::replace(input, Node::Single);
                }
            }
            Node::Join(join) if matches!(join.kind, JoinKind::Subquery { result, .. } if !live.contains(&result)) => {
                *node = std::mem::replace(&mut join.outer, Node::Single);
                self.prune(node, live)?;
            }
            Node::Join(join) => self.join(join, live)?,
            Node::Sort(sort) => {
                live.extend(sort.keys.iter().map(|key| key.slot));
                sort.slots = self.filled_by(&mut sort.input, live)?;
                sort.limit.iter().for_each(|rows| add_bounds(rows, live));
            }
            Node::Limit { input, rows } => {
                self.prune(input, live)?;
                add_bounds(rows, live);
            }
            Node::Aggregate { input, groups, aggregates, .. } => {
                aggregates.retain(|aggregate| live.remove(&aggregate.result));
                aggregates.iter().for_each(|aggregate| aggregate.argument.add_slots_to(live));
                live.extend(groups.iter());
                self.prune(input, live)?;
            }
            Node::Window { input, window, slots } => {
                window.ranks.retain(|(_, result)| live.remove(result));
                window.aggregates.retain(|(aggregate, _)| live.remove(&aggregate.result));
                window.aggregates.iter().for_each(|(aggregate, _)| aggregate.argument.add_slots_to(live));
                live.extend(window.partition.iter().chain(&window.order));
                *slots = self.filled_by(input, live)?;
            }
            Node::Append(inputs) => self.alternatives(inputs, live)?,
            Node::Merge(merge) => {
                live.extend(merge.keys.iter().map(|key| key.slot));
                let after = live.clone();
                self.alternatives(&mut merge.inputs, live)?;
                merge.slots = after.difference(live).copied().collect();
                if let Some((list, item)) = &merge.list {
                    live.remove(item);
                    list.add_slots_to(live);
                }
            }
            Node::Recursion(recursion) => {
                live.extend(&recursion.slots);
                self.alternatives([&mut recursion.first, &mut recursion.step], live)?;
            }
            Node::WorkTable { slots } => live.retain(|slot| !slots.contains(slot)),
            Node::Gather(gather) => self.gather(gather, live, None)?,
            Node::Page(page) => {
                page.slots = self.filled_by(&mut page.input, live)?;
                live.remove(&page.count);
                add_bounds(&page.rows, live);
            }
            Node::PageInput { input, .. } | Node::Counted { input, .. } => self.prune(input, live)?,
        }
        Ok(())
    }

    /// Prunes nodes that fill the same slots.
    fn alternatives<'n>(&mut self, inputs: impl IntoIterator<Item = &'n mut Node>, live: &mut Slots) -> Result<()> {
        let after = std::mem::take(live);
        for input in inputs {
            let mut before = after.clone();
            self.prune(input, &mut before)?;
            live.extend(before);
        }
        Ok(())
    }

    /// Prunes a node, and returns the live slots that it fills.
    fn filled_by(&mut self, node: &mut Node, live: &mut Slots) -> Result<Vec<Slot>> {
        let after = live.clone();
        self.prune(node, live)?;
        Ok(after.difference(live).copied().collect())
    }

    fn join(&mut self, join: &mut Join, live: &mut Slots) -> Result<()> {
        if let JoinKind::Subquery { kind, result } = join.kind {
            live.remove(&result);
            if let SubqueryKind::Scalar(value) | SubqueryKind::List(value) = kind {
                live.insert(value);
            }
        }
        join.inner_slots = self.filled_by(&mut join.inner, live)?;
        join.outer_slots = self.filled_by(&mut join.outer, live)?;
        Ok(())
    }

    fn gather(&mut self, gather: &mut Gather, live: &mut Slots, whole: Option<WholePlan<'_>>) -> Result<()> {
        let fragment = Arc::get_mut(&mut gather.fragment).ok_or_else(|| Error::internal("a fragment is shared"))?;
        fragment.outputs = self.filled_by(&mut fragment.root, live)?;
        // Only a second pass tells the slots that the fragment reads from those that are merely live around it.
        let mut inputs: Slots = fragment.outputs.iter().copied().collect();
        self.prune(&mut fragment.root, &mut inputs)?;
        fragment.inputs = inputs.into_iter().collect();
        if let Some((outputs, changes)) = whole {
            (fragment.outputs, fragment.changes) = (outputs.to_vec(), changes);
        }
        let mut scanned = Vec::new();
        fragment.root.visit(&mut |node| scanned.extend(node.as_scan().map(|scan| scan.table)));
        let tables = || self.tables.iter().filter(|table| scanned.contains(&table.id));
        fragment.tables = tables().map(|table| (table.id, table.version)).collect();
        fragment.reads_global_tables = tables().any(|table| table.is_global());
        fragment.slot_count = self.slot_count;
        fragment.encoded = wire::message::encode(fragment)?;
        self.fragment_bytes += Fragment::size_bytes(fragment.encoded.len());
        if let Routing::Keys(_, key) = &gather.routing {
            key.iter().for_each(|values| values.expr().add_slots_to(live));
        }
        Ok(())
    }
}
