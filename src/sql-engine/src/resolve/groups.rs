//! Resolves the keys of GROUP BY. If they include a table's primary key, the other columns of that table that the query
//! uses are added as keys.

use crate::resolve::Resolver;
use crate::resolve::scope::{QueryLevel, Relation};
use crate::resolve::select::{select_list_position, strip_parentheses};
use crate::rewrite::{call, literal_one, text};
use model::{ColumnType, Result};
use sql_syntax::parts::column;
use sql_syntax::types::{column_type, is_plain_numeric, spelling};
use sql_syntax::walk;
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    BinaryOperator, CastKind, Distinct, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr,
    ObjectNamePart, OrderByExpr, Query, Select, Value,
};

fn is_set(key: &Expr) -> bool {
    matches!(key, Expr::GroupingSets(_) | Expr::Rollup(_) | Expr::Cube(_))
}

/// A function that returns its argument. It only makes an expression differ from an equal one.
const DISTINGUISHER: &str = "only_row";

/// Strips the wrappers that distinguish a result column from equal ones.
fn as_written(mut expr: &Expr) -> &Expr {
    while let Expr::Function(function) = expr
        && let [ObjectNamePart::Identifier(name)] = &function.name.0[..]
        && [DISTINGUISHER, "as_written"].contains(&name.value.as_str())
        && let FunctionArguments::List(list) = &function.args
        && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(inner))) = list.args.first()
    {
        expr = inner;
    }
    expr
}

fn is_number(expr: &Expr) -> bool {
    match expr {
        Expr::Value(value) => matches!(value.value, Value::Number(..)),
        Expr::UnaryOp { expr, .. } | Expr::Nested(expr) => is_number(expr),
        _ => false,
    }
}

/// Strips the cast of a constant to its own type. PostgreSQL's dumps have one in a key, but not in the select list.
pub(super) fn without_redundant_cast(expr: &Expr) -> &Expr {
    let Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: value, data_type, .. } = expr else {
        return expr;
    };
    let is_cast_to = |ty| column_type(data_type).ok() == Some(ty) && spelling(data_type).is_none();
    let is_redundant = match literal::constant_value(value) {
        Some(Ok(model::Value::Integer(number))) => {
            is_cast_to(if i32::try_from(number).is_ok() { ColumnType::Integer } else { ColumnType::BigInt })
        }
        Some(Ok(model::Value::Decimal(_))) => is_plain_numeric(data_type),
        Some(Ok(model::Value::Boolean(_))) => is_cast_to(ColumnType::Boolean),
        _ => false,
    };
    if is_redundant { value } else { expr }
}

impl Resolver<'_> {
    pub fn group_keys(&mut self, keys: &mut [Expr]) -> Result<()> {
        let has_sets = keys.iter().any(is_set);
        let outputs = self.levels.last().filter(|_| has_sets).map_or(&[][..], |level| &level.outputs);
        let selected: Vec<Expr> = outputs.iter().map(|output| output.expr.clone()).collect();
        keys.iter_mut().try_for_each(|key| self.group_key(key, has_sets, &selected))
    }

    /// Resolves a grouping key. An unqualified name is a table column before a result column, and a number is a
    /// position in the result. With grouping sets, `selected` is the select list before any key has changed it.
    fn group_key(&mut self, key: &mut Expr, has_sets: bool, selected: &[Expr]) -> Result<()> {
        strip_parentheses(key);
        let position = match key {
            Expr::GroupingSets(sets) | Expr::Rollup(sets) | Expr::Cube(sets) => {
                return sets.iter_mut().flatten().try_for_each(|key| self.group_key(key, has_sets, selected));
            }
            Expr::Tuple(keys) => return keys.iter_mut().try_for_each(|key| self.group_key(key, has_sets, selected)),
            Expr::Identifier(name) => {
                let (name, level) = (fold_case(name).text, self.levels.last());
                match level {
                    Some(level) if level.column(&name)?.is_none() => level.output(&name)?,
                    _ => None,
                }
            }
            _ => select_list_position(key).map(|at| self.check_position("GROUP BY", at)).transpose()?,
        };
        if let Some(at) = position {
            self.disambiguate_key(at, has_sets);
            *key = self.clone_output_expr(at)?;
            return Ok(());
        }
        self.resolve_exprs(key)?;
        // An expression that occurs in the select list means the first such column. The stored query of a view has its
        // wrappers already, and they tell its columns apart.
        let is_key = |expr: &Expr| without_redundant_cast(expr) == without_redundant_cast(key);
        let same = selected.iter().position(is_key);
        if let Some(at) = same.or_else(|| selected.iter().position(|expr| is_key(as_written(expr)))) {
            self.disambiguate_key(at, has_sets);
            *key = self.clone_output_expr(at)?;
        }
        Ok(())
    }

    /// Wraps a result column that is a grouping key if the planner would misread it. A numeric constant must not be
    /// read as a position, and in grouping sets two equal columns must stay two keys.
    fn disambiguate_key(&mut self, at: usize, has_sets: bool) {
        let Some(level) = self.levels.last_mut().filter(|level| !level.keys.contains(&at)) else { return };
        let Some(mut expr) = level.outputs.get(at).map(|output| output.expr.clone()) else { return };
        if is_number(&expr) {
            expr = call("as_written", vec![expr, text("()")]);
        }
        while has_sets && level.keys.iter().any(|key| level.outputs[*key].expr == expr) {
            expr = call(DISTINGUISHER, vec![expr, literal_one()]);
        }
        level.outputs[at].expr = expr;
        level.keys.push(at);
    }
}

