//! The typed tree of a query. Each node names the columns that it adds, and expressions refer to those numbers.
//!
//! `SELECT a, sum(b) + 1 FROM t GROUP BY a` becomes:
//!
//! ```text
//! Output a: #0, ?column?: +(#2, 1:int4)
//!   Aggregate by [#0] #2 = sum(#1)
//!     Scan t #0 #1
//! ```

use crate::TableDescription;
use crate::declared_domains::DeclaredDomain;
use crate::privileges::TablePrivileges;
use crate::queries::Lockable;
use crate::writes::Write;
use model::{LockMode, LockWait};
use scalar::{ColumnId, Entry, Expr, Type};
use sql_syntax::frame_exclusion::Exclusion;
use sqlparser::ast::WindowFrameUnits;
use std::sync::Arc;

#[derive(Debug)]
pub struct BoundQuery {
    pub query: Query,
    /// By the number in `Operation::Subquery`.
    pub subqueries: Vec<Subquery>,
    pub with_queries: Vec<WithQuery>,
    /// By `ColumnId`.
    pub columns: Vec<Column>,
    pub parameters: Vec<Type>,
    pub privileges: Vec<TablePrivileges>,
}

#[derive(Debug)]
pub struct Column {
    pub ty: Type,
    /// Whether the statement names this column of a FROM item, alone or with `*`.
    pub is_used: bool,
    /// Whether `*` leaves it out.
    pub(crate) is_hidden: bool,
    /// See `coercion::untyped_text`.
    pub(crate) is_always_null: bool,
    pub(crate) domain: Option<DeclaredDomain>,
}

#[derive(Debug)]
pub struct Query {
    pub relation: Relation,
    pub outputs: Vec<Output>,
    pub(crate) lockable: Lockable,
    /// Those of the first outputs. The others have none.
    pub(crate) domains: Vec<Option<DeclaredDomain>>,
}

#[derive(Debug)]
pub struct Output {
    pub name: String,
    pub value: Expr,
}

