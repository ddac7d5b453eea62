//! `vshard.router.map_callrw`: runs a function on several masters while no bucket moves between them.
//!
//! 1. The router takes a hold on each master (`storage::holds`). The function has run nowhere if that fails.
//! 2. It assigns the buckets to their owners, and calls all of these at once.
//! 3. It releases the holds.

use super::rpc::Request;
use super::{Buckets, RoutedCall, send};
use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline, fiber, random};
use catalog::State;
use model::msgpack::{Reader, write_array_len, write_map_len, write_nil, write_str, write_uint};
use model::options::items;
use model::{Error, ReplicasetName, Result};
use sharding::{BucketRange, MovePhase};
use std::collections::{BTreeMap, BTreeSet};
use wire::message::decode;

const FIBERS_MAX: usize = 256;
/// The holds of a router that has died block moves for this long at most, whatever the timeout of its call.
const HOLD_MS_MAX: u64 = 300_000;
const RELEASE_TIMEOUT_MS: u64 = 1_000;
const ERROR_BYTES_MAX: usize = 511;

/// The vshard bucket ids that a call is limited to, each with the MessagePack of its own argument if it has one.
type Selection<'a> = Vec<(u64, Option<&'a [u8]>)>;

/// The part of a call that one replicaset runs.
#[derive(Default)]
struct Part<'a> {
    buckets: Vec<BucketRange>,
    arguments: Vec<(u64, &'a [u8])>,
}

type Outcomes = Vec<(ReplicasetName, Result<Vec<u8>>)>;

/// Takes the arguments of `core.vshard_call`, with the target `{}` for all buckets, or `{ids = [...][, arguments =
/// [...]]}`. Replies with `[replicaset, results]` or `[replicaset, nil, error number, message]` for each replicaset.
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let bytes = call.copy_args();
    let (routed, target) = RoutedCall::read(call, &bytes, &["ids", "arguments"])?;
    let selection = target.raw("ids").map(|ids| read_selection(ids, target.array("arguments")?)).transpose()?;
    let (hold, mut held) = (random::number(), BTreeSet::new());
    let outcomes = hold_and_run(&routed, selection.as_ref(), hold, &mut held);
    release(&routed, hold, held);
    call.reply(&write_outcomes(outcomes?))
}

fn read_selection<'a>(ids: &[u8], arguments: &'a [u8]) -> Result<Selection<'a>> {
    let mut arguments = items(arguments)?.into_iter();
    items(ids)?.into_iter().map(|id| Ok((Reader::new(id).uint()?, arguments.next()))).collect()
}

fn split<'a>(state: &State, selection: Option<&Selection<'a>>) -> Result<BTreeMap<ReplicasetName, Part<'a>>> {
    let (buckets, mut parts) = (Buckets::of(state)?, BTreeMap::<_, Part<'_>>::new());
    let Some(selection) = selection else {
        for range in buckets.map.ranges() {
            parts.entry(range.replicaset.clone()).or_default().buckets.push(range.buckets);
        }
        return Ok(parts);
    };
    for (id, argument) in selection {
        let (owner, bucket) = buckets.locate(*id)?;
        let part = parts.entry(owner.clone()).or_default();
        part.buckets.push(BucketRange::new(bucket, bucket));
        part.arguments.extend(argument.map(|argument| (*id, argument)));
    }
    Ok(parts)
}

/// Takes holds on the owners of the buckets and on the destinations of their moves, and then runs the function. Holds
/// are taken one at a time in the order of the names, so that two calls do not wait for each other through a move.
fn hold_and_run(
    routed: &RoutedCall,
    selection: Option<&Selection<'_>>,
    hold: i64,
    held: &mut BTreeSet<ReplicasetName>,
) -> Result<Outcomes> {
    let (node, deadline) = (routed.node, routed.deadline.min(Deadline::after_ms(HOLD_MS_MAX)));
    loop {
        let state = node.state();
        let parts = split(&state, selection)?;
        let moves = state.placement.moves.values().filter(|m| m.phase != MovePhase::Aborted);
        let destinations = moves.filter(|m| parts.contains_key(&m.from)).map(|m| &m.to);
        let lacking: BTreeSet<_> = parts.keys().chain(destinations).filter(|it| !held.contains(*it)).cloned().collect();
        if lacking.is_empty() {
            return run_parts(routed, parts, hold);
        }
        for replicaset in lacking {
            held.insert(replicaset.clone());
            let request = || Request::Hold { id: hold, timeout_ms: (deadline.left_s() * 1e3) as u64 };
            let version: u64 = match send(node, |_| Ok((replicaset.clone(), request())), false, deadline) {
                Ok(reply) => decode(&reply)?,
                Err(error) => return Ok(vec![(replicaset, Err(error))]),
            };
            node.wait_for(deadline, "the catalog of a master", |state| (state.version >= version).then_some(()))?;
        }
    }
}

fn run_parts(routed: &RoutedCall, parts: BTreeMap<ReplicasetName, Part<'_>>, hold: i64) -> Result<Outcomes> {
    let mut tasks: Vec<Task<_>> = Vec::new();
    for (replicaset, Part { buckets, arguments }) in parts {
        let routed = RoutedCall { args: with_own_arguments(&routed.args, &arguments)?, ..routed.clone() };
        tasks.push(Box::new(move || {
            let address = |state: &State| {
                let function = routed.function(state, buckets.clone());
                Ok((replicaset.clone(), Request::RunUnderHold { function, id: hold }))
            };
            let results = send(routed.node, address, true, routed.deadline);
            (replicaset, results)
        }));
    }
    concurrently::run("pico_vshard_map", FIBERS_MAX, tasks)
}

/// Appends the map from bucket ids to their own arguments, if there are any.
fn with_own_arguments(common: &[u8], own: &[(u64, &[u8])]) -> Result<Vec<u8>> {
    if own.is_empty() {
        return Ok(common.to_vec());
    }
    let (mut reader, mut out) = (Reader::new(common), Vec::new());
    write_array_len(&mut out, reader.array_len()? + 1);
    out.extend_from_slice(reader.rest());
    write_map_len(&mut out, own.len());
    for (id, argument) in own {
        write_uint(&mut out, *id);
        out.extend_from_slice(argument);
    }
    Ok(out)
}

fn release(routed: &RoutedCall, hold: i64, held: BTreeSet<ReplicasetName>) {
    let (node, deadline) = (routed.node, Deadline::after_ms(RELEASE_TIMEOUT_MS));
    for replicaset in held {
        // The caller does not wait: a master that is down would delay an error that is already known.
        let spawned = fiber::spawn("pico_vshard_release", move || {
            let released = send(node, |_| Ok((replicaset.clone(), Request::Release { id: hold })), false, deadline);
            released.err().inspect(log_lost_release);
        });
        spawned.err().inspect(log_lost_release);
    }
}

fn log_lost_release(error: &Error) {
    log::debug!("vshard: a hold stays until its timeout: {error}");
}

fn write_outcomes(outcomes: Outcomes) -> Vec<u8> {
    let mut out = Vec::new();
    write_array_len(&mut out, outcomes.len());
    for (replicaset, outcome) in outcomes {
        write_array_len(&mut out, if outcome.is_ok() { 2 } else { 4 });
        write_str(&mut out, replicaset.as_str());
        match outcome {
            Ok(results) => out.extend(results),
            Err(error) => {
                write_nil(&mut out);
                write_uint(&mut out, error.number().into());
                write_str(&mut out, &error.to_text(ERROR_BYTES_MAX));
            }
        }
    }
    out
}
