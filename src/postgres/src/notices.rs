//! The notices that a session has queued for its client, who receives them before the running statement's result.

use crate::session::Severity;
use model::{Code, Error, sqlstate};

/// The limits on the notices of one statement. A warning takes the place of all further ones.
const COUNT_MAX: usize = 10_000;
const BYTES_MAX: usize = 16 << 20;

/// A notice with all its fields, which are those of an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedNotice {
    pub severity: Severity,
    pub content: Error,
}

#[derive(Debug, Default)]
pub(crate) struct NoticeQueue {
    notices: Vec<QueuedNotice>,
    bytes: usize,
    is_full: bool,
    /// The number of notices that preceded the first attempt at the running statement.
    attempt_start: Option<usize>,
}

impl NoticeQueue {
    pub fn push(&mut self, notice: QueuedNotice) {
        if self.is_full {
            return;
        }
        let detail = notice.content.details.as_ref().and_then(|details| details.detail.as_ref());
        let texts = [Some(&notice.content.message), notice.content.hint.as_ref(), detail];
        self.bytes += texts.into_iter().flatten().map(String::len).sum::<usize>();
        self.is_full = self.notices.len() >= COUNT_MAX || self.bytes > BYTES_MAX;
        self.notices.push(if self.is_full { overflow_warning() } else { notice });
    }

    /// Drops the notices of the statement's earlier attempts, which the next one sends again.
    pub fn begin_attempt(&mut self) {
        let start = *self.attempt_start.get_or_insert(self.notices.len());
        self.notices.truncate(start);
        (self.bytes, self.is_full) = (0, false);
    }

    pub fn take(&mut self) -> Vec<QueuedNotice> {
        std::mem::take(self).notices
    }
}

fn overflow_warning() -> QueuedNotice {
    let mib = BYTES_MAX >> 20;
    let message = format!("further notices are dropped: a statement sends at most {COUNT_MAX}, of {mib} MiB together");
    QueuedNotice {
        severity: Severity::Warning,
        content: Error::precise(Code::LimitExceeded, sqlstate::WARNING, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(message: &str) -> QueuedNotice {
        QueuedNotice { severity: Severity::Notice, content: Error::new(Code::Procedure, message) }
    }

    #[test]
    fn a_retry_repeats_no_notice() {
        let mut queue = NoticeQueue::default();
        queue.push(notice("before"));
        for _ in 0..2 {
            queue.begin_attempt();
            queue.push(notice("raised"));
        }
        assert_eq!(queue.take(), [notice("before"), notice("raised")]);
    }

    #[test]
    fn one_warning_replaces_the_notices_beyond_the_limit() {
        let mut queue = NoticeQueue::default();
        (0..2 * COUNT_MAX).for_each(|_| queue.push(notice("raised")));
        assert_eq!(queue.take()[COUNT_MAX..], [overflow_warning()]);
    }
}
