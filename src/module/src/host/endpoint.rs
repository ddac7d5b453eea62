//! Endpoints: the named functions that users and other instances call, over IPROTO and from Lua.
//!
//! An endpoint takes a MessagePack array of arguments and returns one MessagePack object or an error. IPROTO calls
//! arrive through the crate `trampolines`, which resolves each name once with `picodata_resolve_endpoint`; Lua calls
//! arrive through `lua::call`.

use super::audit;
use super::clock;
use super::drain::{self, WorkKind};
use super::error;
use super::guard;
use super::reassembly::{self, Reassembly};
use super::session::{self, Session};
use super::txn;
use metrics::requests::Operation;
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ffi::{c_char, c_int};
use tarantool::ffi::tarantool::{self as ffi, BoxFunctionCtx};

/// The body of an endpoint. Returning `Ok` without a reply sends nil.
pub type Handler = fn(&mut Call<'_>) -> Result<()>;

/// Checks that the caller may call the named function. Handlers check access to the objects in their arguments.
pub type AccessCheck = fn(&Session, &str) -> Result<()>;

/// Tells whether a call with these arguments belongs to an open transaction.
pub type ContinuationCheck = fn(&Session, &[u8]) -> bool;

/// Checks that the named function may be called in the transaction that the running fiber has open.
pub type TransactionCheck = fn(&str) -> Result<()>;

/// Tells whether all callers of the named RPC can read an error in the form of `wire::failure`.
pub type DetailsCheck = fn(&str) -> bool;

/// A callback that receives the session, name and arguments of each call of a user-facing function.
pub type CallObserver = fn(&Session, &'static str, &[u8]);

/// Runs a call of a user-facing function in the transaction that it belongs to, with the closure that it is given.
pub type CallWrapper = fn(&mut Call<'_>, &dyn Fn(&mut Call<'_>) -> Result<()>) -> Result<()>;

/// A registered function. The first field is the binary interface to the crate `trampolines`. An `Endpoint` lives as
/// long as the process.
#[repr(C)]
pub struct Endpoint {
    enter: unsafe extern "C" fn(*const Endpoint, *mut BoxFunctionCtx, *const c_char, *const c_char) -> c_int,
    handler: Cell<Handler>,
    /// None for RPCs between instances, where Tarantool's own access check is enough.
    access_check: Option<AccessCheck>,
    name: &'static str,
    /// Whether only other instances call the function. Their requests may arrive in parts.
    is_for_peers: bool,
    /// How a graceful shutdown treats its calls; None when it neither refuses them nor waits for them.
    work: Cell<Option<WorkKind>>,
    /// The operation under which the metrics count its calls; None when they are not measured.
    operation: Cell<Option<Operation>>,
}

impl Endpoint {
    /// Runs the function for a caller in this process and returns the encoded reply.
    pub fn run(&self, args: &[u8]) -> Result<Vec<u8>> {
        self.run_with(self.handler.get(), args)
    }

    /// Like `run`, for a client that has no IPROTO connection. A graceful shutdown treats it as if it had one.
    /// Calls with the same `session_id` belong to one connection.
    pub fn run_for_client(&self, session_id: u64, args: &[u8]) -> Result<Vec<u8>> {
        let session = || Session::of_running_fiber().with_id(session_id);
        let admit = |work| drain::admit_remote(work).or_else(|_| admit_continuation(&session(), args));
        let _tracked = self.work.get().map(admit).transpose()?;
        self.run_in(session, self.handler.get(), args)
    }

    /// Like `run`, with another handler behind the same checks and audit: for a protocol that encodes its own reply.
    pub fn run_with(&self, handler: Handler, args: &[u8]) -> Result<Vec<u8>> {
        self.run_in(Session::of_running_fiber, handler, args)
    }

    fn run_in(&self, session: impl FnOnce() -> Session, handler: Handler, args: &[u8]) -> Result<Vec<u8>> {
        guard::catch_panic(|| {
            let session = &session();
            let mut call = Call { args, name: self.name, session, replied: false, sink: Sink::Bytes(Vec::new()) };
            self.enter(handler, &mut call)?;
            match call.sink {
                Sink::Bytes(bytes) if call.replied => Ok(bytes),
                _ => Ok(vec![NIL]),
            }
        })
    }
}

impl Endpoint {
    #[inline]
    fn enter(&self, handler: Handler, call: &mut Call<'_>) -> Result<()> {
        self.measure(|| match WRAPPER.get().filter(|_| self.access_check.is_some()) {
            Some(wrapper) => wrapper(call, &|call| self.check_and_run(handler, call)),
            None => self.check_and_run(handler, call),
        })
    }

    #[inline]
    fn measure<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let measured = self.operation.get().map(|operation| (operation, time_s(operation)));
        let result = work();
        if let Some((operation, began_s)) = measured {
            operation.record(time_s(operation) - began_s, result.as_ref().err().map(|error| error.code));
        }
        result
    }

    /// Checks access, then runs the handler.
    fn check_and_run(&self, handler: Handler, call: &mut Call<'_>) -> Result<()> {
        let admit = |work| drain::admit(work).or_else(|_| admit_continuation(call.session, call.args));
        let _tracked = self.work.get().map(admit).transpose()?;
        if let (Some(observer), Some(_)) = (OBSERVER.get(), self.access_check) {
            observer(call.session, self.name, call.args);
        }
        let checked = self.access_check.map_or(Ok(()), |access_check| {
            access_check(call.session, self.name)?;
            RESTRICTION.get().unwrap_or(check_no_transaction)(self.name)
        });
        checked.and_then(|()| handler(call)).inspect_err(|error| self.audit_denial(call.session, error))
    }

    /// Audits the error of a call, if it is a denial of access.
    pub fn audit_denial(&self, session: &Session, error: &Error) {
        // A denied RPC is audited on the calling instance, which knows the user.
        if error.code == Code::AccessDenied && !self.is_for_peers {
            let about = [("function", self.name.into()), ("message", error.message.as_str().into())];
            audit::record_for_session(session, "denied", &about);
        }
    }

    /// Measures and audits work as a call of this function, for a protocol that has its own messages. The work must
    /// check access itself. `args` encodes the arguments of that call, if the audit needs them.
    pub fn observe<T>(
        &self,
        session: &Session,
        args: impl FnOnce() -> Vec<u8>,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.measure(|| {
            if let Some(observer) = OBSERVER.get() {
                observer(session, self.name, &args());
            }
            work().inspect_err(|error| self.audit_denial(session, error))
        })
    }
}

