//! The functions behind `picodata certs` and the command's TLS connections. Each takes one MessagePack map from Lua.

use crate::bridge::threads;
use crate::host::lua::{bytes_arg, return_bytes};
use gateway::Target;
use model::{Code, Error, Result};
use serde::Deserialize;
use std::ffi::c_int;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use tls::{Authority, ClientFiles, Issued, Subject};
use tlua::ffi::lua_State;
use wire::message::{decode, encode};

#[derive(Deserialize)]
struct IssueRequest {
    /// The files of the CA's certificate and key; None to create a CA.
    ca: Option<(String, String)>,
    /// The name and the hosts of each holder.
    subjects: Vec<(String, Vec<String>)>,
    days: u32,
}

#[derive(Deserialize)]
struct TunnelRequest {
    socket: String,
    host: String,
    port: u16,
    ca: String,
    certificate: Option<String>,
    key: Option<String>,
    timeout_s: u32,
}

/// `core.issue_certificates(request)`: returns a pair of a certificate and a key for each subject, and then that of the
/// CA if it is new.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn issue_certificates(l: *mut lua_State) -> c_int {
    // SAFETY: the string is the first argument and stays on the stack until this function returns.
    unsafe { return_bytes(l, || issue(&decode(bytes_arg(l, 1).unwrap_or_default())?)) }
}

fn issue(request: &IssueRequest) -> Result<Vec<u8>> {
    let (authority, new_ca) = match &request.ca {
        Some((certificate, key)) => (Authority::load(certificate.as_ref(), key.as_ref())?, None),
        None => Authority::create().map(|(authority, issued)| (authority, Some(issued)))?,
    };
    let issued = request.subjects.iter().map(|(name, hosts)| authority.issue(&Subject { name, hosts }, request.days));
    let pairs = issued.chain(new_ca.map(Ok)).map(|issued| issued.map(|Issued { certificate, key }| (certificate, key)));
    encode(&pairs.collect::<Result<Vec<_>>>()?)
}

/// `core.open_tunnel(request)`: connects to a server with TLS, and creates a Unix socket whose first connection is
/// relayed to it. Blocks the thread meanwhile, so it is only for the command.
///
/// # Safety
/// As `issue_certificates`.
pub unsafe extern "C-unwind" fn open_tunnel(l: *mut lua_State) -> c_int {
    // SAFETY: as above.
    unsafe { return_bytes(l, || connect(decode(bytes_arg(l, 1).unwrap_or_default())?).map(|()| Vec::new())) }
}

fn connect(request: TunnelRequest) -> Result<()> {
    let certificate = request.certificate.as_ref().map(Path::new).zip(request.key.as_ref().map(Path::new));
    let connector = ClientFiles { ca: request.ca.as_ref(), certificate }.load()?;
    let (target, timeout) =
        (Target { host: request.host, port: request.port }, Duration::from_secs(request.timeout_s.into()));
    gateway::open_client_tunnel(request.socket.as_ref(), &target, connector, timeout, threads::block_signals).map_err(
        |error| {
            // Unlike the network's errors, those of TLS itself would be the same in another attempt.
            let code = if error.kind() == ErrorKind::InvalidData { Code::Config } else { Code::Unreachable };
            Error::new(code, tls::explain(&error))
        },
    )
}
