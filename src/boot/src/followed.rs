//! A small file that an instance writes whenever it starts to follow a master. At the next start it allows a check for
//! divergence before the data is loaded.

use crate::address::Address;
use model::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The file's name inside the data folder.
pub const FILE_NAME: &str = "picodata.followed";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastFollowedMaster {
    /// The last master term in which this instance was the master or replicated from it. It may be ahead of the data,
    /// never behind.
    pub term: u64,
    /// Identifies the machine's boot during which this was written. The file is not synced, so after a power loss it
    /// may be outdated and is ignored.
    pub machine: u64,
    /// The last known addresses of the other members.
    pub members: BTreeSet<Address>,
}

impl LastFollowedMaster {
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        rmp_serde::to_vec_named(self).map_err(|e| Error::internal(format!("{FILE_NAME} cannot be encoded: {e}")))
    }

    /// Decodes the file; None if it is invalid, which is harmless because the file is only an optimisation.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        rmp_serde::from_slice(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_round_trips_and_invalid_bytes_are_ignored() {
        let members = BTreeSet::from(["localhost:3301".parse().unwrap()]);
        let followed = LastFollowedMaster { term: 7, machine: u64::MAX >> 4, members };
        let bytes = followed.to_bytes().unwrap();
        assert_eq!(LastFollowedMaster::from_bytes(&bytes), Some(followed));
        assert_eq!(LastFollowedMaster::from_bytes(&bytes[..bytes.len() - 3]), None);
        assert_eq!(LastFollowedMaster::from_bytes(b"junk"), None);
    }
}
