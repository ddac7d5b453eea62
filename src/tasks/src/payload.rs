//! Validates the arguments and results of tasks, which may be any MessagePack that Lua can decode.

use model::msgpack::{DEPTH_MAX, Reader};
use model::{Code, Error, Result, Value};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub const BYTES_MAX: usize = 512 << 10;

/// Validates a payload, named `what` in errors, and returns a fingerprint of its value. The fingerprint ignores the
/// order of map entries and the width of numbers, which differ between clients.
///
/// Errors: `LimitExceeded` if it is too large or too deep; `Argument` if it cannot be decoded.
pub fn check(what: &str, bytes: &[u8]) -> Result<u64> {
    if bytes.len() > BYTES_MAX {
        let message = format!("{what}: {} KiB exceed the limit of {} KiB", bytes.len().div_ceil(1024), BYTES_MAX >> 10);
        return Err(Error::new(Code::LimitExceeded, message).with_hint("put the data into a table and pass its key"));
    }
    fingerprint(&mut Reader::new(bytes), 0).map_err(|error| error.with_subject(what))
}

fn fingerprint(reader: &mut Reader<'_>, depth: usize) -> Result<u64> {
    if depth > DEPTH_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("maps and arrays nest deeper than {DEPTH_MAX}")));
    }
    let mix = |before: u64, next: u64| xxh3_64_with_seed(&next.to_le_bytes(), before);
    let inner = |reader: &mut Reader<'_>| fingerprint(reader, depth + 1);
    match reader.peek()? {
        0x80..=0x8f | 0xde | 0xdf => {
            (0..reader.map_len()?).try_fold(0, |sum: u64, _| Ok(sum.wrapping_add(mix(inner(reader)?, inner(reader)?))))
        }
        0x90..=0x9f | 0xdc | 0xdd => (0..reader.array_len()?).try_fold(0, |before, _| Ok(mix(before, inner(reader)?))),
        0xa0..=0xbf | 0xd9..=0xdb => reader.str_bytes().map(xxh3_64),
        0xc4..=0xc6 => reader.bin().map(xxh3_64),
        _ => Ok(match reader.value()? {
            Value::Integer(number) => mix(1, number as u64),
            Value::Double(number) if number as i64 as f64 == number => mix(1, number as i64 as u64),
            other => xxh3_64_with_seed(other.to_string().as_bytes(), 2),
        }),
    }
}
