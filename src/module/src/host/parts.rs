//! Reassembles large requests that other instances send in parts.

use super::fiber;
use model::Result;
use std::cell::RefCell;
use std::time::Duration;
use wire::parts::{Part, RequestId, Requests};

/// A request is dropped when no part has arrived for this long: its sender has died or given up.
const PATIENCE: Duration = Duration::from_secs(30);

thread_local! {
    static REQUESTS: RefCell<Requests> = RefCell::default();
}

/// The state of a request after one call has arrived.
pub enum Arrived {
    /// The request was not split: the call has all arguments.
    All,
    /// More parts will follow.
    Part,
    /// The last part has arrived; holds the reassembled arguments.
    Last(Vec<u8>),
}

/// Errors: those of `wire::parts`; the request has not been executed then.
#[inline]
pub fn take(args: &[u8]) -> Result<Arrived> {
    match Part::read(args)? {
        None => Ok(Arrived::All),
        Some(part) => put_together(&part),
    }
}

fn put_together(part: &Part<'_>) -> Result<Arrived> {
    if part.offset == 0 {
        let request = part.request;
        fiber::spawn("pico_parts", move || forget_when_silent(request))?;
    }
    let whole = REQUESTS.with_borrow_mut(|requests| requests.take(part))?;
    Ok(whole.map_or(Arrived::Part, Arrived::Last))
}

/// Drops the request if it makes no progress. Returns once the request is complete or dropped.
fn forget_when_silent(request: RequestId) {
    let received = || REQUESTS.with_borrow(|requests| requests.received(request));
    let mut before = received();
    while before.is_some() {
        fiber::sleep(PATIENCE.as_secs_f64());
        let now = received();
        if now == before {
            REQUESTS.with_borrow_mut(|requests| requests.forget(request));
            return;
        }
        before = now;
    }
}
