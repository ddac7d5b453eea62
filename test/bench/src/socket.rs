//! A blocking TCP connection with a buffer in each direction. The clients of both protocols are built on it.

use crate::network_error;
use model::{Code, Error, Result};
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;
use tls::{ClientFiles, Session};
use tokio_rustls::rustls::ClientConnection;

/// The least free space that is offered to a read.
const READ_BYTES: usize = 256 * 1024;

pub struct Socket {
    stream: TcpStream,
    session: Option<Session>,
    /// The bytes for the next `flush`.
    pub outgoing: Vec<u8>,
    /// Never shrinks, because zeroing the free space for each read would cost more than the read.
    incoming: Vec<u8>,
    /// `incoming[taken..received]` has not been consumed yet.
    taken: usize,
    received: usize,
}

impl Socket {
    pub fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).map_err(network_error)?;
        stream.set_nodelay(true).map_err(network_error)?;
        Ok(Self { stream, session: None, outgoing: Vec::new(), incoming: Vec::new(), taken: 0, received: 0 })
    }

    /// Runs a TLS handshake with the server, whose certificate this CA must have signed.
    pub fn start_tls(&mut self, ca: &Path) -> Result<()> {
        let config = ClientFiles { ca, certificate: None }.load()?.config().clone();
        let server = self.stream.peer_addr().map_err(network_error)?.ip().into();
        let mut connection =
            ClientConnection::new(config, server).map_err(|error| Error::internal(error.to_string()))?;
        connection.complete_io(&mut self.stream).map_err(network_error)?;
        self.session = Some(Session::new(connection));
        Ok(())
    }

    pub fn descriptor(&self) -> RawFd {
        self.stream.as_raw_fd()
    }

    /// The last `length` bytes that were consumed. Valid until the next `fill`.
    pub fn last_taken(&self, length: usize) -> &[u8] {
        &self.incoming[self.taken - length..self.taken]
    }

    pub fn flush(&mut self) -> Result<()> {
        let mut rest = &self.outgoing[..];
        while !rest.is_empty() {
            let written = match &mut self.session {
                Some(session) => session.write(&self.stream, &[IoSlice::new(rest)]),
                None => self.stream.write(rest),
            };
            rest = &rest[written.map_err(network_error)?..];
        }
        self.outgoing.clear();
        Ok(())
    }

    /// Waits for more bytes.
    pub fn fill(&mut self) -> Result<()> {
        self.incoming.copy_within(self.taken..self.received, 0);
        self.received -= std::mem::take(&mut self.taken);
        self.incoming.resize(self.incoming.len().max(self.received + READ_BYTES), 0);
        let free_space = &mut self.incoming[self.received..];
        let read = match &mut self.session {
            Some(session) => session.read(OneRead(Some(&self.stream)), free_space),
            None => self.stream.read(free_space),
        };
        // A part of a record gives no bytes yet.
        if read.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            return Ok(());
        }
        let read = read.map_err(network_error)?;
        if read == 0 {
            return Err(Error::new(Code::Unreachable, "the server closed the connection"));
        }
        self.received += read;
        Ok(())
    }

    /// Returns the next `length` bytes, if they have arrived.
    pub fn peek(&self, length: usize) -> Option<&[u8]> {
        self.incoming[self.taken..self.received].get(..length)
    }

    /// Like `peek`, but consumes the bytes.
    pub fn take(&mut self, length: usize) -> Option<&[u8]> {
        let bytes = self.incoming[self.taken..self.received].get(..length)?;
        self.taken += length;
        Some(bytes)
    }
}

/// Blocks only in its first read: a `Session` reads on until its socket has no more.
struct OneRead<'s>(Option<&'s TcpStream>);

impl Read for OneRead<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.take().ok_or(ErrorKind::WouldBlock)?.read(buffer)
    }
}

/// A connection that can have several requests in flight, each with an id.
pub trait Pipeline {
    fn socket(&mut self) -> &mut Socket;

    /// Returns the id of the next complete response, if there is one. An error response is returned as an error.
    fn next_response(&mut self) -> Result<Option<u64>>;

    /// Sends what is buffered, and waits for one response.
    fn round_trip(&mut self) -> Result<()> {
        self.socket().flush()?;
        while self.next_response()?.is_none() {
            self.socket().fill()?;
        }
        Ok(())
    }
}
