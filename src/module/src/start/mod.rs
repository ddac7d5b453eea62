//! From an options table to a running member of the cluster.
//!
//! `start` reads the configuration, locks the data folder, finds out what the folder and the peers know, opens
//! Tarantool's storage as the replicaset demands, and starts Raft. It returns when the cluster has taken the instance
//! in.

pub mod admission;
mod assembly;
mod discover;
mod early;
pub mod functions;
pub mod join;
mod second_cluster;
pub mod standing;
mod waiting;

use crate::access::password;
use crate::host::{Deadline, audit, clock, failpoint, fiber};
use crate::local::folder::Folder;
use crate::local::{box_cfg, format, notes, restart, uuid};
use crate::net::{Listener, Passwords};
use crate::node::raft::disk;
use crate::node::{Me, Node, awake};
use crate::replication::copying;
use crate::replication::history;
use boot::config::WalMode;
use boot::identity::Stage;
use boot::{Config, Identity};
use catalog::{Entry, InstanceState, Newcomer, Op, State, TierSpec};
use discover::Found;
pub use discover::JOIN_DOOR;
use model::{Code, Error, Result};
use standing::was_expelled;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How long the name of the address to listen on may take to be found.
const BIND_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the cluster may take to let an instance in that it has accepted.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause before a copy that failed is tried again: at first, and at most.
const COPY_PAUSE_S: f64 = 0.2;
const COPY_PAUSE_MAX_S: f64 = 30.0;
/// The pause before a copy that can not be opened is discarded.
const REOPEN_PAUSE_S: f64 = 1.0;

thread_local! {
    static STARTED: Cell<bool> = const { Cell::new(false) };
}

/// `picodata.start(options)`: `options` is one MessagePack map.
///
/// Errors: `Config` and what else stands in the way; the process is then as before and may try again, unless
/// Tarantool's storage was opened already.
pub fn start(options: &[u8]) -> Result<()> {
    if STARTED.get() {
        let error = Error::new(Code::Config, "picodata.start was called already in this process");
        return Err(error.with_hint("run each instance in a process of its own"));
    }
    if box_cfg::is_open()? {
        let error = Error::new(Code::Config, "this process has opened its storage already, with box.cfg");
        return Err(error.with_hint("call picodata.start in a new process; it calls box.cfg itself"));
    }
    let config = Config::read(options, processors())?;
    let folder = Rc::new(Folder::open(&config.data_dir)?);
    box_cfg::open_log(&config, folder.path())?;
    folder.warn_if_open();
    crate::host::process::raise_open_files_limit();
    crate::local::tzdata::load();
    if let Some(path) = &config.audit {
        audit::open(&folder.path().join(path), &config.name)?;
    }
    let identity = identity_of(&folder, &config)?;
    // Deadlines count from the event loop's last turn, which lies before all that the script has done so far.
    fiber::sleep_zero();
    discover::check_advertise(&config)?;
    crate::host::error::set_place(&config.name, &folder.path().display().to_string());
    STARTED.set(true);
    restart::set_folder(Some(Rc::clone(&folder)));
    let result = run(config, &folder, identity);
    match &result {
        Ok(()) => audit::note("start", &[]),
        Err(error) => audit::note("start failed", &[("message", error.message.as_str().into())]),
    }
    if result.is_err() {
        STARTED.set(false);
        restart::set_folder(None);
    }
    result
}

/// The passwords of the users that may log in before the storage is open.
fn passwords(config: &Config) -> Passwords {
    Passwords { service: config.cluster_secret.clone(), admin: config.admin_password.clone() }
}

