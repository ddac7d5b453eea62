//! Replaces each placeholder in a syntax tree with a literal that has exactly the type of the parameter's value.

use model::{Code, Error, Result, Value};
use sql_syntax::UNNAMED_COLUMN;
use sql_syntax::literal::{expression, expression_not_ordinal};
use sql_syntax::walk;
use sqlparser::ast::{
    self, CastKind, DataType, Distinct, Expr, GroupByExpr, Ident, OrderByKind, Query, Select, SelectItem,
    UnaryOperator, ValueWithSpan,
};

/// The error of a call with too many or too few parameters.
pub fn wrong_count_error(wanted: usize, given: usize) -> Error {
    let verb = if given == 1 { "is" } else { "are" };
    let message = format!("the statement takes {wanted} parameters, {given} {verb} given");
    Error::precise(Code::Argument, model::sqlstate::UNDEFINED_PARAMETER, message)
}

/// Replaces all placeholders of a query or an expression. The caller has checked that there are enough values.
pub fn substitute(tree: &mut impl walk::Tree, params: &[Value]) {
    if !params.is_empty() {
        // The substitution never fails.
        let _ = walk::change(tree, &mut Substitution { params });
    }
}

struct Substitution<'a> {
    params: &'a [Value],
}

impl Substitution<'_> {
    fn value(&self, expr: &Expr) -> Option<&Value> {
        if let Expr::Value(value) = expr { self.value_of(value) } else { None }
    }

    fn value_of(&self, value: &ValueWithSpan) -> Option<&Value> {
        let ast::Value::Placeholder(name) = &value.value else { return None };
        let number: usize = name.strip_prefix('$')?.parse().ok()?;
        self.params.get(number.checked_sub(1)?)
    }

    /// `ORDER BY ?` sorts by a constant. A bare literal there is the position of an output column, or an error.
    fn not_ordinal(&self, key: &mut Expr) {
        let typed = |value, data_type| Expr::Cast {
            kind: CastKind::Cast,
            expr: Box::new(expression(value)),
            data_type,
            array: false,
            format: None,
        };
        match (self.value(key), key) {
            (Some(value @ (Value::Null | Value::Text(_) | Value::Uuid(_))), key) => *key = typed(value, DataType::Text),
            (Some(value @ Value::Boolean(_)), key) => *key = typed(value, DataType::Boolean),
            (Some(value @ Value::Bytes(_)), key) => *key = typed(value, DataType::Bytea),
            (Some(value), key) => *key = expression_not_ordinal(value),
            (None, Expr::Nested(inner)) => self.not_ordinal(inner),
            (None, Expr::Tuple(keys)) => keys.iter_mut().for_each(|key| self.not_ordinal(key)),
            (None, Expr::GroupingSets(sets) | Expr::Rollup(sets) | Expr::Cube(sets)) => {
                sets.iter_mut().flatten().for_each(|key| self.not_ordinal(key));
            }
            (None, Expr::UnaryOp { op: UnaryOperator::Minus, expr }) => {
                if let Some(value) = self.value(expr) {
                    **expr = expression_not_ordinal(value);
                }
            }
            _ => {}
        }
    }
}

impl walk::RewritingVisitor for Substitution<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        if let Some(order_by) = &mut query.order_by
            && let OrderByKind::Expressions(keys) = &mut order_by.kind
        {
            keys.iter_mut().for_each(|key| self.not_ordinal(&mut key.expr));
        }
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        // The output column of a parameter must not be named after its value or type.
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && self.value(expr).is_some()
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::with_quote('"', UNNAMED_COLUMN) };
            }
        }
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            keys.iter_mut().for_each(|key| self.not_ordinal(key));
        }
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            keys.iter_mut().for_each(|key| self.not_ordinal(key));
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(value) = self.value(expr) {
            *expr = expression(value);
        }
        Ok(())
    }

    /// Some clauses, such as ESCAPE, hold a plain value and not an expression.
    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        if let Some(Expr::Value(given)) = self.value_of(value).map(expression) {
            *value = given;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Statement, parse};

    #[test]
    fn placeholders_become_literals_of_their_type() {
        let Statement::Query(mut query) =
            parse("SELECT ?, a + ? FROM t WHERE b = ? GROUP BY ? ORDER BY ? LIMIT ?").unwrap().statement
        else {
            panic!()
        };
        let values = [
            Value::Null,
            Value::Decimal("1.50".parse().unwrap()),
            Value::Text("it's $1".into()),
            Value::Integer(2),
            Value::Integer(1),
            Value::Integer(10),
        ];
        substitute(&mut query, &values);
        assert_eq!(
            query.to_string(),
            "SELECT NULL AS \"?column?\", a + CAST('1.50' AS DECIMAL(3,2)) FROM t WHERE b = 'it''s $1' \
             GROUP BY CAST('2' AS BIGINT) ORDER BY CAST('1' AS BIGINT) LIMIT 10"
        );
    }

    #[test]
    fn a_placeholder_is_allowed_after_escape() {
        let Statement::Query(mut query) = parse("SELECT a LIKE ? ESCAPE ? FROM t").unwrap().statement else { panic!() };
        substitute(&mut query, &[Value::Text("50#%".into()), Value::Text("#".into())]);
        assert_eq!(query.to_string(), "SELECT a LIKE '50#%' ESCAPE '#' FROM t");
    }
}
