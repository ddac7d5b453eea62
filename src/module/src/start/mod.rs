//! Startup: turns an options table into a running member of the cluster.
//!
//! `start` reads the configuration, locks the data folder, finds or founds the cluster, opens Tarantool's storage
//! (copying it from a master if needed), and starts Raft. It returns when the instance is online.

pub mod admission;
mod assembly;
pub mod certificates;
pub mod check;
mod discover;
mod divergence;
pub mod functions;
pub mod join;
pub mod membership;
mod second_cluster;
mod wait_log;

use crate::access::password;
use crate::host::{Deadline, audit, clock, failpoint, fiber};
use crate::local::folder::DataFolder;
use crate::local::{box_cfg, format, notes, restart, tls, uuid};
use crate::net::{self, Listener, Passwords};
use crate::node::raft::disk;
use crate::node::{LocalIdentity, Node, announcement};
use crate::replication::copying;
use crate::replication::history;
pub use assembly::on_disconnect;
use boot::config::WalMode;
use boot::identity::JoinStage;
use boot::{Config, Identity};
use catalog::{Entry, InstanceState, JoiningInstance, Op, Setting, State, TierSpec};
use discover::DiscoveryOutcome;
pub use discover::JOIN_RPC;
use membership::expelled_error;
use model::{Code, Error, Result, Value};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How long an accepted instance may take to come online.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);

/// The first and the longest pause before a failed copy is retried.
const COPY_PAUSE_S: f64 = 0.2;
const COPY_PAUSE_MAX_S: f64 = 30.0;
/// The pause before discarding storage that was copied from the master but cannot be opened.
const REOPEN_PAUSE_S: f64 = 1.0;

tx_local! {
    static STARTED: Cell<bool> = const { Cell::new(false) };
}

/// `picodata.start(options)`: `options` is one MessagePack map.
///
/// Errors: `Config` and others. The call can then be retried, unless Tarantool's storage was already opened.
pub fn start(options: &[u8]) -> Result<()> {
    if STARTED.get() {
        let error = Error::new(Code::Config, "picodata.start was already called in this process");
        return Err(error.with_hint("run each instance in a process of its own"));
    }
    if box_cfg::is_configured()? {
        let error = Error::new(Code::Config, "this process has already opened its storage with box.cfg");
        return Err(error.with_hint("call picodata.start in a new process; it calls box.cfg itself"));
    }
    let config = check::read_config(options)?;
    functions::load_compat(&config.compat)?;
    net::secrets::set(&config.cluster_secrets);
    let folder = Rc::new(DataFolder::open(&config.data_dir)?);
    box_cfg::open_log(&config, folder.path())?;
    folder.warn_if_world_readable();
    crate::host::process::raise_open_files_limit();
    crate::local::tzdata::load();
    if let Some(path) = &config.audit {
        audit::open(&folder.path().join(path), &config.name)?;
    }
    let identity = identity_of(&folder, &config)?;
    crate::local::spill::clear(folder.path())?;
    // Deadlines count from the event loop's last turn, which was before the script started: update the clock.
    fiber::sleep_zero();
    tls::start(&config, &folder, identity.stage != JoinStage::Joining)?;
    discover::check_advertise(&config)?;
    crate::host::error::set_location(&config.name, &folder.path().display().to_string());
    crate::http::start(&config, folder.path())?;
    crate::pg::start(&config).inspect_err(|_| crate::http::on_started(false))?;
    STARTED.set(true);
    restart::set_folder(Some(Rc::clone(&folder)));
    let result = run(config, &folder, identity);
    crate::http::on_started(result.is_ok());
    crate::pg::on_started(result.is_ok());
    match &result {
        Ok(()) => audit::record("start", &[]),
        Err(error) => audit::record("start failed", &[("message", error.message.as_str().into())]),
    }
    if result.is_err() {
        STARTED.set(false);
        restart::set_folder(None);
    }
    result
}

/// The passwords of the users that may log in before the storage is open.
fn passwords(config: &Config) -> Passwords {
    Passwords { service: config.cluster_secrets.clone(), admin: config.admin_password.clone() }
}

