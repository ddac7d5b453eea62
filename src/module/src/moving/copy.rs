//! Builds the slices that the source of a move sends to the destination: first all rows of the buckets, then the rows
//! that changed meanwhile.

use super::payload::{Payload, ReadPosition, TransferUnit};
use crate::storage::tracker::{ChangeTracker, RowKey};
use model::msgpack::{write_array_len, write_bin, write_uint};
use model::{BucketId, Code, Error, Result};
use sharding::BucketRange;
use sharding::moves::{CatchUpRounds, MoveView, PullAction, PullRequest, PullResponse, Source};
use std::cell::RefCell;
use std::collections::BTreeSet;
use wire::message::encode;

/// Maximum number and size of changed rows in one slice.
const CHANGED_MAX: usize = 1_024;
const CHANGED_BYTES_MAX: usize = 1 << 20;

/// The progress of the source's scan over the buckets of a move.
#[derive(Default)]
struct Scan {
    buckets: Vec<BucketId>,
    position: ReadPosition,
    /// Whether every bucket has been read once.
    is_complete: bool,
    /// Buckets to resend in full, for a destination that runs an older build.
    resend: BTreeSet<BucketId>,
}

pub struct MoveCopy {
    pub machine: Source<RowKey, ()>,
    pub rounds: CatchUpRounds,
    buckets: BucketRange,
    scan: Scan,
    /// The response with the latest slice, and how often it was requested again.
    latest: (Vec<u8>, u32),
}

/// A slice that is being read.
struct Slice<'a> {
    scan: &'a mut Scan,
    payload: Payload,
    changed: usize,
    scanned_bytes: usize,
    outcome: Result<()>,
}

impl Slice<'_> {
    fn take(&mut self, key: &RowKey) -> bool {
        if self.changed >= CHANGED_MAX || self.payload.size() >= CHANGED_BYTES_MAX || self.outcome.is_err() {
            return false;
        }
        self.changed += 1;
        match self.payload.granularity {
            TransferUnit::Rows => self.outcome = self.payload.add_changed(key),
            TransferUnit::Parts | TransferUnit::Buckets => _ = self.scan.resend.insert(key.bucket),
        }
        true
    }

    /// Continues the scan; returns whether nothing is left to read.
    fn scan(&mut self) -> bool {
        let (scan, before) = (&mut *self.scan, self.payload.size());
        if scan.position.bucket_index == scan.buckets.len() {
            (scan.buckets, scan.position) =
                (std::mem::take(&mut scan.resend).into_iter().collect(), ReadPosition::default());
        }
        self.outcome = self.outcome.clone().and_then(|()| self.payload.read(&scan.buckets, &mut scan.position));
        self.scanned_bytes = self.payload.size() - before;
        let is_at_end = self.outcome.is_ok() && scan.position.bucket_index == scan.buckets.len();
        scan.is_complete |= is_at_end;
        is_at_end && scan.resend.is_empty()
    }
}

impl MoveCopy {
    pub fn new(machine: Source<RowKey, ()>, buckets: BucketRange) -> Self {
        Self { machine, buckets, rounds: CatchUpRounds::default(), scan: Scan::default(), latest: Default::default() }
    }

    pub fn is_scan_complete(&self) -> bool {
        self.scan.is_complete
    }

    /// Collects the keys of changed rows. Errors: `Conflict` when changes were missed; the copy is then abandoned.
    pub fn collect_changes(&mut self, tracker: &ChangeTracker, is_closed: bool) -> Result<()> {
        let keys = tracker.take_changed_keys(is_closed).inspect_err(|_| self.machine.abandon_copy())?;
        if self.machine.serves_writes() {
            keys.into_iter().for_each(|key| self.machine.on_write(key));
        }
        Ok(())
    }

    /// Returns the encoded response `[PullResponse, catalog version, payload]`, and how many of its bytes are sent for
    /// the first time. Only a slice read while writes to the buckets are blocked can be the last.
    pub fn serve_pull(
        &mut self,
        view: &MoveView,
        pull: &PullRequest,
        reach: TransferUnit,
        is_closed: bool,
    ) -> Result<(Vec<u8>, usize)> {
        let backlog = self.machine.backlog();
        let slice = RefCell::new(Slice {
            scan: &mut self.scan,
            payload: Payload::new(reach),
            changed: 0,
            scanned_bytes: 0,
            outcome: Ok(()),
        });
        let scan = |cursor: Option<&()>| {
            let mut slice = slice.borrow_mut();
            if cursor.is_none() {
                *slice.scan = Scan { buckets: (self.buckets.first..=self.buckets.last).collect(), ..Scan::default() };
                self.rounds = CatchUpRounds::default();
            }
            let is_last = slice.scan() && is_closed && slice.changed == backlog;
            (!is_last).then_some(())
        };
        let answer = self.machine.pull(view, pull, |key| slice.borrow_mut().take(key), scan);
        let Slice { payload, changed, scanned_bytes, outcome, .. } = slice.into_inner();
        if let Err(error) = outcome {
            self.machine.abandon_copy();
            self.latest = (reply(&PullResponse::StartOver { copy: pull.copy.clone() }, &Payload::new(reach))?, 0);
            return Err(error);
        }
        self.rounds.on_sent(changed);
        let pulled = match answer {
            PullAction::Ignore => {
                return Err(Error::new(Code::Conflict, "a newer request for the move's rows has superseded this one"));
            }
            // An older build cannot store a part in which a row has the same unique key as a row of an earlier part.
            PullAction::SendAgain if reach == TransferUnit::Parts && self.latest.1 > 1 => {
                PullResponse::StartOver { copy: pull.copy.clone() }
            }
            PullAction::SendAgain => {
                log::info!("move of {}: the latest slice is sent again", self.buckets);
                self.latest.1 += 1;
                return Ok((self.latest.0.clone(), 0));
            }
            PullAction::Send(PullResponse::Later) => PullResponse::Later,
            PullAction::Send(PullResponse::StartOver { copy }) => PullResponse::StartOver { copy },
            PullAction::Send(PullResponse::Slice { copy, source, number, last, .. }) => {
                // Leave `changed` empty: the payload already contains the changed keys.
                self.latest =
                    (reply(&PullResponse::Slice { copy, source, number, last, changed: Vec::new() }, &payload)?, 0);
                return Ok((self.latest.0.clone(), scanned_bytes));
            }
        };
        Ok((reply(&pulled, &payload)?, 0))
    }
}

fn reply(pulled: &PullResponse<BucketId>, payload: &Payload) -> Result<Vec<u8>> {
    let mut reply = Vec::with_capacity(payload.size() + 256);
    write_array_len(&mut reply, 3);
    write_bin(&mut reply, &encode(pulled)?);
    write_uint(&mut reply, crate::storage::get()?.guard.borrow().version());
    payload.write(&mut reply);
    Ok(reply)
}
