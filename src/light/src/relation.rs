//! The logical plan of a query: the input of the planner.
//!
//! Operators do not pass rows to each other. Each column has a slot in the frame, which the operator that defines it
//! fills for each row. The right side of a join may read the slots of its left side, so a join condition is a filter of
//! the right side, and a correlated subquery is a join.

use crate::expr::Slots;
use crate::{Expr, Slot};
use model::Table;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A tree of logical operators, which the planner turns into a `Plan`.
#[derive(Clone, Debug)]
pub enum Relation {
    /// One row without columns.
    Single,
    /// `columns` has the position and the slot of each column.
    Table {
        table: Arc<Table>,
        columns: Vec<(usize, Slot)>,
    },
    Filter {
        input: Box<Relation>,
        condition: Expr,
    },
    Compute {
        input: Box<Relation>,
        values: Vec<(Slot, Expr)>,
    },
    Join {
        left: Box<Relation>,
        right: Box<Relation>,
        kind: JoinKind,
    },
    Sort {
        input: Box<Relation>,
        keys: Vec<SortKey>,
    },
    Limit {
        input: Box<Relation>,
        rows: RowRange,
    },
    /// The slots of `groups` keep their numbers above the aggregation.
    Aggregate {
        input: Box<Relation>,
        groups: Vec<Slot>,
        aggregates: Vec<Aggregate>,
    },
    /// The input must be sorted by the window's partition and order.
    Window {
        input: Box<Relation>,
        window: Window,
    },
    /// The rows of all inputs, which fill the same slots.
    Append(Vec<Relation>),
    Recursive(Box<RecursiveUnion>),
    /// The rows that the last step of the enclosing recursive query has found.
    WorkTable {
        slots: Vec<Slot>,
    },
}

