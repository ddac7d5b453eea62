//! Chooses the index through which a table is read, and the replicasets that can have its rows.
//!
//! The conditions that the chosen range enforces exactly are dropped, and the others stay in a filter. `combined` tries
//! plans of several scans against the best single one.

use super::advice::better_index;
use super::cost::Cost;
use super::estimates::Estimator;
use super::restrictions::{Kind, Restriction, Restrictions};
use super::{Location, Needs, Planner, ShardingKey, Stream, unsupported};
use crate::plan::{KeySource, KeyValues, Node, Range, Routing, Scan, ScanOrder, WideScan};
use crate::relation::JoinKind;
use crate::{Expr, Slot};
use model::{ColumnType, Result, Table};
use std::sync::Arc;

/// The guesses for a table that is small or has no statistics. They suit a large one, so that its plans do not depend
/// on how few rows it has at first.
const ROWS_OF_A_TABLE: f64 = 10_000.0;
const ROWS_OF_A_BUCKET: f64 = 30.0;
const ROWS_OF_A_VALUE: f64 = 10.0;
const FILTER_SHARE: f64 = 0.2;
/// The cost of visiting every bucket.
const BUCKETS: f64 = 1_500.0;

/// A table in a query, with the position and the slot of each column.
#[derive(Clone, Copy)]
pub(super) struct Source<'s> {
    pub table: &'s Arc<Table>,
    pub columns: &'s [(usize, Slot)],
}

/// A table with the restrictions on its columns.
pub(super) struct Restricted<'r> {
    source: Source<'r>,
    needs: &'r Needs,
    restrictions: Restrictions,
}

/// One way to read a table.
pub(super) struct AccessPath {
    pub scan: Scan,
    /// The indexes of the conditions that the scan enforces, so that no filter needs to check them.
    enforced: Vec<usize>,
    pub sorted: usize,
    is_one_row: bool,
    /// Whether the rows with one prefix are next to each other in the index.
    pub is_one_run: bool,
    /// The rows in the range, and those of them that meet all conditions.
    rows_read: f64,
    pub rows: f64,
    pub cost: Cost,
}

impl Planner<'_> {
    pub(super) fn table(&mut self, source: Source<'_>, mut needs: Needs) -> Result<Stream> {
        if self.tables.iter().all(|known| known.id != source.table.id) {
            self.tables.push(Arc::clone(source.table));
        }
        // A condition that reads no column of the table is tested once, before the scan.
        let is_of_arguments = |condition: &mut Expr| condition.reads_only(&|slot| needs.known.contains(&slot));
        let gate = Stream::single().filter(needs.conditions.extract_if(.., is_of_arguments).collect()).node;
        let (needs, restricted) = (&needs, Restricted::new(source, &needs));
        let (location, sharding_key) = restricted.location()?;
        let mut stream = self.cheapest_read(&restricted, source, needs, &needs.conditions);
        self.uses_statistics |= !stream.has_at_most_one_row;
        if let Some(columns) =
            self.estimator.table_rows(source.table).and_then(|_| better_index(source, needs, &stream))
        {
            stream.wide_scans.push(WideScan {
                table: Arc::clone(source.table),
                is_full: false,
                better_index: Some(columns),
            });
        }
        if let Some(rows) = self.estimator.small_table_rows(source.table) {
            stream.rows = rows * self.estimator.selectivity(&needs.conditions, &needs.known);
            stream.cost = Cost::streaming(stream.cost.total.min(rows));
        }
        if !matches!(gate, Node::Single) {
            stream = self.counted(stream).then(|scan| Node::join(gate, *scan, JoinKind::Inner));
        }
        let row_key = source.table.primary_key.iter().map(|position| source.slot_of(*position)).collect();
        Ok(Stream { location, sharding_key, row_key, ..stream })
    }

    /// Builds the scan of an access path, with the filter above it.
    pub(super) fn scan(&mut self, source: Source<'_>, path: AccessPath, needs: &Needs) -> Stream {
        let is_unrestricted = path.scan.prefix.is_empty() && path.scan.range.is_open();
        let stops_early = needs.stops_after.is_some() && (needs.order.is_empty() || path.sorted > 0);
        let is_full = is_unrestricted && !stops_early && path.scan.sharding_key.is_none();
        let stream = Stream {
            node: Node::Scan(Box::new(path.scan)),
            sorted: path.sorted,
            has_at_most_one_row: path.is_one_row,
            rows: path.rows_read,
            cost: path.cost,
            wide_scans: Vec::from_iter(is_full.then(|| WideScan {
                table: Arc::clone(source.table),
                is_full,
                better_index: None,
            })),
            ..Stream::single()
        };
        let remaining = needs.conditions.iter().enumerate().filter(|(number, _)| !path.enforced.contains(number));
        let remaining = remaining.map(|(_, condition)| condition.clone()).collect();
        Stream { rows: path.rows, ..self.counted(stream).filter(remaining) }
    }
}

