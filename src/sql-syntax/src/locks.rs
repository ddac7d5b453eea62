//! Locking clauses in the syntax tree.
//!
//! The parser knows two of the four modes. FOR NO KEY UPDATE and FOR KEY SHARE are therefore stored as FOR UPDATE and
//! FOR SHARE, with a mark as the first part of the name after OF.

use crate::walk::{self, ReadingVisitor};
use crate::{Name, fold_case};
use model::{Code, Error, LockMode, LockWait, Result};
use sqlparser::ast::{LockClause, LockType, NonBlock, ObjectNamePart, Query};

pub const WEAKER_LOCK_MODE_MARK: &str = "pico$weaker";

/// One locking clause.
pub struct Lock {
    pub mode: LockMode,
    pub wait: LockWait,
    /// None for all tables in FROM.
    pub of: Option<Name>,
}

impl Lock {
    /// Reads a parsed locking clause, such as `FOR UPDATE OF t`.
    ///
    /// Errors: `InvalidStatement` for a qualified name after OF.
    pub fn new(clause: &LockClause) -> Result<Self> {
        let parts = clause.of.iter().flat_map(|name| &name.0).filter_map(ObjectNamePart::as_ident);
        let mut names = parts.map(fold_case).peekable();
        let mode = match (clause.lock_type, names.next_if(|name| name.text == WEAKER_LOCK_MODE_MARK)) {
            (LockType::Update, None) => LockMode::Update,
            (LockType::Update, Some(_)) => LockMode::NoKeyUpdate,
            (LockType::Share, None) => LockMode::Share,
            (LockType::Share, Some(_)) => LockMode::KeyShare,
        };
        let wait = match clause.nonblock {
            None => LockWait::Wait,
            Some(NonBlock::Nowait) => LockWait::NoWait,
            Some(NonBlock::SkipLocked) => LockWait::SkipLocked,
        };
        let lock = Self { mode, wait, of: names.next() };
        match names.next() {
            None => Ok(lock),
            Some(_) => Err(Error::new(Code::InvalidStatement, format!("{} OF takes unqualified names", lock.title()))),
        }
    }

    /// The clause's name in messages.
    pub fn title(&self) -> String {
        self.mode.name().to_uppercase()
    }
}

/// Whether an SQL text may have a locking clause. It may be wrongly true, but never wrongly false.
pub fn may_have_locks(text: &str) -> bool {
    let is_for = |word: &[u8]| (word[0] | 32 == b'f') & (word[1] | 32 == b'o') & (word[2] | 32 == b'r');
    let begins_mode = |rest: &[u8]| {
        let rest = rest.trim_ascii_start();
        let begins = |word: &&str| rest.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        ["update", "share", "no", "key", "/*", "--"].iter().any(begins)
    };
    let bytes = text.as_bytes();
    // The first pass has no branches, so it is vectorized.
    bytes.windows(3).fold(false, |found, word| found | is_for(word))
        && bytes.windows(3).enumerate().any(|(at, word)| is_for(word) && begins_mode(&bytes[at + 3..]))
}

/// The error for a locking clause where rows cannot be locked.
pub fn misplaced_lock_error(clause: &LockClause) -> Error {
    let title = Lock::new(clause).map_or("a locking clause".into(), |lock| lock.title());
    Error::new(Code::Unsupported, format!("{title} is not supported here"))
        .with_hint("lock rows in SELECT, INSERT, UPDATE or DELETE, outside views, functions and definitions")
}

/// Errors: `Unsupported` if the tree has a locking clause.
pub fn reject_locks(tree: &impl walk::Tree) -> Result<()> {
    struct Finder;
    impl ReadingVisitor for Finder {
        fn enter_query(&mut self, query: &Query) -> Result<()> {
            query.locks.first().map_or(Ok(()), |clause| Err(misplaced_lock_error(clause)))
        }
    }
    walk::read(tree, &mut Finder)
}
