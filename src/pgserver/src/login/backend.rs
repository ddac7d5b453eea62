//! The services of the instance that a login needs.

use crate::backend::SessionBackend;
use futures::future::BoxFuture;
use model::{Result, RoleId};
use postgres::session::{ClientSession, Port};
use std::net::SocketAddr;
use std::sync::Arc;
use wire::verifier::ScramVerifier;

/// Its methods are called on the server's threads, and must not block them.
pub trait LoginBackend: Send + Sync {
    /// Returns bytes that cannot be predicted.
    fn random_bytes(&self) -> Result<[u8; 16]>;

    /// Returns the verifier of a user's password, or a mock one if there is no such user.
    fn find_verifier(&self, user: String) -> BoxFuture<'static, Result<ScramVerifier>>;

    /// Accepts or refuses a login, and records it. After repeated wrong passwords the answer is delayed. `proven` is
    /// the verifier that the client's proof has matched. Returns None if the user or the password is wrong.
    fn log_in(
        &self,
        user: String,
        database: String,
        proven: Option<ScramVerifier>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Result<Option<RoleId>>>;

    fn open_session(&self, new: NewSession) -> BoxFuture<'static, Result<OpenedSession>>;

    /// Cancels the statement of a session on any instance, if the secret is that session's.
    fn cancel(&self, pid: i32, secret: i32) -> BoxFuture<'static, ()>;
}

/// A client that has logged in.
pub struct NewSession {
    pub role: RoleId,
    pub user: String,
    pub database: String,
    pub peer: SocketAddr,
    pub port: Port,
    /// All parameters of the StartupMessage, in their order.
    pub parameters: Vec<(String, String)>,
}

pub struct OpenedSession {
    pub client: Arc<ClientSession>,
    /// The key that cancel requests for this session must have.
    pub secret: i32,
    pub statements: Box<dyn SessionBackend>,
}
