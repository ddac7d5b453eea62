//! Copies bytes between a network connection and a Unix socket.
//!
//! Each direction has one buffer, and reads again only when that is written. So a slow reader slows its sender down, and
//! takes no further memory.

use crate::flush::FlushRequest;
use socket2::SockRef;
use std::io::{self, Read};
use std::os::fd::AsFd;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::broadcast::{self, Receiver};

/// The size of a TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// Runs until either side ends. IPROTO has no use for a connection that is closed in one direction.
pub(crate) async fn run(remote: impl AsyncRead + AsyncWrite, mut local: UnixStream, flushes: Receiver<FlushRequest>) {
    let ((from_remote, to_remote), (from_local, to_local)) = (tokio::io::split(remote), local.split());
    let ended = tokio::select! {
        ended = copy_in(from_remote, to_local) => ended,
        ended = copy_out(from_local, to_remote, flushes) => ended,
    };
    if let Err(error) = ended {
        log::debug!("tls: a relayed connection broke: {error}");
    }
}

/// For a relay that is never asked to flush.
pub(crate) fn no_flushes() -> Receiver<FlushRequest> {
    broadcast::channel(1).1
}

async fn copy_in(mut from: impl AsyncRead + Unpin, mut to: WriteHalf<'_>) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let count @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..count]).await?;
    }
    Ok(())
}

async fn copy_out(
    mut from: ReadHalf<'_>,
    mut to: impl AsyncWrite + Unpin,
    mut flushes: Receiver<FlushRequest>,
) -> io::Result<()> {
    let (mut buffer, mut sent_bytes, mut flush) = (vec![0; BUFFER_BYTES], 0, None::<FlushRequest>);
    loop {
        let read = match flush {
            // Ask the socket itself: the runtime may not know yet that it is readable.
            Some(_) => (&*SockRef::from(from.as_ref())).read(&mut buffer),
            None => tokio::select! {
                biased;
                read = from.read(&mut buffer) => read,
                Ok(request) = flushes.recv() => {
                    flush = Some(request);
                    continue;
                }
            },
        };
        match read {
            Ok(0) => return to.shutdown().await,
            Ok(count) => {
                to.write_all(&buffer[..count]).await?;
                to.flush().await?;
                sent_bytes += count;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                // This fails if the process has stopped waiting.
                let _ = flush.take().map(|request| request.send(std::mem::take(&mut sent_bytes)));
            }
            Err(error) => return Err(error),
        }
    }
}

/// Makes the calling runtime the one that waits for this stream, instead of the one that has run its handshake.
pub(crate) fn adopt(stream: &mut TcpStream) -> io::Result<()> {
    *stream = TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}
