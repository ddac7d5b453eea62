//! Failpoints: places where a test can make the process die or stall, between any two steps of a failover, a schema
//! change, the application of an entry, a snapshot or an acknowledgement.
//!
//! They are in every build, so that the tested code is the shipped code, and cost one flag check. They are enabled only
//! if the environment variable `PICODATA_FAILPOINTS` names a file, which is read each time a failpoint is reached:
//!
//! - `NAME exit` terminates the process at once, as `kill -9` does.
//! - `NAME stall MS` blocks the thread for that long.
//! - `NAME park MS` suspends only the fiber; use it outside transactions.
//!
//! A process renames the file before acting on it, so only one of the processes that share the file does.
//!
//! With `PICODATA_SMALL_BATCHES` set too, transactions yield and split their requests after every second row, so that
//! small tables take the paths of large ones.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const VARIABLE: &str = "PICODATA_FAILPOINTS";
const SMALL_BATCHES_VARIABLE: &str = "PICODATA_SMALL_BATCHES";
const SMALL_BATCH_ROWS: usize = 2;
/// The exit status that a shell reports for a process that was killed.
const EXIT_STATUS: i32 = 137;
const STALL_MAX_MS: u64 = 10_000;

static IS_ON: AtomicBool = AtomicBool::new(false);
static HAS_SMALL_BATCHES: AtomicBool = AtomicBool::new(false);
static FILE: OnceLock<PathBuf> = OnceLock::new();

/// Enables failpoints if the environment variable is set.
pub fn init() {
    if let Some(path) = std::env::var_os(VARIABLE).map(PathBuf::from)
        && FILE.set(path).is_ok()
    {
        IS_ON.store(true, Ordering::Relaxed);
        HAS_SMALL_BATCHES.store(std::env::var_os(SMALL_BATCHES_VARIABLE).is_some(), Ordering::Relaxed);
    }
}

/// A number of rows that are processed together, which tests can lower.
#[derive(Clone, Copy)]
pub struct BatchSize(pub usize);

impl BatchSize {
    #[inline]
    pub fn get(self) -> usize {
        if HAS_SMALL_BATCHES.load(Ordering::Relaxed) { SMALL_BATCH_ROWS } else { self.0 }
    }
}

/// Triggers the named failpoint if a test has armed it.
#[inline]
pub fn trigger(name: &str) {
    if IS_ON.load(Ordering::Relaxed) {
        trigger_if_armed(name);
    }
}

#[cold]
fn trigger_if_armed(name: &str) {
    let Some(path) = FILE.get() else { return };
    let Ok(text) = std::fs::read_to_string(path) else { return };
    let mut words = text.split_whitespace();
    if words.next() != Some(name) {
        return;
    }
    // Only one process can succeed in renaming the file.
    let taken = path.with_extension(std::process::id().to_string());
    if std::fs::rename(path, &taken).is_err() {
        return;
    }
    log::warn!("failpoint {text}");
    match (words.next(), words.next().and_then(|word| word.parse::<u64>().ok())) {
        // SAFETY: exits the process without running any handlers.
        (Some("exit"), _) => unsafe { libc::_exit(EXIT_STATUS) },
        (Some("stall"), Some(ms)) => stall(Duration::from_millis(ms.min(STALL_MAX_MS))),
        (Some("park"), Some(ms)) => crate::host::fiber::sleep(ms as f64 / 1e3),
        _ => log::error!("a failpoint takes exit, stall MS or park MS, not {text}"),
    }
}

/// Blocks the whole thread, deliberately.
fn stall(duration: Duration) {
    let until = Instant::now() + duration;
    // Signals of Tarantool's timer interrupt each wait.
    while let Some(left) = until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
        // SAFETY: only waits.
        unsafe { libc::usleep(left.as_micros().max(1) as u32) };
    }
}
