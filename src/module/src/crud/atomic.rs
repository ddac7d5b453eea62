//! `picodata.atomic(function)`: runs the function's single-row operations as one transaction on this replicaset. The
//! handler of a task runs in the same way, restricted to one bucket.
//!
//! Such a transaction cannot yield, so it is rolled back at a locked row. `lua/picodata/transaction.lua` then waits for
//! the lock and runs the function again.

use crate::host::lua::{bytes_arg, return_bytes, watchdog, with_function_arg};
use crate::host::{Deadline, endpoint, fiber, txn};
use crate::interactive::binding;
use crate::replication::lease;
use crate::router::{self, execute::has_no_leader};
use crate::storage::{self, transactions::locks};
use crud::batch::StepRunner;
use model::{BucketId, Code, Engine, Error, Result, Rights, Table, TransactionModes};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::ptr::NonNull;
use std::rc::Rc;
use tasks::Task;
use tlua::ffi::lua_State;

/// The functions that may be called inside a transaction.
const FUNCTIONS: [&str; 10] = [
    "picodata.crud.get",
    "picodata.crud.insert",
    "picodata.crud.insert_object",
    "picodata.crud.replace",
    "picodata.crud.replace_object",
    "picodata.crud.update",
    "picodata.crud.upsert",
    "picodata.crud.upsert_object",
    "picodata.crud.delete",
    "picodata.bucket_id",
];
/// The additional functions that may be called inside a task's transaction.
const FUNCTIONS_OF_TASKS: [&str; 3] = ["picodata.crud.select", "picodata.sql", "picodata.task.submit"];
const FOLLOW_UPS_MAX: usize = 1_000;
const LEASE_WAIT_MS: u64 = 2_000;
const HINT: &str = "use only the single-row functions of picodata.crud, and nothing that yields";

/// The transaction of a running `picodata.atomic` function or task handler.
struct OpenTransaction {
    /// None while an operation runs, because a trigger on its space may try to run another.
    steps: Cell<Option<NonNull<StepRunner<'static>>>>,
    /// The error that forces a rollback, even if the function catches it.
    abort_error: RefCell<Option<Error>>,
    task: Option<TaskScope>,
}

struct TaskScope {
    /// None for a task without a key.
    bucket: Option<BucketId>,
    follow_ups: RefCell<Vec<Task>>,
}

impl OpenTransaction {
    /// Marks the transaction for rollback, even if its function catches the error. Returns the error.
    fn abort(&self, error: Error) -> Error {
        self.abort_error.replace(Some(error.clone()));
        error
    }
}

/// The lock that has made a function fail.
struct Blocker {
    lock: Vec<u8>,
    /// Whether the function ran without waiting, and so has not talked to anything outside this process.
    is_repeatable: bool,
}

tx_local! {
    /// The open transactions, by fiber id.
    static RUNNING: RefCell<BTreeMap<usize, Rc<OpenTransaction>>> = const { RefCell::new(BTreeMap::new()) };
    /// What has blocked each fiber's last `picodata.atomic`, by fiber id.
    static BLOCKER: RefCell<BTreeMap<usize, Blocker>> = const { RefCell::new(BTreeMap::new()) };
    static COUNT: Cell<usize> = const { Cell::new(0) };
}

#[inline]
fn running() -> Option<Rc<OpenTransaction>> {
    if COUNT.get() == 0 { None } else { RUNNING.with_borrow(|all| all.get(&fiber::id()).cloned()) }
}

fn set(fiber: usize, running: Option<Rc<OpenTransaction>>) {
    RUNNING.with_borrow_mut(|all| {
        match running {
            Some(running) => all.insert(fiber, running),
            None => all.remove(&fiber),
        };
        COUNT.set(all.len());
        endpoint::override_transaction_check((!all.is_empty()).then_some(check_function_allowed));
    });
}

/// `core.atomic(function)`: returns the function's first result.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn atomic(l: *mut lua_State) -> c_int {
    take_blocker();
    // SAFETY: `l` comes from Lua, and `run` raises nothing.
    unsafe { with_function_arg(l, run) }
}

fn take_blocker() -> Option<Blocker> {
    BLOCKER.with_borrow_mut(|blockers| blockers.remove(&fiber::id()))
}

