//! Index scans: turn a scan's expressions into keys and bounds, and read the tuples between them.
//!
//! A *run* is the tuples whose first key parts are equal: the bucket, if the index has it, and the scan's prefix. In a
//! run, tuples are ordered by the next column, which the scan's range restricts. Box puts NULL first, so a scan that
//! wants it last, or not at all, reads the NULLs as a run of their own.

use super::gather::KeyList;
use super::storage::LocalRows;
use super::{Consumer, Execution, Flow, Step};
use crate::plan::{self, Scan};
use crate::value::{prefix_range, read_operand, search_key, wide_number};
use crate::{Budget, Outcome};
use crud::Layout;
use crud::compare::compare;
use crud::row::bucket_of_stored;
use crud::scan::{Direction, contains};
use crud::selection::index_columns;
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{BucketId, Code, ColumnType, Error, Result, Value};
use std::cmp::Ordering;

const NIL: &[u8] = &[0xc0];

/// A bound of a range, as a value that the column can hold.
#[derive(Clone)]
pub(super) struct Bound {
    pub value: Value,
    stored: Vec<u8>,
    pub is_inclusive: bool,
}

impl Bound {
    pub fn new(value: Value, is_inclusive: bool) -> Self {
        let mut stored = Vec::with_capacity(16);
        value.write_stored(&mut stored);
        Self { value, stored, is_inclusive }
    }
}

/// A scan with its bounds evaluated.
pub(super) struct BoundedScan<'s> {
    pub scan: &'s Scan,
    pub local: &'s LocalRows<'s>,
    pub layout: &'s Layout,
    pub bucket_count: u32,
    /// The key columns of the index, without the bucket id.
    pub columns: &'s [usize],
    pub descending: bool,
    /// Whether only the first row with each value of the column after the prefix is wanted.
    is_distinct: bool,
    /// The bound at which the scan starts, and the one at which it ends.
    pub near: Option<Bound>,
    pub far: Option<Bound>,
    /// The number of leading fields that the scan reads.
    field_count: usize,
    /// The parts of the key in which the scan would miss or misplace a [wide number](model::numeric::column).
    numeric_parts: Vec<usize>,
}

/// The tuples of an index whose first key parts have given values.
#[derive(Clone, Copy)]
pub(super) struct KeyPrefixRun<'r> {
    /// Set for the primary index of a sharded table.
    pub bucket: Option<BucketId>,
    pub prefix: &'r [&'r Value],
    /// Whether the range applies to the column after the prefix.
    pub is_bounded: bool,
    /// Whether the column after the prefix has NULLs that the scan must skip.
    pub skips_nulls: bool,
}

/// A tuple, split into fields.
pub(super) struct Tuple {
    pub bytes: Vec<u8>,
    /// The start of each field, and the end of the last.
    offsets: Vec<usize>,
}

/// The index key at which the scan of a `KeyPrefixRun` starts.
pub(super) struct RunKey {
    pub direction: Direction,
    pub bytes: Vec<u8>,
    /// The offset of the prefix in `bytes`.
    prefix_start: usize,
}

impl<'a> Execution<'a> {
    pub(super) fn scan(&mut self, scan: &Scan, is_distinct: bool, consumer: Consumer<'_, 'a>) -> Step {
        let local = self.local.ok_or_else(|| Error::internal("the router's part of a plan contains a scan"))?;
        let Some(mut search) = self.search(scan, local)? else { return Ok(Flow::Continue) };
        search.is_distinct = is_distinct;
        let types = search.columns.iter().map(|at| search.layout.table.columns[*at].ty);
        let prefixes = KeyList::evaluate(&scan.prefix, types, &self.frame, self.budget)?;
        let mut tuple = Tuple { bytes: Vec::with_capacity(128), offsets: Vec::with_capacity(search.field_count + 1) };
        prefixes.for_each(search.descending, &mut |prefix| match search.layout.is_sharded() && scan.index == 0 {
            true => self.scan_buckets(&search, prefix, &mut tuple, consumer),
            false => self.scan_with_nulls(&search, prefix, &mut tuple, consumer),
        })
    }