/// Enables the fast paths that read Tarantool's internal structures directly, if their memory layout is known for this
/// build.
fn enable_fast_paths() {
    if !crate::host::readahead::enable_tuple_prefetch() {
        log::warn!("this build of Tarantool has an unknown tree layout; scans do not prefetch");
    }
    if !crate::host::relays::enable_direct_reads() {
        log::warn!("this build of Tarantool has an unknown relay layout; acknowledgements are polled through Lua");
    }
}

fn run(config: Config, folder: &DataFolder, identity: Identity) -> Result<()> {
    let began_s = clock::now_s();
    let is_rejoining = matches!(identity.stage, JoinStage::Rejoining { .. });
    let has_lost_log = matches!(identity.stage, JoinStage::WithoutLog { .. });
    let mut is_copied = false;
    crate::node::identity::set_local_member(identity.member());
    let others = match &identity.stage {
        JoinStage::Rejoining { members, .. } | JoinStage::WithoutLog { members, .. } => members.clone(),
        JoinStage::Joining | JoinStage::Member { .. } => BTreeSet::new(),
    };
    let identity = match identity.stage {
        JoinStage::Member { .. } if folder.has_storage()? && !identity.is_making_storage => {
            // Check the address now: Tarantool would report a conflict only after loading all data.
            drop(Listener::bind(&config.listen.to_string())?);
            if let Some(new_identity) = divergence::new_identity_if_diverged(&config, folder, &identity) {
                return run(config, folder, new_identity);
            }
            identity
        }
        JoinStage::WithoutLog { .. } if !folder.has_storage()? => {
            let message = format!("data_dir {} has an identity file but no data", folder.path().display());
            return Err(Error::new(Code::Corrupted, message).with_hint(
                "restore the folder from a copy, or expel the instance and start it with an empty data_dir",
            ));
        }
        JoinStage::WithoutLog { .. } => request_new_raft_id(&config, identity)?,
        _ => {
            let (identity, donor) = join_and_copy(&config, folder, &identity)?;
            is_copied = donor.is_some();
            identity
        }
    };
    let origin = match is_copied {
        _ if has_lost_log => StorageOrigin::WithoutLog,
        true => StorageOrigin::Copied,
        false if folder.has_storage()? => StorageOrigin::Own,
        false => StorageOrigin::Empty,
    };
    let JoinStage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap, joined_in } = identity.stage.clone()
    else {
        return Err(Error::internal("the starting instance is not a member of a cluster"));
    };
    let me = LocalIdentity {
        name: config.name.as_str().into(),
        raft_id,
        uuid: identity.instance_uuid.clone(),
        cluster_id,
        replicaset_uuid,
    };
    crate::node::identity::set_local_member(identity.member());
    tls::save_requirement()?;
    failpoint::trigger("start.placed");
    // A member that has discarded its data retries until it has a readable copy.
    crate::host::process::set_restart_on_failure(is_rejoining);
    crate::host::process::set_opening_storage(origin == StorageOrigin::Own);
    match open(&config, folder, &me, &identity, origin) {
        Err(error) if is_rejoining => {
            log::error!("the copied storage is unusable, copying again: {error}");
            fiber::sleep(REOPEN_PAUSE_S);
            return Err(crate::host::process::restart());
        }
        opened => opened?,
    }
    crate::host::process::set_restart_on_failure(false);
    crate::host::process::set_opening_storage(false);
    failpoint::trigger("start.storage_open");
    enable_fast_paths();
    let node = assembly::start_node(config, me, bootstrap, joined_in)?;
    let _notes = wait_log::BackgroundWaitLog::start(node)?;
    let is_founder = bootstrap && node.state().cluster.is_none();
    if is_founder {
        node.raft.campaign();
        let entry = bootstrap_entry(&node.config, &node.me.uuid, &node.me.cluster_id);
        let deadline = Deadline::after(ADMISSION_TIMEOUT);
        crate::node::propose::propose(node, &entry, deadline, deadline)?;
    }
    failpoint::trigger("start.assembled");
    let state = node.state();
    let known = state.topology.instances.values().filter_map(|instance| instance.address.parse().ok());
    announcement::announce_start(node, &known.chain(others).collect());
    go_online(node, is_founder, matches!(origin, StorageOrigin::Empty | StorageOrigin::Copied)).map_err(|error| {
        match error.code {
            Code::NoLeader => Error::new(
                Code::NoLeader,
                format!("this instance could not reach a majority of the voters: {}", wait_log::describe_wait(node)),
            )
            .with_hint("start the others, then this one again"),
            _ => error,
        }
    })?;
    finish_start(node);
    log::info!("instance {} is online, {:.3} s after its start", node.me.name, clock::now_s() - began_s);
    Ok(())
}

