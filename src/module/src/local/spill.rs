//! The subfolder of the data folder that holds the temporary files of queries.

use model::{Code, Error, Result};
use sql::engine::SpillFolder;
use std::ffi::CString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const FOLDER_NAME: &str = "picodata.spill";

/// Describes the folder for the query engine, without accessing the disk; None if the limit disables spilling.
pub fn folder(data_folder: &Path, bytes_max: u64) -> Option<SpillFolder> {
    (bytes_max > 0).then(|| SpillFolder::new(data_folder.join(FOLDER_NAME), bytes_max, free_disk_bytes))
}

/// Deletes the files that an earlier process left. The data folder must be locked.
///
/// Errors: `Storage`.
pub fn clear(data_folder: &Path) -> Result<()> {
    let path = data_folder.join(FOLDER_NAME);
    match fs::remove_dir_all(&path) {
        Err(e) if e.kind() != ErrorKind::NotFound => {
            Err(Error::new(Code::Storage, format!("{} cannot be deleted: {e}", path.display())))
        }
        _ => Ok(()),
    }
}

/// Returns the space that an unprivileged user can still take on the file system of a path.
fn free_disk_bytes(path: &Path) -> io::Result<u64> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: the structure has only integers, for which zero is valid.
    let mut disk: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid for the duration of the call.
    if unsafe { libc::statvfs(path.as_ptr(), &mut disk) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}
