//! The definition that a table has while a batch is pending.

use crate::schema::work::{ExistingRowsAction, PendingTableWork};
use model::program::Step;
use model::{Check, ColumnType, CompiledExpression, Index, Table, Value};

/// The name of a new object until the commit: a temporary one if another object still has its name.
pub(crate) fn name(own: &str, id: u32, is_taken: bool) -> String {
    if is_taken { format!("_pico_pending_{id}") } else { own.to_owned() }
}

pub(crate) fn work_for_new_table(table: &Table, is_name_taken: bool) -> PendingTableWork {
    PendingTableWork::new(Table { name: name(&table.name, table.id, is_name_taken), ..table.clone() })
}

/// Builds the interim definition: the old one, plus the new constraints and indexes, and the new columns as hidden.
pub(crate) fn work_for_altered_table(before: &Table, after: &Table, is_truncated: bool) -> PendingTableWork {
    let durability = before.durability.max(after.durability);
    let mut table = Table { version: after.version, durability, ..before.clone() };
    for (position, column) in after.columns.iter().enumerate() {
        let conversion = after.rewrites.derived.get(&position);
        let may_be_null = match table.columns.get_mut(position) {
            Some(old) => {
                old.loose |= !old.nullable && column.is_nullable_in_box();
                old.nullable
            }
            None => {
                let value = column.added.clone().unwrap_or(Value::Null);
                let is_null = value.is_null();
                let constant = || CompiledExpression { text: value.to_string(), steps: vec![Step::Constant(value)] };
                table.rewrites.derived.insert(position, conversion.cloned().unwrap_or_else(constant));
                table.columns.push(column.dropped(position));
                is_null
            }
        };
        if may_be_null && !column.nullable {
            table.checks.push(Check::not_null(&column.name, position));
        }
        if let Some(domain) = &column.domain
            && before.columns.get(position).is_none_or(|old| old.domain != column.domain)
        {
            table.checks.extend(domain.checks_of_column(&column.name, position));
        }
    }
    table.checks.extend(after.checks.iter().filter(|check| !before.checks.contains(check)).cloned());
    let is_indexed = |position: &&usize| after.indexes.iter().any(|index| index.columns.contains(position));
    table.checks.extend(after.rewrites.derived.keys().filter(is_indexed).filter_map(|at| not_nan(after, *at)));
    let new_keys = after.numeric_key_columns().filter(|at| before.numeric_key_columns().all(|old| old != *at));
    table.checks.extend(new_keys.map(|at| Check::numeric_key(after.columns[at].label(), at)));
    let mut work = PendingTableWork::new(table);
    if !after.rewrites.derived.is_empty() {
        work.rows = ExistingRowsAction::Backfill;
    } else if work.table.checks.len() > before.checks.len() {
        work.rows = ExistingRowsAction::Check;
    }
    for index in after.indexes.iter().filter(|index| before.indexes.iter().all(|old| old.id != index.id)) {
        let is_taken = before.indexes.iter().any(|old| old.name == index.name);
        work.add_index(Index { name: name(&index.name, index.id, is_taken), ..index.clone() });
    }
    if before.primary_key != after.primary_key {
        work.table.checks.insert(0, Check::always_false());
        work.rows = ExistingRowsAction::Check;
    } else if is_truncated {
        work.rows = ExistingRowsAction::None;
    }
    work
}

/// Builds a CHECK constraint that rejects NaN, which cannot be indexed. It relies on NaN being the only value that
/// `Step::IsDistinct` finds distinct from itself.
fn not_nan(table: &Table, position: usize) -> Option<Check> {
    let column =
        table.columns.get(position).filter(|column| matches!(column.ty, ColumnType::Real | ColumnType::Double))?;
    let steps = vec![Step::Column(position), Step::Column(position), Step::IsDistinct, Step::Not];
    let program = CompiledExpression { text: format!("\"{}\" <> 'NaN'", column.label()), steps };
    Some(Check { name: format!("no NaN in an index on {}", column.name), program })
}
