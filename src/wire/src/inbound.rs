//! A connection's receive buffer, which splits incoming bytes into frames.

use crate::FRAME_BYTES_MAX;
use crate::frame::{self, Frame};
use model::Result;

/// The space reserved for one read from the socket.
const READ_BYTES: usize = 64 << 10;
/// A buffer that has grown beyond this is freed once it is empty.
const KEEP_BYTES_MAX: usize = 1 << 20;

/// The receive buffer of one connection: the socket appends to it, and frames are consumed from its start.
pub struct Inbound {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    frame_bytes_max: usize,
    /// The remaining bytes of an oversized frame, to be discarded.
    bytes_to_skip: usize,
}

/// The next item received on a connection.
#[derive(Debug, PartialEq, Eq)]
pub enum InboundItem<'a> {
    Frame(Frame<'a>),
    /// A frame whose size in `bytes` exceeds the limit. It is discarded as it arrives.
    TooLarge {
        sync: u64,
        bytes: usize,
    },
}

impl Default for Inbound {
    fn default() -> Self {
        Self::new(FRAME_BYTES_MAX)
    }
}

impl Inbound {
    /// `frame_bytes_max` limits how much the peer can make this side buffer.
    pub fn new(frame_bytes_max: usize) -> Self {
        Self { bytes: Vec::new(), start: 0, end: 0, frame_bytes_max, bytes_to_skip: 0 }
    }

    /// Returns the free space to read into: never empty, and larger if a large frame is arriving.
    pub fn free_space(&mut self) -> &mut [u8] {
        let waiting = self.end - self.start;
        if waiting == 0 {
            (self.start, self.end) = (0, 0);
            if self.bytes.len() > KEEP_BYTES_MAX {
                self.bytes = Vec::new();
            }
        }
        let missing = if self.is_too_large() { 0 } else { self.next_frame_length().saturating_sub(waiting) };
        let wanted = missing.max(READ_BYTES);
        if self.bytes.len() - self.end < wanted.min(READ_BYTES / 4).max(missing) {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, waiting);
            if self.bytes.len() < waiting + wanted {
                self.bytes.resize(waiting + wanted, 0);
            }
        }
        &mut self.bytes[self.end..]
    }

    /// Records that `count` bytes were read into `free_space`.
    pub fn on_read(&mut self, count: usize) {
        assert!(count <= self.bytes.len() - self.end, "more bytes were read than there was space for");
        self.end += count;
    }

    /// Returns the length of the first buffered frame; 0 if it is not known yet.
    fn next_frame_length(&self) -> usize {
        frame::peek_length(&self.bytes[self.start..self.end]).unwrap_or(0)
    }

    fn is_too_large(&self) -> bool {
        self.next_frame_length() > self.frame_bytes_max
    }

    /// Returns the next complete frame, or reports an oversized one; None if more bytes are needed.
    ///
    /// Errors: `Argument` if the bytes are not a frame; the connection is then unusable.
    pub fn next_item(&mut self) -> Result<Option<InboundItem<'_>>> {
        self.skip_unwanted();
        if !self.is_too_large() {
            return Ok(self.frame()?.map(InboundItem::Frame));
        }
        if self.end - self.start < frame::HEADER_BYTES_MAX {
            return Ok(None);
        }
        let sync = frame::header(&self.bytes[self.start..self.end])?.sync;
        let bytes = self.next_frame_length();
        self.bytes_to_skip = bytes;
        self.skip_unwanted();
        Ok(Some(InboundItem::TooLarge { sync, bytes }))
    }

    fn skip_unwanted(&mut self) {
        let skipped = self.bytes_to_skip.min(self.end - self.start);
        self.start += skipped;
        self.bytes_to_skip -= skipped;
    }

    /// Returns the next complete frame; None if more bytes are needed.
    ///
    /// Errors: those of `frame::split`; the connection is then unusable.
    pub fn frame(&mut self) -> Result<Option<Frame<'_>>> {
        let Some((frame, len)) = frame::split(&self.bytes[self.start..self.end], self.frame_bytes_max)? else {
            return Ok(None);
        };
        self.start += len;
        Ok(Some(frame))
    }

    /// Takes `N` unframed bytes, such as the greeting.
    pub fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let bytes = self.bytes[self.start..self.end].first_chunk().copied()?;
        self.start += N;
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_oversized_frame_is_discarded_without_affecting_others() {
        const LIMIT: usize = 1 << 20;
        let mut stream = Vec::new();
        for (sync, size) in [(1, 10), (2, LIMIT + 1), (3, 10), (4, 5 * LIMIT), (5, LIMIT / 2)] {
            let mut object = Vec::new();
            model::msgpack::write_bin(&mut object, &vec![0; size]);
            frame::write_response(&mut stream, sync, Some(&object));
        }
        for piece in [1_000, 70_000, usize::MAX] {
            let mut inbound = Inbound::new(LIMIT);
            let (mut rest, mut came) = (&stream[..], Vec::new());
            while !rest.is_empty() {
                let space = inbound.free_space();
                assert!(space.len() <= 2 * LIMIT, "no memory is taken for it");
                let count = space.len().min(piece).min(rest.len());
                space[..count].copy_from_slice(&rest[..count]);
                rest = &rest[count..];
                inbound.on_read(count);
                while let Some(arrival) = inbound.next_item().unwrap() {
                    came.push(match arrival {
                        InboundItem::Frame(frame) => (frame.sync, true),
                        InboundItem::TooLarge { sync, .. } => (sync, false),
                    });
                }
            }
            assert_eq!(came, [(1, true), (2, false), (3, true), (4, false), (5, true)]);
        }
    }

    proptest! {
        #[test]
        fn frames_are_reassembled_from_reads_of_any_size(
            sizes in proptest::collection::vec(0usize..200_000, 1..8),
            piece in 1usize..100_000,
        ) {
            let mut stream = Vec::new();
            for (sync, size) in sizes.iter().enumerate() {
                let mut object = Vec::new();
                model::msgpack::write_bin(&mut object, &vec![sync as u8; *size]);
                frame::write_response(&mut stream, sync as u64, Some(&object));
            }
            let mut inbound = Inbound::default();
            let mut rest = &stream[..];
            let mut next = 0;
            while next < sizes.len() {
                let space = inbound.free_space();
                let count = space.len().min(piece).min(rest.len());
                space[..count].copy_from_slice(&rest[..count]);
                rest = &rest[count..];
                inbound.on_read(count);
                while let Some(frame) = inbound.frame().unwrap() {
                    prop_assert_eq!(frame.sync, next as u64);
                    prop_assert!(frame.body.len() >= sizes[next]);
                    next += 1;
                }
            }
            prop_assert!(rest.is_empty());
        }
    }
}