impl Source<'_> {
    pub fn slot_of(self, position: usize) -> Option<Slot> {
        self.columns.iter().find(|(own, _)| *own == position).map(|(_, slot)| *slot)
    }

    pub fn position_of(self, slot: Slot) -> Option<usize> {
        self.columns.iter().find(|(_, own)| *own == slot).map(|(position, _)| *position)
    }

    /// The key columns of an index, without the bucket id.
    pub fn key_of(&self, index: u32) -> &[usize] {
        self.table.indexes.iter().find(|it| it.id == index).map_or(&self.table.primary_key, |it| &it.columns)
    }
}

impl AccessPath {
    /// The cost by which the paths of a table are compared. Without an order, the narrowest path finds the first rows
    /// soonest too, so only ordered ones gain from a LIMIT.
    fn cost_for(&self, needs: &Needs) -> f64 {
        let needed = needs.stops_after.map_or(self.cost.total, |wanted| self.cost.of_first(wanted, self.rows));
        if self.scan.order.is_some() { 0.9 * needed } else { self.cost.total }
    }
}

impl<'r> Restricted<'r> {
    pub fn new(source: Source<'r>, needs: &'r Needs) -> Self {
        let mut restrictions = Restrictions::of(&needs.conditions, &needs.known);
        let is_usable = |restriction: &mut Restriction| {
            let Some(column) = source.position_of(restriction.column).map(|at| &source.table.columns[at]) else {
                return false;
            };
            match &restriction.kind {
                Kind::Values(KeyValues::NotDistinct(value)) if !column.nullable => {
                    restriction.kind = Kind::Values(KeyValues::One(value.clone()));
                    true
                }
                Kind::Pattern(_) => model::text::is_text(column.ty),
                Kind::NotNull => column.nullable,
                Kind::Values(_) | Kind::Lower(_) | Kind::Upper(_) => true,
            }
        };
        restrictions.0.retain_mut(is_usable);
        Self { source, needs, restrictions }
    }

    fn equalities(&self, position: usize) -> impl Iterator<Item = &Expr> {
        self.source.slot_of(position).into_iter().flat_map(|slot| self.restrictions.equalities(slot))
    }

    fn values(&self, position: usize) -> Option<(&KeyValues, Option<usize>)> {
        self.restrictions.values(self.source.slot_of(position)?)
    }

    /// Returns an access path for each index, the cheapest first.
    pub fn paths(&self, estimator: &mut Estimator<'_>) -> Vec<AccessPath> {
        let table = self.source.table;
        let secondary = table.built_indexes().map(|index| (index.id, index.unique));
        let indexes = [(0, true)].into_iter().chain(secondary);
        let mut paths: Vec<_> = indexes.map(|(index, is_unique)| self.path(index, is_unique, estimator)).collect();
        if let Some(table_rows) = estimator.table_rows(table) {
            let share = estimator.selectivity(&self.needs.conditions, &self.needs.known);
            let narrowest = paths.iter().map(|path| path.rows_read).fold(table_rows, f64::min);
            // Conditions are seldom independent, so do not expect much less than one row.
            let rows = (table_rows * share).min(narrowest).max(1.0 / table_rows);
            paths.iter_mut().for_each(|path| path.rows = rows);
        }
        paths.sort_by(|a, b| a.cost_for(self.needs).total_cmp(&b.cost_for(self.needs)));
        paths
    }

