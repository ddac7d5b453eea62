//! A blocking TCP connection with a buffer in each direction. The clients of both protocols are built on it.

use crate::network_error;
use model::{Code, Error, Result};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsRawFd, RawFd};

/// The least free space that is offered to a read.
const READ_BYTES: usize = 256 * 1024;

pub struct Socket {
    stream: TcpStream,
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
        Ok(Self { stream, outgoing: Vec::new(), incoming: Vec::new(), taken: 0, received: 0 })
    }

    pub fn descriptor(&self) -> RawFd {
        self.stream.as_raw_fd()
    }

    /// The last `length` bytes that were consumed. Valid until the next `fill`.
    pub fn last_taken(&self, length: usize) -> &[u8] {
        &self.incoming[self.taken - length..self.taken]
    }

    pub fn flush(&mut self) -> Result<()> {
        self.stream.write_all(&self.outgoing).map_err(network_error)?;
        self.outgoing.clear();
        Ok(())
    }

    /// Waits for more bytes.
    pub fn fill(&mut self) -> Result<()> {
        self.incoming.copy_within(self.taken..self.received, 0);
        self.received -= std::mem::take(&mut self.taken);
        self.incoming.resize(self.incoming.len().max(self.received + READ_BYTES), 0);
        let read = self.stream.read(&mut self.incoming[self.received..]).map_err(network_error)?;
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
