//! Calls the functions of roles from any instance: `picodata.role.call`, and `picodata.call` on the master of a key.

use super::LoadedRole;
use crate::access;
use crate::crud;
use crate::host::audit::Client;
use crate::host::concurrently::{self, Task};
use crate::host::lua::decoder;
use crate::host::{Call, Deadline, random, stored_functions};
use crate::host::{Session, audit};
use crate::node::{self, Node};
use crate::query;
use crate::router::{self, execute::RemoteFunction, peer};
use crate::storage;
use crate::storage::procedure::{FunctionMode, mark_not_retryable};
use ::crud::request::{Args, TIMEOUT_DEFAULT_MS};
use ::crud::retry::{AttemptFailure, RequestKind};
use catalog::op::FORMAT_7;
use catalog::programs::Role;
use catalog::{Instance, State};
use model::access::ADMIN;
use model::error::unknown_name_error;
use model::msgpack::{Reader, write_map_len, write_str};
use model::options::{EMPTY_ARRAY, Options, items};
use model::{BucketId, Code, Error, InstanceName, PrivilegeTarget, RequiredRights, Result, Rights, RoleId};
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;
use std::rc::Rc;
use wire::message::{decode, encode};

pub const ROLE_CALL_RPC: &str = "picodata.peer.role_call";

/// How long an instance waits for its role to be ready before the caller tries another instance.
const READY_TIMEOUT_MS: u64 = 200;
const FIBERS_MAX: usize = 32;

/// The reason why a call was routed to this instance.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum CallTarget {
    Named,
    /// An instance on which the role runs.
    Holder,
    Master {
        bucket: BucketId,
        is_write: bool,
        #[serde(default)]
        switched: u64,
    },
}

/// A role function call forwarded to another instance: function name, arguments, target, timeout in milliseconds, and
/// calling user.
#[derive(Deserialize)]
struct Request<'a>(&'a str, &'a Bytes, CallTarget, u64, #[serde(default)] Option<RoleId>);

fn request(name: &str, args: &[u8], site: CallTarget, caller: RoleId, deadline: Deadline) -> Result<Vec<u8>> {
    let (args, timeout_ms) = (Bytes::new(args), (deadline.left_s() * 1e3) as u64);
    // Send `caller` only from cluster format 7 on: older builds reject a fifth argument.
    match node::get()?.state().format >= FORMAT_7 {
        true => encode(&(name, args, site, timeout_ms, caller)),
        false => encode(&(name, args, site, timeout_ms)),
    }
}

/// `picodata.peer.role_call(name, arguments, site, milliseconds[, caller])`
pub fn serve_forwarded_call(call: &mut Call<'_>) -> Result<()> {
    let bytes = call.copy_args();
    let request: Request<'_> = decode(&bytes)?;
    // The audit names the caller, and not the service user of the instance that forwarded the call.
    let client = request.4.and_then(client_of);
    call.reply(&audit::with_client(client, || run(request))?)
}

fn execute(request: &[u8]) -> Result<Vec<u8>> {
    run(decode(request)?)
}

fn run(Request(name, args, site, timeout_ms, caller): Request<'_>) -> Result<Vec<u8>> {
    let deadline = Deadline::after_ms(timeout_ms);
    let loaded = await_function(name, site == CallTarget::Holder)?;
    let run = || loaded.call(name, args, caller, deadline);
    match site {
        CallTarget::Master { bucket, is_write: false, switched } => {
            storage::get()?.run_function(bucket, switched, FunctionMode::Read, run)
        }
        CallTarget::Master { bucket, switched, .. } => {
            storage::get()?.run_function(bucket, switched, FunctionMode::Write, || run().map_err(mark_not_retryable))
        }
        CallTarget::Named | CallTarget::Holder => run().map_err(mark_not_retryable),
    }
}

/// The client to name in audit events; None while auditing is off.
pub fn client_of(caller: RoleId) -> Option<Client> {
    audit::client()?;
    node::get().ok()?.state().access.roles.get(&caller).map(|user| Client::of_user(&user.name))
}

