//! Serialises the structures that instances exchange as a call's argument or result.
//!
//! They are encoded as maps, so an older reader skips unknown fields and a newer one uses defaults for missing ones.

use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};

/// Encodes a structure.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    rmp_serde::to_vec_named(value).map_err(|e| Error::internal(format!("a message cannot be encoded: {e}")))
}

/// Decodes a structure. Errors: `Argument` when the bytes are something else.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    rmp_serde::from_slice(bytes)
        .map_err(|e| Error::new(Code::Argument, format!("a message between instances cannot be read: {e}")))
}
