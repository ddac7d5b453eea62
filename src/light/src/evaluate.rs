//! Evaluates expressions on a frame, with SQL's semantics: NULL is unknown, and integers do not wrap around.

use crate::expr::{Conversion, Function, NumberType, Operator};
use crate::value::{compare, heap_bytes};
use crate::{Abort, Budget, Expr, Outcome, Slot};
use model::temporal::midnight;
use model::{Code, Decimal, Error, Value, letter_case};
use std::borrow::Cow;

impl Expr {
    /// Returns the expression's value. Slots and constants are borrowed.
    #[inline]
    pub fn evaluate<'a>(&'a self, frame: &'a [Value], budget: &Budget) -> Outcome<Cow<'a, Value>> {
        match self {
            Expr::Slot(slot) => Ok(Cow::Borrowed(&frame[*slot])),
            Expr::Constant(value) => Ok(Cow::Borrowed(value)),
            _ => self.compute(frame, budget),
        }
    }

    /// Returns the value of a condition; None for NULL.
    pub fn test(&self, frame: &[Value], budget: &Budget) -> Outcome<Option<bool>> {
        budget.charge(2)?;
        Ok(match self {
            Expr::Compare(comparison, left, right) => {
                let (left, right) = (left.evaluate(frame, budget)?, right.evaluate(frame, budget)?);
                budget.charge_bytes(heap_bytes(&left).min(heap_bytes(&right)) / 8)?;
                (!left.is_null() && !right.is_null()).then(|| comparison.holds(compare(&left, &right)))
            }
            Expr::IsDistinct(left, right) => {
                Some(compare(&*left.evaluate(frame, budget)?, &*right.evaluate(frame, budget)?).is_ne())
            }
            Expr::IsNull(operand) => Some(operand.evaluate(frame, budget)?.is_null()),
            Expr::Not(operand) => operand.test(frame, budget)?.map(|value| !value),
            Expr::And(operands) => connective(operands, false, frame, budget)?,
            Expr::Or(operands) => connective(operands, true, frame, budget)?,
            Expr::In(value, list) => is_in(&*value.evaluate(frame, budget)?, &*list.evaluate(frame, budget)?),
            Expr::Like { text, pattern, ignores_case, .. } => {
                like(&*text.evaluate(frame, budget)?, &*pattern.evaluate(frame, budget)?, *ignores_case, budget)?
            }
            other => match *other.evaluate(frame, budget)? {
                Value::Boolean(value) => Some(value),
                Value::Null => None,
                _ => return Err(wrong_operand_error()),
            },
        })
    }

    fn compute<'a>(&'a self, frame: &'a [Value], budget: &Budget) -> Outcome<Cow<'a, Value>> {
        budget.charge(2)?;
        Ok(Cow::Owned(match self {
            Expr::Slot(_) | Expr::Constant(_) => return self.evaluate(frame, budget),
            Expr::Case(parts) => return chosen_branch(parts, frame, budget)?.evaluate(frame, budget),
            Expr::Coalesce(operands) => {
                let mut values = operands.iter().map(|operand| operand.evaluate(frame, budget));
                let first = values.find(|value| !value.as_ref().is_ok_and(|value| value.is_null()));
                return first.unwrap_or(Ok(Cow::Owned(Value::Null)));
            }
            Expr::List(items) => {
                let values = items.iter().map(|item| item.evaluate(frame, budget).map(Cow::into_owned));
                sorted_list(values.collect::<Outcome<_>>()?, budget)?
            }
            Expr::ListOfArray(slot, element) => list_of_array(*slot, element, frame, budget)?,
            Expr::Arithmetic(operator, ty, left, right) => {
                arithmetic(*operator, *ty, &*left.evaluate(frame, budget)?, &*right.evaluate(frame, budget)?)?
            }
            Expr::Convert(conversion, operand) => convert(*conversion, &*operand.evaluate(frame, budget)?, budget)?,
            Expr::Joined(items, separator) => {
                joined(&*items.evaluate(frame, budget)?, &*separator.evaluate(frame, budget)?, budget)?
            }
            Expr::Call(function, arguments) => call(function, arguments, frame, budget)?,
            Expr::Compare(..)
            | Expr::IsDistinct(..)
            | Expr::IsNull(_)
            | Expr::Not(_)
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::In(..)
            | Expr::Like { .. } => self.test(frame, budget)?.map_or(Value::Null, Value::Boolean),
        }))
    }
}

