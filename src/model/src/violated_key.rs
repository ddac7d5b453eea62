//! The key of a unique or foreign key violation, as a detail of its error.
//!
//! It holds values that the client may not be allowed to read. So it is not text yet: the instance that serves the
//! client checks the privilege, and formats the values for the session.

use crate::error::{Error, Result};
use crate::ids::TableId;
use crate::msgpack::{self, Reader};
use serde::{Deserialize, Serialize};

/// An error leaves out a key whose stored values are longer than this together.
const VALUES_BYTES_MAX: usize = 2_048;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViolatedKey {
    /// The table that the values are from.
    pub table: TableId,
    /// The position of each column, with its value in stored form.
    pub parts: Vec<(usize, Vec<u8>)>,
    pub fault: KeyFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyFault {
    Duplicate,
    /// This parent table lacks the key.
    MissingFrom(TableId),
    /// This child table has rows with the key.
    ReferencedFrom(TableId),
}

impl ViolatedKey {
    /// Takes the stored value of each column. Returns None if one is missing, or if they are too long.
    pub fn new<'v>(
        table: TableId,
        columns: &[usize],
        values: impl Iterator<Item = Option<&'v [u8]>>,
        fault: KeyFault,
    ) -> Option<Self> {
        let (mut parts, mut bytes_left) = (Vec::with_capacity(columns.len()), VALUES_BYTES_MAX);
        for (column, value) in columns.iter().zip(values) {
            let value = value?;
            bytes_left = bytes_left.checked_sub(value.len())?;
            parts.push((*column, value.to_vec()));
        }
        Some(Self { table, parts, fault })
    }

    /// Appends the key as one MessagePack array.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let (kind, other) = match self.fault {
            KeyFault::Duplicate => (0, 0),
            KeyFault::MissingFrom(parent) => (1, parent),
            KeyFault::ReferencedFrom(child) => (2, child),
        };
        msgpack::write_array_len(out, 4);
        for number in [self.table, kind, other] {
            msgpack::write_uint(out, number.into());
        }
        msgpack::write_map_len(out, self.parts.len());
        for (column, value) in &self.parts {
            msgpack::write_uint(out, *column as u64);
            msgpack::write_bin(out, value);
        }
    }

    /// Consumes the output of `write`.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self> {
        let malformed = || Error::internal("the key in an error from another instance is malformed");
        reader.array_len()?;
        let mut number = || -> Result<u32> { u32::try_from(reader.uint()?).map_err(|_| malformed()) };
        let table = number()?;
        let fault = match (number()?, number()?) {
            (0, _) => KeyFault::Duplicate,
            (1, parent) => KeyFault::MissingFrom(parent),
            (2, child) => KeyFault::ReferencedFrom(child),
            _ => return Err(malformed()),
        };
        let mut parts = Vec::new();
        for _ in 0..reader.map_len()? {
            parts.push((reader.uint()? as usize, reader.bin()?.to_vec()));
        }
        Ok(Self { table, parts, fault })
    }
}
