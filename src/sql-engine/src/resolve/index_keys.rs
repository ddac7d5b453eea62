//! Derives a condition on the [sort keys](model::index_key) of an index from an equality of JSONB, intervals or arrays.
//!
//! `doc = '[1]'` becomes `doc = '[1]' AND _pico_key_3 = X'...'`. The written condition stays, so the new one only has
//! to hold for every equal value.

use model::{ColumnType, Value, index_key};
use sql_functions::functions::sort_keys::INDEX_KEY_FUNCTION;
use sql_functions::types::type_text;
use sql_syntax::call::builtin_call;
use sql_syntax::literal;
use sql_syntax::types::column_type;
use sqlparser::ast::{self, BinaryOperator, Expr};

/// Returns the condition that follows from `=` or IN. `stored_key` gives the key column of an operand, and its type.
pub(super) fn key_condition(
    condition: &Expr,
    stored_key: &dyn Fn(&Expr) -> Option<(Expr, ColumnType)>,
) -> Option<Expr> {
    let equality = |operand: &Expr, value: &Expr| {
        let (column, ty) = stored_key(operand)?;
        Some(Expr::BinaryOp { left: Box::new(column), op: BinaryOperator::Eq, right: Box::new(key_of(value, ty)?) })
    };
    match condition {
        Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
            equality(left, right).or_else(|| equality(right, left))
        }
        Expr::InList { expr, list, negated: false } => {
            let (column, ty) = stored_key(expr)?;
            let list = list.iter().map(|value| key_of(value, ty)).collect::<Option<_>>()?;
            Some(Expr::InList { expr: Box::new(column), list, negated: false })
        }
        _ => None,
    }
}

/// The sort key of a constant or a parameter that is compared with a value of type `ty`.
fn key_of(value: &Expr, ty: ColumnType) -> Option<Expr> {
    match value {
        _ if !is_read_alike(ty) => None,
        Expr::Nested(inner) => key_of(inner, ty),
        Expr::Cast { expr, data_type, .. } if column_type(data_type) == Ok(ty) => key_of(expr, ty),
        Expr::Interval(interval) if interval.leading_field.is_none() && ty == ColumnType::Interval => {
            key_of(&interval.value, ty)
        }
        Expr::Value(it) if matches!(it.value, ast::Value::Placeholder(_)) => {
            Some(builtin_call(INDEX_KEY_FUNCTION, [value.clone(), literal::expression(&Value::Text(type_text(ty)))]))
        }
        _ => {
            let value = constant(value)?.coerce(ty).ok().filter(|value| !value.is_null())?;
            Some(literal::expression(&Value::Bytes(index_key::encode(&value, ty).ok()?)))
        }
    }
}

fn constant(value: &Expr) -> Option<Value> {
    match value {
        Expr::Array(array) => array.elem.iter().map(constant).collect::<Option<_>>().map(Value::Array),
        // A CAST may round a fraction differently.
        other => literal::constant_value(other)?.ok().filter(|it| !matches!(it, Value::Decimal(_) | Value::Double(_))),
    }
}

/// Whether a constant means the same in a comparison as in a column of this type. Times depend on the session, and
/// other numbers than integers may be compared in another precision.
fn is_read_alike(ty: ColumnType) -> bool {
    use ColumnType as T;
    let ty = ty.scalar();
    ty.is_integer() || matches!(ty, T::Jsonb | T::Interval | T::Boolean | T::Text | T::Varchar { .. } | T::Uuid)
}
