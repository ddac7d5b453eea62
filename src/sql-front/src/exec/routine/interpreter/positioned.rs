//! Runs UPDATE and DELETE with WHERE CURRENT OF.
//!
//! In a body that has such a statement, a cursor over one table also reads its primary key. The statement then gets
//! the condition that a row has the key of the current one.

use super::Interpreter;
use super::record_types::refined;
use crate::body::Source;
use crate::body::datum::RowType;
use crate::exec::RowConsumer;
use crate::names::{NameResolver, Relation};
use crate::routine::formula::Inputs;
use crate::statement::Statement;
use model::{Code, Error, Result, Table};
use sql_cluster::Schema;
use sql_cluster::result::{RowSet, StatementResult};
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::fold_case;
use sql_syntax::parts::{column, quoted};
use sqlparser::ast::{BinaryOperator, Expr, GroupByExpr, Query, SelectItem, SetExpr, TableFactor, TableWithJoins};
use std::sync::Arc;

impl Interpreter<'_> {
    /// Runs the query of a cursor with the primary key after its columns, and returns its table. Returns None, without
    /// running it, if the body has no use for the key or the rows are not those of one table.
    pub(super) async fn rows_with_keys(&self, source: &Source) -> Result<Option<((RowType, RowSet), Arc<Table>)>> {
        let (Source::Sql(sql), false) = (source, self.compiled.body.positioned.is_empty()) else { return Ok(None) };
        let bound = self.with_environment(|environment| self.compiled.statement(sql, environment))?;
        let Statement::Query(mut query) = bound.tree.clone() else { return Ok(None) };
        let Some(table) = self.add_key(&mut query, &*self.schema()) else { return Ok(None) };
        let inputs = Inputs::read(&bound.reads.inputs, &self.variables, &self.style())?;
        match self.execute_bound(&Statement::Query(query), inputs, &self.routine.body, RowConsumer::ANY).await? {
            StatementResult::Rows(set) => {
                let ty = refined(self.row_type(&set), &self.describe_bound(&bound, &bound.tree)?);
                Ok(Some(((ty, set), table)))
            }
            _ => Err(Error::internal("the query of a cursor has returned no rows")),
        }
    }

    fn add_key(&self, query: &mut Query, schema: &dyn Schema) -> Option<Arc<Table>> {
        let (SetExpr::Select(select), None) = (&mut *query.body, &query.with) else { return None };
        let [TableWithJoins { relation: TableFactor::Table { name, alias, args: None, .. }, joins }] = &select.from[..]
        else {
            return None;
        };
        let (Relation::Unqualified(name) | Relation::Public(name)) = Relation::named(name).ok()? else { return None };
        let table = schema.table(&name.text).filter(|table| !table.has_hidden_key())?;
        let engine = &self.scope.execution("", &[]).executor.engine;
        let is_aggregate = |item: &SelectItem| match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                ExprRewriteHazards::of(expr, &|name| engine.is_aggregate(name)).reads_other_rows
            }
            _ => false,
        };
        let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty())
            || select.having.is_some()
            || select.distinct.is_some()
            || select.projection.iter().any(is_aggregate);
        if is_grouped || !joins.is_empty() || alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()) {
            return None;
        }
        let qualifier = alias.as_ref().map_or(name.text, |alias| fold_case(&alias.name).text);
        for (part, at) in table.primary_key.iter().enumerate() {
            let (expr, alias) = (column(&qualifier, &table.columns[*at].name), quoted(&format!("pico$key{part}")));
            select.projection.push(SelectItem::ExprWithAlias { expr, alias });
        }
        Some(table)
    }

    /// Gives a statement the condition that a row is the current one of a cursor.
    ///
    /// Errors: `Procedure` if the cursor has no such row; `Unsupported` if the row could not be found again.
    pub(super) fn restrict_to_current_row(
        &self,
        statement: &mut Statement,
        cursor: usize,
        inputs: &mut Inputs,
    ) -> Result<()> {
        let (name, alias, assignments, selection) = match statement {
            Statement::Update(it) => (&it.table, &it.alias, &it.assignments[..], &mut it.selection),
            Statement::Delete(it) => (&it.table, &it.alias, &[][..], &mut it.selection),
            _ => return Err(Error::new(Code::Unsupported, "WHERE CURRENT OF is not supported in this statement")),
        };
        let schema = self.schema();
        let table = NameResolver { schema: &*schema, text: &self.routine.body }.table(name)?;
        let mut assigned = assignments.iter().filter_map(|(name, _)| table.column_position(&name.text));
        if table.has_hidden_key() || assigned.any(|at| table.primary_key.contains(&at)) {
            let message = "WHERE CURRENT OF is supported only for a table with a primary key, which it must not change";
            return Err(Error::new(Code::Unsupported, message).with_hint("write a condition that finds the row"));
        }
        let binary = |left, op, right| Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) };
        let qualifier = &alias.as_ref().unwrap_or(name).text;
        let mut equalities = Vec::new();
        for (at, value) in table.primary_key.iter().zip(self.current_key(cursor, &table)?) {
            equalities.push(binary(column(qualifier, &table.columns[*at].name), BinaryOperator::Eq, inputs.add(value)));
        }
        let condition = equalities.into_iter().reduce(|left, right| binary(left, BinaryOperator::And, right));
        *selection = Some(condition.ok_or_else(|| Error::internal("a cursor has no key"))?);
        Ok(())
    }
}
