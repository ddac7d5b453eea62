//! The network side of cluster discovery: queries peers and responds to their queries until `boot::Discovery` decides.
//!
//! It runs before `box.cfg`, so a `DiscoveryServer` listens on the instance's address meanwhile. The reason for any
//! wait is logged, and returned to an administrator who connects.

use super::join::{JoinRequest, JoinResponse};
use super::passwords;
use super::wait_log::WaitLog;
use crate::host::{Deadline, Event, fiber};
use crate::local::format;
use crate::net::{CallError, DiscoveryServer, Pool};
use crate::node;
use crate::node::identity::DISCOVER_RPC;
use boot::discovery::address_in_use_error;
use boot::identity::JoinStage;
use boot::{Address, Config, Discovery, DiscoveryDecision, Hello, HelloResponse, Identity};
use model::msgpack::{Reader, write_array_len, write_bin};
use model::{Code, Error, Result};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::message::{decode, encode};

pub const JOIN_RPC: &str = "picodata.peer.join";

/// The timeout of one discovery request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a join request, during which the cluster may wait for the replicaset's first member.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The retry interval for unreachable peers; there is no notification when they come up.
const PAUSE: Duration = Duration::from_millis(50);
/// The time for which an instance with no known peers listens before it founds a cluster. If it has lost its data
/// folder, the members of its old cluster connect within this time (`governor::observer`, `node::raft::leader_watch`).
const LISTEN_ALONE: Duration = Duration::from_millis(300);
/// The timeout for probing this instance's own `advertise` address, which may never respond behind a NAT.
const ADVERTISE_TIMEOUT: Duration = Duration::from_millis(500);
/// The most peers that one message lists.
const NAMED_MAX: usize = 5;

/// The result of discovery.
pub enum DiscoveryOutcome {
    /// This instance is to found the cluster.
    NoCluster,
    Cluster {
        cluster_id: String,
        answer: JoinResponse,
    },
}

/// Checks, before this process listens, that no other instance runs at its `advertise`.
///
/// Errors: `Config`.
pub fn check_advertise(config: &Config) -> Result<()> {
    if config.advertise == config.listen {
        // No probe is needed: if another instance used the listen address, binding it would fail.
        return Ok(());
    }
    let hello = encode(&Discovery::new(&config.cluster, &config.name, config.advertise.clone(), []).hello())?;
    let pool = Pool::new()?;
    let answer = call_peer(&pool, &config.advertise, DISCOVER_RPC, &hello, Deadline::after(ADVERTISE_TIMEOUT));
    pool.close();
    match answer.and_then(|bytes| decode::<HelloResponse>(&bytes)) {
        Ok(HelloResponse::Member { name, .. }) => Err(address_in_use_error(&config.advertise, name.as_deref())),
        Ok(_) => Err(address_in_use_error(&config.advertise, None)),
        Err(error) if error.code == Code::ForeignCluster => Err(address_in_use_error(&config.advertise, None)),
        Err(error) if error.code == Code::Config => Err(error),
        Err(_) => Ok(()),
    }
}

