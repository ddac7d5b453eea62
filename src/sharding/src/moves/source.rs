//! The source's side of a move: serves requests, responds to pulls, closes the buckets for writes, and releases them.

use super::{CopyId, MovePhase, MoveView, PullRequest, PullResponse, Tenure};
use std::collections::BTreeSet;

/// The maximum number of changed keys waiting to be sent; beyond it the copy restarts.
pub const CHANGES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SourceState {
    /// Serves reads and writes; nothing is being copied.
    Active,
    /// The source serves reads and writes while the buckets are copied, and tracks the keys that change.
    Sending,
    /// Serves only reads. The destination may become the owner at any moment.
    Closed,
    /// Serves nothing; the local rows must be deleted.
    Moved,
    /// The local rows are deleted.
    Deleted,
}

/// An action that the driver of a `Source` must perform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SourceCommand {
    /// Notify the destination that it may accept writes.
    Release,
    /// Delete the rows as soon as no scan needs them, then call `on_deleted`.
    DeleteCopy,
    ProposeDone,
}

/// The source's reaction to a pull.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PullAction<K> {
    /// Send this response with the scanned rows and the rows of the changed keys. Keep the slice for resending until
    /// the next one is sent.
    Send(PullResponse<K>),
    /// Resend the last slice, with either the old or the current rows: later changes follow in the next slice.
    SendAgain,
    /// Ignore the pull: it is outdated.
    Ignore,
}

/// The progress of the row scan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Cursor<C> {
    Start,
    At(C),
    End,
}

/// The source of one move, on the master of its replicaset. `K` is a row's key, `C` the storage's cursor.
///
/// The module checks `serves_reads` and `serves_writes` before each request, and calls `on_write` for every changed row
/// and `on_applied` after every log entry. It creates a new `Source` when it becomes master or restarts, after it has
/// applied its new tenure.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Source<K, C> {
    me: Tenure,
    state: SourceState,
    /// The copy in progress or, in the state `Active`, the last abandoned one.
    copy: Option<CopyId>,
    /// The number of the copy's latest slice.
    latest: u64,
    cursor: Cursor<C>,
    /// Keys of rows inserted, updated or deleted since they were last sent. Keys that the scan has yet to reach are
    /// included, because only the storage knows the key order. Sending a row twice is harmless.
    changed: BTreeSet<K>,
}

impl<K: Ord + Clone, C> Source<K, C> {
    /// Creates the state machine from the catalog's state, and returns its first commands.
    pub fn new(me: Tenure, view: &MoveView) -> (Self, Vec<SourceCommand>) {
        let state = SourceState::Active;
        let mut source = Self { me, state, copy: None, latest: 0, cursor: Cursor::Start, changed: BTreeSet::new() };
        let commands = source.on_applied(view);
        (source, commands)
    }

    pub fn state(&self) -> SourceState {
        self.state
    }

    pub fn serves_reads(&self) -> bool {
        matches!(self.state, SourceState::Active | SourceState::Sending | SourceState::Closed)
    }

    pub fn serves_writes(&self) -> bool {
        matches!(self.state, SourceState::Active | SourceState::Sending)
    }

    /// Records that the committing transaction changed a row of the buckets.
    pub fn on_write(&mut self, key: K) {
        assert!(self.serves_writes(), "a write was let through in state {:?}", self.state);
        if self.state == SourceState::Sending {
            self.changed.insert(key);
            if self.changed.len() > CHANGES_MAX {
                self.abandon_copy();
            }
        }
    }

    /// Returns the number of changed rows waiting to be sent.
    pub fn backlog(&self) -> usize {
        self.changed.len()
    }

    /// Updates the state after a log entry or a snapshot was applied.
    pub fn on_applied(&mut self, view: &MoveView) -> Vec<SourceCommand> {
        let copying = view.phase == Some(MovePhase::Copying);
        let copier = self.copy.as_ref().map(|copy| &copy.destination);
        match self.state {
            SourceState::Active | SourceState::Sending | SourceState::Closed if view.moved => {
                self.changed = BTreeSet::new();
                if view.phase.is_some() {
                    self.state = SourceState::Moved;
                    return vec![SourceCommand::Release, SourceCommand::DeleteCopy];
                }
                self.state = SourceState::Deleted;
            }
            SourceState::Moved if view.phase.is_none() => self.state = SourceState::Deleted,
            // A replaced destination can no longer finish the move, so it is safe to reopen.
            SourceState::Sending | SourceState::Closed if !copying || view.destination.as_ref() != copier => {
                self.open()
            }
            _ => {}
        }
        vec![]
    }

