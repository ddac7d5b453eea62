//! Runs a statement that waits for row locks and also reads other rows, as PostgreSQL does at READ COMMITTED: only the
//! locked rows are read again. For `UPDATE t SET n = n + 1 WHERE id = (SELECT max(id) FROM t)`:
//!
//! 1. The statement runs without waiting for locks, which is usually all. Here row 1 is locked.
//! 2. It pins a snapshot, finds row 1 again, and waits for it.
//! 3. The holder changes row 1, inserts row 5, and commits.
//! 4. The *recheck* runs the query in that snapshot, with the new version of row 1 in place of the target table. The
//!    subquery still returns 1, so row 1 is changed.
//!
//! A statement that reads only the rows that it locks needs none of this, and just runs again.

use super::Execution;
use super::compound::tables_of;
use super::row_arrays::RowArrays;
use super::triggers::Change;
use crate::dml::{DmlExecution, DmlResult, Retries, RowCheck, TargetRowsQuery, as_scanned, declared_sql_type};
use crate::names::Relation;
use crate::statement::Statement;
use crate::triggered::fires_triggers;
use futures::future::BoxFuture;
use model::{Code, ColumnType, Result, Table, Value};
use sql_cluster::Schema;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{fold_case, parts};
use sqlparser::ast::{Query, SelectItem, TableFactor, WildcardAdditionalOptions, With};

/// The number of changed rows that one query rechecks for an UPDATE or DELETE.
const CHUNK_ROWS: usize = 10_000;

impl Execution<'_> {
    /// Runs `without_waits`, and if that meets a locked or changed row, `in_snapshot`. Returns None, with no row
    /// changed, if the statement exceeds the limits of snapshots or of literal rows, must look for a row's new key, or
    /// has to call its functions again for all rows.
    pub(super) async fn with_snapshot_if_contended<T>(
        &self,
        statement: &Statement,
        without_waits: BoxFuture<'_, Result<T>>,
        in_snapshot: BoxFuture<'_, Result<T>>,
    ) -> Result<Option<T>> {
        let calls = self.context.call.effects.mark();
        self.cluster.avoid_lock_waits(true);
        let result = without_waits.await;
        self.cluster.avoid_lock_waits(false);
        if !result.as_ref().is_err_and(|error| matches!(error.code, Code::LockNotAvailable | Code::Conflict)) {
            return result.map(Some);
        }
        calls.undo_writes(&**self.cluster, self.deadline).await?;
        self.cluster.share_snapshot(Some(tables_of(statement, &*self.cluster.schema())?));
        let result = in_snapshot.await;
        self.cluster.share_snapshot(None);
        match result {
            Err(error) if matches!(error.code, Code::LimitExceeded | Code::Unsupported | Code::Conflict) => {
                calls.undo_writes(&**self.cluster, self.deadline).await.map(|()| None)
            }
            result => result.map(Some),
        }
    }

    /// Executes an INSERT, UPDATE or DELETE.
    pub(super) async fn run_change(&self, statement: &Statement, check: RowCheck<'_>) -> Result<DmlResult> {
        let split = self.split_of(statement).map(Box::new);
        if split.is_some() || fires_triggers(statement, &*self.cluster.schema()) {
            return self.run_change_with_triggers(Change::new(statement, split.as_deref()), check).await;
        }
        let (dml, began_writing) = (self.dml_execution(statement), &self.context.began_writing);
        if !matches!(statement, Statement::Insert(_)) {
            let target = dml.target_rows_query(statement, &*self.cluster.schema())?;
            if target.needs_recheck(dml.engine)? {
                let mut once = self.dml_execution(statement);
                once.limits.retries_max = 0;
                let without_waits = Box::pin(once.run(statement, began_writing, check));
                let in_snapshot = Box::pin(self.change_with_rechecks(statement, target, check));
                if let Some(result) = self.with_snapshot_if_contended(statement, without_waits, in_snapshot).await? {
                    return Ok(result);
                }
            }
        }
        dml.run(statement, began_writing, check).await
    }

    async fn change_with_rechecks(
        &self,
        statement: &Statement,
        mut target: TargetRowsQuery,
        check: RowCheck<'_>,
    ) -> Result<DmlResult> {
        let dml = self.dml_execution(statement);
        self.materialize_subqueries(&mut target.query).await?;
        let mut rows = dml.target_rows(&target, target.query.clone(), None).await?;
        let mut retries = Retries::new(dml.limits.retries_max);
        loop {
            let plan = dml.plan_changes(&target, rows.clone()).await?;
            if let Some(result) = dml.write(plan, &self.context.began_writing, check, &mut retries).await? {
                return Ok(result);
            }
            dml.calls.check_recheck_is_possible()?;
            let changed = dml.take_changed_rows(&target, &mut rows).await?;
            rows.extend(recheck_rows(&dml, &target, &changed).await?);
        }
    }

    /// Replaces the views and uncorrelated subqueries that might give a recheck other rows, as those with LIMIT or
    /// `random()` might, with their rows.
    pub(super) async fn materialize_subqueries(&self, query: &mut Query) -> Result<()> {
        let (mut with, mut bytes) = (query.with.take(), 0);
        if let Some(with) = with.as_mut().filter(|with| !with.recursive) {
            for mut cte in std::mem::take(&mut with.cte_tables) {
                let earlier = Some(&*with).filter(|with| !with.cte_tables.is_empty());
                self.materialize_subquery(&mut cte.query, earlier, &mut bytes).await?;
                with.cte_tables.push(cte);
            }
        }
        visit_children(query, |_| (), |factor| wrap_view(factor, &*self.cluster.schema()))?;
        let mut subqueries = Vec::new();
        visit_children(query, |subquery| subqueries.push(subquery.clone()), |_| ())?;
        for subquery in &mut subqueries {
            self.materialize_subquery(subquery, with.as_ref(), &mut bytes).await?;
        }
        let mut subqueries = subqueries.into_iter();
        visit_children(query, |old| subqueries.next().into_iter().for_each(|new| *old = new), |_| ())?;
        query.with = with;
        Ok(())
    }

    async fn materialize_subquery(&self, subquery: &mut Query, with: Option<&With>, bytes: &mut usize) -> Result<()> {
        if self.is_nondeterministic(subquery)? {
            let (alone, schema) =
                (parts::attach_with(Box::new(subquery.clone()), with.cloned()), self.cluster.schema());
            let is_correlated =
                self.executor.engine.check_names(&*schema, &mut *self.bind_for_explain(&alone, &*schema)?).is_err();
            if !is_correlated {
                *subquery = *self.materialize(&alone, None, bytes).await?;
            }
        }
        Ok(())
    }
}