/// Runs the steps that need a recent catalog, which an instance has once it is online.
fn finish_start(node: &'static Node) {
    tls::on_online(node.state().settings.boolean(Setting::RequireTls));
    failpoint::trigger("start.announced");
    if let Err(error) = password::apply_configured(node) {
        log::error!("users: the password of admin in the configuration was not set: {error}");
    }
    crate::roles::await_start(node);
    if let Some(warning) = crate::local::build::UNOPTIMIZED_BUILD_WARNING {
        log::warn!("{warning}");
    }
}

/// The source of the storage that an instance starts with.
#[derive(Clone, Copy, PartialEq)]
enum StorageOrigin {
    /// No storage yet: the instance is the first member of its replicaset.
    Empty,
    Own,
    /// The instance's existing storage, but without the Raft log, whose last entries were lost.
    WithoutLog,
    /// A copy of another member's storage.
    Copied,
}

/// Opens the storage, starts listening, and deletes the data that does not belong to this identity.
fn open(
    config: &Config,
    folder: &DataFolder,
    me: &LocalIdentity,
    identity: &Identity,
    origin: StorageOrigin,
) -> Result<()> {
    let keep_identity = || {
        // Sync the WAL first, so that a crash cannot leave the new identity with the old Raft log, or without the new
        // one.
        folder.sync_wal()?;
        folder.set_identity(identity)
    };
    box_cfg::open(config, folder.path(), &me.uuid, &me.replicaset_uuid, origin == StorageOrigin::Empty)?;
    if origin == StorageOrigin::Empty {
        failpoint::trigger("start.storage_empty");
        box_cfg::create(config.admin_password.as_deref(), disk::SPACES)?;
        keep_identity()?;
    }
    box_cfg::listen(config)?;
    if let Some(gateway) = net::tls::gateway() {
        net::server::start(&gateway, &config.listen.to_string(), &me.uuid, on_disconnect)?;
    }
    match origin {
        StorageOrigin::Empty | StorageOrigin::Own => Ok(()),
        StorageOrigin::WithoutLog => {
            disk::clear()?;
            failpoint::trigger("start.log_cleared");
            keep_identity()
        }
        StorageOrigin::Copied => {
            disk::clear_all()?;
            failpoint::trigger("start.copy_cleared");
            keep_identity()
        }
    }
}

/// Reads the folder's identity, or creates one and saves it before any other instance learns of it.
fn identity_of(folder: &DataFolder, config: &Config) -> Result<Identity> {
    if let Some(identity) = check::stored_identity(folder, config)? {
        return Ok(identity);
    }
    let identity = Identity::new(config, uuid::random()?);
    folder.set_identity(&identity)?;
    Ok(identity)
}

/// Finds or founds the cluster for an instance without data. Returns its identity and the master whose storage it has
/// copied. The first member of a replicaset copies nothing, and its identity is saved here.
fn join_and_copy(
    config: &Config,
    folder: &DataFolder,
    identity: &Identity,
) -> Result<(Identity, Option<boot::Address>)> {
    let deadline = discover::join_deadline(config);
    let is_rejoining = matches!(identity.stage, JoinStage::Rejoining { .. });
    let mut pause_s = COPY_PAUSE_S;
    loop {
        folder.clear_storage()?;
        failpoint::trigger("start.cleared");
        let (placed, donor) = obtain_membership(config, identity)?;
        let Some(donor) = donor else {
            folder.set_identity(&Identity { is_making_storage: true, ..placed.clone() })?;
            return Ok((placed, None));
        };
        if let JoinStage::Member { cluster_id, .. } = &identity.stage {
            // This instance has lost its data, including the Raft log and votes that others rely on, so it needs a new
            // identity.
            log::warn!("instance {} has lost its data, and rejoins without any", config.name);
            let new_identity = identity.for_rejoin(uuid::random()?, cluster_id, BTreeSet::new());
            folder.set_identity(&new_identity)?;
            return join_and_copy(config, folder, &new_identity);
        }
        let Err(error) = copying::copy(config, folder, &placed, &donor) else {
            return Ok((placed, Some(donor)));
        };
        let is_final = !is_rejoining && matches!(error.code, Code::Corrupted | Code::LimitExceeded);
        if is_final || !discover::is_transient(&error) || deadline.has_passed() || fiber::is_cancelled() {
            return Err(error);
        }
        // The master may be down or no longer the master, so the join request is repeated.
        log::warn!("copying: the copy of {donor} failed and will be retried: {error}");
        fiber::sleep(pause_s);
        pause_s = (pause_s * 2.0).min(COPY_PAUSE_MAX_S);
    }
}