/// Reads the clock by which an operation is timed. Two precise readings would cost a few percent of an operation on
/// one row. Its latency is spent waiting for the network and the log, which the event loop's cached time shows too.
#[inline]
fn time_s(operation: Operation) -> f64 {
    if operation.is_on_one_row() { clock::now_s() } else { clock::precise_ns() as f64 * 1e-9 }
}

const NIL: u8 = 0xc0;
/// The console's function. Its handler admits and measures each statement itself, as a call of `picodata.sql`.
const CONSOLE_FUNCTION: &str = "picodata.console_sql";
/// The name prefix of the RPCs between instances.
pub const PEER_PREFIX: &str = "picodata.peer.";
/// The size limits of a reply without its frame: to another instance, which accepts no longer frames, and to a client,
/// where the limit is Tarantool's.
const REPLY_TO_PEER_BYTES_MAX: usize = wire::FRAME_BYTES_MAX - 1024;
const REPLY_BYTES_MAX: usize = (2 << 30) - 1024;

tx_local! {
    static ENDPOINTS: RefCell<HashMap<&'static str, &'static Endpoint>> = RefCell::new(HashMap::new());
    static OBSERVER: Cell<Option<CallObserver>> = const { Cell::new(None) };
    static WRAPPER: Cell<Option<CallWrapper>> = const { Cell::new(None) };
    static RESTRICTION: Cell<Option<TransactionCheck>> = const { Cell::new(None) };
    static CONTINUATION_CHECK: Cell<Option<ContinuationCheck>> = const { Cell::new(None) };
    static PEER_CHECK: Cell<Option<AccessCheck>> = const { Cell::new(None) };
    static DETAILS_CHECK: Cell<Option<DetailsCheck>> = const { Cell::new(None) };
}

