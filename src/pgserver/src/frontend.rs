//! Splits the bytes from a client into messages, and decodes them. It does no I/O.
//!
//! A length is checked as soon as it has arrived, and no memory is reserved for it. A body is checked before `pgwire`
//! decodes it, because that crate replaces invalid UTF-8, reads a string without its terminator as empty, and ignores
//! bytes that are left over. Each of these would run another statement than the one that was sent.

use crate::error::{ReadError, protocol_violation};
use bytes::{Buf, BytesMut};
use model::{Code, Error, Result, sqlstate};
use pgwire::error::PgWireResult;
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage};
use postgres::encoding::Encoding;

/// The limit on messages that carry statements, parameters or the data of COPY.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The limit on all other messages, including those before login. It is PostgreSQL's.
pub const SMALL_MESSAGE_BYTES_MAX: usize = 10_000;
const LENGTH_BYTES: usize = 4;

/// Takes the next message of a session from the buffer. Returns None if it is incomplete.
pub fn decode(input: &mut BytesMut) -> Result<Option<PgWireFrontendMessage>, ReadError> {
    decode_from(input, Encoding::UTF8)
}

/// Like `decode`, for a client with any encoding. Parameters and the data of COPY are not converted.
pub fn decode_from(input: &mut BytesMut, encoding: Encoding) -> Result<Option<PgWireFrontendMessage>, ReadError> {
    let Some(&message_type) = input.first() else { return Ok(None) };
    let bytes_max = match message_type {
        b'Q' | b'P' | b'B' | b'd' | b'F' => MESSAGE_BYTES_MAX,
        b'C' | b'D' | b'E' | b'H' | b'S' | b'X' | b'c' | b'f' => SMALL_MESSAGE_BYTES_MAX,
        _ => return Err(protocol_violation(format!("invalid frontend message type {message_type}")).into()),
    };
    let Some(body) = take_body(input, 1, bytes_max)? else { return Ok(None) };
    let decoded = with_utf8_strings(message_type, body, encoding).and_then(|body| {
        check_body(message_type, &body)?;
        decode_body(message_type, body).map_err(|error| protocol_violation(format!("invalid message: {error}")))
    });
    decoded.map(Some).map_err(|error| ReadError::Invalid { message_type, error })
}

/// The type of the next message, if all of it is in the buffer.
pub fn peek_type(input: &[u8]) -> Option<u8> {
    (input.len() > length_at(input, 1)?).then(|| input[0])
}

/// Takes the body of a packet that begins a connection. Such packets have no type.
pub fn take_startup_packet(input: &mut BytesMut) -> Result<Option<BytesMut>, ReadError> {
    // node-postgres sends Terminate first if it is closed while it connects, and does not expect an error.
    if input.starts_with(b"X\0\0\0") {
        return Err(ReadError::Closed);
    }
    Ok(take_body(input, 0, SMALL_MESSAGE_BYTES_MAX)?)
}

/// Takes the body of a message of the authentication exchange.
pub fn take_sasl_response(input: &mut BytesMut) -> Result<Option<BytesMut>, ReadError> {
    match input.first() {
        None | Some(b'p') => Ok(take_body(input, 1, SMALL_MESSAGE_BYTES_MAX)?),
        Some(b'X') => Err(ReadError::Closed),
        Some(other) => Err(protocol_violation(format!("expected a SASL response, got message type {other}")).into()),
    }
}

fn length_at(input: &[u8], offset: usize) -> Option<usize> {
    input.get(offset..)?.first_chunk().map(|bytes| u32::from_be_bytes(*bytes) as usize)
}

