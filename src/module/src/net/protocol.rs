//! Protocol versions, for clusters of mixed builds: newer kinds of messages are sent only to instances that support
//! them.

use super::CallError;
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{Code, Result};
use std::sync::OnceLock;

/// The RPC that returns the end of an instance's Raft log and, as a fourth number, its protocol version.
pub const RAFT_LOG_END_RPC: &str = "picodata.peer.log_end";
/// The first protocol in which requests and slices of buckets may come in parts.
pub const VERSION_WITH_MULTIPART: u64 = 1;
/// The first protocol in which the rows of global tables come before the message of Raft's snapshot.
pub const VERSION_WITH_SNAPSHOT_CHUNKS: u64 = 2;
/// The first protocol with requests of the light executor. `docs/architecture/light.md` says which changes need another.
pub const VERSION_WITH_LIGHT_EXECUTOR: u64 = 3;
/// An environment variable with which tests simulate an older build, by setting a lower protocol version.
const VARIABLE: &str = "PICODATA_PROTOCOL";

/// This instance's protocol version.
pub fn own_version() -> u64 {
    static OWN: OnceLock<u64> = OnceLock::new();
    let chosen =
        || std::env::var(VARIABLE).ok().and_then(|number| number.parse().ok()).unwrap_or(VERSION_WITH_LIGHT_EXECUTOR);
    *OWN.get_or_init(chosen)
}

/// Writes the response of `RAFT_LOG_END_RPC`.
pub fn write_log_end(log_end: [u64; 3], out: &mut Vec<u8>) {
    let protocol = Some(own_version()).filter(|own| *own > 0);
    write_array_len(out, log_end.len() + usize::from(protocol.is_some()));
    log_end.into_iter().chain(protocol).for_each(|number| write_uint(out, number));
}

/// Returns the protocol version from a response to `RAFT_LOG_END_RPC`; 0 if the instance reports none.
///
/// Errors: the call's, such as `NotReady`.
pub fn parse_version(answer: Result<Vec<u8>, CallError>) -> Result<u64, CallError> {
    let number = |answer: &[u8]| -> Result<u64> {
        let mut reader = Reader::new(answer);
        if reader.array_len()? < 4 {
            return Ok(0);
        }
        (0..3).try_for_each(|_| reader.skip())?;
        reader.uint()
    };
    match answer {
        Ok(answer) => number(&answer).map_err(CallError::not_sent),
        // The instance is too old to have the procedure.
        Err(failure) if matches!(failure.error.code, Code::NoSuchFunction | Code::AccessDenied) => Ok(0),
        // Report any other failure as not sent: the request that needs the protocol version has not left this instance.
        Err(failure) => Err(CallError::not_sent(failure.error)),
    }
}