    /// Evaluates the range of a scan. Returns None if no row can be in it.
    fn search<'s>(&self, scan: &'s Scan, local: &'s LocalRows<'s>) -> Outcome<Option<BoundedScan<'s>>> {
        let (layout, bucket_count) = local.table(scan.table)?;
        let columns = index_columns(layout, scan.index)?;
        let ty = columns.get(scan.prefix.len()).map_or(ColumnType::Text, |at| layout.table.columns[*at].ty);
        // Any decimal can bound those of a NUMERIC, and its declared scale would make some bounds wide.
        let ty = if ty.has_wide_numbers() { ColumnType::NUMERIC } else { ty };
        let (mut lower, mut upper) = (None, None);
        for (given, bound, inward) in
            [(&scan.range.lower, &mut lower, Ordering::Less), (&scan.range.upper, &mut upper, Ordering::Greater)]
        {
            let Some(plan::Bound { value, is_inclusive }) = given else { continue };
            let Some(key) = search_key(&*value.evaluate(&self.frame, self.budget)?, ty)? else { return Ok(None) };
            // `> 4.5` is `> 4` on integers, and `< 4.5` is `<= 4`.
            *bound = Some(Bound::new(key.value, if key.side.is_eq() { *is_inclusive } else { key.side == inward }));
        }
        if let Some(pattern) = &scan.range.pattern {
            let Value::Text(pattern) = &*pattern.evaluate(&self.frame, self.budget)? else { return Ok(None) };
            let (start, end) = prefix_range(pattern);
            (lower, upper) = (Some(Bound::new(start, true)), end.map(|end| Bound::new(end, false)));
        }
        let descending = scan.order.map_or(lower.is_none() && upper.is_some(), |order| order.descending);
        let (near, far) = if descending { (upper, lower) } else { (lower, upper) };
        let read = scan.columns.iter().map(|(at, _)| at).chain(columns);
        let field_count = read.max().map_or(0, |last| last + 1) + layout.table.first_column_field();
        let is_distinct = false;
        Ok(Some(BoundedScan {
            scan,
            local,
            layout,
            bucket_count,
            columns,
            descending,
            is_distinct,
            near,
            far,
            field_count,
            numeric_parts: numeric_parts(scan, layout, columns),
        }))
    }

    /// Reads the tuples with a prefix from an index without buckets, with the NULLs of the next column where the order
    /// wants them.
    fn scan_with_nulls(
        &mut self,
        search: &BoundedScan<'_>,
        prefix: &[&Value],
        tuple: &mut Tuple,
        consumer: Consumer<'_, 'a>,
    ) -> Step {
        let is_nullable = search.columns.get(prefix.len()).is_some_and(|at| search.layout.table.columns[*at].nullable);
        let is_open = search.scan.range.is_open();
        let moves_nulls = is_open && search.scan.order.is_some_and(|order| order.nulls_first == order.descending);
        let values = KeyPrefixRun {
            bucket: None,
            prefix,
            is_bounded: true,
            skips_nulls: is_nullable && (moves_nulls || !is_open),
        };
        if !is_nullable || !moves_nulls {
            return self.scan_run(search, values, tuple, consumer);
        }
        let with_null = [prefix, &[&Value::Null]].concat();
        let nulls = KeyPrefixRun { bucket: None, prefix: &with_null, is_bounded: false, skips_nulls: false };
        let [first, second] = if search.descending { [nulls, values] } else { [values, nulls] };
        match self.scan_run(search, first, tuple, consumer)? {
            Flow::Continue => self.scan_run(search, second, tuple, consumer),
            Flow::Stop => Ok(Flow::Stop),
        }
    }

    /// Gives the consumer the rows whose index keys begin with the prefix of `run`.
    pub(super) fn scan_run(
        &mut self,
        search: &BoundedScan<'_>,
        run: KeyPrefixRun<'_>,
        tuple: &mut Tuple,
        consumer: Consumer<'_, 'a>,
    ) -> Step {
        let (storage, scan) = (search.local.storage, search.scan);
        search.check_no_wide_keys(run, tuple, self.budget)?;
        let key = search.start_key_of(run, search.near.as_ref());
        self.budget.charge(Budget::SEEK)?;
        tuple.bytes.clear();
        if scan.index == 0 && run.prefix.len() == search.columns.len() {
            if !storage.get(scan.table, &key.bytes, &mut tuple.bytes)? {
                return Ok(Flow::Continue);
            }
            search.split(tuple, self.budget)?;
            return self.accept(search, tuple, consumer);
        }
        let mut cursor = storage.seek(scan.table, scan.index, key.direction, &key.bytes)?;
        while cursor.next_into(&mut tuple.bytes)? {
            search.split(tuple, self.budget)?;
            if !search.has_key_prefix(tuple, run, &key)? {
                break;
            }
            if self.accept(search, tuple, consumer)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
            if search.is_distinct && search.is_visible(tuple)? {
                // An unbounded run is that of the NULLs, which are all one value.
                if !run.is_bounded {
                    break;
                }
                let stored = search.field(tuple, search.columns[run.prefix.len()])?.to_vec();
                let next = search.start_key_of(run, Some(&Bound { value: Value::Null, stored, is_inclusive: false }));
                self.budget.charge(Budget::SEEK)?;
                cursor = storage.seek(scan.table, scan.index, next.direction, &next.bytes)?;
            }
            tuple.bytes.clear();
        }
        Ok(Flow::Continue)
    }

    /// Gives a tuple's row to the consumer, if it belongs to the buckets of the request.
    pub(super) fn accept(&mut self, search: &BoundedScan<'_>, tuple: &Tuple, consumer: Consumer<'_, 'a>) -> Step {
        let layout = search.layout;
        if !search.is_visible(tuple)? {
            return Ok(Flow::Continue);
        }
        self.rows_read += 1;
        self.budget.charge(search.scan.columns.len())?;
        for (position, slot) in &search.scan.columns {
            read_operand(search.field(tuple, *position)?, layout.table.columns[*position].ty, &mut self.frame[*slot])?;
        }
        consumer(self)
    }
}