/// Returns the identity that the cluster assigns to an instance without data, and the master to copy from.
fn obtain_membership(config: &Config, identity: &Identity) -> Result<(Identity, Option<boot::Address>)> {
    let found = match &identity.stage {
        // Resume an attempt to found the cluster that was interrupted after the decision.
        JoinStage::Member { bootstrap: true, .. } if identity.is_making_storage => {
            return Ok((Identity { is_making_storage: false, ..identity.clone() }, None));
        }
        // This instance has no data but belongs to an existing cluster, so it must not bootstrap a new one.
        JoinStage::Member { .. } => match discover::find_cluster(config, identity)? {
            DiscoveryOutcome::NoCluster => return Err(no_members_error(config)),
            found => found,
        },
        JoinStage::Rejoining { cluster_id, members, .. } => {
            let answer = discover::request_rejoin(config, identity, cluster_id, members)?;
            DiscoveryOutcome::Cluster { cluster_id: cluster_id.clone(), answer }
        }
        JoinStage::Joining => discover::find_cluster(config, identity)?,
        JoinStage::WithoutLog { .. } => {
            return Err(Error::internal("an instance that has data must not copy another member's data files"));
        }
    };
    let (stage, donor) = match found {
        DiscoveryOutcome::NoCluster => {
            let cluster_id = uuid::random()?;
            let (raft_id, replicaset_uuid) = founder_ids(config, identity, &cluster_id)?;
            (JoinStage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap: true, joined_in: 0 }, None)
        }
        DiscoveryOutcome::Cluster { cluster_id, answer } => {
            let join::JoinResponse { raft_id, replicaset_uuid, donors, term } = answer;
            let stage = JoinStage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap: false, joined_in: term };
            (stage, donors.into_iter().next())
        }
    };
    Ok((Identity { stage, is_making_storage: false, called_by: None, ..identity.clone() }, donor))
}

fn no_members_error(config: &Config) -> Error {
    let message = format!("instance \"{}\" has no data, and finds no other member of its cluster", config.name);
    Error::new(Code::Config, message)
        .with_hint("name some in `peers`, or give the instance an empty data_dir when the cluster is gone")
}

/// Requests a new Raft id for a member that has lost its Raft log.
fn request_new_raft_id(config: &Config, identity: Identity) -> Result<Identity> {
    let JoinStage::WithoutLog { cluster_id, replicaset_uuid, joined_in, members, .. } = identity.stage.clone() else {
        return Err(Error::internal("an instance that has its Raft log must not change its Raft id"));
    };
    let answer = discover::request_rejoin(config, &identity, &cluster_id, &members)?;
    if answer.replicaset_uuid != replicaset_uuid {
        let message = format!("instance \"{}\" belongs to another replicaset than its data", config.name);
        return Err(Error::new(Code::NameTaken, message).with_hint("to join again, start it with an empty data_dir"));
    }
    let raft_id = answer.raft_id;
    let stage = JoinStage::Member { cluster_id, raft_id, replicaset_uuid, bootstrap: false, joined_in };
    Ok(Identity { stage, ..identity })
}

/// Returns the first entry of a new cluster's log.
fn bootstrap_entry(config: &Config, instance_uuid: &str, cluster_id: &str) -> Entry {
    Entry::new(Op::Bootstrap {
        cluster: config.cluster.clone(),
        format: format::newest_readable(),
        id: cluster_id.to_owned(),
        instance: joining_instance(config, instance_uuid),
        tier: TierSpec {
            name: config.tier.as_str().into(),
            replication_factor: config.replication_factor.into(),
            bucket_count: config.bucket_count,
            can_vote: true,
        },
        settings: BTreeMap::from_iter(
            config.tls.as_ref().map(|_| (Setting::RequireTls.name().into(), Value::Boolean(true))),
        ),
    })
}

