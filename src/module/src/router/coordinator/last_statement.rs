//! The latest SQL statement of a transaction and its client, which `_pico_transaction` shows.
//!
//! Every statement is recorded and few are shown, so the address is looked up and passwords are masked only then.

use super::Transaction;
use crate::host::{Session, clock, session};
use sql::front::parse::secrets::mask_passwords_in_prefix;
use std::net::SocketAddr;
use transactions::protocol::StatementInfo;

const TEXT_BYTES_MAX: usize = 1_000;

#[derive(Clone)]
pub(super) struct LastStatement {
    connection: u64,
    peer: Option<SocketAddr>,
    text: String,
    started_us: i64,
}

impl Transaction {
    /// Records a statement that begins now. `peer` is needed only for a connection that Tarantool does not know.
    pub fn record_statement(&self, session: &Session, peer: Option<SocketAddr>, text: &str) {
        // The transaction's user may have no right to read what a procedure sends as its owner.
        if session.user() != self.user {
            return;
        }
        let (connection, text) = (session.origin().id, text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned());
        self.last_statement.replace(Some(LastStatement { connection, peer, text, started_us: clock::wall_us() }));
    }
}

impl LastStatement {
    pub(super) fn describe(self) -> StatementInfo {
        let client = self.peer.or_else(|| session::peer_of(self.connection)).map(|peer| peer.to_string());
        StatementInfo { client, text: mask_passwords_in_prefix(&self.text), started_us: self.started_us }
    }
}
