//! Copies bytes between a network connection and a Unix socket.
//!
//! Each direction has one buffer, and reads again only when that is written. So a slow reader slows its sender down, and
//! takes no further memory.

use std::io;
use std::os::fd::AsFd;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

/// The size of a TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// Runs until either side ends. IPROTO has no use for a connection that is closed in one direction.
pub(crate) async fn run(remote: impl AsyncRead + AsyncWrite, mut local: UnixStream) {
    let ((from_remote, to_remote), (from_local, to_local)) = (tokio::io::split(remote), local.split());
    let ended = tokio::select! {
        ended = copy(from_remote, to_local) => ended,
        ended = copy(from_local, to_remote) => ended,
    };
    if let Err(error) = ended {
        log::debug!("tls: a relayed connection broke: {error}");
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        to.write_all(&buffer).await?;
        to.flush().await?;
        buffer.clear();
    }
    to.shutdown().await
}

/// Makes the calling runtime the one that waits for this stream, instead of the one that has run its handshake.
pub(crate) fn adopt(stream: &mut TcpStream) -> io::Result<()> {
    *stream = TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}
