//! Literals and parameters. A number has the narrowest of `integer`, `bigint` and `numeric` that holds it.

use super::casts::interval_modifier;
use super::without_parentheses;
use crate::Binder;
use crate::errors::{at, invalid, unsupported};
use crate::scope::Clause;
use model::interval::IntervalUnitName;
use model::{Result, Value, sqlstate};
use scalar::call::IntoValue;
use scalar::table::CastContext;
use scalar::{Base, Expr, Numeric, Operation, Type};
use sqlparser::ast::{self, DateTimeField, UnaryOperator};

pub fn untyped(text: impl Into<String>) -> Expr {
    Expr::constant(Value::Text(text.into()), Type::UNKNOWN)
}

pub fn integer(value: i32) -> Expr {
    Expr::constant(value.into_value(), Type::INT4)
}

fn number(text: &str) -> Result<Expr> {
    let text = text.replace('_', "");
    Ok(match text.parse::<i64>() {
        Ok(value) => i32::try_from(value).map_or_else(|_| Expr::constant(Value::Integer(value), Type::INT8), integer),
        Err(_) => Expr::constant(text.parse::<Numeric>()?.into_value(), Type::NUMERIC),
    })
}

/// A minus is part of the literal, so that `-2147483648` is an integer. None for any other expression.
pub fn signed_number(mut expr: &ast::Expr) -> Option<Result<Expr>> {
    let mut is_negative = false;
    while let ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr: operand } = expr {
        (expr, is_negative) = (without_parentheses(operand), !is_negative);
    }
    let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), span }) = expr else {
        return None;
    };
    // The literal that replaces a variable or a parameter has a sign of its own.
    let (digits, has_sign) = digits.strip_prefix('-').map_or((digits.as_str(), false), |digits| (digits, true));
    Some(number(&format!("{}{digits}", if is_negative != has_sign { "-" } else { "" })).map_err(at(*span)))
}

impl<'a> Binder<'a> {
    pub(super) fn literal(&mut self, literal: &ast::ValueWithSpan) -> Result<Expr> {
        use ast::Value as V;
        let bound = match &literal.value {
            V::Null => Ok(Expr::constant(Value::Null, Type::UNKNOWN)),
            V::Boolean(truth) => Ok(Expr::boolean(*truth)),
            V::Number(digits, false) => number(digits),
            V::SingleQuotedString(text) | V::EscapedStringLiteral(text) | V::UnicodeStringLiteral(text) => {
                Ok(untyped(text))
            }
            V::DollarQuotedString(quoted) => Ok(untyped(&quoted.value)),
            // These are bits in PostgreSQL, but have always been bytes here, as in the standard.
            V::HexStringLiteral(digits) => {
                let padding = "0".repeat(digits.len() % 2);
                self.coerce(untyped(format!("\\x{padding}{digits}")), &Base::BYTEA.into(), CastContext::Explicit)
            }
            // Outside a statement this stays refused: routines have always read it as text, and evaluate it so.
            V::NationalStringLiteral(text) if self.level.clause != Clause::Standalone => {
                self.coerce(untyped(text), &Base::BPCHAR.into(), CastContext::Explicit)
            }
            V::Placeholder(name) => self.parameter(name),
            _ => Err(unsupported("this kind of literal")),
        };
        bound.map_err(at(literal.span))
    }

    fn parameter(&mut self, name: &str) -> Result<Expr> {
        let number = name.strip_prefix('$').and_then(|digits| digits.parse::<u16>().ok());
        let position = number.and_then(|number| usize::from(number).checked_sub(1));
        let position =
            position.ok_or_else(|| invalid(sqlstate::UNDEFINED_PARAMETER, format!("there is no parameter {name}")))?;
        if let Some(argument) = self.inlined_argument(position) {
            return argument;
        }
        self.parameters.resize(self.parameters.len().max(position + 1), Type::UNKNOWN);
        Ok(Expr::new(Operation::Parameter(position), [], self.parameters[position].clone()))
    }

    pub(super) fn typed_literal(&mut self, literal: &ast::TypedString) -> Result<Expr> {
        let ty = match &literal.data_type {
            // Unlike a cast, this form has no default length.
            ast::DataType::Char(None) | ast::DataType::Character(None) => Base::BPCHAR.into(),
            other => self.data_type(other)?,
        };
        let text = self.literal(&literal.value)?;
        self.coerce(text, &ty, CastContext::Explicit).map_err(at(literal.value.span))
    }

    /// Reads `INTERVAL 3 HOUR` and `INTERVAL '1' WEEK`, which PostgreSQL lacks. None for its own forms.
    fn lenient_interval(&self, value: &ast::Expr, unit: Option<IntervalUnitName>) -> Option<Result<Expr>> {
        let text = match signed_number(value) {
            _ if !self.catalog.is_lenient() => return None,
            Some(_) => value.to_string(),
            None if interval_modifier(unit, None).is_ok() => return None,
            None => match value {
                ast::Expr::Value(literal) => literal.value.clone().into_string()?,
                _ => return None,
            },
        };
        let interval = model::interval::parse(&text, unit.unwrap_or(IntervalUnitName::Second));
        Some(interval.map(|it| Expr::constant(it.into_value(), Base::INTERVAL.into())))
    }

    pub(super) fn interval_literal(&mut self, interval: &'a ast::Interval) -> Result<Expr> {
        let ast::Interval { value, leading_field, leading_precision, last_field, fractional_seconds_precision } =
            interval;
        let unit = |field: &DateTimeField| {
            IntervalUnitName::from_name(&field.to_string()).ok_or_else(|| unsupported(format_args!("the unit {field}")))
        };
        let last_unit = last_field.as_ref().or(leading_field.as_ref()).map(unit).transpose()?;
        let precision = fractional_seconds_precision.or(*leading_precision);
        if let Some(value) = self.lenient_interval(value, last_unit).filter(|_| precision.is_none()) {
            return value;
        }
        let ty = Type::Base(Base::INTERVAL, interval_modifier(last_unit, precision)?);
        let mut value = self.expr(value)?;
        // With MINUTE TO SECOND, `1:30` has no hours. A fraction says the same.
        if let (Some(DateTimeField::Minute), Some(_), Some(Value::Text(text))) =
            (leading_field, last_field, value.as_constant())
            && text.matches(':').count() == 1
            && !text.contains('.')
        {
            value = untyped(format!("{}.0", text.trim_end()));
        }
        self.coerce(value, &ty, CastContext::Explicit)
    }
}
