//! The format of a cluster's log entries and files: which builds can read them.

use crate::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Counts the changes that older builds can not read. `docs/architecture/catalog.md` lists what came with each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Format(pub u8);

impl Format {
    pub const FIRST: Format = Format(1);
    /// The newest one that this build reads and writes.
    pub const NEWEST: Format = Format(7);

    /// Whether it is the one of all builds, which is never written down.
    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }

    /// Errors: `Corrupted` when a build that reads `reads` at most can not read `what`.
    pub fn check(self, what: &str, reads: Format) -> Result<()> {
        if (Self::FIRST..=reads).contains(&self) {
            return Ok(());
        }
        let message = format!("{what} has format {self}, and this build reads {reads} at most");
        Err(Error::new(Code::Corrupted, message)
            .with_hint("the cluster was upgraded: start this instance with the build that the others run"))
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
