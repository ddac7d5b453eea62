//! Builds the slices that the source of a move sends to the destination: first all rows of the buckets, then the rows
//! that changed meanwhile.

use super::payload::{Payload, Place, Reach};
use crate::storage::tracker::{RowKey, Tracker};
use model::msgpack::{write_array_len, write_bin, write_uint};
use model::{BucketId, Code, Error, Result};
use sharding::BucketRange;
use sharding::moves::{Answer, MoveView, Pull, Pulled, Rounds, Source};
use std::cell::RefCell;
use std::collections::BTreeSet;
use wire::message::encode;

/// Maximum number and size of changed rows in one slice.
const CHANGED_MAX: usize = 1_024;
const CHANGED_BYTES_MAX: usize = 1 << 20;

/// The progress of the scan over the buckets.
#[derive(Default)]
struct Scan {
    buckets: Vec<BucketId>,
    place: Place,
    /// Whether every bucket has been read once.
    is_through: bool,
    /// Buckets to resend in full, for a destination that runs an older build.
    again: BTreeSet<BucketId>,
}

pub struct Copy {
    pub machine: Source<RowKey, ()>,
    pub rounds: Rounds,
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
        match self.payload.reach {
            Reach::Rows => self.outcome = self.payload.add_changed(key),
            Reach::Parts | Reach::Buckets => _ = self.scan.again.insert(key.bucket),
        }
        true
    }

    /// Continues the scan; returns whether nothing is left to read.
    fn scan(&mut self) -> bool {
        let (scan, before) = (&mut *self.scan, self.payload.size());
        if scan.place.at == scan.buckets.len() {
            (scan.buckets, scan.place) = (std::mem::take(&mut scan.again).into_iter().collect(), Place::default());
        }
        self.outcome = self.outcome.clone().and_then(|()| self.payload.read(&scan.buckets, &mut scan.place));
        self.scanned_bytes = self.payload.size() - before;
        let is_at_end = self.outcome.is_ok() && scan.place.at == scan.buckets.len();
        scan.is_through |= is_at_end;
        is_at_end && scan.again.is_empty()
    }
}

impl Copy {
    pub fn new(machine: Source<RowKey, ()>, buckets: BucketRange) -> Self {
        Self { machine, buckets, rounds: Rounds::default(), scan: Scan::default(), latest: Default::default() }
    }

    pub fn is_scanned(&self) -> bool {
        self.scan.is_through
    }

    /// Collects the keys of changed rows. Errors: `Conflict` when changes were missed; the copy is then abandoned.
    pub fn note_changes(&mut self, tracker: &Tracker, is_closed: bool) -> Result<()> {
        let keys = tracker.take(is_closed).inspect_err(|_| self.machine.give_up_copy())?;
        if self.machine.writes() {
            keys.into_iter().for_each(|key| self.machine.wrote(key));
        }
        Ok(())
    }

    /// Returns the response `[pulled, catalog version, payload]`, and how many of its bytes are sent for the first
    /// time. Only a slice read while the buckets are closed can be the last.
    pub fn answer(&mut self, view: &MoveView, pull: &Pull, reach: Reach, is_closed: bool) -> Result<(Vec<u8>, usize)> {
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
                self.rounds = Rounds::default();
            }
            let is_last = slice.scan() && is_closed && slice.changed == backlog;
            (!is_last).then_some(())
        };
        let answer = self.machine.pull(view, pull, |key| slice.borrow_mut().take(key), scan);
        let Slice { payload, changed, scanned_bytes, outcome, .. } = slice.into_inner();
        if let Err(error) = outcome {
            self.machine.give_up_copy();
            self.latest = (reply(&Pulled::StartOver { copy: pull.copy.clone() }, &Payload::new(reach))?, 0);
            return Err(error);
        }
        self.rounds.sent(changed);
        let pulled = match answer {
            Answer::Nothing => return Err(Error::new(Code::Conflict, "the pull request is outdated")),
            // An older build cannot store a part in which a row has the same unique key as a row of an earlier part.
            Answer::SendAgain if reach == Reach::Parts && self.latest.1 > 1 => {
                Pulled::StartOver { copy: pull.copy.clone() }
            }
            Answer::SendAgain => {
                log::info!("move of {}: the latest slice is sent again", self.buckets);
                self.latest.1 += 1;
                return Ok((self.latest.0.clone(), 0));
            }
            Answer::Send(Pulled::Later) => Pulled::Later,
            Answer::Send(Pulled::StartOver { copy }) => Pulled::StartOver { copy },
            Answer::Send(Pulled::Slice { copy, source, number, last, .. }) => {
                // The changed keys are in the payload.
                self.latest = (reply(&Pulled::Slice { copy, source, number, last, changed: Vec::new() }, &payload)?, 0);
                return Ok((self.latest.0.clone(), scanned_bytes));
            }
        };
        Ok((reply(&pulled, &payload)?, 0))
    }
}

fn reply(pulled: &Pulled<BucketId>, payload: &Payload) -> Result<Vec<u8>> {
    let mut reply = Vec::with_capacity(payload.size() + 256);
    write_array_len(&mut reply, 3);
    write_bin(&mut reply, &encode(pulled)?);
    write_uint(&mut reply, crate::storage::get()?.guard.borrow().version());
    payload.write(&mut reply);
    Ok(reply)
}
