//! The listener, its threads, and the life of a connection.

use crate::api::Logins;
use crate::connections::{Connection, Connections};
use crate::scrape::ScrapeState;
use crate::{Backend, Context, Peer, User, routes};
use axum::Router;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tls::Certificate;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};

/// With a second thread, health checks do not wait for a long response to be encoded.
const THREADS: usize = 2;
const BACKLOG: u32 = 4_096;
/// The time for a TLS handshake, and for the arrival of a request's headers. It also ends unused connections.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit on a request's line and headers, and the size of a connection's read buffer.
const HEADER_BYTES_MAX: usize = 32 << 10;
/// The pause after `accept` has failed, as it does while the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub struct ServerOptions {
    pub address: SocketAddr,
    pub certificate: Option<Certificate>,
    /// Whether `/metrics` needs no login.
    pub are_metrics_open: bool,
    pub connections_max: usize,
    pub on_thread_start: fn(),
}

/// Serves requests until it is dropped.
pub struct Server {
    _runtime: Runtime,
    logins: Logins,
}

impl Server {
    pub fn start(options: ServerOptions, backend: Arc<dyn Backend>) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("pico-http")
            .on_thread_start(options.on_thread_start)
            .enable_all()
            .build()?;
        let listener = {
            let _entered = runtime.enter();
            listen(options.address)?
        };
        let (connections, certificate) = (Connections::new(options.connections_max), options.certificate.map(Arc::new));
        let scrapes = ScrapeState::new(options.are_metrics_open, Arc::clone(&connections), certificate.clone());
        let context = Context { backend, is_tls: certificate.is_some(), scrapes: Arc::new(scrapes) };
        let logins = Logins::default();
        let without_certificate = routes::router_without_certificate(context.clone());
        let router = routes::router(context, logins.clone());
        runtime.spawn(logins.clone().expire());
        runtime.spawn(accept_all(listener, connections, Site { router, without_certificate, certificate }));
        Ok(Self { _runtime: runtime, logins })
    }

    /// Ends the sessions whose logins are no longer valid.
    pub fn retain_sessions(&self, is_valid: impl Fn(&User) -> bool) {
        self.logins.retain(is_valid);
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn accept_all(listener: TcpListener, connections: Arc<Connections>, site: Site) {
    let mut is_failing = false;
    loop {
        let accepted = listener.accept().await;
        let was_failing = std::mem::replace(&mut is_failing, accepted.is_err());
        match accepted {
            Ok((stream, peer)) => {
                if let Some(connection) = connections.admit().await {
                    tokio::spawn(site.clone().serve(stream, Peer(peer), Arc::new(connection)));
                }
            }
            Err(error) => {
                if !was_failing {
                    log::warn!("http: cannot accept connections: {error}");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[derive(Clone)]
struct Site {
    router: Router,
    without_certificate: Router,
    certificate: Option<Arc<Certificate>>,
}

impl Site {
    async fn serve(self, stream: TcpStream, peer: Peer, connection: Arc<Connection>) {
        tokio::select! {
            () = connection.expired() => {}
            result = self.serve_stream(stream, peer, &connection) => {
                if let Err(error) = result {
                    log::debug!("http: the connection from {} has failed: {error}", peer.0);
                }
            }
        }
    }

    async fn serve_stream(mut self, stream: TcpStream, peer: Peer, connection: &Arc<Connection>) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let Some(certificate) = &self.certificate else { return self.serve_requests(stream, peer, connection).await };
        let stream = tokio::time::timeout(READ_TIMEOUT, certificate.credentials().acceptor.accept(stream)).await?;
        // A probe that only opens the port ends with another kind of error.
        if let Some(error) = stream.as_ref().err().filter(|error| error.kind() == io::ErrorKind::InvalidData) {
            certificate.log_failure("http", peer.0, &tls::explain(error));
        }
        let stream = stream?;
        if certificate.verifies_clients() && stream.get_ref().1.peer_certificates().is_none() {
            self.router = self.without_certificate.clone();
        }
        self.serve_requests(stream, peer, connection).await
    }

    async fn serve_requests(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        peer: Peer,
        connection: &Arc<Connection>,
    ) -> io::Result<()> {
        let (router, connection) = (TowerToHyperService::new(self.router), Arc::clone(connection));
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer);
            request.extensions_mut().insert(Arc::clone(&connection));
            router.call(request)
        });
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_header_size(HEADER_BYTES_MAX)
            .max_buf_size(HEADER_BYTES_MAX)
            // Simple probes, such as those made with netcat, close their side as soon as they have sent the request.
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service)
            .await
            .map_err(io::Error::other)
    }
}