fn set_blocker(blocker: Blocker) {
    BLOCKER.with_borrow_mut(|blockers| blockers.insert(fiber::id(), blocker));
}

/// `core.is_atomic_repeatable()`: whether this fiber's last `picodata.atomic` has met a lock, and may run again without
/// having asked for it.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn is_repeatable(l: *mut lua_State) -> c_int {
    let is_repeatable = BLOCKER.with_borrow(|blockers| blockers.get(&fiber::id()).is_some_and(|it| it.is_repeatable));
    // SAFETY: a new C call has space for 20 values.
    unsafe { tlua::ffi::lua_pushboolean(l, is_repeatable.into()) };
    1
}

/// `core.await_blocker(seconds)`: waits in the queue of the lock that has made this fiber's last `picodata.atomic`
/// fail. Returns 'free' if its turn has come.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn await_blocker(l: *mut lua_State) -> c_int {
    // SAFETY: `l` comes from Lua; a missing number reads as 0.
    unsafe {
        let deadline = Deadline::after_ms((tlua::ffi::lua_tonumber(l, 1).clamp(0.0, 1e9) * 1e3) as u64);
        return_bytes(l, || {
            let Some(blocker) = take_blocker() else { return Ok(Vec::new()) };
            match router::coordinator::await_lock_turn(&blocker.lock, deadline) {
                Ok(()) => Ok(b"free".to_vec()),
                Err(error) if error.code == Code::Cancelled => Err(error),
                // Ignore other errors: the function's next attempt shows whether the row is still locked.
                _ => Ok(Vec::new()),
            }
        })
    }
}

/// Runs `body` as a transaction. `body` returns false if the Lua function raised an error.
///
/// Errors: the cause of the rollback; `Unknown` when the outcome is unknown.
fn run(body: &mut dyn FnMut() -> bool) -> Result<()> {
    let mut body = || if body() { Ok(()) } else { Err(Error::new(Code::Procedure, "picodata.atomic raised an error")) };
    match running() {
        // A task's handler is already one transaction.
        Some(running) if running.task.is_some() => return body().map_err(|error| running.abort(error)),
        Some(_) => return Err(Error::new(Code::InvalidStatement, "picodata.atomic was called within picodata.atomic")),
        None => endpoint::check_no_transaction("picodata.atomic")?,
    }
    if let Some(result) = binding::run_subtransaction(TransactionModes::default(), true, &mut body) {
        return result;
    }
    binding::check_not_bound("picodata.atomic")?;
    await_lease()?;
    let ended = storage::get()?.run_steps(storage::BoxStore::default(), |steps| run_noting_blocker(steps, body));
    ended.map_err(|error| match txn::has_yielded(&error) {
        true => Error::new(Code::InvalidStatement, "the function of picodata.atomic yielded and was rolled back")
            .with_hint(HINT),
        false => error,
    })
}

fn run_noting_blocker(steps: &mut StepRunner<'_>, body: impl FnOnce() -> Result<()>) -> Result<()> {
    let (turn, _of_other_work) = (watchdog::current_turn()?, locks::take_last_blocking_lock());
    let result = run_registered(steps, None, body).and_then(|(result, _)| result);
    if result.is_err() && watchdog::current_turn()? == turn {
        // A write through `box.space` is refused by a trigger, which knows nothing of this transaction.
        let lock = take_blocker().map_or_else(locks::take_last_blocking_lock, |blocker| blocker.lock);
        if !lock.is_empty() {
            set_blocker(Blocker { lock, is_repeatable: true });
        }
    }
    result
}

/// Gives a master whose lease has expired, as after a stall, time to renew it. No router retries a function
/// that has begun, because it may have effects outside the transaction.
fn await_lease() -> Result<()> {
    let storage = storage::get()?;
    let is_settled = || (lease::is_valid() || !storage.guard.borrow().is_master() || has_no_leader()).then_some(());
    // Without a lease, the function's first operation reports the error.
    _ = router::get()?.changed.wait_until(Deadline::after_ms(LEASE_WAIT_MS), "the lease", is_settled);
    Ok(())
}

