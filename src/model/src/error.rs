//! User-facing errors: a stable code, a message, and an optional hint.
//!
//! The numbers are part of the API and never change their meaning. They start at 20000, above Tarantool's codes, and
//! fit the 15 bits that IPROTO leaves them.

use crate::error_details::ErrorDetails;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Defines the codes, each with its number, its name, and whether a retry can help.
macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $text:literal, $retry:expr;)*) => {
        /// The kind of an error. Numbers and names are stable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Code { $($(#[$doc])* $name = $number,)* }

        impl Code {
            /// Every code, in the order of the documentation.
            pub const ALL: &'static [Code] = &[$(Code::$name,)*];

            /// The stable name, as documented.
            pub fn name(self) -> &'static str {
                match self { $(Code::$name => $text,)* }
            }

            /// Whether this attempt changed nothing and the same request may succeed when it is retried.
            pub fn is_retryable(self) -> bool {
                match self { $(Code::$name => $retry,)* }
            }

            /// The code with this number, if it is one of ours.
            pub fn from_number(number: u32) -> Option<Code> {
                match number { $($number => Some(Code::$name),)* _ => None }
            }
        }
    };
}

codes! {
    /// A bug in picodata: an assertion failed or a panic was caught.
    Internal = 20000, "INTERNAL", false;
    /// A setting of `picodata.start` or of the cluster is missing, unknown or has an invalid value.
    Config = 20001, "CONFIG", false;
    /// An argument of a function has the wrong type, count or value.
    Argument = 20002, "ARGUMENT", false;
    /// The user may not do this.
    AccessDenied = 20003, "ACCESS_DENIED", false;
    /// The feature is not implemented, or is not available on this Tarantool version.
    Unsupported = 20004, "UNSUPPORTED", false;
    /// The function was called before `picodata.start` had finished, or during shutdown.
    NotReady = 20005, "NOT_READY", true;

    /// The statement is not valid SQL; the message gives the position.
    Syntax = 20100, "SYNTAX", false;
    NoSuchTable = 20101, "NO_SUCH_TABLE", false;
    NoSuchColumn = 20102, "NO_SUCH_COLUMN", false;
    NoSuchIndex = 20103, "NO_SUCH_INDEX", false;
    NoSuchFunction = 20104, "NO_SUCH_FUNCTION", false;
    AlreadyExists = 20105, "ALREADY_EXISTS", false;
    /// The statement parses but is semantically invalid.
    InvalidStatement = 20106, "INVALID_STATEMENT", false;
    /// A value does not fit the type it is meant for.
    WrongType = 20107, "WRONG_TYPE", false;
    NullViolation = 20108, "NULL_VIOLATION", false;
    DuplicateKey = 20109, "DUPLICATE_KEY", false;
    /// A string is longer, or a number larger, than its type allows.
    ValueOutOfRange = 20110, "VALUE_OUT_OF_RANGE", false;
    DivisionByZero = 20111, "DIVISION_BY_ZERO", false;
    CheckViolation = 20112, "CHECK_VIOLATION", false;
    /// Another object depends on the one to be dropped or changed.
    InUse = 20113, "IN_USE", false;
    /// There is no user or role of this name.
    NoSuchRole = 20114, "NO_SUCH_ROLE", false;
    /// There is no task, queue or schedule of this id or name.
    NoSuchTask = 20115, "NO_SUCH_TASK", false;
    /// The idempotency key belongs to a task with another handler or other arguments.
    IdempotencyMismatch = 20116, "IDEMPOTENCY_MISMATCH", false;
    /// The task has since been assigned to another worker, or cancelled.
    StaleToken = 20117, "STALE_TOKEN", false;
    ForeignKeyViolation = 20118, "FOREIGN_KEY_VIOLATION", false;
    /// An earlier error has aborted the transaction; it accepts only ROLLBACK.
    TransactionAborted = 20119, "TRANSACTION_ABORTED", false;
    /// The transaction has ended, or belongs to another connection or user.
    NoSuchTransaction = 20120, "NO_SUCH_TRANSACTION", false;
    /// The write needs checks on other rows that only a full transaction can make. Routers then run it as one.
    NeedsTransaction = 20121, "NEEDS_TRANSACTION", false;

    /// A limit on rows, memory, time or depth was exceeded.
    LimitExceeded = 20200, "LIMIT_EXCEEDED", false;
    /// The request timed out and changed nothing.
    Timeout = 20201, "TIMEOUT", true;
    /// It is not known whether the write happened: read before trying again.
    Unknown = 20202, "UNKNOWN", false;
    Cancelled = 20203, "CANCELLED", false;
    /// A replicaset has no capacity for another task.
    QueueFull = 20204, "QUEUE_FULL", true;

    /// A change lost against a concurrent one, or a transaction lost its locks or its snapshot.
    Conflict = 20300, "CONFLICT", true;
    /// Raft currently has no leader or no majority.
    NoLeader = 20301, "NO_LEADER", true;
    /// The replicaset currently has no master.
    NoMaster = 20302, "NO_MASTER", true;
    /// The contacted instance does not own the bucket; the map has a newer epoch.
    WrongBucket = 20303, "WRONG_BUCKET", true;
    /// The bucket is being moved; it accepts writes again soon.
    BucketLocked = 20304, "BUCKET_LOCKED", true;
    /// An instance that is needed cannot be reached.
    Unreachable = 20305, "UNREACHABLE", true;
    /// The schema changed while the statement was running.
    SchemaChanged = 20306, "SCHEMA_CHANGED", true;
    /// The process belongs to another cluster.
    ForeignCluster = 20307, "FOREIGN_CLUSTER", false;
    /// Another instance of the cluster has this name.
    NameTaken = 20308, "NAME_TAKEN", false;
    NoSuchInstance = 20309, "NO_SUCH_INSTANCE", false;
    NoSuchReplicaset = 20310, "NO_SUCH_REPLICASET", false;
    /// A schema change did not finish in time and was rolled back everywhere.
    SchemaAborted = 20311, "SCHEMA_ABORTED", true;
    /// Fewer members of the replicaset are in sync than `min_in_sync` requires.
    TooFewInSync = 20312, "TOO_FEW_IN_SYNC", true;
    /// NOWAIT met a locked row, or `lock_timeout` passed.
    LockNotAvailable = 20313, "LOCK_NOT_AVAILABLE", true;
    /// The transaction was aborted to break a cycle of waits for locks.
    Deadlock = 20314, "DEADLOCK", true;
    /// A request that cannot wait met a row that a transaction holds. Routers send it again in a way that waits.
    RowLocked = 20315, "ROW_LOCKED", true;

    /// Tarantool's storage failed: memory, disk or WAL. The message includes Tarantool's.
    Storage = 20400, "STORAGE", true;
    /// Data on disk is invalid.
    Corrupted = 20401, "CORRUPTED", false;
    /// A procedure that the user wrote raised an error.
    Procedure = 20402, "PROCEDURE", false;
    /// A role could not be loaded, migrated or started; the message names instance and step.
    RoleFailed = 20403, "ROLE_FAILED", false;
}

