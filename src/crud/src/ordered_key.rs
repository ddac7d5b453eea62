//! Keys whose bytes sort in the order of Tarantool's indexes.
//!
//! Equal values get equal bytes however they are stored, such as the decimals 1.0 and 1.00. So these keys name locks,
//! and order the rows that are kept outside box (`overlay`). No encoded value is a prefix of another, so the key of
//! some leading columns is a prefix of exactly the keys that begin with those values.

use crate::column_codec::{decimal_of, double, integer};
use crate::compare::{field_of, text};
use crate::layout::Layout;
use crate::slice::index_order;
use model::decimal::DIGITS_MAX;
use model::msgpack::{self, Reader};
use model::{ColumnType, Decimal, Error, Result, Value};

const NULL: u8 = 0;
const VALUE: u8 = 1;
/// Follows the signs of decimals, because box puts strings after all numbers.
const WIDE_NUMBER: u8 = 3;
/// Sorts after the first byte of every value, so a prefix followed by it is above all keys with that prefix.
pub const AFTER_ALL: u8 = 2;
const NIL: &[u8] = &[0xc0];

/// The stored fields that make up a key, with their types.
#[derive(Clone, Debug)]
pub struct KeyFormat(Vec<(usize, ColumnType)>);

impl KeyFormat {
    /// The format of an index's entries. Those of a secondary index end with the primary key, so they are distinct.
    ///
    /// Errors: `NoSuchIndex`.
    pub fn of_index(layout: &Layout, index: u32) -> Result<Self> {
        Ok(Self(index_order(layout, index, false)?.fields))
    }

    /// The format of the primary index: the bucket, if the table is sharded, and the primary key.
    pub fn of_primary_key(layout: &Layout) -> Self {
        let bucket = layout.is_sharded().then_some((0, ColumnType::BigInt));
        Self(bucket.into_iter().chain(Self::fields(layout, &layout.table.primary_key)).collect())
    }

    pub fn of_columns(layout: &Layout, columns: &[usize]) -> Self {
        Self(Self::fields(layout, columns).collect())
    }

    fn fields(layout: &Layout, columns: &[usize]) -> impl Iterator<Item = (usize, ColumnType)> {
        let offset = layout.table.first_column_field();
        columns.iter().map(move |column| (column + offset, layout.codecs[*column].ty))
    }

    /// Returns the key of a stored tuple. A field that the tuple lacks is NULL, as it is in box.
    pub fn encode_tuple(&self, tuple: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(32);
        self.0.iter().for_each(|(field, ty)| append(*ty, field_of(tuple, *field).unwrap_or(NIL), &mut key));
        key
    }

    pub fn has_null(&self, tuple: &[u8]) -> bool {
        self.0.iter().any(|(field, _)| field_of(tuple, *field).is_none_or(|value| value == NIL))
    }

    /// Returns the key of `parts` concatenated stored values, which may be fewer than the format has.
    ///
    /// Errors: `Argument` for broken MessagePack.
    pub fn encode_values(&self, parts: usize, values: &[u8]) -> Result<Vec<u8>> {
        let formats = self.0.get(..parts).ok_or_else(|| Error::internal("a key has more values than its index"))?;
        let (mut reader, mut key) = (Reader::new(values), Vec::with_capacity(32));
        for (_, ty) in formats {
            append(*ty, reader.raw()?, &mut key);
        }
        Ok(key)
    }

    /// Like `encode_values`, for a MessagePack array.
    pub fn encode_array(&self, array: &[u8]) -> Result<Vec<u8>> {
        let mut reader = Reader::new(array);
        let parts = reader.array_len()?;
        self.encode_values(parts, reader.rest())
    }
}

/// Appends one stored value.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn append(ty: ColumnType, value: &[u8], out: &mut Vec<u8>) {
    use ColumnType::*;
    if value == NIL {
        return out.push(NULL);
    }
    out.push(VALUE);
    match ty {
        SmallInt | Integer | BigInt | Unsigned | Date | Time | Timestamp | TimestampTz => {
            out.extend((integer(value).unwrap_or(i64::MIN).cast_unsigned() ^ 1 << 63).to_be_bytes());
        }
        Real | Double => {
            // Adding zero turns -0 into 0.
            let bits = (double(value).unwrap_or(f64::NAN) + 0.0).to_bits();
            out.extend(if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }.to_be_bytes());
        }
        Decimal { .. } => append_decimal(decimal_of(value).unwrap_or(model::Decimal::new(0, 0)), out),
        Numeric { .. } => match decimal_of(value) {
            Some(decimal) => append_decimal(decimal, out),
            None => {
                out.push(WIDE_NUMBER);
                append_bytes(text(value), out);
            }
        },
        Boolean | Uuid | Array(_) => out.extend_from_slice(value),
        // No key can contain JSON, JSONB, intervals or arrays.
        Char { .. } | Varchar { .. } | Text | Json | Jsonb | Interval | model::canonical_text_types!() => {
            append_bytes(text(value), out)
        }
        Varbinary => append_bytes(Reader::new(value).bin().unwrap_or_default(), out),
    }
}

/// Returns the values of a row's key, or of a key of a unique index, as text for operators.
pub fn describe(layout: &Layout, index: u32, mut key: &[u8]) -> String {
    let columns = crate::selection::index_columns(layout, index).unwrap_or_default();
    if index == 0 && layout.is_sharded() {
        take_value(ColumnType::BigInt, &mut key);
    }
    let values = columns.iter().map_while(|column| take_value(layout.codecs[*column].ty, &mut key));
    values.map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
}

