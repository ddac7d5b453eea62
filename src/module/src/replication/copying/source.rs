//! The master's side of copying its storage to a joining instance: assigns the instance a replica id, makes Tarantool
//! write a snapshot, and serves its files.

use super::{COPY_BEGIN_RPC, PART_BYTES};
use crate::bridge;
use crate::host::lua::internal;
use crate::host::{Call, Deadline, FiberMutex, failpoint, fiber, space};
use crate::local::{headroom, restart};
use crate::node::{self, Node};
use crate::replication::history::{CLUSTER_SPACE, replica_ids};
use boot::storage_files::check_name;
use catalog::{Instance, InstanceState};
use model::msgpack::{Reader, write_array_len, write_bin, write_str, write_uint};
use model::{Code, Engine, Error, Result};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The timeout of these handlers. A copy that takes longer is still finished, and is reused when the joining instance
/// retries.
const HANDLER_TIMEOUT_MS: u64 = 30_000;
/// How long the files of vinyl tables are kept after a joining instance last read one.
const KEPT_MS: u64 = 60_000;
/// How many times one copy of the storage is served to the same joining instance. If it asks again, it could not open
/// the copy, and gets a new one.
const REUSES_MAX: u32 = 3;
/// Tarantool numbers the members of a replicaset from 1 to this.
const REPLICA_ID_MAX: u32 = 31;

/// Copies for joining instances, created one at a time.
pub(super) struct JoinSnapshots {
    pub(super) work: Rc<FiberMutex>,
    latest: RefCell<Option<FinishedCopy>>,
    /// Until when Tarantool keeps the files of vinyl tables; None when there are none.
    kept_until: Cell<Option<Deadline>>,
}

/// A finished copy, and the UUIDs of the members registered in it.
struct FinishedCopy {
    /// The files of the copy, the snapshot first.
    files: Rc<[CopyFile]>,
    members: BTreeSet<String>,
    /// The number of times that this copy of the storage files was served to each joining instance.
    times_served: BTreeMap<String, u32>,
}

/// A file, by its name in the data folder.
struct CopyFile {
    name: String,
    size: u64,
}

tx_local! {
    static COPIES: OnceCell<&'static JoinSnapshots> = const { OnceCell::new() };
}

pub(super) fn join_snapshots() -> Result<&'static JoinSnapshots> {
    COPIES.with(|cell| match cell.get() {
        Some(copies) => Ok(*copies),
        None => {
            let work = FiberMutex::new("another copy")?;
            let copies = JoinSnapshots { work, latest: RefCell::default(), kept_until: Cell::default() };
            Ok(*cell.get_or_init(|| Box::leak(Box::new(copies))))
        }
    })
}

impl JoinSnapshots {
    /// Returns the latest copy if it can be reused for an instance that retries, or that waited while it was made for
    /// another. A member that was online before has acknowledged later rows, and needs a new copy. If the snapshot was
    /// deleted, so was the WAL after it.
    fn reusable_for(&self, joining: &Instance) -> Result<Option<Rc<[CopyFile]>>> {
        let folder = restart::data_folder()?;
        let latest = self.latest.borrow();
        let is_there =
            |made: &&FinishedCopy| made.files.first().is_some_and(|snapshot| folder.join(&snapshot.name).exists());
        let is_worth_it =
            |made: &&FinishedCopy| made.times_served.get(&joining.uuid).is_none_or(|times| *times < REUSES_MAX);
        let made = latest.as_ref().filter(|made| made.members.contains(&joining.uuid)).filter(is_there);
        let made = made.filter(is_worth_it);
        let is_asking_again = joining.state == InstanceState::Joining;
        Ok(made.filter(|_| is_asking_again).map(|made| Rc::clone(&made.files)))
    }

    /// Whether a joining instance may still read files of vinyl tables.
    pub(super) fn is_being_read(&self) -> bool {
        self.kept_until.get().is_some()
    }

    /// Extends the time for which the files are kept, because a joining instance is reading them.
    fn extend_retention(&self) {
        if self.kept_until.get().is_some() {
            self.kept_until.set(Some(Deadline::after_ms(KEPT_MS)));
        }
    }

