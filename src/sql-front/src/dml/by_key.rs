//! Looks a row up by its primary key in place of a query, where neither point plans nor the light executor apply:
//!
//! - for an UPDATE or DELETE that fires triggers and reads only its own row, which is the form in which ORMs write;
//! - for a SELECT of plain columns in a function or a trigger, if it is on vinyl or is the text of an EXECUTE.
//!
//! Doubtful cases, including all invalid values, are left to the query.

use crate::dml::projection::{Assigned, Assignments};
use crate::dml::{DmlExecution, TargetRowsQuery, coerce_to_column, literal_rows, query_of, target_types};
use crate::names::Relation;
use crate::params::substitute;
use crate::point::{ExactMatch, encode_if_lossless};
use model::{Column, ColumnType, Result, Table, Value, text};
use sql_cluster::result::{ResultColumn, RowSet};
use sql_cluster::{Cluster, Schema};
use sql_syntax::printing::to_sql;
use sql_syntax::stored_value::unmarked;
use sql_syntax::types::{column_type, is_plain_numeric, time_rounding};
use sql_syntax::{fold_case, literal, plain_select};
use sqlparser::ast::{BinaryOperator, CastKind, Expr, Query, SelectItem, TableFactor, TableWithJoins};
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Instant;
use zones::TimeZone;

/// A statement on one key.
pub(crate) struct KeyedChange {
    key: Vec<Value>,
    /// The assigned values in the types of their columns; None for those that are computed.
    constants: Vec<Option<Value>>,
    /// Expressions over the columns at these positions. Their plan does not depend on the constants.
    computed: Option<(Box<Assignments>, Vec<usize>)>,
}

impl KeyedChange {
    /// Returns None if the statement needs its query.
    pub fn of(target: &TargetRowsQuery, dml: &DmlExecution<'_>) -> Option<Self> {
        if target.is_joined || target.query.with.is_some() || target.table.is_global() {
            return None;
        }
        let (table, set) = (&target.table, target.columns.set.as_deref().unwrap_or_default());
        let key = fixed_key(table, &target.qualifier, target.selection.as_ref()?, dml.zone)?;
        let items =
            target.query.body.as_select()?.projection.get(table.primary_key.len() + target.columns.read.len()..)?;
        let values = items.iter().map(|item| match item {
            SelectItem::ExprWithAlias { expr, .. } => Some(expr.clone()),
            _ => None,
        });
        let values: Vec<Expr> = values.collect::<Option<_>>()?;
        let constants = values.iter().zip(set).map(|(expr, column)| {
            coerce_to_column(table, *column, constant(unmarked(expr), table.columns[*column].ty, dml.zone)?).ok()
        });
        let constants: Vec<Option<Value>> = constants.collect();
        let others = values.into_iter().zip(set).zip(&constants).filter(|(_, constant)| constant.is_none());
        let (values, set): (Vec<Expr>, Vec<usize>) = others.map(|((value, column), _)| (value, *column)).unzip();
        if values.is_empty() {
            return Some(Self { key, constants, computed: None });
        }
        let is_read = |at: &usize| table.primary_key.contains(at) || target.columns.read.contains(at);
        let read: Vec<usize> = table.visible_positions().filter(is_read).collect();
        let text = to_sql(Expr::Tuple(values.iter().map(unmarked).cloned().collect())).ok()?;
        let cache_key = format!("{} {} {:?} {read:?} {set:?} {text}", table.id, table.version, target.qualifier);
        let query = || {
            let columns: Vec<&Column> = read.iter().map(|at| &table.columns[*at]).collect();
            let row = literal_rows::relation_of_columns(
                &columns,
                &target.qualifier,
                std::iter::empty(),
                &*dml.cluster.schema(),
            )
            .ok()?;
            Some(query_of(values, vec![row], None))
        };
        let assignments = dml.cached_assignments(cache_key, query, &target_types(table, 0, &set))?;
        Some(Self { key, constants, computed: Some((Box::new(assignments), read)) })
    }
}