/// The two terms of WITH RECURSIVE.
#[derive(Clone, Debug)]
pub struct RecursiveUnion {
    pub first: Relation,
    pub step: Relation,
    /// The slots that both terms fill, and those of the `WorkTable` in `step`.
    pub slots: Vec<Slot>,
    pub work_slots: Vec<Slot>,
    /// Whether the terms are joined by UNION without ALL.
    pub is_distinct: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinKind {
    Inner,
    Left,
    /// Each left row once, with `result` computed from its right rows.
    Subquery {
        kind: SubqueryKind,
        result: Slot,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubqueryKind {
    Exists,
    /// The value of a slot in the only row; NULL without rows.
    Scalar(Slot),
    /// The values of a slot, as a list for `Expr::In`.
    List(Slot),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortKey {
    pub slot: Slot,
    pub descending: bool,
    pub nulls_first: bool,
}

/// OFFSET and LIMIT. NULL means no offset or no limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RowRange {
    pub offset: Expr,
    pub count: Expr,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aggregate {
    pub function: AggregateFunction,
    /// NULL values are skipped, which also implements FILTER.
    pub argument: Expr,
    pub is_distinct: bool,
    pub result: Slot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AggregateFunction {
    Count,
    /// Adds the counts of the storages. Unlike a sum, it is 0 without rows.
    SumOfCounts,
    /// SUM. Its result is a decimal even if the argument is an integer.
    Sum,
    Min,
    Max,
    /// Concatenates arrays, in the order of the rows.
    Concatenate,
}

/// Window functions that share PARTITION BY and ORDER BY.
#[derive(Clone, Debug)]
pub struct Window {
    pub partition: Vec<Slot>,
    pub order: Vec<Slot>,
    /// The ranking functions, each with the slot of its result.
    pub ranks: Vec<(Ranking, Slot)>,
    /// The aggregates, whose frames all begin with the partition. None is DISTINCT.
    pub aggregates: Vec<(Aggregate, FrameEnd)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ranking {
    RowNumber,
    Rank,
    DenseRank,
}

/// The last row of a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameEnd {
    CurrentRow,
    LastPeer,
    Partition,
}

impl Window {
    pub(crate) fn results(&self) -> impl Iterator<Item = Slot> {
        self.ranks.iter().map(|(_, slot)| *slot).chain(self.aggregates.iter().map(|(one, _)| one.result))
    }
}

impl Relation {
    pub fn filter(self, condition: Expr) -> Relation {
        if condition.conjuncts().is_empty() { self } else { Relation::Filter { input: Box::new(self), condition } }
    }

    pub fn compute(self, values: Vec<(Slot, Expr)>) -> Relation {
        if values.is_empty() { self } else { Relation::Compute { input: Box::new(self), values } }
    }

    pub fn join(self, right: Relation, kind: JoinKind) -> Relation {
        Relation::Join { left: Box::new(self), right: Box::new(right), kind }
    }

    fn inputs(&self) -> Vec<&Relation> {
        use Relation::*;
        match self {
            Single | Table { .. } | WorkTable { .. } => Vec::new(),
            Recursive(union) => vec![&union.first, &union.step],
            Filter { input, .. } | Compute { input, .. } | Sort { input, .. } | Limit { input, .. } => vec![input],
            Aggregate { input, .. } | Window { input, .. } => vec![input],
            Join { left, right, .. } => vec![left, right],
            Append(inputs) => inputs.iter().collect(),
        }
    }

    fn own_exprs(&self) -> Vec<&Expr> {
        match self {
            Relation::Filter { condition, .. } => vec![condition],
            Relation::Compute { values, .. } => values.iter().map(|(_, value)| value).collect(),
            Relation::Limit { rows, .. } => vec![&rows.offset, &rows.count],
            Relation::Aggregate { aggregates, .. } => aggregates.iter().map(|one| &one.argument).collect(),
            Relation::Window { window, .. } => window.aggregates.iter().map(|(one, _)| &one.argument).collect(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn inputs_mut(&mut self) -> Vec<&mut Relation> {
        use Relation::*;
        match self {
            Single | Table { .. } | WorkTable { .. } => Vec::new(),
            Recursive(union) => vec![&mut union.first, &mut union.step],
            Filter { input, .. } | Compute { input, .. } | Sort { input, .. } | Limit { input, .. } => vec![input],
            Aggregate { input, .. } | Window { input, .. } => vec![input],
            Join { left, right, .. } => vec![left, right],
            Append(inputs) => inputs.iter_mut().collect(),
        }
    }

    /// Calls `change` for every operator of the tree, after its inputs.
    pub(crate) fn change_relations(&mut self, change: &mut dyn FnMut(&mut Relation)) {
        self.inputs_mut().into_iter().for_each(|input| input.change_relations(change));
        change(self);
    }

    /// Calls `change` for the root of every expression in the tree.
    pub(crate) fn change_exprs(&mut self, change: &mut dyn FnMut(&mut Expr)) {
        self.change_relations(&mut |relation| match relation {
            Relation::Filter { condition, .. } => change(condition),
            Relation::Compute { values, .. } => values.iter_mut().for_each(|(_, value)| change(value)),
            Relation::Limit { rows, .. } => [&mut rows.offset, &mut rows.count].into_iter().for_each(&mut *change),
            Relation::Aggregate { aggregates, .. } => aggregates.iter_mut().for_each(|one| change(&mut one.argument)),
            Relation::Window { window, .. } => {
                window.aggregates.iter_mut().for_each(|(one, _)| change(&mut one.argument))
            }
            _ => {}
        });
    }

    pub(crate) fn visit(&self, visitor: &mut dyn FnMut(&Relation)) {
        visitor(self);
        self.inputs().into_iter().for_each(|input| input.visit(visitor));
    }

    fn contains(&self, test: fn(&Relation) -> bool) -> bool {
        test(self) || self.inputs().into_iter().any(|input| input.contains(test))
    }

    pub(crate) fn reads_tables(&self) -> bool {
        self.contains(|relation| matches!(relation, Relation::Table { .. }))
    }

    pub(crate) fn has_join_or_aggregate(&self) -> bool {
        self.contains(|relation| matches!(relation, Relation::Join { .. } | Relation::Aggregate { .. }))
    }

    /// The slots that the operators of this tree fill.
    pub(crate) fn defined_slots(&self) -> Slots {
        let mut slots = Slots::new();
        self.visit(&mut |relation| match relation {
            Relation::Table { columns, .. } => slots.extend(columns.iter().map(|(_, slot)| slot)),
            Relation::Compute { values, .. } => slots.extend(values.iter().map(|(slot, _)| slot)),
            Relation::Aggregate { aggregates, .. } => slots.extend(aggregates.iter().map(|one| one.result)),
            Relation::Join { kind: JoinKind::Subquery { result, .. }, .. } => slots.extend([result]),
            Relation::Window { window, .. } => slots.extend(window.results()),
            Relation::WorkTable { slots: own } => slots.extend(own),
            _ => {}
        });
        slots
    }

    /// The slots that this tree reads but does not fill: arguments, and columns of outer queries.
    pub fn free_slots(&self) -> Slots {
        let mut read = Slots::new();
        self.visit(&mut |relation| relation.own_exprs().into_iter().for_each(|expr| expr.add_slots_to(&mut read)));
        &read - &self.defined_slots()
    }

    /// The slots that the operators of this tree read, in expressions or as keys and results.
    pub(crate) fn used_slots(&self) -> Slots {
        use Relation::*;
        let mut used = Slots::new();
        self.visit(&mut |relation| {
            relation.own_exprs().into_iter().for_each(|expr| expr.add_slots_to(&mut used));
            match relation {
                Sort { keys, .. } => used.extend(keys.iter().map(|key| key.slot)),
                Aggregate { groups, .. } => used.extend(groups),
                Window { window, .. } => used.extend(window.partition.iter().chain(&window.order)),
                Join { kind: JoinKind::Subquery { kind, .. }, .. } => match kind {
                    SubqueryKind::Scalar(slot) | SubqueryKind::List(slot) => used.extend([slot]),
                    SubqueryKind::Exists => {}
                },
                Recursive(union) => used.extend(&union.slots),
                Single | Table { .. } | WorkTable { .. } | Append(_) => {}
                Filter { .. } | Compute { .. } | Limit { .. } | Join { .. } => {}
            }
        });
        used
    }

    /// Whether some rows could make this tree raise an error.
    pub fn may_fail(&self) -> bool {
        let mut may_fail = false;
        self.visit(&mut |relation| {
            may_fail |= relation.own_exprs().into_iter().any(Expr::may_fail);
            if let Relation::Join { right, kind: JoinKind::Subquery { kind: SubqueryKind::Scalar(_), .. }, .. } =
                relation
            {
                may_fail |= !right.has_at_most_one_row();
            }
        });
        may_fail
    }

    /// Whether the tree has at most one row, judging by its operators alone.
    pub fn has_at_most_one_row(&self) -> bool {
        match self {
            Relation::Single => true,
            Relation::Aggregate { groups, .. } => groups.is_empty(),
            Relation::Limit { rows, .. } if rows.count == Expr::Constant(model::Value::Integer(1)) => true,
            Relation::Filter { input, .. } | Relation::Compute { input, .. } | Relation::Limit { input, .. } => {
                input.has_at_most_one_row()
            }
            _ => false,
        }
    }
}