/// Consumes one value that is not NULL.
#[deny(clippy::wildcard_enum_match_arm)]
fn take_value(ty: ColumnType, key: &mut &[u8]) -> Option<Value> {
    use ColumnType::*;
    key.split_off_first()?;
    let mut stored = Vec::new();
    match ty {
        SmallInt | Integer | BigInt | Unsigned | Date | Time | Timestamp | TimestampTz => {
            let number = u64::from_be_bytes(key.split_off(..8)?.try_into().ok()?);
            msgpack::write_int(&mut stored, (number ^ 1 << 63).cast_signed());
        }
        Real | Double => {
            let bits = u64::from_be_bytes(key.split_off(..8)?.try_into().ok()?);
            return Some(Value::Double(f64::from_bits(if bits >> 63 == 1 { bits ^ 1 << 63 } else { !bits })));
        }
        // `WIDE_NUMBER` takes the place of the byte before a string.
        Numeric { .. } if key.first() == Some(&WIDE_NUMBER) => return take_value(Text, key),
        Decimal { .. } | Numeric { .. } => return take_decimal(key).map(Value::Decimal),
        Boolean | Uuid | Array(_) => {
            let length = Reader::new(key).raw().ok()?.len();
            stored.extend_from_slice(key.split_off(..length)?);
        }
        Char { .. } | Varchar { .. } | Text | Json | Jsonb | Interval | Varbinary | model::canonical_text_types!() => {
            while let byte = *key.split_off_first()?
                && (byte != 0 || *key.split_off_first()? != 0)
            {
                stored.push(byte);
            }
            return Some(if ty == Varbinary {
                Value::Bytes(stored)
            } else {
                Value::Text(String::from_utf8(stored).ok()?)
            });
        }
    }
    Value::read_stored(&mut Reader::new(&stored), ty).ok()
}

fn take_decimal(key: &mut &[u8]) -> Option<Decimal> {
    let sign = i128::from(*key.split_off_first()?) - 1;
    if sign == 0 {
        return Some(Decimal::new(0, 0));
    }
    let bytes: Vec<u8> = key.split_off(..18)?.iter().map(|byte| if sign < 0 { !byte } else { *byte }).collect();
    let (exponent, digits) = (u16::from_be_bytes(*bytes.first_chunk()?), i128::from_be_bytes(*bytes.last_chunk()?));
    let scale = (256 + DIGITS_MAX).checked_sub(exponent.into())?;
    let excess = scale.saturating_sub(DIGITS_MAX);
    Some(Decimal::new(sign * digits / 10i128.checked_pow(excess as u32)?, (scale - excess) as u8).normalized())
}

/// Appends the sign, the position of the decimal point, and the digits padded with zeros to a fixed length.
fn append_decimal(decimal: Decimal, out: &mut Vec<u8>) {
    let magnitude = decimal.unscaled.unsigned_abs();
    out.push((1 + decimal.unscaled.signum()) as u8);
    let Some(digits) = magnitude.checked_ilog10().map(|log| log + 1) else { return };
    let start = out.len();
    out.extend(((256 + digits - u32::from(decimal.scale)) as u16).to_be_bytes());
    out.extend((magnitude * 10u128.pow((DIGITS_MAX as u32).saturating_sub(digits))).to_be_bytes());
    if decimal.unscaled < 0 {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// Appends bytes and a terminator of two zeros. A zero within them is followed by 255.
fn append_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    for (at, part) in bytes.split(|byte| *byte == 0).enumerate() {
        if at > 0 {
            out.extend([0, 255]);
        }
        out.extend_from_slice(part);
    }
    out.extend([0, 0]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column_codec::ColumnCodec;
    use crate::compare::compare;
    use crate::value_tests::{any_client_value, any_type};
    use proptest::prelude::*;

    fn stored(ty: ColumnType, value: &Value) -> Option<Vec<u8>> {
        let (mut sent, mut out) = (Vec::new(), Vec::new());
        value.write_stored(&mut sent);
        ColumnCodec::new(ty).write(&mut Reader::new(&sent), &mut out).ok().map(|_| out)
    }

    fn key(ty: ColumnType, value: &[u8]) -> Vec<u8> {
        let mut key = Vec::new();
        append(ty, value, &mut key);
        key
    }

    proptest! {
        #[test]
        fn keys_sort_as_their_values(ty in any_type(), a in any_client_value(), b in any_client_value()) {
            let is_nan = |value: &[u8]| double(value).is_some_and(f64::is_nan);
            if let (Some(a), Some(b)) = (stored(ty, &a), stored(ty, &b)) && !is_nan(&a) && !is_nan(&b) {
                let (key_a, key_b) = (key(ty, &a), key(ty, &b));
                prop_assert_eq!(key_a.cmp(&key_b), compare(ty, &a, &b));
                prop_assert!(key_a == key_b || !key_a.starts_with(&key_b));
            }
        }

        #[test]
        fn decimals_of_any_scale_sort_by_value(a in (-2000i128..2000, 0u8..4), b in (-2000i128..2000, 0u8..4)) {
            let (a, b) = (Decimal::new(a.0, a.1), Decimal::new(b.0, b.1));
            let (mut key_a, mut key_b) = (Vec::new(), Vec::new());
            append_decimal(a, &mut key_a);
            append_decimal(b, &mut key_b);
            prop_assert_eq!(key_a.cmp(&key_b), a.cmp(&b));
            prop_assert_eq!(take_decimal(&mut &key_a[..]), Some(a));
        }
    }
}
