//! FOR UPDATE and the weaker locking clauses. They apply to the tables in FROM, and to all tables of the subqueries
//! and views there, also with LATERAL. They do not reach into WITH queries or the subqueries of expressions.
//!
//! Each row of the result must come from one row of each locked table, so groups, DISTINCT and the like are refused.

use crate::Binder;
use crate::errors::{at, malformed, unsupported};
use crate::privileges::add_columns;
use crate::relation::{Query, Relation, RowLock, Source, Step};
use model::{Code, Error, LockWait, Result, sqlstate};
use scalar::ColumnId;
use sql_syntax::locks::Lock;
use sqlparser::ast::{self, SetExpr};
use sqlparser::tokenizer::Span;
use std::collections::BTreeMap;

/// A query as a locking clause sees it.
#[derive(Debug, Default)]
pub struct Lockable {
    /// The items of FROM, without the joins among them.
    pub items: Vec<LockItem>,
    /// The clause that hides which rows of the tables a result comes from.
    pub obstacle: Option<&'static str>,
    /// Whether the query has a locking clause of its own.
    pub has_clause: bool,
}

#[derive(Debug)]
pub struct LockItem {
    pub name: Option<String>,
    pub kind: ItemKind,
    /// Whether an outer join may replace its row with NULLs.
    pub is_nullable: bool,
}

