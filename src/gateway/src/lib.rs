//! TLS in front of Tarantool, which has none of its own. The gateway owns the instance's public port.
//!
//! ```text
//!                       ┌ calls of an instance ── handed over, to be decrypted by the tx thread
//! port ── handshake ────┼ replication ──┐
//!                       └ a client ─────┴──────── relayed to Tarantool's Unix socket
//! Tarantool's applier ── a Unix socket ────────── tunnelled to its master's port
//! ```
//!
//! Handshakes have a thread of their own, so a flood of them delays neither the tx thread nor the relays.
//!
//! | | |
//! |---|---|
//! | `listener` | accepts connections, and decides where each goes |
//! | `refusal` | tells a client in IPROTO why it is not served |
//! | `relay` | copies bytes between two streams |
//! | `flush` | delivers the last responses before the process exits |
//! | `origins` | the real addresses of relayed connections |
//! | `tunnel` | outgoing connections of Tarantool's own clients: appliers, and net.box in the `picodata` command |

mod flush;
mod listener;
mod origins;
mod refusal;
mod relay;
mod tunnel;

pub use listener::{Accepted, Backend, Listening};
pub use origins::{Origin, Peer};
pub use tunnel::{Target, Tunnel, open_client_tunnel};

use origins::Origins;
use socket2::TcpKeepalive;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tls::{InstanceCertificate, InstanceCredentials, Protocol, Session};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Semaphore, watch};

/// How long a handshake may take, in either direction.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection whose other host has vanished ends after a minute.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10)).with_retries(3);
/// The interval at which the files are read without a new connection, so that a renewal ends the warning of expiry.
/// Notifications of the file system would miss a symbolic link that is replaced in a parent folder.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

pub struct Options {
    pub certificate: InstanceCertificate,
    pub allows_plaintext: bool,
    /// The limits on relayed clients, and on connections whose handshake is not done.
    pub clients_max: usize,
    pub pending_max: usize,
    pub relay_threads: usize,
    pub on_thread_start: fn(),
}

/// The gateway's threads. Dropping it ends all its connections.
pub struct Gateway {
    shared: Arc<Shared>,
    runtimes: Vec<Runtime>,
}

struct Shared {
    certificate: InstanceCertificate,
    /// A copy of the credentials' field, which can be read without touching their files.
    expires_at_s: AtomicI64,
    allows_plaintext: watch::Sender<bool>,
    client_slots: Arc<Semaphore>,
    pending_max: usize,
    origins: Origins,
    failures: tls::FailureLog,
    handshakes: Handle,
    relays: Handle,
}

/// The values of the gateway's metrics.
pub struct Statistics {
    pub clients: usize,
    pub plaintext_connections: usize,
    pub failed_connections: u64,
    pub is_certificate_stale: bool,
}

impl Gateway {
    pub fn start(options: Options) -> io::Result<Self> {
        let handshakes = runtime("pico-tls", 1, options.on_thread_start)?;
        let relays = runtime("pico-relay", options.relay_threads, options.on_thread_start)?;
        let shared = Arc::new(Shared {
            expires_at_s: options.certificate.credentials().expires_at_s.into(),
            certificate: options.certificate,
            allows_plaintext: watch::Sender::new(options.allows_plaintext),
            client_slots: Arc::new(Semaphore::new(options.clients_max)),
            pending_max: options.pending_max,
            origins: Origins::default(),
            failures: tls::FailureLog::default(),
            handshakes: handshakes.handle().clone(),
            relays: relays.handle().clone(),
        });
        let refreshed = Arc::clone(&shared);
        handshakes.spawn(async move {
            loop {
                tokio::time::sleep(REFRESH_INTERVAL).await;
                refreshed.credentials();
            }
        });
        Ok(Self { shared, runtimes: vec![handshakes, relays] })
    }

    /// Whether connections without TLS are accepted, and made to instances that have none.
    pub fn allows_plaintext(&self) -> bool {
        self.shared.allows_plaintext()
    }

    /// Disallowing plain text also ends the relayed connections that use it.
    pub fn set_allows_plaintext(&self, allows: bool) {
        self.shared.allows_plaintext.send_replace(allows);
    }

    /// The Unix time at which the certificate expires. Reads no file.
    pub fn expires_at_s(&self) -> i64 {
        self.shared.expires_at_s.load(Ordering::Relaxed)
    }

    /// Reads the certificate's files.
    pub fn statistics(&self) -> Statistics {
        self.shared.credentials();
        Statistics {
            clients: self.shared.origins.count(Peer::Client),
            plaintext_connections: self.shared.origins.count(Peer::Plaintext),
            failed_connections: self.shared.failures.count(),
            is_certificate_stale: self.shared.certificate.is_stale(),
        }
    }

    /// The origin of a relayed connection, by Tarantool's end of it. None for any other socket.
    pub fn origin_of(&self, socket: BorrowedFd<'_>) -> Option<Origin> {
        self.shared.origins.of(socket)
    }

    /// Runs the handshake on a new non-blocking connection for calls to an instance. `done` is called on another thread.
    pub fn secure(
        &self,
        stream: std::net::TcpStream,
        host: String,
        timeout: Duration,
        done: impl FnOnce(io::Result<(std::net::TcpStream, Session)>) + Send + 'static,
    ) {
        let shared = Arc::clone(&self.shared);
        let handshake = async move {
            let connector = shared.credentials().connector(Protocol::Calls);
            let secured = connector.connect(tls::server_name(&host)?, TcpStream::from_std(stream)?).await?;
            let (stream, connection) = secured.into_inner();
            Ok((stream.into_std()?, Session::new(connection)))
        };
        self.shared.handshakes.spawn(async move { done(within(timeout.min(HANDSHAKE_TIMEOUT), handshake).await) });
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.runtimes.drain(..).for_each(Runtime::shutdown_background);
    }
}

impl Shared {
    fn credentials(&self) -> InstanceCredentials {
        let credentials = self.certificate.credentials();
        self.expires_at_s.store(credentials.expires_at_s, Ordering::Relaxed);
        credentials
    }

    fn allows_plaintext(&self) -> bool {
        *self.allows_plaintext.borrow()
    }

    /// Runs a relay without TLS, for as long as that is allowed. Returns whether the relay has ended by itself.
    async fn while_plaintext_is_allowed(&self, relay: impl Future<Output = ()>) -> bool {
        let mut allows = self.allows_plaintext.subscribe();
        tokio::select! {
            biased;
            _ = allows.wait_for(|allows| !allows) => false,
            () = relay => true,
        }
    }
}

fn runtime(name: &str, threads: usize, on_thread_start: fn()) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name(name).on_thread_start(on_thread_start).enable_all().build()
}

async fn within<T>(timeout: Duration, handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake or the IPROTO greeting timed out");
    tokio::time::timeout(timeout, handshake).await.unwrap_or_else(|_| Err(timed_out()))
}