/// Takes a frame whose length is at `offset`, and returns the bytes after the length.
fn take_body(input: &mut BytesMut, offset: usize, bytes_max: usize) -> Result<Option<BytesMut>> {
    let Some(length) = length_at(input, offset) else { return Ok(None) };
    if !(LENGTH_BYTES..=bytes_max).contains(&length) {
        let message = format!("invalid message length {length}: it must be from {LENGTH_BYTES} to {bytes_max} bytes");
        return Err(protocol_violation(message));
    }
    if input.len() < offset + length {
        return Ok(None);
    }
    input.advance(offset + LENGTH_BYTES);
    Ok(Some(input.split_to(length - LENGTH_BYTES)))
}

/// Converts the strings with which a body begins.
fn with_utf8_strings(message_type: u8, body: BytesMut, encoding: Encoding) -> Result<BytesMut> {
    if encoding.is_utf8() || message_type == b'd' {
        return Ok(body);
    }
    let count = if matches!(message_type, b'P' | b'B') { 2 } else { 1 };
    let (strings, rest) = body.split_at(body.split_inclusive(|byte| *byte == 0).take(count).map(<[u8]>::len).sum());
    let mut converted = BytesMut::from(&*encoding.decode(strings)?);
    converted.extend_from_slice(rest);
    Ok(converted)
}

fn check_body(message_type: u8, body: &[u8]) -> Result<()> {
    let mut fields = BodyReader(body);
    match message_type {
        b'Q' | b'f' => {
            fields.text()?;
        }
        b'P' => {
            fields.text()?;
            fields.text()?;
            fields.array(4)?;
        }
        b'B' => {
            fields.text()?;
            fields.text()?;
            fields.array(2)?;
            for _ in 0..fields.u16()? {
                fields.value()?;
            }
            fields.array(2)?;
        }
        b'C' | b'D' => {
            if !matches!(fields.bytes(1)?, b"S" | b"P") {
                return Err(protocol_violation("the message names neither a statement nor a portal"));
            }
            fields.text()?;
        }
        b'E' => {
            fields.text()?;
            fields.i32()?;
        }
        b'F' => {
            let message = "the FunctionCall message is not supported, and neither are large objects, which use it";
            return Err(Error::new(Code::Unsupported, message).with_hint("store the data in a column of type BYTEA"));
        }
        b'd' => return Ok(()),
        _ => {}
    }
    // A client that sends too many parameters lets their 16-bit count overflow.
    fields.end().map_err(|error| match message_type {
        b'P' | b'B' => error.with_hint("a statement can have at most 65535 parameters"),
        _ => error,
    })
}

/// Decodes a body that `check_body` has accepted.
fn decode_body(message_type: u8, body: BytesMut) -> PgWireResult<PgWireFrontendMessage> {
    fn parse<M: Message>(mut body: BytesMut) -> PgWireResult<M> {
        let length = LENGTH_BYTES + body.len();
        M::decode_body(&mut body, length, &DecodeContext::default())
    }
    match message_type {
        b'Q' => parse(body).map(PgWireFrontendMessage::Query),
        b'P' => parse(body).map(PgWireFrontendMessage::Parse),
        b'B' => parse(body).map(PgWireFrontendMessage::Bind),
        b'C' => parse(body).map(PgWireFrontendMessage::Close),
        b'D' => parse(body).map(PgWireFrontendMessage::Describe),
        b'E' => parse(body).map(PgWireFrontendMessage::Execute),
        b'H' => parse(body).map(PgWireFrontendMessage::Flush),
        b'S' => parse(body).map(PgWireFrontendMessage::Sync),
        b'X' => parse(body).map(PgWireFrontendMessage::Terminate),
        b'd' => parse(body).map(PgWireFrontendMessage::CopyData),
        b'c' => parse(body).map(PgWireFrontendMessage::CopyDone),
        b'f' => parse(body).map(PgWireFrontendMessage::CopyFail),
        other => Err(pgwire::error::PgWireError::InvalidMessageType(other)),
    }
}

/// The unread fields of a message's body.
pub(crate) struct BodyReader<'a>(pub &'a [u8]);

