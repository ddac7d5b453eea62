//! Turns COMMENT ON into a schema change.

use crate::names::NameResolver;
use crate::statement::CommentDraft;
use model::extension::missing_error;
use model::{Alteration, CommentTarget, Extension, ObjectPart, PrivilegeTarget, Result, SchemaChange};
use sql_syntax::Name;

/// Builds the schema change for COMMENT ON. Fails if the object does not exist.
pub(super) fn comment_change(
    on: &CommentDraft,
    comment: Option<&String>,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    let of_table = |table: &Name, column: Option<&Name>| -> Result<SchemaChange> {
        let table = names.table(table)?;
        column.map(|column| names.column(&table, column)).transpose()?;
        let (column, comment) = (column.map(|column| column.text.clone()), comment.cloned());
        let alteration = Alteration::SetComment { column, comment };
        Ok(SchemaChange::AlterTable { table: table.name.clone(), alteration })
    };
    let part_of = |relation: &str, part| CommentTarget::Object(PrivilegeTarget::Table(relation.to_owned()), part);
    let whole = |object| CommentTarget::Object(object, ObjectPart::Whole);
    let on = match on {
        CommentDraft::Table(table) => return of_table(table, None),
        CommentDraft::Column { relation, name } => match names.schema.view(&relation.text) {
            Some(view) => part_of(&view.name, ObjectPart::Column(name.text.clone())),
            None => return of_table(relation, Some(name)),
        },
        CommentDraft::View(view) => names.require_view(view).map(|()| part_of(&view.text, ObjectPart::Whole))?,
        CommentDraft::Trigger { table, name } => {
            part_of(&names.table(table)?.name, ObjectPart::Trigger(name.text.clone()))
        }
        CommentDraft::Index(index) => {
            let table = names.table_of_index(index).or_else(|error| names.table_of_primary_key(index).ok_or(error))?;
            part_of(&table.name, ObjectPart::Index(names.index_within(&table, index).text))
        }
        CommentDraft::Constraint { table, name } => {
            part_of(&names.table(table)?.name, ObjectPart::Constraint(name.text.clone()))
        }
        CommentDraft::Sequence(sequence) => whole(PrivilegeTarget::Sequence(sequence.text.clone())),
        CommentDraft::Schema(name) => whole(PrivilegeTarget::of_schema(&name.text)),
        CommentDraft::Routine(routine) => whole(PrivilegeTarget::Routine(routine.resolve(names)?)),
        CommentDraft::Extension(name) => {
            CommentTarget::Extension(Extension::from_name(&name.text).ok_or_else(|| missing_error(&name.text))?)
        }
    };
    // As in PostgreSQL, an empty string removes the comment.
    Ok(SchemaChange::Comment { on, comment: comment.filter(|text| !text.is_empty()).cloned() })
}
