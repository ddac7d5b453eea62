//! Bytes that compare as their values do in `order`, so that an executor can sort, group and hash any type.
//!
//! No key is the start of another one of its type. So keys can follow each other, and inverting one reverses its order.

use crate::call::from_value;
use crate::errors::type_mismatch;
use crate::order::check_comparable;
use crate::{Base, Type, array};
use model::inet::Inet;
use model::interval::Interval;
use model::jsonb::Jsonb;
use model::{Result, Value};

/// The byte before each part of an array or a record, and after the last.
const END: u8 = 0;
const PRESENT: u8 = 1;
const NULL: u8 = 2;

/// Appends the key of a value that is not NULL.
///
/// Errors: those of `check_comparable`.
pub fn write(value: &Value, ty: &Type, out: &mut Vec<u8>) -> Result<()> {
    use Value as V;
    match (value, ty) {
        (V::Text(number), Type::Base(Base::NUMERIC, _)) => write_numeric(number, out),
        (V::Decimal(number), _) => write_numeric(&number.to_string(), out),
        (V::Boolean(truth), _) => out.push((*truth).into()),
        (V::Integer(it) | V::Date(it) | V::Time(it) | V::Timestamp(it) | V::TimestampTz(it), _) => {
            write_integer(*it, out)
        }
        (V::Double(float), _) => {
            // Adding 0.0 turns -0.0 into 0.0. The bits of negative floats have the reverse order.
            let bits = if float.is_nan() { i64::MAX } else { (float + 0.0).to_bits().cast_signed() };
            write_integer(if bits < 0 { bits ^ i64::MAX } else { bits }, out);
        }
        (V::Uuid(bytes), _) => out.extend(bytes),
        (V::Bytes(bytes), _) => write_bytes(bytes, out),
        (V::Text(label), Type::Enum(definition)) => write_integer(definition.position(label)? as i64, out),
        (V::Text(text), Type::Base(Base::BPCHAR, _)) => write_bytes(text.trim_end_matches(' ').as_bytes(), out),
        (V::Text(text), Type::Base(Base::JSONB, _)) => write_bytes(Jsonb::parse(text)?.sort_key().as_bytes(), out),
        (_, Type::Base(Base::INET, _)) => write_bytes(from_value::<Inet>(value)?.sort_key().as_bytes(), out),
        (_, Type::Base(Base::INTERVAL, _)) => {
            out.extend((from_value::<Interval>(value)?.length_us() ^ i128::MIN).to_be_bytes())
        }
        (V::Text(text), Type::Base(Base::JSON, _)) => write_bytes(text.as_bytes(), out),
        (V::Text(text), _) => check_comparable(ty).map(|()| write_bytes(text.as_bytes(), out))?,
        (V::Array(values), Type::Record(fields)) => {
            values.iter().zip(&**fields).try_for_each(|(value, field)| write_nullable(value, &field.ty, out))?;
        }
        (V::Array(items), Type::Array(element)) => {
            array::elements(items, ty).try_for_each(|item| write_nullable(item, element, out))?;
            let lengths = array::dimensions(items, ty);
            out.extend([END, lengths.len() as u8]);
            lengths.into_iter().for_each(|length| out.extend((length as u32).to_be_bytes()));
        }
        (V::Array(items), Type::Base(base, _)) if base.is_vector() => {
            out.extend((*base == Base::OIDVECTOR).then(|| (items.len() as u32).to_be_bytes()).into_iter().flatten());
            write(value, &Type::INT8.array(), out)?;
        }
        (V::Null | V::Array(_), _) => return Err(type_mismatch()),
    }
    Ok(())
}

fn write_nullable(value: &Value, ty: &Type, out: &mut Vec<u8>) -> Result<()> {
    write_ordered(value, ty, false, false, out)
}

/// Appends the key of any value, for one item of ORDER BY.
///
/// Errors: as `write`.
pub fn write_ordered(
    value: &Value,
    ty: &Type,
    is_descending: bool,
    are_nulls_first: bool,
    out: &mut Vec<u8>,
) -> Result<()> {
    if value.is_null() {
        out.push(if are_nulls_first { END } else { NULL });
        return Ok(());
    }
    out.push(PRESENT);
    let start = out.len();
    write(value, ty, out)?;
    invert_if(is_descending, &mut out[start..]);
    Ok(())
}

fn invert_if(is_inverted: bool, bytes: &mut [u8]) {
    bytes.iter_mut().filter(|_| is_inverted).for_each(|byte| *byte = !*byte);
}

fn write_integer(integer: i64, out: &mut Vec<u8>) {
    out.extend((integer ^ i64::MIN).to_be_bytes());
}

/// A zero is followed by 1, and the end is two zeros.
fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    for part in bytes.split_inclusive(|byte| *byte == 0) {
        out.extend(part);
        out.extend(part.ends_with(&[0]).then_some(1));
    }
    out.extend([0, 0]);
}

/// Writes the kind of a printed number, the position of its first digit, and its digits without zeros at the ends.
fn write_numeric(text: &str, out: &mut Vec<u8>) {
    let (is_negative, magnitude) = (text.starts_with('-'), text.trim_start_matches('-'));
    let digits = magnitude.trim_matches(['0', '.']);
    match text {
        "-Infinity" => return out.push(0),
        _ if digits.is_empty() => return out.push(2),
        "Infinity" => return out.push(4),
        "NaN" => return out.push(5),
        _ => out.push(if is_negative { 1 } else { 3 }),
    }
    let start = out.len();
    let point = magnitude.find('.').unwrap_or(magnitude.len());
    let first = magnitude.len() - magnitude.trim_start_matches(['0', '.']).len();
    out.extend(((point as i32 - first as i32) ^ i32::MIN).to_be_bytes());
    out.extend(digits.bytes().filter(u8::is_ascii_digit).chain([END]));
    invert_if(is_negative, &mut out[start..]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{order, text_format};
    use proptest::prelude::*;

    const NUMBER: &str = "(-?[019]{1,3}(\\.[019]{0,3})?(e-?[0-4]?[0-2])?|NaN|-?inf)";

    fn typed_texts() -> impl Strategy<Value = (Base, [String; 2])> {
        let patterns = [
            (Base::NUMERIC, NUMBER.to_owned()),
            (Base::FLOAT8, NUMBER.to_owned()),
            (Base::BYTEA, r"\\x(00|01|ff){0,3}".to_owned()),
            (Base::BPCHAR, "[a \t]{0,3}".to_owned()),
            (Base::INTERVAL, "-?[01] mon -?(0|30) days -?(0|24) hours".to_owned()),
            (Base::TEXT_ARRAY, r"\{((a|ab|NULL)(,a|,b|,NULL){0,2}|\{[ab]\}(,\{[ab]\})?)?\}".to_owned()),
        ];
        prop::sample::select(patterns.to_vec()).prop_flat_map(|(base, pattern)| {
            (Just(base), prop::array::uniform2(prop::string::string_regex(&pattern).unwrap()))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3_000))]

        #[test]
        fn keys_have_the_order_of_their_values(case in typed_texts(), is_descending: bool) {
            let ty = Type::from(case.0);
            let values = case.1.map(|text| text_format::read(&text, &ty, &Default::default()).unwrap());
            let [first, second] = values.each_ref().map(|value| {
                let mut key = Vec::new();
                write_ordered(value, &ty, is_descending, false, &mut key).unwrap();
                key
            });
            let expected = order::compare(&values[0], &values[1], &ty).unwrap();
            prop_assert_eq!(first.cmp(&second), if is_descending { expected.reverse() } else { expected });
        }
    }
}
