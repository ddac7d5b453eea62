//! Resolves one SELECT: its clauses in the order in which they can reference each other, then the names of its columns.

use crate::resolve::exprs::no_such_table_in_from;
use crate::resolve::from::add_outer_join_match_columns;
use crate::resolve::labels::default_column_name;
use crate::resolve::outputs::{Output, OutputNaming};
use crate::resolve::scope::{Column, QueryLevel};
use crate::resolve::whole_rows::columns_of_row;
use crate::resolve::{Resolver, groups, key_columns};
use crate::rewrite::call;
use model::{Code, Error, Result, sqlstate};
use sql_syntax::fold_case;
use sql_syntax::interpreted::expanded_row;
use sql_syntax::parts::quoted;
use sql_syntax::walk;
use sqlparser::ast::{
    Distinct, Expr, GroupByExpr, ObjectNamePart, OrderBy, OrderByExpr, OrderByKind, Select, SelectItem,
    SelectItemQualifiedWildcardKind, Value, ValueWithSpan,
};
use std::collections::HashSet;

impl Resolver<'_> {
    pub fn select(
        &mut self,
        select: &mut Select,
        mut order_by: Option<&mut Option<OrderBy>>,
        naming: OutputNaming<'_>,
    ) -> Result<Vec<Output>> {
        let scope = self.resolve_from(&mut select.from)?;
        self.levels.push(QueryLevel::of(scope));
        self.expand_windows(select, order_by.as_deref_mut().and_then(Option::as_mut))?;
        let mut columns = self.columns(std::mem::take(&mut select.projection))?;
        if matches!(select.distinct, Some(Distinct::On(_))) {
            columns.iter_mut().for_each(|column| hide_number(&mut column.expr));
        }
        self.resolve_exprs(&mut select.selection)?;
        self.check_no_window("WHERE", &select.selection)?;
        let level = self.levels.last_mut().ok_or_else(|| Error::internal("a SELECT has no name resolution scope"))?;
        (level.outputs, level.outputs_visible) = (columns, true);
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            self.group_keys(keys)?;
            self.check_no_aggregate_or_window("GROUP BY", keys)?;
        }
        self.resolve_exprs(&mut select.having)?;
        self.check_no_window("HAVING", &select.having)?;
        self.resolve_exprs(&mut select.qualify)?;
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            for key in keys {
                if let Some(at) = self.sort_key(key)? {
                    *key = self.clone_output_expr(at)?;
                }
            }
        }
        let mut nothing = Some(OrderBy { kind: OrderByKind::Expressions(Vec::new()), interpolate: None });
        let order_by = order_by.unwrap_or(&mut nothing);
        let mut positions = Vec::new();
        match order_by.as_mut().map(|order_by| &mut order_by.kind) {
            Some(OrderByKind::Expressions(sorts)) => {
                positions = sorts.iter_mut().map(|sort| self.sort_key(&mut sort.expr)).collect::<Result<_>>()?;
            }
            _ => *order_by = self.inherited_order(select),
        }
        let sorts = match order_by.as_mut().map(|order_by| &mut order_by.kind) {
            Some(OrderByKind::Expressions(sorts)) => &mut sorts[..],
            _ => &mut [],
        };
        let level = self.levels.pop().unwrap_or_default();
        groups::add_dependent_keys(select, sorts, &level, self.is_aggregate)?;
        groups::ensure_single_group(select, &level, self.is_aggregate);
        let outputs = self.named_outputs(select, &level, naming, sorts, &positions)?;
        if self.uses_key_columns {
            key_columns::use_key_columns(select, sorts, &level, self.schema);
        }
        align_distinct_keys(select, order_by);
        level.scopes.iter().for_each(|scope| add_outer_join_match_columns(&mut select.from, scope));
        let items = level.outputs.iter().zip(&outputs);
        select.projection = items.map(|(column, output)| level.select_item(column.expr.clone(), output)).collect();
        Ok(outputs)
    }

    /// Resolves a select list, expanding its wildcards.
    fn columns(&mut self, items: Vec<SelectItem>) -> Result<Vec<Column>> {
        let mut columns = Vec::with_capacity(items.len());
        for item in items {
            match item {
                SelectItem::UnnamedExpr(mut expr) => {
                    if let Some(row) = expanded_row(&expr) {
                        columns.extend(self.resolve_all_fields(row)?);
                        continue;
                    }
                    strip_column_parentheses(&mut expr);
                    let name = default_column_name(&expr);
                    self.resolve_selected(&mut expr)?;
                    columns.push(Column { name, expr });
                }
                SelectItem::ExprWithAlias { mut expr, alias } => {
                    strip_column_parentheses(&mut expr);
                    self.resolve_selected(&mut expr)?;
                    columns.push(Column { name: fold_case(&alias).text, expr });
                }
                SelectItem::Wildcard(_) => {
                    let scopes = self.levels.last().map_or(&[][..], |level| &level.scopes[..]);
                    if scopes.iter().all(|scope| scope.columns.is_empty() && scope.relations.is_empty()) {
                        return Err(Error::new(Code::InvalidStatement, "SELECT * requires a FROM clause"));
                    }
                    columns.extend(scopes.iter().flat_map(|scope| &scope.columns).cloned());
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    let table = name.0.last().and_then(ObjectNamePart::as_ident).map(|name| fold_case(name).text);
                    columns.extend(self.columns_of_table(&table.unwrap_or_default())?);
                }
                other => return Err(Error::new(Code::Unsupported, format!("{other} in SELECT is not supported"))),
            }
        }
        Ok(columns)
    }

    fn columns_of_table(&self, table: &str) -> Result<Vec<Column>> {
        for level in self.levels.iter().rev() {
            if let Some(relation) = level.relation(table)? {
                return Ok(columns_of_row(relation).into_iter().map(|(column, _)| column.clone()).collect());
            }
        }
        Err(no_such_table_in_from(table))
    }

    /// Resolves a key of ORDER BY. An unqualified name is a result column before a table column, a number is a position
    /// in the result, and an expression equal to a result column is that column. Returns the position; None for a key
    /// that is computed separately.
    fn sort_key(&mut self, key: &mut Expr) -> Result<Option<usize>> {
        strip_parentheses(key);
        if let Some(at) = select_list_position(key) {
            return self.check_position("ORDER BY", at).map(Some);
        }
        if let (Expr::Identifier(name), Some(level)) = (&*key, self.levels.last())
            && let Some(at) = level.output(&fold_case(name).text)?
        {
            return Ok(Some(at));
        }
        self.resolve_exprs(key)?;
        let is_key = |output: &Column| {
            groups::without_redundant_cast(in_parentheses(&output.expr))
                == groups::without_redundant_cast(in_parentheses(key))
        };
        Ok(self.levels.last().and_then(|level| level.outputs.iter().position(is_key)))
    }

    /// Returns the order that a SELECT without ORDER BY inherits from its only, ordered, derived table.
    fn inherited_order(&self, select: &Select) -> Option<OrderBy> {
        let level = self.levels.last().filter(|level| !level.sorts().is_empty())?;
        let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty())
            || select.having.is_some()
            || groups::contain_aggregate_call(level.outputs.iter().map(|output| &output.expr), self.is_aggregate);
        let is_ordered = !is_grouped && select.distinct.is_none();
        is_ordered.then(|| OrderBy { kind: OrderByKind::Expressions(level.sorts().to_vec()), interpolate: None })
    }

    pub fn check_position(&self, clause: &str, at: usize) -> Result<usize> {
        let width = self.levels.last().map_or(0, |level| level.outputs.len());
        if at < width { Ok(at) } else { Err(no_such_position(clause, at)) }
    }

    /// Names the columns of the result, and writes them into ORDER BY.
    fn named_outputs(
        &mut self,
        select: &Select,
        level: &QueryLevel,
        naming: OutputNaming<'_>,
        sorts: &mut [OrderByExpr],
        positions: &[Option<usize>],
    ) -> Result<Vec<Output>> {
        // The planner adds sort keys to the result, so no other result column may have their names.
        let mut added = Columns(HashSet::new());
        let positions = || positions.iter().copied().chain(std::iter::repeat(None));
        for (sort, _) in sorts.iter().zip(positions()).filter(|(_, position)| position.is_none()) {
            if matches!(select.distinct, Some(Distinct::Distinct)) {
                let message = format!("SELECT DISTINCT is ordered by {}, which is not in its select list", sort.expr);
                return Err(
                    Error::new(Code::InvalidStatement, message).with_sqlstate(sqlstate::INVALID_COLUMN_REFERENCE)
                );
            }
            walk::read(&sort.expr, &mut added)?;
        }
        let outputs = naming.apply(&level.outputs, level, |name| added.0.contains(name));
        for (sort, at) in sorts.iter_mut().zip(positions()).filter_map(|(sort, position)| Some((sort, position?))) {
            let expr = &level.outputs[at].expr;
            let is_written =
                level.output_keeps_input_name(expr, &outputs[at]) || matches!(select.distinct, Some(Distinct::On(_)));
            sort.expr = match is_written {
                true => {
                    self.copies.take(expr, 1)?;
                    expr.clone()
                }
                false => Expr::Identifier(quoted(&outputs[at].planned)),
            };
        }
        Ok(outputs)
    }
}

