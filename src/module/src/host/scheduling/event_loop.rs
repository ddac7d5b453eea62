//! Callbacks that run once in each turn (iteration) of the event loop, before the loop sleeps.

use crate::host::symbols;
use std::ffi::{c_int, c_void};

/// libev's `ev_prepare`.
#[repr(C)]
struct PrepareWatcher {
    active: c_int,
    pending: c_int,
    priority: c_int,
    data: *mut c_void,
    callback: unsafe extern "C" fn(event_loop: *mut c_void, watcher: *mut PrepareWatcher, events: c_int),
    run: fn(),
}

/// Registers `run` to be called in every turn until the process exits. It must not yield and should be cheap when idle;
/// it may wake fibers.
pub fn on_each_iteration(run: fn()) {
    let watcher = Box::leak(Box::new(PrepareWatcher {
        active: 0,
        pending: 0,
        priority: 0,
        data: std::ptr::null_mut(),
        callback,
        run,
    }));
    // SAFETY: the watcher is laid out as libev's and is never freed; called on the tx thread, whose loop this is.
    unsafe { symbols::ev_prepare_start((&raw mut *watcher).cast()) };
}

unsafe extern "C" fn callback(_: *mut c_void, watcher: *mut PrepareWatcher, _: c_int) {
    // SAFETY: libev passes the watcher that was started, which lives for ever.
    let run = unsafe { (*watcher).run };
    let _ = crate::host::guard::catch_panic(|| {
        run();
        Ok(())
    });
}
