//! Reduces the comparison of a column with a user-supplied value to a comparison of stored bytes.
//!
//! Assignment rounds, pads and truncates, but a comparison must not: `id = 1.5` matches no integer. So a value either
//! has an equal stored form, or equals no stored value, or must be compared by the engine.

use model::msgpack::{self, Reader};
use model::{ColumnType, Comparand, Value};

/// Whether a value has an exactly equal stored form in a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExactMatch {
    /// The column can hold the value exactly; its stored form was appended to the output buffer.
    Equal,
    /// The column cannot hold any value equal to the given one.
    Never,
    /// The stored bytes cannot decide the comparison, so the query engine must evaluate it.
    NeedsEngine,
}

/// Appends the stored form of the MessagePack value `raw` for a column of type `ty` when it has one that is equal.
pub fn encode_if_lossless(ty: ColumnType, raw: &[u8], out: &mut Vec<u8>) -> ExactMatch {
    use ColumnType as T;
    match (ty, raw.first()) {
        // Fast paths for the two most common cases: nothing is decoded into a `Value`.
        (T::BigInt | T::Integer, Some(0x00..=0x7f | 0xe0..=0xff)) if raw.len() == 1 => {
            out.push(raw[0]);
            ExactMatch::Equal
        }
        (T::Text, Some(0xa0..=0xbf | 0xd9..=0xdb)) => match Reader::new(raw).str() {
            Ok(text) => {
                msgpack::write_str(out, text);
                ExactMatch::Equal
            }
            Err(_) => ExactMatch::NeedsEngine,
        },
        _ => match Reader::new(raw).value() {
            Ok(value) => write_exact_value(ty, value, out),
            Err(_) => ExactMatch::NeedsEngine,
        },
    }
}

fn write_exact_value(ty: ColumnType, value: Value, out: &mut Vec<u8>) -> ExactMatch {
    if value.is_null() {
        return ExactMatch::Never;
    }
    if !is_compared_exactly(ty, &value) {
        return ExactMatch::NeedsEngine;
    }
    match Comparand::new(value, ty) {
        // Callers tell keys apart by their bytes.
        Ok(Comparand { value, .. }) if ty.has_wide_numbers() => {
            value.write_key(out);
            ExactMatch::Equal
        }
        Ok(Comparand { value, side }) if side.is_eq() => {
            value.write_stored(out);
            ExactMatch::Equal
        }
        Ok(_) => ExactMatch::Never,
        Err(_) => ExactMatch::NeedsEngine,
    }
}

/// Whether the engine compares the value with the column exactly, without a lossy conversion.
#[deny(clippy::wildcard_enum_match_arm)]
fn is_compared_exactly(ty: ColumnType, value: &Value) -> bool {
    use ColumnType as T;
    // A double cannot distinguish adjacent integers above this.
    const DOUBLE_INTEGER_MAX: i64 = 1 << 53;
    match (ty, value) {
        (T::Char { .. } | T::Json | T::Jsonb | T::Interval | T::Array(_), _)
        | (T::Varbinary | T::Decimal { .. }, Value::Text(_)) => false,
        (T::Numeric { .. }, value) => !matches!(value, Value::Double(_)),
        (T::SmallInt | T::Integer | T::BigInt | T::Unsigned, Value::Double(d)) => d.abs() <= DOUBLE_INTEGER_MAX as f64,
        (T::Decimal { .. }, Value::Double(_)) | (T::Real | T::Double, Value::Decimal(_)) => false,
        (T::Real | T::Double, Value::Integer(i)) => i.unsigned_abs() <= DOUBLE_INTEGER_MAX.unsigned_abs(),
        (T::Real | T::Double, Value::Double(d)) => d.is_finite(),
        (T::Bit { .. }, Value::Text(_)) => value.clone().coerce(ty).is_ok(),
        (T::Boolean | T::SmallInt | T::Integer | T::BigInt | T::Unsigned | T::Real | T::Double, _)
        | (T::Decimal { .. } | T::Varchar { .. } | T::Text | T::Varbinary | T::Uuid, _)
        | (T::Date | T::Time | T::Timestamp | T::TimestampTz | model::canonical_text_types!(), _) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn exact(ty: ColumnType, value: &Value) -> (ExactMatch, Option<Value>) {
        let (mut raw, mut out) = (Vec::new(), Vec::new());
        value.write_external(&mut raw);
        let exact = encode_if_lossless(ty, &raw, &mut out);
        (exact, (!out.is_empty()).then(|| Value::read_stored(&mut Reader::new(&out), ty).unwrap()))
    }

    #[test]
    fn a_comparison_never_rounds() {
        let decimal = |text: &str| Value::Decimal(text.parse().unwrap());
        let money = ColumnType::Decimal { precision: 6, scale: 2 };
        assert_eq!(exact(ColumnType::Integer, &Value::Double(1.5)).0, ExactMatch::Never);
        assert_eq!(exact(ColumnType::Integer, &Value::Double(2.0)), (ExactMatch::Equal, Some(Value::Integer(2))));
        assert_eq!(
            exact(ColumnType::BigInt, &Value::Double(1e17)).0,
            ExactMatch::NeedsEngine,
            "equal to several integers"
        );
        assert_eq!(exact(ColumnType::Integer, &Value::Integer(1 << 40)).0, ExactMatch::Never);
        assert_eq!(exact(ColumnType::Integer, &decimal("3.00")), (ExactMatch::Equal, Some(Value::Integer(3))));
        assert_eq!(exact(money, &decimal("1.005")).0, ExactMatch::Never);
        assert_eq!(exact(money, &Value::Integer(7)), (ExactMatch::Equal, Some(decimal("7.00"))));
        assert_eq!(exact(ColumnType::Varchar { length: 2 }, &Value::Text("ab ".into())).0, ExactMatch::Never);
        assert_eq!(exact(ColumnType::Text, &Value::Integer(5)).0, ExactMatch::NeedsEngine);
        assert_eq!(exact(ColumnType::Integer, &Value::Text("5".into())).0, ExactMatch::NeedsEngine);
        assert_eq!(exact(ColumnType::BigInt, &Value::Null).0, ExactMatch::Never);
        assert_eq!(
            exact(ColumnType::Date, &Value::Text("1970-01-02".into())),
            (ExactMatch::Equal, Some(Value::Date(1)))
        );
        assert_eq!(exact(ColumnType::Date, &Value::Text("soon".into())).0, ExactMatch::NeedsEngine);
        assert_eq!(exact(ColumnType::Double, &Value::Double(-0.0)), (ExactMatch::Equal, Some(Value::Double(0.0))));
    }

    proptest! {
        #[test]
        fn values_of_the_column_type_match_exactly(integer in any::<i32>(), text in ".{0,20}", double in any::<f64>()) {
            for (ty, value) in [
                (ColumnType::Integer, Value::Integer(integer.into())),
                (ColumnType::BigInt, Value::Integer(i64::from(integer) << 20)),
                (ColumnType::Text, Value::Text(text)),
                (ColumnType::Double, Value::Double(if double.is_finite() { double } else { 1.0 })),
            ] {
                prop_assert_eq!(exact(ty, &value), (ExactMatch::Equal, Some(value)));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..20)) {
            for ty in [ColumnType::Integer, ColumnType::Text, ColumnType::Uuid, ColumnType::Char { length: 3 }] {
                encode_if_lossless(ty, &bytes, &mut Vec::new());
            }
        }
    }
}
