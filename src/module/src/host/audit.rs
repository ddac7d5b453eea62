//! The audit file: JSON lines that record who did what. A dedicated thread writes them, so requests never wait for it.
//! Lines that do not fit in the queue or cannot be written are dropped, and the next line reports their number.

use super::lua::internal;
use super::{Session, fiber, session};
use model::msgpack::Reader;
use model::temporal::format_timestamp;
use model::{Code, Error, Result};
use serde::Serialize;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fs::{File, Metadata, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{Builder, park_timeout};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Limits on the queue of unwritten lines.
const LINES_MAX: usize = 10_000;
const WAITING_BYTES_MAX: usize = 64 << 20;
/// The size of the client cache, which saves a call into Lua for each line.
const CONNECTED_MAX: usize = 10_000;
/// The target size of one write.
const WRITE_BYTES: usize = 256 << 10;
/// Lines accumulate for this long after a write: waking the thread for each line costs more than formatting it.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// How long shutdown waits for the remaining lines to be written.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

struct Audit {
    lines: SyncSender<Line>,
    /// Disconnects when the writer thread exits.
    writer: Receiver<()>,
    /// The number of lines dropped since the last queued one.
    lost: u64,
}

static WAITING_BYTES: AtomicUsize = AtomicUsize::new(0);

tx_local! {
    /// Cached clients, by session and user.
    static CONNECTED: RefCell<HashMap<(u64, u32), Client>> = RefCell::default();
    static AUDIT: RefCell<Option<Audit>> = const { RefCell::new(None) };
    /// The client on whose behalf each fiber works, by fiber id.
    static FOR_CLIENTS: RefCell<BTreeMap<usize, Client>> = const { RefCell::new(BTreeMap::new()) };
}

/// Opens the file, readable by its owner only, and starts the writer. A named pipe is opened once it has a reader.
///
/// Errors: `Config` when the file cannot be opened.
pub fn open(path: &Path, instance: &str) -> Result<()> {
    let is_pipe = path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo());
    let file = if is_pipe { None } else { Some(append_to(path).map_err(|error| open_error(path, &error))?) };
    let (lines, left) = sync_channel(LINES_MAX);
    let (path, instance) = (path.to_owned(), instance.to_owned());
    let (lives, writer) = sync_channel(0);
    let write = move || {
        let _lives: SyncSender<()> = lives;
        write_all(&path, file, &instance, &left);
    };
    Builder::new().name("pico_audit".into()).spawn(write).map_err(|error| Error::internal(error.to_string()))?;
    AUDIT.replace(Some(Audit { lines, writer, lost: 0 }));
    Ok(())
}

fn append_to(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// Whether the path still names the open file. After log rotation has renamed it, a new file is created.
fn is_still_at(file: &File, path: &Path) -> bool {
    let id = |metadata: Metadata| (metadata.dev(), metadata.ino());
    file.metadata().is_ok_and(|open| path.metadata().map(id).is_ok_and(|named| named == id(open)))
}

fn open_error(path: &Path, error: &std::io::Error) -> Error {
    let message = format!("picodata.start: the audit file {} cannot be opened: {error}", path.display());
    Error::new(Code::Config, message).with_hint("audit takes the name of a file or of a named pipe")
}

/// An event in the writer's queue.
struct Line {
    at: SystemTime,
    /// The audit event's fields as JSON, each preceded by a comma.
    fields: Vec<u8>,
    statement: Option<Statement>,
    /// The number of lines dropped before this one.
    lost: u64,
}

/// The SQL text of an audit event. The writer thread masks its passwords, since that takes too long for the tx thread.
pub struct Statement {
    pub text: String,
    pub mask_passwords: fn(&str) -> String,
}

impl Line {
    fn bytes(&self) -> usize {
        self.fields.capacity() + self.statement.as_ref().map_or(0, |statement| statement.text.len())
    }

    /// Appends the line as JSON, adding `lost` to its count of dropped lines.
    fn append_to(self, text: &mut Vec<u8>, instance: &str, lost: u64) {
        let since_epoch = self.at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let at = format_timestamp(i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX), true);
        [r#"{"time":""#, &at, "\""].iter().for_each(|part| text.extend_from_slice(part.as_bytes()));
        append_field(text, "instance", instance);
        WAITING_BYTES.fetch_sub(self.bytes(), Ordering::Relaxed);
        text.extend_from_slice(&self.fields);
        if let Some(statement) = &self.statement {
            append_field(text, "text", (statement.mask_passwords)(&statement.text));
        }
        if self.lost + lost > 0 {
            append_field(text, "lost", self.lost + lost);
        }
        text.extend_from_slice(b"}\n");
    }
}

fn append_field(text: &mut Vec<u8>, key: &'static str, value: impl Serialize) {
    [",\"", key, "\":"].iter().for_each(|part| text.extend_from_slice(part.as_bytes()));
    // Serializing strings and numbers into memory cannot fail.
    let _ = serde_json::to_writer(text, &value);
}

/// The writer thread: writes queued lines in batches until the sender is dropped.
fn write_all(path: &Path, mut file: Option<File>, instance: &str, lines: &Receiver<Line>) {
    let mut lost = 0;
    while let Ok(first) = lines.recv() {
        // Terminate a line that a failed write may have left incomplete.
        let mut text = if lost > 0 { vec![b'\n'] } else { Vec::new() };
        let mut count = lost + first.lost + 1;
        first.append_to(&mut text, instance, lost);
        while text.len() < WRITE_BYTES
            && let Ok(next) = lines.try_recv()
        {
            count += next.lost + 1;
            next.append_to(&mut text, instance, 0);
        }
        if !file.as_ref().is_some_and(|file| is_still_at(file, path)) {
            // If no new file can be created, the renamed one is better than none.
            file = append_to(path).ok().or(file);
        }
        match file.as_mut().map(|file| file.write_all(&text)) {
            Some(Ok(())) => lost = 0,
            // Reopen on the next write: a pipe may have lost its reader.
            _ => (file, lost) = (None, count),
        }
        if text.len() < WRITE_BYTES {
            park_timeout(BATCH_DELAY);
        }
    }
}

/// Records an event with additional fields.
pub fn record(event: &'static str, details: &[(&'static str, Value)]) {
    send(event, None, details, None);
}

