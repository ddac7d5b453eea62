//! Turns a logical plan into a physical one: pushes conditions down, chooses indexes and the join order, and decides
//! which operators run on the storages.
//!
//! The tree is planned in one pass. `Needs` flows down: the conditions, the order and the number of rows that the
//! operators above want. A `Stream` comes up: the operators, where they can run, which of these needs they meet, and
//! their estimated cost. If an estimate is wrong, the budget ends the execution.

mod access;
mod advice;
mod aggregates;
mod combined;
mod cost;
mod estimates;
mod finish;
mod joins;
mod key_lists;
mod pages;
mod restrictions;
mod stream;
mod subqueries;
mod windows;

use crate::expr::Slots;
use crate::plan::{Counter, Node, Plan, Recursion};
use crate::relation::{JoinKind, RecursiveUnion, RowRange, SortKey};
use crate::statistics::TableStatistics;
use crate::{Expr, Relation, Slot};
use access::Source;
use cost::Cost;
use crud::change::ChangeColumns;
use estimates::Estimator;
use foldhash::HashMap;
use model::{Code, ColumnType, Error, Result, Table, TableId, Value};
use pages::PageRequest;
use std::sync::Arc;
use stream::{Location, ShardingKey, Stream};

/// The maximum number of operators that are planned, counting each alternative.
const STEPS_MAX: usize = 2_000;
/// The assumed number of steps of a recursive query.
const RECURSION_STEPS: f64 = 5.0;

/// A query with its names and types resolved.
#[derive(Clone, Debug)]
pub struct Query {
    /// The number of leading slots that hold the statement's arguments.
    pub argument_count: usize,
    pub slot_count: usize,
    /// An estimate of the memory of its expressions.
    pub expr_bytes: usize,
    /// The subqueries that read no outer column. They run first, in this order.
    pub uncorrelated: Vec<(Relation, JoinKind)>,
    pub relation: Relation,
    pub outputs: Vec<Slot>,
    /// For each output, the type of a column that can store it, if there is one.
    pub output_types: Vec<Option<ColumnType>>,
    /// Set if a storage may apply the rows as changes to this table.
    pub changes: Option<(TableId, ChangeColumns)>,
}

/// The facts from which the planner estimates costs. A plan gives the right rows whatever they are.
#[derive(Clone, Copy)]
pub struct PlanningContext<'c> {
    /// The arguments of the execution that needs the plan.
    pub arguments: &'c [Value],
    pub statistics: &'c dyn Fn(&Table) -> Option<Arc<TableStatistics>>,
    /// Whether the operators count their rows, for EXPLAIN ANALYZE.
    pub counts_rows: bool,
}

impl Default for PlanningContext<'_> {
    fn default() -> Self {
        Self { arguments: &[], statistics: &|_| None, counts_rows: false }
    }
}

/// The error for a query that the light executor does not run. `reason` is a clause that says why.
pub fn unsupported(reason: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, reason)
}

/// Plans a query. Needs a deep stack.
///
/// Errors: `Unsupported`, with the reason why the query is not for this executor.
pub fn plan(mut query: Query, context: &PlanningContext<'_>) -> Result<Plan> {
    let constants = finish::hoist_constants(&mut query)?;
    let known: Slots = (0..query.argument_count).chain(constants.iter().map(|(slot, _)| *slot)).collect();
    let mut planner = Planner::new(&query, context, &constants);
    let stream = planner.query(&query, &known)?;
    let Planner { tables, slot_count, estimator, uses_statistics, .. } = planner;
    let (statistics, probes) = if uses_statistics { (estimator.tables, estimator.probes) } else { Default::default() };
    let plan = Plan {
        slot_count,
        constants,
        root: stream.node,
        outputs: query.outputs,
        rounds_max: 1,
        tables,
        wide_scans: stream.wide_scans,
        statistics,
        probes,
        estimated_cost: stream.cost.total,
        size_bytes: query.expr_bytes,
    };
    finish::finish_plan(plan, query.changes)
}

struct Planner<'p> {
    estimator: Estimator<'p>,
    /// Whether other statistics could lead to another plan.
    uses_statistics: bool,
    /// The operators planned so far, and the scans planned as parts of combinations.
    steps: usize,
    parts: usize,
    tables: Vec<Arc<Table>>,
    slot_count: usize,
    /// The slots that the planner has added, by their purpose and the slot that they belong to. Alternatives share them.
    temporary_slots: HashMap<(TemporarySlot, Slot), Slot>,
    /// The number of row counters so far; None if rows are not counted.
    counters: Option<u32>,
    /// Whether the current relation runs several times, as the inner side of a join does for each outer row.
    is_repeated: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum TemporarySlot {
    ListItem,
    DistinctValue,
    SubqueryList,
    KeyList,
}

