//! An instance's data folder: its lock, the identity and other small files, and Tarantool's storage files.

use super::format;
use boot::identity::{FILE_NAME, Identity};
use boot::{LastFollowedMaster, followed};
use model::{Code, Error, Result};
use std::ffi::{CString, c_int};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

const LOCK_NAME: &str = "picodata.lock";
const LOG_EXTENSION: &str = "xlog";
/// The extensions of the files of vinyl tables, which are in the folders `<space>/<index>`.
const VINYL_EXTENSIONS: [&str; 3] = ["run", "index", "inprogress"];

/// A data folder that this process has locked, or only inspects.
pub struct DataFolder {
    path: PathBuf,
    _lock: Option<File>,
}

/// A storage file that is being copied from another instance, under a temporary name.
pub struct IncomingFile<'a> {
    folder: &'a DataFolder,
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl IncomingFile<'_> {
    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(|e| self.folder.failed("writing a copy", &e))
    }

    /// Syncs the complete file and durably renames it to its final name.
    pub fn commit(self) -> Result<()> {
        let keep = || {
            self.file.sync_all()?;
            fs::rename(&self.temporary, &self.path)?;
            let folders = self.path.ancestors().skip(1).take_while(|folder| folder.starts_with(&self.folder.path));
            folders.into_iter().try_for_each(|folder| File::open(folder)?.sync_all())
        };
        keep().map_err(|e| self.folder.failed("saving a copy", &e))
    }
}

impl DataFolder {
    /// Creates the folder if it is missing, and locks it.
    ///
    /// Errors: `Config` when it cannot be created or another process is using it.
    pub fn open(path: &str) -> Result<Self> {
        let failed = |what: &str, e: std::io::Error| unusable_error(path, what, &e);
        make_private(Path::new(path)).map_err(|e| failed("cannot be created", e))?;
        let path = fs::canonicalize(path).map_err(|e| failed("cannot be found", e))?;
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(path.join(LOCK_NAME));
        let lock = lock.map_err(|e| failed("cannot be written", e))?;
        // SAFETY: the descriptor is open for as long as `lock` lives.
        if unsafe { libc::flock(lock.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) } != 0 {
            let message = format!("data_dir {}: another process is using this folder", path.display());
            return Err(
                Error::new(Code::Config, message).with_hint("stop it, or give this instance a data_dir of its own")
            );
        }
        Ok(Self { path, _lock: Some(lock) })
    }

    /// Checks that `open` could create or write the folder, and changes nothing. Returns the folder, unlocked and only
    /// for reading, if it exists.
    ///
    /// Errors: `Config`.
    pub fn inspect(path: &str) -> Result<Option<Self>> {
        let absolute = std::path::absolute(path).map_err(|e| unusable_error(path, "cannot be found", &e))?;
        let existing = absolute.ancestors().find(|folder| folder.symlink_metadata().is_ok()).unwrap_or(&absolute);
        let exists = existing == absolute;
        let what = if exists { "cannot be written" } else { "cannot be created" };
        check_writable_folder(existing).map_err(|e| unusable_error(path, what, &e))?;
        Ok(exists.then_some(Self { path: absolute, _lock: None }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Logs a warning if all users of this machine can read the folder. The mode is not changed, because it may be
    /// intentional.
    pub fn warn_if_world_readable(&self) {
        const OTHERS: u32 = 0o007;
        if fs::metadata(&self.path).is_ok_and(|folder| folder.permissions().mode() & OTHERS != 0) {
            let path = self.path.display();
            log::warn!("every user of this machine can read the data in {path}: chmod 700 {path}");
        }
    }

    /// Reads the identity file; None if no instance has used this folder.
    pub fn identity(&self) -> Result<Option<Identity>> {
        match fs::read(self.path.join(FILE_NAME)) {
            Ok(bytes) => Identity::from_bytes(&bytes, format::newest_readable()).map(Some),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(self.failed("reading the identity", &e)),
        }
    }

    /// Replaces the identity file atomically and durably.
    pub fn set_identity(&self, identity: &Identity) -> Result<()> {
        let bytes = identity.to_bytes()?;
        let temporary = self.path.join(format!("{FILE_NAME}.new"));
        let write = || -> std::io::Result<()> {
            let mut file = File::create(&temporary)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(&temporary, self.path.join(FILE_NAME))?;
            self.sync()
        };
        write().map_err(|e| self.failed("writing the identity", &e))
    }

    /// Reads the file that records the last master followed; None if it is missing or unreadable.
    pub fn last_followed_master(&self) -> Option<LastFollowedMaster> {
        fs::read(self.path.join(followed::FILE_NAME)).ok().and_then(|bytes| LastFollowedMaster::from_bytes(&bytes))
    }

    /// Returns the newest WAL file, if any. Their names are increasing numbers.
    pub fn last_wal(&self) -> Result<Option<PathBuf>> {
        let is_log = |path: &PathBuf| path.extension().is_some_and(|ext| ext == LOG_EXTENSION);
        Ok(self.storage_files()?.into_iter().filter(is_log).max())
    }

    /// Whether the folder has a complete snapshot or WAL file.
    pub fn has_storage(&self) -> Result<bool> {
        let is_whole = |path: &PathBuf| path.extension().is_some_and(|ext| ext == "snap" || ext == LOG_EXTENSION);
        Ok(self.storage_files()?.iter().any(is_whole))
    }

    /// Creates a storage file under a temporary name. It takes effect on `IncomingFile::commit`.
    pub fn create_incoming(&self, name: &str) -> Result<IncomingFile<'_>> {
        let (path, temporary) = (self.path.join(name), self.path.join(format!("{name}.inprogress")));
        let make = || {
            fs::create_dir_all(path.parent().unwrap_or(&self.path))?;
            File::create(&temporary)
        };
        let file = make().map_err(|e| self.failed("creating a file", &e))?;
        Ok(IncomingFile { folder: self, file, temporary, path })
    }

    /// Deletes Tarantool's storage files, after an interrupted attempt or before rejoining.
    pub fn clear_storage(&self) -> Result<()> {
        for file in self.storage_files()? {
            fs::remove_file(&file).map_err(|e| self.failed("clearing", &e))?;
        }
        self.clear_vinyl().map_err(|e| self.failed("clearing", &e))?;
        delete_followed_master(&self.path)
    }

    /// Deletes vinyl's files: a new storage restarts their numbering and fails on an existing name.
    fn clear_vinyl(&self) -> std::io::Result<()> {
        for space in numbered_folders(&self.path)? {
            for index in numbered_folders(&space)? {
                for file in fs::read_dir(&index)? {
                    let file = file?.path();
                    if file.extension().is_some_and(|ext| VINYL_EXTENSIONS.iter().any(|known| ext == *known)) {
                        fs::remove_file(&file)?;
                    }
                }
                remove_if_empty(&index)?;
            }
            remove_if_empty(&space)?;
        }
        Ok(())
    }

    fn storage_files(&self) -> Result<Vec<PathBuf>> {
        let entries = fs::read_dir(&self.path).map_err(|e| self.failed("listing", &e))?;
        let mut files = Vec::new();
        for entry in entries {
            let path = entry.map_err(|e| self.failed("listing", &e))?.path();
            if path
                .extension()
                .is_some_and(|ext| ["snap", LOG_EXTENSION, "inprogress", "vylog"].iter().any(|known| ext == *known))
            {
                files.push(path);
            }
        }
        Ok(files)
    }

    /// Syncs the WAL files to disk, regardless of `wal_mode`.
    pub fn sync_wal(&self) -> Result<()> {
        for file in self.storage_files()? {
            if file.extension().is_some_and(|ext| ext == LOG_EXTENSION) {
                File::open(&file).and_then(|log| log.sync_all()).map_err(|e| self.failed("syncing a log", &e))?;
            }
        }
        Ok(())
    }

    fn sync(&self) -> std::io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    fn failed(&self, what: &str, e: &std::io::Error) -> Error {
        Error::new(Code::Storage, format!("data_dir {}: {what}: {e}", self.path.display()))
    }
}

fn unusable_error(path: &str, what: &str, e: &std::io::Error) -> Error {
    Error::new(Code::Config, format!("data_dir {path}: {what}: {e}"))
        .with_hint("data_dir takes a folder that this process may create or write to")
}

/// Checks that this process could create a file or append to it, without opening it.
pub fn check_writable_file(path: &Path) -> std::io::Result<()> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => Err(std::io::Error::from_raw_os_error(libc::EISDIR)),
        Ok(_) => check_access(path, libc::W_OK),
        Err(e) => path.parent().filter(|_| e.kind() == ErrorKind::NotFound).map_or(Err(e), check_writable_folder),
    }
}

