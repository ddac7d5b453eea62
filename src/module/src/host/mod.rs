//! Thin, safe wrappers over Tarantool's C API. Every other part of the module reaches Tarantool through here.
//!
//! Calls arrive from Lua and IPROTO (`endpoint`, `lua`). The other modules wrap box operations (`space`, `tuple`,
//! `txn`), waits (`fiber`, `clock`), logging (`logger`) and errors (`error`, `guard`). All of it runs on the tx thread;
//! other threads post closures to the `inbox`.

pub mod audit;
pub mod clock;
pub mod concurrently;
pub mod context;
pub mod cpu_yield;
pub mod drain;
pub mod endpoint;
pub mod error;
pub mod event_loop;
pub mod failpoint;
mod ffi;
pub mod fiber;
mod fiber_mutex;
pub mod guard;
pub mod inbox;
mod layout;
pub mod logger;
pub mod lua;
pub mod process;
pub mod random;
mod raw_memory;
pub mod readahead;
mod reassembly;
pub mod relays;
mod reply;
pub mod session;
pub mod space;
pub mod stored_functions;
mod symbols;
pub mod tuple;
pub mod txn;
pub mod version;
mod work_signal;

pub use clock::Deadline;
pub use endpoint::Call;
pub use fiber::{Event, WaitOutcome, Waiter};
pub use fiber_mutex::FiberMutex;
pub use space::{IteratorKind, Space, TupleIterator};
pub use tuple::Tuple;
pub use txn::Transaction;
pub use work_signal::WorkSignal;

use model::{Code, Error, Result};
use std::cell::Cell;

/// The longest timeout that Tarantool's timers accept. Longer waits are capped at it and repeated.
const TIMEOUT_MAX_S: f64 = 365.0 * 86_400.0;

thread_local! {
    static IS_TX: Cell<bool> = const { Cell::new(false) };
}

/// Whether the running thread is the tx thread.
pub fn is_tx_thread() -> bool {
    IS_TX.get()
}

/// Initializes this module. Must be called first, on the tx thread, when the library is loaded.
pub fn init() -> Result<()> {
    IS_TX.set(true);
    symbols::find()?;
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
