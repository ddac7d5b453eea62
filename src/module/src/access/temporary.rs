//! Keeps all other callers out of a session's temporary schema (`model::temporary`), whatever their privileges.

use model::temporary;
use model::trigger::TriggerChange;
use model::{Alteration, Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, SchemaChange};
use postgres::session::ClientSession;

/// Checks that an object is permanent or belongs to the caller's session, which then remembers a write.
///
/// Errors: `Unsupported`.
#[inline]
pub fn check_use(client: Option<&ClientSession>, name: &str, rights: Rights) -> Result<()> {
    let Some(schema) = temporary::schema_of(name) else { return Ok(()) };
    let Some(client) = client.filter(|client| client.temporary.name() == schema) else {
        let error = Error::new(Code::Unsupported, format!("\"{name}\" is a temporary object of another session"));
        return Err(error.with_hint("only the connection that has created it can use it"));
    };
    if !rights.without(Rights::SELECT).is_empty() {
        client.temporary.note_written(name);
    }
    Ok(())
}

/// Like `check_use`, for all objects that a statement needs.
pub fn check_needs(client: Option<&ClientSession>, needs: &[RequiredRights]) -> Result<()> {
    needs.iter().try_for_each(|need| match &need.on {
        PrivilegeTarget::Table(name) => check_use(client, name, need.rights),
        PrivilegeTarget::Sequence(name) | PrivilegeTarget::Routine(name) => check_use(client, name, Rights::NONE),
        _ => Ok(()),
    })
}

/// Like `check_use`, for a schema change. Drops are exempt, so that CASCADE and DROP OWNED reach the objects of other
/// sessions; the catalog still authorizes them.
pub fn check_change(client: Option<&ClientSession>, change: &SchemaChange) -> Result<()> {
    change.parts().iter().try_for_each(|part| match part {
        SchemaChange::DropTable { .. }
        | SchemaChange::DropView { .. }
        | SchemaChange::DropSequence { .. }
        | SchemaChange::DropRoutine { .. } => Ok(()),
        // In a batch, these accompany the drop of the trigger's function, or of both tables of the foreign key.
        SchemaChange::AlterTable {
            alteration: Alteration::Trigger(TriggerChange::Drop { .. }) | Alteration::DropForeignKey { .. },
            ..
        } if change.parts().len() > 1 => Ok(()),
        _ => check_use(client, part.object_name(), Rights::NONE),
    })
}
