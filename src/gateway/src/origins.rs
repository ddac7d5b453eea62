//! The real origins of relayed connections, of which Tarantool sees only a Unix socket.
//!
//! The relay's end of that socket has a unique name, under which its origin is kept here. The name can
//! be read from Tarantool's end.

use socket2::SockRef;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::net::{UnixSocket, UnixStream};

/// The other side of a connection, as far as its handshake has proved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    Instance,
    Client,
    /// Either of them, without TLS.
    Plaintext,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub address: SocketAddr,
    pub peer: Peer,
}

#[derive(Default)]
pub(crate) struct Origins(Mutex<HashMap<Vec<u8>, Origin>>);

/// Keeps the origin of a connection known until it is dropped.
pub(crate) struct Entry<'o> {
    origins: &'o Origins,
    name: Vec<u8>,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.origins.by_name().remove(&self.name);
    }
}

impl Origins {
    /// Connects to Tarantool's socket on behalf of a connection from this origin.
    pub async fn connect(&self, path: &Path, origin: Origin) -> io::Result<(UnixStream, Entry<'_>)> {
        let socket = UnixSocket::new_stream()?;
        let entry = Entry { origins: self, name: random_name().into_bytes() };
        // A leading zero makes the name abstract: it has no file.
        socket.bind(OsStr::from_bytes(&[b"\0", &entry.name[..]].concat()))?;
        self.by_name().insert(entry.name.clone(), origin);
        Ok((socket.connect(path).await?, entry))
    }

    pub fn of(&self, socket: BorrowedFd<'_>) -> Option<Origin> {
        let relay = SockRef::from(&socket).peer_addr().ok()?;
        self.by_name().get(relay.as_abstract_namespace()?).copied()
    }

    pub fn count(&self, peer: Peer) -> usize {
        self.by_name().values().filter(|origin| origin.peer == peer).count()
    }

    fn by_name(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Origin>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tarantool may look a name up after its relay has ended, so names are never reused, as the kernel's own would be. They
/// cannot be predicted either, so no other user of the machine can take one first.
fn random_name() -> String {
    let random = || RandomState::new().hash_one(0);
    format!("picodata-relay-{:016x}{:016x}", random(), random())
}
