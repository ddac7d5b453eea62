//! `picodata.backup(folder)`: copies this instance's data to another folder while it keeps serving.
//!
//! Tarantool writes a snapshot and keeps its files while they are copied. The identity file is written last, and the
//! folder gets its final name only after everything is synced, so an instance can never start from a partial copy.

use super::source::join_snapshots;
use crate::bridge;
use crate::host::lua::internal;
use crate::host::{Call, Deadline};
use crate::local::restart;
use crate::node::{self, Node};
use boot::{Identity, identity};
use catalog::{Setting, State};
use model::msgpack::{Reader, write_map_len, write_str, write_uint};
use model::{Code, Error, Result, Value};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// How long to wait for a copy that is being made for a joining instance.
const LOCK_TIMEOUT_MS: u64 = 60_000;

/// Returns the folder and its size in bytes.
pub fn serve_backup(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let target = target(call.args())?;
    check_no_moves(&node.state())?;
    let copies = join_snapshots()?;
    let bytes = copies.work.run(Deadline::after_ms(LOCK_TIMEOUT_MS), || {
        if copies.is_being_read() {
            let error = Error::new(Code::Conflict, "a new member is copying the files of this instance");
            return Err(error.with_hint("try again when it is in sync"));
        }
        let copied = take_snapshot(node).and_then(|files| copy_all(files, &target));
        internal::SNAPSHOT_COPY_SCRIPT.call_msgpack("release_copy", &[0x90])?;
        copied
    })?;
    let folder = target.display().to_string();
    log::info!("backup: {bytes} bytes in {folder}");
    let mut reply = Vec::with_capacity(folder.len() + 32);
    write_map_len(&mut reply, 2);
    write_str(&mut reply, "folder");
    write_str(&mut reply, &folder);
    write_str(&mut reply, "bytes");
    write_uint(&mut reply, bytes);
    call.reply(&reply)
}

/// Parses the only argument: an absolute path that does not exist yet.
fn target(args: &[u8]) -> Result<PathBuf> {
    let usage = || {
        Error::new(Code::Argument, "picodata.backup takes a folder with an absolute path")
            .with_hint("the folder is created on the machine of the instance")
    };
    let mut reader = Reader::new(args);
    if reader.array_len()? != 1 {
        return Err(usage());
    }
    // Without a trailing `/` or `/.`: a suffix is added to the name later.
    let path: PathBuf = Path::new(reader.str().map_err(|_| usage())?).components().collect();
    if !path.is_absolute() || path.file_name().is_none() {
        return Err(usage());
    }
    // Never overwrite anything, not even a dangling symlink.
    match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(path),
        Err(error) => Err(io_error("looking for", &path, &error)),
        Ok(_) => {
            let error = Error::new(Code::AlreadyExists, format!("{} already exists", path.display()));
            Err(error.with_hint("name a folder that does not exist yet"))
        }
    }
}

/// Checks that no bucket can move. Instances are backed up one at a time, so a moving bucket could end up in two
/// backups or in none.
fn check_no_moves(state: &State) -> Result<()> {
    if let Some(relocation) = &state.placement.relocation {
        let error = Error::new(Code::Conflict, format!("{} is still under way", relocation.statement));
        return Err(
            error.with_hint("let it end with `picodata balance on`, or end it with ALTER TABLE ... CANCEL MOVE")
        );
    }
    let balances = state.settings.get(Setting::Balance) == Value::Boolean(true);
    if state.topology.replicasets.len() < 2 || !balances && state.placement.moves.is_empty() {
        return Ok(());
    }
    Err(Error::new(Code::Conflict, "cannot back up while buckets could move between replicasets").with_hint(
        "run `picodata set balance off`, wait until `picodata status` shows no moves, and set it back afterwards",
    ))
}

/// Makes Tarantool write a snapshot and keep its files. Returns their paths.
fn take_snapshot(node: &Node) -> Result<Vec<PathBuf>> {
    // Exclude schema changes: the files of a vinyl table that is being altered would not match the snapshot.
    let answer = node
        .schema_work
        .run(Deadline::after_ms(LOCK_TIMEOUT_MS), || internal::SNAPSHOT_COPY_SCRIPT.call_msgpack("backup", &[0x90]))?;
    let mut reader = Reader::new(&answer);
    (0..reader.array_len()?).map(|_| reader.str().map(PathBuf::from)).collect()
}

fn copy_all(mut files: Vec<PathBuf>, target: &Path) -> Result<u64> {
    let (from, to) = (restart::data_folder()?, target.to_owned());
    let optional = [crate::local::tls::REQUIRED_FILE, crate::local::headroom::FILE_NAME];
    files.extend(optional.iter().map(|name| from.join(name)).filter(|file| file.exists()));
    let identity = Identity { is_backup: true, ..restart::identity()? }.to_bytes()?;
    // Copying may take minutes, so it must not use a thread that queries need.
    let copy = move || copy_files(&from, &files, &identity, &to).map_err(|error| io_error("writing", &to, &error));
    bridge::run(Deadline::NEVER, async move {
        let copied = bridge::threads::handle()?.spawn_blocking(copy).await;
        copied.map_err(|error| Error::internal(format!("the copying of files was aborted: {error}")))?
    })
}

fn copy_files(from: &Path, files: &[PathBuf], identity: &[u8], target: &Path) -> io::Result<u64> {
    let mut unfinished = target.as_os_str().to_owned();
    unfinished.push(".inprogress");
    let unfinished = PathBuf::from(unfinished);
    // Remove the remains of an interrupted attempt.
    match fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // The folder contains rows and password hashes.
    DirBuilder::new().mode(0o700).recursive(true).create(&unfinished)?;
    let copied = copy_into(from, files, identity, &unfinished).and_then(|bytes| {
        fs::rename(&unfinished, target)?;
        target.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())?;
        Ok(bytes)
    });
    if copied.is_err() {
        // Free the disk space, which may be what ran out. Report the first error.
        let _ = fs::remove_dir_all(&unfinished);
    }
    copied
}

fn copy_into(from: &Path, files: &[PathBuf], identity: &[u8], folder: &Path) -> io::Result<u64> {
    let mut bytes = identity.len() as u64;
    for file in files {
        let name = file.strip_prefix(from).map_err(io::Error::other)?;
        let copy = folder.join(name);
        if let Some(parent) = copy.parent() {
            fs::create_dir_all(parent)?;
        }
        bytes += fs::copy(file, &copy)?;
        File::open(&copy)?.sync_all()?;
    }
    let path = folder.join(identity::FILE_NAME);
    fs::write(&path, identity)?;
    File::open(path)?.sync_all()?;
    File::open(folder)?.sync_all()?;
    Ok(bytes)
}

fn io_error(what: &str, path: &Path, error: &io::Error) -> Error {
    Error::new(Code::Storage, format!("{what} {}: {error}", path.display()))
}