/// Waits for a ready version that has the function; with `is_placed`, also for it to be started on this instance.
///
/// Errors: `NotReady`.
pub fn await_function(name: &str, is_placed: bool) -> Result<Rc<LoadedRole>> {
    let last_error = || super::agent(name.split_once('.')?.0)?.last_error();
    let ready = || {
        let loaded = super::serving_version(name)
            .filter(|loaded| loaded.manifest().functions.contains(name) && loaded.is_ready());
        loaded.filter(|loaded| !is_placed || loaded.is_started())
    };
    let loaded = super::change_event()?.wait_until(Deadline::after_ms(READY_TIMEOUT_MS), "", ready).map_err(|_| {
        let cause = last_error().map_or_else(String::new, |failure| format!(": {}", failure.error));
        Error::new(Code::NotReady, format!("{name} is not ready on the target instance{cause}"))
            .with_hint("see picodata.role.status()")
    })?;
    loaded.check_capacity().map(|()| loaded)
}

/// Authorizes a call and returns the calling user. A function that calls another passes on its own caller.
///
/// Errors: `NoSuchFunction` with the nearest name, `AccessDenied`, `Argument`, `LimitExceeded`.
pub fn authorize_call(session: &Session, node: &Node, name: &str, args: &[u8], deadline: Deadline) -> Result<RoleId> {
    items(args).map_err(|_| Error::new(Code::Argument, format!("the arguments of {name} must be an array")))?;
    decoder::check(args)?;
    let check = || {
        let (user, state) = (access::caller(session)?, node.state());
        let has = |role: &Role| role.active_releases().any(|release| release.manifest.functions.contains(name));
        if !state.programs.role_of(name).is_some_and(|role| has(role)) {
            return Err(unknown_name_error(
                Code::NoSuchFunction,
                "function",
                name,
                state.programs.functions().into_iter(),
            ));
        }
        let Some(by) = user else { return Ok(session.origin().function_caller.unwrap_or(ADMIN)) };
        by.check_privileges(
            &state,
            &[RequiredRights { on: PrivilegeTarget::Routine(name.into()), rights: Rights::EXECUTE }],
        )
        .map(|()| by.identity.role)
    };
    check().or_else(|error| node.catch_up(deadline).map_or(Err(error), |()| check()))
}

/// `picodata.call`: handles the functions of roles, and passes any other call to `query`.
pub fn serve_call_by_key(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let name = items(call.args())?.get(3).and_then(|name| Reader::new(name).str().ok());
    if name.is_none_or(|name| node.state().programs.role_of(name).is_none()) {
        return query::call::serve_routed_function_call(call);
    }
    let bytes = call.copy_args();
    let at = crud::call::parse_key_call(call.session(), Args::new(call.name(), &bytes)?)?;
    let caller = match authorize_call(call.session(), node, at.function, at.arguments, at.deadline) {
        // The name may be that of a global Lua function whose prefix happens to be a role's name.
        Err(unknown) if unknown.code == Code::NoSuchFunction => {
            return query::call::serve_routed_function_call(call)
                .map_err(|error| if error.code == unknown.code { unknown } else { error });
        }
        admitted => admitted?,
    };
    let request = |key: &[u8], switched| {
        let site = CallTarget::Master { bucket: ::crud::row::bucket_of_stored(key)?, is_write: at.is_write, switched };
        request(at.function, at.arguments, site, caller, at.deadline)
    };
    let function = RemoteFunction { endpoint: ROLE_CALL_RPC, local: execute, is_write: at.is_write };
    call.reply(&router::get()?.run_at_key(at.table, &at.stored_key, &function, request, at.deadline)?)
}

