//! Checks one MessagePack value against a column type and converts it to its stored form.
//!
//! The fast path checks a value that already has the stored form in place and copies it. The slow path decodes any
//! other value and calls `model::Value::coerce`, the only place that knows the conversions. A property test checks that
//! both paths accept and store the same values.

use crate::json;
use model::msgpack::Reader;
use model::types::{DECIMAL_PRECISION_MAX, TypeSpelling};
use model::{Code, ColumnType, Comparand, Decimal, Error, Result, Value, decimal, sqlstate, text};
use std::cmp::Ordering;

/// MessagePack of -0.0, which is stored as 0.0.
const NEGATIVE_ZERO: [u8; 9] = [0xcb, 0x80, 0, 0, 0, 0, 0, 0, 0];

/// Checks and encodes the values of one column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnCodec {
    pub ty: ColumnType,
    /// The type as it was declared, which gives the precision to which times are rounded.
    spelling: Option<TypeSpelling>,
}

impl ColumnCodec {
    pub fn new(ty: ColumnType) -> Self {
        Self { ty, spelling: None }
    }

    pub fn of(column: &model::Column) -> Self {
        Self { ty: column.ty, spelling: column.spelling }
    }

    /// Whether the encoding sent to clients differs from the stored one.
    pub fn is_converted_for_clients(self) -> bool {
        self.ty.is_temporal()
            || matches!(
                self.ty,
                ColumnType::Decimal { scale: 2.., .. } | ColumnType::Numeric { .. } | ColumnType::Array(_)
            )
    }

    /// Whether Tarantool's field type admits values that the column does not, so that a row must be checked again after
    /// Tarantool has computed it. For example, its integers go up to 2^64-1, and infinity minus infinity is NaN.
    pub fn is_stricter_than_tarantool(self) -> bool {
        use ColumnType::*;
        !matches!(self.ty, Boolean | Varbinary | Uuid)
    }

    /// Consumes one value that is not nil and appends its stored form.
    ///
    /// Errors: `WrongType`, `ValueOutOfRange`, `Argument` for broken MessagePack.
    pub fn write(self, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
        let mut ahead = *reader;
        let bytes = ahead.raw()?;
        if self.fits(bytes)? {
            out.extend_from_slice(bytes);
            *reader = ahead;
            return Ok(());
        }
        let value = model::precision::fit(self.read(reader)?.coerce(self.ty)?, self.spelling)?;
        self.check_json(&value)?;
        value.write_stored(out);
        Ok(())
    }

