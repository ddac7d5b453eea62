//! Estimates the number of rows of each table in the whole cluster; DataFusion orders joins by these estimates.
//!
//! An instance that has buckets of a tier counts its own rows and extrapolates from its share of the buckets. An
//! instance without any requests the counts from a master that has some, before planning a statement, if its cached
//! counts are stale. Only the first statement waits for the response, and only briefly: planning works without
//! estimates.

use super::{fragments, schema};
use crate::host::{Call, Deadline, clock, fiber};
use crate::net::CallError;
use crate::node;
use crate::storage;
use catalog::State;
use model::msgpack::{Reader, write_array_len, write_str, write_uint};
use model::{Distribution, ReplicasetName, Result, Table, TableId, TierName};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

pub const ROW_COUNTS_RPC: &str = "picodata.peer.row_counts";

/// The age at which cached counts are stale.
const AGE_MAX_S: f64 = 5.0;
/// The timeout of the first request, which a statement waits for, and of later background requests.
const FIRST_TIMEOUT_MS: u64 = 200;
const TIMEOUT_MS: u64 = 2_000;

/// Up to this many tables are counted for each statement. Each further one adds to the time until the next count.
const TABLES_ALWAYS_COUNTED: usize = 500;
const AGE_PER_TABLE_S: f64 = 0.000_05;

type Counts = HashMap<TableId, u64>;

/// The counts received from another instance, and the state of the last request.
#[derive(Default)]
struct RemoteCounts {
    counts: Counts,
    /// The time of the last request, and the schema version at that time.
    requested_s: f64,
    version: u64,
    is_requesting: bool,
    /// The number of consecutive failed requests.
    failures: usize,
}

tx_local! {
    static COUNTED_S: Cell<f64> = const { Cell::new(f64::MIN) };
    static REMOTE_COUNTS: RefCell<HashMap<TierName, RemoteCounts>> = RefCell::default();
    /// The number of buckets of each tier that this replicaset owns, and that of all, in the current catalog.
    static SHARES: RefCell<HashMap<TierName, (u64, u64)>> = RefCell::default();
}

/// Brings the estimates up to date, for the statement that is planned next. May yield.
///
/// Errors: `NotReady` before this instance has a storage.
pub fn refresh(deadline: Deadline) -> Result<()> {
    let Some(schema) = schema::current() else { return Ok(()) };
    let state = &schema.state;
    let age_max_s = state.table_count().saturating_sub(TABLES_ALWAYS_COUNTED) as f64 * AGE_PER_TABLE_S;
    if clock::now_s() - COUNTED_S.get() < age_max_s {
        return Ok(());
    }
    COUNTED_S.set(clock::now_s());
    let (mut counts, elsewhere) = local_counts()?;
    for tier in elsewhere {
        refresh_remote_counts(state, &tier, deadline);
        REMOTE_COUNTS.with_borrow(|cached| {
            let of_tier = cached.get(&tier).into_iter().flat_map(|cached| &cached.counts);
            counts.extend(of_tier.map(|(table, rows)| (*table, *rows)));
        });
    }
    schema::publish_row_estimates(counts);
    Ok(())
}

/// Estimates the rows of one table; 0 if that is not possible. Yields only if no bucket of its tier is here.
pub fn row_count(table: &Table, deadline: Deadline) -> u64 {
    let count = |tier: &TierName| {
        refresh_remote_counts(&schema::current()?.state, tier, deadline);
        REMOTE_COUNTS.with_borrow(|cached| cached.get(tier)?.counts.get(&table.id).copied())
    };
    match local_count(table) {
        Some(Ok(rows)) => rows,
        Some(Err(tier)) => count(tier).unwrap_or(0),
        None => 0,
    }
}

pub fn on_catalog_change() {
    SHARES.with_borrow_mut(HashMap::clear);
}

/// Returns the estimate that follows from the local rows, or else the table's tier, of which this instance has no bucket.
fn local_count(table: &Table) -> Option<Result<u64, &TierName>> {
    let here = storage::get().and_then(|storage| storage.row_count(table.id)).ok()?;
    let Distribution::Sharded { tier, .. } = &table.distribution else { return Some(Ok(here)) };
    let (owned, all) = SHARES.with_borrow(|shares| shares.get(tier).copied()).or_else(|| {
        let schema = schema::current()?;
        let (map, me) = (schema.state.placement.map(tier)?, schema.state.topology.instances.get(&schema.me));
        let share = (u64::from(me.map_or(0, |me| map.count_of(&me.replicaset))), u64::from(map.bucket_count()));
        SHARES.with_borrow_mut(|shares| shares.insert(tier.clone(), share));
        Some(share)
    })?;
    Some(here.saturating_mul(all).checked_div(owned).ok_or(tier))
}

/// Returns the estimates that follow from the local rows, and the tiers in which this instance has no bucket.
fn local_counts() -> Result<(Counts, BTreeSet<TierName>)> {
    let (mut counts, mut elsewhere) = (Counts::new(), BTreeSet::new());
    for layout in storage::get()?.tables().iter() {
        match local_count(&layout.table) {
            Some(Ok(rows)) => _ = counts.insert(layout.table.id, rows),
            Some(Err(tier)) => _ = elsewhere.insert(tier.clone()),
            None => {}
        }
    }
    Ok((counts, elsewhere))
}