/// Sets or clears the check for the calls that a stopping instance still accepts.
pub fn set_continuation_check(check: Option<ContinuationCheck>) {
    CONTINUATION_CHECK.set(check);
}

#[cold]
fn admit_continuation(session: &Session, args: &[u8]) -> Result<Option<drain::InFlightWorkGuard>> {
    drain::admit_client(CONTINUATION_CHECK.get().is_some_and(|check| check(session, args)))
}

/// Sets the check that decides whether an RPC sends the details of its error.
pub fn set_details_check(check: DetailsCheck) {
    DETAILS_CHECK.set(Some(check));
}

/// Sets a check that runs before each RPC from another instance.
pub fn set_peer_check(access_check: AccessCheck) {
    PEER_CHECK.set(Some(access_check));
}

/// Errors: `InvalidStatement` inside a transaction that the caller began with Tarantool's own functions. A request
/// would either abort that transaction by yielding or fail, depending on where its rows are.
pub fn check_no_transaction(function: &str) -> Result<()> {
    const LOCAL: [&str; 5] =
        ["picodata.bucket_id", "picodata.help", "picodata.options", "picodata.settings", "picodata.status"];
    match txn::is_active() && !LOCAL.contains(&function) {
        true => Err(txn::in_box_transaction_error(function)),
        false => Ok(()),
    }
}

/// Sets a check that replaces `check_no_transaction` for all user-facing functions; None restores the default.
pub fn override_transaction_check(restriction: Option<TransactionCheck>) {
    RESTRICTION.set(restriction);
}

pub fn set_call_wrapper(wrapper: CallWrapper) {
    WRAPPER.set(Some(wrapper));
}

/// Sets or clears the observer of user-facing calls.
pub fn set_call_observer(observer: Option<CallObserver>) {
    OBSERVER.set(observer);
}

/// Registers the function `name`, such as `picodata.peer.raft`, or replaces its handler. Only Tarantool's own access
/// check applies to it.
pub fn register(name: &'static str, handler: Handler) {
    register_with_check(name, handler, None);
}

/// Like `register`, with a check of the caller's privileges.
pub fn register_with_check(name: &'static str, handler: Handler, access_check: Option<AccessCheck>) {
    ENDPOINTS.with_borrow_mut(|endpoints| {
        let endpoint = endpoints.entry(name).or_insert_with(|| {
            let is_for_peers = name.starts_with(PEER_PREFIX);
            Box::leak(Box::new(Endpoint {
                enter: enter_from_iproto,
                handler: Cell::new(handler),
                access_check,
                name,
                is_for_peers,
                work: Cell::new(access_check.filter(|_| name != CONSOLE_FUNCTION).map(|_| WorkKind::Client)),
                operation: Cell::new(None),
            }))
        });
        endpoint.handler.set(handler);
    });
}

/// Sets how a graceful shutdown treats calls of a registered function. User-facing ones default to `WorkKind::Client`.
pub fn set_work_kind(name: &str, work: WorkKind) {
    find(name).inspect(|endpoint| endpoint.work.set(Some(work)));
}

