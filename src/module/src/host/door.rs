//! The functions that users and other instances call, over IPROTO and from Lua, by one name. Each is a `Door`.
//!
//! In comes a MessagePack array of arguments, out goes one MessagePack object or an error. IPROTO calls arrive through
//! the trampolines of the crate `doors`, which ask `picodata_resolve_door` once for each name; Lua calls arrive through
//! `lua::call`.

use super::audit;
use super::drain::{self, Work};
use super::error;
use super::guard;
use super::parts::{self, Arrived};
use super::session;
use super::txn;
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ffi::{c_char, c_int};
use tarantool::ffi::tarantool::{self as ffi, BoxFunctionCtx};

/// What a function does. An `Ok` without a reply returns nil.
pub type Handler = fn(&mut Call<'_>) -> Result<()>;

/// Checks that the caller may call the function of this name; handlers check what their arguments name.
pub type Admission = fn(&str) -> Result<()>;

/// Is told of each call of a function for users, with its name and arguments.
pub type Observer = fn(&'static str, &[u8]);

/// A registered function. The first field is the binary interface to the crate `doors`; a `Door` lives as long as the
/// process.
#[repr(C)]
pub struct Door {
    enter: unsafe extern "C" fn(*const Door, *mut BoxFunctionCtx, *const c_char, *const c_char) -> c_int,
    handler: Cell<Handler>,
    /// None for functions that only other instances call, whom Tarantool lets in.
    admits: Option<Admission>,
    name: &'static str,
    /// Only other instances call the function, whose requests may come in parts.
    is_for_peers: bool,
    /// How an orderly stop treats its calls; None when it neither refuses them nor waits for them.
    work: Cell<Option<Work>>,
}

impl Door {
    /// Runs the function for a caller in this process, which gets the reply's bytes.
    pub fn run(&self, args: &[u8]) -> Result<Vec<u8>> {
        let handler = self.handler.get();
        guard::contain(|| {
            let mut call = Call { args, name: self.name, replied: false, sink: Sink::Bytes(Vec::new()) };
            self.enter(handler, &mut call)?;
            match call.sink {
                Sink::Bytes(bytes) if call.replied => Ok(bytes),
                _ => Ok(vec![NIL]),
            }
        })
    }
}

impl Door {
    /// Runs the handler for whom the function admits.
    fn enter(&self, handler: Handler, call: &mut Call<'_>) -> Result<()> {
        let _tracked = self.work.get().map(drain::admit).transpose()?;
        if let (Some(observer), Some(_)) = (OBSERVER.get(), self.admits) {
            observer(self.name, call.args);
        }
        let besides = self.admits.map(|_| RESTRICTION.get().unwrap_or(check_no_transaction));
        let mut admissions = self.admits.into_iter().chain(besides);
        let admitted = admissions.try_for_each(|admits| admits(self.name));
        admitted.and_then(|()| handler(call)).inspect_err(|error| {
            // A refusal of another instance's call is noted there, with the user who asked.
            if error.code == Code::AccessDenied && !self.is_for_peers {
                let about = [("function", self.name.into()), ("message", error.message.as_str().into())];
                audit::note_of_client("denied", &about);
            }
        })
    }
}

const NIL: u8 = 0xc0;
/// How the names begin of what only other instances call.
pub const PEERS: &str = "picodata.peer.";
/// What a reply may have beside the frame around it: to another instance, which takes no longer frames, and to a
/// client, because Tarantool sends none.
const REPLY_TO_PEER_BYTES_MAX: usize = wire::FRAME_BYTES_MAX - 1024;
const REPLY_BYTES_MAX: usize = (2 << 30) - 1024;

thread_local! {
    static DOORS: RefCell<HashMap<&'static str, &'static Door>> = RefCell::new(HashMap::new());
    static OBSERVER: Cell<Option<Observer>> = const { Cell::new(None) };
    static RESTRICTION: Cell<Option<Admission>> = const { Cell::new(None) };
    static PEER_ADMISSION: Cell<Option<Admission>> = const { Cell::new(None) };
}

/// Has `admits` checked before each call that another instance makes.
pub fn admit_peers(admits: Admission) {
    PEER_ADMISSION.set(Some(admits));
}

/// Errors: `InvalidStatement` within a transaction that the caller began with Tarantool's own functions. A request would
/// abort it by waiting, or fail, depending on where its rows are.
pub fn check_no_transaction(function: &str) -> Result<()> {
    const LOCAL: [&str; 5] =
        ["picodata.bucket_id", "picodata.help", "picodata.options", "picodata.settings", "picodata.status"];
    match txn::is_active() && !LOCAL.contains(&function) {
        true => Err(txn::refusal_in_box_transaction(function)),
        false => Ok(()),
    }
}

/// Has `admits` asked of every function for users in place of `check_no_transaction`, or no more.
pub fn restrict(admits: Option<Admission>) {
    RESTRICTION.set(admits);
}

/// Has calls for users observed, or no more.
pub fn observe(observer: Option<Observer>) {
    OBSERVER.set(observer);
}

/// Registers the function `name`, such as `picodata.peer.raft`, or gives a registered one another handler. Whoever
/// Tarantool lets call it may do so.
pub fn register(name: &'static str, handler: Handler) {
    register_for(name, handler, None);
}

/// The same for a function that looks at who calls.
pub fn register_for(name: &'static str, handler: Handler, admits: Option<Admission>) {
    DOORS.with_borrow_mut(|doors| {
        let door = doors.entry(name).or_insert_with(|| {
            let is_for_peers = name.starts_with(PEERS);
            Box::leak(Box::new(Door {
                enter: enter_from_iproto,
                handler: Cell::new(handler),
                admits,
                name,
                is_for_peers,
                work: Cell::new(admits.map(|_| Work::Client)),
            }))
        });
        door.handler.set(handler);
    });
}

/// Sets how an orderly stop treats the calls of a registered function. Those for users are `Work::Client` at first.
pub fn set_work(name: &str, work: Work) {
    find(name).inspect(|door| door.work.set(Some(work)));
}

pub fn find(name: &str) -> Option<&'static Door> {
    DOORS.with_borrow(|doors| doors.get(name).copied())
}

/// The names of all registered functions, in order.
pub fn names() -> Vec<&'static str> {
    let mut names: Vec<&'static str> = DOORS.with_borrow(|doors| doors.keys().copied().collect());
    names.sort_unstable();
    names
}

