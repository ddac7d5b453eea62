//! Binds parameters to a point plan, producing the operations to send.
//!
//! This runs on the tx thread for every execution. The caller owns and reuses the buffers. In the common case (integers
//! and strings of the right type), values are copied from the parameters to the key as bytes.

use crate::params::wrong_count_error;
use crate::point::{ExactMatch, Filter, PointAction, PointPlan, ValueSource, encode_if_lossless};
use crud::selection::Operator;
use crud::wire::{self, OpKind};
use crud::{RowWriter, compare, update};
use model::msgpack::{self, Reader};
use model::text::{self, is_parsed_only_in_sql};
use model::{BucketId, Code, ColumnType, Error, Result};
use std::cmp::Ordering;

/// The result of binding parameters to a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindOutcome {
    /// The plan is bound. If it has no items, the statement affects no rows.
    Ready,
    /// Some value needs a type conversion, so the engine must run the statement.
    NeedsEngine,
}

/// The buffers for one execution of a plan. They are reused, to avoid allocations.
#[derive(Debug, Default)]
pub struct BoundPlan {
    /// The tuples of an INSERT or the keys of any other statement, concatenated in box's format.
    items: Vec<u8>,
    /// The end offset of each item, and its bucket (0 in a global table).
    ends: Vec<(usize, BucketId)>,
    /// Tarantool's update operations.
    operations: Vec<u8>,
    check: bool,
    /// The filters' values, one after the other.
    filters: Vec<u8>,
    /// The end offset of each parameter in the request; the first starts at `params_start`.
    params: Vec<usize>,
    params_start: usize,
    scratch: Vec<u8>,
    parts: Vec<usize>,
}

impl BoundPlan {
    /// Returns the number of bound tuples or keys, each of which is one operation.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// A tuple or key and its bucket. Panics when `at` is not below `len`.
    pub fn item(&self, at: usize) -> (&[u8], BucketId) {
        let start = if at == 0 { 0 } else { self.ends[at - 1].0 };
        let (end, bucket) = self.ends[at];
        (&self.items[start..end], bucket)
    }

    fn read_params(&mut self, bytes: &[u8], wanted: usize) -> Result<()> {
        self.params.clear();
        self.params_start = 0;
        if bytes.is_empty() {
            return if wanted == 0 { Ok(()) } else { Err(wrong_count_error(wanted, 0)) };
        }
        let mut reader = Reader::new(bytes);
        let given =
            reader.array_len().map_err(|_| Error::new(Code::Argument, "parameters must be an array of values"))?;
        if given != wanted {
            return Err(wrong_count_error(wanted, given));
        }
        self.params_start = bytes.len() - reader.rest().len();
        for _ in 0..given {
            reader.skip()?;
            self.params.push(bytes.len() - reader.rest().len());
        }
        Ok(())
    }

    fn param<'a>(&self, bytes: &'a [u8], at: usize) -> &'a [u8] {
        let start = if at == 0 { self.params_start } else { self.params[at - 1] };
        &bytes[start..self.params[at]]
    }
}

impl PointPlan {
    /// Fills `bound` for these parameters: MessagePack of an array, or nothing where the plan takes none.
    ///
    /// Errors: `Argument` for a wrong number of parameters or broken bytes; in an INSERT or UPDATE `NullViolation`,
    /// `WrongType`, `ValueOutOfRange` for values that their columns do not take.
    pub fn bind(&self, params: &[u8], writer: &RowWriter<'_>, bound: &mut BoundPlan) -> Result<BindOutcome> {
        self.bind_until(params, writer, bound, &mut || false)
    }

