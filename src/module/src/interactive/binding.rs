//! Makes all calls of a fiber part of a transaction, without a handle: in `picodata.transaction`, in a request of a
//! stream, and in a Lua procedure that was called within a transaction.

use super::{InteractiveTransaction, OPEN, ROLLBACK_MS, abandon_all, streams};
use crate::host::endpoint::{self, Call};
use crate::host::lua::{bytes_arg, return_bytes, watchdog, with_function_arg};
use crate::host::{fiber, session};
use crate::router::coordinator::StatementScope;
use model::{Code, Error, Result, TransactionId, TransactionModes};
use postgres::control::{self, Control};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::rc::Rc;
use tlua::ffi::{self as lua, lua_State};

/// The functions besides `picodata.crud.*` whose work becomes part of the caller's transaction.
const TRANSACTIONAL: [&str; 3] = ["picodata.sql", "picodata.call", "picodata.task.submit"];
/// The functions that commit nothing, and run outside the caller's transaction.
const INDEPENDENT: [&str; 14] = [
    "picodata.bucket_id",
    "picodata.cancel",
    "picodata.crud.cut_rows",
    "picodata.help",
    "picodata.load",
    "picodata.options",
    "picodata.plan",
    "picodata.queries",
    "picodata.role.status",
    "picodata.settings",
    "picodata.sizes",
    "picodata.status",
    "picodata.task.get",
    "picodata.task.wait",
];

/// The transaction that the calls of a fiber belong to, by the way in which the fiber got it.
#[derive(Clone)]
pub(super) enum Binding {
    /// The function of `picodata.transaction`, with its fiber's connection.
    Function(TransactionId, u64),
    Stream(Rc<InteractiveTransaction>),
    /// A Lua procedure, with the statement that has called it. `locks_reads` is set within `picodata.atomic`.
    Procedure {
        caller: StatementScope,
        locks_reads: bool,
    },
}

tx_local! {
    static BOUND: RefCell<BTreeMap<usize, Binding>> = const { RefCell::new(BTreeMap::new()) };
}

#[inline]
pub(super) fn is_any_bound() -> bool {
    BOUND.with_borrow(|bound| !bound.is_empty())
}

/// The binding of the running fiber.
#[inline]
pub(super) fn current() -> Option<Binding> {
    let binding = BOUND.with_borrow(|bound| if bound.is_empty() { None } else { bound.get(&fiber::id()).cloned() })?;
    if matches!(binding, Binding::Function(_, connection) if connection != session::id()) {
        // The binding is stale: its fiber was interrupted, and Tarantool has reused the fiber's memory for this one.
        replace(None);
        return None;
    }
    Some(binding)
}

fn replace(binding: Option<Binding>) -> Option<Binding> {
    enable_call_checks();
    BOUND.with_borrow_mut(|bound| match binding {
        Some(binding) => bound.insert(fiber::id(), binding),
        None => bound.remove(&fiber::id()),
    })
}

/// Runs `work` with the running fiber bound.
pub(super) fn with<T>(binding: Binding, work: impl FnOnce() -> T) -> T {
    /// Restores the previous binding, also after a panic: another fiber may get the same id later.
    struct Previous(Option<Binding>);
    impl Drop for Previous {
        fn drop(&mut self) {
            replace(self.0.take());
        }
    }
    let _previous = Previous(replace(Some(binding)));
    work()
}

/// Passes all later calls through this module. An instance that has never had a binding or a stream skips that.
pub(super) fn enable_call_checks() {
    endpoint::set_call_wrapper(|call, run| match streams::current() {
        Some(stream) => stream.run_call(call, run),
        None => run_if_allowed(call, run),
    });
}

pub(super) fn runs_outside_transaction(function: &str) -> bool {
    INDEPENDENT.contains(&function)
}

/// Runs a call, unless its function is not allowed in the fiber's transaction.
///
/// Errors: `InvalidStatement` if the fiber is bound and the function commits by itself; those of `run`.
pub(super) fn run_if_allowed(call: &mut Call<'_>, run: &dyn Fn(&mut Call<'_>) -> Result<()>) -> Result<()> {
    let name = call.name();
    if is_any_bound()
        && !(name.starts_with("picodata.crud.") || TRANSACTIONAL.contains(&name) || runs_outside_transaction(name))
    {
        check_not_bound(name)?;
    }
    run(call)
}

