//! Thin, safe wrappers over Tarantool's C API. Every other part of the module reaches Tarantool through here.
//!
//! Calls arrive from Lua and IPROTO (`endpoint`, `calls`, `lua`) on behalf of a user (`session`, `context`, `audit`).
//! `database` wraps box operations, `scheduling` fibers and waits, `diagnostics` errors and the log, and `abi` whatever
//! differs between Tarantool's versions. The folders only group files: callers write `host::fiber` or `host::space`.
//!
//! All of it runs on the tx thread; other threads post closures to the `inbox`.

#[macro_use]
mod tx_local;

mod abi;
pub mod audit;
mod calls;
pub mod context;
mod database;
mod diagnostics;
pub mod endpoint;
pub mod lua;
pub mod process;
pub mod random;
mod scheduling;
pub mod session;

pub use abi::version;
pub use calls::{drain, stored_functions};
pub use database::{local_writes, logical_clock, readahead, relays, row_trigger, space, stream_txn, tuple, txn};
pub use diagnostics::{error, failpoint, guard, logger};
pub use scheduling::{clock, concurrently, cpu_yield, event_loop, fiber, inbox};

pub use clock::Deadline;
pub use endpoint::Call;
pub use fiber::{Event, WaitOutcome, Waiter};
pub use scheduling::fiber_mutex::FiberMutex;
pub use scheduling::time_slice::TimeSlice;
pub use scheduling::work_signal::WorkSignal;
pub use session::Session;
pub use space::{IteratorKind, Space, TupleIterator};
pub use tuple::Tuple;
pub use tx_local::TxLocal;
pub use txn::Transaction;

use abi::{ffi, layout, raw_memory, symbols};
use calls::{reassembly, reply};
use model::{Code, Error, Result};
use std::cell::Cell;

/// The longest timeout that Tarantool's timers accept. Longer waits are capped at it and repeated.
const TIMEOUT_MAX_S: f64 = 365.0 * 86_400.0;

tx_local! {
    /// True on the tx thread. Other threads have their own copy, which stays false.
    static IS_TX: Cell<bool> = const { Cell::new(false) };
}

/// Whether the running thread is the tx thread.
pub fn is_tx_thread() -> bool {
    IS_TX.get()
}

/// Initializes this module. Must be called first, on the tx thread, when the library is loaded.
pub fn init() -> Result<()> {
    IS_TX.set(true);
    symbols::resolve_all()?;
    stay_loaded()?;
    failpoint::init();
    process::save_start_command();
    logger::install();
    guard::install_panic_hook();
    Ok(())
}

/// Keeps the library mapped until the process exits: Tarantool unloads modules during shutdown, when our threads may
/// still be running.
fn stay_loaded() -> Result<()> {
    // SAFETY: looks up the file that contains a function of this library, and reopens it by the loader's path.
    unsafe {
        let mut info: libc::Dl_info = std::mem::zeroed();
        let here = init as fn() -> Result<()> as *const libc::c_void;
        let flags = libc::RTLD_NOW | libc::RTLD_NOLOAD | libc::RTLD_NODELETE;
        if libc::dladdr(here, &mut info) == 0 || libc::dlopen(info.dli_fname, flags).is_null() {
            return Err(Error::new(Code::Internal, "cannot find the file of the loaded picodata library"));
        }
    }
    Ok(())
}
