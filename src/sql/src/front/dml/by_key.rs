//! Finds the row of an UPDATE or DELETE that fires triggers without planning a query, if the statement fixes the
//! primary key and assigns only constants. Point plans and the light executor decline such a statement, and this is
//! the form in which ORMs write.
//!
//! Whatever is in doubt, including each invalid value, is left to the query.

use crate::front::dml::{DmlExecution, TargetRowsQuery, coerce_to_column};
use crate::front::point::{ExactMatch, encode_if_lossless};
use crate::syntax::types::{column_type, is_plain_numeric, time_rounding};
use crate::syntax::{fold_case, literal};
use model::{ColumnType, Result, Value, text};
use sqlparser::ast::{BinaryOperator, CastKind, Expr, SelectItem};
use std::mem::discriminant;
use zones::TimeZone;

/// The constants of a statement on one key, in the types of their columns.
pub(in crate::front) struct KeyedChange {
    key: Vec<Value>,
    assigned: Vec<Value>,
}

impl KeyedChange {
    /// Returns None if the statement needs its query.
    pub fn of(target: &TargetRowsQuery, zone: TimeZone) -> Option<Self> {
        if target.is_joined || target.query.with.is_some() || target.table.is_global() {
            return None;
        }
        let (table, set) = (&target.table, target.columns.set.as_deref().unwrap_or_default());
        let items =
            target.query.body.as_select()?.projection.get(table.primary_key.len() + target.columns.read.len()..)?;
        let assigned = |(item, column): (&SelectItem, &usize)| match item {
            SelectItem::ExprWithAlias { expr, .. } => {
                coerce_to_column(table, *column, constant(expr, table.columns[*column].ty, zone)?).ok()
            }
            _ => None,
        };
        Some(Self {
            key: fixed_key(target, zone)?,
            assigned: items.iter().zip(set).map(assigned).collect::<Option<_>>()?,
        })
    }
}

impl DmlExecution<'_> {
    /// Returns what the query of `target` would.
    pub(in crate::front) async fn target_row_by_key(
        &self,
        target: &TargetRowsQuery,
        KeyedChange { key, assigned }: KeyedChange,
    ) -> Result<Vec<Vec<Value>>> {
        let found = self.cluster.rows(&target.table, vec![key], self.deadline).await?;
        let as_queried = |row: Vec<Value>| -> Vec<Value> {
            let read = target.table.primary_key.iter().chain(&target.columns.read).map(|at| &row[*at]);
            read.chain(&assigned).cloned().collect()
        };
        Ok(found.into_iter().flatten().map(as_queried).collect())
    }
}

/// The key, if the condition is nothing but an equality for each of its columns.
fn fixed_key(target: &TargetRowsQuery, zone: TimeZone) -> Option<Vec<Value>> {
    let table = &target.table;
    let (mut key, mut conditions) = (vec![None; table.primary_key.len()], vec![target.selection.as_ref()?]);
    while let Some(condition) = conditions.pop() {
        match condition {
            Expr::Nested(inner) => conditions.push(inner),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => conditions.extend([&**left, &**right]),
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                let name = match &**left {
                    Expr::Identifier(name) => name,
                    Expr::CompoundIdentifier(parts) => match &parts[..] {
                        [qualifier, name] if fold_case(qualifier).text == target.qualifier => name,
                        _ => return None,
                    },
                    _ => return None,
                };
                let column = table.column_position(&fold_case(name).text)?;
                let (part, ty) = (table.primary_key.iter().position(|at| *at == column)?, table.columns[column].ty);
                let (value, mut raw) = (constant(right, ty, zone)?, Vec::new());
                value.write_external(&mut raw);
                let is_exact = !ty.is_temporal() && encode_if_lossless(ty, &raw, &mut Vec::new()) == ExactMatch::Equal;
                if !is_exact || key[part].replace(coerce_to_column(table, column, value).ok()?).is_some() {
                    return None;
                }
            }
            _ => return None,
        }
    }
    key.into_iter().collect()
}

/// The value of a literal for a column of this type. A parameter may have become a string with a cast to its type.
fn constant(expr: &Expr, ty: ColumnType, zone: TimeZone) -> Option<Value> {
    if ty.element().is_some() || ty.is_temporal() && !zone.is_utc() {
        return None;
    }
    match expr {
        Expr::Nested(inner) => constant(inner, ty, zone),
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, format: None, array: false } => {
            let to = column_type(data_type).ok()?;
            let is_alike = discriminant(&to) == discriminant(&ty) || to.is_integer() && ty.is_integer();
            let is_plain = time_rounding(data_type).is_none() && !is_plain_numeric(data_type);
            let operand = constant(expr, ty, zone).filter(|_| is_alike && is_plain)?;
            let is_read = matches!(operand, Value::Null | Value::Text(_))
                || to.is_integer() && matches!(operand, Value::Integer(_));
            text::assignment_cast(operand, to).ok().filter(|_| is_read && !text::is_text(to))
        }
        Expr::TypedString(_) => None,
        other => literal::constant_value(other)?.ok(),
    }
}