    fn count_served(&self, joining: &Instance) {
        if let Some(made) = &mut *self.latest.borrow_mut() {
            *made.times_served.entry(joining.uuid.clone()).or_default() += 1;
        }
    }

    /// Lets Tarantool delete the files of vinyl tables once no joining instance reads them.
    fn release_when_unread(&self) {
        while let Some(until) = self.kept_until.get()
            && !fiber::is_cancelled()
        {
            fiber::sleep(until.left_s());
            let released = self.work.run(Deadline::NEVER, || {
                // Keep the files if the deadline was extended meanwhile, by a joining instance's read or by a new copy.
                if self.kept_until.get().is_some_and(|until| !until.has_passed()) {
                    return Ok(());
                }
                self.kept_until.set(None);
                self.latest.take();
                internal::SNAPSHOT_COPY_SCRIPT.call_msgpack("release_copy", &[0x90]).map(drop)
            });
            if let Err(error) = released {
                log::warn!("copying: cannot release the files kept for joining instances: {error}");
            }
        }
    }
}

pub fn serve_begin_snapshot_copy(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    let joining = joining_member(node, reader.str()?)?;
    let takes_vinyl = count > 1 && reader.bool()?;
    let copies = join_snapshots()?;
    let made = || copies.reusable_for(&joining);
    let files = match made()? {
        Some(files) => files,
        None => copies.work.run(Deadline::after_ms(HANDLER_TIMEOUT_MS), || match made()? {
            Some(files) => Ok(files),
            None => create_copy(node),
        })?,
    };
    copies.extend_retention();
    copies.count_served(&joining);
    let Some((snapshot, others)) = files.split_first() else { return Err(Error::internal("no files to copy")) };
    if !takes_vinyl && has_vinyl(node) {
        let message = format!("instance \"{}\" runs an older version, which cannot copy vinyl tables", joining.name);
        return Err(Error::new(Code::Unsupported, message).with_hint("start it with the version of its master"));
    }
    let mut reply = Vec::new();
    let write = |reply: &mut Vec<u8>, file: &CopyFile| {
        write_str(reply, &file.name);
        write_uint(reply, file.size);
    };
    write_array_len(&mut reply, 5);
    write(&mut reply, snapshot);
    write_array_len(&mut reply, others.len());
    for file in others {
        write_array_len(&mut reply, 2);
        write(&mut reply, file);
    }
    write_uint(&mut reply, node.config.memtx_memory_bytes);
    write_uint(&mut reply, headroom::added_bytes() as u64);
    call.reply(&reply)
}

pub fn serve_read_file_part(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let name = reader.str()?;
    check_name(name)?;
    let path = restart::data_folder()?.join(name);
    let offset = reader.uint()?;
    join_snapshots()?.extend_retention();
    // Read on a worker thread: the disk may be slow.
    let part = bridge::run(Deadline::after_ms(HANDLER_TIMEOUT_MS), async move { read(&path, offset) })?;
    let mut reply = Vec::with_capacity(part.len() + 5);
    write_bin(&mut reply, &part);
    failpoint::trigger("copy.part");
    call.reply(&reply)
}

fn has_vinyl(node: &Node) -> bool {
    node.state().all_tables().any(|table| table.engine == Engine::Vinyl)
}

/// Returns the joining instance's record. Errors: `NoMaster` when this is not the master of its replicaset.
fn joining_member(node: &Node, uuid: &str) -> Result<Instance> {
    let state = node.state();
    let record = state.topology.instance(&node.me.name)?;
    let member = state.topology.members(&record.replicaset).find(|member| member.uuid == uuid);
    member.filter(|_| !space::is_read_only()).cloned().ok_or_else(|| {
        let message =
            format!("instance \"{}\" cannot serve {COPY_BEGIN_RPC}: it is not the master of {uuid}", node.me.name);
        Error::new(Code::NoMaster, message)
    })
}

