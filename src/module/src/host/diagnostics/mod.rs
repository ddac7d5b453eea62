//! Failures and their reporting: error conversion, panic containment, the log, and the failpoints that tests use.

pub mod error;
pub mod failpoint;
pub mod guard;
pub mod logger;
