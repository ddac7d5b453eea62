//! Takes the late values out of the select list of an INSERT, and makes the query return what they read of its rows.
//!
//! `SELECT id, f(lower(title)) || '!'` becomes `SELECT id, NULL, lower(title)`, and the late value `f(input) || '!'`.

use super::readers::{Readers, has_part};
use super::{LateValues, expr_of, null};
use crate::expand::calls::WrittenCall;
use crate::queries::QueryEngine;
use model::{Result, Value};
use sql_cluster::Schema;
use sql_syntax::call::naming_part;
use sql_syntax::parts::{column, quoted};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{BinaryOperator, Distinct, Expr, Function, GroupByExpr, OrderByKind, Query, SelectItem, SetExpr};

pub(super) const INPUTS_RELATION: &str = "pico$inputs";

pub(super) fn input_name(at: usize) -> String {
    format!("pico$input{at}")
}

/// Returns the late values of a query, and the number of its own columns. Returns None if it has none, or if its rows
/// depend on their values, as with DISTINCT.
pub(super) fn take_late_items(
    query: &Query,
    readers: &mut Readers<'_>,
    engine: &dyn QueryEngine,
) -> Option<(LateValues, usize)> {
    let SetExpr::Select(select) = &*query.body else { return None };
    let (GroupByExpr::Expressions(group_keys, _), None | Some(Distinct::All)) = (&select.group_by, &select.distinct)
    else {
        return None;
    };
    let mut keys: Vec<&Expr> = group_keys.iter().collect();
    if let Some(OrderByKind::Expressions(sorts)) = query.order_by.as_ref().map(|order_by| &order_by.kind) {
        keys.extend(sorts.iter().map(|sort| &sort.expr));
    }
    let mut inputs = Inputs { schema: readers.schema, engine, group_keys, is_conditional: false, items: Vec::new() };
    let mut values = Vec::new();
    for (at, item) in select.projection.iter().enumerate() {
        let value = expr_of(item)?;
        if readers.is_late(value) && !keys.iter().any(|key| has_part(key, &|part| may_name(part, at, item))) {
            let mut value = value.clone();
            inputs.is_conditional = false;
            walk::change(&mut value, &mut inputs).ok()?;
            values.push((at, value));
        }
    }
    if values.is_empty() {
        return None;
    }
    let (width, input_count, mut select) = (select.projection.len(), inputs.items.len(), select.clone());
    for (at, _) in &values {
        select.projection[*at] = SelectItem::ExprWithAlias { expr: null(), alias: quoted(&format!("pico$late{at}")) };
    }
    select.projection.extend(inputs.items);
    let query = Box::new(Query { body: Box::new(SetExpr::Select(select)), ..query.clone() });
    Some((LateValues::OfQuery { query, input_count, values }, width))
}

/// Whether a part of ORDER BY or GROUP BY may be the name or the number of the item at this position.
fn may_name(part: &Expr, at: usize, item: &SelectItem) -> bool {
    match (part, item) {
        (Expr::Identifier(name), SelectItem::ExprWithAlias { alias, .. }) => {
            fold_case(name).text == fold_case(alias).text
        }
        (Expr::Identifier(name), SelectItem::UnnamedExpr(value)) => {
            matches!(naming_part(value), Expr::Function(call) if name_of(call) == fold_case(name).text)
        }
        _ => matches!(literal::constant_value(part), Some(Ok(Value::Integer(number))) if number == at as i64 + 1),
    }
}

fn name_of(call: &Function) -> String {
    call.name.0.last().and_then(|part| part.as_ident()).map(|name| fold_case(name).text).unwrap_or_default()
}

/// Replaces the parts of a late value that read the query's rows, and collects the items that compute them.
struct Inputs<'a> {
    schema: &'a dyn Schema,
    engine: &'a dyn QueryEngine,
    group_keys: &'a [Expr],
    /// Whether the value has had a CASE or the like. Only columns are taken from then on, since the query would
    /// evaluate an operand that it guards for all rows.
    is_conditional: bool,
    items: Vec<SelectItem>,
}

impl Inputs<'_> {
    fn reads_other_rows(&self, expr: &Expr) -> bool {
        let Expr::Function(call) = expr else { return false };
        match WrittenCall::of_expr(expr, self.schema) {
            Some(call) => call.is_aggregate(),
            None => call.over.is_some() || self.engine.is_aggregate(&name_of(call)),
        }
    }

    fn is_input(&self, expr: &Expr) -> bool {
        let is_column = |part: &Expr| matches!(part, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
        if self.reads_other_rows(expr) || has_part(expr, &is_column) && self.group_keys.contains(expr) {
            return true;
        }
        let is_whole = !self.is_conditional || is_column(expr) || matches!(expr, Expr::CompoundFieldAccess { .. });
        let is_call = |part: &Expr| WrittenCall::of_expr(part, self.schema).is_some();
        // A row stays in its place, where a function takes its fields.
        let is_row = matches!(expr, Expr::Tuple(_)) || matches!(expr, Expr::Function(call) if name_of(call) == "row");
        is_whole && !is_row && has_part(expr, &is_column) && !has_part(expr, &is_call)
    }
}

impl RewritingVisitor for Inputs<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if self.is_input(expr) {
            let name = input_name(self.items.len());
            let expr = std::mem::replace(expr, column(INPUTS_RELATION, &name));
            self.items.push(SelectItem::ExprWithAlias { expr, alias: quoted(&name) });
            return Ok(());
        }
        self.is_conditional |= match &*expr {
            Expr::Case { .. } | Expr::BinaryOp { op: BinaryOperator::And | BinaryOperator::Or, .. } => true,
            Expr::Function(call) => name_of(call) == "coalesce",
            _ => false,
        };
        Ok(())
    }
}
