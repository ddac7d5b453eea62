//! Random numbers from the operating system.

use model::{Code, Error, Result};
use std::hash::{BuildHasher, RandomState};

/// Sixteen random bytes. On any thread.
///
/// Errors: `Storage` when `getrandom` fails.
pub fn bytes() -> Result<[u8; 16]> {
    let mut bytes = [0u8; 16];
    // SAFETY: writes at most `bytes.len()` bytes; requests of up to 256 bytes are never cut short.
    let written = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    if written != bytes.len() as isize {
        return Err(Error::new(Code::Storage, "cannot get random numbers from the operating system"));
    }
    Ok(bytes)
}

/// Returns an unpredictable number without a system call: SipHash under a random key that differs in each call.
pub fn number() -> i64 {
    RandomState::new().hash_one(()) as i64
}