/// The requirements of the operators above a relation.
#[derive(Clone, Default)]
struct Needs {
    /// Conditions that the rows must meet. None of them can fail.
    conditions: Vec<Expr>,
    /// The preferred order.
    order: Vec<SortKey>,
    /// If set, only the rows up to the end of this range, in that order, are needed.
    limit: Option<RowRange>,
    /// If set, only the first rows in that order are needed, but operators above may drop some of them.
    page: Option<PageRequest>,
    /// The estimated number of rows after which the operators above stop.
    stops_after: Option<f64>,
    /// The slots that have their values before the relation runs.
    known: Slots,
    /// The sharding key of the outer row, if the relation may run on that row's storage.
    outer: Option<ShardingKey>,
}

impl Needs {
    fn knowing(known: &Slots) -> Self {
        Self { known: known.clone(), ..Self::default() }
    }

    /// The needs of an input whose rows are all consumed.
    fn of_whole_input(&self) -> Self {
        Self { outer: self.outer.clone(), ..Self::knowing(&self.known) }
    }

    /// Adapts the needs to an input that has only the slots that pass the test. Returns the conditions on other slots.
    fn narrow(&mut self, is_available: &dyn Fn(Slot) -> bool) -> Vec<Expr> {
        let kept = self.conditions.extract_if(.., |condition| !condition.reads_only(is_available)).collect::<Vec<_>>();
        self.limit.take_if(|_| !kept.is_empty());
        self.keep_sort_keys(self.order.iter().take_while(|key| is_available(key.slot)).count());
        kept
    }

    /// Adapts the needs to an input that can give only this many of the sort keys.
    fn keep_sort_keys(&mut self, count: usize) {
        if count < self.order.len() {
            (self.limit, self.page) = (None, None);
            self.stops_after.take_if(|_| count == 0);
            self.order.truncate(count);
        }
    }

    /// Rewrites the needs for the input of an operator that computes these values, as far as they are mere copies.
    fn trace_copies(&mut self, values: &[(Slot, Expr)]) {
        let is_copy = |value: &&Expr| matches!(value, Expr::Slot(_) | Expr::Constant(_));
        let source = |slot: Slot| values.iter().find(|(own, _)| *own == slot).map(|(_, value)| value).filter(is_copy);
        self.conditions.iter_mut().for_each(|condition| condition.replace_slots(&source));
        for key in &mut self.order {
            if let Some(Expr::Slot(slot)) = source(key.slot) {
                key.slot = *slot;
            }
        }
    }
}

impl RowRange {
    fn first(count: i64) -> Self {
        Self { offset: Expr::NULL, count: Expr::Constant(Value::Integer(count)) }
    }
}

impl<'p> Planner<'p> {
    fn new(query: &Query, context: &'p PlanningContext<'p>, constants: &'p [(Slot, Expr)]) -> Self {
        let mut estimator = Estimator::new(context, constants);
        query.uncorrelated.iter().for_each(|(relation, _)| estimator.add_tables(relation));
        estimator.add_tables(&query.relation);
        Self {
            estimator,
            uses_statistics: false,
            steps: 0,
            parts: 0,
            tables: Vec::new(),
            slot_count: query.slot_count,
            temporary_slots: HashMap::default(),
            counters: context.counts_rows.then_some(0),
            is_repeated: false,
        }
    }

    fn new_slot(&mut self) -> Slot {
        self.slot_count += 1;
        self.slot_count - 1
    }

    fn temporary_slot(&mut self, purpose: TemporarySlot, owner: Slot) -> Slot {
        let slot = *self.temporary_slots.entry((purpose, owner)).or_insert(self.slot_count);
        self.slot_count = self.slot_count.max(slot + 1);
        slot
    }

    /// Whether so few steps are left that no more optional alternatives should be tried.
    fn is_short_of_steps(&self) -> bool {
        self.steps > STEPS_MAX / 2
    }

    /// Makes the last operator of a stream count its rows, if rows are counted.
    fn counted(&mut self, stream: Stream) -> Stream {
        let Some(next) = self.counters.as_mut().filter(|_| !matches!(stream.node, Node::Counted { .. })) else {
            return stream;
        };
        *next += 1;
        let counter = Counter { id: *next, estimated_rows: stream.rows };
        stream.then(|input| Node::Counted { input, counter })
    }

    /// Adds a filter that is not part of a scan.
    fn filter(&mut self, mut stream: Stream, conditions: Vec<Expr>, known: &Slots) -> Stream {
        if conditions.is_empty() {
            return stream;
        }
        stream = self.counted(stream);
        if self.estimator.has_large_table() {
            stream.rows *= self.estimator.selectivity(&conditions, known);
        }
        stream.filter(conditions)
    }

