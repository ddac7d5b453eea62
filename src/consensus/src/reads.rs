//! Tracks linearizable reads, which use Raft's ReadIndex protocol.
//!
//! All reads that arrive before one `Ready` share one request to the leader. A request that is lost, or that a newly
//! elected leader drops, is simply repeated: the response to a later request covers all earlier reads.

use crate::config::Config;
use crate::rng::Rng;
use model::{Code, Error, RaftId, Result};
use std::collections::VecDeque;

/// The length of the id (ticket) of a ReadIndex request: the Raft id, a nonce of this process, and the request number.
pub(crate) const READ_REQUEST_ID_BYTES: usize = 24;

#[derive(Debug)]
pub(crate) struct PendingReads {
    raft_id: RaftId,
    /// Distinguishes the tickets of this start from those of an earlier one, whose late responses would be stale.
    nonce: u64,
    reads_max: usize,
    /// The number of the last request sent.
    last_request: u64,
    ticks_since_request: u32,
    /// Reads that wait for the leader, oldest first, as (ReadIndex request number, context). Requests above
    /// `last_request` are not sent yet.
    waiting: VecDeque<(u64, u64)>,
    /// Reads that the leader has confirmed, as (log index that must be applied first, context).
    answered: Vec<(u64, u64)>,
}

impl PendingReads {
    pub fn new(config: &Config, rng: &mut Rng) -> Self {
        Self {
            raft_id: config.raft_id,
            nonce: rng.next_u64(),
            reads_max: config.reads_max,
            last_request: 0,
            ticks_since_request: 0,
            waiting: VecDeque::new(),
            answered: Vec::new(),
        }
    }

    pub fn add(&mut self, context: u64) -> Result<()> {
        if self.waiting.len() + self.answered.len() >= self.reads_max {
            return Err(Error::new(Code::LimitExceeded, format!("more than {} reads wait for Raft", self.reads_max)));
        }
        self.waiting.push_back((self.last_request + 1, context));
        Ok(())
    }

    /// Drops a read that nobody waits for any more.
    pub fn forget(&mut self, context: u64) {
        self.waiting.retain(|(_, waiting)| *waiting != context);
        self.answered.retain(|(_, answered)| *answered != context);
    }

    /// Whether there are reads that no sent request covers.
    pub fn is_request_due(&self) -> bool {
        self.waiting.back().is_some_and(|(request, _)| *request > self.last_request)
    }

    /// Starts the next ReadIndex request and returns its unique id.
    pub fn next_request(&mut self) -> [u8; READ_REQUEST_ID_BYTES] {
        self.last_request += 1;
        self.ticks_since_request = 0;
        let mut ticket = [0; READ_REQUEST_ID_BYTES];
        ticket[..8].copy_from_slice(&self.raft_id.to_be_bytes());
        ticket[8..16].copy_from_slice(&self.nonce.to_be_bytes());
        ticket[16..].copy_from_slice(&self.last_request.to_be_bytes());
        ticket
    }

    /// Advances the timer. Returns true if the request must be repeated.
    pub fn tick(&mut self, timeout_ticks: u32) -> bool {
        self.ticks_since_request = self.ticks_since_request.saturating_add(1);
        !self.waiting.is_empty() && self.ticks_since_request >= timeout_ticks
    }

    /// Records the leader's response: its commit index when the request arrived. Tickets of other nodes or starts are
    /// ignored.
    pub fn on_response(&mut self, ticket: &[u8], index: u64) {
        let Some((head, request)) = ticket.split_at_checked(16) else { return };
        let Ok(request) = request.try_into().map(u64::from_be_bytes) else { return };
        let is_ours = head[..8] == self.raft_id.to_be_bytes() && head[8..] == self.nonce.to_be_bytes();
        if !is_ours || request > self.last_request {
            return;
        }
        while let Some((_, context)) = self.waiting.pop_front_if(|(asked, _)| *asked <= request) {
            self.answered.push((index, context));
        }
    }

    pub fn is_servable(&self, applied: u64) -> bool {
        self.answered.iter().any(|(index, _)| *index <= applied)
    }

    /// Removes the reads that can be served once `applied` is applied, and returns their contexts.
    pub fn take_servable(&mut self, applied: u64) -> Vec<u64> {
        self.answered.extract_if(.., |(index, _)| *index <= applied).map(|(_, context)| context).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(seed: u64) -> PendingReads {
        PendingReads::new(&Config { reads_max: 3, ..Config::new(1, seed) }, &mut Rng::new(seed))
    }

    #[test]
    fn a_later_response_covers_all_earlier_reads() {
        let mut reads = reads(1);
        reads.add(10).unwrap();
        reads.next_request();
        reads.add(11).unwrap();
        assert!(reads.is_request_due());
        let second = reads.next_request();
        reads.add(12).unwrap();
        reads.on_response(&second, 7);
        assert_eq!(reads.take_servable(6), []);
        assert_eq!(reads.take_servable(7), [10, 11]);
        assert!(reads.is_request_due(), "12 came after the second request");
    }

    #[test]
    fn an_earlier_response_does_not_cover_later_reads() {
        let mut reads = reads(1);
        reads.add(10).unwrap();
        let first = reads.next_request();
        reads.add(11).unwrap();
        reads.next_request();
        reads.on_response(&first, 7);
        assert_eq!(reads.take_servable(9), [10]);
        assert!(reads.tick(1), "11 still waits");
    }

    #[test]
    fn a_dropped_read_is_not_requested_again() {
        let mut reads = reads(1);
        reads.add(10).unwrap();
        let first = reads.next_request();
        reads.add(11).unwrap();
        reads.forget(11);
        assert!(!reads.is_request_due());
        assert!(reads.tick(1));
        reads.on_response(&first, 7);
        reads.forget(10);
        assert!(!reads.tick(1));
        assert_eq!(reads.take_servable(9), []);
    }

    #[test]
    fn responses_to_unknown_requests_are_ignored_and_pending_reads_are_limited() {
        let (mut ours, mut restarted) = (reads(1), reads(2));
        ours.add(1).unwrap();
        restarted.add(2).unwrap();
        ours.next_request();
        ours.on_response(&restarted.next_request(), 5);
        ours.on_response(b"", 5);
        ours.on_response(&[0; 17], 5);
        assert!(!ours.is_servable(9));
        ours.add(2).unwrap();
        ours.add(3).unwrap();
        assert_eq!(ours.add(4).unwrap_err().code, Code::LimitExceeded);
    }
}