/// Requests a tier's counts if they are missing or stale. Waits only for the first request.
fn refresh_remote_counts(state: &State, tier: &TierName, deadline: Deadline) {
    let now_s = clock::now_s();
    let version = state.schema.version;
    let due = REMOTE_COUNTS.with_borrow_mut(|cached| {
        let is_first = !cached.contains_key(tier);
        let cached = cached.entry(tier.clone()).or_default();
        let is_known = cached.version == version && now_s - cached.requested_s < AGE_MAX_S;
        if cached.is_requesting || (is_known && !is_first) {
            return None;
        }
        (cached.requested_s, cached.version, cached.is_requesting) = (now_s, version, true);
        Some((is_first, cached.failures))
    });
    let Some((is_first, failures)) = due else { return };
    let tier = tier.clone();
    let Some(owner) = owner_of_most(state, &tier, failures) else { return record_result(&tier, None) };
    if is_first {
        // Leave most of the time to the statement itself.
        let share = Deadline::after(Duration::from_secs_f64(deadline.left_s().max(0.0) / 4.0));
        fetch_counts(&owner, &tier, Deadline::after_ms(FIRST_TIMEOUT_MS).min(share));
    } else {
        let of = tier.clone();
        if fiber::spawn("pico_counts", move || fetch_counts(&owner, &of, Deadline::after_ms(TIMEOUT_MS))).is_err() {
            record_result(&tier, None);
        }
    }
}

/// Returns the replicaset with the most buckets of a tier, whose estimates are the best; after each failure, the next
/// one.
fn owner_of_most(state: &State, tier: &TierName, failures: usize) -> Option<ReplicasetName> {
    let map = state.placement.map(tier)?;
    let names: BTreeSet<&ReplicasetName> = map.ranges().iter().map(|range| &range.replicaset).collect();
    let mut owners: Vec<&ReplicasetName> = names.into_iter().collect();
    owners.sort_by_key(|owner| std::cmp::Reverse(map.count_of(owner)));
    owners.get(failures % owners.len().max(1)).map(|owner| (*owner).clone())
}

/// Requests counts from a master and caches them. A failure is only logged: the statement is planned without them.
fn fetch_counts(owner: &ReplicasetName, tier: &TierName, deadline: Deadline) {
    match counts_at(owner, tier, deadline) {
        Ok(counts) => record_result(tier, Some(counts)),
        Err(error) => {
            let is_first_failure =
                REMOTE_COUNTS.with_borrow(|cached| cached.get(tier).is_none_or(|cached| cached.failures == 0));
            if is_first_failure {
                log::info!("cannot get the table sizes of tier \"{tier}\": {error}");
            }
            record_result(tier, None);
        }
    }
}

/// Records the result of a request. The old counts are kept if it failed, or if the master no longer has any bucket.
fn record_result(tier: &TierName, answer: Option<Counts>) {
    REMOTE_COUNTS.with_borrow_mut(|cached| {
        let cached = cached.entry(tier.clone()).or_default();
        cached.is_requesting = false;
        match answer {
            Some(counts) if !counts.is_empty() => (cached.counts, cached.failures) = (counts, 0),
            _ => cached.failures += 1,
        }
    });
}

fn counts_at(owner: &ReplicasetName, tier: &TierName, deadline: Deadline) -> Result<Counts> {
    let address = fragments::master_of(owner)?;
    let mut args = Vec::new();
    write_array_len(&mut args, 1);
    write_str(&mut args, tier.as_str());
    let answer = node::get()?.call(&address, ROW_COUNTS_RPC, &args, deadline).map_err(CallError::into_read_error)?;
    let mut reader = Reader::new(&answer);
    let mut counts = Counts::new();
    for _ in 0..reader.array_len()? {
        reader.array_len()?;
        let (table, rows) = (reader.uint()?, reader.uint()?);
        // Skip ids from a later version that do not fit: no table here has them.
        counts.extend(TableId::try_from(table).map(|table| (table, rows)));
    }
    Ok(counts)
}

/// `picodata.peer.row_counts(tier)`: `[[table id, rows], ...]` of the tier's tables, as this instance estimates them
/// from its own rows; nothing when it has no bucket of the tier.
pub fn serve_row_counts(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let tier: TierName = reader.str()?.into();
    let Some(schema) = schema::current() else { return call.reply(&[0x90]) };
    let (counts, _) = local_counts()?;
    let is_of_tier = |table: &TableId| {
        let distribution = schema.state.table_by_id(*table).map(|table| &table.distribution);
        matches!(distribution, Some(Distribution::Sharded { tier: of, .. }) if *of == tier)
    };
    let of_tier: Vec<_> = counts.iter().filter(|(table, _)| is_of_tier(table)).collect();
    let mut out = Vec::with_capacity(of_tier.len() * 12 + 5);
    write_array_len(&mut out, of_tier.len());
    for (table, rows) in of_tier {
        write_array_len(&mut out, 2);
        write_uint(&mut out, u64::from(*table));
        write_uint(&mut out, *rows);
    }
    call.reply(&out)
}
