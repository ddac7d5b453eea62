//! Detects at startup, before the storage is opened, that this instance has diverged from its replicaset. Loading the
//! rows can take long, and those of a diverged instance would be discarded anyway.
//!
//! 1. A small file in the data folder says which master the instance followed last.
//! 2. Another member reports the changes of master since then.
//! 3. The last WAL file gives the instance's vector clock. It has diverged if that is past a switch point.
//! 4. It then reports that to the governor through the discovery server, and waits until it is no longer a voter.
//! 5. It takes a new identity and rejoins without data.
//!
//! Uncertain cases are left to `replication::history`, once the storage is open.
//!
//! Storage that Tarantool could not read is handled the same way, unless no other member has the replicaset's rows.

use super::passwords;
use crate::governor::report::{self, LONG_POLL_MAX_MS, Report};
use crate::host::{Deadline, Event, clock, failpoint, fiber, process};
use crate::local::folder::DataFolder;
use crate::local::{restart, uuid};
use crate::net::{CallError, DiscoveryServer, Pool};
use crate::node;
use crate::node::identity::{self, DISCOVER_RPC};
use crate::replication::history::{HISTORY_RPC, HistoryRequest, HistoryResponse};
use boot::identity::JoinStage;
use boot::{Address, Config, Hello, Identity, log_file};
use model::msgpack::{Reader, write_array_len, write_bin, write_uint};
use model::{Code, Error, Result};
use replication::{Divergence, Vclock};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::rc::Rc;
use std::time::Duration;
use wire::message::{decode, encode};

/// The timeout for fetching the history of masters: unresponsive members must not delay the start.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for an instance with unreadable storage, which exits if it gets no answer.
const UNREADABLE_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the governor to stop depending on a diverged instance.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that an instance with unreadable storage waits for the governor to stop depending on it. It is long,
/// because such an instance cannot start otherwise.
const UNREADABLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The long-poll timeout: the longest that a member delays its response while the cluster still depends on this
/// instance.
const WAIT_MS: u64 = 1_000;
const SERVER_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The most members that are queried at once.
const QUERIED_MAX: usize = 8;
const READ_BYTES: usize = 1 << 20;

/// Returns a new identity under which this member rejoins without its data, if the data has diverged or is unreadable
/// and no other member needs it. None otherwise, or if that is not known.
pub fn new_identity_if_diverged(config: &Config, folder: &DataFolder, identity: &Identity) -> Option<Identity> {
    let found =
        DivergenceCheck::new(config, folder, identity, process::previous_storage_error()).and_then(
            |early| match early {
                Some(early) => {
                    let new_identity = early.new_identity(folder, identity);
                    early.pool.close();
                    new_identity
                }
                None => Ok(None),
            },
        );
    found.unwrap_or_else(|error| {
        match process::previous_storage_error() {
            Some(_) => log::error!("this instance cannot rejoin: {error}"),
            None => log::info!("the divergence check is postponed until the storage is open: {error}"),
        }
        None
    })
}

struct DivergenceCheck<'a> {
    config: &'a Config,
    pool: Rc<Pool>,
    request: HistoryRequest,
    members: BTreeSet<Address>,
    /// An upper bound on the last master term in which this instance was a follower or the master.
    seen: u64,
    /// The error with which Tarantool failed to read the storage, if it did.
    unreadable: Option<&'static str>,
}

