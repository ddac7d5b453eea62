//! Serialises the structures that instances exchange as a call's argument or result.
//!
//! They are encoded as maps, so an older reader skips unknown fields and a newer one uses defaults for missing ones.

use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};

/// The decoder recurses, even to skip an unknown field. Its own limit is more than a fiber's stack is sure to hold.
const DEPTH_MAX: usize = 64;

/// Encodes a structure.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    rmp_serde::to_vec_named(value).map_err(|e| Error::internal(format!("a message cannot be encoded: {e}")))
}

/// Decodes a structure. Errors: `Argument` when the bytes are something else.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer).map_err(unreadable)
}

/// Like `decode`, for a recursive structure. Needs a deep stack.
pub fn decode_tree<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    rmp_serde::from_slice(bytes).map_err(unreadable)
}

fn unreadable(cause: impl std::fmt::Display) -> Error {
    Error::new(Code::Argument, format!("a message between instances cannot be read: {cause}"))
}
