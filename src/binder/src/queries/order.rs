//! ORDER BY, LIMIT and OFFSET, and the ways in which a key can name an output: by its name or its position.

use super::search_and_cycle::not_recursive;
use super::select::SelectItem;
use crate::Binder;
use crate::errors::{at, invalid, malformed, refuse_present, unsupported};
use crate::expressions::without_parentheses;
use crate::qualification::address;
use crate::relation::{SortKey, Step};
use crate::scope::{Clause, exposed_columns, find_column, folded};
use model::{Result, Value, sqlstate};
use scalar::{Base, Expr, Type};
use sql_syntax::search_and_cycle::traversals;
use sqlparser::ast::{self, LimitClause, OrderByKind};

/// The clauses after the body of a query.
#[derive(Clone, Copy, Default)]
pub struct Tail<'a> {
    pub order: Option<&'a [ast::OrderByExpr]>,
    offset: Option<&'a ast::Expr>,
    count: Option<Count<'a>>,
}

#[derive(Clone, Copy)]
struct Count<'a> {
    /// None for one row.
    rows: Option<&'a ast::Expr>,
    with_ties: bool,
}

fn at_most_one<T>(first: Option<T>, second: Option<T>, clause: &str) -> Result<Option<T>> {
    if first.is_some() && second.is_some() {
        return Err(malformed(format!("multiple {clause} clauses are not allowed")));
    }
    Ok(first.or(second))
}

impl<'a> Tail<'a> {
    pub fn of(query: &'a ast::Query) -> Result<Self> {
        if traversals(query.order_by.as_ref()).is_empty() { Self::of_recursive(query) } else { Err(not_recursive()) }
    }

    /// Leaves out SEARCH and CYCLE, which the syntax tree has as an ORDER BY.
    pub fn of_recursive(query: &'a ast::Query) -> Result<Self> {
        let order = match &query.order_by {
            None => None,
            written if !traversals(written.as_ref()).is_empty() => None,
            Some(ast::OrderBy { kind: OrderByKind::Expressions(keys), interpolate: None }) => Some(&keys[..]),
            Some(_) => return Err(unsupported("this form of ORDER BY")),
        };
        let (limit, offset) = match &query.limit_clause {
            None => (None, None),
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
            }
            Some(_) => return Err(unsupported("this form of LIMIT")),
        };
        refuse_present([(query.fetch.as_ref().is_some_and(|fetch| fetch.percent), "PERCENT")])?;
        let fetch =
            query.fetch.as_ref().map(|fetch| Count { rows: fetch.quantity.as_ref(), with_ties: fetch.with_ties });
        let limit = limit.map(|rows| Count { rows: Some(rows), with_ties: false });
        Ok(Self { order, offset, count: at_most_one(limit, fetch, "LIMIT")? })
    }

    pub fn merged(self, other: Self) -> Result<Self> {
        Ok(Self {
            order: at_most_one(self.order, other.order, "ORDER BY")?,
            offset: at_most_one(self.offset, other.offset, "OFFSET")?,
            count: at_most_one(self.count, other.count, "LIMIT")?,
        })
    }

    pub fn is_empty(self) -> bool {
        self.order.is_none() && self.offset.is_none() && self.count.is_none()
    }
}

pub fn sort_key(value: Expr, written: &ast::OrderByExpr) -> Result<SortKey> {
    refuse_present([(written.with_fill.is_some(), "WITH FILL")])?;
    let is_descending = written.options.asc == Some(false);
    Ok(SortKey { value, is_descending, are_nulls_first: written.options.nulls_first.unwrap_or(is_descending) })
}

