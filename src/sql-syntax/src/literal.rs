//! Converts literals in the syntax tree to values and back.
//!
//! The conversion is exact: `1.5` is a decimal, a double parameter stays a double, and a timestamp keeps its type.

use crate::call::{CAST_TO_MARKED, builtin_call};
use model::{ColumnType, Decimal, Result, Value, text};
use sqlparser::ast::{
    self, Array, CastKind, DataType, ExactNumberInfo, Expr, TimezoneInfo, TypedString, UnaryOperator, ValueWithSpan,
};

/// Returns the value of a literal with an optional sign; None for any other expression.
///
/// Errors: an invalid typed string, such as `DATE '2013-02-30'`.
pub fn constant_value(expr: &Expr) -> Option<Result<Value>> {
    match expr {
        Expr::Value(ValueWithSpan { value: ast::Value::Number(digits, _), .. }) => Some(number(digits)),
        Expr::Value(ValueWithSpan { value, .. }) => plain(value).map(Ok),
        Expr::Nested(inner) => constant_value(inner),
        Expr::UnaryOp { op: op @ (UnaryOperator::Minus | UnaryOperator::Plus), expr } => match &**expr {
            Expr::Value(ValueWithSpan { value: ast::Value::Number(digits, _), .. }) => {
                let sign = if *op == UnaryOperator::Minus { "-" } else { "" };
                Some(number(&format!("{sign}{digits}")))
            }
            _ => None,
        },
        Expr::TypedString(TypedString { data_type, value, .. }) if crate::types::catalog_type(data_type).is_none() => {
            let ast::Value::SingleQuotedString(written) = &value.value else { return None };
            let ty = crate::types::column_type(data_type);
            let value = ty.and_then(|ty| text::assignment_cast(Value::Text(written.clone()), ty));
            Some(value.and_then(|value| model::precision::fit(value, crate::types::spelling(data_type))))
        }
        _ => None,
    }
}

/// Like `constant_value`, but None for a number that it would round, which the binder reads with all its digits.
pub fn exact_constant(expr: &Expr) -> Option<Result<Value>> {
    let is_rounded = |value: &Result<Value>| match expr {
        Expr::TypedString(typed) => crate::types::is_plain_numeric(&typed.data_type),
        _ => matches!(value, Ok(Value::Double(_)) | Err(_)),
    };
    match expr {
        Expr::Nested(inner) => exact_constant(inner),
        _ => constant_value(expr).filter(|value| !is_rounded(value)),
    }
}

fn plain(value: &ast::Value) -> Option<Value> {
    Some(match value {
        ast::Value::SingleQuotedString(text)
        | ast::Value::EscapedStringLiteral(text)
        | ast::Value::UnicodeStringLiteral(text)
        | ast::Value::NationalStringLiteral(text) => Value::Text(text.clone()),
        ast::Value::DollarQuotedString(quoted) => Value::Text(quoted.value.clone()),
        ast::Value::HexStringLiteral(digits) => Value::Bytes(hex(digits)?),
        ast::Value::Boolean(boolean) => Value::Boolean(*boolean),
        ast::Value::Null => Value::Null,
        _ => return None,
    })
}

/// An integer where it fits, else an exact decimal, else a double.
///
/// Errors: `ValueOutOfRange` for a number outside the range of a double.
fn number(digits: &str) -> Result<Value> {
    let digits = digits.replace('_', "");
    if let Ok(integer) = digits.parse::<i64>() {
        return Ok(Value::Integer(integer));
    }
    match digits.parse::<Decimal>() {
        Ok(decimal) => Ok(Value::Decimal(decimal)),
        Err(_) => text::read(&digits, ColumnType::Double),
    }
}

pub(super) fn hex(digits: &str) -> Option<Vec<u8>> {
    let nibbles: Option<Vec<u8>> = digits.chars().map(|c| c.to_digit(16).map(|n| n as u8)).collect();
    let nibbles = nibbles.filter(|n| n.len() % 2 == 0)?;
    Some(nibbles.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect())
}

/// A parameter's value as an expression of the same type.
pub fn expression(value: &Value) -> Expr {
    let text = |value: &Value| display_text(value);
    match value {
        Value::Null => literal(ast::Value::Null),
        Value::Boolean(boolean) => literal(ast::Value::Boolean(*boolean)),
        Value::Integer(integer) => literal(ast::Value::Number(integer.to_string(), false)),
        Value::Double(double) => cast(double_text(*double), DataType::DoublePrecision),
        Value::Decimal(decimal) => {
            let digits = decimal.unscaled.unsigned_abs().to_string().len().max(usize::from(decimal.scale)).max(1);
            let info = ExactNumberInfo::PrecisionAndScale(digits as u64, decimal.scale.into());
            cast(decimal.to_string(), DataType::Decimal(info))
        }
        Value::Text(text) => literal(ast::Value::SingleQuotedString(text.clone())),
        Value::Bytes(bytes) => {
            literal(ast::Value::HexStringLiteral(bytes.iter().map(|byte| format!("{byte:02X}")).collect()))
        }
        Value::Uuid(_) => literal(ast::Value::SingleQuotedString(text(value))),
        Value::Date(_) => cast(text(value), DataType::Date),
        Value::Time(_) => cast(text(value), DataType::Time(None, TimezoneInfo::None)),
        Value::Timestamp(_) => cast(text(value), DataType::Timestamp(None, TimezoneInfo::None)),
        Value::TimestampTz(_) => cast(text(value), DataType::Timestamp(None, TimezoneInfo::WithTimeZone)),
        Value::Array(items) => Expr::Array(Array { elem: items.iter().map(expression).collect(), named: true }),
    }
}