    fn path(&self, index: u32, is_unique: bool, estimator: &mut Estimator<'_>) -> AccessPath {
        let (table, key) = (self.source.table, self.source.key_of(index));
        let fixed: Vec<_> = key.iter().map_while(|column| self.values(*column)).collect();
        let mut enforced: Vec<usize> = fixed.iter().filter_map(|(_, condition)| *condition).collect();
        let prefix: Vec<KeyValues> = fixed.into_iter().map(|(values, _)| values.clone()).collect();
        let next = key.get(prefix.len()).and_then(|position| self.source.slot_of(*position));
        let range = next.map(|column| self.restrictions.range(column, &mut enforced)).unwrap_or_default();
        let columns = self.source.columns.to_vec();
        let mut scan = Scan { table: table.id, index, prefix, range, order: None, sharding_key: None, columns };
        let has_buckets = index == 0 && !table.is_global();
        if has_buckets {
            scan.sharding_key = self.key_sources(&scan, key);
        }
        let tries_keys = scan.sharding_key.iter().flatten().any(|source| matches!(source, KeySource::Range));
        let is_one_run = !has_buckets || scan.sharding_key.is_some() && !tries_keys;
        // A unique index can have any number of NULLs.
        let has_nulls = scan.prefix.iter().any(|values| matches!(values, KeyValues::NotDistinct(_)));
        let is_lookup = is_unique && scan.prefix.len() == key.len() && !has_nulls;
        let lists = scan.prefix.iter().filter(|values| !values.is_single());
        let key_count: f64 = lists.map(|list| estimator.list_length(list.expr())).product();
        let is_one_row = is_lookup && scan.prefix.iter().all(KeyValues::is_single);
        let sorted = if is_one_row { self.needs.order.len() } else { self.choose_order(&mut scan, key, is_one_run) };
        let near = if scan.order.is_some_and(|order| order.descending) { &scan.range.upper } else { &scan.range.lower };
        if tries_keys && scan.order.is_some() && near.is_none() {
            scan.sharding_key = None;
        }
        let rows_read = match estimator.table_rows(table) {
            _ if is_lookup => key_count,
            Some(table_rows) => table_rows * self.share_read(&scan, key, estimator),
            None => key_count * self.guess_rows(&scan, key, has_buckets && is_one_run),
        };
        let mut cost = Cost::streaming(rows_read.max(key_count));
        if sorted < self.needs.order.len() {
            // A sort reads all rows that agree on the sorted keys before it returns the first.
            let ordered = self.needs.order[..sorted].iter().filter(|key| !self.is_fixed(key.slot));
            let peer_share = |slot| estimator.column(slot).map_or(0.0, |column| column.peer_share());
            cost.startup = cost.total * ordered.map(|key| peer_share(key.slot)).product::<f64>().min(1.0);
        }
        let is_cursor = |it: &Expr| matches!(it, Expr::Or(_)) && !it.reads_only(&|slot| Some(slot) != next);
        if scan.order.is_some() && self.needs.conditions.iter().any(is_cursor) {
            // The rows after a cursor such as `(a, b) > (1, 2)` are next to each other, and may come late in this order.
            cost.startup = cost.startup.max(cost.total / 2.0);
        }
        let is_restricted = !scan.prefix.is_empty() || !scan.range.is_open();
        let cost = match &scan.sharding_key {
            None if has_buckets && (scan.order.is_some() || is_restricted) => cost.after(BUCKETS),
            Some(_) if tries_keys => Cost { total: 2.0 * cost.total, ..cost },
            _ => cost,
        };
        let is_filtered = enforced.len() < self.needs.conditions.len();
        let rows = if is_filtered { (rows_read * FILTER_SHARE).max(1.0) } else { rows_read };
        AccessPath { scan, enforced, sorted, is_one_row, is_one_run, rows_read, rows, cost }
    }

    /// The share of a large table's rows that are in the range of a scan.
    fn share_read(&self, scan: &Scan, key: &[usize], estimator: &mut Estimator<'_>) -> f64 {
        let mut slots = key.iter().map_while(|position| self.source.slot_of(*position));
        let of_prefix = scan.prefix.iter().zip(&mut slots).map(|(values, slot)| estimator.values_share(slot, values));
        of_prefix.product::<f64>() * slots.next().map_or(1.0, |slot| estimator.range_share(slot, &scan.range))
    }

    fn guess_rows(&self, scan: &Scan, key: &[usize], is_one_bucket: bool) -> f64 {
        let mut rows = if is_one_bucket { ROWS_OF_A_BUCKET } else { ROWS_OF_A_TABLE };
        for (column, values) in key.iter().zip(&scan.prefix) {
            let is_boolean = self.source.table.columns[*column].ty == ColumnType::Boolean;
            // NULL often marks the usual state, as in `deleted_at IS NULL`.
            let is_common = is_boolean || *values == KeyValues::NotDistinct(Expr::NULL);
            rows = if is_common { rows / 2.0 } else { (rows / 2.0).min(ROWS_OF_A_VALUE) };
        }
        rows /= match &scan.range {
            Range { lower: Some(_), upper: Some(_), .. } | Range { pattern: Some(_), .. } => 30.0,
            Range { lower: None, upper: None, .. } => 1.0,
            _ => 3.0,
        };
        rows.max(2.0)
    }

