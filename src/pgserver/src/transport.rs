//! A client's connection, with or without TLS, as a source and a sink of messages.
//!
//! Output is collected until `flush`, so the answers up to a Sync take one system call. The buffers grow with the
//! traffic, and are given back whenever the connection waits for its client. All waits can be cancelled without loss.

use crate::error::{ReadError, postgres_routine_name, shutdown_error};
use crate::frontend;
use bytes::{BufMut, BytesMut};
use futures::FutureExt;
use model::Error;
use pgwire::messages::{Message, PgWireFrontendMessage};
use postgres::encoding::Encoding;
use postgres::errors::{ErrorSeverity, error_fields};
use postgres::session::Encryption;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ProtocolVersion;
use tokio_rustls::server::TlsStream;

/// The size of the buffers that an idle connection keeps.
const IDLE_BUFFER_BYTES: usize = 4 << 10;
/// The minimum free space in the input buffer before a read.
const READ_BYTES_MIN: usize = 512;
/// The size of the reads and writes of a stream of data.
const CHUNK_BYTES: usize = 64 << 10;
/// The time that a client has for reading the last messages: first until the kernel has them, and then once more.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The phases of the server's life, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Logins are refused.
    Starting,
    Serving,
    /// Logins are refused, and sessions end when they are idle outside a transaction.
    Draining,
    /// Sessions also end when they are idle in a transaction.
    Closing,
    /// All sessions end.
    Closed,
}

/// A client's socket, with the buffers of its input and output.
pub struct Transport {
    pub encoding: Encoding,
    stream: Stream,
    input: BytesMut,
    /// The size of the last allocation for `input`, whose capacity shrinks as messages are split off.
    input_bytes: usize,
    /// Whether the last read used all the room that it had, so that more data is probably waiting.
    is_input_streaming: bool,
    output: BytesMut,
    /// The length of the part of `output` that was already written.
    written: usize,
    phase: watch::Receiver<Phase>,
    has_sent_fatal: bool,
}

/// A connection whose output is complete, but may still be in the kernel's buffer.
pub(crate) struct HalfClosed(TcpStream);

enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl Transport {
    pub fn new(socket: TcpStream, phase: watch::Receiver<Phase>) -> Self {
        Self {
            encoding: Encoding::UTF8,
            stream: Stream::Plain(socket),
            input: BytesMut::new(),
            input_bytes: 0,
            is_input_streaming: false,
            output: BytesMut::new(),
            written: 0,
            phase,
            has_sent_fatal: false,
        }
    }

    /// Waits for the next message. It does not flush the output.
    pub async fn read(&mut self) -> Result<PgWireFrontendMessage, ReadError> {
        let encoding = self.encoding;
        self.read_before(Phase::Closed, move |input| frontend::decode_from(input, encoding)).await
    }

    /// Like `read`, for a session between two statements, which a stopping instance ends earlier.
    pub async fn read_idle(&mut self, is_in_transaction: bool) -> Result<PgWireFrontendMessage, ReadError> {
        let encoding = self.encoding;
        self.read_before(if is_in_transaction { Phase::Closing } else { Phase::Draining }, move |input| {
            frontend::decode_from(input, encoding)
        })
        .await
    }

    /// Waits for the next message to begin, and returns its type without taking it.
    pub async fn await_type(&mut self) -> Result<u8, ReadError> {
        self.read_before(Phase::Closed, |input| Ok(input.first().copied())).await
    }

    /// The type of the next message, if it was already received.
    pub fn peek_type(&self) -> Option<u8> {
        frontend::peek_type(&self.input)
    }

    /// Adds a message to the output.
    pub fn send<M: Message>(&mut self, message: &M) {
        // `Message::encode` refuses valid messages, such as the description of 8,000 parameters.
        let start = self.output.len();
        self.output.put_slice(M::message_type().as_slice());
        self.output.put_u32(message.message_length() as u32);
        if let Err(error) = message.encode_body(&mut self.output) {
            log::error!("pg: a message cannot be encoded: {error}");
            self.output.truncate(start);
        }
    }

    pub fn send_error(&mut self, error: &Error, severity: ErrorSeverity) {
        self.has_sent_fatal |= severity == ErrorSeverity::Fatal;
        let mut fields = error_fields(error, severity);
        fields.extend(postgres_routine_name(error).map(|routine| (b'R', routine.to_owned())));
        crate::session::write_report(self.encoding, &mut self.output, b'E', fields);
    }

    /// The output, to which whole messages may be appended.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    /// Writes the output, and waits while the client does not read it.
    pub async fn flush(&mut self) -> io::Result<()> {
        while self.written < self.output.len() {
            let rest = &self.output[self.written..];
            let count = match &mut self.stream {
                Stream::Plain(stream) => stream.write(rest).await?,
                Stream::Tls(stream) => stream.write(rest).await?,
            };
            if count == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.written += count;
        }
        self.output.clear();
        self.written = 0;
        match &mut self.stream {
            Stream::Plain(_) => Ok(()),
            Stream::Tls(stream) => stream.flush().await,
        }
    }

    /// Writes the output if much of it has accumulated.
    pub async fn flush_if_full(&mut self) -> io::Result<()> {
        if self.output.len() >= CHUNK_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Completes when the client has gone, or the stopping instance waits no longer. It consumes no input.
    pub async fn closed(&mut self) {
        let socket = match &self.stream {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.get_ref().0,
        };
        tokio::select! {
            // The socket is not registered for priority data, so only its end satisfies this interest.
            _ = socket.ready(Interest::PRIORITY) => {}
            () = reach(&mut self.phase, Phase::Closed) => {}
        }
    }

    pub fn is_tls(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Whether the client has presented a certificate. The handshake has verified it.
    pub(crate) fn has_client_certificate(&self) -> bool {
        matches!(&self.stream, Stream::Tls(stream) if stream.get_ref().1.peer_certificates().is_some())
    }

    pub(crate) fn local_address(&self) -> io::Result<SocketAddr> {
        match &self.stream {
            Stream::Plain(socket) => socket.local_addr(),
            Stream::Tls(stream) => stream.get_ref().0.local_addr(),
        }
    }

    /// The parameters of the TLS connection; None without TLS.
    pub(crate) fn encryption(&self) -> Option<Encryption> {
        let Stream::Tls(stream) = &self.stream else { return None };
        let connection = stream.get_ref().1;
        let version = if connection.protocol_version()? == ProtocolVersion::TLSv1_2 { "TLSv1.2" } else { "TLSv1.3" };
        // The standard names of the suites of TLS 1.3 have no version.
        let cipher = connection.negotiated_cipher_suite()?.suite().as_str()?.replace("TLS13_", "TLS_");
        let key_bits = if cipher.contains("AES_128") { 128 } else { 256 };
        Some(Encryption { version, cipher, key_bits })
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Runs the TLS handshake. No input may be buffered, since it would pass for encrypted.
    pub(crate) async fn start_tls(self, acceptor: &TlsAcceptor) -> io::Result<Self> {
        match self.stream {
            Stream::Plain(socket) if self.input.is_empty() => {
                Ok(Self { stream: Stream::Tls(Box::new(acceptor.accept(socket).await?)), ..self })
            }
            _ => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    /// Reads until `take` finds a message in the input, or the server reaches the phase `end`.
    pub(crate) async fn read_before<T>(
        &mut self,
        end: Phase,
        take: impl Fn(&mut BytesMut) -> Result<Option<T>, ReadError>,
    ) -> Result<T, ReadError> {
        while self.phase() < end {
            if let Some(message) = take(&mut self.input)? {
                return Ok(message);
            }
            self.receive(end).await?;
        }
        Err(shutdown_error().into())
    }

    /// Adds to the input, unless the server reaches the phase `end` first.
    async fn receive(&mut self, end: Phase) -> Result<(), ReadError> {
        let mut received = None;
        if self.is_input_streaming {
            self.make_room(CHUNK_BYTES);
            received = self.stream.read(&mut self.input).now_or_never();
        }
        let count = match received {
            Some(count) => count?,
            None => {
                self.release_buffers();
                self.make_room(READ_BYTES_MIN);
                tokio::select! {
                    biased;
                    count = self.stream.read(&mut self.input) => count?,
                    () = reach(&mut self.phase, end) => return Ok(()),
                }
            }
        };
        self.is_input_streaming = self.input.len() == self.input.capacity();
        if count == 0 { Err(ReadError::Closed) } else { Ok(()) }
    }

    /// Makes room for a read. The buffer of a long message doubles as its bytes arrive.
    fn make_room(&mut self, bytes: usize) {
        if !self.input.try_reclaim(bytes) {
            self.input_bytes = (self.input.len() + bytes.max(self.input.len())).max(IDLE_BUFFER_BYTES);
            let mut grown = BytesMut::with_capacity(self.input_bytes);
            grown.extend_from_slice(&self.input);
            self.input = grown;
        }
    }

    fn release_buffers(&mut self) {
        if self.input.is_empty() && self.input_bytes > IDLE_BUFFER_BYTES {
            (self.input, self.input_bytes) = (BytesMut::new(), 0);
        }
        if self.output.is_empty() && self.output.capacity() > IDLE_BUFFER_BYTES {
            self.output = BytesMut::new();
        }
    }

    /// Writes the remaining output and closes the connection. After a fatal error it closes only the server's
    /// direction, and returns the connection, because the client may still send.
    pub(crate) async fn close(mut self) -> Option<HalfClosed> {
        if self.phase() == Phase::Closed && !self.has_sent_fatal {
            self.send_error(&shutdown_error(), ErrorSeverity::Fatal);
        }
        let finish = async {
            self.flush().await?;
            match &mut self.stream {
                Stream::Plain(stream) => stream.shutdown().await,
                Stream::Tls(stream) => stream.shutdown().await,
            }
        };
        // This fails only if the client has gone or does not read.
        tokio::time::timeout(CLOSE_TIMEOUT, finish).await.ok()?.ok()?;
        self.has_sent_fatal.then(|| match self.stream {
            Stream::Plain(socket) => HalfClosed(socket),
            Stream::Tls(stream) => HalfClosed(stream.into_inner().0),
        })
    }
}

impl HalfClosed {
    /// Discards input until the client closes the connection, or its time is over.
    ///
    /// The kernel answers input for a closed socket with a reset, and drops the output that it has not sent yet. A
    /// client that is behind with reading would lose its last results, and the error that ended its session.
    pub(crate) async fn linger(mut self) {
        let mut sink = tokio::io::sink();
        // The socket is closed whatever the outcome.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut self.0, &mut sink)).await;
    }
}

impl Stream {
    async fn read(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read_buf(input).await,
            Self::Tls(stream) => stream.read_buf(input).await,
        }
    }
}

/// Completes when the server has reached a phase.
async fn reach(phase: &mut watch::Receiver<Phase>, wanted: Phase) {
    // The sender is dropped only with the runtime, which ends this task too.
    if phase.wait_for(|phase| *phase >= wanted).await.is_err() {
        std::future::pending().await
    }
}