fn send(event: &'static str, client: Option<&Client>, details: &[(&'static str, Value)], statement: Option<Statement>) {
    AUDIT.with_borrow_mut(|audit| {
        let Some(audit) = audit else { return };
        let mut fields = Vec::with_capacity(192);
        append_field(&mut fields, "event", event);
        fields.extend_from_slice(client.map_or(&[], |client| &client.0));
        details
            .iter()
            .filter(|(_, value)| !value.is_null())
            .for_each(|(key, value)| append_field(&mut fields, key, value));
        let line = Line { at: SystemTime::now(), fields, statement, lost: audit.lost };
        let bytes = line.bytes();
        let has_capacity = WAITING_BYTES.fetch_add(bytes, Ordering::Relaxed) + bytes <= WAITING_BYTES_MAX;
        if has_capacity && audit.lines.try_send(line).is_ok() {
            audit.lost = 0;
        } else {
            WAITING_BYTES.fetch_sub(bytes, Ordering::Relaxed);
            audit.lost += 1;
        }
    });
}

/// A client's user name and address, encoded as JSON fields of an audit line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client(Arc<[u8]>);

impl Client {
    /// The encoded form that is sent to an instance that works on the client's behalf.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    pub fn new(user: &str, address: &str) -> Self {
        let mut fields = Vec::new();
        append_field(&mut fields, "user", user);
        append_field(&mut fields, "address", address);
        Self(fields.into())
    }

    /// A user whose address is not known.
    pub fn of_user(name: &str) -> Self {
        let mut fields = Vec::new();
        append_field(&mut fields, "user", name);
        Self(fields.into())
    }
}

/// Returns the client that the running fiber works for; None for internal fibers, or when auditing is off.
pub fn client() -> Option<Client> {
    if !is_open() {
        return None;
    }
    let known = FOR_CLIENTS.with_borrow(|clients| clients.get(&fiber::id()).cloned());
    let (session, user) = (session::id(), Session::of_running_fiber().user());
    let known = known.or_else(|| CONNECTED.with_borrow(|clients| clients.get(&(session, user)).cloned()));
    known.or_else(|| {
        // If the lookup fails, the client is unknown.
        let answer = internal::AUTHENTICATION.call_msgpack("client", &[0x90]).ok()?;
        let mut reader = Reader::new(&answer);
        let has_client = reader.array_len().ok()? == 2;
        has_client.then_some(())?;
        let client = Client::new(reader.str().ok()?, reader.str().ok()?);
        CONNECTED.with_borrow_mut(|clients| {
            // Disconnects are not reported, so the whole cache is cleared when it is full.
            if clients.len() >= CONNECTED_MAX {
                clients.clear();
            }
            clients.insert((session, user), client.clone());
        });
        Some(client)
    })
}

/// Clears the client cache, because users may have been renamed.
pub fn clear_client_cache() {
    CONNECTED.with_borrow_mut(HashMap::clear);
}

/// Runs `f` on behalf of a client, on a fiber other than that of the client's connection.
pub fn with_client<T>(client: Option<Client>, f: impl FnOnce() -> T) -> T {
    let Some(client) = client else { return f() };
    /// Restores the previous client, also after a panic: another fiber may get the same id later.
    struct ClientGuard(usize, Option<Client>);
    impl Drop for ClientGuard {
        fn drop(&mut self) {
            FOR_CLIENTS.with_borrow_mut(|clients| match self.1.take() {
                Some(before) => clients.insert(self.0, before),
                None => clients.remove(&self.0),
            });
        }
    }
    let _working = ClientGuard(fiber::id(), FOR_CLIENTS.with_borrow_mut(|clients| clients.insert(fiber::id(), client)));
    f()
}

/// Records an event with the current client's user and address. Does nothing on internal fibers.
pub fn record_for_client(event: &'static str, details: &[(&'static str, Value)]) {
    if let Some(client) = client() {
        send(event, Some(&client), details, None);
    }
}

/// Records an event with the user and address of a session's client. Does nothing for internal work.
pub fn record_for_session(session: &Session, event: &'static str, details: &[(&'static str, Value)]) {
    if let Some(client) = &session.origin().client {
        send(event, Some(client), details, None);
    }
}

/// Like `record_for_session`, for an SQL statement.
pub fn record_statement(session: &Session, details: &[(&'static str, Value)], statement: Statement) {
    if let Some(client) = &session.origin().client {
        send("statement", Some(client), details, Some(statement));
    }
}

pub fn is_open() -> bool {
    AUDIT.with_borrow(Option::is_some)
}

/// Flushes the remaining lines, waiting at most `CLOSE_TIMEOUT`.
pub fn close() {
    let Some(Audit { lines, writer, .. }) = AUDIT.take() else { return };
    drop(lines);
    let _ = writer.recv_timeout(CLOSE_TIMEOUT);
}
