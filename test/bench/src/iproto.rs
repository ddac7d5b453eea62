//! A minimal IPROTO client: writes request frames and reads the header of each response.

use crate::socket::{Pipeline, Socket};
use model::msgpack::{self, Reader};
use model::{Code, Error, Result};

pub const SELECT: u64 = 1;
pub const REPLACE: u64 = 3;
const CALL: u64 = 10;
pub const PING: u64 = 64;

const KEY_TYPE: u64 = 0x00;
const KEY_SYNC: u64 = 0x01;
pub const KEY_TUPLE: u64 = 0x21;
const KEY_FUNCTION: u64 = 0x22;
const KEY_ERROR: u64 = 0x31;
/// The greeting that the server sends first.
const GREETING_BYTES: usize = 128;
/// A frame begins with its length as a 32-bit MessagePack integer.
const LENGTH_BYTES: usize = 5;

/// A connection as the user guest, until it logs in.
pub struct Connection {
    socket: Socket,
    greeting: [u8; GREETING_BYTES],
    last_body_bytes: usize,
}

impl Connection {
    pub fn open(address: &str) -> Result<Self> {
        let mut socket = Socket::open(address)?;
        if let Some(ca) = std::env::var_os("PICODATA_TLS_CA") {
            socket.start_tls(ca.as_ref())?;
        }
        loop {
            if let Some(&greeting) = socket.take(GREETING_BYTES).and_then(<[u8]>::first_chunk) {
                return Ok(Self { socket, greeting, last_body_bytes: 0 });
            }
            socket.fill()?;
        }
    }

    pub fn log_in(&mut self, user: &str, password: &str) -> Result<()> {
        let proof = wire::scramble::scramble(password, &wire::greeting::read(&self.greeting)?);
        wire::frame::write_auth(&mut self.socket.outgoing, 0, user, &proof);
        self.round_trip()
    }

    /// The body of the response that `next_response` has just returned.
    pub fn last_body(&self) -> &[u8] {
        self.socket.last_taken(self.last_body_bytes)
    }

    /// Buffers a request; `body` writes the body's map.
    pub fn request(&mut self, kind: u64, sync: u64, body: impl FnOnce(&mut Vec<u8>)) {
        let out = &mut self.socket.outgoing;
        let start = out.len();
        out.extend([0xce, 0, 0, 0, 0]);
        msgpack::write_map_len(out, 2);
        for (key, value) in [(KEY_TYPE, kind), (KEY_SYNC, sync)] {
            msgpack::write_uint(out, key);
            msgpack::write_uint(out, value);
        }
        body(out);
        let length = (out.len() - start - LENGTH_BYTES) as u32;
        out[start + 1..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    }

    /// Buffers a call with the array that `args` writes.
    pub fn call(&mut self, sync: u64, function: &str, args: impl FnOnce(&mut Vec<u8>)) {
        self.request(CALL, sync, |out| {
            msgpack::write_map_len(out, 2);
            msgpack::write_uint(out, KEY_FUNCTION);
            msgpack::write_str(out, function);
            msgpack::write_uint(out, KEY_TUPLE);
            args(out);
        });
    }
}

impl Pipeline for Connection {
    fn socket(&mut self) -> &mut Socket {
        &mut self.socket
    }

    fn next_response(&mut self) -> Result<Option<u64>> {
        let Some(head) = self.socket.peek(LENGTH_BYTES) else { return Ok(None) };
        let length = Reader::new(head).uint()? as usize;
        let Some(frame) = self.socket.take(LENGTH_BYTES + length) else { return Ok(None) };
        let mut reader = Reader::new(&frame[LENGTH_BYTES..]);
        let (mut kind, mut sync) = (0, 0);
        for _ in 0..reader.map_len()? {
            match reader.uint()? {
                KEY_TYPE => kind = reader.uint()?,
                KEY_SYNC => sync = reader.uint()?,
                _ => reader.skip()?,
            }
        }
        self.last_body_bytes = reader.rest().len();
        if kind == 0 { Ok(Some(sync)) } else { Err(read_error(kind, reader)) }
    }
}

fn read_error(kind: u64, mut reader: Reader<'_>) -> Error {
    let mut message = String::from("no message");
    if let Ok(pairs) = reader.map_len() {
        for _ in 0..pairs {
            match (reader.uint(), reader) {
                (Ok(KEY_ERROR), mut text) => message = text.str().unwrap_or_default().to_owned(),
                (Ok(_), _) => {}
                (Err(_), _) => break,
            }
            if reader.skip().is_err() {
                break;
            }
        }
    }
    Error::new(Code::Procedure, format!("the instance returned error {}: {message}", kind & 0x7fff))
}
