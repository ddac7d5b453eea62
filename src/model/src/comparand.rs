//! Converts a search value to a column's type without changing the result of comparisons.
//!
//! A written value is rounded to its column, but a search value must not be: no row of an integer column equals 4.6,
//! and the rows above it begin at 5. So a search value is represented as an adjacent value that the column can hold,
//! plus a side: 4.6 is "greater than 4". Every comparison with the column can be derived from that.

use crate::decimal::Decimal;
use crate::error::{Code, Error, Result};
use crate::types::ColumnType;
use crate::value::Value;
use std::cmp::Ordering;

/// A value that a column is compared with.
#[derive(Clone, Debug, PartialEq)]
pub struct Comparand {
    /// A value that the column can hold, with no other such value between it and the search value.
    pub value: Value,
    /// The order of the search value relative to `value`.
    pub side: Ordering,
}

impl Comparand {
    /// Converts a search value for a column of type `ty`. NaN is greater than all numbers.
    ///
    /// Errors: `WrongType` if values of this kind cannot be compared with the column.
    pub fn new(searched: Value, ty: ColumnType) -> Result<Comparand> {
        use ColumnType as T;
        let is_number = matches!(searched, Value::Integer(_) | Value::Decimal(_) | Value::Double(_));
        let (value, side) = match (ty, searched) {
            (T::SmallInt | T::Integer | T::BigInt | T::Unsigned, number) if is_number => near_integer(&number, ty),
            (T::Decimal { .. }, Value::Double(number)) => {
                let (number, side) = Decimal::from_f64_toward_zero(number);
                let (value, rounded) = near_decimal(number, ty);
                (value, rounded.then(side))
            }
            (T::Decimal { .. }, value) if !value.is_null() => near_decimal(value.to_decimal(ty)?, ty),
            (T::Numeric { digits }, value) if !value.is_null() => {
                return crate::numeric::column::comparand(value, digits);
            }
            // Adding 0.0 turns -0.0 into 0.0.
            (T::Double, number) if is_number => (Value::Double(number.to_double(ty)? + 0.0), Ordering::Equal),
            (T::Real, number) if is_number => near_real(number.to_double(ty)? + 0.0),
            (T::Varchar { length } | T::Char { length }, Value::Text(text)) => near_text(text, length, ty)?,
            // Bit strings of all lengths are ordered as their texts are.
            (T::Bit { .. }, value) => (value.coerce(crate::bits::VARBIT)?, Ordering::Equal),
            (T::Date, timestamp @ (Value::Timestamp(micros) | Value::TimestampTz(micros)))
                if !timestamp.has_infinite_time() =>
            {
                (timestamp.coerce(ty)?, micros.rem_euclid(crate::temporal::MICROS_PER_DAY).cmp(&0))
            }
            (T::Array(_), value) if !value.is_null() => {
                let error = Error::new(Code::Unsupported, "a condition on an array is supported only in SQL");
                return Err(error.with_hint("use picodata.sql"));
            }
            (_, value) => (value.coerce(ty)?, Ordering::Equal),
        };
        Ok(Comparand { value, side })
    }
}

fn near_integer(number: &Value, ty: ColumnType) -> (Value, Ordering) {
    // The integer part, clamped to 64 bits, and the number's order relative to it.
    let (whole, side) = match number {
        Value::Double(number) => {
            let whole = *number as i64; // Saturates; NaN becomes 0.
            let side = match number.partial_cmp(&(whole as f64)) {
                None => return (Value::Integer(*ty.integer_value_range().end()), Ordering::Greater),
                // `i64::MAX` is not representable as a double: the nearest double is above it.
                Some(Ordering::Equal) if whole == i64::MAX => Ordering::Greater,
                Some(side) => side,
            };
            (whole, side)
        }
        Value::Decimal(number) => {
            let whole = number.truncated(0).unscaled.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
            (whole, number.cmp(&Decimal::from(whole)))
        }
        Value::Integer(number) => (*number, Ordering::Equal),
        _ => (0, Ordering::Equal),
    };
    let stored = whole.clamp(*ty.integer_value_range().start(), *ty.integer_value_range().end());
    (Value::Integer(stored), whole.cmp(&stored).then(side))
}