fn run_registered<T>(
    steps: &mut StepRunner<'_>,
    task: Option<TaskScope>,
    body: impl FnOnce() -> T,
) -> Result<(T, Vec<Task>)> {
    struct Unregister(usize);
    impl Drop for Unregister {
        fn drop(&mut self) {
            set(self.0, None);
        }
    }
    // SAFETY: only the lifetime changes. `Unregister` removes the pointer before `steps` ends, and only this fiber uses
    // it, in calls that `body` makes.
    let steps =
        unsafe { std::mem::transmute::<NonNull<StepRunner<'_>>, NonNull<StepRunner<'static>>>(NonNull::from(steps)) };
    let running = Rc::new(OpenTransaction { steps: Cell::new(Some(steps)), abort_error: RefCell::new(None), task });
    let ends = Unregister(fiber::id());
    set(ends.0, Some(Rc::clone(&running)));
    // Its writes through `box.space` bypass `steps`, so `storage::watching` must check them.
    let result = txn::run_as_external(body);
    drop(ends);
    let follow_ups = running.task.as_ref().map_or_else(Vec::new, |task| task.follow_ups.take());
    running.abort_error.take().map_or(Ok((result, follow_ups)), Err)
}

/// Runs the handler of a task in this bucket; returns its result, and the tasks that it has submitted.
///
/// Errors: any action that is forbidden in a handler, even if the handler caught the error.
pub fn run_task_handler<T>(
    steps: &mut StepRunner<'_>,
    bucket: Option<BucketId>,
    body: impl FnOnce() -> T,
) -> Result<(T, Vec<Task>)> {
    run_registered(steps, Some(TaskScope { bucket, follow_ups: RefCell::default() }), body)
}

/// Marks the running fiber's transaction for rollback, even if its function catches the error. Returns the error.
pub fn abort(error: Error) -> Error {
    running().map_or(error.clone(), |running| running.abort(error))
}

#[inline]
pub fn is_running() -> bool {
    running().is_some()
}

#[inline]
pub fn is_in_task() -> bool {
    running().is_some_and(|running| running.task.is_some())
}

/// Queues a task to be submitted when the running handler returns. Errors: `LimitExceeded`.
pub fn add_follow_up(task: Task) -> Result<()> {
    let running = running();
    let scope = running.as_ref().and_then(|running| running.task.as_ref());
    let mut follow_ups = scope.ok_or_else(|| Error::internal("no task handler is running"))?.follow_ups.borrow_mut();
    if follow_ups.len() >= FOLLOW_UPS_MAX {
        let error = Error::new(Code::LimitExceeded, format!("a task has {FOLLOW_UPS_MAX} follow-ups at most"));
        return Err(error.with_hint("let the last follow-up submit the remaining tasks"));
    }
    follow_ups.push(task);
    Ok(())
}

/// The error for an action that is not allowed inside a task's transaction.
pub fn forbidden_in_task(what: &str) -> Error {
    Error::new(Code::InvalidStatement, format!("{what} within the transaction of a task, so it was rolled back"))
        .with_hint("do that in the task's `compute`, and write its result in `apply`")
}

/// `core.check_outside_of_task(name)`: raises an error if the function `name` is called inside a task's handler.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn check_outside_of_task(l: *mut lua_State) -> c_int {
    // SAFETY: the string is the first argument and stays on the stack until this function returns.
    unsafe {
        return_bytes(l, || {
            let Some(running) = running().filter(|running| running.task.is_some()) else { return Ok(Vec::new()) };
            let name = String::from_utf8_lossy(bytes_arg(l, 1).unwrap_or_default());
            Err(running.abort(forbidden_in_task(&format!("{name} was called"))))
        })
    }
}

/// `core.call_in_task`: as `core.call`, but only within a handler.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn call_in_task(l: *mut lua_State) -> c_int {
    let is_over = || Err(Error::new(Code::InvalidStatement, "tx was used outside of the handler that it was given to"));
    // SAFETY: `l` comes from Lua.
    unsafe { if is_in_task() { crate::host::lua::call(l) } else { return_bytes(l, is_over) } }
}

/// Checks that a task's handler accesses only the bucket of its task.
///
/// Errors: `InvalidStatement` when a handler is running and this is not its task's bucket. Another bucket may be on the
/// same replicaset now, but not after the next move.
#[inline]
pub fn check_bucket(table: &Table, bucket: BucketId) -> Result<()> {
    let is_other =
        |running: &Rc<OpenTransaction>| running.task.as_ref().is_some_and(|task| task.bucket != Some(bucket));
    let Some(running) = running().filter(|running| is_other(running) && !table.is_global()) else { return Ok(()) };
    let message = format!("a row of table \"{}\" is not in the bucket of the task's key", table.name);
    let hint = "submit the task with `table` and `key`; reach other keys by follow-ups, with tx.submit";
    Err(running.abort(Error::new(Code::InvalidStatement, message).with_hint(hint)))
}

