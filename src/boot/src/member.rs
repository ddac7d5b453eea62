//! The identity that members present to each other on every connection, and the rules for accepting it.
//!
//! An address proves nothing: the process there may have lost its data folder and founded another cluster with the same
//! name and secret, or run on a copy of data that the cluster has since replaced.

use model::{Code, Error, RaftId, Result};
use serde::{Deserialize, Serialize};

/// The identity of a process that is a member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub cluster_id: String,
    pub name: String,
    /// The instance UUID, which identifies the member's data.
    pub uuid: String,
    pub raft_id: RaftId,
}

/// The catalog's record of the instance with the caller's name.
#[derive(Clone, Copy, Debug)]
pub struct InstanceRecord<'a> {
    pub uuid: &'a str,
    pub raft_id: RaftId,
    pub is_expelled: bool,
}

impl Member {
    /// Errors: `ForeignCluster` unless this member's cluster has the given id.
    pub fn check_cluster_id(&self, cluster_id: &str) -> Result<()> {
        if cluster_id == self.cluster_id {
            return Ok(());
        }
        let message = format!("instance \"{}\" is in the cluster {}, not in {cluster_id}", self.name, self.cluster_id);
        Err(Error::new(Code::ForeignCluster, message))
    }

    /// Decides whether this member serves a caller. The catalog here may be behind, so a caller that joined after
    /// `record` was written is accepted; Raft ids only grow, which distinguishes the two cases.
    ///
    /// Errors: `ForeignCluster`; `NameTaken` for a caller that was expelled or replaced.
    pub fn admit(&self, caller: &Member, record: Option<InstanceRecord<'_>>) -> Result<()> {
        self.check_cluster_id(&caller.cluster_id)?;
        let refuse = |why: &str| Err(Error::new(Code::NameTaken, format!("instance \"{}\" {why}", caller.name)));
        match record.filter(|record| record.raft_id >= caller.raft_id) {
            Some(record) if record.uuid != caller.uuid => refuse("runs on data that the cluster has replaced"),
            Some(record) if record.is_expelled => refuse("was expelled from the cluster"),
            Some(record) if record.raft_id > caller.raft_id => refuse("runs on an old copy of its data"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(cluster_id: &str, uuid: &str, raft_id: RaftId) -> Member {
        Member { cluster_id: cluster_id.into(), name: "i1".into(), uuid: uuid.into(), raft_id }
    }

    fn verdict(caller: &Member, record: Option<InstanceRecord<'_>>) -> Option<Code> {
        member("c", "own", 2).admit(caller, record).err().map(|error| error.code)
    }

    #[test]
    fn only_current_members_of_the_same_cluster_are_served() {
        let record = InstanceRecord { uuid: "u", raft_id: 5, is_expelled: false };
        assert_eq!(verdict(&member("c", "u", 5), Some(record)), None);
        assert_eq!(verdict(&member("other", "u", 5), Some(record)), Some(Code::ForeignCluster));
        assert_eq!(verdict(&member("other", "u", 5), None), Some(Code::ForeignCluster));
        for former in [member("c", "replaced", 4), member("c", "replaced", 5), member("c", "u", 4)] {
            assert_eq!(verdict(&former, Some(record)), Some(Code::NameTaken), "{former:?}");
        }
        assert_eq!(
            verdict(&member("c", "u", 5), Some(InstanceRecord { is_expelled: true, ..record })),
            Some(Code::NameTaken)
        );
    }

    #[test]
    fn an_outdated_catalog_does_not_reject_newer_members() {
        assert_eq!(verdict(&member("c", "new", 6), None), None);
        for is_expelled in [false, true] {
            assert_eq!(
                verdict(&member("c", "new", 6), Some(InstanceRecord { uuid: "u", raft_id: 5, is_expelled })),
                None
            );
        }
    }
}