/// Searches until the cluster is found or `join_timeout` passes.
///
/// Errors: `ForeignCluster`, `NameTaken` and other permanent errors; `Timeout`.
pub fn find_cluster(config: &Config, identity: &Identity) -> Result<DiscoveryOutcome> {
    let pool = Pool::new()?;
    let peers = config.peers.iter().chain(&identity.called_by).cloned();
    let discovery = Discovery::new(&config.cluster, &config.name, config.advertise.clone(), peers);
    let search = Rc::new(Search {
        discovery: RefCell::new(discovery),
        silent: RefCell::default(),
        refusal: RefCell::default(),
        progressed: Event::new()?,
        replaces: config.replaces.clone(),
    });
    let server = {
        let (search, asked) = (Rc::clone(&search), Rc::clone(&search));
        let answer = move |name: &str, args: &[u8]| search.serve(name, args);
        DiscoveryServer::start(&config.listen.to_string(), passwords(config), answer, move || asked.describe_wait())?
    };
    let deadline = join_deadline(config);
    let waiting = WaitLog::new();
    let alone_until = Deadline::after(LISTEN_ALONE).min(deadline);
    let decide = || {
        let mut discovery = search.discovery.borrow_mut();
        let may_found = config.replaces.is_none() && (alone_until.has_passed() || !discovery.is_alone());
        discovery.decide(may_found)
    };
    let found = loop {
        match decide() {
            DiscoveryDecision::Bootstrap => break Ok(DiscoveryOutcome::NoCluster),
            DiscoveryDecision::Join { cluster_id, members } => {
                match request_join(config, identity, &pool, &cluster_id, &members) {
                    Ok(answer) => break Ok(DiscoveryOutcome::Cluster { cluster_id, answer }),
                    Err(error) if !is_transient(&error) => break Err(error),
                    Err(error) => *search.refusal.borrow_mut() = Some(error),
                }
            }
            DiscoveryDecision::Contact(addresses) => {
                search.refusal.take();
                if let Err(error) = search.query_all(&pool, addresses) {
                    break Err(error);
                }
                if !matches!(decide(), DiscoveryDecision::Contact(_)) {
                    continue;
                }
            }
        }
        if deadline.has_passed() || fiber::is_cancelled() {
            break Err(Error::new(Code::Timeout, format!("no cluster was found: {}", search.describe_wait()))
                .with_hint("all peers have to run before a new cluster can be founded"));
        }
        waiting.log(|| search.describe_wait());
        search.progressed.wait(Deadline::after(PAUSE).min(deadline));
    };
    pool.close();
    server.stop(Deadline::after(REQUEST_TIMEOUT))?;
    found
}

/// Sends join requests to the members of this instance's known cluster until one succeeds or `join_timeout` passes.
/// Never founds a cluster, even if none of them responds.
///
/// Errors: as `find`.
pub fn request_rejoin(
    config: &Config,
    identity: &Identity,
    cluster_id: &str,
    members: &BTreeSet<Address>,
) -> Result<JoinResponse> {
    let pool = Pool::new()?;
    let members: BTreeSet<Address> = members.iter().chain(&config.peers).cloned().collect();
    let members = members.into_iter().filter(|member| *member != config.advertise).collect();
    let deadline = join_deadline(config);
    let waiting = WaitLog::new();
    let answer = loop {
        match request_join(config, identity, &pool, cluster_id, &members) {
            Err(error) if is_transient(&error) && !deadline.has_passed() && !fiber::is_cancelled() => {
                waiting.log(|| format!("joining again has to wait: {error}"));
                fiber::sleep(PAUSE.as_secs_f64());
            }
            answer => break answer,
        }
    };
    pool.close();
    answer
}

pub fn join_deadline(config: &Config) -> Deadline {
    match config.join_timeout_s {
        seconds if seconds.is_finite() => Deadline::after(Duration::from_secs_f64(seconds)),
        _ => Deadline::NEVER,
    }
}

/// Whether retrying may succeed.
pub fn is_transient(error: &Error) -> bool {
    !matches!(
        error.code,
        Code::ForeignCluster
            | Code::NameTaken
            | Code::Config
            | Code::AccessDenied
            | Code::Argument
            | Code::NoSuchInstance
    )
}

struct Search {
    discovery: RefCell<Discovery>,
    /// The peers that did not respond last time, with their errors.
    silent: RefCell<BTreeMap<Address, Error>>,
    /// The error with which the cluster last refused the join request.
    refusal: RefCell<Option<Error>>,
    /// Fires when a peer's request or response arrives.
    progressed: Event,
    /// The `replaces` option: an instance that replaces another never founds a cluster.
    replaces: Option<String>,
}

impl Search {
    /// Describes what discovery is waiting for.
    fn describe_wait(&self) -> String {
        if let Some(error) = &*self.refusal.borrow() {
            return format!("joining has to wait: {error}");
        }
        let silent = self.silent.borrow();
        if silent.is_empty() {
            return match &self.replaces {
                Some(old) => format!("it replaces {old}, and `peers` names no member of that instance's cluster"),
                None => format!("it waits for {} to found the cluster", self.discovery.borrow().founder()),
            };
        }
        let described = silent.iter().take(NAMED_MAX).map(|(address, error)| {
            let address = address.to_string();
            if error.message.contains(&address) {
                error.message.clone()
            } else {
                format!("{address}: {}", error.message)
            }
        });
        let mut described: Vec<String> = described.collect();
        if silent.len() > NAMED_MAX {
            described.push(format!("and {} more", silent.len() - NAMED_MAX));
        }
        format!("it waits for its peers: {}", described.join("; "))
    }