/// `picodata.role.call(name[, args[, {on=, timeout=}]])`
pub fn serve_role_call(call: &mut Call<'_>) -> Result<()> {
    let (node, bytes) = (node::get()?, call.copy_args());
    let mut given = Args::new(call.name(), &bytes)?;
    let (name, args) = (given.text("the name of a function")?, given.optional()?.unwrap_or(EMPTY_ARRAY));
    let options = Options::read(given.optional()?, &[&["on", "timeout"]])?;
    given.end()?;
    let timeout_ms = options.duration_ms("timeout", 0.001..=tasks::SECONDS_PER_DAY)?.unwrap_or(TIMEOUT_DEFAULT_MS);
    let deadline = Deadline::after_ms(timeout_ms);
    let caller = authorize_call(call.session(), node, name, args, deadline)?;
    let request = |site| request(name, args, site, caller, deadline);
    let result = match options.short_string("on")?.unwrap_or("any") {
        "any" => send(node, || any_holder(node, name), &request(CallTarget::Holder)?, deadline)?,
        "all" => call_on_all(node, name, request(CallTarget::Holder)?.into(), deadline)?,
        instance => send(node, || Ok(instance.into()), &request(CallTarget::Named)?, deadline)?,
    };
    stored_functions::save_result(name, &result);
    call.reply(&result)
}

/// Retries a call until it starts on some instance. Never runs it twice.
fn send(node: &Node, to: impl Fn() -> Result<InstanceName>, request: &[u8], deadline: Deadline) -> Result<Vec<u8>> {
    router::get()?.with_retries(deadline, RequestKind::Write, || match to().map_err(AttemptFailure::NotSent)? {
        here if here == node.me.name => execute(request).map_err(|error| AttemptFailure::Refused(error, 0)),
        other => {
            let peer = node.peer(&other);
            peer::call(&peer.map_err(AttemptFailure::NotSent)?, ROLE_CALL_RPC, request, deadline)
        }
    })
}

/// The instances on which a version with this function is placed. Errors: `NotReady` when there are none.
fn holders(state: &State, name: &str) -> Result<Vec<InstanceName>> {
    let mut found = Vec::new();
    if let Some(role) = state.programs.role_of(name) {
        for release in role.active_releases().filter(|release| release.manifest.functions.contains(name)) {
            let serves = |one: &&Instance| role.release_on(&one.name).is_some_and(|its| its.number == release.number);
            found.extend(role.host_instances(state, release).into_iter().filter(serves).map(|one| one.name.clone()));
        }
    }
    if found.is_empty() {
        let error = Error::new(Code::NotReady, format!("the role of {name} is placed on no instance that is online"));
        return Err(error.with_hint("see picodata.role.status()"));
    }
    Ok(found)
}

/// Picks this instance if it runs the role, otherwise a random instance that does, preferably a healthy one.
fn any_holder(node: &Node, name: &str) -> Result<InstanceName> {
    if super::serving_version(name).is_some_and(|here| here.is_started() && here.manifest().functions.contains(name)) {
        return Ok(node.me.name.clone());
    }
    let state = node.state();
    let is_unhealthy =
        |one: &InstanceName| state.programs.role_of(name).is_some_and(|role| role.errors.contains_key(one));
    let best = holders(&state, name)?.into_iter().min_by_key(|one| (is_unhealthy(one), random::number()));
    best.ok_or_else(|| Error::internal("no instance is available to run the role"))
}

/// Calls the function on all instances that run its role, and returns a map from their names to their results. Errors:
/// the first error, after all calls have ended.
fn call_on_all(node: &'static Node, name: &str, request: Rc<[u8]>, deadline: Deadline) -> Result<Vec<u8>> {
    let holders = holders(&node.state(), name)?;
    // An instance that goes offline before the call starts there is skipped.
    let offline = || Error::new(Code::NoSuchInstance, "the instance is offline");
    let task = |instance: &InstanceName| -> Task<Result<Vec<u8>>> {
        let (instance, request) = (instance.clone(), Rc::clone(&request));
        let to = move || {
            node.state().topology.instance(&instance)?.is_online().then(|| instance.clone()).ok_or_else(offline)
        };
        Box::new(move || send(node, to, &request, deadline))
    };
    let results = concurrently::run("pico_role_call", FIBERS_MAX, holders.iter().map(task).collect())?;
    let results: Vec<_> = holders.iter().zip(results).filter(|(_, result)| *result != Err(offline())).collect();
    let mut out = Vec::new();
    write_map_len(&mut out, results.len());
    for (instance, result) in results {
        write_str(&mut out, instance.as_str());
        out.extend(result.map_err(|error| mark_not_retryable(error).with_subject(instance))?);
    }
    Ok(out)
}
