//! Splits a large request into parts, sent in order as calls of the same function. The response to the last part is the
//! result of the whole request.
//!
//! The arguments of a part are `[head, bytes]`. The head is a MessagePack extension that no other arguments begin with.
//! It has four eight-byte numbers: the sender, the request number, the total length, and the part's offset.

use model::msgpack::{Reader, write_array_len, write_bin, write_ext};
use model::{Code, Error, Result};
use std::collections::HashMap;

/// The size of a part; a request up to this size is sent whole. Nothing can overtake a part while it is being written,
/// not even Raft messages or master leases.
pub const PART_BYTES: usize = 4 << 20;
/// The maximum size of a request, which is that of a MessagePack string.
pub const REQUEST_BYTES_MAX: usize = u32::MAX as usize;

const EXT_TYPE: i8 = 112;
const HEAD_BYTES: usize = 32;
/// The MessagePack prefix that identifies a part of a split request: the headers of a two-element array and of an
/// extension of `HEAD_BYTES`.
const MARK: [u8; 4] = [0x92, 0xc7, HEAD_BYTES as u8, EXT_TYPE as u8];

/// Identifies a request by its sender's random id and a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId {
    pub sender: u64,
    pub number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestPart<'a> {
    pub request: RequestId,
    /// The length of the request.
    pub total: usize,
    pub offset: usize,
    pub bytes: &'a [u8],
}

/// Splits a request's arguments into parts.
pub fn split(request: RequestId, args: &[u8]) -> impl ExactSizeIterator<Item = RequestPart<'_>> {
    let part =
        move |(at, bytes): (usize, _)| RequestPart { request, total: args.len(), offset: at * PART_BYTES, bytes };
    args.chunks(PART_BYTES).enumerate().map(part)
}

impl<'a> RequestPart<'a> {
    /// Parses call arguments as a part; None if they are an ordinary request.
    ///
    /// Errors: `Argument` if the part is malformed.
    #[inline]
    pub fn read(args: &'a [u8]) -> Result<Option<Self>> {
        if args.starts_with(&MARK) { Self::read_marked(args).map(Some) } else { Ok(None) }
    }

    fn read_marked(args: &'a [u8]) -> Result<Self> {
        let (head, rest) = args[MARK.len()..].split_first_chunk::<HEAD_BYTES>().ok_or_else(broken)?;
        let (numbers, _) = head.as_chunks::<8>();
        let number = |at: usize| u64::from_be_bytes(numbers[at]);
        let request = RequestId { sender: number(0), number: number(1) };
        let bytes = Reader::new(rest).bin()?;
        let (total, offset) = (number(2) as usize, number(3) as usize);
        match offset.checked_add(bytes.len()) {
            Some(end) if end <= total && total <= REQUEST_BYTES_MAX && !bytes.is_empty() => {
                Ok(Self { request, total, offset, bytes })
            }
            _ => Err(broken()),
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        let numbers = [self.request.sender, self.request.number, self.total as u64, self.offset as u64];
        write_array_len(out, 2);
        write_ext(out, EXT_TYPE, numbers.map(u64::to_be_bytes).as_flattened());
        write_bin(out, self.bytes);
    }
}

fn broken() -> Error {
    Error::new(Code::Argument, "a part of a request cannot be read")
}

/// Reassembles requests from their parts.
#[derive(Default)]
pub struct RequestAssembler {
    incomplete: HashMap<RequestId, Vec<u8>>,
}

impl RequestAssembler {
    /// Adds a part, and returns the whole request if this was its last part.
    ///
    /// Errors: `NotReady` if an earlier part is missing, `Storage` if memory runs out. The request is then dropped.
    pub fn add_part(&mut self, part: &RequestPart<'_>) -> Result<Option<Vec<u8>>> {
        let mut bytes = self.incomplete.remove(&part.request).unwrap_or_default();
        if bytes.len() != part.offset {
            return Err(Error::new(Code::NotReady, "a large request is incomplete: one of its parts arrived too late"));
        }
        bytes.try_reserve_exact(part.total - part.offset).map_err(|_| {
            let message = format!("there is no memory for a request of {} MiB", part.total >> 20);
            Error::new(Code::Storage, message)
        })?;
        bytes.extend_from_slice(part.bytes);
        if bytes.len() == part.total {
            return Ok(Some(bytes));
        }
        self.incomplete.insert(part.request, bytes);
        Ok(None)
    }

    /// Returns the number of bytes received of a request; None if it is not in progress.
    pub fn received(&self, request: RequestId) -> Option<usize> {
        self.incomplete.get(&request).map(Vec::len)
    }

    /// Drops a request whose remaining parts did not arrive.
    pub fn forget(&mut self, request: RequestId) {
        self.incomplete.remove(&request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ID: RequestId = RequestId { sender: u64::MAX, number: 7 };

    /// The arguments of all parts.
    fn sent(id: RequestId, args: &[u8]) -> Vec<Vec<u8>> {
        let write = |part: RequestPart<'_>| {
            let mut out = Vec::new();
            part.write(&mut out);
            out
        };
        split(id, args).map(write).collect()
    }

    #[test]
    fn a_request_is_reassembled_when_its_last_part_arrives() {
        let args: Vec<u8> = (0..2 * PART_BYTES + 5).map(|at| at as u8).collect();
        let other = RequestId { number: 8, ..ID };
        let (first, second) = (sent(ID, &args), sent(other, &args[..PART_BYTES + 1]));
        assert_eq!((first.len(), second.len()), (3, 2));
        let mut requests = RequestAssembler::default();
        let mut take = |args: &[u8]| requests.add_part(&RequestPart::read(args).unwrap().unwrap());
        assert_eq!(take(&first[0]), Ok(None));
        assert_eq!(take(&second[0]), Ok(None));
        assert_eq!(take(&first[1]), Ok(None));
        assert!(take(&first[2]).unwrap().unwrap() == args);
        assert!(take(&second[1]).unwrap().unwrap() == args[..PART_BYTES + 1]);
        assert!(requests.incomplete.is_empty());
    }

    #[test]
    fn a_request_with_a_gap_is_dropped() {
        let parts = sent(ID, &vec![0; 3 * PART_BYTES]);
        let mut requests = RequestAssembler::default();
        requests.add_part(&RequestPart::read(&parts[0]).unwrap().unwrap()).unwrap();
        assert_eq!(requests.received(ID), Some(PART_BYTES));
        assert_eq!(
            requests.add_part(&RequestPart::read(&parts[2]).unwrap().unwrap()).unwrap_err().code,
            Code::NotReady
        );
        assert_eq!(requests.received(ID), None);
    }

    #[test]
    fn ordinary_arguments_are_not_parsed_as_a_part() {
        for args in [&[0x90][..], &[0x92, 1, 2], &[0x92, 0xc7, 3, 112, 0, 0, 0, 1], &[]] {
            assert_eq!(RequestPart::read(args), Ok(None));
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_a_part_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let args = [&MARK[..], &bytes].concat();
            if let Ok(Some(part)) = RequestPart::read(&args) {
                let _ = RequestAssembler::default().add_part(&part);
            }
        }
    }
}