/// Collects the names of the columns that an expression reads.
struct Columns(HashSet<String>);

impl walk::ReadingVisitor for Columns {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if let Expr::CompoundIdentifier(parts) = expr {
            self.0.extend(parts.last().map(|column| column.value.clone()));
        }
        Ok(())
    }
}

/// Removes the parentheses around a key, which do not change its meaning.
pub fn strip_parentheses(key: &mut Expr) {
    while let Expr::Nested(inner) = key {
        *key = std::mem::replace(&mut **inner, Expr::Value(Value::Null.into()));
    }
}

/// DataFusion requires that ORDER BY begins with all keys of DISTINCT ON in their order, and that neither has one twice.
/// PostgreSQL takes them in any order, and adds those that a shorter ORDER BY lacks.
fn align_distinct_keys(select: &mut Select, order_by: &mut Option<OrderBy>) {
    let Some(Distinct::On(keys)) = &mut select.distinct else { return };
    let (mut distinct, mut sorted) = (HashSet::new(), HashSet::new());
    keys.retain(|key| distinct.insert(key.clone()));
    let Some(OrderByKind::Expressions(sorts)) = order_by.as_mut().map(|order_by| &mut order_by.kind) else { return };
    sorts.retain(|sort| sorted.insert(sort.expr.clone()));
    if !sorts.is_empty() && sorts.iter().take(keys.len()).all(|sort| distinct.contains(&sort.expr)) {
        let missing = keys.iter().filter(|key| !sorted.contains(key)).cloned();
        sorts.extend(missing.map(|expr| OrderByExpr { expr, options: Default::default(), with_fill: None }));
        *keys = sorts.iter().take(keys.len()).map(|sort| sort.expr.clone()).collect();
    }
}

