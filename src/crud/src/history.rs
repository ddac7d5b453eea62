//! The log of row changes that all pinned snapshots of an instance share.
//!
//! A writer appends its change once, however many snapshots there are. A snapshot that is not being read only *holds*
//! its position in the log, and copies the changes from there into its `ReadView` when it is read next. Changes before
//! the oldest held position are freed.

use crate::read_view::Change;
use std::collections::{BTreeSet, VecDeque};

/// The maximum size of the changes from the oldest held position on.
pub const BYTES_MAX: u64 = 256 << 20;
/// Changes are stored and freed in chunks, so that neither takes long for a large log.
const CHUNK_CHANGES: usize = 1_024;

#[derive(Debug)]
struct Entry {
    change: Change,
    /// The size of all changes that were ever appended before it.
    bytes_before: u64,
}

#[derive(Debug, Default)]
pub struct History {
    /// All chunks but the last are full.
    chunks: VecDeque<Vec<Entry>>,
    /// The positions of the first stored change, and of the next one to be appended.
    first: u64,
    end: u64,
    bytes: u64,
    /// The held positions, each with the number of its holder.
    holds: BTreeSet<(u64, u64)>,
}

impl History {
    /// The position of the next change.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Appends a change, unless no position is held and so nobody would read it.
    pub fn push(&mut self, change: &Change) {
        if self.holds.is_empty() {
            return;
        }
        let entry = Entry { change: change.clone(), bytes_before: self.bytes };
        match self.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK_CHANGES) {
            Some(chunk) => chunk.push(entry),
            None => self.chunks.push_back(vec![entry]),
        }
        self.end += 1;
        self.bytes += change.bytes() as u64;
    }

    /// Changes the position that a snapshot holds; None stands for holding none. The new position must not be before
    /// the old one or, if there was none, before `end`.
    pub fn move_retained_position(&mut self, holder: u64, from: Option<u64>, to: Option<u64>) {
        if from != to {
            from.inspect(|position| _ = self.holds.remove(&(*position, holder)));
            self.holds.extend(to.map(|position| (position, holder)));
        }
    }

    /// The changes from a held position on, in the order in which they were made.
    pub fn since(&self, position: u64) -> impl Iterator<Item = &Change> {
        self.entries(position).map(|entry| &entry.change)
    }

    fn entries(&self, position: u64) -> impl Iterator<Item = &Entry> {
        let offset = position.saturating_sub(self.first) as usize;
        self.chunks.iter().skip(offset / CHUNK_CHANGES).flatten().skip(offset % CHUNK_CHANGES)
    }

    /// The holder of the oldest position, if the changes from there on exceed `BYTES_MAX`.
    pub fn snapshot_over_limit(&self) -> Option<u64> {
        let (position, holder) = self.holds.first()?;
        (self.bytes_since(*position) > BYTES_MAX).then_some(*holder)
    }

    /// The size of the changes from a held position on.
    pub fn bytes_since(&self, position: u64) -> u64 {
        self.entries(position).next().map_or(0, |entry| self.bytes - entry.bytes_before)
    }

    /// Frees one chunk of changes that nobody holds; returns whether there was one.
    pub fn trim(&mut self) -> bool {
        let oldest = self.holds.first().map_or(self.end, |(position, _)| *position);
        let freed = self.chunks.pop_front_if(|chunk| self.first + chunk.len() as u64 <= oldest);
        self.first += freed.as_ref().map_or(0, Vec::len) as u64;
        freed.is_some()
    }
}
