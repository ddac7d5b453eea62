//! A `model::Table` compiled for the data path. It is computed once per version of the definition, not per request.

use crate::column_codec::ColumnCodec;
use crate::compare::field_of;
use model::msgpack::{self, Reader};
use model::program::EvalContext;
use model::{Code, ColumnType, Durability, Error, ForeignKey, Result, Table, Value};
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

/// Whether the checks between rows that were made for `old` are enough for `new`.
fn needs_no_further_checks(new: &Table, old: &Table) -> bool {
    let (new, old) = (&new.constraints, &old.constraints);
    let is_known = |key: &ForeignKey| {
        old.foreign_keys.contains(key) || old.foreign_keys.contains(&ForeignKey { is_valid: false, ..key.clone() })
    };
    new.key_added_at <= old.key_added_at
        && new.disabled_below == old.disabled_below
        && new.global_unique.iter().all(|unique| old.global_unique.iter().any(|known| known.index == unique.index))
        && new.foreign_keys.iter().all(is_known)
        && new.referenced_by.iter().all(|child| old.referenced_by.contains(child))
}

/// Whether a row that was written for `old` has all values that `new` derives, and has missed no trigger.
fn needs_no_further_values(new: &Table, old: &Table) -> bool {
    let (now, before) = (&new.rewrites, &old.rewrites);
    now.order == before.order
        && (now.derived.is_empty() || now.derived == before.derived)
        && (now.version_min == before.version_min
            || new.columns.len() == old.columns.len() && new.triggers == old.triggers)
}

/// Whether all stored values of a column stay valid, with the same meaning, when its type changes from `old` to `new`.
pub fn keeps_values(old: ColumnType, new: ColumnType) -> bool {
    match (old, new) {
        (ColumnType::Enum(old), ColumnType::Enum(new)) => {
            let mut labels = new.labels.iter();
            old.labels.iter().all(|label| labels.any(|other| other == label))
        }
        (ColumnType::Array(old), ColumnType::Array(new)) => keeps_values(old.into(), new.into()),
        _ => old.widens_to(new),
    }
}

/// A table definition compiled for reading and writing rows.
#[derive(Debug)]
pub struct Layout {
    pub table: Arc<Table>,
    /// The codec of each column, in column order.
    pub codecs: Vec<ColumnCodec>,
    /// The columns of the sharding key as positions within the primary key; empty for a global table.
    pub sharding_in_key: Vec<usize>,
    /// The columns of the sharding key; empty for a global table.
    pub sharding: Vec<usize>,
    /// MessagePack of `[{name=, type=}, ...]` for all columns, as every result carries it.
    pub metadata: Vec<u8>,
    /// Whether clients get the stored bytes unchanged: no column needs conversion, is hidden, or was added later.
    pub is_returned_as_stored: bool,
    /// Positions of the columns that users see.
    pub visible: Vec<usize>,
    /// Set during a relocation: a predicate for the tuples that scans must skip.
    pub hidden_filter: Option<fn(&Layout, &[u8]) -> bool>,
    /// The highest bucket of the table's tiers; 0 when the table has always been in the first tier.
    pub(crate) bucket_last: u32,
    /// The layout in effect while the last column type conversion was pending. Inserts and replaces built before the
    /// commit still run with it.
    interim: Option<Arc<Layout>>,
    /// Whether rows have constraints that box does not check.
    has_constraints: bool,
    has_computed_columns: bool,
    pub(crate) has_generated_columns: bool,
    /// For each column added later, the stored value that older rows get; empty for other columns.
    fill_values: Vec<Vec<u8>>,
    positions: HashMap<Box<str>, usize>,
}

