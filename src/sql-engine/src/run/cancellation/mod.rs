//! Stops operators in the middle of a long step.
//!
//! A query is cancelled between two polls of its plan. One poll of a join or a window can take unbounded time, so they
//! check the budget themselves.

mod joins;
mod windows;

pub use joins::make_joins_cancellable;
pub use windows::{make_decoded_windows_cancellable, make_windows_cancellable};
