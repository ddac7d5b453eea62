//! The core of `vshard.router`: calls a function on the masters that own buckets.
//!
//! `lua/picodata/compat/vshard.lua` checks the arguments and shapes the results. Calls enter through the endpoint
//! `picodata.call`, so they are audited and drained like its own, and need the same privileges.
//!
//! A vshard bucket id is the value of the column `bucket_id`, by which tables are sharded. Its rows are therefore in
//! the bucket of that one-column key, in the tier that the cluster was founded with.

mod map;
pub mod rpc;

use crate::access;
use crate::host::lua::{call_with_handler, decoder, return_bytes, uint_arg};
use crate::host::{Call, Deadline, Session};
use crate::interactive;
use crate::node::{self, Node, propose};
use crate::roles;
use crate::router::execute::request_kind;
use crate::router::{self, outage, peer, replicas};
use catalog::State;
use catalog::op::FORMAT_WITH_OPERATIONS;
use crud::replica::ReadPreference;
use crud::request::Args;
use crud::retry::AttemptFailure;
use model::msgpack::Reader;
use model::options::{EMPTY_ARRAY, Options};
use model::{BucketId, Code, Error, ReplicasetName, Result, RoleId, TierBuckets, Value};
use rpc::{Function, Request, VSHARD_RPC};
use serde_bytes::Bytes;
use sharding::{BucketMap, BucketRange};
use std::ffi::c_int;
use tlua::ffi::lua_State;
use wire::message::encode;

/// `core.vshard_call(arguments)`. The arguments are `[target, is_write, milliseconds, function, its arguments]`, where
/// the target is `{bucket = id}` or `{replicaset = name}`, with the read preference.
/// Returns the array of the function's results.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn call(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua.
    unsafe { call_with_handler(l, "picodata.call", serve_call) }
}

/// `core.vshard_map(arguments)`: see `map::serve`.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn map_call(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua.
    unsafe { call_with_handler(l, "picodata.call", map::serve) }
}

/// `core.vshard_route([bucket id])`: returns `[catalog version, tier, bucket count, owner of the id or nil]`.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn route(l: *mut lua_State) -> c_int {
    let describe = |id: Option<u64>| {
        let state = node::get()?.state();
        let buckets = Buckets::of(&state)?;
        let owner = id.map(|id| buckets.locate(id)).transpose()?.map(|(owner, _)| owner);
        encode(&(state.version, &buckets.tier.tier, buckets.tier.count, owner))
    };
    // SAFETY: `l` comes from Lua.
    unsafe { return_bytes(l, || describe(uint_arg(l, 1))) }
}

/// The buckets that vshard's ids refer to, in one version of the catalog.
struct Buckets<'a> {
    tier: TierBuckets,
    map: &'a BucketMap,
}

impl<'a> Buckets<'a> {
    /// Returns the buckets of the cluster's initial tier.
    ///
    /// Errors: `NotReady` until the tier has a complete replicaset.
    fn of(state: &'a State) -> Result<Self> {
        let mut initial = state.topology.tiers.values().filter(|tier| tier.is_initial());
        initial
            .find_map(|tier| Some(Buckets { tier: tier.buckets(), map: state.placement.map(&tier.name)? }))
            .ok_or_else(|| {
                Error::new(Code::NotReady, "the buckets are not distributed yet").with_hint("see picodata.status()")
            })
    }

    /// Returns the owner and the bucket of the rows with a vshard bucket id.
    fn locate(&self, id: u64) -> Result<(&'a ReplicasetName, BucketId)> {
        let bucket = sharding::bucket_in(&self.tier, sharding::hash_values([&Value::Integer(id.cast_signed())])?);
        let owner = self.map.owner(bucket).ok_or_else(|| Error::internal(format!("bucket {bucket} has no owner")))?;
        Ok((owner, bucket))
    }

    fn owned_by(&self, replicaset: &ReplicasetName) -> Vec<BucketRange> {
        self.map.owned_by(replicaset).map(|range| range.buckets).collect()
    }
}

/// An authorized call of a function.
#[derive(Clone)]
struct RoutedCall {
    node: &'static Node,
    name: String,
    args: Vec<u8>,
    /// The calling user if the function belongs to a role; None for a global function.
    caller: Option<RoleId>,
    is_write: bool,
    deadline: Deadline,
}

impl RoutedCall {
    /// Reads and authorizes a call. Also returns its target.
    ///
    /// Errors: `AccessDenied`, `NoSuchFunction`, `Argument`; `InvalidStatement` within a transaction.
    fn read<'a>(call: &Call<'_>, bytes: &'a [u8], targets: &[&str]) -> Result<(Self, Options<'a>)> {
        interactive::check_not_bound("a call of vshard.router")?;
        let (node, mut given) = (node::get()?, Args::new("vshard.router", bytes)?);
        let target = Options::read(given.optional()?, &[targets])?;
        let is_write = Reader::new(given.required("the mode")?).bool()?;
        let deadline = Deadline::after_ms(Reader::new(given.required("the timeout")?).uint()?);
        let (name, args) = (given.text("the name of a function")?, given.optional()?.unwrap_or(EMPTY_ARRAY));
        decoder::check(args)?;
        let caller = authorize(call.session(), node, name, args, deadline)?;
        propose::await_format(node, FORMAT_WITH_OPERATIONS, deadline)?;
        Ok((Self { node, name: name.to_owned(), args: args.to_vec(), caller, is_write, deadline }, target))
    }

    fn function(&self, state: &State, buckets: Vec<BucketRange>) -> Function<'_> {
        Function {
            name: &self.name,
            args: Bytes::new(&self.args),
            caller: self.caller,
            is_write: self.is_write,
            buckets,
            switched: state.placement.switched,
            timeout_ms: (self.deadline.left_s() * 1e3) as u64,
        }
    }
}

