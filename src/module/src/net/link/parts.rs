//! Sends large requests in parts, so that other requests can go in between. The other side reassembles a request before
//! executing it (`host::reassembly`).

use super::{Link, Outcome, PendingCallGuard};
use crate::host::Deadline;
use crate::host::clock;
use crate::net::protocol::{self, RAFT_LOG_END_RPC};
use crate::net::{BATCH_PROCEDURE, CallError, Priority, RequestStatus};
use model::{Code, Error};
use std::cell::Cell;
use std::collections::VecDeque;
use wire::batch::{self, BatchArgs};
use wire::parts::{self, REQUEST_BYTES_MAX, RequestId};

/// The most unacknowledged parts.
const IN_FLIGHT_MAX: usize = 4;
/// The size limit of one operation. It is one transaction that blocks its master, and a much longer one would make the
/// master look dead.
const OPERATION_BYTES_MAX: usize = 256 << 20;

tx_local! {
    /// This process's random sender id, and its request count.
    static REQUESTS: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// Returns a request id that is unique across processes.
fn next_request() -> RequestId {
    let (sender, number) = REQUESTS.get();
    let sender = if sender == 0 { random() } else { sender };
    REQUESTS.set((sender, number + 1));
    RequestId { sender, number }
}

fn random() -> u64 {
    let mut bytes = [0; 8];
    // SAFETY: the pointer and length describe `bytes`; such a small request is never cut short.
    let filled = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    if filled == bytes.len() as isize { u64::from_ne_bytes(bytes) | 1 } else { clock::precise_ns() | 1 }
}

impl Link {
    /// Whether the other side supports this protocol version.
    pub fn supports(&self, protocol: u64, deadline: Deadline) -> Result<bool, CallError> {
        if self.protocol.get().is_none() {
            let answer = self.call_whole(RAFT_LOG_END_RPC, &[0x90], Priority::Normal, deadline);
            self.protocol.set(Some(protocol::parse_version(answer)?));
        }
        Ok(self.protocol.get() >= Some(protocol))
    }

    /// Checks that the other side accepts a request of this size.
    ///
    /// Errors: `LimitExceeded` when it does not; any error from querying its protocol version.
    pub fn check_size(&self, bytes: usize, deadline: Deadline) -> Result<(), CallError> {
        let max = if self.supports(protocol::VERSION_WITH_MULTIPART, deadline)? {
            OPERATION_BYTES_MAX
        } else {
            super::ARGS_BYTES_MAX
        };
        if bytes > max { Err(CallError::not_sent(self.too_large_error(bytes, max))) } else { Ok(()) }
    }

    pub(super) fn too_large_error(&self, bytes: usize, bytes_max: usize) -> Error {
        let (mib, max) = (bytes.div_ceil(1 << 20), bytes_max >> 20);
        let message = format!("a request of {mib} MiB is too large for {}, which accepts {max} MiB", self.address);
        let hint = match self.protocol.get() {
            Some(protocol::VERSION_WITH_MULTIPART..) => "write less at once",
            _ => "write less at once, or upgrade that instance to this version",
        };
        Error::new(Code::LimitExceeded, message).with_hint(hint)
    }

    /// Sends a large operation in a batch of its own, so that it does not delay others.
    pub(super) fn call_in_own_batch(&self, operation: &[u8], deadline: Deadline) -> Outcome {
        self.check_size(operation.len(), deadline)?;
        let mut batch = BatchArgs::default();
        batch.push(operation);
        let answer = self.call(BATCH_PROCEDURE, batch.finish(), Priority::Normal, deadline)?;
        match batch::split_results(&answer).as_deref() {
            Ok([answer]) => Ok(answer.to_vec()),
            _ => Err(CallError::after_send(self.malformed_batch_error())),
        }
    }

    pub(super) fn call_in_parts(
        &self,
        procedure: &str,
        args: &[u8],
        priority: Priority,
        deadline: Deadline,
    ) -> Outcome {
        if args.len() > REQUEST_BYTES_MAX {
            return Err(CallError::not_sent(self.too_large_error(args.len(), REQUEST_BYTES_MAX)));
        }
        let mut parts = parts::split(next_request(), args);
        let mut in_flight = VecDeque::new();
        let mut bytes = Vec::new();
        while let Some(part) = parts.next() {
            let is_last = parts.len() == 0;
            while in_flight.len() >= IN_FLIGHT_MAX || is_last && !in_flight.is_empty() {
                self.await_part(in_flight.pop_front())?;
            }
            bytes.clear();
            part.write(&mut bytes);
            if is_last {
                return self.call_whole(procedure, &bytes, priority, deadline);
            }
            in_flight.push_back(self.push_call(procedure, &bytes, priority, deadline)?);
        }
        Err(CallError::not_sent(Error::internal("a multi-part request has no parts")))
    }

    /// Waits until a part is acknowledged. A failure counts as `NotSent`: nothing runs until the last part arrives.
    fn await_part(&self, part: Option<PendingCallGuard<'_>>) -> Result<(), CallError> {
        let Some(part) = part else { return Ok(()) };
        self.await_outcome(&part).map(drop).map_err(|failure| CallError { status: RequestStatus::NotSent, ..failure })
    }
}