impl<'a> DivergenceCheck<'a> {
    /// Returns None when there is no member to query, or no usable record of the last master.
    fn new(
        config: &'a Config,
        folder: &DataFolder,
        identity: &Identity,
        unreadable: Option<&'static str>,
    ) -> Result<Option<Self>> {
        let JoinStage::Member { cluster_id, raft_id, joined_in, .. } = &identity.stage else { return Ok(None) };
        let followed = folder.last_followed_master();
        let machine = restart::boot_id()?;
        if unreadable.is_none() && followed.as_ref().is_none_or(|followed| followed.machine != machine) {
            return Ok(None);
        }
        let (term, members) = followed.map_or_else(Default::default, |followed| (followed.term, followed.members));
        let members = members.iter().chain(&config.peers).filter(|member| **member != config.advertise);
        let members: BTreeSet<Address> = members.cloned().collect();
        if members.is_empty() {
            return Ok(None);
        }
        let request = HistoryRequest {
            cluster_id: cluster_id.clone(),
            name: config.name.clone(),
            instance_uuid: identity.instance_uuid.clone(),
            raft_id: *raft_id,
            wait_ms: 0,
        };
        let pool = Pool::new()?;
        Ok(Some(Self { config, pool, request, members, seen: term.max(*joined_in), unreadable }))
    }

    fn new_identity(&self, folder: &DataFolder, identity: &Identity) -> Result<Option<Identity>> {
        let timeout = if self.unreadable.is_some() { UNREADABLE_REQUEST_TIMEOUT } else { REQUEST_TIMEOUT };
        let answer = self.fetch_history(0, Deadline::after(timeout))?;
        let answer = match self.unreadable {
            Some(reason) => {
                log::error!(
                    "Tarantool cannot read this instance's storage: {reason}; if others have all rows, \
                     it discards its data and rejoins"
                );
                answer
            }
            None => {
                let Some(divergence) = self.find_divergence(folder, &answer)? else { return Ok(None) };
                failpoint::trigger("early.diverged");
                // Fetch the history again, because it may have changed while the WAL was being read.
                let answer = self.fetch_history(0, Deadline::after(REQUEST_TIMEOUT))?;
                if answer.is_needed {
                    return Ok(None);
                }
                log::error!(
                    "this instance has diverged, with rows that were never acknowledged: {divergence}; \
                     it rejoins without data"
                );
                answer
            }
        };
        if !answer.can_discard_data() {
            self.wait_until_released(answer)?;
        }
        failpoint::trigger("early.spared");
        log::warn!("instance {} discards its data and rejoins", self.config.name);
        let new_identity = identity.for_rejoin(uuid::random()?, &self.request.cluster_id, self.members.clone());
        if let Err(error) = folder.set_identity(&new_identity) {
            // The new identity may have been written despite the error, so restore the old one.
            folder.set_identity(identity)?;
            return Err(error);
        }
        Ok(Some(new_identity))
    }

    /// Returns how the rows in the folder have diverged from the replicaset's history, if they have.
    fn find_divergence(&self, folder: &DataFolder, answer: &HistoryResponse) -> Result<Option<Divergence>> {
        if !answer.history.has_switch_after(self.seen) {
            return Ok(None);
        }
        let Some(path) = folder.last_wal()? else { return Ok(None) };
        let failed = |e: std::io::Error| Error::new(Code::Storage, format!("{}: {e}", path.display()));
        let file = File::open(&path).map_err(failed)?;
        let rows = log_file::final_vclock(BufReader::with_capacity(READ_BYTES, file))?;
        Ok(answer.history.divergence(self.seen, &Vclock::from_iter(rows)))
    }

    /// Reports this instance as diverged until the cluster no longer depends on it.
    ///
    /// Errors: `Timeout`, and errors from querying the members.
    fn wait_until_released(&self, answer: HistoryResponse) -> Result<()> {
        if answer.address != self.config.advertise.to_string() {
            let message = format!("the catalog lists this instance at another address, {}", answer.address);
            return Err(Error::new(Code::Unreachable, message));
        }
        let incarnation = Rc::new(Cell::new(answer.incarnation));
        let is_over = Rc::new(Event::new()?);
        let server = {
            let (is_over, incarnation) = (Rc::clone(&is_over), Rc::clone(&incarnation));
            let answer = move |rpc: &str, args: &[u8]| match rpc {
                DISCOVER_RPC => serve_introduction(args),
                report::REPORT_RPC => serve_report(args, incarnation.get(), &is_over),
                _ => Err(starting()),
            };
            let waits = || "it waits until the cluster no longer depends on it, to rejoin".to_owned();
            DiscoveryServer::start(&self.config.listen.to_string(), passwords(self.config), answer, waits)?
        };
        let is_readable = self.unreadable.is_none();
        let deadline = Deadline::after(if is_readable { RELEASE_TIMEOUT } else { UNREADABLE_TIMEOUT });
        let spared = loop {
            match self.fetch_history(WAIT_MS, deadline) {
                Ok(answer) if answer.can_discard_data() => break Ok(()),
                Ok(answer) if (answer.is_needed && is_readable) || deadline.has_passed() || fiber::is_cancelled() => {
                    let message = "timed out waiting for permission to discard this diverged replica's data";
                    break Err(Error::new(Code::Timeout, message));
                }
                Ok(answer) => incarnation.set(answer.incarnation),
                Err(error) => break Err(error),
            }
        };
        is_over.notify_all();
        server.stop(Deadline::after(SERVER_STOP_TIMEOUT))?;
        spared
    }