fn near_decimal(number: Decimal, ty: ColumnType) -> (Value, Ordering) {
    let ColumnType::Decimal { precision, scale } = ty else { return (Value::Decimal(number), Ordering::Equal) };
    let most = 10i128.pow(u32::from(precision)) - 1;
    let stored = Decimal { unscaled: number.truncated(scale).unscaled.clamp(-most, most), scale };
    (Value::Decimal(stored), number.cmp(&stored))
}

fn near_real(number: f64) -> (Value, Ordering) {
    let mut stored = number as f32;
    if stored.is_infinite() && number.is_finite() {
        stored = f32::MAX.copysign(stored);
    }
    let stored = f64::from(stored);
    // Only NaN is unordered, and it is stored unchanged.
    (Value::Double(stored), number.partial_cmp(&stored).unwrap_or(Ordering::Equal))
}

/// Trailing spaces are significant in VARCHAR, but not in CHAR, whose values are all padded.
fn near_text(mut text: String, length: u32, ty: ColumnType) -> Result<(Value, Ordering)> {
    let is_padded = matches!(ty, ColumnType::Char { .. });
    if is_padded {
        text.truncate(text.trim_end_matches(' ').len());
    }
    let cut = text.char_indices().nth(length as usize).map(|(cut, _)| cut);
    if let Some(cut) = cut {
        text.truncate(cut);
    }
    let side = if cut.is_some() { Ordering::Greater } else { Ordering::Equal };
    Ok((if is_padded { Value::Text(text).coerce(ty)? } else { Value::Text(text) }, side))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Code;
    use Ordering::{Equal, Greater, Less};
    use proptest::prelude::*;

    fn near(searched: Value, ty: ColumnType) -> (String, Ordering) {
        let found = Comparand::new(searched, ty).unwrap();
        assert_eq!(found.value.clone().coerce(ty), Ok(found.value.clone()), "the column cannot hold it");
        (found.value.to_string(), found.side)
    }

    fn is(value: &str, side: Ordering) -> (String, Ordering) {
        (value.into(), side)
    }

    fn decimal(text: &str) -> Value {
        Value::Decimal(text.parse().unwrap())
    }

    #[test]
    fn fractions_and_large_numbers_map_to_adjacent_integers() {
        let int = |searched| near(searched, ColumnType::Integer);
        assert_eq!(int(Value::Double(4.6)), is("4", Greater));
        assert_eq!(int(Value::Double(-4.6)), is("-4", Less));
        assert_eq!(int(Value::Double(5.0)), is("5", Equal));
        assert_eq!(int(Value::Double(-0.0)), is("0", Equal));
        assert_eq!(int(decimal("4.000")), is("4", Equal));
        assert_eq!(int(decimal("-0.01")), is("0", Less));
        assert_eq!(int(Value::Integer(100_000_000_000)), is("2147483647", Greater));
        assert_eq!(int(Value::Double(-1e300)), is("-2147483648", Less));
        assert_eq!(int(Value::Double(f64::INFINITY)), is("2147483647", Greater));
        assert_eq!(int(Value::Double(f64::NAN)), is("2147483647", Greater));
        assert_eq!(near(Value::Integer(-1), ColumnType::Unsigned), is("0", Less));
        let big = |searched| near(searched, ColumnType::BigInt);
        assert_eq!(big(Value::Double(9_223_372_036_854_775_808.0)), is("9223372036854775807", Greater));
        assert_eq!(big(Value::Double(-9_223_372_036_854_775_808.0)), is("-9223372036854775808", Equal));
        assert_eq!(big(decimal("9223372036854775807.5")), is("9223372036854775807", Greater));
        assert_eq!(big(decimal("1e37")), is("9223372036854775807", Greater));
    }

    #[test]
    fn decimals_are_truncated_to_the_columns_scale() {
        let money = |searched| near(searched, ColumnType::Decimal { precision: 4, scale: 2 });
        assert_eq!(money(decimal("2.005")), is("2.00", Greater));
        assert_eq!(money(decimal("-2.005")), is("-2.00", Less));
        assert_eq!(money(decimal("2.1")), is("2.10", Equal));
        assert_eq!(money(Value::Double(19.99)), is("19.99", Equal));
        assert_eq!(money(Value::Text("19.990".into())), is("19.99", Equal));
        assert_eq!(money(Value::Text("19.999".into())), is("19.99", Greater));
        assert_eq!(money(Value::Integer(100)), is("99.99", Greater));
        assert_eq!(money(decimal("-1e37")), is("-99.99", Less));
        assert_eq!(money(Value::Double(1e-300)), is("0.00", Greater));
        assert_eq!(money(Value::Double(-1e-30)), is("0.00", Less));
        assert_eq!(money(Value::Double(-1e300)), is("-99.99", Less));
        assert_eq!(money(Value::Double(f64::NAN)), is("99.99", Greater));
    }

    #[test]
    fn reals_are_compared_as_doubles() {
        let real = |searched| near(searched, ColumnType::Real);
        assert_eq!(real(Value::Double(0.1)), is("0.10000000149011612", Less));
        assert_eq!(real(Value::Double(0.25)), is("0.25", Equal));
        assert_eq!(real(Value::Double(f64::MAX)).1, Greater);
        assert_eq!(real(Value::Double(f64::INFINITY)), is("inf", Equal));
        assert_eq!(near(decimal("0.1"), ColumnType::Double), is("0.1", Equal));
        assert_eq!(near(Value::Double(-0.0), ColumnType::Double), is("0", Equal));
    }

    #[test]
    fn overlong_strings_sort_after_their_prefix() {
        let text = |text: &str, ty| near(Value::Text(text.into()), ty);
        let (varchar, char) = (ColumnType::Varchar { length: 2 }, ColumnType::Char { length: 3 });
        assert_eq!(text("éa", varchar), is("'éa'", Equal));
        assert_eq!(text("éab", varchar), is("'éa'", Greater));
        assert_eq!(text("ab ", varchar), is("'ab'", Greater));
        assert_eq!(text("a", char), is("'a  '", Equal));
        assert_eq!(text("a      ", char), is("'a  '", Equal));
        assert_eq!(text("abcd", char), is("'abc'", Greater));
        assert_eq!(text("ab  c", char), is("'ab '", Greater));
    }

    #[test]
    fn incomparable_values_are_refused() {
        let refuse = |searched: Value, ty| Comparand::new(searched, ty).unwrap_err().code;
        assert_eq!(refuse(Value::Text("x".into()), ColumnType::Integer), Code::WrongType);
        assert_eq!(refuse(Value::Text("soon".into()), ColumnType::Date), Code::WrongType);
        assert_eq!(refuse(Value::Integer(1), ColumnType::Text), Code::WrongType);
        assert_eq!(refuse(Value::Boolean(true), ColumnType::Real), Code::WrongType);
    }

    proptest! {
        /// The comparands of two numbers never have the opposite order of the numbers.
        #[test]
        fn conversion_to_the_column_type_preserves_numeric_order(a in -4_000i64..4_000, b in -4_000i64..4_000, shrink in 0u8..3) {
            let number = |unscaled: i64| Value::Decimal(Decimal::new(unscaled.into(), shrink));
            for ty in [ColumnType::Integer, ColumnType::Decimal { precision: 3, scale: 1 }] {
                let [x, y] = [a, b].map(|unscaled| Comparand::new(number(unscaled), ty).unwrap());
                let order = match (&x.value, &y.value) {
                    (Value::Integer(x), Value::Integer(y)) => x.cmp(y),
                    (Value::Decimal(x), Value::Decimal(y)) => x.cmp(y),
                    other => panic!("{other:?}"),
                };
                let order = order.then(x.side.cmp(&y.side));
                prop_assert!(order == a.cmp(&b) || order == Equal, "{a} {b} {ty}: {x:?} {y:?}");
            }
        }

        /// A value that the column can hold converts to itself.
        #[test]
        fn storable_values_convert_exactly(i in any::<i64>(), d in any::<f64>(), text in ".{0,4}") {
            for (value, ty) in [
                (Value::Integer(i), ColumnType::BigInt),
                (Value::Integer(i >> 33), ColumnType::Integer),
                (Value::Double(d), ColumnType::Double),
                (Value::Double(f64::from(d as f32)), ColumnType::Real),
                (Value::Decimal(Decimal::new(i.into(), 7)), ColumnType::Decimal { precision: 38, scale: 7 }),
                (Value::Text(text), ColumnType::Varchar { length: 4 }),
            ] {
                if d.is_nan() {
                    continue;
                }
                prop_assert_eq!(Comparand::new(value.clone(), ty), Ok(Comparand { value, side: Equal }));
            }
        }
    }
}
