//! The stored sort keys of JSONB, intervals and arrays, by which an [index](crate::index) compares such values.
//!
//! Equal values of these types may be stored differently, as `[1]` and `[1.0]` are, and Tarantool cannot index an
//! array. So the index is on a key column with bytes that are equal exactly for equal values. The bytes are in users'
//! rows, and must never change. They have the order of the values, except that labels and addresses are ordered as
//! strings: ADD VALUE would shift the positions of labels.

use crate::error::Result;
use crate::interval::Interval;
use crate::jsonb::Jsonb;
use crate::program::{CompiledExpression, Step};
use crate::table::Column;
use crate::types::ColumnType;
use crate::value::Value;

/// The byte after the last element of an array, and those before an element.
const END: u8 = 0;
const PRESENT: u8 = 1;
const NULL: u8 = 2;

impl ColumnType {
    /// Whether a B-tree compares values of this type by their sort keys. JSON has no equality, and so no key.
    pub fn needs_index_key(self) -> bool {
        matches!(self, Self::Jsonb | Self::Interval | Self::Array(_)) && self.scalar() != Self::Json
    }
}

impl Column {
    /// The type of the values whose sort keys this key column stores, with TEXT for an enum. None for other columns.
    pub fn keyed_type(&self) -> Option<ColumnType> {
        let steps = &self.expression.as_ref()?.steps;
        steps.iter().find_map(|step| if let Step::IndexKey(ty) = step { Some(*ty) } else { None })
    }

    /// The position of the column whose sort keys this key column stores. None if they are those of an expression.
    pub fn keyed_column(&self) -> Option<usize> {
        self.expression.as_ref()?.steps.windows(2).find_map(|pair| match pair {
            [Step::Column(at), Step::IndexKey(_)] => Some(*at),
            _ => None,
        })
    }

    /// The expression of the values whose sort keys this key column stores.
    pub fn keyed_value(&self) -> Option<CompiledExpression> {
        let mut program = self.keyed_type().and(self.expression.as_deref())?.clone();
        program.steps.retain(|step| !matches!(step, Step::IndexKey(_)));
        Some(program)
    }
}

/// Returns the sort key of a value, in the form that a column of type `ty` has.
///
/// Errors: `WrongType` for a string that is not a value of the type.
pub fn encode(value: &Value, ty: ColumnType) -> Result<Vec<u8>> {
    let mut key = Vec::new();
    write(value, ty.scalar(), &mut key).map(|()| key)
}

/// No key is the start of another one, so those of elements can follow each other.
#[deny(clippy::wildcard_enum_match_arm)]
fn write(value: &Value, ty: ColumnType, key: &mut Vec<u8>) -> Result<()> {
    use Value as V;
    match value {
        V::Null => key.push(NULL),
        V::Array(items) => {
            for item in items {
                key.extend((!item.is_null()).then_some(PRESENT));
                write(item, ty, key)?;
            }
            key.push(END);
        }
        V::Text(text) if ty == ColumnType::Jsonb => write_bytes(Jsonb::parse(text)?.sort_key().as_bytes(), key),
        V::Text(text) if ty == ColumnType::Interval => {
            key.extend((text.parse::<Interval>()?.length_us() ^ i128::MIN).to_be_bytes());
        }
        V::Text(text) if ty.has_wide_numbers() => key.extend(wide_number_key(text).into_bytes()),
        // An array has CHAR(n) without padding, and UUIDs as strings in one spelling.
        V::Text(text) => write_bytes(text.as_bytes(), key),
        V::Uuid(_) => write_bytes(value.to_string().as_bytes(), key),
        V::Bytes(bytes) => write_bytes(bytes, key),
        V::Boolean(truth) => key.push((*truth).into()),
        V::Integer(it) | V::Date(it) | V::Time(it) | V::Timestamp(it) | V::TimestampTz(it) => write_integer(*it, key),
        // The key of a JSON number does not depend on its scale, and has no limit on its digits.
        V::Decimal(number) => key.extend(Jsonb::Number(number.to_string().into()).sort_key().into_bytes()),
        V::Double(number) => {
            // All NaNs are equal, and adding 0.0 turns -0.0 into 0.0. The bits of negative numbers descend.
            let bits = if number.is_nan() { i64::MAX } else { (number + 0.0).to_bits().cast_signed() };
            write_integer(if bits < 0 { bits ^ i64::MAX } else { bits }, key);
        }
    }
    Ok(())
}

/// The keys of JSON numbers begin with `c` or `d`.
fn wide_number_key(text: &str) -> String {
    match text {
        "-Infinity" => "b".into(),
        "Infinity" => "e".into(),
        "NaN" => "f".into(),
        finite => Jsonb::Number(finite.into()).sort_key(),
    }
}

fn write_integer(integer: i64, key: &mut Vec<u8>) {
    key.extend((integer ^ i64::MIN).to_be_bytes());
}