/// Wraps a numeric constant, which would be read as a position if it were copied into DISTINCT ON or ORDER BY.
fn hide_number(expr: &mut Expr) {
    strip_parentheses(expr);
    if matches!(expr, Expr::Value(ValueWithSpan { value: Value::Number(..), .. })) {
        *expr = call("coalesce", vec![expr.clone()]);
    }
}

/// Returns the expression inside any parentheses.
fn in_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// Removes the parentheses around a column.
fn strip_column_parentheses(expr: &mut Expr) {
    if matches!(in_parentheses(expr), Expr::Identifier(_) | Expr::CompoundIdentifier(_)) {
        strip_parentheses(expr);
    }
}

/// Returns the zero-based position in the select list that a plain number means. The number 0 gives `usize::MAX`.
pub fn select_list_position(key: &Expr) -> Option<usize> {
    let Expr::Value(ValueWithSpan { value: Value::Number(digits, _), .. }) = key else { return None };
    digits.to_string().parse::<usize>().ok().map(|number| number.checked_sub(1).unwrap_or(usize::MAX))
}

pub fn no_such_position(clause: &str, at: usize) -> Error {
    let message = format!("{clause} {}: the result has no such column", at.wrapping_add(1));
    Error::new(Code::InvalidStatement, message).with_sqlstate(sqlstate::INVALID_COLUMN_REFERENCE)
}
