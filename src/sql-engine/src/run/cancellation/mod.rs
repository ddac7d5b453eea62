//! Stops operators in the middle of a long step.
//!
//! A query is cancelled between two polls of its plan. One poll of a join or a window can take unbounded time, so they
//! check for cancellation and timeout themselves.

mod joins;
mod windows;

use crate::run::site::ExecutionSite;
use datafusion::error::Result as DfResult;
pub use joins::make_joins_cancellable;
use model::{Code, Error};
use sql_cluster::stop::StopFlag;
use sql_functions::errors::to_datafusion_error;
use std::time::Instant;
pub use windows::{make_decoded_windows_cancellable, make_windows_cancellable};

/// The conditions under which a query must stop.
#[derive(Clone, Debug)]
pub struct Cancellation {
    stop: StopFlag,
    deadline: Instant,
}

impl Cancellation {
    pub fn of(site: &ExecutionSite) -> Self {
        Self { stop: site.stop.clone(), deadline: site.deadline }
    }

    /// Errors: `Cancelled`, `Timeout`.
    pub fn check(&self) -> DfResult<()> {
        if self.stop.is_set() {
            let message = "the client is no longer waiting for the query";
            return Err(to_datafusion_error(Error::new(Code::Cancelled, message)));
        }
        if Instant::now() >= self.deadline {
            return Err(to_datafusion_error(Error::new(Code::Timeout, "the query timed out")));
        }
        Ok(())
    }
}
