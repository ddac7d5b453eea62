//! Checks at startup that this instance is still a member. An expelled instance must not start on its old data, and a
//! copy of a running instance must not start at all.

use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline};
use crate::local::restart;
use crate::net::Pool;
use crate::node::{self, LocalIdentity};
use boot::{Address, Config};
use catalog::{Instance, InstanceState, State};
use model::msgpack::{Reader, write_array_len, write_bool, write_str, write_uint};
use model::{Code, Error, InstanceName, RaftId, Result};
use std::collections::BTreeSet;

/// `picodata.peer.standing(name, uuid, true, cluster_id)`: returns whether the caller was expelled, whether the callee
/// has the same identity, and the Raft id and UUID that the callee's catalog has for the name. Older builds send and
/// return fewer values; the oldest returns only a boolean.
pub const MEMBERSHIP_RPC: &str = "picodata.peer.standing";
const TIMEOUT_MS: u64 = 500;
/// The wait for the address that this instance had before. Only its answer reveals a copy, so a stall must not hide it.
const FORMER_ADDRESS_TIMEOUT_MS: u64 = 5_000;

/// Checks that this instance is still a member, before Raft starts on existing data. Fails if any member knows that it
/// was expelled, declared lost or replaced, because several such instances could form a stale majority. Also fails if
/// this data is a copy of a running instance's, because it would receive that instance's messages.
///
/// Restarts the process without its Raft log if the log belongs to a Raft id that the instance has since given up.
pub fn check_still_member(config: &Config, me: &LocalIdentity, state: &State) -> Result<()> {
    if state.topology.instances.is_empty() {
        return Ok(());
    }
    let others = state.topology.instances.values().filter(|other| other.name != me.name);
    let others: Vec<&Instance> = others.filter(|other| other.state != InstanceState::Expelled).collect();
    let known = others.iter().filter_map(|other| other.address.parse().ok()).chain(config.peers.iter().cloned());
    let before = state.topology.instances.get(&me.name).and_then(|record| record.address.parse().ok());
    let known = known.chain(before.clone());
    let addresses: BTreeSet<Address> = known.filter(|address| *address != config.advertise).collect();
    let pool = Pool::new()?;
    let mut args = Vec::new();
    write_array_len(&mut args, 4);
    write_str(&mut args, me.name.as_str());
    write_str(&mut args, &me.uuid);
    write_bool(&mut args, true);
    write_str(&mut args, &me.cluster_id);
    let tasks: Vec<Task<MembershipStatus>> = addresses
        .iter()
        .cloned()
        .map(|address| {
            let (pool, args) = (pool.clone(), args.clone());
            let is_former = before.as_ref() == Some(&address);
            let deadline = Deadline::after_ms(if is_former { FORMER_ADDRESS_TIMEOUT_MS } else { TIMEOUT_MS });
            let task = move || {
                let answer = node::call(&pool, &address, MEMBERSHIP_RPC, &args, deadline).ok();
                answer.and_then(|bytes| MembershipStatus::read(&bytes, address).ok()).unwrap_or_default()
            };
            Box::new(task) as Task<MembershipStatus>
        })
        .collect();
    let fibers_max = tasks.len().max(1);
    let answers = concurrently::run("pico_standing", fibers_max, tasks)?;
    pool.close();
    if answers.iter().any(|answer| answer.is_expelled) {
        return Err(expelled_error(&me.name));
    }
    if let Some(address) = answers.iter().find_map(|answer| answer.runs_at.as_ref()) {
        let message =
            format!("instance \"{}\" runs at {address} already, and data_dir holds a copy of its data", me.name);
        return Err(Error::new(Code::NameTaken, message)
            .with_hint("stop that one first, or start the copies where they cannot reach the original cluster"));
    }
    match answers.into_iter().filter_map(|answer| answer.record).max().filter(|(raft_id, _)| *raft_id > me.raft_id) {
        None => Ok(()),
        Some((raft_id, uuid)) if uuid == me.uuid => {
            log::warn!("instance {} runs on an old copy of its data; it restarts without that Raft log", me.name);
            restart::restart_without_log(raft_id, addresses)
        }
        Some(_) => {
            let message = format!("data_dir holds data of instance \"{}\" that the cluster has replaced", me.name);
            let hint = format!("start it on its current data, or on an empty data_dir with `replaces: {}`", me.name);
            Err(Error::new(Code::NameTaken, message).with_hint(hint))
        }
    }
}

/// One member's response about this instance.
#[derive(Debug, Default)]
struct MembershipStatus {
    is_expelled: bool,
    /// The address at which an instance with the same identity is already running.
    runs_at: Option<Address>,
    /// The Raft id and the UUID that its catalog has under this instance's name.
    record: Option<(RaftId, String)>,
}

impl MembershipStatus {
    fn read(answer: &[u8], address: Address) -> Result<Self> {
        let mut reader = Reader::new(answer);
        let Ok(count) = reader.array_len() else {
            return Ok(Self { is_expelled: Reader::new(answer).bool()?, ..Self::default() });
        };
        let (is_expelled, runs_at) = (reader.bool()?, reader.bool()?.then_some(address));
        let record = if count > 2 { Some((reader.uint()?, reader.str()?.to_owned())) } else { None };
        Ok(Self { is_expelled, runs_at, record })
    }
}

/// Returns the error for an expelled instance that tries to start.
pub fn expelled_error(name: &InstanceName) -> Error {
    let message = format!("instance \"{name}\" was expelled from the cluster");
    Error::new(Code::NameTaken, message).with_hint("to join again, start it with an empty data_dir")
}

pub fn serve_membership_check(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    let name: InstanceName = reader.str()?.into();
    let uuid = reader.str()?.to_owned();
    let node = node::get()?;
    if count > 3 {
        reader.skip()?;
        node.me.member().check_cluster_id(reader.str()?)?;
    }
    let state = node.state();
    let known = state.topology.instances.get(&name);
    let record = known.filter(|_| count > 3);
    let mut reply = Vec::new();
    if count > 2 {
        write_array_len(&mut reply, if record.is_some() { 4 } else { 2 });
    }
    write_bool(&mut reply, known.is_some_and(|known| known.uuid == uuid && known.state == InstanceState::Expelled));
    if count > 2 {
        write_bool(&mut reply, node.me.name == name && node.me.uuid == uuid);
    }
    if let Some(record) = record {
        write_uint(&mut reply, record.raft_id);
        write_str(&mut reply, &record.uuid);
    }
    call.reply(&reply)
}
