//! Supplies the values of the columns that RETURNING reads besides the table's: see `statement::returning`.
//!
//! These values follow the table's in each row. The query of RETURNING gets them as further relations of literals,
//! which are joined by the row number.

use crate::decimal_scale::NeededDigits;
use crate::dml::literal_rows::{self, ROW_NUMBER_COLUMN};
use crate::dml::{DmlExecution, Returning, TargetRowsQuery};
use crate::expand::{nextval, views};
use crate::queries::restore_records;
use crate::statement::returning::ExtraColumn;
use model::{Code, Column, ColumnType, Error, Result, Table, Value};
use postgres::types::Type;
use sql_cluster::result::RowSet;
use sql_cluster::{RowChange, Schema};
use sql_syntax::{literal, parts};
use sqlparser::ast::{
    BinaryOperator, DataType, Expr, OrderBy, OrderByExpr, OrderByKind, OrderByOptions, Query, SetExpr,
};

/// An extra column, with the type of its values in the rows.
#[derive(Clone, Debug)]
pub(super) struct SuppliedColumn {
    column: ExtraColumn,
    ty: ColumnType,
    /// See `QueryEngine::record_types`.
    record_type: Option<DataType>,
}

impl TargetRowsQuery {
    /// The columns of FROM or USING that RETURNING reads. They are the last ones of the query.
    pub(super) fn extra_columns(&self) -> &[ExtraColumn] {
        self.returning.as_ref().filter(|_| self.is_joined).map_or(&[][..], |returning| &returning.extra[..])
    }
}

/// Adds the extra columns to the query of RETURNING, whose FROM clause has the rows of `table` as `qualifier`.
pub(super) fn join_relations(
    query: &mut Query,
    table: &Table,
    qualifier: &str,
    extra: &[SuppliedColumn],
    rows: &[Vec<Value>],
    schema: &dyn Schema,
) -> Result<()> {
    let SetExpr::Select(select) = &mut *query.body else { return Err(Error::internal("generated SQL is not SELECT")) };
    let mut start = table.columns.len();
    let mut equalities = Vec::new();
    for group in extra.chunk_by(|a, b| a.column.relation_name() == b.column.relation_name()) {
        let (name, range) = (group[0].column.relation_name(), start..start + group.len());
        start = range.end;
        let values = rows.iter().map(|row| row.get(range.clone())).collect::<Option<Vec<_>>>();
        let values = values.ok_or_else(|| Error::internal("a returned row lacks its extra columns"))?;
        let columns = group.iter().map(|it| Column::new(&it.column.name, it.ty, true)).collect();
        let mut relation =
            literal_rows::relation(&Table { columns, ..table.clone() }, name, values.into_iter(), schema)?;
        let records: Vec<_> = group.iter().map(|it| it.record_type.clone()).collect();
        // The row number comes first.
        restore_records(literal_rows::subquery(&mut relation)?, 1, &records);
        select.from.push(relation);
        equalities.push(binary(row_number(qualifier), BinaryOperator::Eq, row_number(name)));
    }
    select.selection = equalities.into_iter().reduce(|left, right| binary(left, BinaryOperator::And, right));
    // A join need not keep the order of the rows, and clients match them with those that they have sent.
    let key = OrderByExpr { expr: row_number(qualifier), options: OrderByOptions::default(), with_fill: None };
    query.order_by = Some(OrderBy { kind: OrderByKind::Expressions(vec![key]), interpolate: None });
    Ok(())
}

fn row_number(relation: &str) -> Expr {
    parts::column(relation, ROW_NUMBER_COLUMN)
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

impl DmlExecution<'_> {
    /// Computes the RETURNING of an INSERT, for the rows as these changes leave them.
    pub(super) async fn compute_inserted(
        &self,
        returning: &Returning,
        changes: &[RowChange],
        rows: Vec<Vec<Value>>,
    ) -> Result<RowSet> {
        let are_updated: Vec<bool> = changes.iter().map(|change| matches!(change, RowChange::Update { .. })).collect();
        self.compute_upserted(returning, &are_updated, rows).await
    }

    /// Like `compute_inserted`. `are_updated` tells for each row whether it has replaced an existing one.
    pub(crate) async fn compute_upserted(
        &self,
        returning: &Returning,
        are_updated: &[bool],
        mut rows: Vec<Vec<Value>>,
    ) -> Result<RowSet> {
        let Some(xmax) = returning.extra.iter().find(|column| column.is_xmax()) else {
            return self.compute_returning(returning, &rows).await;
        };
        // PostgreSQL has 0 for a new row, and the id of the transaction for an updated one.
        for (row, &is_updated) in rows.iter_mut().zip(are_updated) {
            row.push(Value::Integer(is_updated.into()));
        }
        let supplied = SuppliedColumn { column: xmax.clone(), ty: ColumnType::BigInt, record_type: None };
        self.compute_returning(&returning.with_supplied(vec![supplied]), &rows).await
    }

    /// Computes the RETURNING of an UPDATE or DELETE, for rows that end with the values of its `extra_columns`.
    pub(crate) async fn compute_changed(
        &self,
        returning: &Returning,
        selected: &TargetRowsQuery,
        rows: &[Vec<Value>],
    ) -> Result<RowSet> {
        if selected.extra_columns().is_empty() {
            return self.compute_returning(returning, rows).await;
        }
        let mut supplied = self.with_types(selected.extra_columns(), selected.query.clone()).await?;
        for (from_end, SuppliedColumn { ty, .. }) in supplied.iter_mut().rev().enumerate() {
            let values = rows.iter().filter_map(|row| row.iter().nth_back(from_end));
            *ty = values.fold(NeededDigits::default(), NeededDigits::with).adjust(*ty);
        }
        self.compute_returning(&returning.with_supplied(supplied), rows).await
    }

    /// Finds the types of the extra columns, which are the last ones of the query of an UPDATE or DELETE.
    ///
    /// Errors: `Unsupported` for a value that no column could hold, such as a whole row.
    async fn with_types(&self, extra: &[ExtraColumn], mut query: Box<Query>) -> Result<Vec<SuppliedColumn>> {
        if let SetExpr::Select(select) = &mut *query.body {
            let others = select.projection.len().saturating_sub(extra.len());
            select.projection.drain(..others);
            select.selection = Some(literal::expression(&Value::Boolean(false)));
        }
        let schema = self.cluster.schema();
        views::expand(&mut query, &*schema)?;
        nextval::stub_nextval(&mut query, &*schema)?;
        let query = if schema.uses_binder() { views::with_limit_zero(&query)? } else { query };
        let fields = if schema.uses_binder() { self.engine.fields(&schema, &query)? } else { Vec::new() };
        let mut records = self.engine.record_types(&*schema, &query)?.into_iter();
        let mut types = self.engine.query(self.cluster, self.request(query)).await?.exact_types();
        // The fields of two rows must have equal types to be compared.
        for (ty, _) in types.iter_mut().zip(fields).filter(|(_, field)| field.ty == Type::VARCHAR) {
            *ty = Some(ColumnType::Varchar { length: sql_syntax::types::LENGTH_MAX as u32 });
        }
        let typed = extra.iter().zip(types).map(|(column, ty)| match ty {
            Some(ty) => Ok(SuppliedColumn { column: column.clone(), ty, record_type: records.next().flatten() }),
            None => {
                let message = format!("RETURNING of \"{}\" is not supported for its type", column.name);
                Err(Error::new(Code::Unsupported, message).with_hint("CAST it in a subquery of FROM or USING"))
            }
        });
        typed.collect()
    }
}
