//! The temporary files of operators that spill and of unread results, and the limit on their total size.
//!
//! A file holds one sorted run as an Arrow IPC stream. It is open only while it is written or read, and is deleted when
//! its operator drops it, however the query ends. All I/O is done on worker threads. DataFusion's own files are not
//! used: a failed write leaves its bytes counted forever, and reading starts additional threads.

use crate::run::spill::memory::OperatorPool;
use bytes::Bytes;
use datafusion::arrow::ipc::root_as_message;
use datafusion::error::Result as DfResult;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::execution::{DiskManager, SpillFile, SpillWriter, TempFileFactory};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use model::{Code, Error, Result};
use sql_functions::errors::to_datafusion_error;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Handle;

/// The free disk space that spilling leaves, so that a query does not make writes to the WAL fail.
const DISK_RESERVE_BYTES: u64 = 256 << 20;
/// The number of runs that one merge reads at a time. Each takes a file descriptor.
const MERGED_RUNS_MAX: usize = 64;
const WRITE_BUFFER_BYTES: usize = 256 << 10;
/// An IPC message begins with a marker and the length of its header, four bytes each.
const PREFIX_BYTES: usize = 8;

/// The folder for the temporary files of all queries of an instance.
#[derive(Debug)]
pub struct SpillFolder {
    path: PathBuf,
    bytes_max: u64,
    free_disk_bytes: fn(&Path) -> io::Result<u64>,
    join_bytes_max: usize,
    bytes: AtomicU64,
    next_file: AtomicU64,
}

impl SpillFolder {
    /// The folder is created on first use, and must not contain files of an earlier process. `free_disk_bytes` returns
    /// the free space of the file system that has a path.
    pub fn new(path: PathBuf, bytes_max: u64, free_disk_bytes: fn(&Path) -> io::Result<u64>) -> Self {
        let (bytes, next_file) = Default::default();
        Self { path, bytes_max, free_disk_bytes, join_bytes_max: usize::MAX, bytes, next_file }
    }

    /// Makes joins spill above this size, whatever memory is free, so that small tables can test that.
    pub fn with_join_bytes_max(self, join_bytes_max: usize) -> Self {
        Self { join_bytes_max, ..self }
    }

    pub(super) fn join_bytes_max(&self) -> usize {
        self.join_bytes_max
    }

    /// Accounts for bytes that are about to be written.
    fn reserve(&self, bytes: u64) -> Result<()> {
        if (self.free_disk_bytes)(&self.path).map_err(file_error)? < DISK_RESERVE_BYTES + bytes {
            return Err(disk_full_error());
        }
        let within_limit = |total: u64| Some(total + bytes).filter(|total| *total <= self.bytes_max);
        self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, within_limit).map(drop).map_err(|_| {
            let message = format!("the temporary files of queries exceed their limit of {} bytes", self.bytes_max);
            Error::new(Code::LimitExceeded, message)
                .with_hint("sort, group or join fewer rows, or raise the instance's option sql_spill_max")
        })
    }
}

fn disk_full_error() -> Error {
    let reserve_mib = DISK_RESERVE_BYTES >> 20;
    Error::new(Code::LimitExceeded, "there is not enough disk space for the temporary files of the query")
        .with_hint(format!("free some space in data_dir, where queries leave {reserve_mib} MiB unused"))
}

fn file_error(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => disk_full_error(),
        _ => Error::new(Code::Storage, format!("cannot use a temporary file in data_dir: {error}")),
    }
}

fn in_datafusion<T>(result: io::Result<T>) -> DfResult<T> {
    result.map_err(|error| to_datafusion_error(file_error(error)))
}

/// Creates the disk manager of one operator.
pub fn disk_manager(folder: Arc<SpillFolder>, pool: Arc<OperatorPool>) -> DfResult<DiskManager> {
    let builder = DiskManager::builder().with_temp_file_factory(Arc::new(RunFactory { folder, pool }));
    builder.with_max_spill_merge_fan_in(MERGED_RUNS_MAX).build()
}

struct RunFactory {
    folder: Arc<SpillFolder>,
    pool: Arc<OperatorPool>,
}

impl TempFileFactory for RunFactory {
    fn create_temp_file(&self, _: &str) -> DfResult<Arc<dyn SpillFile>> {
        let file = in_datafusion(TemporaryFile::new(self.folder.clone()))?;
        Ok(Arc::new(Run { file: Arc::new(file), pool: self.pool.clone() }))
    }
}

/// A file that is deleted when dropped.
#[derive(Debug)]
struct TemporaryFile {
    folder: Arc<SpillFolder>,
    path: PathBuf,
    bytes: AtomicU64,
    workers: Handle,
}

impl TemporaryFile {
    /// Chooses a name, without creating the file.
    fn new(folder: Arc<SpillFolder>) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&folder.path)?;
        let path = folder.path.join(format!("{}.run", folder.next_file.fetch_add(1, Ordering::Relaxed)));
        Ok(Self { folder, path, bytes: AtomicU64::new(0), workers: Handle::current() })
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let (folder, path, bytes) = (self.folder.clone(), std::mem::take(&mut self.path), *self.bytes.get_mut());
        let delete = move || {
            // A file that cannot be deleted stays counted, until the next start removes it.
            if fs::remove_file(path).err().is_none_or(|error| error.kind() == ErrorKind::NotFound) {
                folder.bytes.fetch_sub(bytes, Ordering::Relaxed);
            }
        };
        // Always delete on a worker thread, to keep I/O off the tx thread, which may drop a cancelled fragment.
        match Handle::try_current() {
            Ok(_) => delete(),
            Err(_) => drop(self.workers.spawn(async { delete() })),
        }
    }
}