fn create_copy(node: &'static Node) -> Result<Rc<[CopyFile]>> {
    let copies = join_snapshots()?;
    let members = register(node)?;
    failpoint::trigger("copy.registered");
    let write = || internal::SNAPSHOT_COPY_SCRIPT.call_msgpack("copy", &[0x90]);
    // Exclude schema changes: the files of a vinyl table that is being altered would not match the snapshot.
    let answer = match has_vinyl(node) {
        true => node.schema_work.run(Deadline::after_ms(HANDLER_TIMEOUT_MS), write)?,
        false => write()?,
    };
    let mut reader = Reader::new(&answer);
    reader.array_len()?;
    let (is_kept, count) = (reader.bool()?, reader.array_len()?);
    if is_kept && copies.kept_until.replace(Some(Deadline::after_ms(KEPT_MS))).is_none() {
        fiber::spawn("pico_copies", move || copies.release_when_unread())?;
    }
    let paths: Vec<PathBuf> = (0..count).map(|_| reader.str().map(PathBuf::from)).collect::<Result<_>>()?;
    let folder = restart::data_folder()?;
    // Read the sizes on a worker thread: there may be thousands of files.
    let measured = async move { paths.iter().map(|path| CopyFile::new(&folder, path)).collect::<Result<Vec<_>>>() };
    let files: Rc<[CopyFile]> = bridge::run(Deadline::after_ms(HANDLER_TIMEOUT_MS), measured)?.into();
    failpoint::trigger("copy.made");
    let names = files.first().map_or("", |snapshot| &snapshot.name);
    log::info!("copying: created the snapshot {names} for joining instances, with {} other files", files.len() - 1);
    *copies.latest.borrow_mut() =
        Some(FinishedCopy { files: Rc::clone(&files), members, times_served: BTreeMap::new() });
    Ok(files)
}

impl CopyFile {
    fn new(folder: &Path, path: &Path) -> Result<Self> {
        let name = path.strip_prefix(folder).ok().and_then(Path::to_str);
        let name = name.ok_or_else(|| Error::internal(format!("{} is not in the data folder", path.display())))?;
        check_name(name)?;
        Ok(Self { name: name.to_owned(), size: path.metadata().map_err(|error| read_error(path, &error))?.len() })
    }
}

/// Assigns a replica id to each member that has none, and returns the UUIDs of all that have one. A member needs an id
/// to follow this instance, and the id must be in its initial snapshot.
fn register(node: &Node) -> Result<BTreeSet<String>> {
    let state = node.state();
    let replicaset = &state.topology.instance(&node.me.name)?.replicaset;
    let known = replica_ids()?;
    let mut free = (1..=REPLICA_ID_MAX).filter(|number| known.iter().all(|(other, _)| other != number));
    let mut uuids: BTreeSet<String> = known.iter().map(|(_, uuid)| uuid.clone()).collect();
    for member in state.topology.members(replicaset) {
        if uuids.contains(&member.uuid) {
            continue;
        }
        let number = free.next().ok_or_else(|| {
            Error::new(Code::LimitExceeded, format!("a replicaset has {REPLICA_ID_MAX} members at most"))
                .with_hint("expel a member, or let the new instance join another tier")
        })?;
        let mut row = Vec::new();
        write_array_len(&mut row, 2);
        write_uint(&mut row, number.into());
        write_str(&mut row, &member.uuid);
        CLUSTER_SPACE.insert(&row)?;
        uuids.insert(member.uuid.clone());
    }
    Ok(uuids)
}

/// Reads a part of a file; the last part may be shorter.
fn read(path: &Path, offset: u64) -> Result<Vec<u8>> {
    let mut part = vec![0; PART_BYTES];
    let mut filled = 0;
    let file = File::open(path).map_err(|error| read_error(path, &error))?;
    while filled < part.len() {
        match file.read_at(&mut part[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(read_error(path, &error)),
        }
    }
    part.truncate(filled);
    Ok(part)
}

fn read_error(path: &Path, error: &std::io::Error) -> Error {
    Error::new(Code::Storage, format!("the file {} cannot be read: {error}", path.display()))
}