/// Adds to GROUP BY the columns that a grouped primary key determines and that are read outside aggregates.
pub fn add_dependent_keys(
    select: &mut Select,
    sorts: &[OrderByExpr],
    level: &QueryLevel,
    is_aggregate: &dyn Fn(&str) -> bool,
) -> Result<()> {
    let GroupByExpr::Expressions(keys, _) = &mut select.group_by else { return Ok(()) };
    if keys.is_empty() || keys.iter().any(is_set) {
        return Ok(());
    }
    let grouped: Vec<&str> =
        level.relations().filter(|relation| is_grouped(relation, keys)).map(|r| r.planned.as_str()).collect();
    if grouped.is_empty() {
        return Ok(());
    }
    let mut read = UngroupedColumns::new(&grouped, is_aggregate);
    level.outputs.iter().try_for_each(|output| walk::read(&output.expr, &mut read))?;
    sorts.iter().try_for_each(|sort| walk::read(&sort.expr, &mut read))?;
    walk::read(&select.having, &mut read)?;
    walk::read(&select.qualify, &mut read)?;
    if let Some(Distinct::On(on)) = &select.distinct {
        walk::read(on, &mut read)?;
    }
    for column in read.columns {
        if !keys.contains(&column) {
            keys.push(column);
        }
    }
    Ok(())
}

/// Makes HAVING without keys or aggregates treat all rows as one group, by adding the aggregate that the planner
/// requires.
pub fn ensure_single_group(select: &mut Select, level: &QueryLevel, is_aggregate: &dyn Fn(&str) -> bool) {
    let has_keys = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let exprs = level.outputs.iter().map(|output| &output.expr).chain(&select.having);
    if has_keys || contain_aggregate_call(exprs, is_aggregate) {
        return;
    }
    select.having = select.having.take().map(|having| {
        let is_counted = Expr::IsNotNull(Box::new(call("count", vec![literal_one()])));
        let left = Box::new(Expr::Nested(Box::new(having)));
        Expr::BinaryOp { left, op: BinaryOperator::And, right: Box::new(is_counted) }
    });
}

/// Whether the keys include the whole primary key of a stored table.
fn is_grouped(relation: &Relation, keys: &[Expr]) -> bool {
    relation.table.as_ref().is_some_and(|table| {
        let is_key = |at: &usize| keys.contains(&column(&relation.planned, &table.columns[*at].name));
        table.primary_key.iter().all(is_key)
    })
}

/// Collects the columns of some tables that are read outside aggregates, in subqueries too.
pub struct UngroupedColumns<'a> {
    grouped: &'a [&'a str],
    is_aggregate: &'a dyn Fn(&str) -> bool,
    /// The number of aggregate calls around the current expression. `around` saves that number for each enclosing
    /// query.
    inside: usize,
    around: Vec<usize>,
    columns: Vec<Expr>,
    /// Whether there is an aggregate outside subqueries.
    has_aggregate: bool,
}

impl<'a> UngroupedColumns<'a> {
    fn new(grouped: &'a [&'a str], is_aggregate: &'a dyn Fn(&str) -> bool) -> Self {
        Self { grouped, is_aggregate, inside: 0, around: Vec::new(), columns: Vec::new(), has_aggregate: false }
    }

    fn is_aggregate(&self, expr: &Expr) -> bool {
        let Expr::Function(function) = expr else { return false };
        let name = function.name.0.last().and_then(ObjectNamePart::as_ident).map(|name| fold_case(name).text);
        function.over.is_none() && name.is_some_and(|name| (self.is_aggregate)(&name))
    }
}

impl walk::ReadingVisitor for UngroupedColumns<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.around.push(std::mem::take(&mut self.inside));
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.inside = self.around.pop().unwrap_or_default();
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if self.is_aggregate(expr) {
            self.inside += 1;
            self.has_aggregate |= self.around.is_empty();
        }
        if let (Expr::CompoundIdentifier(parts), 0) = (expr, self.inside)
            && parts.first().is_some_and(|table| self.grouped.contains(&table.value.as_str()))
            && !self.columns.contains(expr)
        {
            self.columns.push(expr.clone());
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &Expr) -> Result<()> {
        self.inside -= usize::from(self.is_aggregate(expr));
        Ok(())
    }
}

/// Whether the expressions contain an aggregate outside subqueries.
pub fn contain_aggregate_call<'e>(exprs: impl Iterator<Item = &'e Expr>, is_aggregate: &dyn Fn(&str) -> bool) -> bool {
    let mut read = UngroupedColumns::new(&[], is_aggregate);
    // This visitor never fails.
    exprs.for_each(|expr| walk::read(expr, &mut read).unwrap_or_default());
    read.has_aggregate
}