    /// Consumes a non-nil search value and appends the stored form of the nearest value that the column can hold.
    /// Returns how the search value compares with that one: `Equal` when it is exact.
    ///
    /// Errors: `WrongType`, `Argument` for broken MessagePack.
    pub fn write_search_value(self, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<Ordering> {
        let mut ahead = *reader;
        let bytes = ahead.raw()?;
        if self.fits(bytes)? {
            out.extend_from_slice(bytes);
            *reader = ahead;
            return Ok(Ordering::Equal);
        }
        let Comparand { value, side } = Comparand::new(self.read(reader)?, self.ty)?;
        self.check_json(&value)?;
        value.write_stored(out);
        Ok(side)
    }

    /// Consumes a value as a client sends it. A map or an array for a JSON column becomes JSON text. A string for
    /// VARBINARY is taken as raw bytes, since Lua has no other form for them. A string for a numeric or boolean column
    /// is parsed.
    ///
    /// Errors: `WrongType`, `Argument`.
    pub fn read(self, reader: &mut Reader<'_>) -> Result<Value> {
        match (self.ty, reader.peek()?) {
            (ColumnType::Json | ColumnType::Jsonb, 0x80..=0x9f | 0xdc..=0xdf) => json::text_of(reader).map(Value::Text),
            (ColumnType::Varbinary, marker) if is_text(marker) => Ok(Value::Bytes(reader.str_bytes()?.to_vec())),
            (ty, marker) if is_text(marker) && text::is_parsed_only_in_sql(ty) => text::read(reader.str()?, ty),
            (ColumnType::Array(element), 0x90..=0x9f | 0xdc | 0xdd) => match reader.array_len()? {
                count if count > model::array::ELEMENTS_MAX => Err(model::array::too_many_elements()),
                count => {
                    (0..count).map(|_| Self::new(element.into()).read(reader)).collect::<Result<_>>().map(Value::Array)
                }
            },
            _ => reader.value(),
        }
    }

    /// Checks a stored value that box computed or holds. Tarantool adds to a REAL in double precision and to a DECIMAL
    /// without rounding; in such cases this returns the corrected stored form. Returns None when the value needs no
    /// correction.
    ///
    /// Errors: as `write`.
    pub fn check_stored(self, bytes: &[u8]) -> Result<Option<Vec<u8>>> {
        if self.fits(bytes)? {
            return Ok(None);
        }
        let value = Value::read_stored(&mut Reader::new(bytes), self.ty)?;
        // Tarantool's arithmetic can move a date or a time out of the supported range.
        if !value.is_in_calendar_range() {
            return Err(Error::new(Code::ValueOutOfRange, format!("{value} does not fit {}", self.ty)));
        }
        let coerced = value.coerce(self.ty)?;
        self.check_json(&coerced)?;
        let mut stored = Vec::with_capacity(bytes.len());
        coerced.write_stored(&mut stored);
        Ok((stored != bytes).then_some(stored))
    }

    /// Whether one MessagePack object is already the stored form of a value of this column, checked without decoding.
    /// False only means that the slow path must decide.
    fn fits(self, bytes: &[u8]) -> Result<bool> {
        use ColumnType::*;
        let Some((&marker, _)) = bytes.split_first() else { return Ok(false) };
        Ok(match self.ty {
            Boolean => matches!(marker, 0xc2 | 0xc3),
            SmallInt => shortest_integer(bytes).is_some_and(|i| i16::try_from(i).is_ok()),
            Integer => shortest_integer(bytes).is_some_and(|i| i32::try_from(i).is_ok()),
            BigInt => shortest_integer(bytes).is_some(),
            Unsigned => shortest_integer(bytes).is_some_and(|i| i >= 0),
            Double => bytes != NEGATIVE_ZERO && double(bytes).is_some_and(|d| !d.is_nan()),
            Real => bytes != NEGATIVE_ZERO && double(bytes).is_some_and(|d| f64::from(d as f32) == d),
            Decimal { precision, scale } => {
                decimal_of(bytes).is_some_and(|d| d.scale == scale && d.fit(precision, scale).is_some())
            }
            Numeric { digits } => {
                digits.is_none() && decimal_of(bytes).is_some_and(|d| d.fit(DECIMAL_PRECISION_MAX, d.scale).is_some())
            }
            Text => is_text(marker) && Reader::new(bytes).str().map(|_| true)?,
            // A string has no more characters than bytes, so the byte length is a sufficient check.
            Varchar { length } => is_text(marker) && Reader::new(bytes).str()?.len() <= length as usize,
            Char { length } => is_text(marker) && is_ascii_of(Reader::new(bytes).str()?, length),
            Json | Jsonb | Date | Time | Timestamp | TimestampTz | Interval | Array(_) => false,
            model::canonical_text_types!() => false,
            Varbinary => matches!(marker, 0xc4..=0xc6),
            Uuid => marker == 0xd8 && bytes.get(1) == Some(&(model::value::UUID_EXT_TYPE as u8)),
        })
    }

    fn check_json(self, value: &Value) -> Result<()> {
        let (ColumnType::Json, Value::Text(text)) = (self.ty, value) else { return Ok(()) };
        match serde_json::from_str::<serde::de::IgnoredAny>(text) {
            Ok(_) => Ok(()),
            Err(error) => Err(Error::new(Code::WrongType, format!("the text is not JSON: {error}"))
                .with_sqlstate(sqlstate::INVALID_TEXT_REPRESENTATION)),
        }
    }
}

fn is_text(marker: u8) -> bool {
    matches!(marker, 0xa0..=0xbf | 0xd9..=0xdb)
}

fn is_ascii_of(text: &str, length: u32) -> bool {
    text.len() == length as usize && text.is_ascii()
}

/// Decodes one object as a signed 64-bit integer, if it is one.
pub(crate) fn integer(bytes: &[u8]) -> Option<i64> {
    Some(match *bytes {
        [marker @ 0x00..=0x7f] => i64::from(marker),
        [marker @ 0xe0..=0xff] => i64::from(marker as i8),
        [0xcc, a] => i64::from(a),
        [0xcd, a, b] => i64::from(u16::from_be_bytes([a, b])),
        [0xce, a, b, c, d] => i64::from(u32::from_be_bytes([a, b, c, d])),
        [0xcf, ref rest @ ..] => i64::try_from(u64::from_be_bytes(rest.try_into().ok()?)).ok()?,
        [0xd0, a] => i64::from(a as i8),
        [0xd1, a, b] => i64::from(i16::from_be_bytes([a, b])),
        [0xd2, a, b, c, d] => i64::from(i32::from_be_bytes([a, b, c, d])),
        [0xd3, ref rest @ ..] => i64::from_be_bytes(rest.try_into().ok()?),
        _ => return None,
    })
}

/// Decodes an integer only if it has the shortest encoding. Tarantool compares keys by their bytes, so only that form
/// is stored.
fn shortest_integer(bytes: &[u8]) -> Option<i64> {
    let value = integer(bytes)?;
    let len = match value {
        -0x20..=0x7f => 1,
        -0x80..=0xff => 2,
        -0x8000..=0xffff => 3,
        -0x8000_0000..=0xffff_ffff => 5,
        _ => 9,
    };
    // Non-negative integers must be encoded as unsigned.
    let is_signed = matches!(bytes[0], 0xd0..=0xd3);
    (bytes.len() == len && is_signed == (value < -0x20)).then_some(value)
}

pub(crate) fn double(bytes: &[u8]) -> Option<f64> {
    let (0xcb, rest) = bytes.split_first().map(|(marker, rest)| (*marker, rest))? else { return None };
    rest.try_into().ok().map(f64::from_be_bytes)
}

/// Decodes one object as a decimal, if it is one.
pub(crate) fn decimal_of(bytes: &[u8]) -> Option<Decimal> {
    const EXT: u8 = decimal::EXT_TYPE as u8;
    let payload = match *bytes {
        [0xd4..=0xd8, EXT, ref payload @ ..] | [0xc7, _, EXT, ref payload @ ..] => payload,
        _ => return None,
    };
    Decimal::read_payload(payload).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value_tests::{any_client_value, any_type};
    use proptest::prelude::*;

    fn write(ty: ColumnType, sent: &[u8]) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        let mut reader = Reader::new(sent);
        ColumnCodec::new(ty).write(&mut reader, &mut out)?;
        assert!(reader.is_empty());
        Ok(out)
    }

