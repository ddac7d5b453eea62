//! A connection from its first byte to the start of its session.
//!
//! ```text
//! SSLRequest       S, then the handshake; N without a certificate           startup
//! StartupMessage   the version, the user, the database, run-time parameters startup
//! SASL             SCRAM-SHA-256, with channel binding if the client can    scram
//!                  delays after wrong passwords, the audit, the session     backend
//! ```
//!
//! A client learns nothing about users, the database or the number of sessions before it has proven its password.

mod backend;
pub mod scram;
pub mod startup;

pub use backend::{LoginBackend, NewSession, OpenedSession};

use crate::connections::{Connections, SessionSlot};
use crate::error::ReadError;
use crate::frontend::take_sasl_response;
use crate::transport::{Phase, Transport};
use model::access::ADMIN;
use model::{Code, Error, Result, sqlstate};
use pgwire::messages::startup::{Authentication, BackendKeyData, SecretKey};
use postgres::errors::ErrorSeverity;
use postgres::session::Port;
use scram::{ScramExchange, VerifiedProof};
use startup::{OpeningRequest, Startup};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tls::Certificate;
use tokio::time::{Instant, timeout_at};

/// The time from connecting to the proof of the password. A delay after wrong passwords does not count.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct LoginContext {
    pub backend: Arc<dyn LoginBackend>,
    pub certificate: Option<Certificate>,
    pub connections: Arc<Connections>,
}

/// Serves a new connection. Returns its session, or None after it was refused or has delivered a cancel request.
pub(crate) async fn accept(
    context: &LoginContext,
    mut transport: Transport,
    peer: SocketAddr,
) -> Option<(Transport, OpenedSession, SessionSlot)> {
    let mut login = Login { context, peer, deadline: Instant::now() + LOGIN_TIMEOUT, channel_binding: None };
    let outcome = loop {
        match in_time(login.deadline, startup::negotiate(&mut transport, context.certificate.is_some())).await {
            Ok(OpeningRequest::Tls) => transport = login.start_tls(transport).await?,
            Ok(OpeningRequest::Cancel { pid, secret }) => {
                // The client takes the end of the connection as the sign that its request was delivered.
                let _ = timeout_at(login.deadline, context.backend.cancel(pid, secret)).await;
                break Err(ReadError::Closed);
            }
            Ok(OpeningRequest::Startup(startup)) => break login.run(&mut transport, startup).await,
            Err(error) => break Err(error),
        }
    };
    match outcome {
        Ok((session, slot)) => return Some((transport, session, slot)),
        Err(ReadError::Closed) => {}
        Err(ReadError::Fatal(error) | ReadError::Invalid { error, .. }) => {
            log::debug!("pg: the connection from {peer} is refused: {:?}", error.message);
            transport.send_error(&error, ErrorSeverity::Fatal);
        }
    }
    transport.close().await;
    None
}

struct Login<'a> {
    context: &'a LoginContext,
    peer: SocketAddr,
    deadline: Instant,
    channel_binding: Option<Arc<[u8]>>,
}

impl Login<'_> {
    async fn start_tls(&mut self, transport: Transport) -> Option<Transport> {
        let certificate = self.context.certificate.as_ref()?;
        let credentials = certificate.credentials();
        self.channel_binding = credentials.channel_binding;
        let secured = timeout_at(self.deadline, transport.start_tls(&credentials.acceptor)).await.ok()?;
        secured.inspect_err(|error| certificate.log_failure("pg", self.peer, &tls::explain(error))).ok()
    }

    async fn run(
        &self,
        transport: &mut Transport,
        startup: Startup,
    ) -> Result<(OpenedSession, SessionSlot), ReadError> {
        let Startup { user, database, parameters, .. } = startup;
        let (context, peer) = (self.context, self.peer);
        check_phase(transport.phase())?;
        self.check_encryption(transport)?;
        let proof = in_time(self.deadline, self.exchange(transport, &user)).await?;
        let role = context
            .backend
            .log_in(user.clone(), database.clone(), proof.as_ref().map(|it| it.verifier.clone()), peer)
            .await?;
        let (role, proof) = role.zip(proof).ok_or_else(|| {
            let message = format!("password authentication failed for user \"{user}\"");
            Error::precise(Code::AccessDenied, sqlstate::INVALID_PASSWORD, message)
        })?;
        transport.send(&Authentication::SASLFinal(proof.server_final.into()));
        transport.send(&Authentication::Ok);
        let slot = context.connections.add_session(role == ADMIN)?;
        let port = Port {
            address: transport.local_address().map_err(|_| ReadError::Closed)?,
            sessions_max: context.connections.counts().sessions_max,
            encryption: transport.encryption(),
        };
        let new = NewSession { role, user, database, peer, port, parameters };
        let session = context.backend.open_session(new).await?;
        transport.send(&BackendKeyData::new(session.client.identity.pid, SecretKey::I32(session.secret)));
        Ok((session, slot))
    }

    fn check_encryption(&self, transport: &Transport) -> Result<()> {
        let Some(certificate) = &self.context.certificate else { return Ok(()) };
        let (message, hint) = if !transport.is_tls() {
            ("this port accepts only connections with TLS", "connect with sslmode=verify-full or sslmode=require")
        } else if certificate.verifies_clients() && !transport.has_client_certificate() {
            ("this port requires a client certificate", "connect with sslcert and sslkey")
        } else {
            return Ok(());
        };
        certificate.log_failure("pg", self.peer, message);
        Err(Error::precise(Code::AccessDenied, sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(hint))
    }

    /// Runs SCRAM up to the client's last message. Returns None if its proof is wrong.
    async fn exchange(&self, transport: &mut Transport, user: &str) -> Result<Option<VerifiedProof>, ReadError> {
        let (backend, binding) = (&self.context.backend, self.channel_binding.as_deref());
        transport.send(&Authentication::SASL(scram::offered_mechanisms(binding)));
        transport.flush().await?;
        let first = transport.read_before(Phase::Closed, take_sasl_response).await?;
        let verifier = backend.find_verifier(user.to_owned()).await?;
        let exchange = ScramExchange::begin(&first, binding, verifier, &backend.random_bytes()?)?;
        transport.send(&Authentication::SASLContinue(exchange.server_first().to_owned().into()));
        transport.flush().await?;
        Ok(exchange.finish(&transport.read_before(Phase::Closed, take_sasl_response).await?)?)
    }
}

/// Refuses logins while the server starts or stops. Clients that list several hosts try the next one after this error.
fn check_phase(phase: Phase) -> Result<()> {
    match phase {
        Phase::Serving => Ok(()),
        Phase::Starting => Err(Error::new(Code::NotReady, "the instance is starting")),
        Phase::Draining | Phase::Closing | Phase::Closed => Err(Error::new(Code::NotReady, "the instance is stopping")),
    }
}

async fn in_time<T>(deadline: Instant, step: impl Future<Output = Result<T, ReadError>>) -> Result<T, ReadError> {
    let late = |_| Error::new(Code::Timeout, format!("the login was not completed within {LOGIN_TIMEOUT:?}"));
    timeout_at(deadline, step).await.map_err(late)?
}
