//! What an instance tells a master about its claims. It insists: otherwise the tasks would wait out their leases.

use crate::host::drain::{self, Work};
use crate::host::{Deadline, fiber};
use crate::router;
use model::access::ADMIN;
use model::{Code, Result};
use tasks::Id;
use tasks::request::Request;

const REPORT_MS: u64 = 60_000;

/// Sends a request until it is answered, also through an election, in which the router gives up.
pub fn send(request: &Request) -> Result<()> {
    let (router, deadline) = (router::get()?, Deadline::after_ms(REPORT_MS));
    loop {
        match router.ask(ADMIN, request, deadline) {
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

/// The same without waiting for it.
pub fn post(request: Request) {
    _ = fiber::spawn("pico_task_report", move || {
        let _tracked = drain::track(Work::Request);
        _ = send(&request);
    });
}

/// Takes back a claim that may have been written at the master of `at`, and was not answered.
pub fn unclaim(at: Id, nonce: i64) {
    post(Request::Unclaim { at, nonce });
}