/// Evaluates AND or OR from left to right, up to the first operand with the `decisive` value.
fn connective(operands: &[Expr], decisive: bool, frame: &[Value], budget: &Budget) -> Outcome<Option<bool>> {
    let mut result = Some(!decisive);
    for operand in operands {
        match operand.test(frame, budget)? {
            Some(value) if value == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

fn chosen_branch<'e>(parts: &'e [Expr], frame: &[Value], budget: &Budget) -> Outcome<&'e Expr> {
    for branch in parts.chunks(2) {
        match branch {
            [condition, result] if condition.test(frame, budget)? == Some(true) => return Ok(result),
            [otherwise] => return Ok(otherwise),
            _ => {}
        }
    }
    Err(wrong_operand_error())
}

fn is_in(value: &Value, list: &Value) -> Option<bool> {
    let Value::Array(items) = list else { return None };
    match items.last() {
        None => Some(false),
        Some(_) if value.is_null() => None,
        Some(_) if items.binary_search_by(|item| compare(item, value)).is_ok() => Some(true),
        Some(last) => (!last.is_null()).then_some(false),
    }
}

/// Builds a list: sorts the values, and drops duplicates.
pub(crate) fn sorted_list(mut items: Vec<Value>, budget: &Budget) -> Outcome<Value> {
    items.iter().try_for_each(|item| budget.charge_row(heap_bytes(item)))?;
    items.sort_by(compare);
    items.dedup_by(|a, b| compare(a, b).is_eq());
    Ok(Value::Array(items))
}

fn list_of_array(slot: Slot, element: &Expr, frame: &[Value], budget: &Budget) -> Outcome<Value> {
    let Value::Array(array) = &frame[slot] else { return Err(wrong_operand_error()) };
    budget.charge_bytes(heap_bytes(&frame[slot]))?;
    // The expression reads only the element's slot, so it can be evaluated in a frame of its own.
    let mut own_frame = vec![Value::Null; slot + 1];
    let mut items = Vec::with_capacity(array.len());
    for item in array {
        own_frame[slot] = item.clone();
        items.push(element.evaluate(&own_frame, budget)?.into_owned());
    }
    sorted_list(items, budget)
}

fn joined(items: &Value, separator: &Value, budget: &Budget) -> Outcome<Value> {
    let Value::Array(texts) = items else { return Ok(Value::Null) };
    let separator = if let Value::Text(separator) = separator { separator.as_str() } else { "" };
    budget.charge_bytes(heap_bytes(items).saturating_add(texts.len().saturating_mul(separator.len())))?;
    let texts = texts.iter().map(|item| if let Value::Text(text) = item { Some(text.as_str()) } else { None });
    Ok(Value::Text(texts.collect::<Option<Vec<_>>>().ok_or_else(wrong_operand_error)?.join(separator)))
}

fn like(text: &Value, pattern: &Value, ignores_case: bool, budget: &Budget) -> Outcome<Option<bool>> {
    let (Value::Text(text), Value::Text(pattern)) = (text, pattern) else { return Ok(None) };
    // Only `_` can make matching slower than linear.
    let passes = if pattern.contains('_') { pattern.len() } else { 1 };
    budget.charge(Budget::ROW + pattern.len() / 2)?;
    budget.charge_bytes(text.len().saturating_mul(passes))?;
    if ignores_case && !text.is_ascii() {
        budget.charge(text.len())?;
    }
    let matches = match ignores_case {
        false => model::program::is_like(text, pattern),
        true => model::program::is_like(&letter_case::fold(text), &letter_case::fold(pattern)),
    };
    matches.map(Some).map_err(Abort::evaluation)
}

fn arithmetic(operator: Operator, ty: NumberType, left: &Value, right: &Value) -> Outcome<Value> {
    match (ty, left, right) {
        (_, Value::Null, _) | (_, _, Value::Null) => Ok(Value::Null),
        (NumberType::Integer { bits }, &Value::Integer(a), &Value::Integer(b)) => {
            let result = match operator {
                Operator::Add => a.checked_add(b),
                Operator::Subtract => a.checked_sub(b),
                Operator::Multiply => a.checked_mul(b),
                Operator::Divide | Operator::Remainder if b == 0 => {
                    return Err(Abort::evaluation(Error::new(Code::DivisionByZero, "division by zero")));
                }
                Operator::Divide => a.checked_div(b),
                // The smallest integer modulo -1 is 0, though the machine's division overflows.
                Operator::Remainder => Some(a.wrapping_rem(b)),
            };
            result.filter(|result| fits(*result, bits)).map(Value::Integer).ok_or_else(out_of_range)
        }
        (NumberType::Decimal, &Value::Decimal(a), &Value::Decimal(b)) => {
            let result = match operator {
                Operator::Add => add_decimals(a, b),
                Operator::Subtract => add_decimals(a, Decimal { unscaled: -b.unscaled, ..b }),
                Operator::Multiply => {
                    a.unscaled.checked_mul(b.unscaled).map(|unscaled| Decimal { unscaled, scale: a.scale + b.scale })
                }
                Operator::Divide | Operator::Remainder => return Err(wrong_operand_error()),
            };
            result.map(Value::Decimal).ok_or_else(out_of_range)
        }
        _ => Err(wrong_operand_error()),
    }
}

/// Adds at the larger of the two scales. Returns None on overflow.
pub(crate) fn add_decimals(a: Decimal, b: Decimal) -> Option<Decimal> {
    let scale = a.scale.max(b.scale);
    let unscaled =
        |number: Decimal| Some(if number.scale == scale { number } else { number.rescaled(scale)? }.unscaled);
    Some(Decimal { unscaled: unscaled(a)?.checked_add(unscaled(b)?)?, scale })
}

fn fits(integer: i64, bits: u8) -> bool {
    matches!(integer >> (bits - 1), 0 | -1)
}

fn convert(conversion: Conversion, value: &Value, budget: &Budget) -> Outcome<Value> {
    budget.charge_bytes(heap_bytes(value))?;
    let timestamp =
        |micros: i64, has_zone| if has_zone { Value::TimestampTz(micros) } else { Value::Timestamp(micros) };
    let converted = match (conversion, value) {
        (_, Value::Null) => Some(Value::Null),
        (Conversion::ToInteger { bits }, &Value::Integer(integer)) => {
            fits(integer, bits).then_some(Value::Integer(integer))
        }
        (Conversion::ToInteger { bits }, Value::Decimal(decimal)) => {
            i64::try_from(decimal.unscaled).ok().filter(|integer| fits(*integer, bits)).map(Value::Integer)
        }
        (Conversion::ToDecimal { scale }, &Value::Integer(integer)) => {
            Decimal::from(integer).rescaled(scale).map(Value::Decimal)
        }
        (Conversion::ToDecimal { scale }, Value::Decimal(decimal)) => decimal.rescaled(scale).map(Value::Decimal),
        (Conversion::ToDouble, &Value::Integer(integer)) => Some(Value::Double(integer as f64)),
        (Conversion::ToTimestamp { has_zone }, Value::Date(day)) => {
            midnight(*day).map(|micros| timestamp(micros, has_zone))
        }
        (Conversion::ToTimestamp { has_zone }, Value::Timestamp(micros) | Value::TimestampTz(micros)) => {
            Some(timestamp(*micros, has_zone))
        }
        (Conversion::TrimPadding, Value::Text(text)) => Some(Value::Text(text.trim_end_matches(' ').to_owned())),
        (Conversion::Pad { length }, Value::Text(text)) => {
            budget.charge_bytes(length as usize)?;
            Some(Value::Text(padded(text, length as usize)?))
        }
        _ => return Err(wrong_operand_error()),
    };
    converted.ok_or_else(out_of_range)
}

fn padded(text: &str, length: usize) -> Outcome<String> {
    let text = text.trim_end_matches(' ');
    match length.checked_sub(text.chars().count()) {
        Some(missing) => Ok(text.to_owned() + &" ".repeat(missing)),
        // Padding changes the order of a column's values against a longer string only if that has a character below the
        // space.
        None if text.bytes().all(|byte| byte >= b' ') => Ok(text.to_owned()),
        None => Err(Abort::unsupported("comparing CHAR(n) with a longer string that has control characters")),
    }
}

fn call(function: &Function, arguments: &[Expr], frame: &[Value], budget: &Budget) -> Outcome<Value> {
    let values = arguments.iter().map(|argument| argument.evaluate(frame, budget)).collect::<Outcome<Vec<_>>>()?;
    let values: Vec<&Value> = values.iter().map(AsRef::as_ref).collect();
    let lengths = || values.iter().map(|value| heap_bytes(value)).chain([function.constant_bytes]);
    let (total, longest) = (lengths().sum::<usize>(), lengths().max().unwrap_or(0));
    budget.charge(Budget::CALL)?;
    budget.charge_bytes(total)?;
    if function.multiplies_lengths {
        budget.charge_bytes(longest.saturating_mul(total - longest) / 4)?;
    }
    let kernel = function.kernel.as_ref().ok_or_else(|| Error::internal("a function of a plan is not loaded"))?;
    let result = kernel.call(&values).map_err(Abort::evaluation)?;
    budget.charge_bytes(heap_bytes(&result))?;
    Ok(result)
}

#[cold]
pub(crate) fn out_of_range() -> Abort {
    Abort::evaluation(Error::new(Code::ValueOutOfRange, "the result of a computation does not fit its type"))
}

#[cold]
pub(crate) fn wrong_operand_error() -> Abort {
    Abort::evaluation(Error::internal("an operand has another type than the plan expects"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value_of(expr: &Expr) -> Result<Value, Code> {
        match expr.evaluate(&[], &Budget::default()) {
            Ok(value) => Ok(value.into_owned()),
            Err(Abort::Evaluation(error)) => Err(error.code),
            Err(other) => panic!("{other:?}"),
        }
    }

    fn integer(value: i64) -> Box<Expr> {
        Box::new(Expr::Constant(Value::Integer(value)))
    }

    #[test]
    fn integer_arithmetic_fails_outside_the_range_of_its_type() {
        let run = |a, operator, b, bits| {
            value_of(&Expr::Arithmetic(operator, NumberType::Integer { bits }, integer(a), integer(b)))
        };
        assert_eq!(run(32_766, Operator::Add, 1, 16), Ok(Value::Integer(32_767)));
        assert_eq!(run(32_767, Operator::Add, 1, 16), Err(Code::ValueOutOfRange));
        assert_eq!(run(-32_767, Operator::Subtract, 1, 16), Ok(Value::Integer(-32_768)));
        assert_eq!(run(i32::MIN.into(), Operator::Divide, -1, 32), Err(Code::ValueOutOfRange));
        assert_eq!(run(i64::MIN, Operator::Remainder, -1, 64), Ok(Value::Integer(0)));
        assert_eq!(run(1, Operator::Remainder, 0, 64), Err(Code::DivisionByZero));
    }

    #[test]
    fn in_is_unknown_if_only_a_null_could_match() {
        let run = |value: Expr, items: Vec<Expr>| value_of(&Expr::In(Box::new(value), Box::new(Expr::List(items))));
        assert_eq!(run(*integer(2), vec![Expr::NULL, *integer(2)]), Ok(Value::Boolean(true)));
        assert_eq!(run(*integer(3), vec![Expr::NULL, *integer(2)]), Ok(Value::Null));
        assert_eq!(run(*integer(3), vec![*integer(2)]), Ok(Value::Boolean(false)));
        assert_eq!(run(Expr::NULL, vec![*integer(2)]), Ok(Value::Null));
        assert_eq!(run(Expr::NULL, Vec::new()), Ok(Value::Boolean(false)));
    }

    #[test]
    fn operands_that_cannot_affect_the_result_are_not_evaluated() {
        let fails = || Expr::Arithmetic(Operator::Divide, NumberType::Integer { bits: 64 }, integer(1), integer(0));
        assert_eq!(value_of(&Expr::Case(vec![Expr::NULL, fails(), *integer(7)])), Ok(Value::Integer(7)));
        assert_eq!(value_of(&Expr::Coalesce(vec![Expr::NULL, *integer(7), fails()])), Ok(Value::Integer(7)));
        let and = Expr::And(vec![Expr::NULL, Expr::boolean(false), Expr::IsNull(Box::new(fails()))]);
        assert_eq!(value_of(&and), Ok(Value::Boolean(false)));
    }
}
