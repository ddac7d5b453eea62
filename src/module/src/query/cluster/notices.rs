//! Writes the messages of RAISE to the instance's log, for the clients whose protocols have no notices.

use model::Error;
use postgres::session::Severity;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The most messages that all routines together log in one period, so that a loop cannot fill the disk.
const MESSAGES_MAX: usize = 100;
const PERIOD: Duration = Duration::from_secs(1);
const MESSAGE_BYTES_MAX: usize = 1_000;

/// The start of the current period, and the number of its messages.
static RECENT: Mutex<Option<(Instant, usize)>> = Mutex::new(None);

pub(super) fn write_to_log(severity: Severity, user: &str, message: &Error) {
    let level = match severity {
        Severity::Debug => log::Level::Debug,
        Severity::Log | Severity::Info | Severity::Notice => log::Level::Info,
        Severity::Warning => log::Level::Warn,
    };
    if !log::log_enabled!(level) {
        return;
    }
    let count = count_message();
    if count <= MESSAGES_MAX {
        // The text is quoted, so that a line break in it cannot forge an entry.
        log::log!(level, "routine of user {user:?}: {}: {:?}", severity.name(), message.to_text(MESSAGE_BYTES_MAX));
    } else if count == MESSAGES_MAX + 1 {
        log::warn!("routines have raised more than {MESSAGES_MAX} notices in a second; the others are not logged");
    }
}

/// Returns the number of a new message within its period, from 1.
fn count_message() -> usize {
    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    let (start, count) = recent.filter(|(start, _)| start.elapsed() < PERIOD).unwrap_or((Instant::now(), 0));
    *recent = Some((start, count + 1));
    count + 1
}
