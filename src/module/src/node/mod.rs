//! This instance as a member of the cluster. `Node` holds the state that all handlers share.
//!
//! It is created once by `start` and lives as long as the process. Only the tx thread uses it.

pub mod announcement;
pub mod cancellable_change;
pub mod identity;
mod local_status;
pub mod names;
pub mod offline;
pub mod progress;
pub mod propose;
pub mod raft;
pub mod schema_change;
pub mod standard_bodies;
pub mod stopping_peers;
pub mod table_exists;
pub mod turn;

use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, Event, FiberMutex, WorkSignal, endpoint};
use crate::net::{CallError, InstancePeer, Pool, Priority};
use crate::node::offline::OnlineInstances;
use crate::node::raft::{PublishedCatalog, RaftRuntime};
use boot::{Address, Config, Member};
use catalog::{Instance, InstanceState, Op, State};
pub use identity::Recipient;
pub use local_status::{LocalStatus, SchemaInspection};
use model::{Code, Error, InstanceName, RaftId, Result};
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// This instance's identity; fixed while the process lives.
#[derive(Clone, Debug)]
pub struct LocalIdentity {
    pub name: InstanceName,
    pub raft_id: RaftId,
    pub uuid: String,
    pub cluster_id: String,
    pub replicaset_uuid: String,
}

impl LocalIdentity {
    /// The identity that this instance presents to others.
    pub fn member(&self) -> Member {
        let Self { name, raft_id, uuid, cluster_id, .. } = self.clone();
        Member { cluster_id, name: name.0, uuid, raft_id }
    }
}

pub struct Node {
    pub config: Config,
    pub me: LocalIdentity,
    pub pool: Rc<Pool>,
    pub raft: Rc<RaftRuntime>,
    pub catalog: Rc<PublishedCatalog>,
    /// The addresses that Raft messages recently came from, where the catalog has none or a stale one.
    pub senders: RefCell<HashMap<RaftId, RaftSender>>,
    pub online_instances: OnlineInstances,
    pub status: LocalStatus,
    /// Signalled when this instance may have become a master or a replica.
    pub mastership: WorkSignal,
    /// Held during changes to Tarantool's schema. Those of different spaces share it: see `schema::claims`.
    pub schema_work: Rc<FiberMutex>,
    /// Serializes the work that shares `schema_work` without a claim, such as a pass of the reconciler.
    pub reconciliation: Rc<FiberMutex>,
    /// Fires when this instance became writable or read-only, or its spaces changed.
    pub storage_changed: Rc<Event>,
}

/// The address that a Raft message came from.
pub struct RaftSender {
    address: Address,
    /// The sender's address in the catalog when the message arrived. If the catalog's address changes later, it takes
    /// precedence.
    recorded: Option<String>,
}

tx_local! {
    static NODE: OnceCell<&'static Node> = const { OnceCell::new() };
}

/// Makes the node available to all handlers. Call once.
pub fn set(node: Node) -> Result<&'static Node> {
    let node: &'static Node = Box::leak(Box::new(node));
    NODE.with(|cell| cell.set(node)).map_err(|_| Error::internal("the instance is started twice"))?;
    Ok(node)
}

/// Returns the running instance. Errors: `NotReady` until `picodata.start` has created it.
pub fn get() -> Result<&'static Node> {
    NODE.with(|cell| cell.get().copied()).ok_or_else(|| {
        Error::new(Code::NotReady, "this instance is not part of a cluster yet")
            .with_hint("picodata.start has to finish first")
    })
}

/// The timeout of a request to another instance when the caller sets none.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The most requests that `Node::request_each` has in flight.
const REQUESTS_MAX: usize = 16;

type InstanceResponse = (InstanceName, Result<Vec<u8>>);

impl Node {
    pub fn state(&self) -> Arc<State> {
        self.catalog.state()
    }

    /// This instance's catalog record; None until it has applied the entry by which it joined.
    pub fn instance_record(&self) -> Option<Instance> {
        self.state().topology.instances.get(&self.me.name).cloned()
    }

    /// Whether the catalog lists this incarnation of the instance as online.
    pub fn is_online(&self, state: &State) -> bool {
        state.topology.is_alive(&self.me.name, self.status.incarnation.get())
    }

    /// The term of this instance as the master of its replicaset; None while it is not.
    pub fn master_term(&self) -> Option<u64> {
        let state = self.state();
        let record = state.topology.instances.get(&self.me.name)?;
        let replicaset = state.topology.replicasets.get(&record.replicaset)?;
        (replicaset.master.as_ref() == Some(&self.me.name)).then_some(replicaset.master_term)
    }

    /// Returns the address of a member by its Raft id. Errors: `NoSuchInstance`.
    pub fn address_of(&self, raft_id: RaftId) -> Result<Address> {
        let state = self.state();
        let recorded = state.topology.instance_by_raft_id(raft_id).map(|instance| &instance.address);
        if let Some(sender) = self.senders.borrow().get(&raft_id)
            && sender.recorded.as_ref() == recorded
        {
            return Ok(sender.address.clone());
        }
        match recorded {
            Some(address) => address.parse(),
            None => Err(Error::new(Code::NoSuchInstance, format!("no instance has the Raft id {raft_id}"))),
        }
    }

    /// Whether the instance with this Raft id was expelled, or declared lost.
    pub fn is_expelled(&self, raft_id: RaftId) -> bool {
        let state = self.state();
        state.topology.instance_by_raft_id(raft_id).is_some_and(|instance| instance.state == InstanceState::Expelled)
    }

