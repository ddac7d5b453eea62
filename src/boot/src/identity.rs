//! Who a data folder belongs to: a small file that is read before any storage is opened.
//!
//! It is written before the instance asks to join, so that an attempt that broke off goes on under the same uuid.

use crate::address::Address;
use crate::config::Config;
use crate::member::Member;
use model::{Code, Error, Format, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The file's name inside the data folder.
pub const FILE_NAME: &str = "picodata.identity";

/// How far the instance has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Asking to join: nothing in the folder is worth keeping.
    Joining,
    /// A member that has discarded its data and asks to rejoin: nothing in the folder is worth keeping, and a cluster
    /// is never founded from here.
    Rejoining {
        cluster_id: String,
        /// The UUID of the data that is gone.
        replaces: String,
        /// Where the other members were last.
        members: BTreeSet<Address>,
    },
    /// A member that keeps its rows and has lost the end of its Raft log: it asks to take part under another Raft
    /// number, and a cluster is never founded from here.
    WithoutLog {
        cluster_id: String,
        /// The Raft number that it had.
        raft_id: u64,
        replicaset_uuid: String,
        joined_in: u64,
        members: BTreeSet<Address>,
    },
    /// A member. Raft's number and the replicaset are fixed from here on.
    Member {
        cluster_id: String,
        raft_id: u64,
        replicaset_uuid: String,
        bootstrap: bool,
        /// The master term of the replicaset when its master was named as the one to copy.
        #[serde(default)]
        joined_in: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The format of what the folder holds, as a mark for builds that can not read it.
    pub version: Format,
    pub cluster: String,
    pub name: String,
    pub instance_uuid: String,
    pub stage: Stage,
    /// The first member of a replicaset is making its storage: until it has, nothing in the folder is worth keeping.
    #[serde(default)]
    pub is_making_storage: bool,
    /// A member of an existing cluster that looked for this instance after it had founded another one by mistake. It
    /// counts as one of `peers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub called_by: Option<Address>,
    /// The folder was written by `picodata.backup` and has not been online since: it may lack acknowledged rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_backup: bool,
}

impl Identity {
    pub fn new(config: &Config, instance_uuid: String) -> Self {
        Self {
            version: Format::FIRST,
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            instance_uuid,
            stage: Stage::Joining,
            is_making_storage: false,
            called_by: None,
            is_backup: false,
        }
    }

    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        rmp_serde::to_vec_named(self).map_err(|e| Error::internal(format!("the identity can not be encoded: {e}")))
    }

    /// Reads what `to_bytes` wrote, as a build that knows formats up to `reads`.
    ///
    /// Errors: `Corrupted` when the bytes are no identity, or stand beside data that the build can not read.
    pub fn from_bytes(bytes: &[u8], reads: Format) -> Result<Self> {
        let broken = |why: String| {
            Error::new(Code::Corrupted, format!("{FILE_NAME} can not be read: {why}"))
                .with_hint("restore the folder from a copy, or expel the instance and start it with an empty data_dir")
        };
        let identity: Self = rmp_serde::from_slice(bytes).map_err(|e| broken(e.to_string()))?;
        identity.version.check("the data in data_dir", reads)?;
        Ok(identity)
    }

    /// The identity that this instance presents to others; None while it has no place in a cluster.
    pub fn member(&self) -> Option<Member> {
        let Stage::Member { cluster_id, raft_id, .. } = self.stage.clone() else { return None };
        Some(Member { cluster_id, name: self.name.clone(), uuid: self.instance_uuid.clone(), raft_id })
    }

    /// The identity of this member once it has discarded its data.
    pub fn anew(&self, instance_uuid: String, cluster_id: &str, members: BTreeSet<Address>) -> Self {
        let replaces = self.instance_uuid.clone();
        let stage = Stage::Rejoining { cluster_id: cluster_id.to_owned(), replaces, members };
        Self { instance_uuid, stage, ..self.clone() }
    }

    /// The identity of this member once its Raft log counts for nothing; None when it is not a member. `raft_id` is the
    /// number that the cluster knows it by.
    pub fn without_log(&self, raft_id: u64, members: BTreeSet<Address>) -> Option<Self> {
        let Stage::Member { cluster_id, replicaset_uuid, joined_in, .. } = self.stage.clone() else {
            return None;
        };
        let stage = Stage::WithoutLog { cluster_id, raft_id, replicaset_uuid, joined_in, members };
        Some(Self { stage, ..self.clone() })
    }

    /// Refuses to run an instance on the data of another. Errors: `Config`, `ForeignCluster`.
    pub fn check(&self, config: &Config) -> Result<()> {
        if self.name != config.name {
            let message =
                format!("{} holds the data of instance \"{}\", not of \"{}\"", config.data_dir, self.name, config.name);
            return Err(Error::new(Code::Config, message).with_hint("give each instance a data_dir of its own"));
        }
        if self.cluster != config.cluster {
            let message = format!(
                "{} holds data of cluster \"{}\", not of \"{}\"",
                config.data_dir, self.cluster, config.cluster
            );
            return Err(Error::new(Code::ForeignCluster, message).with_hint("give each instance a data_dir of its own"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_survive_and_guard_their_folder() {
        let read = |identity: &Identity| Identity::from_bytes(&identity.to_bytes().unwrap(), Format(2));
        let options = [&[0x81, 0xa4][..], b"name", &[0xa2], b"i1"].concat();
        let config = Config::read(&options, 1).unwrap();
        let mut identity = Identity::new(&config, "u".into());
        identity.stage = Stage::Member {
            cluster_id: "c".into(),
            raft_id: 3,
            replicaset_uuid: "r".into(),
            bootstrap: true,
            joined_in: 2,
        };
        let back = read(&identity).unwrap();
        assert_eq!(back, identity);
        assert!(back.check(&config).is_ok());
        assert_eq!(Identity { name: "i2".into(), ..back.clone() }.check(&config).unwrap_err().code, Code::Config);
        assert_eq!(
            Identity { cluster: "x".into(), ..back.clone() }.check(&config).unwrap_err().code,
            Code::ForeignCluster
        );
        let without_log = back.without_log(3, BTreeSet::new()).unwrap();
        assert!(matches!(&without_log.stage, Stage::WithoutLog { joined_in: 2, .. }));
        assert_eq!(read(&without_log).unwrap(), without_log);
        assert_eq!(without_log.without_log(3, BTreeSet::new()), None);
        let of_format = |number| read(&Identity { version: Format(number), ..back.clone() });
        assert_eq!(of_format(2).unwrap().version, Format(2));
        assert_eq!(
            of_format(3).unwrap_err().message,
            "the data in data_dir has format 3, and this build reads 2 at most"
        );
        assert_eq!(Identity::from_bytes(b"junk", Format(2)).unwrap_err().code, Code::Corrupted);
    }
}
