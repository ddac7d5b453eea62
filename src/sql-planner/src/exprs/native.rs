//! The operations that run on whole columns. Each gives exactly the results of its entry's body, or is not chosen.

use super::{Lowered, Origin, Purpose, common_form, connect};
use crate::Planner;
use crate::forms::{Digits, general_form};
use crate::kernels::Kernel;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::{self as df, Case, Operator, binary_expr, cast, lit};
use datafusion::scalar::ScalarValue;
use model::Value;
use scalar::{Base, Entry, Operation, Type};
use sql_engine::planning::guard_with_case;
use sql_functions::functions::trim_padding;

/// Arrow matches a longer pattern of LIKE without a check of the budget.
const PATTERN_BYTES_MAX: usize = 64;

pub fn comparison(entry: &Entry) -> Option<(Operator, Purpose)> {
    Some(match entry.signature.name.as_str() {
        "=" => (Operator::Eq, Purpose::Equality),
        "<>" => (Operator::NotEq, Purpose::Equality),
        "<" => (Operator::Lt, Purpose::Order),
        "<=" => (Operator::LtEq, Purpose::Order),
        ">" => (Operator::Gt, Purpose::Order),
        ">=" => (Operator::GtEq, Purpose::Order),
        _ => return None,
    })
}

/// The engine finds anti joins only in these forms.
fn negated(condition: df::Expr) -> df::Expr {
    match condition {
        df::Expr::Exists(it) => df::Expr::Exists(Exists { negated: !it.negated, ..it }),
        df::Expr::InSubquery(it) => df::Expr::InSubquery(InSubquery { negated: !it.negated, ..it }),
        other => !other,
    }
}

/// DataFusion would make a join of its own operator, and then take NULLs for equal in all conditions of that join.
fn is_distinct(left: df::Expr, right: df::Expr) -> df::Expr {
    let has_constant = left.as_literal().is_some() || right.as_literal().is_some();
    let is_distinct = binary_expr(left, Operator::IsDistinctFrom, right);
    if has_constant { is_distinct } else { guard_with_case(is_distinct, lit(true), Some(lit(false))) }
}

fn decimal_arithmetic(sign: &str, left: &Lowered, right: &Lowered) -> DfResult<Option<Lowered>> {
    let (Some(a), Some(b)) = (Digits::of(&left.form), Digits::of(&right.form)) else { return Ok(None) };
    let sum = a.of_sum(b);
    let (kernel, result) = match sign {
        "+" => (Kernel::DecimalAdd, sum),
        "-" => (Kernel::DecimalSubtract, sum),
        _ => (Kernel::DecimalMultiply, a.of_product(b)),
    };
    let Some(form) = result.form() else { return Ok(None) };
    let operand = |it: &Lowered, own: Digits| {
        if kernel == Kernel::DecimalMultiply || own.scale == sum.scale {
            Ok(it.expr.clone())
        } else {
            it.cast_to(&form)
        }
    };
    Ok(Some(Lowered::new(kernel.call(&form, [operand(left, a)?, operand(right, b)?])?, Type::NUMERIC, form)))
}

fn native_cast(entry: &Entry, operand: &Lowered, ty: &Type) -> DfResult<Option<Lowered>> {
    if let Some(same) = super::catalog::retyped(entry, operand, ty) {
        return Ok(Some(same));
    }
    let form = match entry.id.as_str() {
        "::text(varchar)" | "::varchar(text)" => {
            let origin = if operand.is_stored() { Origin::Stored } else { Origin::Other };
            return Ok(Some(Lowered { origin, ..Lowered::general(operand.expr.clone(), ty.clone()) }));
        }
        "::text(bpchar)" => return Ok(Some(Lowered::general(trim_padding(operand.expr.clone()), Type::TEXT))),
        "::int4(int2)" | "::int8(int2)" | "::int8(int4)" | "::float8(int2)" | "::float8(int4)" | "::float8(float4)" => {
            Some(general_form(ty))
        }
        "::numeric(int2)" | "::numeric(int4)" | "::numeric(int8)" => Digits::of(&operand.form).and_then(Digits::form),
        _ => None,
    };
    form.map(|form| Ok(Lowered::new(operand.cast_to(&form)?, ty.clone(), form))).transpose()
}