/// Encoded rows that wait for their reader: of a result, a shuffle or a join.
#[derive(Debug)]
pub struct ResultFile(TemporaryFile);

impl ResultFile {
    pub(crate) fn create(folder: Arc<SpillFolder>) -> Result<Self> {
        TemporaryFile::new(folder).map(Self).map_err(file_error)
    }

    /// Writes bytes at the end, and returns their place.
    ///
    /// Errors: `LimitExceeded` when the folder or the disk is full; `Storage`.
    pub fn append(&self, bytes: &[u8]) -> Result<Range<u64>> {
        let length = bytes.len() as u64;
        self.0.folder.reserve(length)?;
        let start = self.0.bytes.fetch_add(length, Ordering::Relaxed);
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&self.0.path);
        file.and_then(|file| file.write_all_at(bytes, start)).map_err(file_error)?;
        Ok(start..start + length)
    }

    /// Reads the bytes at a place that `append` returned.
    ///
    /// Errors: `Storage` if the file cannot be read.
    pub fn read(&self, range: Range<u64>) -> Result<Vec<u8>> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        File::open(&self.0.path).and_then(|file| file.read_exact_at(&mut bytes, range.start)).map_err(file_error)?;
        Ok(bytes)
    }
}

/// A sorted run of an operator.
#[derive(Clone)]
struct Run {
    file: Arc<TemporaryFile>,
    pool: Arc<OperatorPool>,
}

impl SpillFile for Run {
    fn size(&self) -> Option<u64> {
        Some(self.file.bytes.load(Ordering::Relaxed))
    }

    fn open_writer(&self) -> DfResult<Box<dyn SpillWriter>> {
        let output = in_datafusion(OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.file.path))?;
        Ok(Box::new(RunWriter { output, buffer: Vec::new(), run: self.clone() }))
    }

    fn read_stream(&self) -> DfResult<BoxStream<'static, DfResult<Bytes>>> {
        let (input, pool) = (in_datafusion(File::open(&self.file.path))?, self.pool.clone());
        pool.on_run_opened();
        let mut is_over = false;
        let next = move || {
            let message = (!is_over).then(|| read_message(&input, &pool))?;
            is_over = !message.as_ref().is_ok_and(|message| message.len() > PREFIX_BYTES);
            Some(message)
        };
        Ok(stream::iter(std::iter::from_fn(next)).boxed())
    }
}

/// A buffered writer of a sorted run. Unlike `BufWriter`, it does not write when dropped.
struct RunWriter {
    output: File,
    buffer: Vec<u8>,
    run: Run,
}

impl RunWriter {
    fn write_buffer(&mut self) -> Result<()> {
        let bytes = self.buffer.len() as u64;
        self.run.file.folder.reserve(bytes)?;
        self.run.file.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.output.write_all(&self.buffer).map_err(file_error)?;
        self.buffer.clear();
        Ok(())
    }
}

impl Write for RunWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == WRITE_BUFFER_BYTES {
            self.flush()?;
        }
        let taken = bytes.len().min(WRITE_BUFFER_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_buffer().map_err(io::Error::other)
    }
}

impl SpillWriter for RunWriter {
    fn finish(&mut self) -> DfResult<()> {
        self.write_buffer().map_err(to_datafusion_error)?;
        self.run.pool.on_run_written();
        Ok(())
    }
}

/// An IPC message with the reservation of its memory. The decoded batch refers to these bytes and keeps both alive.
struct Message {
    bytes: Vec<u8>,
    _reservation: MemoryReservation,
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads one whole IPC message. The last one of a stream has only the prefix.
fn read_message(mut input: &File, pool: &OperatorPool) -> DfResult<Bytes> {
    let mut read_more = |bytes: &mut Vec<u8>, count: usize| {
        let start = bytes.len();
        bytes.reserve_exact(count);
        bytes.resize(start + count, 0);
        in_datafusion(input.read_exact(&mut bytes[start..]))
    };
    let mut bytes = Vec::new();
    read_more(&mut bytes, PREFIX_BYTES)?;
    let header_bytes = u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]) as usize;
    if header_bytes == 0 {
        return Ok(bytes.into());
    }
    read_more(&mut bytes, header_bytes)?;
    let header = root_as_message(&bytes[PREFIX_BYTES..]).ok();
    let body_bytes = header.and_then(|header| usize::try_from(header.bodyLength()).ok());
    let body_bytes = in_datafusion(body_bytes.ok_or_else(|| ErrorKind::InvalidData.into()))?;
    let reservation = pool.reserve_for_reading(body_bytes)?;
    read_more(&mut bytes, body_bytes)?;
    Ok(Bytes::from_owner(Message { bytes, _reservation: reservation }))
}
