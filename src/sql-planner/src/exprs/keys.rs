//! The expressions by which DataFusion compares, sorts and groups values. For most types that is the value itself.

use super::{Lowered, call};
use crate::Planner;
use crate::forms::Digits;
use binder::relation::SortKey;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{self as df, SortExpr, lit};
use datafusion::scalar::ScalarValue;
use model::temporal::MICROS_PER_DAY;
use model::{ColumnType, Value};
use scalar::{Base, Modifier, Type};
use sql_functions::functions::trim_padding;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Equality,
    Order,
}

/// Whether equal values have equal bytes in the general form.
pub fn has_bytewise_equality(ty: &Type) -> bool {
    match ty {
        Type::Base(Base::BPCHAR, modifier) => *modifier != Modifier::None,
        // A stored NUMERIC must not be compared as bytes, which the engine would take for those of a string.
        Type::Base(Base::NUMERIC, modifier) => {
            matches!(*modifier, Modifier::Decimal { precision: precision @ ..=38, scale } if (0..=precision as i16).contains(&scale))
        }
        Type::Base(base, _) => !matches!(*base, Base::FLOAT4 | Base::FLOAT8 | Base::INTERVAL | Base::JSONB),
        Type::Enum(_) => true,
        Type::Array(element) => has_bytewise_equality(element),
        Type::Record(fields) => fields.iter().all(|field| has_bytewise_equality(&field.ty)),
    }
}

/// Returns a constant in the form of the value that it is compared with, if that changes no result. The value then
/// needs no cast, which would keep an index from being used.
fn adapted(constant: &Lowered, value: &Lowered, purpose: Purpose) -> Option<Lowered> {
    let adapted = match (constant.as_constant()?, &value.ty, &value.form) {
        (Value::Null, ..) => Value::Null,
        (integer @ Value::Integer(_), ..) => integer.clone(),
        (Value::Decimal(number), _, DataType::Decimal128(precision, scale)) => {
            Value::Decimal(number.fit(*precision, *scale as u8).filter(|fitted| fitted == number)?)
        }
        (Value::Timestamp(micros), _, DataType::Date32) if micros % MICROS_PER_DAY == 0 => {
            Value::Date(micros / MICROS_PER_DAY)
        }
        (text @ Value::Text(_), Type::Base(Base::BPCHAR, Modifier::Length(length)), _)
            if purpose == Purpose::Equality =>
        {
            text.clone().coerce(ColumnType::Char { length: *length }).ok()?
        }
        _ => return None,
    };
    Lowered::constant_in(adapted, value.ty.clone(), value.form.clone()).ok()
}

impl Planner<'_> {
    /// The key of a value among those of the same expression.
    pub(crate) fn key(&self, value: &Lowered, purpose: Purpose) -> DfResult<df::Expr> {
        let expr = value.expr.clone();
        match (&value.ty, value.as_constant()) {
            _ if Digits::of(&value.form).is_some() => Ok(expr),
            (ty, _) if purpose == Purpose::Equality && !value.form.is_nested() && has_bytewise_equality(ty) => Ok(expr),
            (_, Some(Value::Double(float))) if *float != 0.0 => Ok(expr),
            // Adding 0.0 turns -0.0 into 0.0.
            _ if value.form.is_floating() && !value.is_stored() => Ok(expr + lit(ScalarValue::new_zero(&value.form)?)),
            (Type::Base(base, _), _) if base.is_vector() => self.general_key(value),
            (Type::Base(Base::BPCHAR, _), _) => Ok(trim_padding(expr)),
            (Type::Base(base, _), _) if !matches!(*base, Base::NUMERIC | Base::INTERVAL | Base::JSONB | Base::INET) => {
                Ok(expr)
            }
            _ => self.general_key(value),
        }
    }

    fn general_key(&self, value: &Lowered) -> DfResult<df::Expr> {
        let key = call("sort_key(any)", [], Base::BYTEA.into())?;
        Ok(self.apply(&key.operation, std::slice::from_ref(value), key.ty)?.expr)
    }

    /// The keys of the operands of a comparison. None for dates and timestamps of different types.
    pub(super) fn comparable(
        &self,
        left: &Lowered,
        right: &Lowered,
        purpose: Purpose,
    ) -> DfResult<Option<[df::Expr; 2]>> {
        let new_right = adapted(right, left, purpose);
        let new_left = adapted(left, right, purpose).filter(|_| new_right.is_none());
        let (left, right) = (new_left.as_ref().unwrap_or(left), new_right.as_ref().unwrap_or(right));
        let both = |key: &dyn Fn(&Lowered) -> DfResult<df::Expr>| Ok(Some([key(left)?, key(right)?]));
        let digits = Digits::of(&left.form).zip(Digits::of(&right.form));
        let common = match digits {
            Some((a, b)) if left.form.is_integer() => Some(if a.whole < b.whole { right } else { left }.form.clone()),
            _ => digits.and_then(|(a, b)| a.max(b).form()),
        };
        match common {
            Some(form) => both(&|it| it.cast_to(&form)),
            None if left.form == right.form && left.ty == right.ty => both(&|it| self.key(it, purpose)),
            None if left.form.is_floating() => both(&|it| Ok(df::cast(self.key(it, purpose)?, DataType::Float64))),
            None if left.form == right.form => both(&|it| self.key(it, Purpose::Order)),
            None if left.ty.is_same(&right.ty) => both(&|it| self.general_key(it)),
            None => Ok(None),
        }
    }

    pub(crate) fn sort_exprs(&mut self, keys: &[SortKey], input: &DFSchema) -> DfResult<Vec<SortExpr>> {
        let mut sorts: Vec<SortExpr> = Vec::new();
        for key in keys {
            let expr = self.lower(&key.value, input).and_then(|value| self.key(&value, Purpose::Order))?;
            if sorts.iter().all(|earlier| earlier.expr != expr) {
                sorts.push(SortExpr::new(expr, !key.is_descending, key.are_nulls_first));
            }
        }
        Ok(sorts)
    }
}