    fn plan(&mut self, relation: &Relation, needs: Needs) -> Result<Stream> {
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return Err(unsupported("it has too many joins and subqueries"));
        }
        let stream = self.operator(relation, needs)?;
        Ok(self.counted(stream))
    }

    fn operator(&mut self, relation: &Relation, mut needs: Needs) -> Result<Stream> {
        Ok(match relation {
            Relation::Single => Stream::single().filter(needs.conditions),
            Relation::Table { table, columns } => self.table(Source { table, columns }, needs)?,
            Relation::Filter { input, condition } => {
                let (last, pushed): (Vec<_>, Vec<_>) = condition.conjuncts().iter().cloned().partition(Expr::may_fail);
                // Put this filter's conditions first, so that those of a view are tested before those of the query on
                // it.
                needs.conditions.splice(..0, pushed);
                needs.limit.take_if(|_| !last.is_empty());
                let known = needs.known.clone();
                let stream = self.plan(input, needs)?;
                self.filter(stream, last, &known)
            }
            Relation::Compute { input, values } => {
                needs.trace_copies(values);
                let kept = needs.narrow(&|slot| values.iter().all(|(computed, _)| *computed != slot));
                let known = needs.known.clone();
                let stream = self.plan(input, needs)?.then(|input| Node::Compute { input, values: values.clone() });
                self.filter(stream, kept, &known)
            }
            Relation::Join { kind: JoinKind::Inner, .. } => self.inner_joins(relation, needs)?,
            Relation::Join { left, right, kind } => self.outer_join_or_subquery(left, right, *kind, needs)?,
            Relation::Sort { input, keys } => {
                let sorted = keys.iter().zip(&needs.order).take_while(|(own, wanted)| own == wanted).count();
                if sorted < needs.order.len() {
                    (needs.limit, needs.page, needs.stops_after) = (None, None, None);
                }
                let limit = needs.limit.clone();
                let stream = self.plan(input, Needs { order: keys.clone(), ..needs })?;
                Stream { sorted, ..stream.sort(keys, limit.as_ref()) }
            }
            Relation::Limit { input, rows } => {
                let stream = self.limit(input, rows, &needs)?;
                self.filter(stream, needs.conditions, &needs.known)
            }
            Relation::Aggregate { input, groups, aggregates } => self.aggregate(input, groups, aggregates, needs)?,
            Relation::Window { input, window } => self.window(input, window, needs)?,
            Relation::Append(inputs) => self.append(inputs, needs)?,
            Relation::Recursive(union) => {
                let stream = self.recursion(union, &needs.known)?;
                self.filter(stream, needs.conditions, &needs.known)
            }
            Relation::WorkTable { slots } => {
                let (node, location) = (Node::WorkTable { slots: slots.clone() }, Location::Router);
                Stream { node, location, has_at_most_one_row: false, ..Stream::single() }.filter(needs.conditions)
            }
        })
    }

    /// Gives the conditions, the order and the limit to each branch, unless the branches are rows of VALUES.
    fn append(&mut self, inputs: &[Relation], mut needs: Needs) -> Result<Stream> {
        let mut kept = Vec::new();
        if !inputs.iter().any(Relation::reads_tables) {
            kept = std::mem::take(&mut needs.conditions);
            needs.limit = None;
        }
        let of_branch = match needs.limit {
            Some(_) => Needs { page: None, ..needs },
            None => Needs { conditions: std::mem::take(&mut needs.conditions), ..needs.of_whole_input() },
        };
        let mut streams = Vec::with_capacity(inputs.len());
        for input in inputs {
            let stream = self.plan(input, of_branch.clone())?;
            streams.push(match &of_branch.limit {
                Some(limit) => {
                    let cost = Cost::streaming(stream.cost_for(&of_branch)).blocking();
                    let rows = of_branch.stops_after.map_or(stream.rows, |wanted| stream.rows.min(wanted));
                    Stream { cost, rows, ..stream.sort_in_place(&of_branch.order, Some(limit)) }
                }
                None => stream,
            });
        }
        let mut location = Location::Router;
        if streams.iter().all(|stream| matches!(stream.location, Location::Anywhere { .. })) {
            let reads = |stream: &Stream| matches!(stream.location, Location::Anywhere { reads_tables: true });
            location = Location::Anywhere { reads_tables: streams.iter().any(reads) };
        } else {
            streams = streams.into_iter().map(Stream::on_router).collect();
        }
        Ok(Stream { location, ..Stream::append(streams) }.filter(kept))
    }

    /// Plans a recursive query. The router runs its steps, and each looks its rows up together.
    fn recursion(&mut self, union: &RecursiveUnion, known: &Slots) -> Result<Stream> {
        let first = self.plan(&union.first, Needs::knowing(known))?.on_router();
        let was_repeated = std::mem::replace(&mut self.is_repeated, true);
        let step = self.plan(&union.step, Needs::knowing(known))?.on_router();
        self.is_repeated = was_repeated;
        let recursion = Recursion {
            first: first.node,
            step: step.node,
            slots: union.slots.clone(),
            work_slots: union.work_slots.clone(),
            is_distinct: union.is_distinct,
        };
        Ok(Stream {
            node: Node::Recursion(Box::new(recursion)),
            location: Location::Router,
            has_at_most_one_row: false,
            rows: first.rows * (1.0 + RECURSION_STEPS * step.rows),
            cost: first.cost.after(first.rows * RECURSION_STEPS * step.cost.total).blocking(),
            wide_scans: [first.wide_scans, step.wide_scans].concat(),
            ..Stream::single()
        })
    }
}