impl Layout {
    pub fn new(table: Arc<Table>) -> Self {
        let sharding = table.sharding_key().unwrap_or(&[]).to_vec();
        let key_position = |column: &usize| table.primary_key.iter().position(|p| p == column);
        let sharding_in_key = sharding.iter().filter_map(key_position).collect();
        let cells: Vec<ColumnCodec> = table.columns.iter().map(ColumnCodec::of).collect();
        let visible: Vec<usize> = table.visible_positions().collect();
        let fill = |column: &model::Column| {
            let mut bytes = Vec::new();
            column.added.iter().for_each(|value| value.write_stored(&mut bytes));
            bytes
        };
        let fills: Vec<Vec<u8>> = table.columns.iter().map(fill).collect();
        let is_plain = visible.len() == table.columns.len() && fills.iter().all(Vec::is_empty);
        Self {
            metadata: encode_metadata(&table, &visible),
            is_returned_as_stored: is_plain && cells.iter().all(|cell| !cell.is_converted_for_clients()),
            positions: visible.iter().map(|at| (table.columns[*at].name.as_str().into(), *at)).collect(),
            has_constraints: table.needs_row_checks(),
            has_computed_columns: table.has_computed_columns(),
            has_generated_columns: table.generated_columns().count() > 0,
            interim: None,
            hidden_filter: table.is_relocating().then_some(Self::is_out_of_tier),
            bucket_last: table
                .location
                .present
                .as_ref()
                .and_then(|all| all.tiers().pop())
                .map_or(0, |last| last.offset + last.count),
            visible,
            fill_values: fills,
            codecs: cells,
            sharding_in_key,
            sharding,
            table,
        }
    }

    /// Builds the layout of the definition that succeeds `before`.
    pub fn from_previous(before: &Arc<Layout>, table: Arc<Table>) -> Self {
        let is_commit = table.rewrites.version_min == table.version && before.width() == table.columns.len();
        // An older insert would miss a trigger that the same batch has created, or check a key's old column.
        let is_usable = !before.table.rewrites.derived.is_empty()
            && before.table.triggers == table.triggers
            && before.table.constraints == table.constraints;
        let interim = (is_commit && is_usable).then(|| Arc::clone(before));
        Self { interim, ..Self::new(table) }
    }

    /// Returns the layout with which to run a request that was built for this version of the definition.
    ///
    /// Errors: `SchemaChanged` when columns have been converted since, so that the request must be rebuilt.
    pub fn for_request(&self, version: u64, writes_whole_rows: impl FnOnce() -> bool) -> Result<&Layout> {
        self.table.check_request_version(version).map(|()| self).or_else(|error| {
            let interim =
                self.interim.as_deref().filter(|interim| interim.table.check_request_version(version).is_ok());
            interim.filter(|_| writes_whole_rows()).ok_or(error)
        })
    }

    /// Whether every tuple that was valid for an earlier definition is valid for this one, and needs no further locks.
    pub fn accepts_tuples_of(&self, earlier: &Layout) -> bool {
        let (new, old) = (&self.table, &earlier.table);
        let is_same = |(a, b): (&model::Column, &model::Column)| {
            keeps_values(b.ty, a.ty) && a.hidden == b.hidden && a.nullable >= b.nullable
        };
        let is_new_unique = |index: &model::Index| index.unique && !old.indexes.contains(index);
        new.columns.len() >= old.columns.len()
            && new.columns.iter().zip(&old.columns).all(is_same)
            // An index reads a column that a tuple lacks as NULL, whatever its default is.
            && self.fill_values[old.columns.len()..].iter().all(|fill| *fill == [0xc0])
            && new.columns[old.columns.len()..].iter().all(|column| column.nullable && column.expression.is_none())
            && !new.indexes.iter().any(is_new_unique)
            && new.checks.iter().all(|check| old.checks.contains(check))
&& new.location == old.location && needs_no_further_values(new, old) && needs_no_further_checks(new, old)
    }

    /// Whether scans show a stored tuple.
    #[inline]
    pub fn is_visible(&self, tuple: &[u8]) -> bool {
        self.hidden_filter.is_none_or(|hides| !hides(self, tuple))
    }

    /// Whether rows are spread over buckets.
    pub fn is_sharded(&self) -> bool {
        !self.table.is_global()
    }

    /// Whether reads wait until the data that they saw is confirmed by all in-sync members.
    pub fn is_replicated(&self) -> bool {
        self.is_sharded() && self.table.durability == Durability::Replicated
    }

    /// The number of stored columns.
    pub fn width(&self) -> usize {
        self.codecs.len()
    }

    /// Returns a tuple's key in the primary index: the stored bucket, if the table is sharded, and the primary key.
    ///
    /// Errors: `Internal` when the tuple does not belong to this table.
    pub fn primary_key_of(&self, tuple: &[u8]) -> Result<Vec<u8>> {
        let offset = self.table.first_column_field();
        let mut key = Vec::with_capacity(32);
        for field in (0..offset).chain(self.table.primary_key.iter().map(|column| column + offset)) {
            let bytes =
                field_of(tuple, field).ok_or_else(|| Error::internal("a stored tuple lacks its primary key"))?;
            key.extend_from_slice(bytes);
        }
        Ok(key)
    }

