//! Throttles the source of a move or relocation according to the settings `balance` and `move_mib_per_s`.

use crate::host::{Deadline, clock};
use crate::node::Node;
use catalog::{Setting, State};
use model::{Code, Error, Result};
use sharding::MovePhase;
use std::cell::Cell;

/// The burst allowance: after sending below the rate limit, a source may make up for this much time.
const BURST_S: f64 = 0.05;

tx_local! {
    /// The time at which this instance may send again.
    static DUE_S: Cell<f64> = const { Cell::new(0.0) };
}

/// Counts bytes that were read for a copy. Rows that are sent again do not count: the copy would never catch up.
pub fn record_bytes_read(state: &State, bytes: usize) {
    let placement = &state.placement;
    let mut sources = placement
        .relocation
        .iter()
        .filter(|one| one.is_before_switch())
        .flat_map(|one| state.pending_replicasets(one))
        .collect::<Vec<_>>();
    sources.extend(
        placement.moves.values().filter(|record| record.phase == MovePhase::Copying).map(|record| &record.from),
    );
    sources.sort();
    sources.dedup();
    let bytes_per_s =
        (state.settings.integer_as_usize(Setting::MoveMibPerS) << 20) as f64 / sources.len().max(1) as f64;
    if bytes_per_s > 0.0 {
        DUE_S.set(DUE_S.get().max(clock::now_s() - BURST_S) + bytes as f64 / bytes_per_s);
    }
}

/// Waits until more may be read. Errors: `NotReady` at the deadline; `Cancelled`.
pub fn await_read_budget(node: &Node, deadline: Deadline) -> Result<()> {
    loop {
        let settings = node.state().settings.clone();
        let left_s =
            if settings.integer_as_usize(Setting::MoveMibPerS) == 0 { 0.0 } else { DUE_S.get() - clock::now_s() };
        let until = match settings.boolean(Setting::Balance) {
            true if left_s <= 0.0 => return Ok(()),
            _ if deadline.has_passed() || crate::host::fiber::is_cancelled() => {
                return Err(Error::new(Code::NotReady, "moves are paused or throttled"));
            }
            true => deadline.min(Deadline::after_ms((left_s * 1e3).ceil() as u64)),
            false => deadline,
        };
        node.catalog.changed.wait(until);
    }
}