    /// Like `bind`, but gives up between two rows with CHECK constraints or computed columns once `is_over` says so.
    pub fn bind_until(
        &self,
        params: &[u8],
        writer: &RowWriter<'_>,
        bound: &mut BoundPlan,
        is_over: &mut dyn FnMut() -> bool,
    ) -> Result<BindOutcome> {
        bound.items.clear();
        bound.ends.clear();
        bound.operations.clear();
        bound.filters.clear();
        bound.read_params(params, self.params_count)?;
        match &self.action {
            PointAction::Select(select) => {
                if self.filters(&select.filters, params, bound) == ExactMatch::NeedsEngine {
                    return Ok(BindOutcome::NeedsEngine);
                }
                self.keys(&select.keys, params, writer, bound)
            }
            PointAction::Delete { keys } => self.keys(keys, params, writer, bound),
            PointAction::Insert { rows, .. } => {
                let columns = &self.layout.table.columns;
                let is_read = |(value, column): (&ValueSource, &usize)| {
                    is_converted(source(value, params, bound), columns[*column].ty)
                };
                if rows.iter().any(|row| row.iter().zip(&self.layout.visible).any(is_read)) {
                    return Ok(BindOutcome::NeedsEngine);
                }
                let checks_rows = rows.len() > 1 && self.layout.has_constraints();
                for row in rows {
                    if checks_rows && is_over() {
                        return Ok(BindOutcome::NeedsEngine);
                    }
                    insert_row(row, params, writer, bound)?;
                }
                // Check here, because each storage checks only its own rows and the others would still write theirs.
                for at in (0..bound.len()).filter(|_| checks_rows) {
                    if is_over() {
                        return Ok(BindOutcome::NeedsEngine);
                    }
                    self.layout.verify(bound.item(at).0)?;
                }
                Ok(BindOutcome::Ready)
            }
            PointAction::Update { key, assignments } => {
                let mut user = std::mem::take(&mut bound.scratch);
                user.clear();
                msgpack::write_array_len(&mut user, assignments.len());
                let mut is_plain = true;
                for assignment in assignments {
                    let value = source(&assignment.value, params, bound);
                    let ty = self.layout.table.columns[assignment.column].ty;
                    is_plain &= match assignment.operator {
                        "=" => !is_converted(value, ty),
                        // NULL + 1 is NULL in SQL, but not in Tarantool's addition.
                        _ => is_integer(value),
                    };
                    msgpack::write_array_len(&mut user, 3);
                    msgpack::write_str(&mut user, assignment.operator);
                    // Column numbers count visible columns: a dropped column keeps its position but has no number.
                    let number = self.layout.visible.iter().take_while(|at| **at != assignment.column).count() + 1;
                    msgpack::write_uint(&mut user, number as u64);
                    write_given(value, ty, &mut user)?;
                }
                let check = is_plain.then(|| {
                    update::to_tarantool_operations(&self.layout, &mut Reader::new(&user), &mut bound.operations)
                });
                bound.scratch = user;
                let Some(check) = check else { return Ok(BindOutcome::NeedsEngine) };
                bound.check = check?;
                self.keys(std::slice::from_ref(key), params, writer, bound)
            }
        }
    }

    /// Appends the operation for item `at`, as the router sends it.
    pub fn write_operation(&self, bound: &BoundPlan, at: usize, out: &mut Vec<u8>) {
        let table = &*self.layout.table;
        let (item, _) = bound.item(at);
        match &self.action {
            PointAction::Select(_) => wire::write_op_head(out, OpKind::Get, 0, table, 1),
            PointAction::Delete { .. } => wire::write_op_head(out, OpKind::Delete, 0, table, 1),
            PointAction::Insert { verb, .. } => wire::write_op_head(out, *verb, wire::FLAG_NO_RETURN, table, 1),
            PointAction::Update { .. } => {
                let flags = if bound.check { wire::FLAG_CHECK_TYPES } else { 0 };
                wire::write_op_head(out, OpKind::Update, flags, table, 2);
            }
        }
        out.extend_from_slice(item);
        out.extend_from_slice(&bound.operations);
    }

    /// Appends the result row for a stored tuple and returns true, or returns false when a filter rejects it.
    ///
    /// Errors: `Argument` or `Corrupted` when the tuple is not one of the table.
    pub fn write_row(&self, bound: &BoundPlan, tuple: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        let PointAction::Select(select) = &self.action else { return Ok(false) };
        let mut values = Reader::new(&bound.filters);
        for filter in &select.filters {
            let value = values.raw()?;
            let field = self.layout.column(tuple, filter.column);
            let field = field.ok_or_else(|| Error::new(Code::Corrupted, "a stored tuple is too short"))?;
            if field == [0xc0] || !holds(filter.operator, compare::compare(filter.ty, field, value)) {
                return Ok(false);
            }
        }
        crud::result_set::write_row(&self.layout, select.projection.as_ref(), tuple, out)?;
        Ok(true)
    }

    fn filters(&self, filters: &[Filter], params: &[u8], bound: &mut BoundPlan) -> ExactMatch {
        for filter in filters {
            match &filter.value {
                ValueSource::Constant(bytes) => bound.filters.extend_from_slice(bytes),
                ValueSource::Param(at) => {
                    let value = bound.param(params, *at);
                    // A value that equals no stored value may still be less than some, so the engine decides.
                    if encode_if_lossless(filter.ty, value, &mut bound.filters) != ExactMatch::Equal {
                        return ExactMatch::NeedsEngine;
                    }
                }
            }
        }
        ExactMatch::Equal
    }

    /// Appends the keys, each once. A key that no row can have is left out.
    fn keys(
        &self,
        keys: &[Vec<ValueSource>],
        params: &[u8],
        writer: &RowWriter<'_>,
        bound: &mut BoundPlan,
    ) -> Result<BindOutcome> {
        for key in keys {
            match self.key(key, params, writer, bound)? {
                ExactMatch::Equal | ExactMatch::Never => {}
                ExactMatch::NeedsEngine => return Ok(BindOutcome::NeedsEngine),
            }
        }
        Ok(BindOutcome::Ready)
    }