    /// Returns a copy of a tuple that keeps only the bucket and the primary key, at their positions. Other fields are
    /// NULL, and trailing ones are dropped.
    ///
    /// Errors: `Internal` when the tuple does not belong to this table.
    pub fn tuple_with_only_primary_key(&self, tuple: &[u8]) -> Result<Vec<u8>> {
        let offset = self.table.first_column_field();
        let is_key = |field: usize| field < offset || self.table.primary_key.contains(&(field - offset));
        let len = offset + self.table.primary_key.iter().max().map_or(0, |last| last + 1);
        let mut short = Vec::with_capacity(32);
        msgpack::write_array_len(&mut short, len);
        for field in 0..len {
            match field_of(tuple, field) {
                Some(bytes) if is_key(field) => short.extend_from_slice(bytes),
                None if is_key(field) => return Err(Error::internal("a stored tuple lacks its primary key")),
                _ => msgpack::write_nil(&mut short),
            }
        }
        Ok(short)
    }

    /// Returns the stored value of a column, or its fill value if the tuple is older than the column.
    pub fn column<'t>(&'t self, tuple: &'t [u8], position: usize) -> Option<&'t [u8]> {
        let fill = || self.fill_values.get(position).map(Vec::as_slice).filter(|fill| !fill.is_empty());
        field_of(tuple, position + self.table.first_column_field()).or_else(fill)
    }

    /// Returns the values of a stored tuple in the columns of a key, for the error of its violation. A sort key is
    /// replaced with the value that it stands for.
    pub fn violated_key(&self, tuple: &[u8], columns: &[usize], fault: model::KeyFault) -> Option<model::ViolatedKey> {
        let stored = |at: &usize| match self.table.columns[*at].keyed_value() {
            None => self.column(tuple, *at).map(Cow::Borrowed),
            Some(program) => {
                let mut bytes = Vec::new();
                program.evaluate(&StoredRow { layout: self, tuple }).ok()?.write_stored(&mut bytes);
                Some(Cow::Owned(bytes))
            }
        };
        let values: Vec<_> = columns.iter().map(stored).collect();
        let shown: Vec<_> = columns.iter().map(|at| self.table.columns[*at].keyed_column().unwrap_or(*at)).collect();
        model::ViolatedKey::new(self.table.id, &shown, values.iter().map(Option::as_deref), fault)
    }

    /// Decodes the columns of a stored tuple.
    ///
    /// Errors: `Corrupted` when the tuple is not one of this table.
    pub fn values_of_stored(&self, tuple: &[u8]) -> Result<Vec<Value>> {
        let row = StoredRow { layout: self, tuple };
        (0..self.width()).map(|position| row.column(position)).collect()
    }

    /// Returns the tuple extended with the columns added after it was written; None when it has all columns.
    ///
    /// Errors: `Argument` when it is too short to be one of this table.
    pub fn padded(&self, tuple: &[u8]) -> Result<Option<Vec<u8>>> {
        let offset = self.table.first_column_field();
        let mut fields = Reader::new(tuple);
        let len = fields.array_len()?;
        if len >= self.width() + offset {
            return Ok(None);
        }
        let missing = len.checked_sub(offset).map(|columns| &self.fill_values[columns..]).unwrap_or_default();
        if missing.is_empty() || missing.iter().any(Vec::is_empty) {
            return Err(Error::new(Code::Argument, format!("a tuple of table \"{}\" is too short", self.table.name)));
        }
        let mut padded = Vec::with_capacity(tuple.len() + 16);
        msgpack::write_array_len(&mut padded, self.width() + offset);
        padded.extend_from_slice(fields.rest());
        missing.iter().for_each(|fill| padded.extend_from_slice(fill));
        Ok(Some(padded))
    }

    /// Whether writes [compute](model::computed) some columns from the others.
    pub fn has_computed_columns(&self) -> bool {
        self.has_computed_columns
    }