fn run(config: Config, folder: &Folder, identity: Identity) -> Result<()> {
    let began_s = clock::now_s();
    let is_rejoining = matches!(identity.stage, Stage::Rejoining { .. });
    let has_lost_log = matches!(identity.stage, Stage::WithoutLog { .. });
    let mut is_copied = false;
    crate::node::identity::set_own(identity.member());
    let others = match &identity.stage {
        Stage::Rejoining { members, .. } | Stage::WithoutLog { members, .. } => members.clone(),
        Stage::Joining | Stage::Member { .. } => BTreeSet::new(),
    };
    let identity = match identity.stage {
        Stage::Member { .. } if folder.has_storage()? && !identity.is_making_storage => {
            // Tarantool would say so too, but only after it has read all data.
            drop(Listener::bind(&config.listen.to_string(), Deadline::after(BIND_TIMEOUT))?);
            if let Some(anew) = early::anew_if_spare(&config, folder, &identity) {
                return run(config, folder, anew);
            }
            identity
        }
        Stage::WithoutLog { .. } if !folder.has_storage()? => {
            let message = format!("data_dir {} holds an identity, and no data with it", folder.path().display());
            return Err(Error::new(Code::Corrupted, message).with_hint(
                "restore the folder from a copy, or expel the instance and start it with an empty data_dir",
            ));
        }
        Stage::WithoutLog { .. } => another_number(&config, identity)?,
        _ => {
            let (identity, donor) = admission(&config, folder, &identity)?;
            is_copied = donor.is_some();
            identity
        }
    };
    let origin = match is_copied {
        _ if has_lost_log => Origin::WithoutLog,
        true => Origin::Copied,
        false if folder.has_storage()? => Origin::Own,
        false => Origin::Nothing,
    };
    let Stage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap, joined_in } = identity.stage.clone() else {
        return Err(Error::internal("an instance without a place in the cluster went on to start"));
    };
    let me = Me {
        name: config.name.as_str().into(),
        raft_id,
        uuid: identity.instance_uuid.clone(),
        cluster_id,
        replicaset_uuid,
    };
    crate::node::identity::set_own(identity.member());
    failpoint::reach("start.placed");
    // A member that has discarded its data tries until it has a copy that can be read.
    crate::host::process::set_tireless(is_rejoining);
    crate::host::process::set_opening(origin == Origin::Own);
    match open(&config, folder, &me, &identity, origin) {
        Err(error) if is_rejoining => {
            log::error!("the copy can not be used, and another is taken: {error}");
            fiber::sleep(REOPEN_PAUSE_S);
            return Err(crate::host::process::begin_again());
        }
        opened => opened?,
    }
    crate::host::process::set_tireless(false);
    crate::host::process::set_opening(false);
    failpoint::reach("start.storage_open");
    if !crate::host::readahead::enable() {
        log::warn!("this build of Tarantool keeps its trees in another way; scans do not look ahead");
    }
    if !crate::host::relays::enable() {
        log::warn!("this build of Tarantool keeps its relays in another way; acknowledgements are polled for");
    }
    let node = assembly::assemble(config, me, bootstrap, joined_in)?;
    let _notes = waiting::Notes::start(node)?;
    let is_founder = bootstrap && node.state().cluster.is_none();
    if is_founder {
        node.raft.campaign();
        let entry = founding(&node.config, &node.me.uuid, &node.me.cluster_id);
        let deadline = Deadline::after(ADMISSION_TIMEOUT);
        crate::node::propose::propose(node, &entry, deadline, deadline)?;
    }
    failpoint::reach("start.assembled");
    let state = node.state();
    let known = state.topology.instances.values().filter_map(|instance| instance.address.parse().ok());
    awake::tell(node, &known.chain(others).collect());
    announce(node, is_founder, matches!(origin, Origin::Nothing | Origin::Copied)).map_err(|error| {
        match error.code {
            Code::NoLeader => {
                Error::new(Code::NoLeader, format!("this instance met no majority: {}", waiting::missing(node)))
                    .with_hint("start the others, then this one again")
            }
            _ => error,
        }
    })?;
    failpoint::reach("start.announced");
    if let Err(error) = password::follow(node) {
        log::error!("users: the password of admin in the configuration was not set: {error}");
    }
    crate::roles::await_start(node);
    log::info!("instance {} is online, {:.3} s after its start", node.me.name, clock::now_s() - began_s);
    Ok(())
}

/// The storage that an instance begins with.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    /// None yet, as the first member of its replicaset.
    Nothing,
    Own,
    /// Its own, but for Raft's log, which has lost its end.
    WithoutLog,
    /// A copy of another member's storage.
    Copied,
}

/// Opens the storage, and takes from it what is not this instance's. Others can connect from then on.
fn open(config: &Config, folder: &Folder, me: &Me, identity: &Identity, origin: Origin) -> Result<()> {
    let keep_identity = || {
        // Not before: the log that was deleted would be taken for this instance's, or the one that is lost for whole.
        folder.sync_logs()?;
        folder.set_identity(identity)
    };
    box_cfg::open(config, folder.path(), (&me.uuid, &me.replicaset_uuid), origin == Origin::Nothing)?;
    if origin == Origin::Nothing {
        failpoint::reach("start.storage_empty");
        box_cfg::create(config, config.admin_password.as_deref(), disk::SPACES)?;
        keep_identity()?;
    }
    box_cfg::listen(config)?;
    match origin {
        Origin::Nothing | Origin::Own => Ok(()),
        Origin::WithoutLog => {
            disk::clear()?;
            failpoint::reach("start.log_cleared");
            keep_identity()
        }
        Origin::Copied => {
            disk::clear_all()?;
            failpoint::reach("start.copy_cleared");
            keep_identity()
        }
    }
}

