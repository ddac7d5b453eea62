//! Reports the outcome of an instance's claims to the master. It retries persistently, because otherwise the tasks
//! would wait until their leases expire.

use crate::host::drain::{self, WorkKind};
use crate::host::{Deadline, fiber};
use crate::router;
use model::access::ADMIN;
use model::{Code, Result};
use tasks::TaskId;
use tasks::request::Request;

const REPORT_MS: u64 = 60_000;

/// Retries a request until it gets a response, even during a Raft election, when the router would give up.
pub fn send(request: &Request) -> Result<()> {
    let (router, deadline) = (router::get()?, Deadline::after_ms(REPORT_MS));
    loop {
        match router.task_request(ADMIN, request, deadline) {
            Err(error) if error.code.is_retryable() || error.code == Code::Unknown => {
                if deadline.has_passed() || fiber::is_cancelled() {
                    return Err(error);
                }
                router.changed.wait(Deadline::after_ms(1_000));
            }
            answer => return answer.map(drop),
        }
    }
}

/// Like `send`, but in the background.
pub fn send_in_background(request: Request) {
    _ = fiber::spawn("pico_task_report", move || {
        let _tracked = drain::track_work(WorkKind::Request);
        _ = send(&request);
    });
}

/// Releases the tasks of a claim that got no response but may have been committed. `at` is a task id that routes the
/// request to the master that got the claim.
pub fn release_unanswered_claim(at: TaskId, nonce: i64) {
    send_in_background(Request::Unclaim { at, nonce });
}
