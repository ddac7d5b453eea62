//! The client side of a connection's handshake: the greeting, authentication and, between members, the exchange of
//! identities.

use super::socket::Socket;
use crate::host::clock::Deadline;
use crate::host::error::from_wire;
use model::{Code, Error, Result};
use wire::frame::{self, ResponseBody};
use wire::greeting;
use wire::inbound::Inbound;
use wire::scramble::scramble;

const SECRETS_DIFFER: &str =
    "all instances of a cluster need the same cluster_secret; also check that the address belongs to this cluster";
/// The handshake has one request in flight at a time.
const SYNC: u64 = 1;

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

/// Connects to `address` and authenticates as `user`.
///
/// Errors: `Unreachable`, `Timeout`; `AccessDenied` for a wrong password; those of the verifier.
pub fn connect(
    address: &str,
    (user, password): (&str, &str),
    verifier: Option<&dyn Verifier>,
    deadline: Deadline,
) -> Result<Connection> {
    let mut opened =
        Connection { socket: Socket::connect(address, deadline)?, inbound: Inbound::default(), instance: None };
    let mut shake_hands = || {
        let greeted_as = opened.authenticate(user, password, deadline)?;
        let Some(verifier) = verifier else { return Ok(None) };
        let (procedure, args) = verifier.introduction(address)?;
        let answer = opened.request(deadline, |out| frame::write_call(out, SYNC, procedure, &args))?;
        verifier.verify(&greeted_as, answer).map(Some)
    };
    let instance =
        shake_hands().map_err(|error| Error { message: format!("{address}: {}", error.message), ..error })?;
    Ok(Connection { instance, ..opened })
}

impl Connection {
    /// Returns the UUID in the server's greeting.
    fn authenticate(&mut self, user: &str, password: &str, deadline: Deadline) -> Result<String> {
        let greeting = self.socket.read_until(&mut self.inbound, deadline, |inbound| Ok(inbound.take()))?;
        let proof = scramble(password, &greeting::read(&greeting)?);
        match self.request(deadline, |out| frame::write_auth(out, SYNC, user, &proof))? {
            Ok(_) => Ok(greeting::instance_uuid(&greeting).to_owned()),
            Err(refused) if refused.code == Code::AccessDenied => Err(refused.with_hint(SECRETS_DIFFER)),
            Err(other) => Err(other),
        }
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