    fn key(
        &self,
        key: &[ValueSource],
        params: &[u8],
        writer: &RowWriter<'_>,
        bound: &mut BoundPlan,
    ) -> Result<ExactMatch> {
        let table = &self.layout.table;
        bound.scratch.clear();
        bound.parts.clear();
        for (part, position) in key.iter().zip(&table.primary_key) {
            bound.parts.push(bound.scratch.len());
            match part {
                ValueSource::Constant(bytes) => bound.scratch.extend_from_slice(bytes),
                ValueSource::Param(at) => {
                    let value = bound.param(params, *at);
                    match encode_if_lossless(table.columns[*position].ty, value, &mut bound.scratch) {
                        ExactMatch::Equal => {}
                        other => return Ok(other),
                    }
                }
            }
        }
        let bucket = self.write_key(writer, bound)?;
        let start = bound.ends.last().map_or(0, |(end, _)| *end);
        let is_known = (0..bound.len()).any(|at| bound.item(at).0 == &bound.items[start..]);
        if is_known {
            bound.items.truncate(start);
        } else {
            bound.ends.push((bound.items.len(), bucket));
        }
        Ok(ExactMatch::Equal)
    }

    /// Builds a primary index key from the parts in `bound.scratch` and appends it to `bound.items`. Returns its
    /// bucket.
    fn write_key(&self, writer: &RowWriter<'_>, bound: &mut BoundPlan) -> Result<BucketId> {
        let parts = bound.parts.len();
        if !self.layout.is_sharded() {
            msgpack::write_array_len(&mut bound.items, parts);
            bound.items.extend_from_slice(&bound.scratch);
            return Ok(0);
        }
        let bucket = writer.bucket_of_parts(|part| {
            Ok(Reader::new(&bound.scratch[bound.parts[self.layout.sharding_in_key[part]]..]))
        })?;
        msgpack::write_array_len(&mut bound.items, parts + 1);
        msgpack::write_uint(&mut bound.items, bucket.into());
        bound.items.extend_from_slice(&bound.scratch);
        Ok(bucket)
    }
}

fn source<'a>(source: &'a ValueSource, params: &'a [u8], bound: &BoundPlan) -> &'a [u8] {
    match source {
        ValueSource::Param(at) => bound.param(params, *at),
        ValueSource::Constant(bytes) => bytes,
    }
}

fn insert_row(row: &[ValueSource], params: &[u8], writer: &RowWriter<'_>, bound: &mut BoundPlan) -> Result<()> {
    let mut given = std::mem::take(&mut bound.scratch);
    given.clear();
    msgpack::write_array_len(&mut given, row.len());
    for (value, column) in row.iter().zip(&writer.layout.visible) {
        write_given(source(value, params, bound), writer.layout.codecs[*column].ty, &mut given)?;
    }
    let bucket = writer.row(&mut Reader::new(&given), &mut bound.items);
    bound.scratch = given;
    bound.ends.push((bound.items.len(), bucket?));
    Ok(())
}

/// Appends a value in the form that `crud` accepts. A string for VARBINARY is converted here, because `crud` does not
/// process escapes.
fn write_given(raw: &[u8], ty: ColumnType, out: &mut Vec<u8>) -> Result<()> {
    match ty {
        ColumnType::Varbinary if is_text(raw) => Reader::new(raw).value()?.coerce(ty)?.write_external(out),
        _ => out.extend_from_slice(raw),
    }
    Ok(())
}

/// Whether SQL would convert the value for a column of this type, by parsing a string or formatting another value as
/// one.
fn is_converted(raw: &[u8], ty: ColumnType) -> bool {
    if is_text(raw) { is_parsed_only_in_sql(ty) } else { text::is_text(ty) && *raw != [0xc0] }
}

fn is_text(raw: &[u8]) -> bool {
    matches!(raw.first(), Some(0xa0..=0xbf | 0xd9..=0xdb))
}

fn is_integer(raw: &[u8]) -> bool {
    matches!(raw.first(), Some(0x00..=0x7f | 0xe0..=0xff | 0xcc..=0xce | 0xd0..=0xd3))
}

fn holds(operator: Operator, ordering: Ordering) -> bool {
    match operator {
        Operator::Equal => ordering.is_eq(),
        Operator::Less => ordering.is_lt(),
        Operator::LessOrEqual => ordering.is_le(),
        Operator::GreaterOrEqual => ordering.is_ge(),
        Operator::Greater => ordering.is_gt(),
    }
}
