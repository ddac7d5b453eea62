//! The secrets on this machine: the files that the options name, and the cluster secret that Tarantool accepts.

use crate::host::lua::internal;
use boot::secrets::FILE_BYTES_MAX;
use model::Result;
use std::fs::{self, File};
use std::io::{self, Read};
use wire::message::{decode, encode};

/// Reads a file of secrets. A pipe is refused: it could block the tx thread, and cannot be read again.
pub fn read_file(path: &str) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether other instances can log in here with this secret.
pub fn is_accepted(secret: &str) -> Result<bool> {
    decode(&internal::USERS.call_msgpack("accepts", &encode(&(secret,))?)?)
}

/// Makes this the only secret with which other instances can log in. The instance must be writable; its replicas
/// receive the change by replication.
pub fn accept(secret: &str) -> Result<()> {
    internal::USERS.call_msgpack("change_secret", &encode(&(secret,))?).map(drop)
}
