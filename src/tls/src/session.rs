//! Encrypts a non-blocking socket whose handshake is done, for a thread that has an event loop of its own.
//!
//! `read` and `write` behave as the socket's own, with one difference: a write may leave ciphertext behind, so the
//! caller goes on writing, with no slices if it has none, until `has_unsent` is false.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::ops::Range;
use tokio_rustls::rustls::Connection;

/// rustls would read 4 KiB at a time.
const READ_BYTES: usize = 64 << 10;

pub struct Session {
    connection: Connection,
    received: Box<[u8]>,
    /// The part of `received` that rustls has not taken yet.
    unread: Range<usize>,
}

impl Session {
    pub fn new(connection: impl Into<Connection>) -> Self {
        Self { connection: connection.into(), received: vec![0; READ_BYTES].into(), unread: 0..0 }
    }

    /// Unless it fills the buffer, it has taken all that the socket had, so the caller may wait for the socket.
    ///
    /// The end of the socket is the end of the stream, with or without a close_notify: IPROTO's frames have lengths.
    pub fn read(&mut self, mut socket: impl Read, buffer: &mut [u8]) -> io::Result<usize> {
        let (mut filled, mut is_drained) = (0, false);
        loop {
            match self.connection.reader().read(&mut buffer[filled..]) {
                Ok(0) => return Ok(filled),
                Ok(count) => filled += count,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if !self.unread.is_empty() => self.decrypt()?,
                Err(error) if is_drained => return if filled > 0 { Ok(filled) } else { Err(error) },
                Err(_) => match socket.read(&mut self.received) {
                    Ok(0) => return Ok(filled),
                    Ok(count) => (self.unread, is_drained) = (0..count, count < READ_BYTES),
                    Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                        is_drained = true;
                    }
                    Err(error) => return Err(error),
                },
            }
        }
    }

    fn decrypt(&mut self) -> io::Result<()> {
        self.unread.start += self.connection.read_tls(&mut &self.received[self.unread.clone()])?;
        self.connection.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok(())
    }

    /// Returns the number of bytes that it has taken. After an error, none of these slices has reached the socket.
    pub fn write(&mut self, mut socket: impl Write, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(&mut socket)?;
        let count = self.connection.writer().write_vectored(slices)?;
        // Some of these bytes may be sent before an error, so it is left for the next call to find again.
        let _ = self.flush(&mut socket);
        Ok(count)
    }

    fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.has_unsent() {
            if self.connection.write_tls(socket)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    pub fn has_unsent(&self) -> bool {
        self.connection.wants_write()
    }
}
