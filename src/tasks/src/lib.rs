//! Tasks: what a task's row says, how it changes, and which task comes next. No I/O, clocks or randomness: the module
//! and the simulator bring them.
//!
//! A task is a row in the bucket of its key, so it is replicated and moved as any other row, and its end can be in one
//! transaction with its effects:
//!
//! ```text
//! submit      the row is written as `waiting`                          rules::submit
//! ...         all members in sync have it: it is offered               Agenda::offer
//! run         effects and `done` in one transaction                    rules::complete
//! or claim    `running` with a token; acknowledged, then handed out    rules::start
//!    finish   if the token is still the row's: effects and `done`      rules::holder, rules::complete
//! ```
//!
//! Times are microseconds since 1970 on the master's clock.

pub mod agenda;
mod cron;
mod details;
mod id;
mod outbox;
pub mod payload;
mod queue;
pub mod request;
pub mod rules;
pub mod schedule;
pub mod shown;
mod submission;
pub mod table;
mod task;

pub use agenda::Agenda;
pub use details::{Details, FailedAttempt};
pub use id::{Id, Token};
pub use queue::{DEFAULT_QUEUE, QUEUES_MAX, Queue, QueueChange};
pub use schedule::Schedule;
pub use submission::{Home, Policy, Submission};
pub use task::{State, Task, Worker};

pub const MS: i64 = 1_000;
pub const SECOND: i64 = 1_000 * MS;
pub const DAY_S: f64 = 86_400.0;
/// A clock that goes back by more than this was wrong before, and has been corrected. Cron draws the same line.
const CLOCK_CORRECTION_US: i64 = 3 * 3_600 * SECOND;
