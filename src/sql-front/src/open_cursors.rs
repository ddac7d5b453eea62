//! Finds the schema changes that the open cursors of their own transaction forbid, by PostgreSQL's rule.

use crate::parse::parse_with_names;
use crate::rights::required_rights;
use model::{Alteration, RequiredRights, SchemaChange};
use postgres::command::Command;
use postgres::objects::ObjectKind;
use postgres::session::ClientSession;
use sql_cluster::Schema;

/// The relations that the cursors read which the session's transaction has declared.
pub fn needs_of_cursors(client: &ClientSession, schema: &dyn Schema) -> Vec<RequiredRights> {
    let began_us = client.variables().transaction_start_us();
    let needs = client.objects.all().into_iter().filter_map(|object| {
        let is_open = matches!(object.kind, ObjectKind::Cursor { is_holdable, .. } if !is_holdable || object.created_us >= began_us);
        let Some(Ok(Command::Declare(cursor))) = is_open.then(|| Command::parse(&object.text)) else { return None };
        required_rights(&parse_with_names(&cursor.query.text, schema).ok()?.statement, schema).ok()
    });
    needs.flatten().collect()
}

/// The name of the statement, if a cursor on its table forbids the change.
pub fn forbidden_statement(change: &SchemaChange) -> Option<&'static str> {
    use Alteration::{RenameColumn, RenameConstraint, RenameIndex, RenameTable, SetComment, Trigger};
    match change {
        SchemaChange::AlterTable {
            alteration: RenameColumn { .. } | RenameConstraint { .. } | RenameIndex { .. } | RenameTable { .. },
            ..
        } => None,
        SchemaChange::AlterTable { alteration: SetComment { .. } | Trigger(_), .. } => None,
        SchemaChange::AlterTable { .. } => Some("ALTER TABLE"),
        SchemaChange::DropTable { .. } => Some("DROP TABLE"),
        SchemaChange::Truncate { .. } => Some("TRUNCATE"),
        SchemaChange::CreateIndex { .. } => Some("CREATE INDEX"),
        _ => None,
    }
}
