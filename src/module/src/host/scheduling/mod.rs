//! Fibers, the event loop and time: running work on the tx thread, waiting for it, and sharing the processor with other
//! threads.

pub mod clock;
pub mod concurrently;
pub mod cpu_yield;
pub mod event_loop;
pub mod fiber;
pub(super) mod fiber_mutex;
pub mod inbox;
pub(super) mod time_slice;
pub(super) mod work_signal;
