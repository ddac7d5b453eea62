//! A minimal PostgreSQL client, for a server that trusts the user or asks for SCRAM.
//!
//! It sends the same messages as libpq does for pgbench. It exists so that both databases get the same values from the
//! same client, and so that connecting and preparing stay outside the measured time.

use crate::socket::{Pipeline, Socket};
use crate::{Settings, scram};
use model::{Code, Error, Result};
use std::collections::VecDeque;

const PROTOCOL_VERSION: u32 = 3 << 16;
/// A message begins with its type and a 32-bit length, which counts itself but not the type.
const HEADER_BYTES: usize = 5;

pub struct Connection {
    socket: Socket,
    /// The ids of the requests in flight. The server responds in order.
    pending: VecDeque<u64>,
    password: String,
}

impl Connection {
    pub fn open(address: &str, settings: &Settings) -> Result<Self> {
        let login = settings.text("pg_login", "postgres");
        let (user, password) = login.split_once(':').unwrap_or((&login, ""));
        let mut connection =
            Self { socket: Socket::open(address)?, pending: VecDeque::from([0]), password: password.into() };
        write_with_length(&mut connection.socket.outgoing, |out| {
            out.extend(PROTOCOL_VERSION.to_be_bytes());
            ["user", user, ""].into_iter().for_each(|text| write_string(out, text));
        });
        connection.round_trip()?;
        Ok(connection)
    }

    /// Prepares a statement under a number, for `execute`. The server infers the types of its parameters.
    pub fn prepare(&mut self, statement: usize, text: &str) -> Result<()> {
        self.message(b'P', |out| {
            write_string(out, &statement.to_string());
            write_string(out, text);
            out.extend(0u16.to_be_bytes());
        });
        self.sync(0);
        self.round_trip()
    }

    /// Buffers Bind, Describe, Execute and Sync for a prepared statement. Values and results are in text format.
    pub fn execute(&mut self, id: u64, statement: usize, values: &[u64]) {
        const PORTAL: &str = "";
        const ALL_AS_TEXT: [u8; 2] = [0; 2];
        const ALL_ROWS: [u8; 4] = [0; 4];
        self.message(b'B', |out| {
            write_string(out, PORTAL);
            write_string(out, &statement.to_string());
            out.extend(ALL_AS_TEXT);
            out.extend((values.len() as u16).to_be_bytes());
            for digits in values.iter().map(u64::to_string) {
                out.extend((digits.len() as u32).to_be_bytes());
                out.extend(digits.as_bytes());
            }
            out.extend(ALL_AS_TEXT);
        });
        self.message(b'D', |out| {
            out.push(b'P');
            write_string(out, PORTAL);
        });
        self.message(b'E', |out| {
            write_string(out, PORTAL);
            out.extend(ALL_ROWS);
        });
        self.sync(id);
    }

    /// Buffers a statement in the simple query protocol.
    pub fn query(&mut self, id: u64, text: &str) {
        self.message(b'Q', |out| write_string(out, text));
        self.pending.push_back(id);
    }

    /// Answers a request for authentication.
    fn authenticate(&mut self, request: &[u8]) -> Result<()> {
        const OK: u32 = 0;
        const SASL: u32 = 10;
        const SASL_CONTINUE: u32 = 11;
        const SASL_FINAL: u32 = 12;
        match request.split_first_chunk().map(|(kind, data)| (u32::from_be_bytes(*kind), data)) {
            Some((OK | SASL_FINAL, _)) => {}
            Some((SASL, _)) => self.message(b'p', |out| {
                let first = [scram::HEADER, scram::FIRST].concat();
                write_string(out, scram::MECHANISM);
                out.extend((first.len() as u32).to_be_bytes().into_iter().chain(first.bytes()));
            }),
            Some((SASL_CONTINUE, challenge)) => {
                let last = scram::final_message(&self.password, &String::from_utf8_lossy(challenge));
                let last = last.ok_or_else(|| server_error("its challenge is malformed"))?;
                self.message(b'p', |out| out.extend(last.bytes()));
            }
            _ => return Err(server_error("it asks for an unsupported kind of login")),
        }
        self.socket.flush()
    }

    fn sync(&mut self, id: u64) {
        self.message(b'S', |_| {});
        self.pending.push_back(id);
    }

    fn message(&mut self, kind: u8, body: impl FnOnce(&mut Vec<u8>)) {
        self.socket.outgoing.push(kind);
        write_with_length(&mut self.socket.outgoing, body);
    }
}

impl Pipeline for Connection {
    fn socket(&mut self) -> &mut Socket {
        &mut self.socket
    }

    fn next_response(&mut self) -> Result<Option<u64>> {
        while let Some(&[kind, a, b, c, d]) = self.socket.peek(HEADER_BYTES) {
            let Some(message) = self.socket.take(1 + u32::from_be_bytes([a, b, c, d]) as usize) else { break };
            match (kind, &message[HEADER_BYTES..]) {
                (b'Z', _) => return Ok(self.pending.pop_front()),
                (b'E', fields) => return Err(read_error(fields)),
                (b'R', request) => {
                    let request = request.to_vec();
                    self.authenticate(&request)?;
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

fn write_with_length(out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    body(out);
    let length = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

fn write_string(out: &mut Vec<u8>, text: &str) {
    out.extend(text.as_bytes());
    out.push(0);
}

fn read_error(fields: &[u8]) -> Error {
    let message = fields.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"M"));
    server_error(&String::from_utf8_lossy(message.unwrap_or(b"no message")))
}

fn server_error(message: &str) -> Error {
    Error::new(Code::Procedure, format!("PostgreSQL returned an error: {message}"))
}