    /// Records the address that a Raft message came from. A voter that has moved gets its replies there: without its
    /// vote there may be no leader to record the new address.
    pub fn record_sender_address(&self, raft_id: RaftId, address: &str) -> Result<()> {
        let state = self.state();
        let recorded = state.topology.instance_by_raft_id(raft_id).map(|instance| &instance.address);
        let mut senders = self.senders.borrow_mut();
        if recorded.is_some_and(|recorded| recorded == address) {
            senders.remove(&raft_id);
            return Ok(());
        }
        let is_known =
            |sender: &RaftSender| sender.recorded.as_ref() == recorded && sender.address.to_string() == address;
        if !senders.get(&raft_id).is_some_and(is_known) {
            senders.insert(raft_id, RaftSender { address: address.parse()?, recorded: recorded.cloned() });
        }
        Ok(())
    }

    /// Drops the recorded sender addresses that a catalog change has superseded.
    pub fn forget_stale_sender_addresses(&self, state: &State) {
        let recorded = |raft_id: &RaftId| state.topology.instance_by_raft_id(*raft_id).map(|record| &record.address);
        self.senders.borrow_mut().retain(|raft_id, sender| sender.recorded.as_ref() == recorded(raft_id));
    }

    /// Waits until `holds` returns `Some` for the catalog. Errors: `Timeout` naming `what`.
    pub fn wait_for<T>(&self, deadline: Deadline, what: &str, mut holds: impl FnMut(&State) -> Option<T>) -> Result<T> {
        self.catalog.changed.wait_until(deadline, what, || holds(&self.state()))
    }

    /// The connection to an instance. Errors: `NoSuchInstance`.
    pub fn peer(&self, name: &InstanceName) -> Result<InstancePeer> {
        let state = self.state();
        let instance = state.topology.instance(name)?;
        Ok(self.pool.peer(&instance.address)?.with_expected_uuid(&instance.uuid))
    }

    /// Calls an RPC on an instance. Fails if another instance has taken over its address.
    pub fn call(&self, to: &Recipient, rpc: &str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, CallError> {
        let peer = self.pool.peer(&to.address).map_err(CallError::not_sent)?;
        peer.with_expected_uuid(&to.uuid).call(rpc, args, Priority::Normal, deadline)
    }

    /// Calls an RPC on whichever member runs at an address, for when the local catalog may be too old to know it.
    pub fn call_by_address(
        &self,
        address: &Address,
        rpc: &str,
        args: &[u8],
        deadline: Deadline,
    ) -> Result<Vec<u8>, CallError> {
        call(&self.pool, address, rpc, args, deadline)
    }

    /// Calls an RPC on an instance, which may be this one, and discards the result. Errors: `NoSuchInstance`, and the
    /// RPC's.
    pub fn request_discarding_result(
        &self,
        name: &InstanceName,
        rpc: &'static str,
        args: &[u8],
        deadline: Deadline,
    ) -> Result<()> {
        self.request(name, rpc, args, deadline).map(drop)
    }

    /// Like `request_discarding_result`, but returns the result.
    pub fn request(&self, name: &InstanceName, rpc: &'static str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>> {
        if *name == self.me.name {
            let endpoint = endpoint::find(rpc).ok_or_else(|| endpoint::not_registered_error(rpc))?;
            return endpoint.run(args);
        }
        self.peer(name)?.call(rpc, args, Priority::Normal, deadline).map_err(CallError::into_read_error)
    }

    /// Calls an RPC on several instances concurrently, each with the timeout. Returns their responses in the same order.
    pub fn request_each(
        &'static self,
        names: Vec<InstanceName>,
        rpc: &'static str,
        args: &[u8],
        timeout: Duration,
    ) -> Result<Vec<InstanceResponse>> {
        let task = |name: InstanceName| -> Task<InstanceResponse> {
            let args = args.to_vec();
            Box::new(move || {
                let response = self.request(&name, rpc, &args, Deadline::after(timeout));
                (name, response)
            })
        };
        concurrently::run("pico_request", REQUESTS_MAX, names.into_iter().map(task).collect())
    }

    /// Waits until this instance has applied everything that was committed before the call.
    ///
    /// Errors: `NoLeader` when none appears within the time that an election may take; `Storage`.
    pub fn catch_up(&self, deadline: Deadline) -> Result<()> {
        self.raft.catch_up(deadline.min(self.raft.leader_wait_deadline()))
    }

    /// Proposes a change through the current leader and waits until it is applied here. Waits for a leader only as long
    /// as an election may take.
    ///
    /// Errors: the catalog's rejections; `NoLeader` when nothing happened; `Unknown` when the outcome is not known.
    pub fn propose(&self, op: Op, deadline: Deadline) -> Result<crate::node::propose::ProposalResult> {
        crate::node::propose::propose(
            self,
            &propose::entry_of(op),
            deadline,
            deadline.min(self.raft.leader_wait_deadline()),
        )
    }

    /// Changes parts of Tarantool's schema that no build has claimed, once `may_run` has held.
    pub fn beside_builds<T>(&self, may_run: impl Fn() -> bool, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.schema_work.run_shared(Deadline::NEVER, may_run, || self.reconciliation.run(Deadline::NEVER, work))
    }
}

/// Calls an RPC over a pool's connection.
pub fn call(pool: &Pool, address: &Address, rpc: &str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, CallError> {
    let peer = pool.peer(&address.to_string()).map_err(CallError::not_sent)?;
    peer.call(rpc, args, Priority::Normal, deadline)
}
