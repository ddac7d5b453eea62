//! Tracks replicasets that have no member which could become master. Requests wait for such a replicaset only as long
//! as a restart usually takes; after that they fail at once, whatever their own timeout.

use crate::host::clock;
use catalog::{Instance, State};
use model::{Code, Error, ReplicasetName, Result, sqlstate};
use std::cell::RefCell;
use std::collections::BTreeMap;

const WAIT_S: f64 = 10.0;

#[derive(Clone, Copy)]
struct Outage {
    /// The highest catalog version among the records of the replicaset's in-sync members. It changes when one of them
    /// restarts.
    version: u64,
    since_s: f64,
}

tx_local! {
    static OUTAGES: RefCell<BTreeMap<ReplicasetName, Outage>> = const { RefCell::new(BTreeMap::new()) };
}

/// Updates the list of outages after a catalog change.
pub(super) fn on_catalog_change(state: &State) {
    let (before, topology) = (OUTAGES.take(), &state.topology);
    let outages = topology.replicasets.values().filter_map(|replicaset| {
        let in_sync = || replicaset.in_sync.iter().filter_map(|name| topology.instances.get(name));
        if in_sync().any(Instance::is_online) {
            return None;
        }
        let version = in_sync().map(|member| member.version).max().unwrap_or(0);
        let known = before.get(&replicaset.name).copied().filter(|known| known.version == version);
        Some((replicaset.name.clone(), known.unwrap_or_else(|| Outage { version, since_s: clock::now_s() })))
    });
    OUTAGES.set(outages.collect());
}

/// Errors: `Timeout`, which is never retried, when the replicaset has been down for too long.
#[inline]
pub fn check_not_down_too_long(replicaset: &ReplicasetName) -> Result<()> {
    let down_s = OUTAGES.with_borrow(|outages| outages.get(replicaset).map(|outage| clock::now_s() - outage.since_s));
    let Some(down_s) = down_s.filter(|down_s| *down_s >= WAIT_S) else { return Ok(()) };
    let message = format!("replicaset {replicaset} has no master: no member in sync has been online for {down_s:.0} s");
    // With a SQLSTATE of its own, the PostgreSQL port does not take it for the end of `statement_timeout`.
    Err(Error::precise(Code::Timeout, sqlstate::QUERY_CANCELED, message)
        .with_hint("start a member that is in sync; picodata.status() lists them"))
}