/// Whether users call the function, over IPROTO too.
pub fn is_for_users(name: &str) -> bool {
    !name.starts_with(PEERS) && name != "picodata.start"
}

/// The error for a name without a registered function.
pub fn not_open(name: &str) -> Error {
    Error::new(Code::NotReady, format!("{name} is not available on this instance"))
        .with_hint("picodata.start has to finish first")
}

/// Returns the function with this name, or null. Called by the crate `doors` on the tx thread.
///
/// # Safety
/// `name` points to `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn picodata_resolve_door(name: *const u8, len: usize) -> *const Door {
    let mut found = std::ptr::null();
    let _ = guard::contain(|| {
        // SAFETY: by the caller's promise.
        let name = unsafe { std::slice::from_raw_parts(name, len) };
        if let Some(door) = std::str::from_utf8(name).ok().and_then(find) {
            found = door;
        }
        Ok(())
    });
    found
}

unsafe extern "C" fn enter_from_iproto(
    door: *const Door,
    ctx: *mut BoxFunctionCtx,
    args: *const c_char,
    args_end: *const c_char,
) -> c_int {
    guard::guard(|| {
        // SAFETY: a `Door` is never freed; Tarantool passes the two ends of one byte string.
        let (door, args) = unsafe {
            let len = args_end.offset_from_unsigned(args);
            (&*door, std::slice::from_raw_parts(args.cast::<u8>(), len))
        };
        // SAFETY: the context of the call that has just begun.
        unsafe { super::reply::unwrap(ctx) };
        if let Some(admits) = PEER_ADMISSION.get().filter(|_| door.is_for_peers) {
            admits(door.name)?;
        }
        let arrived = if door.is_for_peers { parts::take(args)? } else { Arrived::All };
        let args = match &arrived {
            Arrived::All => args,
            Arrived::Part => &[],
            Arrived::Last(whole) => whole,
        };
        // To judge a user may take a wait, which ends the bytes that Tarantool gave.
        let is_judged = door.admits.is_some() && session::is_of_cluster(session::user());
        let kept = if is_judged { args.to_vec() } else { Vec::new() };
        let args = if is_judged { &kept } else { args };
        let mut call = Call { args, name: door.name, replied: false, sink: Sink::Iproto(ctx) };
        if matches!(arrived, Arrived::Part) {
            return call.reply(&[NIL]);
        }
        door.enter(door.handler.get(), &mut call)?;
        if call.replied { Ok(()) } else { call.reply(&[NIL]) }
    })
}

enum Sink {
    Iproto(*mut BoxFunctionCtx),
    Bytes(Vec<u8>),
}

/// One call of a function.
pub struct Call<'a> {
    args: &'a [u8],
    name: &'static str,
    replied: bool,
    sink: Sink,
}

impl Call<'_> {
    /// The name that was called.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The arguments, one MessagePack array. **Valid until the fiber yields**: a handler that waits takes a `copy`
    /// before.
    pub fn args(&self) -> &[u8] {
        self.args
    }

    /// The arguments to keep.
    pub fn copy(&self) -> Vec<u8> {
        self.args.to_vec()
    }

    /// Runs a handler on a copy of the arguments, which outlasts its waits.
    pub fn with_args(&mut self, args: &[u8], handler: impl FnOnce(&mut Call<'_>) -> Result<()>) -> Result<()> {
        let sink = std::mem::replace(&mut self.sink, Sink::Bytes(Vec::new()));
        let mut inner = Call { args, name: self.name, replied: self.replied, sink };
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
    let bytes_max = if name.starts_with(PEERS) { REPLY_TO_PEER_BYTES_MAX } else { REPLY_BYTES_MAX };
    if bytes <= bytes_max {
        return Ok(());
    }
    let (mib, max) = (bytes.div_ceil(1 << 20), bytes_max >> 20);
    let message = format!("the answer of {name} has {mib} MiB, and at most {max} can be sent");
    Err(Error::new(Code::LimitExceeded, message).with_hint("ask for less at once"))
}
