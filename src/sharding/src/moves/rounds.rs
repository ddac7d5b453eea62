//! Decides when the source of a move pauses writes, and for how long at most.
//!
//! Writes continue during a copy, so changed rows must be sent again. A *round* sends all rows that had changed when it
//! began. Rounds usually shrink, say from 4096 rows to 1024 to 256, until the rest is too small for clients to notice a
//! pause. If they do not shrink, the copy would never end, so writes are paused for one more round.
//!
//! The pause is limited too: a source that does not finish in time resumes writes, copies another round, and may pause
//! twice as long in the next attempt.

/// Writes are paused as soon as no more than this many changed rows are left.
const TOUCHED_FEW: usize = 256;
/// A round counts as shrinking if it is smaller than this fraction of the previous one.
const SHRINKS_TO: (usize, usize) = (3, 4);
/// The maximum number of rounds after the scan, even if they keep shrinking.
const ROUNDS_MAX: u32 = 16;
/// The maximum time for which a move blocks writes in its first attempt; `CLOSED_MAX_MS` is the limit for any attempt.
const CLOSED_FIRST_MS: u64 = 40;
const CLOSED_MAX_MS: u64 = 60_000;

/// The catch-up rounds that follow the scan of one copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatchUpRounds {
    /// The number of changed rows when the current round began; None before the first.
    began_with: Option<usize>,
    /// The number of rows that the current round has yet to send.
    left: usize,
    count: u32,
    /// The number of write pauses that expired before all changed rows were sent.
    attempts: u32,
}

impl CatchUpRounds {
    /// Returns the longest time for which to pause writes now, or None to let them continue. Called before each slice
    /// after the scan, with the number of rows that changed since they were last sent.
    pub fn write_pause_ms(&mut self, touched: usize) -> Option<u64> {
        let closed_ms = (CLOSED_FIRST_MS << self.attempts.min(16)).min(CLOSED_MAX_MS);
        if touched <= TOUCHED_FEW {
            return Some(closed_ms);
        }
        if self.left > 0 {
            return None;
        }
        let (part, whole) = SHRINKS_TO;
        let shrinks = self.began_with.is_none_or(|before| touched * whole < before * part);
        if !shrinks || self.count >= ROUNDS_MAX {
            return Some(closed_ms);
        }
        (self.began_with, self.left) = (Some(touched), touched);
        self.count += 1;
        None
    }

    /// Records that a slice with this many changed rows was sent.
    pub fn on_sent(&mut self, touched: usize) {
        self.left = self.left.saturating_sub(touched);
    }

    /// Records that writes were resumed before everything was sent.
    pub fn on_writes_resumed(&mut self) {
        *self = Self { attempts: self.attempts.saturating_add(1), ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const A_SLICE: usize = 4;

    /// Copies while writers change `touch(round)` rows at the start of each round. Returns the number of slices sent
    /// before writes were paused, and the number of changed rows left then.
    fn copy(rounds: &mut CatchUpRounds, mut touched: usize, touch: impl Fn(u32) -> usize) -> (usize, usize) {
        for slices in 0.. {
            if rounds.write_pause_ms(touched).is_some() {
                return (slices, touched);
            }
            rounds.on_sent(A_SLICE);
            touched = rounds.left + touch(rounds.count);
        }
        unreachable!()
    }

    #[test]
    fn writes_are_paused_at_once_when_few_rows_changed() {
        assert_eq!(copy(&mut CatchUpRounds::default(), 0, |_| 0), (0, 0));
        assert_eq!(copy(&mut CatchUpRounds::default(), TOUCHED_FEW, |_| 100), (0, TOUCHED_FEW));
    }

    #[test]
    fn catch_up_rounds_continue_while_the_backlog_shrinks_until_few_rows_are_left() {
        let (slices, touched) = copy(&mut CatchUpRounds::default(), 4096, |round| 4096 >> round);
        assert_eq!((slices, touched), (1024 + 512 + 256 + 128, TOUCHED_FEW));
    }

    #[test]
    fn writes_are_paused_after_a_round_that_does_not_reduce_the_backlog() {
        assert_eq!(copy(&mut CatchUpRounds::default(), 1000, |_| 1000), (250, 1000));
    }

    #[test]
    fn the_pause_doubles_with_each_attempt_up_to_a_limit() {
        let mut rounds = CatchUpRounds::default();
        let mut bounds = vec![];
        for _ in 0..40 {
            bounds.push(rounds.write_pause_ms(1).unwrap());

            rounds.on_writes_resumed();
        }
        assert_eq!(bounds[..6], [40, 80, 160, 320, 640, 1_280]);
        assert_eq!(bounds[39], CLOSED_MAX_MS);
        assert_eq!(rounds.write_pause_ms(1000), None, "writers get a round between two attempts");
    }

    proptest! {
        /// Whatever writers do, the buckets are closed after a bounded number of slices.
        #[test]
        fn writes_are_eventually_paused(touches in proptest::collection::vec(0usize..1000, 64)) {
            let mut rounds = CatchUpRounds::default();
            let (slices, _) = copy(&mut rounds, touches[0], |round| touches[round as usize]);
            prop_assert!(rounds.count <= ROUNDS_MAX);
            prop_assert!(slices <= ROUNDS_MAX as usize * 1000 / A_SLICE);
        }
    }
}
