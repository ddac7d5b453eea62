//! The copy that the destination of a move is given, slice by slice: all rows of the buckets, and again those that change.

use super::payload::{Payload, Place, Reach};
use crate::storage::tracker::{RowKey, Tracker};
use model::msgpack::{write_array_len, write_bin, write_uint};
use model::{BucketId, Code, Error, Result};
use sharding::BucketRange;
use sharding::moves::{Answer, MoveView, Pull, Pulled, Rounds, Source};
use std::cell::RefCell;
use std::collections::BTreeSet;
use wire::message::encode;

/// Changed rows in one slice, and their bytes.
const CHANGED_MAX: usize = 1_024;
const CHANGED_BYTES_MAX: usize = 1 << 20;

/// How far the buckets are read.
#[derive(Default)]
struct Scan {
    buckets: Vec<BucketId>,
    place: Place,
    /// Whether all were read once.
    is_through: bool,
    /// Buckets that go again as a whole, to an older build.
    again: BTreeSet<BucketId>,
}

pub struct Copy {
    pub machine: Source<RowKey, ()>,
    pub rounds: Rounds,
    buckets: BucketRange,
    scan: Scan,
    /// The answer with the latest slice, and how often it was asked for again.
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

    /// Reads on; returns whether nothing is left to read.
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

    /// Takes over which rows have changed. Errors: `Conflict` when that is not known; the copy is given up.
    pub fn note_changes(&mut self, tracker: &Tracker, is_closed: bool) -> Result<()> {
        let keys = tracker.take(is_closed).inspect_err(|_| self.machine.give_up_copy())?;
        if self.machine.writes() {
            keys.into_iter().for_each(|key| self.machine.wrote(key));
        }
        Ok(())
    }

    /// Returns `[pulled, catalog version, payload]`, and how many of its bytes are sent for the first time. Only a slice that
    /// is read while the buckets are closed can be the last.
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
            Answer::Nothing => return Err(Error::new(Code::Conflict, "the pull is one from long ago")),
            // An older build can not store a part that has the unique key of a row in an earlier one.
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