impl Planner<'_> {
    pub(super) fn native(&self, operation: &Operation, operands: &[Lowered], ty: &Type) -> DfResult<Option<Lowered>> {
        let exprs = || operands.iter().map(|operand| operand.expr.clone()).collect();
        let condition = match (operation, operands) {
            (Operation::And, _) => Some(connect(exprs(), Operator::And)),
            (Operation::Or, _) => Some(connect(exprs(), Operator::Or)),
            (Operation::Not, [operand]) => Some(negated(operand.expr.clone())),
            (Operation::IsNull, [operand]) => Some(operand.expr.clone().is_null()),
            (Operation::IsDistinct(_), [left, right]) => {
                self.comparable(left, right, Purpose::Equality)?.map(|[a, b]| is_distinct(a, b))
            }
            (Operation::Any(entry), [value, array]) if entry.signature.name == "=" => {
                self.in_list(value, array, false)?
            }
            (Operation::All(entry), [value, array]) if entry.signature.name == "<>" => {
                self.in_list(value, array, true)?
            }
            (Operation::Case, [branches @ .., otherwise]) => {
                let branches =
                    branches.as_chunks().0.iter().map(|[condition, result]| (condition.expr.clone(), result));
                return self.case(branches.collect(), otherwise, ty).map(Some);
            }
            // Each value is evaluated twice.
            (Operation::Coalesce, [values @ .., last]) if !values.iter().any(|value| value.expr.is_volatile()) => {
                return self
                    .case(values.iter().map(|it| (it.expr.clone().is_not_null(), it)).collect(), last, ty)
                    .map(Some);
            }
            (Operation::Call(entry), [operand]) => return native_cast(entry, operand, ty),
            (Operation::Call(entry), _) => return self.native_call(entry, operands, ty),
            _ => None,
        };
        Ok(condition.map(|condition| Lowered::general(condition, Type::BOOL)))
    }

    fn case(&self, branches: Vec<(df::Expr, &Lowered)>, otherwise: &Lowered, ty: &Type) -> DfResult<Lowered> {
        let form = common_form(branches.iter().map(|(_, result)| *result).chain([otherwise]), ty);
        let result = |value| self.convert(value, &form).map(|converted| Box::new(converted.expr));
        let branches = branches.into_iter().map(|(condition, value)| Ok((Box::new(condition), result(value)?)));
        let (branches, otherwise) = (branches.collect::<DfResult<Vec<_>>>()?, result(otherwise)?);
        // DataFusion would turn a plain CASE of booleans into AND and OR, which evaluate all branches.
        let subject = (*ty == Type::BOOL).then(|| Box::new(lit(true)));
        let case = if branches.is_empty() {
            *otherwise
        } else {
            df::Expr::Case(Case::new(subject, branches, Some(otherwise)))
        };
        Ok(Lowered::new(case, ty.clone(), form))
    }

    /// None unless the array is a constant without NULLs, and the value has the same key for all its elements.
    fn in_list(&self, value: &Lowered, array: &Lowered, is_negated: bool) -> DfResult<Option<df::Expr>> {
        let (Some(Value::Array(items)), Some(element)) = (array.as_constant(), array.ty.element()) else {
            return Ok(None);
        };
        let (mut common, mut list) = (None, Vec::new());
        for item in scalar::array::elements(items, &array.ty) {
            match self.comparable(value, &Lowered::constant(item.clone(), element.clone())?, Purpose::Equality)? {
                Some([key, other]) if !item.is_null() && *common.get_or_insert_with(|| key.clone()) == key => {
                    list.push(other)
                }
                _ => return Ok(None),
            }
        }
        Ok(common.filter(|key| !key.is_volatile()).map(|key| key.in_list(list, is_negated)))
    }

    fn native_call(&self, entry: &Entry, operands: &[Lowered], ty: &Type) -> DfResult<Option<Lowered>> {
        let constants: Vec<Option<&Value>> = operands.iter().map(Lowered::as_constant).collect();
        let expr = match (entry.signature.name.as_str(), comparison(entry), operands, &constants[..]) {
            // One comparison costs less than two keys, and no join or index could use them.
            (_, Some((_, Purpose::Order)), ..)
                if operands.iter().any(|it| it.form.is_binary() && it.ty.base() != Base::BYTEA) =>
            {
                None
            }
            (_, Some((operator, purpose)), [left, right], _) => {
                self.comparable(left, right, purpose)?.map(|[a, b]| binary_expr(a, operator, b))
            }
            (sign @ ("+" | "-" | "*"), _, [left, right], _) if *ty == Type::NUMERIC => {
                return decimal_arithmetic(sign, left, right);
            }
            (sign @ ("+" | "-" | "*"), _, [left, right], _) if left.form.is_integer() && right.form.is_integer() => {
                let name = match sign {
                    "+" => "integer_add",
                    "-" => "integer_subtract",
                    _ => "integer_multiply",
                };
                Some(self.function(name, vec![left.cast_to(&general_form(ty))?, right.cast_to(&general_form(ty))?])?)
            }
            (name @ ("~~" | "!~~"), _, [text, pattern], [_, Some(Value::Text(written))])
                if written.len() <= PATTERN_BYTES_MAX && !written.contains('\\') =>
            {
                let like = if name == "~~" { df::Expr::like } else { df::Expr::not_like };
                Some(like(text.expr.clone(), pattern.expr.clone()))
            }
            (
                "substr" | "substring",
                _,
                [text, ..],
                [_, Some(Value::Integer(start @ 1..)), Some(Value::Integer(count @ 0..))],
            ) if *ty == Type::TEXT => Some(self.function("substr", vec![text.expr.clone(), lit(*start), lit(*count)])?),
            ("extract", _, [_, date], [Some(Value::Text(field)), _])
                if date.is_stored() && date.form == DataType::Date32 && matches!(field.as_str(), "month" | "day") =>
            {
                // These parts of an infinite date are NULL. Its year is infinite, which no decimal holds.
                let [first, last] = [i32::MIN + 1, i32::MAX - 1].map(|days| lit(ScalarValue::Date32(Some(days))));
                let finite = guard_with_case(date.expr.clone().between(first, last), date.expr.clone(), None);
                let (part, form) = (self.function("date_part", vec![lit(field), finite])?, DataType::Decimal128(10, 0));
                return Ok(Some(Lowered::new(cast(part, form.clone()), Type::NUMERIC, form)));
            }
            _ => None,
        };
        Ok(expr.map(|expr| Lowered::general(expr, ty.clone())))
    }
}