    /// Queries all addresses concurrently and waits for all responses.
    fn query_all(self: &Rc<Self>, pool: &Rc<Pool>, addresses: BTreeSet<Address>) -> Result<()> {
        let hello = encode(&self.discovery.borrow().hello())?;
        let refusal: Rc<RefCell<Option<Error>>> = Rc::default();
        let pending = Rc::new(std::cell::Cell::new(addresses.len()));
        for address in addresses {
            let (search, pool, hello) = (Rc::clone(self), Rc::clone(pool), hello.clone());
            let (refusal, pending) = (Rc::clone(&refusal), Rc::clone(&pending));
            fiber::spawn("pico_discover", move || {
                let answer = call_peer(&pool, &address, DISCOVER_RPC, &hello, Deadline::after(REQUEST_TIMEOUT));
                match answer.and_then(|bytes| decode::<HelloResponse>(&bytes)) {
                    Ok(answer) => {
                        search.silent.borrow_mut().remove(&address);
                        search.discovery.borrow_mut().on_response(address, answer);
                    }
                    Err(error) => {
                        search.discovery.borrow_mut().on_failure(&address);
                        if !is_transient(&error) {
                            *refusal.borrow_mut() = Some(error.clone());
                        }
                        search.silent.borrow_mut().insert(address, error);
                    }
                }
                pending.set(pending.get() - 1);
                search.progressed.notify_all();
            })?;
        }
        self.progressed.wait_until(Deadline::NEVER, "peers", || (pending.get() == 0).then_some(()))?;
        match refusal.take() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Responds to a peer that is also in discovery.
    fn serve(&self, name: &str, args: &[u8]) -> Result<Vec<u8>> {
        if name != DISCOVER_RPC {
            return Err(Error::new(Code::NotReady, "this instance is starting"));
        }
        let mut reader = Reader::new(args);
        reader.array_len()?;
        let hello: Hello = decode(reader.bin()?)?;
        let answer = self.discovery.borrow_mut().on_request(&hello)?;
        self.progressed.notify_all();
        let mut reply = Vec::new();
        write_bin(&mut reply, &encode(&answer)?);
        Ok(reply)
    }
}

fn call_peer(pool: &Rc<Pool>, address: &Address, rpc: &str, message: &[u8], deadline: Deadline) -> Result<Vec<u8>> {
    let mut args = Vec::with_capacity(message.len() + 8);
    write_array_len(&mut args, 1);
    write_bin(&mut args, message);
    let answer = node::call(pool, address, rpc, &args, deadline).map_err(CallError::into_read_error)?;
    Ok(Reader::new(&answer).bin()?.to_vec())
}

fn request_join(
    config: &Config,
    identity: &Identity,
    pool: &Rc<Pool>,
    cluster_id: &str,
    members: &BTreeSet<Address>,
) -> Result<JoinResponse> {
    let (replaces, forgets) = match &identity.stage {
        JoinStage::Rejoining { replaces, .. } => (Some(replaces.clone()), None),
        JoinStage::WithoutLog { raft_id, .. } => (None, Some(*raft_id)),
        JoinStage::Joining | JoinStage::Member { .. } => (None, None),
    };
    let request = encode(&JoinRequest {
        cluster: config.cluster.clone(),
        cluster_id: cluster_id.to_owned(),
        name: config.name.clone(),
        instance_uuid: identity.instance_uuid.clone(),
        address: config.advertise.clone(),
        tier: config.tier.clone(),
        failure_domain: config.failure_domain.clone(),
        replaces,
        forgets,
        labels: config.labels.clone(),
        succeeds: config.replaces.clone().filter(|_| identity.stage == JoinStage::Joining),
        reads: format::newest_readable(),
    })?;
    let mut last = Error::new(Code::Unreachable, "the cluster returned an empty list of members");
    for member in members {
        match call_peer(pool, member, JOIN_RPC, &request, Deadline::after(JOIN_TIMEOUT)) {
            Ok(answer) => return decode(&answer),
            // Another cluster may have taken the address of one member.
            Err(error) if error.code == Code::ForeignCluster && members.len() > 1 => {
                last = Error::new(Code::Unreachable, format!("{member}: {}", error.message));
            }
            Err(error) if !is_transient(&error) => return Err(error),
            Err(error) => last = error,
        }
    }
    Err(last)
}