fn output_named(name: &ast::Ident, items: &[SelectItem<'_>], clause: &str) -> Result<Option<usize>> {
    let wanted = folded(name);
    let mut named = items.iter().enumerate().filter(|(_, item)| item.output.name == wanted);
    let Some((position, first)) = named.next() else { return Ok(None) };
    if named.any(|(_, other)| other.output.value != first.output.value) {
        return Err(at(name.span)(invalid(sqlstate::AMBIGUOUS_COLUMN, format!("{clause} \"{wanted}\" is ambiguous"))));
    }
    Ok(Some(position))
}

/// Whether a key is a bare literal, which can only be a position.
fn is_literal(key: &ast::Expr) -> bool {
    match key {
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => {
            matches!(**expr, ast::Expr::Value(_)) && is_literal(expr)
        }
        ast::Expr::Value(literal) => !matches!(literal.value, ast::Value::Placeholder(_)),
        _ => false,
    }
}

/// A string, a boolean or NULL; in GROUP BY, also a number with a fraction.
fn is_constant_key(key: &ast::Expr, clause: &str) -> bool {
    let ast::Expr::Value(literal) = key else { return false };
    match &literal.value {
        ast::Value::Number(digits, _) => clause == "GROUP BY" && digits.contains('.'),
        _ => is_literal(key),
    }
}

impl<'a> Binder<'a> {
    /// Checks a key by which rows are sorted or grouped.
    pub(crate) fn comparable(&mut self, key: Expr) -> Result<Expr> {
        self.check_comparable(&key.ty)?;
        self.with_known_type(key)
    }

    /// Like `scalar::order::check_comparable`, but a lenient catalog compares JSON by its text.
    pub(crate) fn check_comparable(&self, ty: &Type) -> Result<()> {
        match ty {
            Type::Base(Base::JSON, _) if self.catalog.is_lenient() => Ok(()),
            Type::Array(element) => self.check_comparable(element),
            Type::Record(fields) => fields.iter().try_for_each(|field| self.check_comparable(&field.ty)),
            _ => scalar::order::check_comparable(ty),
        }
    }

    /// Binds the ORDER BY of a window or an aggregate, which cannot name outputs.
    pub(crate) fn sort_keys(&mut self, keys: &'a [ast::OrderByExpr]) -> Result<Vec<SortKey>> {
        keys.iter().map(|key| sort_key(self.expr(&key.expr).and_then(|value| self.comparable(value))?, key)).collect()
    }

    /// Finds the output that a key stands for. Only in GROUP BY do the input's names hide those of outputs.
    pub(super) fn output_of_key(
        &mut self,
        key: &'a ast::Expr,
        items: &[SelectItem<'a>],
        clause: &str,
    ) -> Result<Option<usize>> {
        let key = without_parentheses(key);
        Ok(match key {
            ast::Expr::Identifier(name) => {
                let is_input = self.level.clause == Clause::GroupBy
                    && find_column(exposed_columns(&self.level.items), &folded(name)).map_err(at(name.span))?.is_some();
                if is_input { None } else { output_named(name, items, clause)? }
            }
            // PostgreSQL rejects a constant that is no position.
            _ if self.catalog.is_lenient() && is_constant_key(key, clause) => None,
            _ if is_literal(key) => Some(self.output_position(key, items.len(), clause)?),
            // Subqueries get new numbers each time, so their typed trees would differ.
            _ => items.iter().position(|item| item.written == Some(key)),
        })
    }

    /// Binds a key of ORDER BY, DISTINCT ON or GROUP BY.
    pub(super) fn key(&mut self, key: &'a ast::Expr, items: &mut [SelectItem<'a>], clause: &str) -> Result<Expr> {
        let Some(position) = self.output_of_key(key, items, clause)? else {
            return self.expr(key).and_then(|key| self.comparable(key));
        };
        let (key, select) = (without_parentheses(key), self.level.select.map(address));
        // In GROUP BY, a column that is added later would hide the name of an output.
        if self.level.clause == Clause::GroupBy || !matches!(key, ast::Expr::Identifier(_)) && !is_literal(key) {
            self.note(|notes| select.into_iter().for_each(|select| notes.add_key(key, select, position)));
        }
        let output = &mut items[position].output.value;
        *output = self.copy(output).and_then(|value| self.comparable(value))?;
        Ok(output.clone())
    }

    fn output_position(&mut self, literal: &'a ast::Expr, count: usize, clause: &str) -> Result<usize> {
        let literal = self.expr(literal)?;
        let (Some(Value::Integer(number)), true) = (literal.as_constant(), literal.ty == Type::INT4) else {
            return Err(malformed(format!("non-integer constant in {clause}")));
        };
        usize::try_from(number - 1).ok().filter(|position| *position < count).ok_or_else(|| {
            invalid(sqlstate::INVALID_COLUMN_REFERENCE, format!("{clause} position {number} is not in select list"))
        })
    }

    /// Binds an expression that is computed once for all rows of this level.
    pub(crate) fn row_independent(&mut self, expr: &'a ast::Expr, form: &'static str) -> Result<Expr> {
        let start = self.references.len();
        let bound = self.in_clause(Clause::Plain(form), |binder| binder.expr(expr))?;
        if self.references_since(start).any(|reference| reference.level == self.level_number()) {
            return Err(invalid(sqlstate::INVALID_COLUMN_REFERENCE, format!("{form} cannot read columns")));
        }
        Ok(bound)
    }

    pub(super) fn limit(&mut self, tail: Tail<'a>) -> Result<Step> {
        let with_ties = tail.count.is_some_and(|count| count.with_ties);
        if with_ties && tail.order.is_none() {
            return Err(malformed("WITH TIES needs ORDER BY"));
        }
        let mut rows = |expr, form| self.row_independent(expr, form).and_then(|it| self.require(it, &Type::INT8, form));
        let offset = tail.offset.map(|offset| rows(offset, "OFFSET")).transpose()?;
        let one = || Ok(Expr::constant(Value::Integer(1), Type::INT8));
        let count = tail.count.map(|count| count.rows.map_or_else(one, |count| rows(count, "LIMIT"))).transpose()?;
        Ok(Step::Limit { offset, count, with_ties })
    }
}
