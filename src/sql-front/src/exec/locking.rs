//! Runs locking clauses on a worker thread: those of a query, and those that a transaction implies.

use super::recheck::{literal_table, replace_table};
use super::{Execution, Executor, TypedRows};
use crate::expand::inlining::reaches_routine;
use crate::expand::table_use::TableUse;
use crate::locking::{
    Claim, Locking, LockingQuery, LockingSubquery, LockingText, ReplaceQuery, Step, StripLocks, fixed_keys,
    may_have_locks, row_count,
};
use crate::names::NameResolver;
use crate::parse::Parsed;
use crate::parse::shadowing;
use crate::rights::required_rights;
use crate::routine::typed::walk_whole_statement;
use crate::statement::Statement;
use crate::triggered::fires_triggers;
use model::{Code, Error, LockMode, LockWait, PrivilegeTarget, RequiredRights, Result, Rights, Value, text};
use sql_cluster::{LockRequest, Schema};
use sql_syntax::literal;
use sql_syntax::server_functions::has_side_effects;
use sqlparser::ast::{Expr, Query};

/// What a locking query does about rows that have changed since it read them.
#[derive(Clone, Copy, PartialEq)]
enum OnChange {
    RunAgain,
    Fail,
    Recheck,
}

impl Executor {
    /// Rewrites a locking query for the driver on a fiber. Returns None for any other statement, and for one that is
    /// invalid or needs a worker thread. Needs a deep stack.
    pub fn prepare_locking(&self, text: &str, schema: &dyn Schema) -> Option<LockingText> {
        let parsed = if schema.has_plain_names() {
            self.parse_cached(text, schema)
        } else {
            self.parse_for_caller(text, schema)
        };
        let Parsed { statement, params_count, uses_current_user: false } = &*parsed.ok()? else { return None };
        self.locking_text(statement, *params_count, text, schema)
    }

    pub(super) fn locking_text(
        &self,
        statement: &Statement,
        params_count: usize,
        text: &str,
        schema: &dyn Schema,
    ) -> Option<LockingText> {
        let (claim, query) = match statement {
            Statement::Query(query) if !query.locks.is_empty() => (None, Query::clone(query)),
            _ => {
                let mut subqueries = StripLocks::default();
                walk_whole_statement(&mut statement.clone(), &mut subqueries).ok()?;
                let [query] = <[Query; 1]>::try_from(subqueries.0).ok()?;
                (Some(Claim::recognise(statement, &query, text, schema)?), query)
            }
        };
        if !shadowing::ambiguous_names(text, schema).is_empty() || may_call_interpreter(statement, schema) {
            return None;
        }
        let query = LockingQuery::new(&query, NameResolver { schema, text }, &*self.engine).ok()?;
        // The driver on a fiber reads spare candidates, and these calls would have effects for them.
        if has_effects(&query.query, schema).unwrap_or(true) {
            return None;
        }
        // If the light executor declines the statement of a claim, its subquery runs again. That must not be noticed.
        let has_effects = || {
            let is_volatile = |name: &str| schema.routine(name).is_none_or(|routine| routine.is_volatile());
            self.engine.is_nondeterministic(&query.query).unwrap_or(true) || calls(statement, schema, &is_volatile)
        };
        if claim.is_some() && (query.needs_recheck || fires_triggers(statement, schema) || has_effects()) {
            return None;
        }
        LockingText::new(&query, params_count, claim)
    }
}

/// Whether a statement may call a function that writes, which only a worker thread can undo before a retry.
fn may_call_interpreter(statement: &Statement, schema: &dyn Schema) -> bool {
    let may_write = |name: &str| {
        schema.routine(name).is_some_and(|it| it.is_interpreted || schema.routines_named(it.sql_name()).len() > 1)
    };
    calls(statement, schema, &may_write)
}

/// Whether it can be noticed for how many rows a query makes its calls.
fn has_effects(query: &Query, schema: &dyn Schema) -> Result<bool> {
    let may_act = |name: &str| {
        let overloads = schema.routine(name).map(|it| schema.routines_named(it.sql_name())).unwrap_or_default();
        overloads.iter().any(|it| it.is_volatile() && TableUse::of_routine(&it.name, schema).has_effects)
    };
    Ok(has_side_effects(query)?
        || schema.has_routines() && calls(&Statement::Query(Box::new(query.clone())), schema, &may_act))
}

fn calls(statement: &Statement, schema: &dyn Schema, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    schema.has_routines()
        && required_rights(statement, schema).is_ok_and(|needs| reaches_routine(&needs, schema, is_wanted))
}

