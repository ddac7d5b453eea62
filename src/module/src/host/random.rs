//! Randomness of the system.

use model::{Code, Error, Result};
use std::hash::{BuildHasher, RandomState};

/// Sixteen random bytes. On any thread.
///
/// Errors: `Storage` when the system has none.
pub fn bytes() -> Result<[u8; 16]> {
    let mut bytes = [0u8; 16];
    // SAFETY: writes at most as many bytes as there are; up to 256 come all at once.
    let written = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    if written != bytes.len() as isize {
        return Err(Error::new(Code::Storage, "the system has no random numbers"));
    }
    Ok(bytes)
}

/// A number that nobody can foresee, without a system call: SipHash under a key that is random and never the same.
pub fn number() -> i64 {
    RandomState::new().hash_one(()) as i64
}