/// Two zeros end the bytes, so a zero among them is followed by 1.
fn write_bytes(bytes: &[u8], key: &mut Vec<u8>) {
    for byte in bytes {
        key.push(*byte);
        key.extend((*byte == 0).then_some(1));
    }
    key.extend([0, 0]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ColumnType as T;

    const NUMERIC: T = T::Decimal { precision: 38, scale: 10 };

    fn key(text: &str, ty: T) -> Vec<u8> {
        encode(&Value::Text(text.into()).coerce(ty).unwrap(), ty).unwrap()
    }

    /// Rows have these bytes. If a change of `Jsonb::sort_key` fails this test, this module must keep the old form.
    #[test]
    fn stored_keys_never_change() {
        let uuid = "{64D22E4DAC924A23899AE59F34AF5479}";
        let cases: [(&str, T, &[u8]); 19] = [
            ("[]", T::Jsonb, b"\0\0"),
            ("[null, true, false, []]", T::Jsonb, b"g0000000004afeg0000000000\0\0"),
            ("[0.0, 12.50, -0.5]", T::Jsonb, b"g0000000003d0000010.d000002125.c99999894:\0\0"),
            (r#"{"aa": "x", "b": {}}"#, T::Jsonb, b"h0000000002b\0\x01h0000000000aa\0\x01bx\0\x01\0\0"),
            ("1 mon -29 days", T::Interval, b"\x80\0\0\0\0\0\0\0\0\0\0\x14\x1d\xd7\x60\0"),
            ("{}", T::Text.array(), b"\0"),
            ("{a,NULL,\"\"}", T::Text.array(), b"\x01a\0\0\x02\x01\0\0\0"),
            ("{\"a \"}", T::Char { length: 3 }.array(), b"\x01a\0\0\0"),
            ("{t,f}", T::Boolean.array(), b"\x01\x01\x01\0\0"),
            ("{-1,2}", T::SmallInt.array(), b"\x01\x7f\xff\xff\xff\xff\xff\xff\xff\x01\x80\0\0\0\0\0\0\x02\0"),
            ("{1.50,0,-20}", NUMERIC.array(), b"\x01d00000115.\x01d0000010.\x01c99999779:\0"),
            ("{1,-2}", T::Real.array(), b"\x01\xbf\xf0\0\0\0\0\0\0\x01\x3f\xff\xff\xff\xff\xff\xff\xff\0"),
            ("{NaN}", T::Double.array(), b"\x01\xff\xff\xff\xff\xff\xff\xff\xff\0"),
            ("{1970-01-02}", T::Date.array(), b"\x01\x80\0\0\0\0\0\0\x01\0"),
            ("{\"1970-01-01 00:00:00.000002\"}", T::Timestamp.array(), b"\x01\x80\0\0\0\0\0\0\x02\0"),
            (r#"{"\\x00ff"}"#, T::Varbinary.array(), b"\x01\0\x01\xff\0\0\0"),
            (uuid, T::Uuid.array(), b"\x0164d22e4d-ac92-4a23-899a-e59f34af5479\0\0\0"),
            ("{10.0.0.1/32}", T::Inet.array(), b"\x0110.0.0.1\0\0\0"),
            ("{\"[]\",1}", T::Jsonb.array(), b"\x01\0\0\x01d0000011.\0\0\0"),
        ];
        for (text, ty, stored) in cases {
            assert_eq!(key(text, ty), stored, "{text} of type {ty}");
        }
    }

    #[test]
    fn equal_values_have_one_key() {
        assert_eq!(key(r#"{"a": [1, 2], "b": -0.0}"#, T::Jsonb), key(r#"{"b": 0, "a": [1, 2.0]}"#, T::Jsonb));
        assert_eq!(key("{1 day,1 mon}", T::Interval.array()), key("{24 hours,30 days}", T::Interval.array()));
        assert_eq!(key("{1.5}", NUMERIC.array()), key("{1.5}", T::Decimal { precision: 3, scale: 1 }.array()));
        let floats = |items: [f64; 2]| encode(&Value::Array(items.map(Value::Double).into()), T::Double.array());
        assert_eq!(floats([0.0, f64::NAN]), floats([-0.0, -f64::NAN]));
    }

    #[test]
    fn keys_have_the_order_of_their_values() {
        let cases: [(T, &[&str]); 5] = [
            (T::Jsonb, &["[]", "null", "\"a\"", "-10", "2", "10", "true", "[9]", "[1, 2]", "{}"]),
            (T::Interval, &["-1 day", "0 hours", "23 hours", "1 day", "1 year"]),
            (T::Text.array(), &["{}", "{\"\"}", "{a}", "{a,b}", "{a,NULL}", "{ab}", "{NULL}"]),
            (NUMERIC.array(), &["{-10}", "{-0.5}", "{0}", "{0,1}", "{0.5}", "{10}"]),
            (T::Double.array(), &["{-Infinity}", "{-1}", "{0}", "{Infinity}", "{NaN}", "{NULL}"]),
        ];
        for (ty, ascending) in cases {
            assert!(ascending.windows(2).all(|pair| key(pair[0], ty) < key(pair[1], ty)), "{ty}");
        }
    }
}