/// Runs an operation within the running fiber's transaction; None when it has none.
///
/// Errors: the operation's; `InvalidStatement` for a row of another replicaset, which also ends the transaction.
pub fn run_in_current_transaction(table: &Table, operation: &[u8]) -> Option<Result<Vec<u8>>> {
    let running = running()?;
    let mut answer = Vec::new();
    let result = match (storage::get(), running.steps.take()) {
        (Ok(storage), Some(steps)) => {
            // The function may have yielded since the last check.
            storage.check_lease();
            // SAFETY: the pointer is valid while it is in `RUNNING`, and nobody else has it.
            let result = txn::run_as_own(|| unsafe { (*steps.as_ptr())(operation, &mut answer) });
            running.steps.set(Some(steps));
            result
        }
        (Err(error), _) => Err(error),
        (_, None) => Err(Error::new(Code::InvalidStatement, "a trigger cannot write within picodata.atomic")),
    };
    Some(result.map(|()| answer).map_err(|error| match error.code {
        Code::WrongBucket | Code::NoMaster | Code::RowLocked if running.task.is_some() => running.abort(error),
        Code::RowLocked => {
            set_blocker(Blocker { lock: locks::take_last_blocking_lock(), is_repeatable: false });
            let hint = "run the function again, or pass {retry = true} to picodata.atomic";
            running.abort(Error { code: Code::Conflict, ..error }.with_hint(hint))
        }
        Code::NoMaster if storage::get().is_ok_and(|storage| storage.guard.borrow().is_master()) => {
            running.abort(error)
        }
        Code::WrongBucket | Code::NoMaster => {
            let message = format!("a row of table \"{}\" is not on this replicaset; rolled back", table.name);
            let hint = "have the procedure run where its rows are: ON TABLE name (parameters with the sharding key)";
            running.abort(Error::new(Code::InvalidStatement, message).with_hint(hint))
        }
        _ => error,
    }))
}

/// Errors: `InvalidStatement` when the running fiber has a transaction and this function is not allowed in it.
fn check_function_allowed(function: &str) -> Result<()> {
    let Some(running) = running() else { return endpoint::check_no_transaction(function) };
    if FUNCTIONS.contains(&function) {
        return Ok(());
    }
    if running.task.is_some() {
        let refused = || running.abort(forbidden_in_task(&format!("{function} was called")));
        return if FUNCTIONS_OF_TASKS.contains(&function) { Ok(()) } else { Err(refused()) };
    }
    let message = format!("{function} cannot be called within picodata.atomic");
    let hint = match function {
        "picodata.task.submit" => "to submit a task with rows, INSERT INTO _pico_task within BEGIN ... COMMIT",
        _ => HINT,
    };
    Err(running.abort(Error::new(Code::InvalidStatement, message).with_hint(hint)))
}

/// Errors: `InvalidStatement` when the running fiber has a transaction and this use of the table is not allowed in it.
pub fn check_table_allowed(table: &Table, needed: Rights) -> Result<()> {
    let Some(running) = running() else { return Ok(()) };
    let is_read = needed == Rights::SELECT || needed == Rights::NONE;
    let (what, hint) = match table.engine {
        Engine::Vinyl => ("is on vinyl: picodata.atomic takes tables in memory", "use it outside the transaction"),
        Engine::Memtx if table.is_global() && !is_read => {
            ("is global: picodata.atomic can only read it", "write it outside the transaction")
        }
        Engine::Memtx => return Ok(()),
    };
    if running.task.is_some() {
        let (kind, verb) = if table.is_global() { ("global", "written") } else { ("vinyl", "used") };
        return Err(running.abort(forbidden_in_task(&format!("the {kind} table \"{}\" was {verb}", table.name))));
    }
    let message = format!("table \"{}\" {what}", table.name);
    Err(running.abort(Error::new(Code::InvalidStatement, message).with_hint(hint)))
}