fn check_writable_folder(path: &Path) -> std::io::Result<()> {
    match fs::metadata(path)?.is_dir() {
        true => check_access(path, libc::W_OK | libc::X_OK),
        false => Err(std::io::Error::from_raw_os_error(libc::ENOTDIR)),
    }
}

fn check_access(path: &Path, mode: c_int) -> std::io::Result<()> {
    let path = CString::new(path.as_os_str().as_encoded_bytes())?;
    // SAFETY: the string is NUL-terminated and outlives the call.
    if unsafe { libc::access(path.as_ptr(), mode) } == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

/// Returns the subfolders whose names are numbers.
fn numbered_folders(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut folders = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let is_numbered = entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit);
        if is_numbered && entry.file_type()?.is_dir() {
            folders.push(entry.path());
        }
    }
    Ok(folders)
}

fn remove_if_empty(folder: &Path) -> std::io::Result<()> {
    match fs::remove_dir(folder) {
        Err(e) if e.kind() != ErrorKind::DirectoryNotEmpty => Err(e),
        _ => Ok(()),
    }
}

/// Creates a missing folder, accessible only to its owner: it will hold rows and password hashes.
fn make_private(path: &Path) -> std::io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(_) if path.is_dir() => Ok(()),
        made => made,
    }
}

/// Atomically replaces the file that records which master this instance follows.
pub fn save_followed_master(path: &Path, followed: &LastFollowedMaster) -> Result<()> {
    save_small_file(path, followed::FILE_NAME, &followed.to_bytes()?)
}

/// Atomically replaces a small file in a data folder, without syncing it.
pub fn save_small_file(path: &Path, name: &str, bytes: &[u8]) -> Result<()> {
    let (name, temporary) = (path.join(name), path.join(format!("{name}.new")));
    let kept = fs::write(&temporary, bytes).and_then(|()| fs::rename(&temporary, &name));
    kept.map_err(|e| Error::new(Code::Storage, format!("{} cannot be written: {e}", name.display())))
}

/// Deletes the file that records which master this instance follows, if it exists.
pub fn delete_followed_master(path: &Path) -> Result<()> {
    delete_small_file(path, followed::FILE_NAME)
}

/// Deletes a file in a data folder, if it exists.
pub fn delete_small_file(path: &Path, name: &str) -> Result<()> {
    let name = path.join(name);
    match fs::remove_file(&name) {
        Err(e) if e.kind() != ErrorKind::NotFound => {
            Err(Error::new(Code::Storage, format!("{} cannot be deleted: {e}", name.display())))
        }
        _ => Ok(()),
    }
}
