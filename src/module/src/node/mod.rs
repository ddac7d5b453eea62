//! This instance as a member of the cluster: what every handler needs, in one place.
//!
//! Made once by `start` and alive as long as the process. Only the tx thread uses it.

pub mod awake;
mod facts;
pub mod identity;
pub mod names;
pub mod progress;
pub mod propose;
pub mod raft;
pub mod schema_change;
pub mod sequences;
pub mod silence;
pub mod table_exists;

use crate::host::{Deadline, Due, Event, Exclusive, door};
use crate::net::{CallError, InstancePeer, Pool, Priority};
use crate::node::raft::{Published, Runtime};
use crate::node::silence::Silence;
use boot::{Address, Config, Member};
use catalog::{Entry, Instance, InstanceState, Op, State};
pub use facts::{Facts, Inspection};
pub use identity::Recipient;
use model::{Code, Error, InstanceName, RaftId, Result};
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Who this instance is; fixed while the process lives.
#[derive(Clone, Debug)]
pub struct Me {
    pub name: InstanceName,
    pub raft_id: RaftId,
    pub uuid: String,
    pub cluster_id: String,
    pub replicaset_uuid: String,
}

impl Me {
    /// The identity that this instance presents to others.
    pub fn member(&self) -> Member {
        let Self { name, raft_id, uuid, cluster_id, .. } = self.clone();
        Member { cluster_id, name: name.0, uuid, raft_id }
    }
}

pub struct Node {
    pub config: Config,
    pub me: Me,
    pub pool: Rc<Pool>,
    pub raft: Rc<Runtime>,
    pub catalog: Rc<Published>,
    /// Where messages of Raft came from lately: known before the catalog is, or knows it anew.
    pub senders: RefCell<HashMap<RaftId, Sender>>,
    pub silence: Silence,
    pub facts: Facts,
    /// Due when this instance may have another part in its replicaset.
    pub mastership: Due,
    /// Work on Tarantool's schema, one piece at a time.
    pub schema_work: Rc<Exclusive>,
    /// Fires when this instance became writable or read-only, or its spaces changed.
    pub storage_changed: Rc<Event>,
}

/// Where a message of Raft came from.
pub struct Sender {
    address: Address,
    /// What the catalog said then; as soon as it says something else, it knows better.
    recorded: Option<String>,
}

thread_local! {
    static NODE: OnceCell<&'static Node> = const { OnceCell::new() };
}

/// Makes the instance known to all handlers. Once.
pub fn set(node: Node) -> Result<&'static Node> {
    let node: &'static Node = Box::leak(Box::new(node));
    NODE.with(|cell| cell.set(node)).map_err(|_| Error::internal("the instance is started twice"))?;
    Ok(node)
}

/// The running instance. Errors: `NotReady` before `picodata.start` has come so far.
pub fn get() -> Result<&'static Node> {
    NODE.with(|cell| cell.get().copied()).ok_or_else(|| {
        Error::new(Code::NotReady, "this instance is not part of a cluster yet")
            .with_hint("picodata.start has to finish first")
    })
}

/// How long a request to another instance may take where the caller set no limit.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

impl Node {
    pub fn state(&self) -> Arc<State> {
        self.catalog.state()
    }

    /// This instance's own record; None before it has applied its own joining.
    pub fn record(&self) -> Option<Instance> {
        self.state().topology.instances.get(&self.me.name).cloned()
    }

    /// Whether the cluster counts on this very process.
    pub fn is_online(&self, state: &State) -> bool {
        state.topology.is_alive(&self.me.name, self.facts.incarnation.get())
    }

    /// The term of this instance as the master of its replicaset; None while it is not.
    pub fn master_term(&self) -> Option<u64> {
        let state = self.state();
        let record = state.topology.instances.get(&self.me.name)?;
        let replicaset = state.topology.replicasets.get(&record.replicaset)?;
        (replicaset.master.as_ref() == Some(&self.me.name)).then_some(replicaset.master_term)
    }

    /// The address of a member by its Raft number. Errors: `NoSuchInstance`.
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

    /// Whether the instance with this number was expelled, or given up.
    pub fn is_expelled(&self, raft_id: RaftId) -> bool {
        let state = self.state();
        state.topology.instance_by_raft_id(raft_id).is_some_and(|instance| instance.state == InstanceState::Expelled)
    }

