//! Raft messages between instances: `picodata.peer.raft(from, address, message)`, sent as one-way calls.
//!
//! The sender's address is included, so that an instance without a catalog can reply. For a snapshot, the rows of
//! global tables are sent first, as `(from, address, rows, entry, number, table)` for each chunk. The message follows
//! as `(from, address, message, entry, chunks)`.

use crate::host::{Call, Deadline, fiber};
use crate::net::protocol::VERSION_WITH_SNAPSHOT_CHUNKS;
use crate::net::{CallError, Priority};
use crate::node::raft::snapshot::SnapshotRows;
use crate::node::{self, Node};
use boot::Address;
use consensus::snapshot_rows::{RowChunk, read_table};
use model::msgpack::{Reader, write_array_len, write_bin, write_str, write_uint};
use model::{Code, Error, RaftId, Result};
use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

pub const RAFT_RPC: &str = "picodata.peer.raft";

/// The timeout for sending a snapshot: this, plus a second for each `SNAPSHOT_BYTES_PER_SECOND` bytes.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
const SNAPSHOT_BYTES_PER_SECOND: usize = 1 << 20;
/// The pause before retrying a snapshot that was too large for its receiver.
const REFUSED_PAUSE_S: f64 = 10.0;

/// Sends one message; for a snapshot, also its rows. Errors: the peer is unknown or its connection is down. Raft
/// resends what it needs.
pub fn send(node: &'static Node, to: RaftId, message: Vec<u8>, snapshot: Option<Rc<SnapshotRows>>) -> Result<()> {
    let address = node.address_of(to)?;
    let Some(rows) = snapshot else {
        let peer = node.pool.peer(&address.to_string())?;
        return peer.send(RAFT_RPC, &args(node, &message, &[])).map_err(CallError::into_read_error);
    };
    fiber::spawn("pico_snapshot", move || {
        let sent = send_snapshot(node, &address, &message, &rows).map_err(CallError::into_read_error);
        if let Err(error) = &sent {
            let mib = rows.bytes.div_ceil(1 << 20);
            log::warn!("raft: could not send a snapshot of {mib} MiB to {address}: {error}");
            if error.code == Code::LimitExceeded {
                fiber::sleep(REFUSED_PAUSE_S);
            }
        }
        node.raft.snapshot_sent(to, sent.is_ok());
    })
    .map(drop)
}

fn args(node: &Node, bytes: &[u8], numbers: &[u64]) -> Vec<u8> {
    let mut args = Vec::with_capacity(bytes.len() + 80);
    write_array_len(&mut args, 3 + numbers.len());
    write_uint(&mut args, node.me.raft_id);
    write_str(&mut args, &node.config.advertise.to_string());
    write_bin(&mut args, bytes);
    numbers.iter().for_each(|number| write_uint(&mut args, *number));
    args
}

fn send_snapshot(node: &Node, address: &Address, message: &[u8], rows: &SnapshotRows) -> Result<(), CallError> {
    let deadline =
        Deadline::after(SNAPSHOT_TIMEOUT + Duration::from_secs((rows.bytes / SNAPSHOT_BYTES_PER_SECOND) as u64));
    let peer = node.pool.peer(&address.to_string()).map_err(CallError::not_sent)?;
    let call =
        |bytes: &[u8], numbers: &[u64]| peer.call(RAFT_RPC, &args(node, bytes, numbers), Priority::Normal, deadline);
    if !peer.supports(VERSION_WITH_SNAPSHOT_CHUNKS, deadline)? {
        let message =
            consensus::with_snapshot_data(message, |data| rows.inline_into(data)).map_err(CallError::not_sent)?;
        return call(&message, &[]).map(drop);
    }
    let mut sent = 0;
    for RowChunk { table, rows: portion } in rows.chunks() {
        if !node.raft.is_leader() {
            return Err(CallError::not_sent(Error::new(Code::NoLeader, "this instance is no longer the Raft leader")));
        }
        call(&portion, &[rows.index, sent, table.into()])?;
        sent += 1;
    }
    call(message, &[rows.index, sent]).map(drop)
}

/// The handler: hands the message to the fiber that drives Raft.
pub fn serve_raft_message(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    let length = reader.array_len()?;
    let from = reader.uint()?;
    let address = reader.str()?;
    let node = node::get()?;
    // An instance may not know that it was expelled or declared lost. Together with others like it, it could take
    // itself for the cluster.
    if node.is_expelled(from) {
        return Ok(());
    }
    node.record_sender_address(from, address)?;
    let bytes = reader.bin()?.to_vec();
    if length == 3 {
        node.raft.step(bytes);
        return Ok(());
    }
    let (index, number) = (reader.uint()?, reader.uint()? as usize);
    if length == 5 {
        return node.raft.step_snapshot(from, bytes, index, number);
    }
    let table = read_table(&mut reader)?;
    node.raft.receive_snapshot_rows(from, index, number, RowChunk { table, rows: Cow::Owned(bytes) })
}
