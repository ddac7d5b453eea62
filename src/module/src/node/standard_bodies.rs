//! Orders the renames of relations and columns with the changes of RETURN and BEGIN ATOMIC bodies.
//!
//! A rename replaces the routines whose bodies must follow it, and the catalog does not check that they are still the
//! same. So a rename that has waited is compiled again if they are not, and neither side passes a draft of the other.

use catalog::State;
use catalog::transactions::DraftChange;
use model::namespace::NamespaceChange;
use model::routine::BodyForm;
use model::{Alteration, SchemaChange, TransactionId};

/// The names of the relations and schemas that a change renames, or whose columns it renames.
fn renamed(change: &SchemaChange) -> impl Iterator<Item = &str> {
    let renames = |part: &&SchemaChange| match part {
        SchemaChange::AlterTable { alteration, .. } => {
            matches!(alteration, Alteration::RenameTable { .. } | Alteration::RenameColumn { .. })
        }
        SchemaChange::RenameView { .. } | SchemaChange::Namespace(NamespaceChange::Rename { .. }) => true,
        _ => false,
    };
    change.parts().iter().filter(renames).map(SchemaChange::object_name)
}

/// Whether a change renames nothing, or the standard bodies are still those that it has rewritten or passed over.
pub fn has_same_bodies(change: &SchemaChange, compiled_for: &State, now: &State) -> bool {
    let bodies = |state: &State| {
        let routines = state.schema_in(compiled_for.database()).routines.values();
        Vec::from_iter(routines.filter(|it| it.body_form == Some(BodyForm::Standard)).map(|it| (it.id, it.version)))
    };
    renamed(change).next().is_none() || bodies(compiled_for) == bodies(now)
}

/// The transactions whose drafts would overwrite or miss a body together with this change, in the current database.
pub fn rival_drafts(change: &SchemaChange, state: &State) -> Vec<TransactionId> {
    let is_rival = |drafted: &DraftChange| matches!(drafted, DraftChange::Schema(other) if affects_body(change, other) || affects_body(other, change));
    let drafts = state.transactions.drafts().filter(|(_, draft)| draft.database() == state.database());
    drafts.filter(|(_, draft)| draft.steps.iter().any(|step| is_rival(&step.change))).map(|(id, _)| id).collect()
}

/// Whether `rename` replaces a routine that `other` changes, or may have to.
fn affects_body(rename: &SchemaChange, other: &SchemaChange) -> bool {
    let is_replaced = |name: &str| {
        rename
            .parts()
            .iter()
            .any(|it| matches!(it, SchemaChange::CreateRoutine { routine, .. } if routine.name == name))
    };
    let may_name = |body: &str, stored: &str| {
        let (body, name) = (body.to_lowercase(), stored.to_lowercase());
        let is_separator = |it: char| !it.is_alphanumeric() && it != '_';
        name.split(is_separator).all(|word| body.split(is_separator).any(|written| written == word))
    };
    let is_affected = |part: &SchemaChange| match part {
        SchemaChange::CreateRoutine { routine, .. } if routine.body_form == Some(BodyForm::Standard) => {
            is_replaced(&routine.name) || renamed(rename).any(|name| may_name(&routine.body, name))
        }
        SchemaChange::CreateRoutine { .. } | SchemaChange::RenameRoutine { .. } | SchemaChange::DropRoutine { .. } => {
            is_replaced(part.object_name())
        }
        _ => false,
    };
    renamed(rename).next().is_some() && other.parts().iter().any(is_affected)
}