impl DmlExecution<'_> {
    /// Returns what the query of `target` would; None if it must run after all.
    pub(crate) async fn target_row_by_key(
        &self,
        target: &TargetRowsQuery,
        KeyedChange { key, constants, computed }: KeyedChange,
    ) -> Result<Option<Vec<Vec<Value>>>> {
        let Some(row) = self.cluster.rows(&target.table, vec![key], self.deadline).await?.pop().flatten() else {
            return Ok(Some(Vec::new()));
        };
        let computed = match computed {
            None => Vec::new(),
            Some((mut assignments, read)) => {
                let operands: Vec<Value> = read.iter().map(|at| row[*at].clone()).collect();
                let columns = read.iter().map(|at| &target.table.columns[*at]);
                match self.evaluate_assignments(&mut assignments, columns, &[&operands]) {
                    Assigned::Values(values) => values,
                    Assigned::Skipped | Assigned::NeedsQuery => return Ok(None),
                }
            }
        };
        let read = target.table.primary_key.iter().chain(&target.columns.read).map(|at| row[*at].clone());
        let mut computed = computed.into_iter();
        let assigned = constants.into_iter().filter_map(|constant| constant.or_else(|| computed.next()));
        Ok(Some(vec![read.chain(assigned).collect()]))
    }
}

/// A SELECT of columns of the row that has a key.
pub(crate) struct KeyedSelect {
    table: Arc<Table>,
    key: Vec<Value>,
    /// The name and the position of each column of the result.
    columns: Vec<(String, usize)>,
}

impl KeyedSelect {
    /// Returns None for any other query.
    pub fn of(query: &Query, params: &[Value], schema: &dyn Schema) -> Option<Self> {
        let select = plain_select(query).filter(|_| query.limit_clause.is_none())?;
        let [TableWithJoins { relation, joins }] = &select.from[..] else { return None };
        let TableFactor::Table { name, alias, args: None, sample: None, with_ordinality: false, .. } = relation else {
            return None;
        };
        let (Relation::Unqualified(name) | Relation::Public(name)) = Relation::named(name).ok()? else { return None };
        let is_plain = joins.is_empty() && alias.as_ref().is_none_or(|alias| alias.columns.is_empty());
        let table = schema.table(&name.text).filter(|table| is_plain && !table.is_global() && !table.is_internal())?;
        let qualifier = alias.as_ref().map_or(name.text, |alias| fold_case(&alias.name).text);
        let (mut columns, named) = (Vec::new(), |at: usize| (table.columns[at].name.clone(), at));
        for item in &select.projection {
            match item {
                SelectItem::Wildcard(_) if item.to_string() == "*" => {
                    columns.extend(table.visible_positions().map(named))
                }
                SelectItem::UnnamedExpr(expr) => columns.push(named(column_of(expr, &table, &qualifier)?)),
                SelectItem::ExprWithAlias { expr, alias }
                    if sql_syntax::possible_literal_type(expr, alias).is_none() =>
                {
                    columns.push((fold_case(alias).text, column_of(expr, &table, &qualifier)?));
                }
                _ => return None,
            }
        }
        let mut condition = select.selection.clone()?;
        substitute(&mut condition, params);
        let key = fixed_key(&table, &qualifier, &condition, schema.time_zone())?;
        Some(Self { table, key, columns })
    }

    pub async fn run(self, cluster: &dyn Cluster, deadline: Instant) -> Result<RowSet> {
        let Self { table, key, columns } = self;
        let (found, mut rows) = (cluster.rows(&table, vec![key], deadline).await?.pop().flatten(), Vec::new());
        if let Some(row) = &found {
            Value::Array(columns.iter().map(|(_, at)| row[*at].clone()).collect()).write_result(&mut rows);
        }
        let columns = columns.into_iter().map(|(name, at)| ResultColumn::stored(name, &table.columns[at]));
        Ok(RowSet { columns: columns.collect(), rows, count: found.is_some().into() })
    }
}

fn column_of(expr: &Expr, table: &Table, qualifier: &str) -> Option<usize> {
    let name = match expr {
        Expr::Identifier(name) => name,
        Expr::CompoundIdentifier(parts) => match &parts[..] {
            [written, name] if fold_case(written).text == qualifier => name,
            _ => return None,
        },
        _ => return None,
    };
    table.column_position(&fold_case(name).text)
}

/// The key, if the condition is nothing but an equality for each of its columns.
fn fixed_key(table: &Table, qualifier: &str, condition: &Expr, zone: TimeZone) -> Option<Vec<Value>> {
    let (mut key, mut conditions) = (vec![None; table.primary_key.len()], vec![condition]);
    while let Some(condition) = conditions.pop() {
        match condition {
            Expr::Nested(inner) => conditions.push(inner),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => conditions.extend([&**left, &**right]),
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                let column = column_of(left, table, qualifier)?;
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
        other => literal::exact_constant(other)?.ok(),
    }
}
