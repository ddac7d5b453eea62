//! The order in which follow-ups for ordered queues leave a master.
//!
//! Follow-ups with the same cause key, own key and queue form a stream. Each is sent only after the previous one has
//! arrived, so the destination can simply order tasks by arrival.

use crate::id::hash;
use crate::{Id, Task};
use std::collections::BTreeSet;

/// The key hashes of the cause and of the follow-up, and the hash of the queue.
type Line = (i64, i64, i64);

/// Outgoing rows by stream, write time and number.
#[derive(Debug, Default)]
pub(crate) struct Outbox(BTreeSet<(Line, i64, i64)>);

fn line_of(outgoing: &Task) -> Line {
    (outgoing.home, outgoing.link_home.unwrap_or_default(), hash(outgoing.queue()))
}

impl Outbox {
    pub fn note(&mut self, outgoing: &Task, is_present: bool) {
        let entry = (line_of(outgoing), outgoing.created_us, outgoing.number);
        _ = if is_present { self.0.insert(entry) } else { self.0.remove(&entry) };
    }

    /// The rows in the same stream as this one, in order.
    pub fn line(&self, outgoing: &Task) -> impl Iterator<Item = Id> + use<'_> {
        let line = line_of(outgoing);
        let entries = self.0.range((line, i64::MIN, i64::MIN)..=(line, i64::MAX, i64::MAX));
        entries.map(|&((home, ..), _, number)| Id { home, number })
    }

    pub fn retain(&mut self, stays: impl Fn(&Id) -> bool) {
        self.0.retain(|&((home, ..), _, number)| stays(&Id { home, number }));
    }
}
