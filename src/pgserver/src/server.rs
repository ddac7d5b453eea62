//! The listener and its threads. Each connection is one task, which logs the client in and then runs its session.

use crate::connections::{ConnectionCounts, Connections, PendingSlot};
use crate::login::{self, LoginBackend, LoginContext};
use crate::transport::{Phase, Transport};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tls::Certificate;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

const BACKLOG: u32 = 4_096;
/// The pause after `accept` has failed, as it does while the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// TCP keepalive ends the session of a client whose host has vanished after a minute, which releases its locks.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10)).with_retries(3);

pub struct ServerOptions {
    pub address: SocketAddr,
    /// With a certificate, logins without TLS are refused.
    pub certificate: Option<Certificate>,
    pub sessions_max: usize,
    /// The limit on connections that have not logged in yet, and separately on those whose session has ended.
    pub pending_max: usize,
    pub threads: usize,
    pub on_thread_start: fn(),
}

/// Accepts connections until it is dropped. It refuses logins unless its phase is `Serving`.
pub struct Server {
    _runtime: Runtime,
    context: Arc<LoginContext>,
    phase: watch::Sender<Phase>,
}

impl Server {
    pub fn start(options: ServerOptions, backend: Arc<dyn LoginBackend>) -> io::Result<Self> {
        // The multi-threaded scheduler is used even for one thread: it wakes a parked thread once for all the results
        // that the tx thread sends meanwhile, whereas the single-threaded one makes a system call for each.
        let runtime = Builder::new_multi_thread()
            .worker_threads(options.threads)
            .thread_name("pico-pg")
            .on_thread_start(options.on_thread_start)
            .enable_all()
            .build()?;
        let listener = {
            let _entered = runtime.enter();
            listen(options.address)?
        };
        let connections = Connections::new(options.sessions_max, options.pending_max);
        let context = LoginContext { backend, certificate: options.certificate, connections };
        let (context, phase) = (Arc::new(context), watch::Sender::new(Phase::Starting));
        runtime.spawn(accept_all(listener, Arc::clone(&context), phase.subscribe()));
        Ok(Self { _runtime: runtime, context, phase })
    }

    /// Enters a later phase. An earlier one is ignored: a stop can begin before the start has ended.
    pub fn advance(&self, phase: Phase) {
        self.phase.send_modify(|current| *current = phase.max(*current));
    }

    /// Completes when all sessions have ended and sent their last messages.
    pub fn sessions_ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let connections = Arc::clone(&self.context.connections);
        async move { connections.sessions_ended().await }
    }

    pub fn counts(&self) -> ConnectionCounts {
        self.context.connections.counts()
    }

    pub fn certificate(&self) -> Option<&Certificate> {
        self.context.certificate.as_ref()
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit these two options.
    socket.set_nodelay(true)?;
    SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn accept_all(listener: TcpListener, context: Arc<LoginContext>, phase: watch::Receiver<Phase>) {
    let mut is_failing = false;
    loop {
        let accepted = listener.accept().await;
        let was_failing = std::mem::replace(&mut is_failing, accepted.is_err());
        match accepted {
            Ok((socket, peer)) => {
                if let Some(slot) = context.connections.admit().await {
                    tokio::spawn(serve(Arc::clone(&context), Transport::new(socket, phase.clone()), peer, slot));
                }
            }
            Err(error) => {
                if !was_failing {
                    log::warn!("pg: cannot accept connections: {error}");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(context: Arc<LoginContext>, transport: Transport, peer: SocketAddr, pending: PendingSlot) {
    let accepted = tokio::select! {
        accepted = login::accept(&context, transport, peer) => accepted,
        () = pending.evicted() => None,
    };
    drop(pending);
    let Some((mut transport, session, slot)) = accepted else { return };
    crate::session::run(&mut transport, session.client, session.statements).await;
    let half_closed = transport.close().await;
    drop(slot);
    if let Some(connection) = half_closed
        && let Some(_permit) = context.connections.add_lingering()
    {
        connection.linger().await;
    }
}
