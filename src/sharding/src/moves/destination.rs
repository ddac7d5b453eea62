//! The destination's side of a move: deletes leftovers of earlier attempts, pulls the rows, finishes the move, and
//! serves.

use super::{CopyId, MovePhase, MoveView, PullRequest, PullResponse, Tenure};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DestinationState {
    /// Deleting the local rows of the buckets, before a copy begins or after the move was aborted.
    Wiping,
    /// Waiting for the next slice of rows; `have` is the number of the last stored slice.
    Pulling { have: u64 },
    /// Storing a slice on all in-sync members.
    Storing { number: u64, last: bool },
    /// Everything is stored, and `MoveFinish` is proposed.
    Finishing,
    /// Serves reads. So may the source, until it has applied `MoveFinish`.
    ReadOnly { finish_index: u64 },
    /// Serves reads and writes.
    Active,
    /// The move was aborted, and the partial copy is deleted.
    Cleaned,
}

/// An action that the driver of a `Destination` must perform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DestinationCommand {
    /// Delete all rows of the buckets on all in-sync members, then call `on_wiped`.
    Wipe,
    Pull(PullRequest),
    /// Store the slice just received on all in-sync members, then call `on_stored`.
    Store {
        number: u64,
    },
    ProposeFinish {
        source: Tenure,
        destination: Tenure,
    },
    /// Check that the source has applied the log up to this index, then call `on_released`.
    RequestRelease {
        finish_index: u64,
    },
    ProposeDone,
}

/// The destination of one move, on the master of its replicaset.
///
/// Each event method returns the next command; `current_command` repeats it when a message may have been lost. The
/// module creates a new `Destination` when it becomes master or restarts, after it has applied its new tenure.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Destination {
    state: DestinationState,
    /// The current copy attempt of this tenure.
    copy: CopyId,
    /// The tenure of the source's master according to the locally applied log. Slices from other tenures are ignored:
    /// those of an older one are invalid, and those of a newer one could lead to `MoveFinish` before this instance
    /// knows of that tenure.
    master: Option<Tenure>,
    /// The tenure of the source master that sent the slices copied so far.
    source: Option<Tenure>,
    aborted: bool,
}

impl Destination {
    /// Creates the state machine from the catalog's state, and returns its first command.
    pub fn new(me: Tenure, view: &MoveView) -> (Self, Option<DestinationCommand>) {
        let state = match view.phase {
            Some(MovePhase::Copying | MovePhase::Aborted) => DestinationState::Wiping,
            Some(MovePhase::Finished) => DestinationState::ReadOnly { finish_index: view.index },
            None if view.moved => DestinationState::Active,
            None => DestinationState::Cleaned,
        };
        let aborted = view.phase == Some(MovePhase::Aborted);
        let copy = CopyId { destination: me, attempt: 1 };
        let destination = Self { state, copy, master: view.source.clone(), source: None, aborted };
        let command = destination.current_command();
        (destination, command)
    }

    pub fn state(&self) -> &DestinationState {
        &self.state
    }

    pub fn serves_reads(&self) -> bool {
        matches!(self.state, DestinationState::ReadOnly { .. } | DestinationState::Active)
    }

    pub fn serves_writes(&self) -> bool {
        self.state == DestinationState::Active
    }

    /// Returns the command for the current state, also to retry a lost request or proposal.
    pub fn current_command(&self) -> Option<DestinationCommand> {
        Some(match &self.state {
            DestinationState::Wiping => DestinationCommand::Wipe,
            DestinationState::Pulling { have } => {
                DestinationCommand::Pull(PullRequest { copy: self.copy.clone(), have: *have })
            }
            DestinationState::Finishing => DestinationCommand::ProposeFinish {
                source: self.source.clone()?,
                destination: self.copy.destination.clone(),
            },
            DestinationState::ReadOnly { finish_index } => {
                DestinationCommand::RequestRelease { finish_index: *finish_index }
            }
            DestinationState::Cleaned => DestinationCommand::ProposeDone,
            // Nothing to resend: storing a slice is a local step, and an active destination has finished.
            DestinationState::Storing { .. } | DestinationState::Active => return None,
        })
    }

    fn start_over(&mut self) -> Option<DestinationCommand> {
        self.state = DestinationState::Wiping;
        self.copy.attempt += 1;
        self.source = None;
        self.current_command()
    }

    /// Records that the rows of the buckets are deleted.
    pub fn on_wiped(&mut self) -> Option<DestinationCommand> {
        if self.state != DestinationState::Wiping {
            return None;
        }
        self.state = if self.aborted { DestinationState::Cleaned } else { DestinationState::Pulling { have: 0 } };
        self.current_command()
    }

    /// Handles the source's response. Late and duplicate responses are ignored.
    pub fn on_response<K>(&mut self, answer: &PullResponse<K>) -> Option<DestinationCommand> {
        let DestinationState::Pulling { have } = self.state else { return None };
        match answer {
            PullResponse::Later => None,
            PullResponse::StartOver { copy } if *copy == self.copy => self.start_over(),
            PullResponse::Slice { copy, source, number, last, .. } if *copy == self.copy && *number > have => {
                if self.master.as_ref() != Some(source) {
                    return None;
                }
                self.source = Some(source.clone());
                self.state = DestinationState::Storing { number: *number, last: *last };
                Some(DestinationCommand::Store { number: *number })
            }
            PullResponse::StartOver { .. } | PullResponse::Slice { .. } => None,
        }
    }

    /// Records that the slice is stored on all in-sync members.
    pub fn on_stored(&mut self, number: u64) -> Option<DestinationCommand> {
        match self.state {
            DestinationState::Storing { number: storing, last } if storing == number => {
                self.state =
                    if last { DestinationState::Finishing } else { DestinationState::Pulling { have: number } };
                self.current_command()
            }
            _ => None,
        }
    }

    /// Records that the slice was not received or stored completely. It is pulled again from its beginning.
    pub fn on_interrupted(&mut self, number: u64) -> Option<DestinationCommand> {
        match self.state {
            DestinationState::Storing { number: storing, .. } if storing == number => {
                self.state = DestinationState::Pulling { have: number - 1 };
                self.current_command()
            }
            _ => None,
        }
    }

    /// Records that the source has stopped serving: it confirmed that, or its lease has expired and it cannot serve
    /// again before it has applied `MoveFinish`.
    pub fn on_released(&mut self) {
        if matches!(self.state, DestinationState::ReadOnly { .. }) {
            self.state = DestinationState::Active;
        }
    }

    /// Updates the state after a log entry was applied.
    pub fn on_applied(&mut self, view: &MoveView) -> Option<DestinationCommand> {
        self.master = view.source.clone();
        match view.phase {
            Some(MovePhase::Finished) if !self.serves_reads() => {
                self.state = DestinationState::ReadOnly { finish_index: view.index };
                self.current_command()
            }
            // The move has ended: the catalog drops its record once the obsolete copy of the rows has been deleted.
            None => {
                self.state = if view.moved { DestinationState::Active } else { DestinationState::Cleaned };
                None
            }
            Some(MovePhase::Aborted) if !self.aborted => {
                self.aborted = true;
                self.start_over()
            }
            // A new source master does not know which keys changed.
            Some(MovePhase::Copying)
                if self.source.is_some() && self.master.is_some() && self.master != self.source =>
            {
                self.start_over()
            }
            _ => None,
        }
    }
}
