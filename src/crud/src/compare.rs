//! Compares stored values in the order of Tarantool's indexes: null first, then by value.

use crate::column_codec::{decimal_of, double, integer};
use model::msgpack::Reader;
use model::{ColumnType, Value};
use std::cmp::Ordering;

/// Compares two stored values of one column. Each is one MessagePack object.
pub fn compare(ty: ColumnType, a: &[u8], b: &[u8]) -> Ordering {
    use ColumnType::*;
    let is_null = |bytes: &[u8]| bytes == [0xc0];
    match (is_null(a), is_null(b)) {
        (false, false) => {}
        (a_null, b_null) => return b_null.cmp(&a_null),
    }
    match ty {
        SmallInt | Integer | BigInt | Unsigned | Date | Time | Timestamp | TimestampTz => integer(a).cmp(&integer(b)),
        Real | Double => match (double(a), double(b)) {
            (Some(a), Some(b)) => compare_doubles(a, b),
            (a, b) => a.is_some().cmp(&b.is_some()),
        },
        Decimal { .. } => decimal_of(a).cmp(&decimal_of(b)),
        Numeric { .. } => match (decimal_of(a), decimal_of(b)) {
            (None, None) => text(a).cmp(text(b)),
            (a, b) => a.is_none().cmp(&b.is_none()).then(a.cmp(&b)),
        },
        // One byte each: 0xc2 is false, 0xc3 true.
        Boolean => a.cmp(b),
        Char { .. } | Varchar { .. } | Text | Json | model::canonical_text_types!() => text(a).cmp(text(b)),
        Jsonb => compare_jsonb(text(a), text(b)),
        Interval => interval_length(a).cmp(&interval_length(b)),
        // No key or condition can contain an array, so any consistent order will do.
        Array(_) => a.cmp(b),
        Varbinary => Reader::new(a).bin().unwrap_or_default().cmp(Reader::new(b).bin().unwrap_or_default()),
        // UUIDs compare bytewise: their fields are big-endian and follow an identical two-byte header.
        Uuid => a.cmp(b),
    }
}

/// Whether no statement can tell two stored values of one column apart. Their bytes may differ: a column reads the
/// decimals 1.0 and 1.00 at its own scale. Equality is not enough: `1 mon` equals `30 days`, and JSONB 1.0 equals 1.00.
pub fn is_same_value(ty: ColumnType, a: &[u8], b: &[u8]) -> bool {
    // Both sides are normalized, so that a value is never found changed only because a statement has printed it again.
    let normal = |stored: &[u8]| Value::read_stored(&mut Reader::new(stored), ty).and_then(|it| it.coerce(ty)).ok();
    let has_equal_forms = matches!(ty, ColumnType::Interval | ColumnType::Jsonb);
    let scale = |stored: &[u8]| decimal_of(stored).filter(|_| ty == ColumnType::NUMERIC).map(|it| it.scale);
    a == b || (scale(a) == scale(b) && compare(ty, a, b).is_eq() && (!has_equal_forms || normal(a) == normal(b)))
}

