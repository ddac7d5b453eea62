//! Random UUIDs.

use model::{Code, Error, Result};
use std::fs::File;
use std::io::Read;

/// A random UUID (version 4) as text.
pub fn random() -> Result<String> {
    let mut bytes = [0u8; 16];
    let read = File::open("/dev/urandom").and_then(|mut source| source.read_exact(&mut bytes));
    read.map_err(|e| Error::new(Code::Storage, format!("cannot read /dev/urandom: {e}")))?;
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Ok(model::Value::Uuid(bytes).to_string())
}