    /// Stops tracking changes, because there are too many or the memory is needed. The destination then starts a new
    /// copy.
    pub fn abandon_copy(&mut self) {
        if self.state == SourceState::Sending {
            self.open();
        }
    }

    /// Resumes normal service. The copy's id is kept, so that further pulls for it are refused.
    fn open(&mut self) {
        self.state = SourceState::Active;
        self.changed = BTreeSet::new();
    }

    /// Handles a pull. `take` adds the row of a changed key to the slice, and returns false if the slice is full. Then
    /// `scan` reads rows after a cursor (None: from the start) and returns the next cursor, or None at the end. The
    /// buckets are closed as soon as a slice completes the copy.
    pub fn pull(
        &mut self,
        view: &MoveView,
        pull: &PullRequest,
        take: impl FnMut(&K) -> bool,
        scan: impl FnOnce(Option<&C>) -> Option<C>,
    ) -> PullAction<K> {
        let current = view.phase == Some(MovePhase::Copying)
            && view.source.as_ref() == Some(&self.me)
            && view.destination.as_ref() == Some(&pull.copy.destination);
        if !current || !self.serves_reads() {
            return PullAction::Send(PullResponse::Later);
        }
        let known = self.copy.as_ref().filter(|known| known.destination == pull.copy.destination);
        match known.map(|known| known.attempt) {
            Some(known) if known > pull.copy.attempt => return PullAction::Ignore,
            Some(known) if known == pull.copy.attempt => {
                // The copy was abandoned, and its changes are no longer tracked.
                if self.state == SourceState::Active {
                    return PullAction::Send(PullResponse::StartOver { copy: pull.copy.clone() });
                }
                if pull.have != self.latest {
                    let once_more = pull.have.checked_add(1) == Some(self.latest);
                    return if once_more { PullAction::SendAgain } else { PullAction::Ignore };
                }
            }
            _ if pull.have > 0 => return PullAction::Send(PullResponse::StartOver { copy: pull.copy.clone() }),
            _ => self.begin(&pull.copy),
        }
        PullAction::Send(self.slice(pull, take, scan))
    }

    fn begin(&mut self, copy: &CopyId) {
        self.copy = Some(copy.clone());
        self.latest = 0;
        self.cursor = Cursor::Start;
        self.changed = BTreeSet::new();
        // Buckets that are closed for writes stay closed, because an earlier copy attempt in this tenure may still
        // finish the move.
        if self.state == SourceState::Active {
            self.state = SourceState::Sending;
        }
    }

    fn slice(
        &mut self,
        pull: &PullRequest,
        mut take: impl FnMut(&K) -> bool,
        scan: impl FnOnce(Option<&C>) -> Option<C>,
    ) -> PullResponse<K> {
        let mut changed = vec![];
        while self.changed.first().is_some_and(&mut take) {
            changed.extend(self.changed.pop_first());
        }
        let reached = match &self.cursor {
            Cursor::Start => scan(None),
            Cursor::At(cursor) => scan(Some(cursor)),
            Cursor::End => None,
        };
        self.cursor = reached.map_or(Cursor::End, Cursor::At);
        let last = matches!(self.cursor, Cursor::End) && self.changed.is_empty();
        if last {
            self.state = SourceState::Closed;
        }
        self.latest += 1;
        PullResponse::Slice { copy: pull.copy.clone(), source: self.me.clone(), number: self.latest, changed, last }
    }

    /// Whether the destination, which has applied `MoveFinish` at `finish_index`, may accept writes.
    pub fn may_release(&self, view: &MoveView, finish_index: u64) -> bool {
        view.index >= finish_index && !self.serves_reads()
    }

    /// Returns the commands to run once the local rows are deleted.
    pub fn on_deleted(&self) -> Vec<SourceCommand> {
        if self.state == SourceState::Moved { vec![SourceCommand::ProposeDone] } else { vec![] }
    }
}