/// Checks the privileges for a function: EXECUTE if it belongs to a role, and otherwise `admin`. Returns the calling
/// user in the first case.
fn authorize(session: &Session, node: &Node, name: &str, args: &[u8], deadline: Deadline) -> Result<Option<RoleId>> {
    let global = || access::require_admin(session, &format!("the global Lua function {name}")).map(|()| None);
    if node.state().programs.role_of(name).is_none() {
        return global();
    }
    match roles::call::authorize_call(session, node, name, args, deadline) {
        // The name may be that of a global function whose prefix happens to be a role's name.
        Err(unknown) if unknown.code == Code::NoSuchFunction => global().map_err(|_| unknown),
        authorized => authorized.map(Some),
    }
}

fn serve_call(call: &mut Call<'_>) -> Result<()> {
    let bytes = call.copy_args();
    let known = ["bucket", "replicaset", "prefer_replica", "balance", "request_timeout_ms"];
    let (routed, target) = RoutedCall::read(call, &bytes, &known)?;
    let (id, named) = (target.integer("bucket", 1..=i64::MAX)?, target.short_string("replicaset")?);
    let reads = ReadPreference {
        needs_master: routed.is_write,
        prefers_replica: target.flag("prefer_replica")? == Some(true),
        balances: target.flag("balance")? == Some(true),
        replica_timeout_ms: target.integer("request_timeout_ms", 0..=i64::MAX)?,
    };
    let address = |state: &State| {
        let buckets = Buckets::of(state)?;
        let (replicaset, ranges) = match (id, named.map(ReplicasetName::from)) {
            (Some(id), _) => buckets.locate(id).map(|(owner, it)| (owner.clone(), vec![BucketRange::new(it, it)]))?,
            (None, Some(name)) => (name.clone(), buckets.owned_by(&name)),
            (None, None) => return Err(Error::internal("a call of vshard.router has no target")),
        };
        Ok((replicaset, routed.function(state, ranges)))
    };
    if reads.allows_replicas() {
        let state = routed.node.state();
        let (replicaset, function) = address(&state)?;
        match try_replica(routed.node, &state, &replicaset, function, reads) {
            Some(Ok(results)) => return call.reply(&results),
            Some(Err(error)) if error.code == Code::Procedure => return Err(error),
            Some(Err(error)) => log::debug!("vshard: a replica of {replicaset} did not serve a call: {error}"),
            None => {}
        }
    }
    let to_master = |state: &State| address(state).map(|(replicaset, function)| (replicaset, Request::Run(function)));
    call.reply(&send(routed.node, to_master, routed.is_write, routed.deadline)?)
}

/// Makes one attempt on a replica, which leaves at least half of the time for the master. Returns None if the master is
/// to be asked at once.
fn try_replica(
    node: &Node,
    state: &State,
    replicaset: &ReplicasetName,
    function: Function<'_>,
    reads: ReadPreference,
) -> Option<Result<Vec<u8>>> {
    let replica = replicas::choose(node, state, replicaset, reads)?;
    let timeout_ms = (function.timeout_ms / 2).min(reads.replica_timeout_ms.unwrap_or(u64::MAX));
    let request = Request::RunOnReplica { function: Function { timeout_ms, ..function }, version: state.version };
    Some(encode(&(request,)).and_then(|request| match replica.name == node.me.name {
        true => rpc::execute(&request),
        false => node.request(&replica.name, VSHARD_RPC, &request, Deadline::after_ms(timeout_ms)),
    }))
}

/// Sends a request to the master of a replicaset. `address` gives both for each attempt. A write that has begun is not
/// sent again.
fn send<'a>(
    node: &Node,
    address: impl Fn(&State) -> Result<(ReplicasetName, Request<'a>)>,
    is_write: bool,
    deadline: Deadline,
) -> Result<Vec<u8>> {
    let prepare = || {
        let state = node.state();
        let (replicaset, request) = address(&state)?;
        outage::check_not_down_too_long(&replicaset)?;
        let missing = || Error::new(Code::NoMaster, format!("replicaset {replicaset} has no master just now"));
        Ok((state.topology.replicaset(&replicaset)?.master.clone().ok_or_else(missing)?, encode(&(request,))?))
    };
    let refused = |error: Error| AttemptFailure::Refused(error, 0);
    router::get()?.with_retries(deadline, request_kind(is_write), || match prepare().map_err(refused)? {
        (here, request) if here == node.me.name => rpc::execute(&request).map_err(refused),
        (other, request) => {
            peer::call(&node.peer(&other).map_err(AttemptFailure::NotSent)?, VSHARD_RPC, &request, deadline)
        }
    })
}
