//! Runs a statement of several parts (`statement::compound`).
//!
//! All parts are computed in one snapshot, and their changes are then written together. A part reads the RETURNING of
//! an earlier one as literals. If another transaction has changed one of the rows meanwhile, the write only locks it,
//! and the whole statement is computed again in a new snapshot.

use super::Execution;
use super::row_arrays::RowArrays;
use crate::dml::{PendingWrites, Retries, RowCheck};
use crate::expand::views::for_binder::reads_view_that;
use crate::plain_numeric::rows_without_padding;
use crate::queries::{QueryRequest, restore_records};
use crate::rights::required_rights;
use crate::statement::compound::Definitions;
use crate::statement::{Compound, Statement};
use crate::triggered::fires_triggers;
use model::{Code, Error, PrivilegeTarget, Result, TableId};
use postgres::types::{NO_MODIFIER, Type};
use sql_cluster::Schema;
use sql_cluster::result::{RowSet, StatementResult};
use sqlparser::ast::Query;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

/// The maximum number of retries. It is higher than that of an UPDATE, because each retry may choose other rows.
pub(super) const RETRIES_MAX: u32 = 100;

impl Execution<'_> {
    /// Executes `statement`, which is this compound one. `check` may reject its rows before anything is written.
    pub(super) async fn run_compound(
        &self,
        statement: &Statement,
        compound: &Compound,
        check: RowCheck<'_>,
    ) -> Result<StatementResult> {
        let order = compound.order();
        self.check_unused_queries(compound, &order)?;
        if fires_triggers(statement, &*self.cluster.schema()) || self.has_split_action(compound)? {
            return self.run_compound_with_triggers(statement, compound, &order, check).await;
        }
        let tables = tables_of(statement, &*self.cluster.schema())?;
        let mut retries = Retries::new(RETRIES_MAX);
        let calls = self.context.call.effects.mark();
        loop {
            calls.undo_writes(&**self.cluster, self.deadline).await?;
            let mut pending = PendingWrites::default();
            self.cluster.share_snapshot(Some(tables.clone()));
            let computed = self.compute_parts(compound, &order, &mut pending).await;
            self.cluster.share_snapshot(None);
            let returned = computed?;
            returned.iter().try_for_each(check)?;
            self.context.began_writing.store(true, Ordering::Relaxed);
            match pending.write(self.cluster, &mut retries, self.deadline).await {
                Ok(count) => return Ok(returned.map_or(StatementResult::Count(count), StatementResult::Rows)),
                Err(error) => retries.check(error)?,
            }
        }
    }

    /// Whether the VOLATILE functions of an action of a MERGE must see its earlier rows.
    fn has_split_action(&self, compound: &Compound) -> Result<bool> {
        let schema = self.cluster.schema();
        if !compound.is_merge || !schema.has_routines() {
            return Ok(false);
        }
        let definitions = Definitions::new(compound, &*schema);
        for at in (0..compound.parts.len()).filter(|at| compound.parts[*at].is_change()) {
            if self.split_of(&definitions.statement(at)?).is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Resolves the names in the queries that do not run.
    ///
    /// Errors: name errors; `Unsupported` if the actions of a MERGE might disagree on which of them a row belongs to.
    fn check_unused_queries(&self, compound: &Compound, order: &[usize]) -> Result<()> {
        let schema = self.cluster.schema();
        let definitions = Definitions::new(compound, &*schema);
        let action_count = compound.parts.iter().filter(|part| part.alias.is_none() && part.is_change()).count();
        for at in (0..compound.parts.len()).filter(|at| !order.contains(at)) {
            if let Statement::Query(query) = definitions.statement(at)? {
                self.executor.engine.check_names(&*schema, &mut *self.bind_for_explain(&query, &*schema)?)?;
            }
            if let Statement::Query(conditions) = &compound.parts[at].statement
                && compound.is_condition(at)
                && action_count > 1
                && self.is_nondeterministic(conditions)?
            {
                let message =
                    "MERGE with several actions does not support volatile functions or LIMIT in its conditions";
                return Err(
                    Error::new(Code::Unsupported, message).with_hint("compute the value in a subquery after USING")
                );
            }
        }
        Ok(())
    }

    /// Adds the changes of all parts to `pending`, and returns the rows of the main statement if it has any.
    async fn compute_parts(
        &self,
        compound: &Compound,
        order: &[usize],
        pending: &mut PendingWrites,
    ) -> Result<Option<RowSet>> {
        let schema = self.cluster.schema();
        let (mut definitions, mut result, mut bytes) = (Definitions::new(compound, &*schema), None, 0);
        for &at in order {
            let (is_main, read_count) = (compound.parts[at].alias.is_none(), compound.read_count(at));
            let statement = definitions.statement(at)?;
            match &statement {
                Statement::Query(query) => {
                    let rows = self.compute_query_part(compound, at, query, &mut definitions, &mut bytes).await?;
                    result = rows.or(result);
                }
                change => {
                    pending.changed.is_merging = is_main && compound.is_merge;
                    let returned = self.dml_execution(change).plan_part(change, is_main, pending).await?;
                    if is_main {
                        result = returned;
                    } else if read_count > 0 {
                        let rows = self.materialize(&definitions.query(at), returned, &mut bytes).await?;
                        definitions.set_rows(at, rows);
                    }
                }
            }
        }
        Ok(result)
    }

    /// Runs the part at this position, which is `query`, if it has to run by itself. Returns its rows if it is the main
    /// statement.
    pub(super) async fn compute_query_part(
        &self,
        compound: &Compound,
        at: usize,
        query: &Query,
        definitions: &mut Definitions<'_>,
        bytes: &mut usize,
    ) -> Result<Option<RowSet>> {
        if compound.parts[at].alias.is_none() {
            let query = self.bind_query(query).await?;
            let StatementResult::Rows(set) = self.execute_query(query).await? else {
                return Err(Error::internal("a query returned no rows"));
            };
            return Ok(Some(set));
        }
        // Only a nondeterministic query is materialized: any other gives each of its readers the same rows.
        if compound.read_count(at) > 1 && self.is_nondeterministic(query)? {
            let rows = self.materialize(query, None, bytes).await?;
            definitions.set_rows(at, rows);
        }
        Ok(None)
    }

    pub(super) fn is_nondeterministic(&self, query: &Query) -> Result<bool> {
        let (schema, test) = (self.cluster.schema(), |query: &Query| self.executor.engine.is_nondeterministic(query));
        let query = self.bind_for_explain(query, &*schema)?;
        Ok(test(&query)? || schema.uses_binder() && reads_view_that(&query, &*schema, test)?)
    }

    /// Runs a query, and returns one with the same columns that has its rows, or those of `returned`, as literals.
    /// Adds their size to `bytes`.
    pub(super) async fn materialize(
        &self,
        query: &Query,
        returned: Option<RowSet>,
        bytes: &mut usize,
    ) -> Result<Box<Query>> {
        let (engine, query) = (&self.executor.engine, self.bind_query(query).await?);
        let rows_max = self.executor.limits.change.rows_max;
        let request = QueryRequest { rows_max, ..self.query_request(query.clone()) };
        let mut stream = engine.query(self.cluster, request).await?;
        let (mut rows, mut encoded) = (RowArrays::new(stream.columns().len(), bytes), Vec::new());
        if let Some(set) = returned {
            let set = if self.cluster.schema().uses_binder() { rows_without_padding(set)? } else { set };
            rows.extend(&set.rows, set.count)?;
        } else {
            while let Some(count) = stream.next_encoded(&mut encoded).await? {
                rows.extend(&encoded, count)?;
                encoded.clear();
            }
        }
        let (stored, schema) = (stream.stored_types(), self.cluster.schema());
        let needs_fields = stored.contains(&None) || schema.uses_binder();
        let planned = if needs_fields { engine.fields(&schema, &query)? } else { Vec::new() };
        let mut columns = Vec::with_capacity(stored.len());
        for (at, (column, stored)) in stream.columns().iter().zip(stored).enumerate() {
            let ty = match (stored, planned.get(at).map(|field| field.ty)) {
                // Records travel as text, and only the stored type has the name of an enum.
                (_, Some(ty))
                    if schema.uses_binder()
                        && ty.info().is_some_and(|it| it.category != 'P')
                        && ty != Type::RECORD_ARRAY =>
                {
                    ty.format(if matches!(ty, Type::INTERVAL | Type::NUMERIC) {
                        NO_MODIFIER
                    } else {
                        planned[at].modifier
                    })
                }
                (Some(ty), _) => rows.digits[at].adjust(ty).to_string(),
                (None, Some(ty)) if ty != Type::UNKNOWN => ty.format(-1),
                (None, _) => Type::TEXT.to_string(),
            };
            columns.push((column.name.clone(), ty));
        }
        let mut literals = rows.into_query(&columns, &*schema)?;
        restore_records(&mut literals, 0, &engine.record_types(&*schema, &query)?);
        Ok(literals)
    }

    /// Returns the plans of the main statement and of each change, in their order. A RETURNING has no rows in them.
    pub(super) async fn explain_compound(&self, compound: &Compound) -> Result<Vec<String>> {
        let schema = self.cluster.schema();
        let (definitions, order, mut lines) = (Definitions::new(compound, &*schema), compound.order(), Vec::new());
        self.check_unused_queries(compound, &order)?;
        for at in order {
            let part = &compound.parts[at];
            match part.name() {
                Some(_) if !part.is_change() => continue,
                Some(name) => lines.push(format!("WITH query \"{name}\":")),
                None if compound.is_merge => lines.push("action of MERGE:".to_owned()),
                None => lines.push("main statement:".to_owned()),
            }
            let statement = definitions.statement(at)?;
            let plan = self.plan_lines(&statement, false).await?;
            lines.extend(plan.into_iter().map(|line| format!("  {line}")));
        }
        Ok(lines)
    }
}

/// Returns the tables that a statement uses, also through views and functions.
pub(super) fn tables_of(statement: &Statement, schema: &dyn Schema) -> Result<Vec<TableId>> {
    let mut left: Vec<PrivilegeTarget> = required_rights(statement, schema)?.into_iter().map(|need| need.on).collect();
    let (mut relations, mut routines, mut tables) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    while let Some(target) = left.pop() {
        match target {
            PrivilegeTarget::Table(name) if relations.insert(name.clone()) => {
                tables.extend(schema.table(&name).map(|table| table.id));
                if let Some(view) = schema.view(&name) {
                    left.extend(view.uses.iter().cloned().map(PrivilegeTarget::Table));
                    left.extend(view.calls.iter().cloned().map(PrivilegeTarget::Routine));
                }
            }
            PrivilegeTarget::Routine(name) if routines.insert(name.clone()) => {
                if let Some(routine) = schema.routine(&name) {
                    left.extend(routine.needs.iter().map(|need| need.on.clone()));
                }
            }
            _ => {}
        }
    }
    Ok(tables)
}