fn numeric_parts(scan: &Scan, layout: &Layout, columns: &[usize]) -> Vec<usize> {
    let matters = |(part, at): &(usize, &usize)| match layout.table.columns[**at].ty {
        ty if !ty.has_wide_numbers() => false,
        _ if *part == scan.prefix.len() => !scan.range.is_open() || scan.order.is_some(),
        ty => ty == ColumnType::NUMERIC && layout.table.numeric_key_columns().all(|key| key != **at),
    };
    columns.iter().enumerate().take(scan.prefix.len() + 1).filter(matters).map(|(part, _)| part).collect()
}

impl BoundedScan<'_> {
    /// Box puts wide numbers after all decimals, so a run has its rows in order only if there are none.
    #[inline]
    pub fn check_no_wide_keys(&self, run: KeyPrefixRun<'_>, tuple: &mut Tuple, budget: &Budget) -> Outcome<()> {
        for prefix in self.numeric_parts.iter().filter_map(|part| run.prefix.get(..*part)) {
            let parent = KeyPrefixRun { prefix, is_bounded: true, ..run };
            let key = self.start_key_of(parent, Some(&Bound::new(Value::Text(String::new()), true)));
            budget.charge(Budget::SEEK)?;
            let ascending = Direction::new(false, false);
            tuple.bytes.clear();
            if self
                .local
                .storage
                .seek(self.scan.table, self.scan.index, ascending, &key.bytes)?
                .next_into(&mut tuple.bytes)?
            {
                self.split(tuple, budget)?;
                if self.has_key_prefix(tuple, KeyPrefixRun { is_bounded: false, ..parent }, &key)? {
                    return Err(wide_number());
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn is_visible(&self, tuple: &Tuple) -> Result<bool> {
        let is_foreign = self.layout.is_sharded() && !contains(self.local.buckets, bucket_of_stored(&tuple.bytes)?);
        Ok(!is_foreign && self.layout.is_visible(&tuple.bytes))
    }

    /// Builds the key at which a run starts, given its near bound.
    pub fn start_key_of(&self, run: KeyPrefixRun<'_>, near: Option<&Bound>) -> RunKey {
        let last = match near.filter(|_| run.is_bounded) {
            Some(bound) => Some((&bound.stored[..], bound.is_inclusive)),
            None => (run.skips_nulls && !self.descending).then_some((NIL, false)),
        };
        let mut bytes = Vec::with_capacity(32);
        write_array_len(&mut bytes, usize::from(run.bucket.is_some()) + run.prefix.len() + usize::from(last.is_some()));
        run.bucket.iter().for_each(|bucket| write_uint(&mut bytes, (*bucket).into()));
        let prefix_start = bytes.len();
        run.prefix.iter().for_each(|value| value.write_stored(&mut bytes));
        bytes.extend_from_slice(last.map_or(&[], |(stored, _)| stored));
        let is_exclusive = last.is_some_and(|(_, is_inclusive)| !is_inclusive);
        RunKey { direction: Direction::new(self.descending, is_exclusive), bytes, prefix_start }
    }

    /// Finds the fields of a tuple that was just read.
    #[inline]
    pub fn split(&self, tuple: &mut Tuple, budget: &Budget) -> Outcome<()> {
        budget.charge_row(tuple.bytes.len() / 4 + self.field_count * 4)?;
        let mut reader = Reader::new(&tuple.bytes);
        let count = reader.array_len()?.min(self.field_count);
        tuple.offsets.clear();
        tuple.offsets.push(tuple.bytes.len() - reader.rest().len());
        for _ in 0..count {
            reader.skip()?;
            tuple.offsets.push(tuple.bytes.len() - reader.rest().len());
        }
        Ok(())
    }

    /// The stored value of a column.
    #[inline]
    pub fn field<'t>(&'t self, tuple: &'t Tuple, position: usize) -> Result<&'t [u8]> {
        match tuple.offsets.get(position + self.layout.table.first_column_field()..) {
            Some([start, end, ..]) => Ok(&tuple.bytes[*start..*end]),
            // The tuple was written before the column was added, so the layout supplies the value.
            _ => self.layout.column(&tuple.bytes, position).ok_or_else(too_short),
        }
    }

    /// Whether a tuple that was found from the run's start still belongs to the run.
    pub fn has_key_prefix(&self, tuple: &Tuple, run: KeyPrefixRun<'_>, key: &RunKey) -> Result<bool> {
        if run.bucket.is_some() && run.bucket != Some(bucket_of_stored(&tuple.bytes)?) {
            return Ok(false);
        }
        let type_of = |position: usize| self.layout.table.columns[position].ty;
        let mut wanted = Reader::new(&key.bytes[key.prefix_start..]);
        for position in &self.columns[..run.prefix.len()] {
            let (found, wanted) = (self.field(tuple, *position)?, wanted.raw()?);
            if found != wanted && compare(type_of(*position), found, wanted).is_ne() {
                return Ok(false);
            }
        }
        let Some(position) = self.columns.get(run.prefix.len()).filter(|_| run.is_bounded) else { return Ok(true) };
        let found = self.field(tuple, *position)?;
        if found == NIL {
            return Ok(!run.skips_nulls);
        }
        Ok(self.far.as_ref().is_none_or(|far| match compare(type_of(*position), found, &far.stored) {
            Ordering::Equal => far.is_inclusive,
            order => order.is_gt() == self.descending,
        }))
    }
}

#[cold]
fn too_short() -> Error {
    Error::new(Code::Corrupted, "a stored tuple is too short")
}