/// The identity in the folder, or a new one, kept before any other instance hears of it.
fn identity_of(folder: &Folder, config: &Config) -> Result<Identity> {
    if let Some(identity) = folder.identity()? {
        identity.check(config)?;
        return Ok(identity);
    }
    if folder.has_storage()? {
        let message = format!("data_dir {} holds data that is not picodata's", folder.path().display());
        return Err(Error::new(Code::Config, message).with_hint("give this instance an empty data_dir"));
    }
    let identity = Identity::new(config, uuid::random()?);
    folder.set_identity(&identity)?;
    Ok(identity)
}

/// Finds the cluster, or founds it, for an instance without data. Returns its identity, and the master whose storage it
/// has a copy of now; the first member of a replicaset begins with nothing, and its identity is kept here.
fn admission(config: &Config, folder: &Folder, identity: &Identity) -> Result<(Identity, Option<boot::Address>)> {
    let deadline = discover::join_deadline(config);
    let is_rejoining = matches!(identity.stage, Stage::Rejoining { .. });
    let mut pause_s = COPY_PAUSE_S;
    loop {
        folder.clear_storage()?;
        failpoint::reach("start.cleared");
        let (placed, donor) = place(config, identity)?;
        let Some(donor) = donor else {
            folder.set_identity(&Identity { is_making_storage: true, ..placed.clone() })?;
            return Ok((placed, None));
        };
        if let Stage::Member { cluster_id, .. } = &identity.stage {
            // Its data is gone, and with it Raft's log and votes, which others count on: it is a member no more.
            log::warn!("instance {} has lost its data, and rejoins without any", config.name);
            let anew = identity.anew(uuid::random()?, cluster_id, BTreeSet::new());
            folder.set_identity(&anew)?;
            return admission(config, folder, &anew);
        }
        let Err(error) = copying::copy(config, folder, &placed, &donor) else {
            return Ok((placed, Some(donor)));
        };
        let is_final = !is_rejoining && matches!(error.code, Code::Corrupted | Code::LimitExceeded);
        if is_final || !discover::may_pass(&error) || deadline.has_passed() || fiber::is_cancelled() {
            return Err(error);
        }
        // The master that the cluster named may be gone, or not be the master any more: the cluster is asked again.
        log::warn!("copying: the copy of {donor} failed, and is tried again: {error}");
        fiber::sleep(pause_s);
        pause_s = (pause_s * 2.0).min(COPY_PAUSE_MAX_S);
    }
}

/// The identity that the cluster gives an instance without data, and the master whose storage it is to copy.
fn place(config: &Config, identity: &Identity) -> Result<(Identity, Option<boot::Address>)> {
    let found = match &identity.stage {
        // An attempt that broke off after it was decided goes on where it stood.
        Stage::Member { bootstrap: true, .. } if identity.is_making_storage => {
            return Ok((Identity { is_making_storage: false, ..identity.clone() }, None));
        }
        // It has no data any more, or none yet, of a cluster that is there: it must not found another.
        Stage::Member { .. } => match discover::find(config, identity)? {
            Found::Nobody => return Err(alone(config)),
            found => found,
        },
        Stage::Rejoining { cluster_id, members, .. } => {
            let answer = discover::ask_again(config, identity, cluster_id, members)?;
            Found::Cluster { cluster_id: cluster_id.clone(), answer }
        }
        Stage::Joining => discover::find(config, identity)?,
        Stage::WithoutLog { .. } => return Err(Error::internal("an instance with rows was to copy others")),
    };
    let (stage, donor) = match found {
        Found::Nobody => {
            let cluster_id = uuid::random()?;
            let (raft_id, replicaset_uuid) = founder_place(config, identity, &cluster_id)?;
            (Stage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap: true, joined_in: 0 }, None)
        }
        Found::Cluster { cluster_id, answer } => {
            let join::JoinAnswer { raft_id, replicaset_uuid, donors, term } = answer;
            let stage = Stage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap: false, joined_in: term };
            (stage, donors.into_iter().next())
        }
    };
    Ok((Identity { stage, is_making_storage: false, called_by: None, ..identity.clone() }, donor))
}

fn alone(config: &Config) -> Error {
    let message = format!("instance \"{}\" has no data, and finds no other member of its cluster", config.name);
    Error::new(Code::Config, message)
        .with_hint("name some in `peers`, or give the instance an empty data_dir when the cluster is gone")
}

/// A member without its Raft log is given another number.
fn another_number(config: &Config, identity: Identity) -> Result<Identity> {
    let Stage::WithoutLog { cluster_id, replicaset_uuid, joined_in, members, .. } = identity.stage.clone() else {
        return Err(Error::internal("an instance with a Raft log was to take another number"));
    };
    let answer = discover::ask_again(config, &identity, &cluster_id, &members)?;
    if answer.replicaset_uuid != replicaset_uuid {
        let message = format!("instance \"{}\" belongs to another replicaset than its data", config.name);
        return Err(Error::new(Code::NameTaken, message).with_hint("to join again, start it with an empty data_dir"));
    }
    let raft_id = answer.raft_id;
    let stage = Stage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap: false, joined_in };
    Ok(Identity { stage, ..identity })
}