/// Starts counting the calls of all user-facing functions in the metrics.
pub fn measure_calls() {
    let is_measured = |name| is_user_callable(name) && name != CONSOLE_FUNCTION;
    ENDPOINTS.with_borrow(|endpoints| {
        for endpoint in endpoints.values().filter(|endpoint| is_measured(endpoint.name)) {
            endpoint.operation.set(Some(Operation::of_function(endpoint.name)));
        }
    });
}

pub fn find(name: &str) -> Option<&'static Endpoint> {
    ENDPOINTS.with_borrow(|endpoints| endpoints.get(name).copied())
}

/// The names of all registered functions, sorted.
pub fn names() -> Vec<&'static str> {
    let mut names: Vec<&'static str> = ENDPOINTS.with_borrow(|endpoints| endpoints.keys().copied().collect());
    names.sort_unstable();
    names
}

/// Whether users may call the function over IPROTO.
pub fn is_user_callable(name: &str) -> bool {
    !name.starts_with(PEER_PREFIX) && name != "picodata.start"
}

/// The error for a name without a registered function.
pub fn not_registered_error(name: &str) -> Error {
    Error::new(Code::NotReady, format!("{name} is not available on this instance"))
        .with_hint("picodata.start has to finish first")
}

/// Returns the function with this name, or null. Called by the crate `trampolines` on the tx thread.
///
/// # Safety
/// `name` points to `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn picodata_resolve_endpoint(name: *const u8, len: usize) -> *const Endpoint {
    let mut found = std::ptr::null();
    let _ = guard::catch_panic(|| {
        // SAFETY: guaranteed by the caller.
        let name = unsafe { std::slice::from_raw_parts(name, len) };
        if let Some(endpoint) = std::str::from_utf8(name).ok().and_then(find) {
            found = endpoint;
        }
        Ok(())
    });
    found
}

unsafe extern "C" fn enter_from_iproto(
    endpoint: *const Endpoint,
    ctx: *mut BoxFunctionCtx,
    args: *const c_char,
    args_end: *const c_char,
) -> c_int {
    guard::run_at_ffi_boundary(|| {
        // SAFETY: an `Endpoint` is never freed; Tarantool passes the two ends of one byte string.
        let (endpoint, args) = unsafe {
            let len = args_end.offset_from_unsigned(args);
            (&*endpoint, std::slice::from_raw_parts(args.cast::<u8>(), len))
        };
        // SAFETY: the context of the call that has just begun.
        unsafe { super::reply::omit_outer_array(ctx) };
        endpoint.serve(args, Sink::Iproto(ctx)).map(drop)
    })
}

impl Endpoint {
    /// Runs an RPC that has arrived on a connection which the module serves itself. Returns the encoded reply.
    pub fn run_for_peer(&self, args: &[u8]) -> Result<Vec<u8>> {
        match guard::catch_panic(|| self.serve(args, Sink::Bytes(Vec::new())))? {
            Sink::Bytes(reply) => check_reply(self.name, reply.len()).map(|()| reply),
            Sink::Iproto(_) => Err(Error::internal("the reply to an RPC went to Tarantool")),
        }
    }

    /// Runs a call that has arrived over a connection. Returns the sink, which then has the reply.
    #[inline]
    fn serve(&self, args: &[u8], sink: Sink) -> Result<Sink> {
        let session = &Session::of_running_fiber();
        if let Some(access_check) = PEER_CHECK.get().filter(|_| self.is_for_peers) {
            access_check(session, self.name)?;
        }
        let arrived = if self.is_for_peers { reassembly::receive_request_part(args)? } else { Reassembly::Unsplit };
        let args = match &arrived {
            Reassembly::Unsplit => args,
            Reassembly::Incomplete => &[],
            Reassembly::Complete(whole) => whole,
        };
        // Authorizing a user may yield, which invalidates Tarantool's argument buffer.
        let needs_authorization = self.access_check.is_some() && session::is_cluster_user(session.user());
        let kept = if needs_authorization { args.to_vec() } else { Vec::new() };
        let args = if needs_authorization { &kept } else { args };
        let mut call = Call { args, name: self.name, session, replied: false, sink };
        let result =
            if matches!(arrived, Reassembly::Incomplete) { Ok(()) } else { self.enter(self.handler.get(), &mut call) };
        match result {
            Ok(()) if call.replied => {}
            Ok(()) => call.reply(&[NIL])?,
            Err(error) if self.is_for_peers => fail_rpc(&mut call, error)?,
            Err(error) => return Err(error),
        }
        Ok(call.sink)
    }
}