/// A query in an expression. The operands of its node are the columns of enclosing queries that it reads. Those of
/// `Any`, `All` and `Row` begin with the comparison, which reads `columns`.
#[derive(Debug)]
pub struct Subquery {
    pub kind: SubqueryKind,
    pub query: Query,
    pub columns: Vec<ColumnId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubqueryKind {
    Scalar,
    Exists,
    Array,
    Any,
    All,
    /// A comparison with its only row.
    Row,
}

#[derive(Debug)]
pub struct WithQuery {
    pub name: String,
    pub query: Query,
    /// The term after UNION, if it reads this query.
    pub recursion: Option<Recursion>,
    /// None leaves the choice to the planner.
    pub is_materialized: Option<bool>,
}

#[derive(Debug)]
pub struct Recursion {
    pub query: Query,
    pub is_all: bool,
}

/// A new column and its value.
#[derive(Debug)]
pub struct Computed<T = Expr> {
    pub column: ColumnId,
    pub value: T,
}

#[derive(Debug)]
pub enum Relation {
    /// The input of a SELECT without FROM.
    OneRow,
    /// Rows with new columns.
    Source(Source, Vec<ColumnId>),
    /// With LATERAL, `right` may read the columns of `left`.
    Join {
        kind: JoinKind,
        left: Box<Relation>,
        right: Box<Relation>,
        condition: Option<Expr>,
    },
    Step(Box<Relation>, Step),
}

#[derive(Debug)]
pub enum Source {
    Table(Arc<TableDescription>),
    Values(Vec<Vec<Expr>>),
    Derived(Box<Query>),
    SetOperation {
        operator: SetOperator,
        is_all: bool,
        operands: Box<[Query; 2]>,
    },
    /// A position in `BoundQuery::with_queries`.
    With(usize),
    /// The rows that the last round of that recursive query has added.
    WorkTable(usize),
}

/// An operator with one input. Only `Aggregate` and `Distinct` drop columns.
#[derive(Debug)]
pub enum Step {
    Filter(Expr),
    Compute(Vec<Computed>),
    /// Adds a column that is true, until an outer join above makes it NULL. It is needed only if it `is_used`.
    Mark(ColumnId),
    /// Repeats each row for the rows of set-returning calls. They advance together, and shorter ones give NULL.
    /// Each call has the type of one row, and evaluates to an array of all.
    Expand {
        calls: Vec<Computed>,
        ordinality: Option<ColumnId>,
    },
    /// `sets` are the grouping sets, if there are several.
    Aggregate {
        keys: Vec<ColumnId>,
        sets: Option<Vec<Vec<ColumnId>>>,
        calls: Vec<Computed<AggregateCall>>,
    },
    Window(Vec<Computed<WindowCall>>),
    /// Keeps only these columns, and each combination of them once.
    Distinct(Vec<Expr>),
    /// Of the rows with equal keys, keeps the first in `order`. The result has no order.
    DistinctOn {
        keys: Vec<Expr>,
        order: Vec<SortKey>,
    },
    Sort(Vec<SortKey>),
    /// The counts are of the type `bigint`. `with_ties` refers to the keys of the next `Sort` below.
    Limit {
        offset: Option<Expr>,
        count: Option<Expr>,
        with_ties: bool,
    },
    /// Ends a view that hides rows. An expression above it that can fail, or has an effect, must not see those.
    Barrier,
    /// Locks the stored rows from which each row comes. Their scans may be in subqueries in FROM.
    Lock(Vec<RowLock>),
    /// Only at the top of the statement or of one of its WITH queries, which then runs even if nothing reads it.
    Write(Box<Write>),
}

#[derive(Debug)]
pub struct RowLock {
    pub table: Arc<TableDescription>,
    /// Those of the table's scan. They tell it from other scans of that table.
    pub columns: Vec<ColumnId>,
    pub mode: LockMode,
    pub wait: LockWait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOperator {
    Union,
    Intersect,
    Except,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    pub value: Expr,
    pub is_descending: bool,
    pub are_nulls_first: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct AggregateCall {
    pub entry: &'static Entry,
    pub arguments: Vec<Expr>,
    pub is_distinct: bool,
    /// ORDER BY among the arguments, or WITHIN GROUP.
    pub order: Vec<SortKey>,
    pub filter: Option<Expr>,
}

#[derive(Debug, PartialEq)]
pub struct WindowCall {
    pub call: AggregateCall,
    pub window: Window,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Window {
    pub partition: Vec<Expr>,
    pub order: Vec<SortKey>,
    /// None for all rows up to the last peer of the current one.
    pub frame: Option<Frame>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    pub units: WindowFrameUnits,
    pub start: FrameBound,
    pub end: FrameBound,
    pub exclusion: Option<Exclusion>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    Unbounded,
    Preceding(Expr),
    CurrentRow,
    Following(Expr),
}

impl BoundQuery {
    /// Whether the statement or one of its WITH queries is a write.
    pub fn has_write(&self) -> bool {
        self.query.is_write() || self.with_queries.iter().any(|with| with.query.is_write())
    }
}

impl Query {
    pub(crate) fn new(relation: Relation, outputs: Vec<Output>) -> Self {
        Self { relation, outputs, lockable: Lockable::default(), domains: Vec::new() }
    }

    pub fn is_write(&self) -> bool {
        matches!(self.relation, Relation::Step(_, Step::Write(_)))
    }
}

impl Relation {
    pub(crate) fn then(self, step: Step) -> Self {
        match &step {
            Step::Compute(values) | Step::Expand { calls: values, .. } if values.is_empty() => self,
            Step::Window(calls) if calls.is_empty() => self,
            Step::Lock(locks) if locks.is_empty() => self,
            Step::Sort(keys) if keys.is_empty() => self,
            Step::Limit { offset: None, count: None, .. } => self,
            _ => Self::Step(Box::new(self), step),
        }
    }

    pub(crate) fn filtered(self, condition: Option<Expr>) -> Self {
        condition.into_iter().map(Step::Filter).fold(self, Self::then)
    }
}

impl AggregateCall {
    pub fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.arguments.iter().chain(self.order.iter().map(|key| &key.value)).chain(&self.filter)
    }
}

impl WindowCall {
    pub(crate) fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let keys = self.window.order.iter_mut().map(|key| &mut key.value);
        self.call.arguments.iter_mut().chain(&mut self.call.filter).chain(&mut self.window.partition).chain(keys)
    }
}
