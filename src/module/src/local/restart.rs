//! Access to this process's data folder, and restarts of the process under a new identity.

use super::folder::DataFolder;
use super::uuid;
use crate::host::{failpoint, process};
use boot::{Address, Config, Identity};
use model::{Code, Error, Format, RaftId, Result};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;

tx_local! {
    /// The folder that this process has locked.
    static FOLDER: RefCell<Option<Rc<DataFolder>>> = const { RefCell::new(None) };
}

/// Sets or clears the data folder of this process.
pub fn set_folder(folder: Option<Rc<DataFolder>>) {
    FOLDER.set(folder);
}

fn folder() -> Result<Rc<DataFolder>> {
    let folder = FOLDER.with_borrow(Clone::clone);
    folder.ok_or_else(|| Error::new(Code::NotReady, "this instance has no folder yet"))
}

/// Returns the path of the data folder. Errors: `NotReady` before there is one.
pub fn data_folder() -> Result<PathBuf> {
    folder().map(|folder| folder.path().to_owned())
}

/// Syncs this instance's WAL files to disk, regardless of `wal_mode`. Errors: `NotReady`, `Storage`.
pub fn sync_wal() -> Result<()> {
    folder()?.sync_wal()
}

/// Returns a number that changes with each boot of this machine.
pub fn boot_id() -> Result<u64> {
    let read = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let id = read.map_err(|e| Error::new(Code::Storage, format!("cannot read the machine's boot id: {e}")))?;
    let digits: String = id.chars().filter(char::is_ascii_hexdigit).take(15).collect();
    u64::from_str_radix(&digits, 16).map_err(|_| Error::new(Code::Storage, format!("invalid boot id: {id}")))
}

/// Discards all data of this instance: the process restarts and rejoins the cluster without data. Does not return.
///
/// Errors: the reason why the process could not restart; nothing has changed then.
pub fn rejoin_without_data(cluster_id: &str, members: BTreeSet<Address>) -> Result<()> {
    let instance_uuid = uuid::random()?;
    // From here on the data is void, even if the process dies: it is deleted at the next start.
    restart_as(|old| Some(old.for_rejoin(instance_uuid, cluster_id, members)))
}

/// Discards all data and the membership of this instance: the process restarts and looks for its cluster, also at
/// `called_by`. Does not return.
///
/// Errors: the reason why the process could not restart; nothing has changed then.
pub fn restart_as_new_instance(config: &Config, called_by: Address) -> Result<()> {
    let identity = Identity { called_by: Some(called_by), ..Identity::new(config, uuid::random()?) };
    restart_as(|_| Some(identity))
}

/// Discards this instance's Raft log, which has lost its tail. The process restarts with its rows and requests a new
/// Raft id from the members, replacing `old_raft_id`. Does not return.
///
/// Errors: the reason why the process could not restart; nothing has changed then.
pub fn restart_without_log(old_raft_id: RaftId, members: BTreeSet<Address>) -> Result<()> {
    restart_as(|old| old.after_raft_log_loss(old_raft_id, members))
}

/// The identity in this instance's folder. Errors: `NotReady`, `Storage`.
pub fn identity() -> Result<Identity> {
    folder()?.identity()?.ok_or_else(|| Error::internal("a running instance has no identity file"))
}

/// Clears the identity's backup flag, once the cluster knows of the restore. Errors: `NotReady`, `Storage`.
pub fn clear_backup_flag() -> Result<()> {
    folder()?.set_identity(&Identity { is_backup: false, ..identity()? })
}

/// Marks the folder so that builds that cannot read this format refuse to open it.
///
/// Errors: `NotReady`, `Storage`.
pub fn persist_format(format: Format) -> Result<()> {
    let folder = folder()?;
    match folder.identity()? {
        Some(identity) if identity.version < format => folder.set_identity(&Identity { version: format, ..identity }),
        _ => Ok(()),
    }
}

/// Restarts the process under another identity.
fn restart_as(make: impl FnOnce(&Identity) -> Option<Identity>) -> Result<()> {
    let folder = folder()?;
    let old = identity()?;
    let new = make(&old).ok_or_else(|| Error::internal("cannot restart an instance that is not a member"))?;
    folder.set_identity(&new)?;
    failpoint::trigger("rejoin.identity_written");
    let error = process::restart();
    folder.set_identity(&old)?;
    Err(error)
}