    /// Queries the members concurrently and returns the first successful response.
    fn fetch_history(&self, wait_ms: u64, deadline: Deadline) -> Result<HistoryResponse> {
        let request = encode(&HistoryRequest { wait_ms, ..self.request.clone() })?;
        let mut args = Vec::with_capacity(request.len() + 8);
        write_array_len(&mut args, 1);
        write_bin(&mut args, &request);
        let (answered, heard) = (Rc::new(RefCell::new(None)), Rc::new(Event::new()?));
        let pending = Rc::new(Cell::new(0));
        for member in self.config.advertise.other_members(&self.members).take(QUERIED_MAX) {
            let member = member.clone();
            let (pool, args, heard) = (Rc::clone(&self.pool), args.clone(), Rc::clone(&heard));
            let (answered, pending) = (Rc::clone(&answered), Rc::clone(&pending));
            pending.set(pending.get() + 1);
            fiber::spawn("pico_early", move || {
                let answer =
                    node::call(&pool, &member, HISTORY_RPC, &args, deadline).map_err(CallError::into_read_error);
                let answer = answer.and_then(|bytes| decode::<HistoryResponse>(Reader::new(&bytes).bin()?));
                let mut answered = answered.borrow_mut();
                if !matches!(&*answered, Some(Ok(_))) {
                    *answered = Some(answer);
                }
                pending.set(pending.get() - 1);
                heard.notify_all();
            })?;
        }
        let is_done = || (pending.get() == 0 || matches!(&*answered.borrow(), Some(Ok(_)))).then_some(());
        heard.wait_until(deadline, "the changes of master", is_done)?;
        answered.take().unwrap_or_else(|| Err(Error::new(Code::Unreachable, "no cluster member answered")))
    }
}

fn starting() -> Error {
    Error::new(Code::NotReady, "this instance is starting")
}

/// Handles the handshake in which the Raft leader and this instance exchange their identities.
fn serve_introduction(args: &[u8]) -> Result<Vec<u8>> {
    let mut reader = Reader::new(args);
    reader.array_len()?;
    let hello: Hello = decode(reader.bin()?)?;
    let caller = &hello.introduction.as_ref().ok_or_else(starting)?.caller;
    let mut reply = Vec::new();
    write_bin(&mut reply, &encode(&identity::accept_handshake(&hello, caller)?)?);
    Ok(reply)
}

/// Handles report requests while the storage is closed. As usual, an unchanged response is delayed.
fn serve_report(args: &[u8], incarnation: u64, is_over: &Event) -> Result<Vec<u8>> {
    let report = encode(&Report { incarnation, diverged: true, ..Report::default() })?;
    let mut reader = Reader::new(args);
    reader.array_len()?;
    if reader.bin()? == report {
        is_over.wait(Deadline::after_ms(LONG_POLL_MAX_MS));
    }
    let mut reply = Vec::with_capacity(report.len() + 16);
    write_array_len(&mut reply, 2);
    write_bin(&mut reply, &report);
    write_uint(&mut reply, clock::since_boot_ns());
    Ok(reply)
}