impl Execution<'_> {
    fn locking_query(&self, query: &Query) -> Result<LockingQuery> {
        let names = NameResolver { schema: &*self.cluster.schema(), text: self.text };
        LockingQuery::new(query, names, &*self.executor.engine)
    }

    /// Runs a query that has locking clauses, and none in its subqueries. Rows beyond `rows_needed` stay unlocked.
    pub(super) async fn run_locking_query(&self, query: &Query, rows_needed: Option<usize>) -> Result<TypedRows> {
        let rewritten = self.locking_query(query)?;
        if rewritten.needs_recheck {
            let statement = Statement::Query(Box::new(query.clone()));
            let without_waits = Box::pin(self.drive_locking(&rewritten, rows_needed, OnChange::Fail));
            let in_snapshot = Box::pin(async {
                let mut rewritten = self.locking_query(query)?;
                self.materialize_subqueries(&mut rewritten.query).await?;
                self.drive_locking(&rewritten, rows_needed, OnChange::Recheck).await
            });
            if let Some(set) = self.with_snapshot_if_contended(&statement, without_waits, in_snapshot).await? {
                return Ok(set);
            }
        }
        self.drive_locking(&rewritten, rows_needed, OnChange::RunAgain).await
    }

    async fn drive_locking(
        &self,
        query: &LockingQuery,
        rows_needed: Option<usize>,
        on_change: OnChange,
    ) -> Result<TypedRows> {
        let (limit, offset) =
            (self.row_count(query.limit.as_ref()).await?, self.row_count(query.offset.as_ref()).await?);
        let limit = limit.into_iter().chain(rows_needed).min();
        let (mut locking, mut step) =
            Locking::start(query.targets.clone(), query.is_ordered(), limit, offset.unwrap_or(0));
        if on_change != OnChange::RunAgain {
            locking.enable_row_rechecks();
        }
        let (mut types, calls) = (Vec::new(), self.context.call.effects.mark());
        let skips = query.targets.iter().any(|target| target.wait == LockWait::SkipLocked);
        if limit.is_some() && has_effects(&query.query, &*self.cluster.schema())? {
            step = locking.use_exact_window();
        }
        loop {
            if skips && calls.has_writes() {
                // The query has also called them for rows that it will not return.
                let error = Error::new(Code::Unsupported, "SKIP LOCKED is not supported with functions that write");
                return Err(error.with_hint("lock the rows in a subquery, and call the function outside it"));
            }
            step = match step {
                Step::Query(limit) => {
                    calls.undo_writes(&**self.cluster, self.deadline).await?;
                    let limit = limit.map(|limit| literal::expression(&Value::Integer(limit as i64)));
                    let (set, found) = self.rows_of(&query.with_limit(limit)).await?;
                    types = found;
                    locking.on_rows(set)?
                }
                Step::Recheck(_) if on_change == OnChange::Fail => {
                    return Err(Error::new(Code::Conflict, "a row changed before it was locked"));
                }
                Step::Recheck(rows) => {
                    calls.check_recheck_is_possible()?;
                    let mut recheck = query.with_limit(None);
                    for (target, rows) in query.targets.iter().zip(&rows) {
                        replace_table(
                            &mut recheck,
                            &target.qualifier,
                            literal_table(&target.table, &[], rows, &*self.cluster.schema())?,
                        )?;
                    }
                    locking.on_rechecked(&self.rows_of(&recheck).await?.0)?
                }
                Step::Lock(request) => locking.on_locks(self.cluster.lock_rows(request, self.deadline).await?)?,
                Step::Done(set) => {
                    types.truncate(set.columns.len());
                    return Ok((set, types));
                }
            };
        }
    }

    async fn rows_of(&self, query: &Query) -> Result<TypedRows> {
        self.collect_rows(self.bind_query(query).await?).await
    }

    async fn row_count(&self, expr: Option<&Expr>) -> Result<Option<usize>> {
        match expr {
            Some(expr) => row_count(self.value(expr, self.params).await?),
            None => Ok(None),
        }
    }

    /// In a transaction of one call that may write, locks the rows that a query names by key. They then stay unchanged
    /// until the commit, as they do when a master runs the whole transaction without yielding.
    pub(super) async fn lock_fixed_keys(&self, query: &Query) -> Result<()> {
        if self.transaction.is_none_or(|modes| modes.is_read_only == Some(true)) {
            return Ok(());
        }
        let Some((table, written)) = fixed_keys(query, &*self.cluster.schema()) else { return Ok(()) };
        // A user who may only read the table must not be able to keep its writers waiting.
        let may = |rights| {
            let on = PrivilegeTarget::Table(table.name.clone());
            self.cluster.schema().authorize(&[RequiredRights { on, rights }]).is_ok()
        };
        if !self.cluster.is_admin() && !may(Rights::UPDATE) && !may(Rights::DELETE) {
            return Ok(());
        }
        let mut keys = Vec::with_capacity(written.len());
        for exprs in written {
            let mut key = Vec::with_capacity(exprs.len());
            for (expr, column) in exprs.into_iter().zip(&table.primary_key) {
                let ty = table.columns[*column].ty;
                let value = self
                    .in_zone(self.value(expr, self.params).await?, ty)
                    .and_then(|value| text::assignment_cast(value, ty));
                // No row has NULL in its key, or a value that does not fit the column.
                key.extend(value.ok().filter(|value| !value.is_null()));
            }
            keys.extend((key.len() == table.primary_key.len()).then_some(key));
        }
        if keys.is_empty() {
            return Ok(());
        }
        let (mode, wait, count_max) = (LockMode::NoKeyUpdate, LockWait::Wait, keys.len());
        let request = LockRequest { table, keys, mode, wait, count_max, is_ordered: false };
        self.cluster.lock_rows(request, self.deadline).await.map(drop)
    }

    /// Returns the statement without its locking clauses, and a line of EXPLAIN for each locked table. Returns None if
    /// it has no such clause.
    pub(super) fn explain_locks(&self, statement: &Statement) -> Result<Option<(Statement, Vec<String>)>> {
        if !may_have_locks(self.text) {
            return Ok(None);
        }
        let (mut statement, mut has_locks, mut lines) = (statement.clone(), false, Vec::new());
        while let Some(found) = LockingSubquery::first_of(&statement)? {
            for target in self.locking_query(&found.standalone(found.query.clone())?.0)?.targets.iter() {
                lines.push(format!(
                    "locks rows of \"{}\" {}, in the order of the query",
                    target.qualifier,
                    target.mode.name()
                ));
            }
            let unlocked = Query { locks: Vec::new(), ..found.query.clone() };
            walk_whole_statement(&mut statement, &mut ReplaceQuery(Some((found.query, unlocked))))?;
            has_locks = true;
        }
        Ok(has_locks.then_some((statement, lines)))
    }
}
