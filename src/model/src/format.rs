//! The format version of a cluster's log entries and files, which determines the builds that can read them.

use crate::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A format version, incremented for each change that older builds cannot read. `docs/architecture/catalog.md` lists
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Format(pub u8);

impl Format {
    pub const FIRST: Format = Format(1);
    /// The newest format that this build reads and writes.
    pub const NEWEST: Format = Format(28);

    /// Whether this is the initial format, which is omitted when serialising.
    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }

    /// Errors: `Corrupted` if this format is newer than `reads`, the build's highest. `what` names the data in the
    /// message.
    pub fn check_readable(self, what: &str, reads: Format) -> Result<()> {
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
