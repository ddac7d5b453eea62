//! The optional last field of a task's row. It is not a column of the table, and older builds cannot read it, so the
//! module stores it only from format 7 on.

use crate::schedule::ScheduleProgress;
use serde::{Deserialize, Serialize};

/// Limits on the failed attempts that a row records, and on the length of each error.
const ERRORS_MAX: usize = 10;
const ERROR_BYTES_MAX: usize = 300;

/// Stored as an array: new fields go last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskDetails {
    /// Attempts that were postponed or interrupted. Each has raised `attempts_max` by one.
    pub uncounted: u32,
    /// The length of the lease that an external worker last requested.
    pub lease_ms: Option<u64>,
    /// The task was cancelled while its `compute` ran. It stays `running` until that has stopped.
    pub is_cancelling: bool,
    /// The last failed attempts, oldest first.
    pub errors: Vec<FailedAttempt>,
    /// Set only in the cursor of a schedule.
    pub progress: Option<ScheduleProgress>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedAttempt {
    pub attempt: u32,
    pub at_us: i64,
    pub error: String,
}

impl TaskDetails {
    pub(crate) fn record_error(&mut self, attempt: u32, at_us: i64, error: &str) {
        self.errors.drain(..self.errors.len().saturating_sub(ERRORS_MAX - 1));
        let error = error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned();
        self.errors.push(FailedAttempt { attempt, at_us, error });
    }

    /// Returns the approximate memory that these details add to a task's row.
    pub(crate) fn bytes(&self) -> usize {
        16 + self.errors.iter().map(|failed| 16 + failed.error.len()).sum::<usize>()
    }
}