/// Returns the founder's Raft id and replicaset UUID, computed by applying the first entry to an empty catalog.
fn founder_ids(config: &Config, identity: &Identity, cluster_id: &str) -> Result<(u64, String)> {
    let mut state = State::default();
    state.apply(1, &bootstrap_entry(config, &identity.instance_uuid, cluster_id)).into_result()?;
    let topology = &state.topology;
    let record = topology.instance(&config.name.as_str().into())?;
    Ok((record.raft_id, topology.replicaset(&record.replicaset)?.uuid.clone()))
}

fn joining_instance(config: &Config, instance_uuid: &str) -> JoiningInstance {
    JoiningInstance {
        name: config.name.as_str().into(),
        uuid: instance_uuid.to_owned(),
        address: config.advertise.to_string(),
        failure_domain: config.failure_domain.clone(),
        lost_power: false,
        labels: config.labels.clone(),
        predecessor: None,
        max_format: format::newest_readable(),
    }
}

/// Registers this process with the cluster, under a new incarnation if the instance has run before, and waits until it
/// is online.
fn go_online(node: &Node, is_founder: bool, is_new: bool) -> Result<()> {
    let deadline = Deadline::after(ADMISSION_TIMEOUT);
    let known = node.wait_for(deadline, "the cluster to send its state", |state| {
        state.topology.instances.get(&node.me.name).map(|record| record.state)
    })?;
    if known == InstanceState::Expelled {
        return Err(expelled_error(&node.me.name));
    }
    let is_synced = node.config.wal_mode == WalMode::Fsync;
    let was_synced = notes::read_number(notes::ALL_WRITES_SYNCED_KEY)? == 1;
    if was_synced && !is_synced {
        record_synced(false)?;
    }
    // The join request has already registered the first incarnation. Every later one is registered here, even if the
    // local catalog is so stale that it still shows this instance as joining.
    let is_counted = is_founder || is_new && known == InstanceState::Joining;
    let is_backup = restart::identity()?.is_backup;
    if !is_counted {
        // Use the WAL mode of the previous run, because only its writes may have been lost.
        let lost_power = !was_synced && notes::read_number(notes::BOOT_ID_KEY)? != restart::boot_id()?;
        let instance =
            JoiningInstance { lost_power: lost_power || is_backup, ..joining_instance(&node.config, &node.me.uuid) };
        let tier = node.config.tier.as_str().into();
        let entry = Entry::new(Op::Join { instance, tier, replaces: None });
        let is_moved = node.instance_record().is_some_and(|record| record.address != node.config.advertise.to_string());
        match is_moved {
            true => crate::node::propose::propose_via_any_peer(node, &entry, deadline)?,
            false => crate::node::propose::propose_idempotent(node, &entry, deadline).map(drop)?,
        }
    }
    let incarnation = node.instance_record().map_or(0, |record| record.incarnation);
    node.status.incarnation.set(incarnation);
    node.status.changed.notify_all();
    node.mastership.wake();
    history::wake(node);
    let state = node.wait_for(deadline, "the cluster to see this instance online", |state| {
        let state = state.topology.instances.get(&node.me.name)?.state;
        matches!(state, InstanceState::Online | InstanceState::Expelled).then_some(state)
    })?;
    if state == InstanceState::Expelled {
        return Err(expelled_error(&node.me.name));
    }
    notes::write_number(notes::BOOT_ID_KEY, restart::boot_id()?)?;
    if is_backup {
        if node.state().topology.instances.len() > 1 {
            log::warn!(
                "this instance has started from a copy of its data. Copies of single instances are not consistent \
                 with each other: rows may be missing, tasks may run twice or never, and sequences may repeat values. \
                 `picodata backup --cluster` makes a consistent backup"
            );
        }
        restart::clear_backup_flag()?;
    }
    if is_synced && !was_synced {
        record_synced(true)?;
    }
    Ok(())
}

/// Records whether all of this instance's writes are synced to disk. Syncs the WAL before, so that earlier writes are
/// durable, and after, so that a power loss cannot lose this record together with the first unsynced rows.
fn record_synced(is_synced: bool) -> Result<()> {
    restart::sync_wal()?;
    notes::write_number(notes::ALL_WRITES_SYNCED_KEY, is_synced.into())?;
    restart::sync_wal()
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