    /// Prepares a tuple for storing: pads it with added columns, verifies it and fills in its computed columns.
    ///
    /// Errors: those of `padded` and `verify`; `ValueOutOfRange` for a computed NaN in an index.
    pub fn prepare_tuple<'t>(&self, tuple: &'t [u8]) -> Result<Cow<'t, [u8]>> {
        let padded = if self.has_added_columns() { self.padded(tuple)? } else { None };
        let whole = padded.map_or(Cow::Borrowed(tuple), Cow::Owned);
        if !self.has_computed_columns {
            return self.verify(&whole).map(|()| whole);
        }
        let (mut fields, mut completed) = (Reader::new(&whole), Vec::with_capacity(whole.len() + 32));
        msgpack::write_array_len(&mut completed, fields.array_len()?);
        let mut next_field = 0;
        for (position, value) in self.table.check_row(&StoredRow { layout: self, tuple: &whole })? {
            let field = position + self.table.first_column_field();
            for _ in next_field..field {
                completed.extend_from_slice(fields.raw()?);
            }
            fields.skip()?;
            next_field = field + 1;
            let start = completed.len();
            value.write_stored(&mut completed);
            crate::row::check_nan(self, position, &completed[start..])?;
        }
        completed.extend_from_slice(fields.rest());
        Ok(Cow::Owned(completed))
    }

    /// Whether older tuples may lack columns.
    pub fn has_added_columns(&self) -> bool {
        self.fill_values.iter().any(|fill| !fill.is_empty())
    }

    /// Whether the primary key or another index has the column.
    pub fn is_indexed(&self, column: usize) -> bool {
        let indexes = self.table.indexes.iter().map(|index| &index.columns);
        indexes.chain([&self.table.primary_key]).any(|columns| columns.contains(&column))
    }

    /// Whether `verify` has any constraints to check.
    pub fn has_constraints(&self) -> bool {
        self.has_constraints
    }

    /// Checks the constraints that box does not: NOT NULL of altered columns, and CHECK.
    ///
    /// Errors: `NullViolation`, `CheckViolation`, and those of the expressions.
    pub fn verify(&self, tuple: &[u8]) -> Result<()> {
        if self.has_constraints { self.table.check_row(&StoredRow { layout: self, tuple }).map(drop) } else { Ok(()) }
    }

    /// Checks a tuple that was stored before these columns had an index.
    ///
    /// Errors: `ValueOutOfRange` for NaN.
    pub fn check_indexable(&self, tuple: &[u8], columns: &[usize]) -> Result<()> {
        let check =
            |at: &usize| self.column(tuple, *at).map_or(Ok(()), |value| crate::row::check_nan(self, *at, value));
        columns.iter().try_for_each(check)
    }

    /// Checks what box checks when it stores a tuple: each value has its column's type in box, or is an allowed NULL.
    ///
    /// Errors: `NullViolation`, `WrongType`.
    pub fn check_format(&self, tuple: &[u8]) -> Result<()> {
        let mut fields = Reader::new(tuple);
        fields.array_len()?;
        (0..self.table.first_column_field()).try_for_each(|_| fields.skip())?;
        for (position, (column, codec)) in self.table.columns.iter().zip(&self.codecs).enumerate() {
            let value = if fields.is_empty() { &[0xc0] } else { fields.raw()? };
            if value != [0xc0] {
                codec
                    .check_stored(value)
                    .map_err(|error| error.with_subject(format_args!("column \"{}\"", column.name)))?;
            } else if !column.is_nullable_in_box() || self.table.primary_key.contains(&position) {
                return Err(crate::change::null_violation(&self.table, position));
            }
        }
        Ok(())
    }

    /// Returns the position of a column, or an error that suggests the nearest name.
    pub fn require_column(&self, name: &str) -> Result<usize> {
        match self.positions.get(name) {
            Some(position) => Ok(*position),
            None => self.table.require_column(name),
        }
    }
}

/// A stored tuple, as expressions read it.
struct StoredRow<'a> {
    layout: &'a Layout,
    tuple: &'a [u8],
}

impl EvalContext for StoredRow<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        let bytes = self.layout.column(self.tuple, position);
        let bytes = bytes.ok_or_else(|| Error::new(Code::Corrupted, "a stored tuple is too short"))?;
        Value::read_stored(&mut Reader::new(bytes), self.layout.codecs[position].ty)
    }
}

/// MessagePack of `[{name=, type=}, ...]` for some columns of a table.
pub fn encode_metadata(table: &Table, columns: &[usize]) -> Vec<u8> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, columns.len());
    for &position in columns {
        let column = &table.columns[position];
        msgpack::write_map_len(&mut out, 2);
        msgpack::write_str(&mut out, "name");
        msgpack::write_str(&mut out, &column.name);
        msgpack::write_str(&mut out, "type");
        msgpack::write_str(&mut out, &column.ty.with_jsonb_as_json().with_enum_as_text().to_string());
    }
    out
}
