//! Accepts connections on the public port, and decides where each goes.
//!
//! A TLS client speaks first, whereas an IPROTO client waits for the server's greeting. So a connection that stays
//! silent for a while is taken to be plain text.

use crate::flush::{FlushRequest, Flusher};
use crate::origins::{Origin, Peer};
use crate::refusal::refuse;
use crate::{Gateway, HANDSHAKE_TIMEOUT, KEEPALIVE, Shared, relay, within};
use model::{Code, Error};
use socket2::SockRef;
use std::collections::VecDeque;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tls::{Protocol, Session};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::broadcast;
use tokio::task::{AbortHandle, JoinHandle};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

const BACKLOG: i32 = 4_096;
/// The pause after `accept` has failed, as it does while the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The silence after which plain text is served, if it is allowed. Each such connection is delayed by that much.
const SILENCE_BEFORE_SERVING: Duration = Duration::from_millis(250);
/// The silence after which plain text is refused. It is longer, to give a slow TLS client its time.
const SILENCE_BEFORE_REFUSING: Duration = Duration::from_secs(1);

/// The server behind the port.
pub struct Backend {
    /// Tarantool's Unix socket. None while Tarantool does not listen: then all connections are handed over.
    pub socket: Option<PathBuf>,
    /// Takes the connections that are not relayed. Called on the gateway's thread.
    pub hand_over: Box<dyn Fn(Accepted) + Send + Sync>,
}

/// A non-blocking connection whose handshake is done.
pub struct Accepted {
    pub stream: std::net::TcpStream,
    pub session: Option<Session>,
    pub origin: Origin,
}

/// Accepts connections until it is dropped. The address is then free at once.
pub struct Listening {
    socket: std::net::TcpListener,
    accepting: AbortHandle,
    flusher: Option<(Flusher, Handle)>,
}

impl Listening {
    /// Sends the responses that Tarantool has given to clients so far, and then calls `done`, maybe on another thread. A
    /// client that does not read delays that without limit. Only the first call has an effect.
    pub fn flush(&mut self, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        match self.flusher.take() {
            Some((flusher, runtime)) => drop(runtime.spawn(async move { done(flusher.run().await) })),
            None => done(Ok(())),
        }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.accepting.abort();
        // The task closes its descriptor only later. This cannot fail for a listening socket.
        let _ = SockRef::from(&self.socket).shutdown(Shutdown::Read);
    }
}

impl Gateway {
    /// Accepts the connections of a non-blocking socket.
    pub fn listen(&self, socket: std::net::TcpListener, backend: Backend) -> io::Result<Listening> {
        let options = SockRef::from(&socket);
        // Accepted sockets inherit these two options.
        options.set_tcp_nodelay(true)?;
        options.set_tcp_keepalive(&KEEPALIVE)?;
        options.listen(BACKLOG)?;
        let _entered = self.shared.handshakes.enter();
        let listener = TcpListener::from_std(socket.try_clone()?)?;
        let flushes = broadcast::Sender::new(1);
        let flusher = backend.socket.as_deref().map(|path| Flusher::connect(path, flushes.clone())).transpose()?;
        let port = Arc::new(Port { shared: Arc::clone(&self.shared), backend, flushes });
        let accepting = tokio::spawn(port.accept_all(listener)).abort_handle();
        Ok(Listening { socket, accepting, flusher: flusher.map(|flusher| (flusher, Handle::current())) })
    }
}

struct Port {
    shared: Arc<Shared>,
    backend: Backend,
    flushes: broadcast::Sender<FlushRequest>,
}

impl Port {
    async fn accept_all(self: Arc<Self>, listener: TcpListener) {
        let mut pending = VecDeque::<JoinHandle<()>>::new();
        loop {
            let (stream, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Pause first: an error also precedes the end of this task.
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    self.shared.failures.record(format!("cannot accept connections: {error}"));
                    continue;
                }
            };
            if pending.len() >= self.shared.pending_max {
                pending.retain(|task| !task.is_finished());
            }
            // The oldest gives way, so that stalled handshakes cannot keep instances out.
            if pending.len() >= self.shared.pending_max
                && let Some(oldest) = pending.pop_front()
            {
                oldest.abort();
            }
            let address = SocketAddr::new(address.ip().to_canonical(), address.port());
            pending.push_back(tokio::spawn(Arc::clone(&self).serve(stream, address)));
            // Let handshakes go on between the connections of a burst.
            tokio::task::yield_now().await;
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, address: SocketAddr) {
        if let Err(error) = within(HANDSHAKE_TIMEOUT, self.open(stream, address)).await {
            self.log_failure(address, &tls::explain(&error));
        }
    }

    async fn open(self: &Arc<Self>, stream: TcpStream, address: SocketAddr) -> io::Result<()> {
        reset_on_close(&stream, true)?;
        let silence = if self.shared.allows_plaintext() { SILENCE_BEFORE_SERVING } else { SILENCE_BEFORE_REFUSING };
        let mut first = [0];
        match tokio::time::timeout(silence, stream.peek(&mut first)).await {
            // A probe has found the port open.
            Ok(Ok(0) | Err(_)) => Ok(()),
            Ok(Ok(_)) if first == [HANDSHAKE_RECORD] => {
                reset_on_close(&stream, false)?;
                self.open_tls(stream, address).await
            }
            _ => self.open_plaintext(stream, address).await,
        }
    }

