//! Runs plans and fragments.
//!
//! Each operator fills its slots of the frame, and calls its consumer once for each row. A consumer can stop its input,
//! which is how LIMIT ends a scan. Only sorts, aggregations, windows and gathers hold rows. The same operators run on the router
//! (`gather`) and on a storage (`storage`, `scan`).

mod aggregate;
mod buckets;
mod counters;
mod gather;
mod join;
mod merge;
mod page;
mod recursion;
mod scan;
mod sort;
mod storage;
mod window;

pub use counters::RowCounts;
pub use gather::{FragmentTarget, Transport};
pub use storage::{Cursor, FoundChanges, Storage, changes_from_rows, run_request};

use crate::plan::{Node, Plan};
use crate::relation::RowRange;
use crate::value::heap_bytes;
use crate::{Abort, Budget, Outcome, Slot};
use aggregate::Grouping;
use gather::Exchange;
use model::Value;
use storage::LocalRows;

/// Whether a consumer wants more rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Continue,
    Stop,
}

type Step = Outcome<Flow>;
type Consumer<'c, 'a> = &'c mut dyn FnMut(&mut Execution<'a>) -> Step;

/// The state of one execution on one instance.
pub(crate) struct Execution<'a> {
    pub(crate) frame: Vec<Value>,
    budget: &'a Budget,
    /// The rows to read, if the execution runs on a storage.
    local: Option<&'a LocalRows<'a>>,
    /// The messages to the storages, if the execution runs on the router.
    exchange: Option<Exchange<'a>>,
    counts: RowCounts,
    /// The rows that scans have returned.
    rows_read: usize,
}

/// A row of a result.
#[derive(Clone, Copy)]
pub struct Row<'r> {
    frame: &'r [Value],
    slots: &'r [Slot],
}

impl<'r> Row<'r> {
    pub fn values(self) -> impl ExactSizeIterator<Item = &'r Value> {
        self.slots.iter().map(|slot| &self.frame[*slot])
    }
}

/// The receiver of a result's rows.
pub type RowSink<'s> = &'s mut dyn FnMut(Row<'_>) -> Outcome<()>;

/// How a plan's changes were handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// The storage that found the rows has changed them.
    Applied,
    /// The rows were only read.
    NotApplied,
}

impl Plan {
    /// Runs the plan, and gives each row to `sink`. `arguments` are the values of the first slots.
    pub fn execute(&self, arguments: &[Value], transport: &dyn Transport, sink: RowSink<'_>) -> Outcome<()> {
        self.execute_counting(arguments, transport, sink).map(drop)
    }

    /// Like `execute`, and returns the counts of the plan's counters, if it has any.
    pub fn execute_counting(
        &self,
        arguments: &[Value],
        transport: &dyn Transport,
        sink: RowSink<'_>,
    ) -> Outcome<RowCounts> {
        let budget = Budget::default();
        let mut execution = self.start(arguments, transport, &budget)?;
        execution.run(&self.root, &mut |execution| execution.emit(&self.outputs, sink))?;
        Ok(execution.counts)
    }

    /// Like `execute`, for the plan of an UPDATE or DELETE. If the whole plan is one fragment for one replicaset, that
    /// replicaset changes the rows in the same step in which it finds them, so nothing can conflict.
    pub fn execute_changes(
        &self,
        arguments: &[Value],
        transport: &dyn Transport,
        sink: RowSink<'_>,
    ) -> Outcome<Changes> {
        let budget = Budget::default();
        let mut execution = self.start(arguments, transport, &budget)?;
        match &self.root {
            Node::Gather(gather) if gather.fragment.changes.is_some() => {
                execution.gather_changes(gather, &mut |frame| sink(Row { frame, slots: &self.outputs }))
            }
            root => {
                execution.run(root, &mut |execution| execution.emit(&self.outputs, sink))?;
                Ok(Changes::NotApplied)
            }
        }
    }

    pub(crate) fn start<'a>(
        &self,
        arguments: &[Value],
        transport: &'a dyn Transport,
        budget: &'a Budget,
    ) -> Outcome<Execution<'a>> {
        budget.charge_bytes(arguments.iter().map(heap_bytes).sum())?;
        let mut frame = Vec::with_capacity(self.slot_count);
        frame.extend_from_slice(arguments);
        frame.resize(self.slot_count, Value::Null);
        for (slot, expr) in &self.constants {
            frame[*slot] = expr.evaluate(&frame, budget)?.into_owned();
        }
        let exchange = Some(Exchange::new(transport, self.rounds_max));
        Ok(Execution { frame, budget, local: None, exchange, counts: RowCounts::default(), rows_read: 0 })
    }
}

