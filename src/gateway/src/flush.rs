//! Delivers the responses that are on their way to clients, before the process exits.
//!
//! A response may wait in Tarantool's network thread, in the Unix socket, or in a relay. A ping moves it out of the first,
//! and then each relay empties the other two. If that has made room in a full socket, Tarantool may have more to send, so
//! this repeats until no relay has much to do.

use std::io;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{broadcast, mpsc};
use wire::greeting::GREETING_BYTES;
use wire::inbound::Inbound;

/// An IPROTO frame with the type PING and no body.
const PING: [u8; 6] = [5, 0x82, 0, 64, 1, 0];
/// Less than a full Unix socket holds.
const QUIET_BYTES: usize = 32 << 10;

/// Asks a relay to send all that it can read now. It answers with the bytes that it has sent since the last request.
pub(crate) type FlushRequest = mpsc::UnboundedSender<usize>;

pub(crate) struct Flusher {
    /// Opened in advance: since 2.11, Tarantool stops accepting when its shutdown begins.
    tarantool: UnixStream,
    relays: broadcast::Sender<FlushRequest>,
}

impl Flusher {
    pub fn connect(socket: &Path, relays: broadcast::Sender<FlushRequest>) -> io::Result<Self> {
        let stream = std::os::unix::net::UnixStream::connect(socket)?;
        stream.set_nonblocking(true)?;
        Ok(Self { tarantool: UnixStream::from_std(stream)?, relays })
    }

    pub async fn run(mut self) -> io::Result<()> {
        // Flush the relays even if Tarantool no longer answers.
        let mut answered = self.tarantool.read_exact(&mut [0; GREETING_BYTES]).await.map(drop);
        loop {
            if answered.is_ok() {
                answered = self.ping().await;
            }
            if self.flush_relays().await < QUIET_BYTES {
                return answered;
            }
        }
    }

    async fn ping(&mut self) -> io::Result<()> {
        self.tarantool.write_all(&PING).await?;
        let mut inbound = Inbound::default();
        while inbound.frame().map_err(|error| io::Error::other(error.message))?.is_none() {
            match self.tarantool.read(inbound.free_space()).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => inbound.on_read(count),
            }
        }
        Ok(())
    }

    /// Returns the largest of the relays' answers.
    async fn flush_relays(&self) -> usize {
        let (request, mut answers) = mpsc::unbounded_channel();
        // This fails if there is no relay. The channel closes when each has dropped its copy of the request.
        drop(self.relays.send(request));
        let mut most = 0;
        while let Some(bytes) = answers.recv().await {
            most = most.max(bytes);
        }
        most
    }
}
