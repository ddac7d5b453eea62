//! Fuzzes the on-disk Raft log. Checksums are recomputed here, so that the fuzzed payloads get decoded.

use crate::harness::{joined, parts};
use consensus::{Config, Log, LogRow, Node, StateKey, WriteBatch};
use model::msgpack::Reader;
use xxhash_rust::xxh3::xxh3_64;

const VERSION: u8 = 1;
/// The kind of a record that is an entry. The others are in the order of `KEYS`.
const ENTRY: u8 = 1;
const KEYS: [StateKey; 4] = [StateKey::HardState, StateKey::Membership, StateKey::Compacted, StateKey::Applied];

/// A record from its kind and its content.
fn record(kind: u8, payload: &[u8]) -> Vec<u8> {
    let sum = (xxh3_64(payload).wrapping_add(kind.into()) as u32).to_le_bytes();
    [&[VERSION, kind], &sum[..], payload].concat()
}

pub fn run(data: &[u8]) {
    let (mut rows, mut state) = (Vec::new(), Vec::new());
    for part in parts(data) {
        let Some((kind, payload)) = part.split_first() else { continue };
        let bytes = record(*kind, payload);
        match kind.checked_sub(ENTRY + 1).and_then(|at| KEYS.get(usize::from(at))) {
            Some(key) => state.push((*key, bytes)),
            None => {
                let mut numbers = Reader::new(payload);
                let (index, term) = (numbers.uint().unwrap_or(0), numbers.uint().unwrap_or(0));
                rows.push(LogRow { index, term, bytes });
            }
        }
    }
    let Ok(log) = Log::restore(rows, state) else { return };
    let _ = log.replay(0).map(Iterator::count);
    let Ok(mut node) = Node::new(Config::new(1, 7), log) else { return };
    for _ in 0..3 {
        let _ = node.campaign();
        while node.has_ready() {
            let Ok(ready) = node.ready() else { return };
            if node.persisted(ready.number).is_err() {
                return;
            }
        }
        let _ = node.tick();
    }
}

/// Returns the logs of a single node that becomes leader and accepts some entries.
pub fn seeds() -> Vec<Vec<u8>> {
    let (log, first) = Log::bootstrap(1);
    let mut node = Node::new(Config::new(1, 7), log).expect("a node on its first log");
    let mut written = vec![first];
    node.campaign().expect("it is a voter");
    let mut seeds = Vec::new();
    for step in 0..4_u8 {
        while node.has_ready() {
            let ready = node.ready().expect("a sound node");
            node.persisted(ready.number).expect("a sound node");
            written.push(ready.persist);
        }
        seeds.push(encoded(&written));
        let _ = node.propose(vec![step; 3], vec![step]);
        let _ = node.propose_members(&[1], &[2], Vec::new());
    }
    seeds
}

fn encoded(written: &[WriteBatch]) -> Vec<u8> {
    let mut state = std::collections::BTreeMap::new();
    written.iter().for_each(|persist| state.extend(persist.state.iter().cloned()));
    let rows = written.iter().flat_map(|persist| persist.entries.iter().map(|row| &row.bytes));
    // Without version and checksum.
    joined(state.values().chain(rows).map(|bytes| [&bytes[1..2], &bytes[6..]].concat()))
}