/// Like `expression`, for the operand of a CAST to the value's type. An array is a string, because the type of
/// `ARRAY[...]` depends on its elements.
pub fn cast_operand(value: &Value) -> Expr {
    match value {
        Value::Array(items) => expression(&Value::Text(model::array::to_text(items, false))),
        other => expression(other),
    }
}

/// Replaces a CAST of a string to an array if it would return an array of plain strings.
pub fn keep_element_type(cast: &mut Expr) {
    let Expr::Cast { expr: value, data_type, .. } = &*cast else { return };
    if let Ok(ty) = crate::types::column_type(data_type)
        && matches!(ty.element(), Some(ColumnType::Json | ColumnType::Jsonb | ColumnType::Uuid))
    {
        *cast = builtin_call(CAST_TO_MARKED, vec![Expr::clone(value), expression(&Value::Text(ty.to_string()))]);
    }
}

/// Applies `keep_element_type` to the named items of a query's select list.
pub fn keep_element_types(query: &mut ast::Query) {
    let ast::SetExpr::Select(select) = &mut *query.body else { return };
    for item in &mut select.projection {
        if let ast::SelectItem::ExprWithAlias { expr, .. } = item {
            keep_element_type(expr);
        }
    }
}

/// Like `expression`, but casts integers, for clauses where a bare integer means the position of an output column.
pub fn expression_not_ordinal(value: &Value) -> Expr {
    match value {
        Value::Integer(integer) => cast(integer.to_string(), DataType::BigInt(None)),
        other => expression(other),
    }
}

fn display_text(value: &Value) -> String {
    value.to_string()
}

/// Formats a double so that the engine parses it back to exactly the same value.
pub fn double_text(double: f64) -> String {
    match double {
        d if d.is_nan() => "NaN".into(),
        d if d.is_infinite() => if d > 0.0 { "Infinity" } else { "-Infinity" }.into(),
        d => format!("{d:e}"),
    }
}

fn literal(value: ast::Value) -> Expr {
    Expr::Value(value.into())
}

fn cast(text: String, data_type: DataType) -> Expr {
    Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(literal(ast::Value::SingleQuotedString(text))),
        data_type,
        array: false,
        format: None,
    }
}

/// Returns a column's constant default, checked and converted to `ty`; None when the expression is not a literal.
pub fn default_value(expr: &Expr, ty: ColumnType) -> Option<Result<Value>> {
    let value = if ty.has_wide_numbers() { exact_constant(expr) } else { constant_value(expr) };
    value.map(|value| value.and_then(|value| text::assignment_cast(value, ty)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use sqlparser::parser::Parser;

    fn parsed(text: &str) -> Expr {
        Parser::new(&crate::dialect::PicodataDialect).try_with_sql(text).unwrap().parse_expr().unwrap()
    }

    #[test]
    fn literals_keep_their_exact_type() {
        let value = |text: &str| constant_value(&parsed(text)).unwrap().unwrap();
        assert_eq!(value("42"), Value::Integer(42));
        assert_eq!(value("-9223372036854775808"), Value::Integer(i64::MIN));
        assert_eq!(value("9223372036854775808").kind(), "decimal");
        assert_eq!(value("1.50").to_string(), "1.50");
        assert_eq!(value("1e40").kind(), "double");
        assert!(constant_value(&parsed("1e400")).unwrap().is_err());
        assert_eq!(value("(-1)"), Value::Integer(-1));
        assert_eq!(value("'it''s'"), Value::Text("it's".into()));
        assert_eq!(value("X'00ff'"), Value::Bytes(vec![0, 255]));
        assert_eq!(value("DATE '1970-01-02'"), Value::Date(1));
        assert_eq!(value("TIMESTAMP '1970-01-01 00:00:01'"), Value::Timestamp(1_000_000));
        assert_eq!(value("NULL"), Value::Null);
        assert!(constant_value(&parsed("DATE '1970-02-30'")).unwrap().is_err());
        assert!(constant_value(&parsed("1 + 1")).is_none());
        assert!(constant_value(&parsed("a")).is_none());
    }

    proptest! {
        #[test]
        fn numbers_round_trip_through_expressions(integer in any::<i64>(), double in any::<f64>()) {
            prop_assert_eq!(constant_value(&parsed(&expression(&Value::Integer(integer)).to_string())).unwrap().unwrap(), Value::Integer(integer));
            if double.is_finite() {
                prop_assert_eq!(double_text(double).parse::<f64>().unwrap(), double);
            }
        }

        #[test]
        fn strings_round_trip_through_expressions(text in any::<String>()) {
            let expr = expression(&Value::Text(text.clone()));
            prop_assert_eq!(constant_value(&expr).unwrap().unwrap(), Value::Text(text));
        }
    }
}