/// Runs the query of an UPDATE or DELETE with the newest versions of some rows in place of its table.
pub(super) async fn recheck_rows(
    dml: &DmlExecution<'_>,
    target: &TargetRowsQuery,
    newest: &[Vec<Value>],
) -> Result<Vec<Vec<Value>>> {
    let mut rows = Vec::new();
    for chunk in newest.chunks(CHUNK_ROWS) {
        let mut query = target.query.clone();
        replace_table(
            &mut query,
            &target.qualifier,
            literal_table(&target.table, &target.columns.read, chunk, &*dml.cluster.schema())?,
        )?;
        rows.extend(dml.target_rows(target, query, None).await?);
    }
    Ok(rows)
}

/// Rewrites a view in FROM as `(SELECT * FROM view) AS view`, so that it is treated as any subquery.
fn wrap_view(factor: &mut TableFactor, schema: &dyn Schema) {
    let TableFactor::Table { name, alias, args: None, .. } = factor else { return };
    let Ok(Relation::Unqualified(view) | Relation::Public(view)) = Relation::named(name) else { return };
    if schema.view(&view.text).is_some() {
        let alias = alias.take().unwrap_or_else(|| parts::alias(&view.text));
        let all = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        *factor = parts::derived_table(parts::select(all, vec![parts::without_joins(factor.clone())], None), alias);
    }
}

/// Builds a query that returns these rows of a table, with its visible columns, its primary key and those in `more`.
///
/// Errors: `LimitExceeded`.
pub(super) fn literal_table(
    table: &Table,
    more: &[usize],
    rows: &[Vec<Value>],
    schema: &dyn Schema,
) -> Result<Box<Query>> {
    let mut positions: Vec<usize> = table.visible_positions().collect();
    positions.extend(table.primary_key.iter().chain(more).filter(|at| table.columns[**at].hidden));
    let (mut bytes, mut encoded) = (0, Vec::new());
    let mut arrays = RowArrays::new(positions.len(), &mut bytes);
    let uses_binder = schema.uses_binder();
    for row in rows {
        encoded.clear();
        let value = |at: &usize| match uses_binder {
            true => as_scanned(&row[*at], &table.columns[*at]).into_owned(),
            false => row[*at].clone(),
        };
        Value::Array(positions.iter().map(value).collect()).write_result(&mut encoded);
        arrays.extend(&encoded, 1)?;
    }
    // The engine reads an unsigned column as a bigint.
    let as_read = |ty| if ty == ColumnType::Unsigned { ColumnType::BigInt } else { ty };
    let columns = positions.iter().map(|at| &table.columns[*at]).map(|column| {
        (
            column.name.clone(),
            if uses_binder {
                declared_sql_type(column)
            } else {
                as_read(column.ty.with_numeric_as_decimal()).to_string()
            },
        )
    });
    arrays.into_query(&columns.collect::<Vec<_>>(), schema)
}

/// Puts a subquery in place of the table that a query's own FROM clause calls `qualifier`.
pub(super) fn replace_table(query: &mut Query, qualifier: &str, rows: Box<Query>) -> Result<()> {
    let mut rows = Some(rows);
    let replace = |factor: &mut TableFactor| {
        let TableFactor::Table { name, alias, .. } = &*factor else { return };
        let name = alias.as_ref().map(|alias| &alias.name).or_else(|| name.0.last()?.as_ident());
        if let Some(rows) = rows.take_if(|_| name.is_some_and(|name| fold_case(name).text == qualifier)) {
            *factor = parts::derived_table(*rows, parts::alias(qualifier));
        }
    };
    visit_children(query, |_| (), replace)
}

/// Visits the subqueries and the tables of a query, but not those within its subqueries.
fn visit_children(
    query: &mut Query,
    on_subquery: impl FnMut(&mut Query),
    on_table: impl FnMut(&mut TableFactor),
) -> Result<()> {
    walk::change(query, &mut Children { depth: 0, on_subquery, on_table })
}

struct Children<Q, T> {
    depth: usize,
    on_subquery: Q,
    on_table: T,
}

impl<Q: FnMut(&mut Query), T: FnMut(&mut TableFactor)> RewritingVisitor for Children<Q, T> {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.depth -= 1;
        if self.depth == 1 {
            (self.on_subquery)(query);
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if self.depth == 1 {
            (self.on_table)(factor);
        }
        Ok(())
    }
}