/// Delimiters of a hint that is appended to its message in a single string.
const HINT_OPEN: &str = " (hint: ";
const HINT_CLOSE: &str = ")";
/// The minimum length to which a message is truncated to make space for a long hint.
const MESSAGE_BYTES_MIN: usize = 255;
/// Marks truncated text.
const ELLIPSIS: &str = "...";

/// The numbers that applications may raise as their own: those between Tarantool's codes and ours.
pub const APPLICATION_ERROR_NUMBERS: std::ops::Range<u32> = 400..20_000;

/// An error to be reported to a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    pub code: Code,
    pub message: String,
    pub hint: Option<String>,
    /// The error number raised by user code, which callers receive instead of that of `Code::Procedure`.
    #[serde(skip)]
    pub own_number: Option<u16>,
    /// Omitted when absent. Builds before format 11 ignore it in a map, but cannot decode it in an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<ErrorDetails>>,
}

impl Error {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: None, own_number: None, details: None }
    }

    /// Creates an error raised by user code with its own number; None if that is not in `APPLICATION_ERROR_NUMBERS`.
    pub fn from_application(number: u32, message: &str) -> Option<Self> {
        let own_number = Some(u16::try_from(number).ok().filter(|_| APPLICATION_ERROR_NUMBERS.contains(&number))?);
        Some(Self { own_number, ..Self::new(Code::Procedure, message) })
    }

    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// Prefixes the message with its subject.
    pub fn with_subject(self, subject: impl fmt::Display) -> Self {
        Self { message: format!("{subject}: {}", self.message), ..self }
    }

    pub fn number(&self) -> u32 {
        self.own_number.filter(|_| self.code == Code::Procedure).map_or(self.code as u32, u32::from)
    }

    /// Joins the message and the hint into at most `bytes_max` bytes, which must be a few hundred. The message is
    /// truncated before the hint is.
    pub fn to_text(&self, bytes_max: usize) -> String {
        let Some(hint) = &self.hint else { return truncate(&self.message, bytes_max).into_owned() };
        let available = bytes_max - HINT_OPEN.len() - HINT_CLOSE.len();
        let message =
            truncate(&self.message, available.saturating_sub(hint.len()).max(MESSAGE_BYTES_MIN.min(available)));
        let hint = truncate(hint, available - message.len());
        format!("{message}{HINT_OPEN}{hint}{HINT_CLOSE}")
    }

    /// Parses the output of `to_text`.
    pub fn from_text(code: Code, text: &str) -> Self {
        match text.strip_suffix(HINT_CLOSE).and_then(|text| text.rsplit_once(HINT_OPEN)) {
            Some((message, hint)) => Self::new(code, message).with_hint(hint),
            None => Self::new(code, text),
        }
    }
}

