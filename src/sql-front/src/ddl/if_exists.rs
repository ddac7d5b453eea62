//! Decides which errors IF EXISTS and IF NOT EXISTS suppress: only those about the object that the clause names.

use crate::ddl::constraints::index_name;
use crate::statement::{SchemaAction, TableAlterationDraft};
use model::namespace::NamespaceChange;
use model::trigger::TriggerChange;
use model::{Code, SchemaChange, Table};
use sql_cluster::Schema;

/// Whether an action that has failed with this code in this schema is skipped.
pub(super) fn is_skipped(action: &SchemaAction, code: Code, schema: &dyn Schema) -> bool {
    use SchemaAction as A;
    match action {
        _ if !ignored_errors(action).contains(&code) => false,
        A::CreateIndex { name, table, unique, .. } => {
            schema.table(&table.text).is_some_and(|table| has_index(&table, &name.text, *unique))
        }
        A::AlterTable { table, alteration, .. } => match (schema.table(&table.text), &**alteration) {
            (Some(table), _) if code == Code::NoSuchTable => table.is_internal(),
            (Some(table), TableAlterationDraft::AddColumn { column, .. }) => {
                table.column_position(&column.name).is_some()
            }
            _ => true,
        },
        // The other actions have these errors only for their own objects. `schema` lacks a table that another
        // statement is still creating.
        _ => true,
    }
}

/// Like `is_skipped`, after the catalog has refused the action's change. If `schema` accepts that change, another statement
/// has created or dropped the object meanwhile. For a foreign key, that object may be the referenced table.
pub(super) fn is_skipped_after_refusal(
    action: &SchemaAction,
    change: &SchemaChange,
    code: Code,
    schema: &dyn Schema,
) -> bool {
    let names_other_table = matches!(action, SchemaAction::AlterTable { alteration, .. }
        if matches!(**alteration, TableAlterationDraft::AddForeignKey { .. }));
    is_skipped(action, code, schema)
        || ignored_errors(action).contains(&code) && !names_other_table && schema.with_change(change).is_ok()
}

/// The index that a foreign key has created for itself cannot stand in for a unique one.
fn has_index(table: &Table, name: &str, is_unique: bool) -> bool {
    let is_automatic = table.constraints.foreign_keys.iter().any(|key| index_name(&key.name) == name);
    match is_unique && is_automatic {
        true => table.unique_indexes().any(|index| index.name == name),
        false => {
            table.indexes.iter().any(|index| index.name == name) || table.key_name().is_some_and(|key| key == name)
        }
    }
}

/// The error codes that the action's IF EXISTS or IF NOT EXISTS can suppress.
fn ignored_errors(action: &SchemaAction) -> &'static [Code] {
    use SchemaAction as A;
    match action {
        A::Namespace { change: NamespaceChange::Drop { .. }, is_conditional: true, .. } => &[Code::NoSuchTable],
        A::CreateTable { if_not_exists: true, .. }
        | A::Namespace { is_conditional: true, .. }
        | A::CreateExtension { if_not_exists: true, .. }
        | A::CreateIndex { if_not_exists: true, .. }
        | A::CreateSequence { if_not_exists: true, .. } => &[Code::AlreadyExists],
        A::DropTable { if_exists: true, .. }
        | A::Truncate { if_exists: true, .. }
        | A::DropView { if_exists: true, .. }
        | A::RenameView { if_exists: true, .. }
        | A::AlterSequence { if_exists: true, .. }
        | A::Type { if_exists: true, .. }
        | A::RestartSequences { if_exists: true, .. }
        | A::DropSequence { if_exists: true, .. } => &[Code::NoSuchTable],
        A::DropRoutine { if_exists: true, .. } | A::DropExtension { if_exists: true, .. } => &[Code::NoSuchFunction],
        A::RenameIndex { if_exists: true, .. } => &[Code::NoSuchIndex],
        A::DropIndex { if_exists: true, .. } => &[Code::NoSuchTable, Code::NoSuchIndex],
        A::AlterTable { if_exists, alteration, .. } => match (if_exists, &**alteration) {
            (true, TableAlterationDraft::AddColumn { if_not_exists: true, .. }) => {
                &[Code::NoSuchTable, Code::AlreadyExists]
            }
            (true, TableAlterationDraft::DropColumn { if_exists: true, .. }) => {
                &[Code::NoSuchTable, Code::NoSuchColumn]
            }
            (true, TableAlterationDraft::DropConstraint { if_exists: true, .. }) => {
                &[Code::NoSuchTable, Code::NoSuchIndex]
            }
            (true, TableAlterationDraft::Trigger(TriggerChange::Drop { .. })) => {
                &[Code::NoSuchTable, Code::NoSuchIndex]
            }
            (_, TableAlterationDraft::AddColumn { if_not_exists: true, .. }) => &[Code::AlreadyExists],
            (_, TableAlterationDraft::DropColumn { if_exists: true, .. }) => &[Code::NoSuchColumn],
            (_, TableAlterationDraft::DropConstraint { if_exists: true, .. }) => &[Code::NoSuchIndex],
            (true, _) => &[Code::NoSuchTable],
            _ => &[],
        },
        _ => &[],
    }
}