    async fn open_plaintext(self: &Arc<Self>, stream: TcpStream, address: SocketAddr) -> io::Result<()> {
        if !self.shared.allows_plaintext() {
            let error = Error::new(Code::Config, "this port accepts only TLS, and the connection is in plain text");
            let hint = "set transport=ssl in a connector, --tls-ca for the picodata command, or tls for an instance";
            return self.refuse(stream, address, error.with_hint(hint)).await;
        }
        let origin = Origin { address, peer: Peer::Plaintext };
        match &self.backend.socket {
            Some(socket) => self.relay(stream, |stream| stream, socket, origin).await,
            None => self.hand_over(stream, None, origin),
        }
    }

    async fn open_tls(self: &Arc<Self>, stream: TcpStream, address: SocketAddr) -> io::Result<()> {
        let started = LazyConfigAcceptor::new(Default::default(), stream).await?;
        let protocol = started.client_hello().alpn().and_then(|mut names| names.find_map(Protocol::from_alpn));
        let credentials = self.shared.credentials();
        let (peer, config) = match protocol {
            Some(_) => (Peer::Instance, credentials.for_instances),
            None => (Peer::Client, credentials.for_clients),
        };
        let stream = started.into_stream(config).await?;
        if credentials.requires_client_certificate && stream.get_ref().1.peer_certificates().is_none() {
            let error = Error::new(Code::AccessDenied, "this port requires a client certificate");
            return self.refuse(stream, address, error.with_hint("present one that tls.client_ca has signed")).await;
        }
        let origin = Origin { address, peer };
        match self.backend.socket.as_ref().filter(|_| protocol != Some(Protocol::Calls)) {
            Some(socket) => self.relay(stream, |stream: &mut TlsStream<_>| stream.get_mut().0, socket, origin).await,
            None => {
                let (stream, connection) = stream.into_inner();
                self.hand_over(stream, Some(Session::new(connection)), origin)
            }
        }
    }

    fn hand_over(&self, stream: TcpStream, session: Option<Session>, origin: Origin) -> io::Result<()> {
        reset_on_close(&stream, false)?;
        (self.backend.hand_over)(Accepted { stream: stream.into_std()?, session, origin });
        Ok(())
    }

    /// Starts to relay a stream on the relays' threads. `tcp_of` returns the socket below it.
    async fn relay<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        self: &Arc<Self>,
        stream: S,
        tcp_of: fn(&mut S) -> &mut TcpStream,
        socket: &Path,
        origin: Origin,
    ) -> io::Result<()> {
        let slot = Arc::clone(&self.shared.client_slots).try_acquire_owned().ok();
        if slot.is_none() && origin.peer != Peer::Instance {
            let error = Error::new(Code::LimitExceeded, "the instance has too many connections");
            let hint = "close some, or raise the instance's limit on open files";
            return self.refuse(stream, origin.address, error.with_hint(hint)).await;
        }
        let (port, socket) = (Arc::clone(self), socket.to_owned());
        self.shared.relays.spawn(async move {
            let _slot = slot;
            if let Err(error) = port.run_relay(stream, tcp_of, &socket, origin).await {
                port.log_failure(origin.address, &format!("it cannot be passed to Tarantool: {error}"));
            }
        });
        Ok(())
    }

    async fn run_relay<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut stream: S,
        tcp_of: fn(&mut S) -> &mut TcpStream,
        socket: &Path,
        origin: Origin,
    ) -> io::Result<()> {
        relay::adopt(tcp_of(&mut stream))?;
        let (local, _entry) = self.shared.origins.connect(socket, origin).await?;
        reset_on_close(tcp_of(&mut stream), false)?;
        let flushes = if origin.peer == Peer::Instance { relay::no_flushes() } else { self.flushes.subscribe() };
        let relay = relay::run(&mut stream, local, flushes);
        if origin.peer != Peer::Plaintext {
            relay.await;
        } else if !self.shared.while_plaintext_is_allowed(relay).await {
            reset_on_close(tcp_of(&mut stream), true)?;
        }
        Ok(())
    }

    async fn refuse(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        address: SocketAddr,
        why: Error,
    ) -> io::Result<()> {
        self.log_failure(address, &why.message);
        // The way in which the client leaves adds nothing to the log.
        let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT / 2, refuse(stream, &why)).await;
        Ok(())
    }

    fn log_failure(&self, address: SocketAddr, cause: &str) {
        self.shared.failures.record(format!("a connection from {} failed: {cause}", address.ip()));
    }
}

/// An instance takes the orderly end of a silent connection as proof that this process has exited. So one that the
/// gateway gives up must be reset, and one that it serves must not.
fn reset_on_close(stream: &TcpStream, resets: bool) -> io::Result<()> {
    SockRef::from(stream).set_linger(resets.then_some(Duration::ZERO))
}