    /// Finds where a scan of the primary index gets each column of the sharding key.
    fn key_sources(&self, scan: &Scan, key: &[usize]) -> Option<Vec<KeySource>> {
        let (table, is_bounded) = (self.source.table, scan.range.lower.is_some() || scan.range.upper.is_some());
        let source = |column: &usize| match key.iter().position(|part| part == column)? {
            at if at < scan.prefix.len() => Some(KeySource::Prefix(at)),
            at if at == scan.prefix.len() && is_bounded && table.columns[*column].ty.is_integer() => {
                Some(KeySource::Range)
            }
            _ => self.equalities(*column).next().cloned().map(KeySource::Value),
        };
        table.sharding_key()?.iter().map(source).collect()
    }

    /// Whether a slot has the same value in all rows that meet the conditions.
    fn is_fixed(&self, slot: Slot) -> bool {
        self.needs.known.contains(&slot) || self.restrictions.values(slot).is_some_and(|(values, _)| values.is_single())
    }

    /// Sets the direction of a scan, and returns the number of leading sort keys that its rows are ordered by.
    fn choose_order(&self, scan: &mut Scan, key: &[usize], is_one_run: bool) -> usize {
        let mut varying =
            key.iter().enumerate().filter(|(at, _)| !scan.prefix.get(*at).is_some_and(KeyValues::is_single));
        for (sorted, wanted) in self.needs.order.iter().enumerate().filter(|(_, key)| !self.is_fixed(key.slot)) {
            let column = self.source.position_of(wanted.slot);
            let Some((at, position)) = varying.next().filter(|(_, position)| column == Some(**position)) else {
                return sorted;
            };
            let natural = ScanOrder { descending: wanted.descending, nulls_first: !wanted.descending };
            let is_possible = match at.cmp(&scan.prefix.len()) {
                _ if scan.order.is_some_and(|order| order.descending != wanted.descending) => false,
                std::cmp::Ordering::Less => true,
                // Merging all buckets pays only if few rows are read.
                std::cmp::Ordering::Equal => {
                    is_one_run || self.needs.stops_after.is_some() || scan.sharding_key.is_some()
                }
                std::cmp::Ordering::Greater => {
                    let column = &self.source.table.columns[*position];
                    let has_order = !column.nullable || wanted.nulls_first == natural.nulls_first;
                    is_one_run && has_order && !column.ty.has_wide_numbers()
                }
            };
            if !is_possible {
                return sorted;
            }
            let order = scan.order.get_or_insert(natural);
            if at == scan.prefix.len() {
                order.nulls_first = wanted.nulls_first;
            }
        }
        self.needs.order.len()
    }

    /// Decides where the rows are, and which expressions equal their sharding key.
    fn location(&self) -> Result<(Location, Option<ShardingKey>)> {
        let table = self.source.table;
        let Some(key) = table.sharding_key() else { return Ok((Location::Anywhere { reads_tables: true }, None)) };
        let with_own_slots = |others: Vec<Vec<Expr>>| {
            let column =
                |(at, others): (&usize, _)| Some([vec![Expr::Slot(self.source.slot_of(*at)?)], others].concat());
            let columns = key.iter().zip(others).map(column).collect::<Option<_>>()?;
            Some(ShardingKey { table: Arc::clone(table), columns })
        };
        if let Some(outer) = &self.needs.outer
            && outer.table.has_same_tiering(table)
            && outer.table.has_same_key_hashing(table)
            && key.iter().zip(&outer.columns).all(|(at, equal)| self.equalities(*at).any(|value| equal.contains(value)))
        {
            return Ok((Location::Anywhere { reads_tables: true }, with_own_slots(outer.columns.clone())));
        }
        let location = match key.iter().map(|at| Some(self.values(*at)?.0.clone())).collect::<Option<Vec<_>>>() {
            Some(values) => {
                let is_one_storage = values.iter().all(KeyValues::is_single);
                Location::Storages { routing: Routing::Keys(Arc::clone(table), values), is_one_storage }
            }
            None if self.restricts_tiers(key) => {
                return Err(unsupported("it selects tiers by a part or a range of the sharding key"));
            }
            None => Location::Storages { routing: Routing::All(Arc::clone(table)), is_one_storage: false },
        };
        Ok((location, with_own_slots(key.iter().map(|at| self.equalities(*at).cloned().collect()).collect())))
    }

    /// Whether the conditions may exclude some of the table's tiers. Such a query must not depend on those tiers.
    fn restricts_tiers(&self, key: &[usize]) -> bool {
        let tiering = self.source.table.location.present.as_ref().filter(|tiering| !tiering.rules.is_empty());
        let column = tiering.and_then(|tiering| self.source.slot_of(*key.get(tiering.part)?));
        column.is_some_and(|column| self.restrictions.on(column).next().is_some())
    }
}