/// Replies with an error if it has details, which Tarantool would drop. Returns any other error, to be raised.
#[cold]
fn fail_rpc(call: &mut Call<'_>, error: Error) -> Result<()> {
    // An error with an application's own code is raised instead: only Tarantool's format carries that code.
    let has_details = error.details.is_some() && error.own_number.is_none();
    if !has_details || call.replied || !DETAILS_CHECK.get().is_some_and(|check| check(call.name)) {
        return Err(error);
    }
    wire::failure::encode(&error).and_then(|reply| call.reply(&reply)).map_err(|_| error)
}

enum Sink {
    Iproto(*mut BoxFunctionCtx),
    Bytes(Vec<u8>),
}

/// One call of a function.
pub struct Call<'a> {
    args: &'a [u8],
    name: &'static str,
    session: &'a Session,
    replied: bool,
    sink: Sink,
}

impl<'a> Call<'a> {
    /// The session in which the call is made.
    pub fn session(&self) -> &'a Session {
        self.session
    }

    /// The name that was called.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The arguments, one MessagePack array. **Valid only until the fiber yields**: a handler that yields must call
    /// `copy_args` first.
    pub fn args(&self) -> &[u8] {
        self.args
    }

    /// Returns a copy of the arguments that stays valid across yields.
    pub fn copy_args(&self) -> Vec<u8> {
        self.args.to_vec()
    }

    /// Runs a handler on the given copy of the arguments, which stays valid across yields.
    pub fn with_args(&mut self, args: &[u8], handler: impl FnOnce(&mut Call<'_>) -> Result<()>) -> Result<()> {
        let sink = std::mem::replace(&mut self.sink, Sink::Bytes(Vec::new()));
        let mut inner = Call { args, name: self.name, session: self.session, replied: self.replied, sink };
        let result = handler(&mut inner);
        (self.sink, self.replied) = (inner.sink, inner.replied);
        result
    }

    /// Replies with one MessagePack object, once in a call. The bytes are copied.
    ///
    /// Errors: `LimitExceeded` when it is too large to be sent; `Storage`.
    pub fn reply(&mut self, object: &[u8]) -> Result<()> {
        debug_assert!(!self.replied, "{} replied twice", self.name);
        self.replied = true;
        match &mut self.sink {
            Sink::Bytes(bytes) => bytes.extend_from_slice(object),
            Sink::Iproto(ctx) => {
                if object.len() > REPLY_TO_PEER_BYTES_MAX {
                    check_reply(self.name, object.len())?;
                }
                let range = object.as_ptr_range();
                // SAFETY: the context is the one of the call that is still running.
                if unsafe { ffi::box_return_mp(*ctx, range.start.cast(), range.end.cast()) } != 0 {
                    return Err(error::last());
                }
            }
        }
        Ok(())
    }
}

fn check_reply(name: &str, bytes: usize) -> Result<()> {
    let bytes_max = if name.starts_with(PEER_PREFIX) { REPLY_TO_PEER_BYTES_MAX } else { REPLY_BYTES_MAX };
    if bytes <= bytes_max {
        return Ok(());
    }
    let (mib, max) = (bytes.div_ceil(1 << 20), bytes_max >> 20);
    let message = format!("the result of {name} is {mib} MiB, but at most {max} MiB can be sent");
    Err(Error::new(Code::LimitExceeded, message).with_hint("request less data at a time"))
}
