//! What a column is searched for.
//!
//! A value that is written is rounded to its column; one that is searched for must not be: no row of an integer column is
//! equal to 4.6, and those above it begin with 5. So the value becomes one that the column can hold and the side of it
//! on which it lies: 4.6 is 4, and greater. From that every comparison with the column follows.

use crate::decimal::Decimal;
use crate::error::Result;
use crate::types::ColumnType;
use crate::value::Value;
use std::cmp::Ordering;

/// A value that a column is compared with.
#[derive(Clone, Debug, PartialEq)]
pub struct Comparand {
    /// A value that the column can hold; none lies between it and the one searched for.
    pub value: Value,
    /// How the value searched for stands to it; `Equal` when it is the same.
    pub side: Ordering,
}

impl Comparand {
    /// Brings a value to a column of type `ty`. NaN is greater than all numbers.
    ///
    /// Errors: `WrongType` when values of this kind are not compared with the column.
    pub fn new(searched: Value, ty: ColumnType) -> Result<Comparand> {
        use ColumnType as T;
        let is_number = matches!(searched, Value::Integer(_) | Value::Decimal(_) | Value::Double(_));
        let (value, side) = match (ty, searched) {
            (T::SmallInt | T::Integer | T::BigInt | T::Unsigned, number) if is_number => near_integer(&number, ty),
            (T::Decimal { .. }, Value::Double(number)) => {
                let (number, side) = Decimal::near_double(number);
                let (value, rounded) = near_decimal(number, ty);
                (value, rounded.then(side))
            }
            (T::Decimal { .. }, value) if !value.is_null() => near_decimal(value.to_decimal(ty)?, ty),
            // There is one zero: without its sign.
            (T::Double, number) if is_number => (Value::Double(number.to_double(ty)? + 0.0), Ordering::Equal),
            (T::Real, number) if is_number => near_real(number.to_double(ty)? + 0.0),
            (T::Varchar { length } | T::Char { length }, Value::Text(text)) => near_text(text, length, ty)?,
            (T::Date, moment @ (Value::Timestamp(micros) | Value::TimestampTz(micros))) => {
                (moment.coerce(ty)?, micros.rem_euclid(crate::temporal::MICROS_PER_DAY).cmp(&0))
            }
            (_, value) => (value.coerce(ty)?, Ordering::Equal),
        };
        Ok(Comparand { value, side })
    }
}

fn near_integer(number: &Value, ty: ColumnType) -> (Value, Ordering) {
    // The whole part in 64 bits, and where the number lies to it.
    let (whole, side) = match number {
        Value::Double(number) => {
            let whole = *number as i64; // Saturates; NaN becomes 0.
            let side = match number.partial_cmp(&(whole as f64)) {
                None => return (Value::Integer(*ty.integers().end()), Ordering::Greater),
                // The largest integer is no double: what is equal to its nearest one lies above it.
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
    let held = whole.clamp(*ty.integers().start(), *ty.integers().end());
    (Value::Integer(held), whole.cmp(&held).then(side))
}

fn near_decimal(number: Decimal, ty: ColumnType) -> (Value, Ordering) {
    let ColumnType::Decimal { precision, scale } = ty else { return (Value::Decimal(number), Ordering::Equal) };
    let most = 10i128.pow(u32::from(precision)) - 1;
    let held = Decimal { unscaled: number.truncated(scale).unscaled.clamp(-most, most), scale };
    (Value::Decimal(held), number.cmp(&held))
}

fn near_real(number: f64) -> (Value, Ordering) {
    let mut held = number as f32;
    if held.is_infinite() && number.is_finite() {
        held = f32::MAX.copysign(held);
    }
    let held = f64::from(held);
    // Only NaN is equal to nothing, and it is kept as it is.
    (Value::Double(held), number.partial_cmp(&held).unwrap_or(Ordering::Equal))
}

/// Spaces at the end count in VARCHAR, and not in CHAR, where all values have them.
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
        assert_eq!(found.value.clone().coerce(ty), Ok(found.value.clone()), "the column can not hold it");
        (found.value.to_string(), found.side)
    }

    fn is(value: &str, side: Ordering) -> (String, Ordering) {
        (value.into(), side)
    }

    fn decimal(text: &str) -> Value {
        Value::Decimal(text.parse().unwrap())
    }

    #[test]
    fn integers_have_fractions_and_large_numbers_beside_them() {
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
    fn decimals_keep_their_places() {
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
    fn texts_that_are_too_long_lie_behind_their_beginning() {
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
    fn what_is_not_comparable_is_refused() {
        let refuse = |searched: Value, ty| Comparand::new(searched, ty).unwrap_err().code;
        assert_eq!(refuse(Value::Text("x".into()), ColumnType::Integer), Code::WrongType);
        assert_eq!(refuse(Value::Text("soon".into()), ColumnType::Date), Code::WrongType);
        assert_eq!(refuse(Value::Integer(1), ColumnType::Text), Code::WrongType);
        assert_eq!(refuse(Value::Boolean(true), ColumnType::Real), Code::WrongType);
    }

    proptest! {
        /// The sides of two numbers to one column's values put them in their order.
        #[test]
        fn the_order_is_kept(a in -4_000i64..4_000, b in -4_000i64..4_000, shrink in 0u8..3) {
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

        /// What a column holds is found by itself.
        #[test]
        fn what_is_held_is_exact(i in any::<i64>(), d in any::<f64>(), text in ".{0,4}") {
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
