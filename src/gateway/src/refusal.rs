//! Refuses an IPROTO client in its own protocol, so that its connector shows the reason.

use model::Error;
use std::hash::{BuildHasher, RandomState};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use wire::inbound::Inbound;
use wire::{frame, greeting};

const REQUEST_BYTES_MAX: usize = 4 << 10;

/// Sends a greeting, and answers each request with the error until the client closes the connection. The caller limits
/// the time.
pub(crate) async fn refuse(mut stream: impl AsyncRead + AsyncWrite + Unpin, error: &Error) -> io::Result<()> {
    // The client proves its password with this salt, so a fixed one would let a listener precompute guesses.
    let salt = std::array::from_fn(|at| RandomState::new().hash_one(at) as u8);
    let (mut inbound, mut out) = (Inbound::new(REQUEST_BYTES_MAX), greeting::write(&salt).to_vec());
    loop {
        stream.write_all(&out).await?;
        stream.flush().await?;
        out.clear();
        match stream.read(inbound.free_space()).await? {
            0 => return Ok(()),
            count => inbound.on_read(count),
        }
        while let Some(request) = inbound.frame().map_err(|error| io::Error::other(error.message))? {
            frame::write_error(&mut out, request.sync, error);
        }
    }
}
