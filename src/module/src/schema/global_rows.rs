//! Gives Raft's state machine access to the rows of global tables. It writes them inside its own transactions,
//! identically on every instance.

use crate::host::Tuple;
use crate::node::raft::GlobalRowStore;
use crate::storage::{self, global, spaces};
use catalog::State;
use crud::Layout;
use model::msgpack::write_uint;
use model::{Result, Table, TableId, TableState};
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct GlobalRows;

impl GlobalRowStore for GlobalRows {
    fn is_ready(&self, state: &State, table: TableId) -> Result<bool> {
        match state.table_by_id(table).filter(|_| !state.schema.is_building_unique_index(table)) {
            Some(table) => {
                Ok(spaces::uniqueness_matches_definition(table)? && spaces::nullability_matches_definition(table)?)
            }
            None => Ok(false),
        }
    }

    fn has_space(&self, table: TableId) -> bool {
        spaces::has_index(table, 0).unwrap_or(false)
    }

    fn write(&self, table: Arc<Table>, changes: &[u8]) -> Result<Vec<u8>> {
        let storage = storage::get()?;
        let layout = match storage.tables().get(table.id) {
            Some(layout) if layout.table.version == table.version => Arc::clone(layout),
            _ => Arc::new(Layout::new(table)),
        };
        let changed = global::write(storage, &layout, changes)?;
        let mut answer = Vec::new();
        write_uint(&mut answer, changed);
        Ok(answer)
    }

    fn clear(&self, state: &State, table: TableId) -> Result<()> {
        match state.table_by_id(table).filter(|table| table.is_global()) {
            Some(table) if spaces::has_index(table.id, 0)? => global::clear(&Layout::new(table.arc())),
            _ => Ok(()),
        }
    }

    fn all(&self, state: &State) -> Result<Vec<(TableId, Vec<Tuple>)>> {
        let tables = state.all_tables();
        let filled = tables.filter(|table| table.is_global() && table.state == TableState::Operable);
        filled.map(|table| Ok((table.id, global::all_rows(table.id)?))).collect()
    }

    fn load(&self, _: &State, table: TableId, rows: &[u8]) -> Result<()> {
        global::load(table, rows)
    }

    fn set_unreadable(&self, tables: BTreeSet<TableId>) {
        match storage::get() {
            Ok(storage) => storage.set_unreadable(tables),
            Err(error) => log::error!("storage: tables without rows may be read: {error}"),
        }
    }
}
