//! Converts the rows, objects and keys that users send into the tuples and keys that box stores.
//!
//! Tuples and keys of a sharded table begin with the bucket id, which is computed from the values after it. Space for
//! it is reserved and filled in at the end, so that a row is traversed once. Like every integer it is stored in the
//! shortest encoding: Tarantool compares keys by their bytes, so another encoding would be a different key.

use crate::column_codec::double;
use crate::compare::compare;
use crate::layout::Layout;
use model::msgpack::{self, Reader};
use model::{BucketId, Code, Error, Result, TierBuckets, Tiering, Value};
use std::cmp::Ordering;
use std::sync::atomic::{self, AtomicBool};

/// Writes rows and keys of one table. `bucket_count` is the tier's; 0 for a global table.
#[derive(Clone, Copy, Debug)]
pub struct RowWriter<'a> {
    pub layout: &'a Layout,
    pub bucket_count: u32,
}

impl<'a> RowWriter<'a> {
    pub fn new(layout: &'a Layout, bucket_count: u32) -> Self {
        Self { layout, bucket_count }
    }

    /// Consumes an array of column values and appends the tuple. Columns at the end that are nullable or have a
    /// default may be missing.
    ///
    /// Returns the bucket, 0 for a global table. On an error `out` holds garbage after its old end. Errors: `Argument`
    /// for a non-array or a wrong length, `NullViolation`, `WrongType`, `ValueOutOfRange`.
    pub fn row(&self, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<BucketId> {
        let given = reader.array_len().map_err(|_| self.not_an_array("row"))?;
        let columns = &self.layout.table.columns;
        if given > self.layout.visible.len() {
            return Err(self.wrong_width(given));
        }
        if !self.layout.table.rewrites.order.is_empty() {
            let mut by_position = vec![None; columns.len()];
            for position in &self.layout.visible[..given] {
                by_position[*position] = Some(reader.raw()?);
            }
            return self.row_by_position(&by_position, out);
        }
        let start = self.begin(self.layout.width(), out);
        let mut left = given;
        for (position, column) in columns.iter().enumerate() {
            if left > 0 && !column.hidden {
                left -= 1;
                self.column(position, reader, out)?;
                continue;
            }
            match &column.default {
                Some(default) => default.write_stored(out),
                None if column.generated.is_some() => return Err(self.computed_default_error(position)),
                None if column.accepts_null() => msgpack::write_nil(out),
                None => {
                    return Err(self.wrong_width(given).with_hint(format!(
                        "column {} is \"{}\"",
                        position + 1,
                        column.name
                    )));
                }
            }
        }
        self.finish_row(start, out)
    }

    /// Consumes a map of column names to values and appends the tuple. Names left out take the column's default, or
    /// null.
    ///
    /// Errors: as `row`, and `NoSuchColumn` with the nearest name.
    pub fn write_tuple_from_map(&self, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<BucketId> {
        let columns = &self.layout.table.columns;
        let count = reader.map_len().map_err(|_| {
            Error::new(
                Code::Argument,
                format!("an object of table \"{}\" must be a map of names to values", self.layout.table.name),
            )
        })?;
        let mut given: Vec<Option<&[u8]>> = vec![None; columns.len()];
        for _ in 0..count {
            let name =
                reader.str().map_err(|_| Error::new(Code::Argument, "the names in an object must be strings"))?;
            let position = self.layout.require_column(name)?;
            if given[position].replace(reader.raw()?).is_some() {
                return Err(Error::new(Code::Argument, format!("column \"{name}\" is given twice")));
            }
        }
        self.row_by_position(&given, out)
    }

    /// Appends a tuple from raw values that are indexed by column position.
    fn row_by_position(&self, given: &[Option<&[u8]>], out: &mut Vec<u8>) -> Result<BucketId> {
        let columns = &self.layout.table.columns;
        let start = self.begin(columns.len(), out);
        for (position, column) in columns.iter().enumerate() {
            match (given[position], &column.default) {
                (Some(bytes), _) => self.column(position, &mut Reader::new(bytes), out)?,
                (None, Some(default)) => default.write_stored(out),
                (None, None) if column.generated.is_some() => return Err(self.computed_default_error(position)),
                (None, None) if column.accepts_null() => msgpack::write_nil(out),
                (None, None) => return Err(self.null_violation(position)),
            }
        }
        self.finish_row(start, out)
    }

    /// Consumes a primary key to look up (an array, or a plain value for a one-column key) and appends the key of the
    /// primary index. Returns its bucket; None when no row can have this key, such as 4.6 in an integer column.
    ///
    /// Errors: `Argument` for a wrong length, `NullViolation`, `WrongType`.
    pub fn key(&self, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<Option<BucketId>> {
        let primary_key = &self.layout.table.primary_key;
        let is_array = matches!(reader.peek()?, 0x90..=0x9f | 0xdc | 0xdd);
        let given = if is_array { reader.array_len()? } else { 1 };
        if given != primary_key.len() {
            return Err(self.wrong_key_width(given));
        }
        let start = self.begin(given, out);
        let mut is_exact = true;
        for &position in primary_key {
            if reader.take_nil() {
                return Err(self.null_violation(position));
            }
            is_exact &= write_search_value(self.layout, position, reader, out)?.is_eq();
        }
        if is_exact { self.finish(start, &self.layout.sharding_in_key, out).map(Some) } else { Ok(None) }
    }

    /// Appends the tuple of a complete row of values that are already coerced, as the `sql` crate hands them over.
    ///
    /// Errors: `Argument` for a wrong length, `NullViolation`.
    pub fn row_of_values(&self, row: &[Value], out: &mut Vec<u8>) -> Result<BucketId> {
        if row.len() != self.layout.width() {
            return Err(self.wrong_width(row.len()));
        }
        let start = self.begin(row.len(), out);
        for (position, value) in row.iter().enumerate() {
            self.check(position, value)?;
            value.write_stored(out);
        }
        self.finish(start, &self.layout.sharding, out)
    }

    /// Checks the constraints on a value that go beyond the column's type.
    ///
    /// Errors: `NullViolation` for null in a NOT NULL column, `ValueOutOfRange` for NaN in an indexed column,
    /// `Argument` for a column that does not exist.
    pub fn check(&self, position: usize, value: &Value) -> Result<()> {
        match (self.layout.table.columns.get(position), value) {
            (None, _) => Err(self.wrong_width(position + 1)),
            (Some(column), Value::Null) if !column.accepts_null() => Err(self.null_violation(position)),
            (Some(_), Value::Double(number)) if number.is_nan() && self.layout.is_indexed(position) => {
                Err(nan_in_index(self.layout, position))
            }
            (Some(_), value) => check_infinity(value).map_err(|error| with_column_name(self.layout, position, error)),
        }
    }

    /// Appends the primary index's key of values that are already coerced.
    ///
    /// Errors: as `row_of_values`.
    pub fn key_of_values(&self, key: &[Value], out: &mut Vec<u8>) -> Result<BucketId> {
        let primary_key = &self.layout.table.primary_key;
        if key.len() != primary_key.len() {
            return Err(self.wrong_key_width(key.len()));
        }
        let start = self.begin(key.len(), out);
        for (value, &position) in key.iter().zip(primary_key) {
            if value.is_null() {
                return Err(self.null_violation(position));
            }
            value.write_stored(out);
        }
        self.finish(start, &self.layout.sharding_in_key, out)
    }

    /// Consumes a value of one column and appends its stored form.
    fn column(&self, position: usize, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
        if reader.take_nil() {
            if !self.layout.table.columns[position].accepts_null() {
                return Err(self.null_violation(position));
            }
            msgpack::write_nil(out);
            return Ok(());
        }
        write_column(self.layout, position, reader, out)
    }

    /// Writes the array header and a bucket placeholder for a tuple or key of `len` columns; returns its start offset.
    fn begin(&self, len: usize, out: &mut Vec<u8>) -> usize {
        let start = out.len();
        if !self.layout.is_sharded() {
            msgpack::write_array_len(out, len);
            return start;
        }
        msgpack::write_array_len(out, len + 1);
        out.extend_from_slice(if self.has_wide_bucket_ids() { &[0xce, 0, 0, 0, 0] } else { &[0xcd, 0, 0] });
        start
    }

    /// Completes a user's row. It is also the result of the call, so it needs the values of its generated columns.
    #[inline]
    fn finish_row(&self, start: usize, out: &mut Vec<u8>) -> Result<BucketId> {
        if self.layout.has_generated_columns {
            self.generate_columns(start, out)?;
        }
        self.finish(start, &self.layout.sharding, out)
    }

    /// A generated column may have its right value already, so that a row that was read can be written again.
    fn generate_columns(&self, start: usize, out: &mut Vec<u8>) -> Result<()> {
        let (layout, given) = (self.layout, out.split_off(start));
        let completed = layout.prepare_tuple(&given)?;
        for (at, _) in layout.table.generated_columns() {
            let values = layout.column(&given, at).filter(|value| *value != [0xc0]).zip(layout.column(&completed, at));
            if values.is_some_and(|(given, computed)| {
                given != computed && compare(layout.codecs[at].ty, given, computed).is_ne()
            }) {
                return Err(layout.table.generated_column_error(at).with_hint("leave it out, or give null"));
            }
        }
        out.extend_from_slice(&completed);
        Ok(())
    }

    /// Fills in the bucket of the tuple or key that starts at `start`, whose sharding columns are at `positions`.
    fn finish(&self, start: usize, positions: &[usize], out: &mut Vec<u8>) -> Result<BucketId> {
        if !self.layout.is_sharded() {
            return Ok(0);
        }
        let mut columns = Reader::new(&out[start..]);
        columns.array_len()?;
        columns.skip()?;
        let bucket = self.bucket_of_parts(crate::rebucket::sharding_key_reader(columns, positions))?;
        let end = out.len() - columns.rest().len();
        let reserved = if self.has_wide_bucket_ids() { 5 } else { 3 };
        let bytes = bucket.to_be_bytes();
        let (marker, digits) = match bucket {
            0..=0x7f => (bytes[3], &bytes[4..]),
            0x80..=0xff => (0xcc, &bytes[3..]),
            0x100..=0xffff => (0xcd, &bytes[2..]),
            _ => (0xce, &bytes[..]),
        };
        let unused = reserved - 1 - digits.len();
        out[end - digits.len()..end].copy_from_slice(digits);
        out[end - digits.len() - 1] = marker;
        if unused > 0 {
            out.drain(end - reserved..end - reserved + unused);
        }
        Ok(bucket)
    }

    /// The bucket of a sharding key; `part` finds each of its stored values.
    ///
    /// Errors: `Argument` for broken bytes.
    #[inline]
    pub fn bucket_of_parts<'v>(&self, part: impl Fn(usize) -> Result<Reader<'v>>) -> Result<BucketId> {
        let hash = self.layout.hash_sharding_key(&part)?;
        match &self.layout.table.location.present {
            None => Ok(sharding::bucket_of(hash, self.bucket_count)),
            Some(tiering) => Ok(sharding::bucket_in(self.layout.tier_of_sharding_key(tiering, part)?, hash)),
        }
    }

    fn has_wide_bucket_ids(&self) -> bool {
        self.bucket_count.max(self.layout.bucket_last) > u32::from(u16::MAX)
    }

    fn not_an_array(&self, what: &str) -> Error {
        Error::new(
            Code::Argument,
            format!("a {what} of table \"{}\" must be an array of values", self.layout.table.name),
        )
    }

    fn wrong_width(&self, given: usize) -> Error {
        let table = &self.layout.table;
        Error::new(
            Code::Argument,
            format!("table \"{}\" has {} columns, the row has {given} values", table.name, self.layout.visible.len()),
        )
    }

    fn wrong_key_width(&self, given: usize) -> Error {
        let table = &self.layout.table;
        let names: Vec<&str> = table.primary_key.iter().map(|p| table.columns[*p].name.as_str()).collect();
        let message = format!(
            "the primary key of table \"{}\" has {} columns, the key has {given} values",
            table.name,
            names.len()
        );
        Error::new(Code::Argument, message).with_hint(format!("a key is {{{}}}", names.join(", ")))
    }

    fn null_violation(&self, position: usize) -> Error {
        null_violation(self.layout, position)
    }

    /// Returns the error for a row that omits a column with a computed default, which only SQL can evaluate.
    fn computed_default_error(&self, position: usize) -> Error {
        let table = &self.layout.table;
        let column = &table.columns[position];
        if column.hidden {
            let message = format!("table \"{}\" has no declared primary key", table.name);
            return Error::new(Code::Unsupported, message).with_hint("insert into it with SQL");
        }
        let message =
            format!("the default of column \"{}\" of table \"{}\" is computed only by SQL", column.name, table.name);
        Error::new(Code::Unsupported, message).with_hint("give a value, or insert with SQL")
    }
}

/// Consumes a value that is not nil and appends the stored form; an error names the column.
pub(crate) fn write_column(layout: &Layout, position: usize, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
    let start = out.len();
    layout.codecs[position].write(reader, out).map_err(|error| with_column_name(layout, position, error))?;
    let ty = layout.codecs[position].ty;
    if ty.scalar().is_temporal() && !ARE_INFINITIES_STORABLE.load(atomic::Ordering::Relaxed) {
        check_infinity(&Value::read_stored(&mut Reader::new(&out[start..]), ty)?)
            .map_err(|error| with_column_name(layout, position, error))?;
    }
    check_nan(layout, position, &out[start..])
}

static ARE_INFINITIES_STORABLE: AtomicBool = AtomicBool::new(false);

/// Lets this process write infinite dates and timestamps, once all instances can read them.
pub fn enable_infinities() {
    ARE_INFINITIES_STORABLE.store(true, atomic::Ordering::Relaxed);
}

#[inline]
fn check_infinity(value: &Value) -> Result<()> {
    if ARE_INFINITIES_STORABLE.load(atomic::Ordering::Relaxed) || !value.has_infinite_time() {
        return Ok(());
    }
    let error = Error::new(Code::Unsupported, "an infinite date or timestamp needs cluster format 23");
    Err(error.with_hint("upgrade all instances"))
}

/// Errors: `ValueOutOfRange` when this is NaN in its stored form, and an index has the column.
pub(crate) fn check_nan(layout: &Layout, position: usize, stored: &[u8]) -> Result<()> {
    if is_nan(stored) && layout.is_indexed(position) { Err(nan_in_index(layout, position)) } else { Ok(()) }
}

fn is_nan(stored: &[u8]) -> bool {
    double(stored).is_some_and(f64::is_nan)
}

/// Returns the error for NaN in an indexed column. Tarantool treats NaN as equal to every number, which would break
/// lookups.
fn nan_in_index(layout: &Layout, position: usize) -> Error {
    let message = format!("column \"{}\": NaN is not allowed in an index", layout.table.columns[position].label());
    Error::new(Code::ValueOutOfRange, message)
}

/// Consumes a non-nil search value for a column; see `ColumnCodec::write_search_value`.
pub(crate) fn write_search_value(
    layout: &Layout,
    position: usize,
    reader: &mut Reader<'_>,
    out: &mut Vec<u8>,
) -> Result<Ordering> {
    let start = out.len();
    let side = layout.codecs[position]
        .write_search_value(reader, out)
        .map_err(|error| with_column_name(layout, position, error))?;
    if is_nan(&out[start..]) && layout.is_indexed(position) {
        // Search for a position just above infinity: NaN sorts above all values, and no indexed row contains it.
        out.truncate(start);
        Value::Double(f64::INFINITY).write_stored(out);
        return Ok(Ordering::Greater);
    }
    Ok(side)
}

fn with_column_name(layout: &Layout, position: usize, mut error: Error) -> Error {
    error.message = format!("column \"{}\": {}", layout.table.columns[position].name, error.message);
    error
}

pub(crate) fn null_violation(layout: &Layout, position: usize) -> Error {
    layout.table.null_violation(&layout.table.columns[position].name)
}

/// The bucket of a stored tuple or key of a sharded table: its first field.
///
/// Errors: `Argument` when the bytes are not such a tuple.
pub fn bucket_of_stored(bytes: &[u8]) -> Result<BucketId> {
    // Fast path: most buckets of a tier of up to 65,535, in rows of up to 14 columns.
    if let [0x90..=0x9f, 0xcd, high, low, ..] = *bytes {
        return Ok(u32::from(u16::from_be_bytes([high, low])));
    }
    let mut reader = Reader::new(bytes);
    reader.array_len()?;
    let bucket = crate::column_codec::integer(reader.raw()?).and_then(|bucket| BucketId::try_from(bucket).ok());
    bucket.ok_or_else(|| Error::new(Code::Argument, "a stored tuple must begin with its bucket"))
}

impl RowWriter<'_> {
    /// Appends the primary index's key of a stored tuple.
    ///
    /// Errors: `Argument` when the tuple is not one of this table.
    pub fn key_of_stored(&self, tuple: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let offset = self.layout.table.first_column_field();
        let primary_key = &self.layout.table.primary_key;
        msgpack::write_array_len(out, primary_key.len() + offset);
        for field in (0..offset).chain(primary_key.iter().map(|column| column + offset)) {
            let bytes = crate::compare::field_of(tuple, field);
            out.extend_from_slice(bytes.ok_or_else(|| Error::new(Code::Argument, "a stored tuple is too short"))?);
        }
        Ok(())
    }

    /// Converts a primary key or a sharding key to stored values, and returns them with the key's columns.
    fn stored_key(&self, key: &[u8]) -> Result<(Vec<u8>, &[usize])> {
        let (layout, mut reader) = (self.layout, Reader::new(key));
        let given = reader.array_len()?;
        let columns = [&layout.table.primary_key, &layout.sharding].into_iter().find(|columns| columns.len() == given);
        let columns = columns.ok_or_else(|| self.wrong_key_width(given))?;
        let mut stored = Vec::with_capacity(key.len() + 16);
        msgpack::write_array_len(&mut stored, given);
        for &position in columns {
            if reader.take_nil() {
                return Err(self.null_violation(position));
            }
            if write_search_value(layout, position, &mut reader, &mut stored)?.is_ne() {
                return Err(with_column_name(
                    layout,
                    position,
                    Error::new(Code::ValueOutOfRange, "the key value does not fit its type"),
                ));
            }
        }
        Ok((stored, columns))
    }

    /// Returns the tier that `tiering` assigns to a primary key or a sharding key.
    ///
    /// Errors: as `sharding_and_full_key_hashes`.
    pub fn tier_of_key<'t>(&self, tiering: &'t Tiering, key: &[u8]) -> Result<&'t TierBuckets> {
        let (stored, columns) = self.stored_key(key)?;
        let value = |part: usize| {
            crate::compare::field_of(&stored, columns.iter().position(|at| *at == self.layout.sharding[part])?)
        };
        self.layout.tier_of_sharding_key(tiering, |part| Ok(Reader::new(value(part).unwrap_or_default())))
    }

    /// Given a primary key or a sharding key, returns the hash of its sharding columns and the hash of all its values.
    ///
    /// Errors: as `key`; `ValueOutOfRange` when no row can have it.
    pub fn sharding_and_full_key_hashes(&self, key: &[u8]) -> Result<(u64, u64)> {
        let (stored, columns) = self.stored_key(key)?;
        let hash = |of: &[usize]| -> Result<u64> {
            let mut hasher = sharding::KeyHasher::default();
            let value = |column| crate::compare::field_of(&stored, columns.iter().position(|given| given == column)?);
            of.iter().filter_map(value).try_for_each(|value| hasher.push_raw(&mut Reader::new(value)))?;
            Ok(hasher.finish())
        };
        Ok((hash(&self.layout.sharding)?, hash(columns)?))
    }

    /// The bucket of a sharding key's stored values, in the order of the sharding key.
    ///
    /// Errors: `Argument` for broken bytes.
    pub fn bucket_of_stored_values(&self, values: &[&[u8]]) -> Result<BucketId> {
        self.bucket_of_parts(|part| Ok(Reader::new(values.get(part).copied().unwrap_or_default())))
    }
}