/// Errors: `InvalidStatement` if the running fiber is in a transaction, which `function` cannot be part of.
pub fn check_not_bound(function: &str) -> Result<()> {
    let message = || format!("{function} cannot be part of a transaction, because it commits by itself");
    let refusal = || Error::new(Code::InvalidStatement, message()).with_hint("run it before or after the transaction");
    current().map_or(Ok(()), |_| Err(refusal()))
}

/// Runs the body of a Lua procedure, so that its calls are part of the statement that has called it.
pub fn run_procedure<T>(caller: StatementScope, body: impl FnOnce() -> T) -> T {
    caller.mark_not_restartable();
    with(Binding::Procedure { caller, locks_reads: false }, body)
}

/// Whether the calls of the running fiber belong to a transaction without naming it.
pub fn is_bound() -> bool {
    current().is_some()
}

/// Whether the running fiber must lock the rows that it gets.
pub fn locks_reads() -> bool {
    matches!(current(), Some(Binding::Procedure { locks_reads: true, .. }))
}

/// Runs the function of `picodata.atomic` or `picodata.transaction` as a subtransaction. Returns None, without running
/// it, unless the fiber runs a procedure within its caller's transaction.
pub fn run_subtransaction(
    modes: TransactionModes,
    is_atomic: bool,
    body: impl FnOnce() -> Result<()>,
) -> Option<Result<()>> {
    let Binding::Procedure { caller, locks_reads } = current()? else { return None };
    let inner = Binding::Procedure { caller: caller.clone(), locks_reads: locks_reads || is_atomic };
    Some(caller.run_subtransaction(modes, ROLLBACK_MS, || with(inner, body)))
}

/// `core.subtransaction(function, begin)`: see `run_subtransaction`. `begin` is the text of a BEGIN with its modes.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn subtransaction(l: *mut lua_State) -> c_int {
    // SAFETY: the string is not used after it has left the stack, and `modes` has no destructor.
    unsafe {
        let modes = match bytes_arg(l, 2).and_then(|text| control::parse(std::str::from_utf8(text).ok()?)) {
            Some(Ok(Control::Begin(modes))) => modes,
            _ => TransactionModes::default(),
        };
        lua::lua_settop(l, 1);
        with_function_arg(l, |body| {
            let raised = || Error::new(Code::Procedure, "the function raised an error");
            run_subtransaction(modes, false, || body().then_some(()).ok_or_else(raised))
                .unwrap_or_else(|| Err(Error::internal("a subtransaction has no enclosing transaction")))
        })
    }
}

/// `core.is_in_callers_transaction()`: whether the running fiber runs a procedure that was called within a transaction.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn is_in_callers_transaction(l: *mut lua_State) -> c_int {
    let is_nested = matches!(current(), Some(Binding::Procedure { .. }));
    // SAFETY: a new C call has space for 20 values.
    unsafe { lua::lua_pushboolean(l, is_nested.into()) };
    1
}

/// `core.is_in_transaction()`: whether the running fiber's calls belong to a transaction without naming it.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn is_in_transaction(l: *mut lua_State) -> c_int {
    // SAFETY: a new C call has space for 20 values.
    unsafe { lua::lua_pushboolean(l, current().is_some().into()) };
    1
}

/// Rolls back the `picodata.transaction` that the running fiber has left open, if any.
fn roll_back_function() {
    if let Some(Binding::Function(id, _)) = current() {
        replace(None);
        abandon_all(&Error::new(Code::Cancelled, "the transaction's function was interrupted"), |it| {
            it.transaction.id == id
        });
    }
}

/// `core.bind_transaction(handle)`: makes the running fiber's calls part of a transaction. With nil it undoes that, and
/// returns the number of the error that has aborted the transaction, as text.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn bind_transaction(l: *mut lua_State) -> c_int {
    // SAFETY: the string is the first argument and stays on the stack until this function returns.
    unsafe {
        return_bytes(l, || {
            let Some(handle) = bytes_arg(l, 1) else {
                let Some(Binding::Function(id, _)) = replace(None) else { return Ok(Vec::new()) };
                let cause = OPEN.with_borrow(|open| open.get(&id)?.aborted_by.get());
                return Ok(cause.map_or_else(Vec::new, |code| (code as u32).to_string().into_bytes()));
            };
            check_not_bound("picodata.transaction")?;
            watchdog::on_interrupted(roll_back_function);
            replace(Some(Binding::Function(String::from_utf8_lossy(handle).parse()?, session::id())));
            Ok(Vec::new())
        })
    }
}