/// The first entry of the log.
fn founding(config: &Config, instance_uuid: &str, cluster_id: &str) -> Entry {
    Entry::new(Op::Bootstrap {
        cluster: config.cluster.clone(),
        id: cluster_id.to_owned(),
        instance: newcomer(config, instance_uuid),
        tier: TierSpec {
            name: config.tier.as_str().into(),
            replication_factor: config.replication_factor.into(),
            bucket_count: config.bucket_count,
            can_vote: true,
        },
        settings: BTreeMap::new(),
    })
}

/// What that entry will make of this instance: found out before there is a log, by applying it to nothing.
fn founder_place(config: &Config, identity: &Identity, cluster_id: &str) -> Result<(u64, String)> {
    let mut state = State::default();
    state.apply(1, &founding(config, &identity.instance_uuid, cluster_id)).into_result()?;
    let topology = &state.topology;
    let record = topology.instance(&config.name.as_str().into())?;
    Ok((record.raft_id, topology.replicaset(&record.replicaset)?.uuid.clone()))
}

fn newcomer(config: &Config, instance_uuid: &str) -> Newcomer {
    Newcomer {
        name: config.name.as_str().into(),
        uuid: instance_uuid.to_owned(),
        address: config.advertise.to_string(),
        failure_domain: config.failure_domain.clone(),
        lost_power: false,
        labels: config.labels.clone(),
        succeeds: None,
        reads: format::reads(),
    }
}

/// Tells the cluster that this process is here, under a new incarnation where it was here before, and waits to be
/// online.
fn announce(node: &Node, is_founder: bool, is_newcomer: bool) -> Result<()> {
    let deadline = Deadline::after(ADMISSION_TIMEOUT);
    let known = node.wait_for(deadline, "the cluster to send its state", |state| {
        state.topology.instances.get(&node.me.name).map(|record| record.state)
    })?;
    if known == InstanceState::Expelled {
        return Err(was_expelled(&node.me.name));
    }
    let is_forced = node.config.wal_mode == WalMode::Fsync;
    let was_forced = notes::read_number(notes::FORCED_KEY)? == 1;
    if was_forced && !is_forced {
        note_forced(false)?;
    }
    // The first incarnation was counted when the cluster let the instance in; every later one is counted here, also
    // when what it knows of the cluster is so old that it finds itself joining still.
    let is_counted = is_founder || is_newcomer && known == InstanceState::Joining;
    let is_backup = restart::identity()?.is_backup;
    if !is_counted {
        // What may be lost is what earlier incarnations have written, with the WAL mode that they had.
        let lost_power = !was_forced && notes::read_number(notes::MACHINE_KEY)? != restart::machine()?;
        let instance = Newcomer { lost_power: lost_power || is_backup, ..newcomer(&node.config, &node.me.uuid) };
        let tier = node.config.tier.as_str().into();
        let entry = Entry::new(Op::Join { instance, tier, replaces: None });
        let is_moved = node.record().is_some_and(|record| record.address != node.config.advertise.to_string());
        match is_moved {
            true => crate::node::propose::propose_through_any(node, &entry, deadline)?,
            false => crate::node::propose::propose_until_known(node, &entry, deadline).map(drop)?,
        }
    }
    let incarnation = node.record().map_or(0, |record| record.incarnation);
    node.facts.incarnation.set(incarnation);
    node.facts.changed.notify_all();
    node.mastership.wake();
    history::wake(node);
    let state = node.wait_for(deadline, "the cluster to see this instance online", |state| {
        let state = state.topology.instances.get(&node.me.name)?.state;
        matches!(state, InstanceState::Online | InstanceState::Expelled).then_some(state)
    })?;
    if state == InstanceState::Expelled {
        return Err(was_expelled(&node.me.name));
    }
    notes::write_number(notes::MACHINE_KEY, restart::machine()?)?;
    if is_backup {
        restart::forget_backup()?;
    }
    if is_forced && !was_forced {
        note_forced(true)?;
    }
    Ok(())
}

/// Notes whether everything that this instance has written is forced to the disk. It is until now, and so is the note:
/// a machine that loses power must not lose it with the first rows that are not forced.
fn note_forced(is_forced: bool) -> Result<()> {
    restart::sync_logs()?;
    notes::write_number(notes::FORCED_KEY, is_forced.into())?;
    restart::sync_logs()
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
