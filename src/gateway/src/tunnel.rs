//! Outgoing TLS for Tarantool's own clients. They connect to a Unix socket, which is relayed to the real server.

use crate::{Gateway, HANDSHAKE_TIMEOUT, KEEPALIVE, Shared, relay, runtime, within};
use socket2::SockRef;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tls::Protocol;
use tokio::io::AsyncBufReadExt;
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::runtime::Runtime;
use tokio::task::AbortHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The pause after `accept` has failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The address of a server.
#[derive(Clone)]
pub struct Target {
    pub host: String,
    pub port: u16,
}

/// Accepts an applier's connections until it is dropped. Those that are open go on.
pub struct Tunnel(AbortHandle);

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Target {
    async fn connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
        Ok(stream)
    }

    async fn connect_with_tls(&self, connector: TlsConnector) -> io::Result<TlsStream<TcpStream>> {
        let mut stream = connector.connect(tls::server_name(&self.host)?, self.connect().await?).await?;
        // In TLS 1.3 the server's verdict on this side's certificate comes after the handshake, in place of a greeting.
        stream.fill_buf().await?;
        Ok(stream)
    }
}

impl Gateway {
    /// Creates a Unix socket through which Tarantool replicates from another instance.
    pub fn open_tunnel(&self, path: &Path, target: Target) -> io::Result<Tunnel> {
        let _entered = self.shared.handshakes.enter();
        let (listener, shared) = (UnixListener::bind(path)?, Arc::clone(&self.shared));
        let accepting = tokio::spawn(async move {
            loop {
                let Ok((local, _)) = listener.accept().await else {
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                };
                let (shared, target) = (Arc::clone(&shared), target.clone());
                tokio::spawn(async move {
                    let Err(error) = within(HANDSHAKE_TIMEOUT, replicate(&shared, &target, local)).await else {
                        return;
                    };
                    let (Target { host, port }, cause) = (target, tls::explain(&error));
                    shared.failures.record(format!("replication from {host}:{port} cannot connect: {cause}"));
                });
            }
        });
        Ok(Tunnel(accepting.abort_handle()))
    }
}

/// Connects to the master, and starts to relay an applier's connection on the relays' threads.
async fn replicate(shared: &Arc<Shared>, target: &Target, local: UnixStream) -> io::Result<()> {
    let (connected, local) =
        (target.connect_with_tls(shared.credentials().connector(Protocol::Replication)).await, local.into_std()?);
    match connected {
        Ok(mut remote) => {
            let _entered = shared.relays.enter();
            relay::adopt(remote.get_mut().0)?;
            tokio::spawn(relay::run(remote, UnixStream::from_std(local)?, relay::no_flushes()));
        }
        Err(error) if tls::is_plaintext_peer(&error) && shared.allows_plaintext() => {
            let mut remote = target.connect().await?;
            let _entered = shared.relays.enter();
            relay::adopt(&mut remote)?;
            let (local, shared) = (UnixStream::from_std(local)?, Arc::clone(shared));
            tokio::spawn(async move {
                shared.while_plaintext_is_allowed(relay::run(remote, local, relay::no_flushes())).await
            });
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Connects to a server as a client, and creates a Unix socket whose first connection is relayed to it. Blocks until the
/// server has greeted, so that the caller learns why a handshake has failed.
pub fn open_client_tunnel(
    path: &Path,
    target: &Target,
    connector: TlsConnector,
    timeout: Duration,
    on_thread_start: fn(),
) -> io::Result<()> {
    static RUNTIME: Mutex<Option<Runtime>> = Mutex::new(None);
    let mut slot = RUNTIME.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = match &mut *slot {
        Some(runtime) => runtime,
        empty => empty.insert(runtime("pico-relay", 1, on_thread_start)?),
    };
    runtime.block_on(async {
        let remote = within(timeout, target.connect_with_tls(connector)).await?;
        let listener = UnixListener::bind(path).map_err(|error| {
            io::Error::other(format!("the socket {} cannot be created: {error}; set TMPDIR", path.display()))
        })?;
        tokio::spawn(async move {
            if let Ok(Ok((local, _))) = tokio::time::timeout(timeout, listener.accept()).await {
                drop(listener);
                relay::run(remote, local, relay::no_flushes()).await;
            }
        });
        Ok(())
    })
}