    proptest! {
        #[test]
        fn fast_and_slow_paths_agree(ty in any_type(), value in any_client_value()) {
            let mut sent = Vec::new();
            value.write_stored(&mut sent);
            let ours = write(ty, &sent).map_err(|e| e.code);
            let mut slow_path = Vec::new();
            let value = match value {
                Value::Text(text) if ty == ColumnType::Varbinary => Value::Bytes(text.into_bytes()),
                value => value,
            };
            let kept = match value {
                Value::Text(written) if text::is_parsed_only_in_sql(ty) => text::read(&written, ty),
                value => value.coerce(ty),
            };
            let coerced = kept.and_then(|v| ColumnCodec::new(ty).check_json(&v).map(|()| v));
            match coerced {
                Ok(kept) => {
                    kept.write_stored(&mut slow_path);
                    let back = Value::read_stored(&mut Reader::new(&ours.clone().unwrap()), ty).unwrap();
                    prop_assert_eq!(&back, &kept);
                    prop_assert_eq!(ColumnCodec::new(ty).check_stored(&ours.unwrap()), Ok(None));
                    prop_assert_eq!(ColumnCodec::new(ty).check_stored(&slow_path), Ok(None));
                }
                Err(error) => prop_assert_eq!(ours, Err(error.code)),
            }
        }

        #[test]
        fn any_bytes_are_written_or_refused(ty in any_type(), bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let mut out = Vec::new();
            let _ = ColumnCodec::new(ty).write(&mut Reader::new(&bytes), &mut out);
            let _ = ColumnCodec::new(ty).check_stored(&bytes);
        }
    }

