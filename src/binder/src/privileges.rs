//! The privileges that a statement needs on its tables and views. The binder knows no user, and only lists them.
//!
//! As in PostgreSQL, a column counts as read wherever the statement names it, even in an output that nothing uses. The
//! target of a write needs SELECT only for such columns: `UPDATE t SET a = 1` needs none.

use crate::{Binder, TableDescription};
use scalar::ColumnId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The positions of the columns on which a privilege is needed, or None if it is not needed. For an empty set, the
/// privilege on any one column is enough, as for `SELECT count(*)`.
pub type Columns = Option<BTreeSet<usize>>;

#[derive(Debug)]
pub struct TablePrivileges {
    /// For a view, its name and its columns.
    pub table: Arc<TableDescription>,
    /// The owner of the view that reads the table. None for the statement's user.
    pub role: Option<String>,
    pub select: Columns,
    pub insert: Columns,
    pub update: Columns,
    pub delete: bool,
}

/// One row of a table that expressions can read: that of a scan, of EXCLUDED or of RETURNING.
pub(crate) struct TableUse {
    pub columns: Vec<ColumnId>,
    /// Without the columns that expressions read, which are known only at the end.
    pub needs: TablePrivileges,
    /// False within a WITH query that is never run.
    pub is_checked: bool,
}

pub(crate) fn add_columns(needed: &mut Columns, positions: impl IntoIterator<Item = usize>) {
    needed.get_or_insert_default().extend(positions);
}

impl TablePrivileges {
    fn none(table: &Arc<TableDescription>, role: &Option<String>) -> Self {
        Self { table: table.clone(), role: role.clone(), select: None, insert: None, update: None, delete: false }
    }
}

impl Binder<'_> {
    /// Returns its position in `table_uses`.
    pub(crate) fn add_table_use(&mut self, table: &Arc<TableDescription>, columns: Vec<ColumnId>) -> usize {
        self.table_uses.push(TableUse { columns, needs: TablePrivileges::none(table, &self.role), is_checked: true });
        self.table_uses.len() - 1
    }

    /// One item for each role and table, in the order of their names. Those of the statement's user come first.
    pub(crate) fn privileges(&self) -> Vec<TablePrivileges> {
        let mut tables = BTreeMap::new();
        for TableUse { columns, needs, .. } in self.table_uses.iter().filter(|it| it.is_checked) {
            let TablePrivileges { table, role, .. } = needs;
            let all = tables.entry((role, &table.name)).or_insert_with(|| TablePrivileges::none(table, role));
            for (position, _) in columns.iter().enumerate().filter(|(_, id)| self.columns[id.0].is_used) {
                add_columns(&mut all.select, [position]);
            }
            let pairs =
                [(&mut all.select, &needs.select), (&mut all.insert, &needs.insert), (&mut all.update, &needs.update)];
            for (all, own) in pairs {
                own.iter().for_each(|positions| add_columns(all, positions.iter().copied()));
            }
            all.delete |= needs.delete;
        }
        tables.into_values().collect()
    }
}
