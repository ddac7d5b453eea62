//! Finds the foreign keys and global unique indexes whose rows must be checked again after a conversion.
//!
//! No master can check them alone. So the batch marks them as not valid, and `exec::validation` does the rest.

use crate::ddl::constraints::alter_table_change;
use model::program::Step;
use model::{Alteration, ColumnType, SchemaChange, Table};
use sql_cluster::Schema;

/// Returns the changes that follow these alterations of the column at `at`.
pub(super) fn revalidations(
    table: &Table,
    at: usize,
    alterations: &[Alteration],
    schema: &dyn Schema,
) -> Vec<SchemaChange> {
    let changes_keys =
        |it: &Alteration| matches!(it, Alteration::Convert { using, .. } if !keeps_keys(&using.steps, at));
    // Before format 18 the catalog refuses the conversion of such a column.
    if !alterations.iter().any(changes_keys) || !schema.supports_table_locks() {
        return Vec::new();
    }
    let indexes = table.indexes.iter().filter(|index| index.columns.contains(&at));
    let unique = indexes.filter(|index| table.global_unique(index).is_some_and(|it| it.is_valid)).map(|it| &it.name);
    let own = table.constraints.foreign_keys.iter().filter(|key| key.is_valid && key.columns.contains(&at));
    let mut changes: Vec<_> =
        unique.chain(own.map(|key| &key.name)).flat_map(|name| revalidation(table, name)).collect();
    for child in table.constraints.referenced_by.iter().filter_map(|id| schema.table_by_id(*id)) {
        let keys = child.constraints.foreign_keys.iter().filter(|key| key.is_valid && key.parent == table.id);
        changes.extend(
            keys.filter(|key| key.parent_columns.contains(&at)).flat_map(|key| revalidation(&child, &key.name)),
        );
    }
    changes
}

pub(super) fn revalidation(table: &Table, name: &str) -> [SchemaChange; 2] {
    [Alteration::MarkNotValid { name: name.into() }, Alteration::RequestValidation { name: name.into() }]
        .map(|alteration| alter_table_change(&table.name, alteration))
}

/// Whether two values are equal after a conversion exactly if they were before.
fn keeps_keys(using: &[Step], at: usize) -> bool {
    let [Step::Column(read), Step::Convert { from: Some(from), to }] = using else { return false };
    *read == at
        && (from.is_integer() || *from == ColumnType::Uuid)
        && (to.is_integer() || matches!(to, ColumnType::Text | ColumnType::Varchar { .. }))
}
