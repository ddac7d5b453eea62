//! `picodata.peer.table_exists(id)`: whether the catalog of the Raft leader has the table. Only members of an older
//! version call it.

use crate::host::Call;
use crate::node;
use model::msgpack::{Reader, write_bool};
use model::{Result, TableId};

pub const TABLE_EXISTS_RPC: &str = "picodata.peer.table_exists";

pub fn serve_table_exists(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let id = reader.uint()?;
    let state = node.state();
    let exists = TableId::try_from(id).is_ok_and(|id| state.table_by_id(id).is_some());
    let mut reply = Vec::new();
    write_bool(&mut reply, exists);
    call.reply(&reply)
}