/// Sorts NaN after all numbers and equal to itself. Indexes never contain NaN.
fn compare_doubles(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

/// Stored values are valid JSON. Other bytes are compared as they are, so that no input panics.
fn compare_jsonb(a: &[u8], b: &[u8]) -> Ordering {
    let by_value = || model::jsonb::compare(std::str::from_utf8(a).ok()?, std::str::from_utf8(b).ok()?).ok();
    by_value().unwrap_or_else(|| a.cmp(b))
}

fn interval_length(stored: &[u8]) -> Option<i128> {
    Reader::new(stored).str().ok()?.parse().ok().map(model::interval::Interval::length_us)
}

/// The bytes of a stored string. It was checked when it was written, so it is not validated again.
pub(crate) fn text(bytes: &[u8]) -> &[u8] {
    let head = match bytes.first() {
        Some(0xa0..=0xbf) => 1,
        Some(0xd9) => 2,
        Some(0xda) => 3,
        _ => 5,
    };
    bytes.get(head..).unwrap_or_default()
}

/// An order over stored tuples: fields to compare in turn, all ascending or all descending.
#[derive(Clone, Debug)]
pub struct TupleOrder {
    /// Fields of the stored tuple with their types, most significant first.
    pub fields: Vec<(usize, ColumnType)>,
    pub descending: bool,
}

impl TupleOrder {
    pub fn compare(&self, a: &[u8], b: &[u8]) -> Ordering {
        for &(field, ty) in &self.fields {
            let ordering = match (field_of(a, field), field_of(b, field)) {
                (Some(a), Some(b)) => compare(ty, a, b),
                (a, b) => a.is_some().cmp(&b.is_some()),
            };
            if ordering != Ordering::Equal {
                return if self.descending { ordering.reverse() } else { ordering };
            }
        }
        Ordering::Equal
    }
}

/// The bytes of a field of a stored tuple.
pub fn field_of(tuple: &[u8], field: usize) -> Option<&[u8]> {
    let mut reader = Reader::new(tuple);
    let len = reader.array_len().ok()?;
    if field >= len {
        return None;
    }
    for _ in 0..field {
        reader.skip().ok()?;
    }
    reader.raw().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column_codec::ColumnCodec;
    use crate::value_tests::{any_client_value, any_type};
    use model::Value;
    use proptest::prelude::*;

    fn stored(ty: ColumnType, value: &Value) -> Option<(Value, Vec<u8>)> {
        let (mut sent, mut out) = (Vec::new(), Vec::new());
        value.write_stored(&mut sent);
        ColumnCodec::new(ty).write(&mut Reader::new(&sent), &mut out).ok()?;
        Some((value.clone().coerce(ty).unwrap(), out))
    }

    fn by_value(a: &Value, b: &Value) -> Option<Ordering> {
        Some(match (a, b) {
            (Value::Boolean(a), Value::Boolean(b)) => a.cmp(b),
            (Value::Integer(a), Value::Integer(b)) => a.cmp(b),
            (Value::Double(a), Value::Double(b)) => a.partial_cmp(b)?,
            (Value::Decimal(a), Value::Decimal(b)) => a.cmp(b),
            (Value::Text(a), Value::Text(b)) => a.as_bytes().cmp(b.as_bytes()),
            (Value::Bytes(a), Value::Bytes(b)) => a.cmp(b),
            (Value::Uuid(a), Value::Uuid(b)) => a.cmp(b),
            _ => return None,
        })
    }

    proptest! {
        #[test]
        fn stored_order_is_the_order_of_values(ty in any_type(), a in any_client_value(), b in any_client_value()) {
            if let (Some((a, raw_a)), Some((b, raw_b))) = (stored(ty, &a), stored(ty, &b)) {
                let ordering = compare(ty, &raw_a, &raw_b);
                prop_assert_eq!(ordering, compare(ty, &raw_b, &raw_a).reverse());
                if let Some(expected) = by_value(&a, &b) {
                    prop_assert_eq!(ordering, expected);
                }
                prop_assert_eq!(compare(ty, &[0xc0], &raw_a), Ordering::Less);
            }
        }
    }

    #[test]
    fn equal_values_are_the_same_only_if_they_print_alike() {
        let is_same = |ty, a: &str, b: &str| {
            let [a, b] = [a, b].map(|text| {
                let mut out = Vec::new();
                Value::Text(text.into()).write_stored(&mut out);
                out
            });
            is_same_value(ty, &a, &b)
        };
        assert!(is_same(ColumnType::Interval, "1 month", "1 mon"));
        assert!(!is_same(ColumnType::Interval, "1 mon", "30 days"));
        assert!(is_same(ColumnType::Jsonb, "[1.0,2]", "[1.0, 2]"));
        assert!(!is_same(ColumnType::Jsonb, "[1.0]", "[1.00]"));
    }

    #[test]
    fn descending_order_reverses_all_fields() {
        let tuple = |a: u8, b: u8| vec![0x92, a, b];
        let fields = vec![(0, ColumnType::Integer), (1, ColumnType::Integer)];
        let up = TupleOrder { fields: fields.clone(), descending: false };
        let down = TupleOrder { fields, descending: true };
        assert_eq!(up.compare(&tuple(1, 2), &tuple(1, 3)), Ordering::Less);
        assert_eq!(down.compare(&tuple(1, 2), &tuple(1, 3)), Ordering::Greater);
        assert_eq!(up.compare(&tuple(2, 0), &tuple(1, 3)), Ordering::Greater);
        assert_eq!(up.compare(&tuple(1, 3), &tuple(1, 3)), Ordering::Equal);
    }
}