    #[test]
    fn integers_are_stored_in_their_shortest_encoding() {
        let forms = |i: i64| {
            let bytes = i.to_be_bytes();
            let signed = [(0xd0, 7), (0xd1, 6), (0xd2, 4), (0xd3, 0)];
            let unsigned = [(0xcc, 7), (0xcd, 6), (0xce, 4), (0xcf, 0)];
            let form = move |(marker, from): (u8, usize)| [&[marker], &bytes[from..]].concat();
            signed.into_iter().chain(unsigned).map(form).filter(move |form| integer(form) == Some(i))
        };
        let edges = [0, 1, 127, 128, 255, 256, 65_535, 65_536, u32::MAX as i64, u32::MAX as i64 + 1, i64::MAX];
        let negative = [-1, -32, -33, -128, -129, -32_768, -32_769, i32::MIN as i64, i32::MIN as i64 - 1, i64::MIN];
        for value in edges.into_iter().chain(negative) {
            let mut shortest = Vec::new();
            model::msgpack::write_int(&mut shortest, value);
            assert!(ColumnCodec::new(ColumnType::BigInt).fits(&shortest).unwrap(), "{value}");
            for form in forms(value) {
                assert_eq!(write(ColumnType::BigInt, &form).unwrap(), shortest, "{value} as {form:x?}");
            }
        }
    }

    #[test]
    fn strings_are_utf8() {
        let error = write(ColumnType::Text, &[0xa2, 0xff, 0xfe]).unwrap_err();
        assert_eq!(error.code, Code::Argument);
    }

    #[test]
    fn values_computed_by_tarantool_are_checked_against_the_column_type() {
        let stored = |value: Value| {
            let mut out = Vec::new();
            value.write_stored(&mut out);
            out
        };
        let check = |ty, value: Value| ColumnCodec::new(ty).check_stored(&stored(value)).map_err(|e| e.code);
        let decimal = |text: &str| Value::Decimal(text.parse().unwrap());
        assert_eq!(check(ColumnType::SmallInt, Value::Integer(32_767)), Ok(None));
        assert_eq!(check(ColumnType::SmallInt, Value::Integer(32_768)), Err(Code::ValueOutOfRange));
        assert_eq!(check(ColumnType::Time, Value::Integer(-1)), Err(Code::ValueOutOfRange));
        assert_eq!(check(ColumnType::Date, Value::Integer(4_000_000)), Err(Code::ValueOutOfRange));
        let beyond = [0xcf, 0x80, 0, 0, 0, 0, 0, 0, 0];
        for ty in [ColumnType::BigInt, ColumnType::Unsigned] {
            assert!(ColumnCodec::new(ty).is_stricter_than_tarantool());
            assert_eq!(ColumnCodec::new(ty).check_stored(&beyond).map_err(|e| e.code), Err(Code::ValueOutOfRange));
        }
        let money = ColumnType::Decimal { precision: 4, scale: 2 };
        assert_eq!(check(money, decimal("4.605")), Ok(Some(stored(decimal("4.61")))));
        assert_eq!(check(money, decimal("99.995")), Err(Code::ValueOutOfRange));
        assert_eq!(check(ColumnType::Real, Value::Double(16_777_217.0)), Ok(Some(stored(Value::Double(16_777_216.0)))));
        assert_eq!(check(ColumnType::Real, Value::Double(1e300)), Err(Code::ValueOutOfRange));
        assert_eq!(check(ColumnType::Real, Value::Double(f64::NAN)), Ok(None));
    }

    #[test]
    fn negative_zero_and_nan_are_normalized() {
        let nan = |number: f64| [&[0xcb][..], &number.to_be_bytes()].concat();
        let zero = [0xcb, 0, 0, 0, 0, 0, 0, 0, 0];
        for ty in [ColumnType::Real, ColumnType::Double] {
            assert_eq!(write(ty, &NEGATIVE_ZERO).unwrap(), zero);
            assert_eq!(write(ty, &nan(-f64::NAN)).unwrap(), nan(f64::NAN));
            assert_eq!(ColumnCodec::new(ty).check_stored(&nan(-f64::NAN)), Ok(Some(nan(f64::NAN))));
            let mut searched = Vec::new();
            let side =
                ColumnCodec::new(ty).write_search_value(&mut Reader::new(&NEGATIVE_ZERO), &mut searched).unwrap();
            assert_eq!((searched.as_slice(), side), (&zero[..], Ordering::Equal));
        }
    }
}
