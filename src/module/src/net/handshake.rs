//! A connection's IPROTO handshake: the greeting, and the client's side of authentication and, between members, of the
//! exchange of identities.

use super::socket::Socket;
use super::{SERVICE_USER, secrets};
use crate::host::clock::Deadline;
use crate::host::error::from_wire;
use crate::host::random;
use model::{Code, Error, Result};
use wire::frame::{self, ResponseBody};
use wire::greeting::{self, NO_UUID};
use wire::inbound::Inbound;
use wire::scramble::{Scramble, scramble};

const SECRETS_DIFFER: &str =
    "all instances of a cluster need the same cluster_secret; also check that the address belongs to this cluster";
/// The handshake has one request in flight at a time.
const SYNC: u64 = 1;
/// The timeout of a login that only finds out which secret an instance accepts.
const PROBE_TIMEOUT_MS: u64 = 500;

/// Identifies this instance to the other side of a new connection, and verifies the other side's identity.
pub trait Verifier {
    /// The procedure to call first at `address`, and its arguments.
    fn introduction(&self, address: &str) -> Result<(&'static str, Vec<u8>)>;

    /// Checks the response of a server whose greeting had the UUID `greeted_as`. Returns the instance's UUID.
    ///
    /// Errors: why the connection must not be used.
    fn verify(&self, greeted_as: &str, answer: Result<Vec<u8>>) -> Result<String>;
}

/// A connection whose handshake is done.
pub struct Connection {
    pub socket: Socket,
    /// Bytes that were read beyond the handshake.
    pub inbound: Inbound,
    /// The UUID of the instance on the other side; None without a `Verifier`.
    pub instance: Option<String>,
}

/// A connection on which this process has logged in.
struct Login {
    connection: Connection,
    /// The UUID in the server's greeting.
    greeted_as: String,
    secret: String,
    deadline: Deadline,
}

/// Sends the greeting of a server. Returns the salt with which the client proves its password.
pub fn greet(socket: &Socket, instance_uuid: &str, deadline: Deadline) -> Result<Scramble> {
    let mut salt = [0; 32];
    for half in salt.chunks_mut(16) {
        half.copy_from_slice(&random::bytes()?);
    }
    socket.write_all(&greeting::write_with_uuid(&salt, instance_uuid), deadline)?;
    Ok(greeting::effective_salt(&salt))
}

/// Connects to `address` and authenticates with a cluster secret. The timeout applies to each secret that is tried.
///
/// Errors: `Unreachable`, `Timeout`; `AccessDenied` if no secret is accepted; those of the verifier.
pub fn connect(address: &str, verifier: Option<&dyn Verifier>, timeout_ms: u64) -> Result<Connection> {
    let Login { mut connection, greeted_as, deadline, .. } = log_in(address, timeout_ms)?;
    let mut introduce = |verifier: &dyn Verifier| {
        let (procedure, args) = verifier.introduction(address)?;
        let answer = connection.request(deadline, |out| frame::write_call(out, SYNC, procedure, &args))?;
        verifier.verify(&greeted_as, answer)
    };
    let instance = verifier.map(&mut introduce).transpose().map_err(|error| error.with_subject(address))?;
    Ok(Connection { instance, ..connection })
}

/// The secret that the instance at `address` accepts now; the most likely one if it does not respond. Connects only if
/// there is a choice.
pub fn secret_for(address: &str) -> String {
    let known = secrets::known();
    let login = (known.len() > 1).then(|| log_in(address, PROBE_TIMEOUT_MS).ok()).flatten();
    login.map(|login| login.secret).or(known.into_iter().next()).unwrap_or_default()
}

/// Tries each secret on a connection of its own, because the server may delay its response to a wrong one.
fn log_in(address: &str, timeout_ms: u64) -> Result<Login> {
    let mut failures = Vec::new();
    for secret in secrets::known() {
        let deadline = Deadline::after_ms(timeout_ms);
        let socket = Socket::connect(address, deadline)?;
        let mut connection = Connection { socket, inbound: Inbound::default(), instance: None };
        let (salt, greeted_as) = connection.read_greeting(deadline).map_err(|error| error.with_subject(address))?;
        let proof = scramble(&secret, &salt);
        match connection.request(deadline, |out| frame::write_auth(out, SYNC, SERVICE_USER, &proof)).flatten() {
            Ok(_) => {
                // A process without storage accepts both secrets, so it says nothing about the cluster's.
                if greeted_as != NO_UUID {
                    secrets::prefer(&secret);
                }
                return Ok(Login { connection, greeted_as, secret, deadline });
            }
            Err(refused) if refused.code == Code::AccessDenied => failures.push(refused.with_hint(SECRETS_DIFFER)),
            Err(other) => failures.push(other),
        }
    }
    // A refusal is final for the caller, so it is reported only if all secrets were refused.
    let failure = failures.into_iter().min_by_key(|error| error.code == Code::AccessDenied);
    Err(failure.unwrap_or_else(|| Error::internal("no cluster secret is set")).with_subject(address))
}

impl Connection {
    /// Returns the salt and the UUID in the server's greeting.
    fn read_greeting(&mut self, deadline: Deadline) -> Result<(Scramble, String)> {
        let greeting = self.socket.read_until(&mut self.inbound, deadline, |inbound| Ok(inbound.take()))?;
        Ok((greeting::read(&greeting)?, greeting::instance_uuid(&greeting).to_owned()))
    }

    /// Sends one request. The outer error is the network's, the inner one the server's.
    fn request(&mut self, deadline: Deadline, write: impl FnOnce(&mut Vec<u8>)) -> Result<Result<Vec<u8>>> {
        let mut request = Vec::with_capacity(256);
        write(&mut request);
        self.socket.write_all(&request, deadline)?;
        self.socket.read_until(&mut self.inbound, deadline, |inbound| {
            let Some(frame) = inbound.frame()? else { return Ok(None) };
            match frame.response()? {
                ResponseBody::Values(values) if frame.sync == SYNC => Ok(Some(Ok(values.to_vec()))),
                ResponseBody::Values(_) => {
                    Err(Error::new(Code::Unreachable, "the response does not match the request"))
                }
                ResponseBody::Error(number, text) => Ok(Some(Err(from_wire(number, &text)))),
            }
        })
    }
}