impl<'a> BodyReader<'a> {
    fn bytes(&mut self, count: usize) -> Result<&'a [u8]> {
        let taken = self.0.split_off(..count);
        taken.ok_or_else(|| protocol_violation("the message is shorter than its fields"))
    }

    fn u16(&mut self) -> Result<u16> {
        Ok(self.bytes(2)?.get_u16())
    }

    pub fn i32(&mut self) -> Result<i32> {
        Ok(self.bytes(4)?.get_i32())
    }

    /// Skips a count, and that many items of a fixed size.
    fn array(&mut self, item_bytes: usize) -> Result<()> {
        let count = usize::from(self.u16()?);
        self.bytes(count * item_bytes).map(drop)
    }

    /// Reads a length, and that many bytes; None for NULL.
    pub fn value(&mut self) -> Result<Option<&'a [u8]>> {
        match self.i32()? {
            -1 => Ok(None),
            length => self.bytes(usize::try_from(length).unwrap_or(usize::MAX)).map(Some),
        }
    }

    /// Reads a string with its terminator.
    pub fn text(&mut self) -> Result<&'a str> {
        let text = std::ffi::CStr::from_bytes_until_nul(self.0)
            .map_err(|_| protocol_violation("a string in the message has no terminator"))?;
        let bytes = text.to_bytes();
        self.0 = &self.0[bytes.len() + 1..];
        std::str::from_utf8(bytes).map_err(|error| {
            let byte = bytes[error.valid_up_to()];
            let message = format!("invalid byte sequence for encoding \"UTF8\": {byte:#04x}");
            Error::precise(Code::WrongType, sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message)
        })
    }

    pub fn end(self) -> Result<()> {
        match self.0 {
            [] => Ok(()),
            _ => Err(protocol_violation("the message is longer than its fields")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(message_type: u8, body: &[u8]) -> BytesMut {
        [&[message_type][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat().as_slice().into()
    }

    #[test]
    fn a_message_is_decoded_once_all_of_it_has_arrived() {
        let (whole, mut input) = (frame(b'Q', b"SELECT 1\0"), BytesMut::new());
        for byte in whole {
            assert!(peek_type(&input).is_none() && decode(&mut input).unwrap().is_none());
            input.extend([byte]);
        }
        assert_eq!(peek_type(&input), Some(b'Q'));
        assert!(matches!(decode(&mut input), Ok(Some(PgWireFrontendMessage::Query(it))) if it.query == "SELECT 1"));
        assert!(input.is_empty());
    }

    #[test]
    fn an_invalid_body_is_skipped() {
        for (message_type, body, sqlstate) in [
            (b'Q', &b"SELECT '\xff'\0"[..], "22021"),
            (b'Q', b"SELECT 1", "08P01"),
            (b'Q', b"DELETE FROM t\0 WHERE id = 1\0", "08P01"),
            (b'P', b"\0SELECT 1\0\0\x02\0\0\0\x17", "08P01"),
            (b'B', b"\0\0\0\0\0\x01\xff\xff\xff\xfe\0\0", "08P01"),
            (b'D', b"X\0", "08P01"),
            (b'S', b"\0", "08P01"),
            (b'F', b"", "0A000"),
        ] {
            let mut input = frame(message_type, body);
            input.extend(frame(b'S', b""));
            let Err(ReadError::Invalid { error, .. }) = decode(&mut input) else { panic!("{body:?}") };
            assert_eq!(error.sqlstate(), sqlstate, "{body:?}");
            assert!(matches!(decode(&mut input), Ok(Some(PgWireFrontendMessage::Sync(_)))));
        }
    }

    #[test]
    fn a_false_header_is_fatal_before_its_body_arrives() {
        for header in [&b"Q\0\0\0\x03"[..], b"Q\x04\0\0\x01", b"Q\xff\xff\xff\xff", b"S\0\x01\0\0", b"p", b"\0"] {
            assert!(matches!(decode(&mut header.into()), Err(ReadError::Fatal(_))), "{header:?}");
        }
    }
}