impl<'a> Execution<'a> {
    /// Gives each row of an operator to its consumer. Returns `Stop` if the consumer did.
    fn run(&mut self, node: &Node, consumer: Consumer<'_, 'a>) -> Step {
        match node {
            Node::Single => consumer(self),
            Node::Scan(scan) => self.scan(scan, false, consumer),
            Node::DistinctScan(scan) => self.scan(scan, true, consumer),
            Node::Filter { input, condition } => {
                self.run(input, &mut |this| match condition.test(&this.frame, this.budget)? {
                    Some(true) => consumer(this),
                    _ => Ok(Flow::Continue),
                })
            }
            Node::Compute { input, values } => self.run(input, &mut |this| {
                for (slot, expr) in values {
                    let value = expr.evaluate(&this.frame, this.budget)?.into_owned();
                    this.budget.charge(1)?;
                    this.budget.charge_bytes(heap_bytes(&value))?;
                    this.frame[*slot] = value;
                }
                consumer(this)
            }),
            Node::Join(join) => self.join(join, consumer),
            Node::Sort(sort) => self.sort(sort, consumer),
            Node::Limit { input, rows } => {
                let (offset, end) = self.bounds_of(rows)?;
                self.limit(input, offset, end, consumer)
            }
            Node::Aggregate { input, groups, aggregates, presorted } => {
                self.aggregate(input, Grouping { groups, aggregates, presorted }, consumer)
            }
            Node::Window { input, window, slots } => self.window(input, window, slots, consumer),
            Node::Merge(merge) => self.merge_inputs(merge, consumer),
            Node::Counted { input, counter } => self.count_rows(input, counter.id, consumer),
            Node::Recursion(recursion) => self.recursion(recursion, consumer),
            Node::WorkTable { slots } => self.work_table(slots, consumer),
            Node::Append(inputs) => {
                for input in inputs {
                    self.budget.charge(1)?;
                    if self.run(input, consumer)? == Flow::Stop {
                        return Ok(Flow::Stop);
                    }
                }
                Ok(Flow::Continue)
            }
            Node::Gather(gather) => self.gather(gather, consumer),
            Node::Page(page) => self.page(page, consumer),
            Node::PageInput { input, count, .. } => self.page_input(input, *count, consumer),
        }
    }

    fn emit(&mut self, slots: &[Slot], sink: RowSink<'_>) -> Step {
        self.charge_slots(slots)?;
        sink(Row { frame: &self.frame, slots }).map(|()| Flow::Continue)
    }

    /// Charges for copying a row.
    fn charge_slots(&self, slots: &[Slot]) -> Outcome<()> {
        self.budget.charge(slots.len())?;
        self.budget.charge_row(slots.iter().map(|slot| heap_bytes(&self.frame[*slot])).sum())
    }

    /// Appends the values of the current row to `rows`.
    fn save(&self, slots: &[Slot], rows: &mut Vec<Value>) -> Outcome<()> {
        self.charge_slots(slots)?;
        rows.extend(slots.iter().map(|slot| self.frame[*slot].clone()));
        Ok(())
    }

    /// Makes a saved row the current one.
    fn restore(&mut self, slots: &[Slot], row: &mut [Value]) {
        slots.iter().zip(row).for_each(|(slot, value)| std::mem::swap(&mut self.frame[*slot], value));
    }

    /// Returns the number of rows to skip, and the number of rows after which to stop.
    fn bounds_of(&self, rows: &RowRange) -> Outcome<(usize, usize)> {
        let number = |expr: &crate::Expr, default: usize| match *expr.evaluate(&self.frame, self.budget)? {
            Value::Null => Ok(default),
            Value::Integer(number @ 0..) => Ok(number as usize),
            _ => Err(Abort::unsupported("a negative LIMIT or OFFSET")),
        };
        let offset = number(&rows.offset, 0)?;
        Ok((offset, offset.saturating_add(number(&rows.count, usize::MAX)?)))
    }

    fn limit(&mut self, input: &Node, offset: usize, end: usize, consumer: Consumer<'_, 'a>) -> Step {
        let (mut seen, mut flow) = (0, Flow::Continue);
        if offset < end {
            self.run(input, &mut |this| {
                seen += 1;
                if seen > offset {
                    flow = consumer(this)?;
                }
                Ok(if seen < end { flow } else { Flow::Stop })
            })?;
        }
        Ok(flow)
    }
}