#[derive(Debug)]
pub enum ItemKind {
    /// A position in `Binder::table_uses`.
    Table(usize),
    Subquery(Lockable),
    /// With the view's own position there.
    View(usize, Lockable),
    /// An item without stored rows, by its name in messages. Only a clause that names it is an error.
    Other(&'static str),
}

/// Positions in `Binder::table_uses`.
#[derive(Default)]
struct Found {
    tables: Vec<usize>,
    views: Vec<usize>,
}

impl Lockable {
    /// Appends the tables that a clause locks, and the views through which it reaches them.
    fn find_tables(&self, lock: &Lock, of: Option<&str>, found: &mut Found) -> Result<()> {
        let refusal = |what: &str| unsupported(format_args!("{} of {what}", lock.title()));
        if let Some(obstacle) = self.obstacle {
            return Err(refusal(&format!("a query with {obstacle}")));
        }
        let items = match of {
            None => &self.items[..],
            Some(name) => {
                let named = self.items.iter().find(|item| item.name.as_deref() == Some(name));
                let message = || format!("relation \"{name}\" of {} is not in FROM", lock.title());
                std::slice::from_ref(named.ok_or_else(|| Error::new(Code::NoSuchTable, message()))?)
            }
        };
        for item in items {
            model::budget::checkpoint();
            let count = found.tables.len();
            match &item.kind {
                ItemKind::Other(what) if of.is_some() => return Err(refusal(what)),
                ItemKind::Other(_) => {}
                ItemKind::Table(position) => found.tables.push(*position),
                ItemKind::Subquery(inner) => inner.find_tables(lock, None, found)?,
                ItemKind::View(position, inner) => {
                    found.views.push(*position);
                    inner.find_tables(lock, None, found)?;
                }
            }
            if item.is_nullable && found.tables.len() > count {
                return Err(refusal("the nullable side of an outer join").with_hint("name the other tables after OF"));
            }
        }
        Ok(())
    }
}

/// The parser keeps no position of a locking clause, so errors point at its query.
fn start_of(mut body: &SetExpr) -> Span {
    loop {
        body = match body {
            SetExpr::Query(inner) => &inner.body,
            SetExpr::SetOperation { left, .. } => left,
            SetExpr::Select(select) => return select.select_token.0.span,
            SetExpr::Values(values) => return values.rows.first().map_or(Span::empty(), |it| it.opening_token.0.span),
            _ => return Span::empty(),
        }
    }
}

fn is_values(mut body: &SetExpr) -> bool {
    while let SetExpr::Query(inner) = body {
        body = &inner.body;
    }
    matches!(body, SetExpr::Values(_))
}

/// The locks of one query, by the columns of their scans.
type Locks = BTreeMap<Vec<ColumnId>, RowLock>;

impl RowLock {
    /// Of two clauses for one table the stronger mode holds, and NOWAIT before SKIP LOCKED.
    fn combine(&mut self, other: &Self) {
        self.mode = self.mode.max(other.mode);
        if self.wait == LockWait::Wait || other.wait == LockWait::NoWait {
            self.wait = other.wait;
        }
    }
}

/// Makes the clauses of subqueries and of the query around them agree on each table that both lock.
fn combine_with_inner(relation: &mut Relation, outer: &mut Locks) {
    model::budget::checkpoint();
    match relation {
        Relation::Source(Source::Derived(query), _) => combine_with_inner(&mut query.relation, outer),
        Relation::Join { left, right, .. } => [left, right].into_iter().for_each(|it| combine_with_inner(it, outer)),
        Relation::Step(input, step) => {
            if let Step::Lock(locks) = step {
                for inner in locks {
                    if let Some(same) = outer.get_mut(&inner.columns) {
                        inner.combine(same);
                        same.combine(inner);
                    }
                }
            }
            combine_with_inner(input, outer);
        }
        Relation::OneRow | Relation::Source(..) => {}
    }
}

/// Rows are locked after the sort and before the limit, so that skipped rows do not count and later ones stay free.
fn with_locks(relation: Relation, mut locks: Locks) -> Relation {
    match relation {
        Relation::Step(input, limit @ Step::Limit { .. }) => with_locks(*input, locks).then(limit),
        // The clause stood within parentheses, and the new ones after them.
        Relation::Step(input, Step::Lock(earlier)) => {
            earlier.into_iter().for_each(|lock| add_lock(&mut locks, lock));
            with_locks(*input, locks)
        }
        mut input => {
            combine_with_inner(&mut input, &mut locks);
            input.then(Step::Lock(locks.into_values().collect()))
        }
    }
}

fn add_lock(locks: &mut Locks, lock: RowLock) {
    locks.entry(lock.columns.clone()).and_modify(|earlier| earlier.combine(&lock)).or_insert(lock);
}

impl Binder<'_> {
    /// Applies the locking clauses of `written` to the bound rest of it.
    pub(super) fn locked(&mut self, mut query: Query, written: &ast::Query) -> Result<Query> {
        if written.locks.is_empty() {
            return Ok(query);
        }
        let mut locks = Locks::new();
        for clause in &written.locks {
            let name = clause.of.iter().filter_map(|name| name.0.last()?.as_ident()).find(|it| !is_mark(it));
            let span = name.map_or_else(|| start_of(&written.body), |name| name.span);
            // VALUES in FROM is passed over, like a function. Only a clause of its own is an error.
            if is_values(&written.body) {
                return Err(at(span)(unsupported("a locking clause after VALUES")));
            }
            self.add_locks(&query, clause, &mut locks).map_err(at(span))?;
        }
        query.lockable.has_clause = true;
        Ok(Query { relation: with_locks(query.relation, locks), ..query })
    }

    fn add_locks(&mut self, query: &Query, clause: &ast::LockClause, locks: &mut Locks) -> Result<()> {
        let lock = Lock::new(clause).map_err(|error| error.with_sqlstate(sqlstate::SYNTAX_ERROR))?;
        let has_ties = matches!(query.relation, Relation::Step(_, Step::Limit { with_ties: true, .. }));
        if has_ties && lock.wait == LockWait::SkipLocked {
            return Err(malformed("SKIP LOCKED cannot be combined with WITH TIES"));
        }
        let mut found = Found::default();
        query.lockable.find_tables(&lock, lock.of.as_ref().map(|name| name.text.as_str()), &mut found)?;
        found.views.into_iter().for_each(|position| add_columns(&mut self.table_uses[position].needs.update, []));
        for position in found.tables {
            let used = &mut self.table_uses[position];
            add_columns(&mut used.needs.update, []);
            let (table, columns) = (used.needs.table.clone(), used.columns.clone());
            self.count_nodes(columns.len())?;
            add_lock(locks, RowLock { table, columns, mode: lock.mode, wait: lock.wait });
        }
        Ok(())
    }
}

fn is_mark(name: &ast::Ident) -> bool {
    name.value == sql_syntax::locks::WEAKER_LOCK_MODE_MARK
}