/// Truncates a string that is too long, at a character boundary.
fn truncate(text: &str, bytes_max: usize) -> Cow<'_, str> {
    match text.len() > bytes_max {
        true => {
            let end = text.floor_char_boundary(bytes_max.saturating_sub(ELLIPSIS.len()));
            Cow::Owned([&text[..end], ELLIPSIS].concat())
        }
        false => Cow::Borrowed(text),
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "{HINT_OPEN}{hint}{HINT_CLOSE}"),
            None => Ok(()),
        }
    }
}

impl From<budget::Exceeded> for Error {
    fn from(exceeded: budget::Exceeded) -> Self {
        match exceeded {
            budget::Exceeded::Cancelled => Self::new(Code::Cancelled, "the statement was cancelled"),
            budget::Exceeded::Timeout => Self::new(Code::Timeout, "the query timed out"),
            budget::Exceeded::Memory => {
                Self::new(Code::LimitExceeded, "the query exceeds its memory limit in one step")
                    .with_hint("simplify it, select shorter values, or raise the setting sql_memory_max_mb")
            }
            budget::Exceeded::Work => Self::new(Code::LimitExceeded, "an expression does too much work for one row")
                .with_hint("use shorter values, or a simpler expression"),
        }
    }
}

impl std::error::Error for Error {}

/// Returns the error for an unknown name, with the closest existing name as a hint.
pub fn unknown_name_error<'a>(code: Code, what: &str, name: &str, names: impl Iterator<Item = &'a str>) -> Error {
    let error = Error::new(code, format!("there is no {what} \"{name}\""));
    match closest_name(name, names) {
        Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
        None => error,
    }
}

/// Returns the candidate closest to `name`, if it is close enough to be a typo: for hints like `did you mean "price"?`.
pub fn closest_name<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance_max = ((name.chars().count() + 1) / 3).max(1);
    candidates
        .into_iter()
        .map(|candidate| (edit_distance(name, candidate), candidate))
        .filter(|(distance, _)| *distance <= distance_max)
        .min()
        .map(|(_, candidate)| candidate)
}

/// Levenshtein's distance over characters, ignoring case; names longer than 128 characters count as far away.
fn edit_distance(a: &str, b: &str) -> usize {
    const CHARS_MAX: usize = 128;
    if a.chars().nth(CHARS_MAX).is_some() || b.chars().nth(CHARS_MAX).is_some() {
        return usize::MAX;
    }
    let a: Vec<char> = a.to_lowercase().chars().collect();
    let b: Vec<char> = b.to_lowercase().chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, ca) in a.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, cb) in b.iter().enumerate() {
            let substitution = diagonal + usize::from(ca != cb);
            diagonal = row[j + 1];
            row[j + 1] = substitution.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_numbers_are_unique_and_fit_iproto() {
        let mut seen = std::collections::BTreeSet::new();
        for code in Code::ALL {
            assert!(seen.insert(*code as u32), "{code:?} twice");
            assert!((20000..0x8000).contains(&(*code as u32)));
            assert_eq!(Code::from_number(*code as u32), Some(*code));
        }
        assert_eq!(Code::from_number(1), None);
    }

    #[test]
    fn a_name_is_suggested_only_for_a_likely_typo() {
        let columns = ["price", "quantity", "name"];
        assert_eq!(closest_name("pirce", columns), Some("price"));
        assert_eq!(closest_name("prise", columns), Some("price"));
        assert_eq!(closest_name("NAME", columns), Some("name"));
        assert_eq!(closest_name("quantty", columns), Some("quantity"));
        assert_eq!(closest_name("zzz", columns), None);
        assert_eq!(closest_name("", columns), None);
    }

    #[test]
    fn a_long_message_is_truncated_at_a_character_boundary_and_keeps_its_hint() {
        const BYTES: usize = 511;
        let there_and_back = |message: &str, hint: &str| {
            let text = Error::new(Code::CheckViolation, message).with_hint(hint).to_text(BYTES);
            assert!(text.len() <= BYTES);
            let back = Error::from_text(Code::CheckViolation, &text);
            (back.message, back.hint.unwrap())
        };
        for shift in 0..4 {
            let long = "x".repeat(shift) + &"ошибка ".repeat(60);
            let begins = |cut: &str| long.starts_with(cut.strip_suffix(ELLIPSIS).unwrap());
            let text = Error::new(Code::Procedure, &*long).to_text(BYTES);
            assert!((BYTES - 3..=BYTES).contains(&text.len()) && begins(&text), "{text}");

            let (message, hint) = there_and_back(&long, "try again");
            assert!(begins(&message) && hint == "try again");
            let (message, hint) = there_and_back("a row is wrong", &long);
            assert!(message == "a row is wrong" && begins(&hint));
            let (message, hint) = there_and_back(&long, &long);
            assert!(begins(&message) && begins(&hint) && message.len() > 200 && hint.len() > 200);
        }
        assert_eq!(there_and_back("short", "hint"), ("short".into(), "hint".into()));
    }
}
