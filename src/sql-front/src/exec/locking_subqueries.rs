//! Runs the locking subqueries of a statement before it, and puts their rows in their places.

use super::{Execution, TypedRows};
use crate::expand::views::with_limit_zero;
use crate::locking::{LockingLateral, LockingSubquery, ReplaceQuery, ReplaceWithRows, StripLocks, may_have_locks};
use crate::routine::typed::walk_whole_statement;
use crate::statement::Statement;
use futures::future::BoxFuture;
use model::{Code, Error, Result};
use sql_cluster::result::{ResultColumn, ResultType, RowSet};
use sql_syntax::parts::{select, table};
use sql_syntax::{fold_case, walk};
use sqlparser::ast::{DataType, Expr, Query, SelectItem};

impl Execution<'_> {
    /// Returns the statement without locking subqueries; None if it has no locking clause. A query keeps its own
    /// clauses.
    pub(super) fn run_locking_subqueries<'s>(
        &'s self,
        statement: &'s Statement,
    ) -> BoxFuture<'s, Result<Option<Statement>>> {
        Box::pin(async move {
            if !may_have_locks(self.text) {
                return Ok(None);
            }
            let mut statement = statement.clone();
            let own = if let Statement::Query(query) = &mut statement {
                std::mem::take(&mut query.locks)
            } else {
                Vec::new()
            };
            while let Some(found) = LockingSubquery::first_of(&statement)? {
                // The rows of a WITH query change the statement, so the subquery is then looked for again.
                if Box::pin(self.share_with_query(&found, &mut statement)).await? {
                    continue;
                }
                if let Some(lateral) = &found.lateral {
                    let joined = Box::pin(self.run_lateral(&found, lateral)).await?;
                    let mut replace = ReplaceQuery(Some((lateral.enclosing.clone(), joined)));
                    walk_whole_statement(&mut statement, &mut replace)?;
                    if replace.0.is_some() {
                        return Err(Error::internal("the query around a LATERAL subquery was not found"));
                    }
                } else {
                    let (rows, types) = Box::pin(self.run_alone(&found, found.query.clone())).await?;
                    let records = self.record_types(&found, found.query.clone(), &rows)?;
                    let replace =
                        ReplaceWithRows::new(found.query, &rows, &types, self.cluster.schema().uses_binder())?;
                    walk_whole_statement(&mut statement, &mut replace.with_records(records))?;
                }
            }
            if let Statement::Query(query) = &mut statement {
                query.locks = own;
            }
            Ok(Some(statement))
        })
    }

    /// Runs a locking query in the place of the one that was found.
    async fn run_alone(&self, found: &LockingSubquery, query: Query) -> Result<TypedRows> {
        let inner = Statement::Query(Box::new(found.standalone(query)?.0));
        let _indivisible = self.context.call.count_if_indivisible(&inner);
        let Statement::Query(inner) = self.run_locking_subqueries(&inner).await?.unwrap_or(inner) else {
            return Err(Error::internal("a subquery is not a query"));
        };
        self.run_locking_query(&inner, None).await.map_err(|error| match error.code {
            Code::NoSuchColumn | Code::NoSuchTable if error.hint.is_none() => error.with_hint(
                "a subquery with a locking clause can refer to the outer query only in LATERAL, as table.column of \
                 the one item before it",
            ),
            _ => error,
        })
    }

    /// The `QueryEngine::record_types` of a query for which `run_alone` has returned these rows.
    fn record_types(&self, found: &LockingSubquery, query: Query, rows: &RowSet) -> Result<Vec<Option<DataType>>> {
        let may_be_record = |it: &ResultColumn| matches!(it.ty, ResultType::Text | ResultType::Array(_));
        let schema = self.cluster.schema();
        if !schema.uses_binder() || !rows.columns.iter().any(may_be_record) {
            return Ok(Vec::new());
        }
        let mut query = found.standalone(query)?.0;
        walk::change(&mut query, &mut StripLocks::default())?;
        self.executor.engine.record_types(&*schema, &*self.bind_for_explain(&query, &*schema)?)
    }

    /// Finds a WITH query that might give the subquery and the rest of the statement different rows, as one with LIMIT
    /// or `random()` might, and replaces it with its rows. Returns false if there is none.
    async fn share_with_query(&self, found: &LockingSubquery, statement: &mut Statement) -> Result<bool> {
        let outer = found.lateral.iter().map(|lateral| lateral.outer_query(&lateral.conditions()));
        for reader in Vec::from_iter(outer.chain([found.query.clone()])) {
            let (Query { with: Some(mut with), .. }, count) = found.standalone(reader)? else { continue };
            for at in 0..count {
                let (query, name) =
                    (with.cte_tables[at].query.clone(), fold_case(&with.cte_tables[at].alias.name).text);
                if !self.is_nondeterministic(&query)? {
                    continue;
                }
                with.cte_tables.truncate(at + 1);
                let all = select(vec![SelectItem::Wildcard(Default::default())], vec![table(&[&name], &name)], None);
                let rows = self.materialize(&Query { with: Some(with), ..all }, None, &mut 0).await?;
                let mut replace = ReplaceQuery(Some((*query, *rows)));
                walk_whole_statement(statement, &mut replace)?;
                return Ok(replace.0.is_none());
            }
        }
        Ok(false)
    }

    /// Runs a LATERAL subquery for each outer row, and returns its enclosing query over the rows of both.
    async fn run_lateral(&self, found: &LockingSubquery, lateral: &LockingLateral) -> Result<Query> {
        let mut conditions = lateral.conditions();
        conditions.retain(|condition| self.filters_outer_rows(found, lateral, condition).unwrap_or(false));
        let outer_rows =
            *self.materialize(&found.standalone(lateral.outer_query(&conditions))?.0, None, &mut 0).await?;
        let keys_query = lateral.keys_query(outer_rows.clone());
        let (keys, key_types) = self.collect_rows(self.bind_query(&keys_query).await?).await?;
        let (keys, nulls) =
            ReplaceWithRows::new(keys_query, &keys, &key_types, self.cluster.schema().uses_binder())?.into_literals();
        let (mut all, types) = self.run_alone(found, *with_limit_zero(&lateral.subquery_for(&nulls)?)?).await?;
        for key in keys {
            self.check_interrupts().await?;
            let (set, _) = self.run_alone(found, lateral.subquery_for(&key)?).await?;
            all.rows.extend(set.rows);
            all.count += set.count;
        }
        let mut locked_rows = lateral.subquery.clone();
        let records = self.record_types(found, lateral.subquery_for(&nulls)?, &all)?;
        let replace =
            ReplaceWithRows::new(lateral.subquery.clone(), &all, &types, self.cluster.schema().uses_binder())?;
        walk::change(&mut locked_rows, &mut replace.with_records(records))?;
        lateral.with_rows(outer_rows, locked_rows, &all.columns)
    }

    /// Whether a condition reads only the outer item, and can be evaluated again. It then spares the locks for the rows
    /// that it rejects.
    fn filters_outer_rows(&self, found: &LockingSubquery, lateral: &LockingLateral, condition: &Expr) -> Result<bool> {
        let (schema, query) = (self.cluster.schema(), found.standalone(lateral.outer_query(&[condition]))?.0);
        self.executor.engine.check_names(&*schema, &mut *self.bind_for_explain(&query, &*schema)?)?;
        Ok(!self.is_nondeterministic(&select(Vec::new(), Vec::new(), Some(condition.clone())))?)
    }
}
