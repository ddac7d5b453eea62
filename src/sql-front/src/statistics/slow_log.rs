//! Limits the rate of the slow-query log. On an overloaded instance every statement is slow, and writing a line for each
//! would slow it down further.

const LINES_PER_S_MAX: u32 = 100;

#[derive(Default)]
pub struct SlowLogLimit {
    /// The second of the last line, and the number of lines in it.
    second: u64,
    lines: u32,
    skipped: u64,
}

impl SlowLogLimit {
    /// Returns None if a line must be skipped. Otherwise returns the number of lines skipped since the previous one.
    pub fn admit(&mut self, now_ns: u64) -> Option<u64> {
        let second = now_ns / 1_000_000_000;
        if second != self.second {
            (self.second, self.lines) = (second, 0);
        }
        if self.lines == LINES_PER_S_MAX {
            self.skipped += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}