    /// A message of Raft came from this address. A voter that has moved is answered there: without its vote the others
    /// may have no leader that it could tell.
    pub fn heard_from(&self, raft_id: RaftId, address: &str) -> Result<()> {
        let state = self.state();
        let recorded = state.topology.instance_by_raft_id(raft_id).map(|instance| &instance.address);
        let mut senders = self.senders.borrow_mut();
        if recorded.is_some_and(|recorded| recorded == address) {
            senders.remove(&raft_id);
            return Ok(());
        }
        let is_known = |sender: &Sender| sender.recorded.as_ref() == recorded && sender.address.to_string() == address;
        if !senders.get(&raft_id).is_some_and(is_known) {
            senders.insert(raft_id, Sender { address: address.parse()?, recorded: recorded.cloned() });
        }
        Ok(())
    }

    /// The catalog changed: what it says of addresses is newer than where messages came from before.
    pub fn forget_senders(&self, state: &State) {
        let recorded = |raft_id: &RaftId| state.topology.instance_by_raft_id(*raft_id).map(|record| &record.address);
        self.senders.borrow_mut().retain(|raft_id, sender| sender.recorded.as_ref() == recorded(raft_id));
    }

    /// Waits until the catalog satisfies `holds`. Errors: `Timeout` naming `what`.
    pub fn wait_for<T>(&self, deadline: Deadline, what: &str, mut holds: impl FnMut(&State) -> Option<T>) -> Result<T> {
        self.catalog.changed.wait_until(deadline, what, || holds(&self.state()))
    }

    /// The connection to an instance. Errors: `NoSuchInstance`.
    pub fn peer(&self, name: &InstanceName) -> Result<InstancePeer> {
        let state = self.state();
        let instance = state.topology.instance(name)?;
        Ok(self.pool.peer(&instance.address)?.expecting(&instance.uuid))
    }

    /// Calls a function of an instance, and of no other that has taken its address.
    pub fn call(&self, to: &Recipient, door: &str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, CallError> {
        let peer = self.pool.peer(&to.address).map_err(CallError::not_sent)?;
        peer.expecting(&to.uuid).call(door, args, Priority::Normal, deadline)
    }

    /// Calls a function of whichever member runs at an address: the catalog here may be too old to know it.
    pub fn call_any(
        &self,
        address: &Address,
        door: &str,
        args: &[u8],
        deadline: Deadline,
    ) -> Result<Vec<u8>, CallError> {
        call(&self.pool, address, door, args, deadline)
    }

    /// Calls an RPC of an instance, which may be this one. Errors: `NoSuchInstance`, and its own.
    pub fn ask(&self, name: &InstanceName, door: &'static str, args: &[u8], deadline: Deadline) -> Result<()> {
        self.request(name, door, args, deadline).map(drop)
    }

    /// The same, with its answer.
    pub fn request(&self, name: &InstanceName, door: &'static str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>> {
        if *name == self.me.name {
            let door = door::find(door).ok_or_else(|| door::not_open(door))?;
            return door.run(args);
        }
        self.peer(name)?.call(door, args, Priority::Normal, deadline).map_err(CallError::for_read)
    }

    /// Waits until this instance has applied everything that was committed before the call.
    ///
    /// Errors: `NoLeader` when there is none in the time of an election; `Storage`.
    pub fn catch_up(&self, deadline: Deadline) -> Result<()> {
        self.raft.catch_up(deadline.min(self.raft.leader_by()))
    }

    /// Proposes a change, through the leader wherever it is, and waits until it is applied here. It waits for a leader
    /// in the time of an election.
    ///
    /// Errors: what the catalog refuses; `NoLeader` when nothing happened; `Unknown` when that is not known.
    pub fn propose(&self, op: Op, deadline: Deadline) -> Result<crate::node::propose::Answer> {
        crate::node::propose::propose(
            self,
            &Entry::guarded(op, propose::guard()),
            deadline,
            deadline.min(self.raft.leader_by()),
        )
    }
}

/// Calls a function over a pool's connection.
pub fn call(pool: &Pool, address: &Address, door: &str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, CallError> {
    let peer = pool.peer(&address.to_string()).map_err(CallError::not_sent)?;
    peer.call(door, args, Priority::Normal, deadline)
}
