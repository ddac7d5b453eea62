//! Lets RETURN and BEGIN ATOMIC bodies follow the renames of the tables, views and columns that they use.
//!
//! As for [views](super::view_readers), the statement computes the new texts and adds them to its batch. Each is an
//! ordinary replacement of the routine. A body never prevents a change: one that cannot follow it keeps its text, and
//! the statement warns.
//!
//! | | |
//! |---|---|
//! | `relations` | finds the name of a table or a view in a body, and writes its new one |
//! | `columns` | does so for a column |

mod columns;
mod relations;

use super::constraints::version_checked_batch;
use super::view_readers::drop_views;
use crate::parse::body::edits::BodyText;
use crate::parse::body::parse_body;
use model::namespace::{NamespaceChange, stored_name};
use model::routine::{BodyForm, Routine};
use model::schema::BATCH_CHANGES_MAX;
use model::{Alteration, Code, Error, PrivilegeTarget, Result, SchemaChange, temporary};
use sql_cluster::Schema;
use std::sync::Arc;

/// The effect of a change on the bodies that use one relation.
enum Effect<'c> {
    Renames { to: String },
    RenamesColumn { from: &'c str, to: &'c str },
    Drops,
    DropsColumn(&'c str),
}

/// A relation's name before the change, and what happens to it.
type Event<'c> = (String, Effect<'c>);

/// Extends the change of one statement by those of the routines that follow it. Also returns a warning for each
/// routine that does not.
///
/// Errors: those of the change.
pub(super) fn with_bodies(change: SchemaChange, schema: &dyn Schema) -> Result<(SchemaChange, Vec<String>)> {
    let events: Vec<Event<'_>> = change.parts().iter().flat_map(|part| events_of(part, schema)).collect();
    let (mut changes, mut warnings, mut after) = (Vec::new(), Vec::new(), None);
    for routine in if events.is_empty() { Vec::new() } else { remaining_routines(&change, schema) } {
        model::budget::check()?;
        let text = BodyText::new(&routine.body);
        let own: Vec<&Event<'_>> = events.iter().filter(|event| may_affect(event, &routine, &text, schema)).collect();
        let subject = format!("{} {}", routine.kind, routine.signature());
        match own.first() {
            None => {}
            Some((relation, Effect::Drops)) => {
                warnings.push(format!("{subject} uses \"{relation}\", and will use any relation that takes this name"))
            }
            Some((table, Effect::DropsColumn(column))) => {
                warnings.push(format!("{subject} may use the dropped column \"{column}\" of \"{table}\""))
            }
            Some((relation, _)) => {
                let after: &Arc<dyn Schema> = match &mut after {
                    Some(known) => known,
                    unknown => unknown.insert(schema.with_change(&change)?),
                };
                let has_room = change.parts().len() + changes.len() < BATCH_CHANGES_MAX;
                match replacement(&routine, &own, schema, &**after) {
                    Ok(new) if new.is_none() || has_room => changes.extend(new),
                    failed => {
                        model::budget::check()?;
                        let reason = failed.err().map_or("too many routines do".to_owned(), |error| error.message);
                        warnings.push(format!(
                            "{subject} uses \"{relation}\", but keeps the old name and must be replaced: {reason}"
                        ));
                    }
                }
            }
        }
    }
    if changes.is_empty() {
        return Ok((change, warnings));
    }
    changes.splice(..0, change.parts().iter().cloned());
    Ok((version_checked_batch(changes, schema), warnings))
}

fn events_of<'c>(change: &'c SchemaChange, schema: &dyn Schema) -> Vec<Event<'c>> {
    let effect = match change {
        _ if !schema.has_routines() => return Vec::new(),
        SchemaChange::RenameView { to, .. } => Effect::Renames { to: to.clone() },
        SchemaChange::AlterTable { alteration, .. } => match alteration {
            Alteration::RenameTable { to } => Effect::Renames { to: to.clone() },
            Alteration::RenameColumn { from, to, .. } => Effect::RenamesColumn { from, to },
            Alteration::DropColumn { column } => Effect::DropsColumn(column),
            _ => return Vec::new(),
        },
        SchemaChange::DropTable { table: name, .. } | SchemaChange::DropView { view: name, .. } => {
            let views = schema.views();
            return drop_views(vec![name], &views).1.into_iter().map(|name| (name.clone(), Effect::Drops)).collect();
        }
        // The catalog refuses to rename a schema that has views.
        SchemaChange::Namespace(NamespaceChange::Rename { name, to, .. }) => {
            let moved = |table: String| {
                let (namespace, own) = schema.split_name(&table);
                (namespace == name).then(|| stored_name(to, own)).map(|to| (table.clone(), Effect::Renames { to }))
            };
            return schema.table_names().into_iter().filter_map(moved).collect();
        }
        _ => return Vec::new(),
    };
    vec![(change.object_name().to_owned(), effect)]
}

/// The routines with a standard body that the change does not drop.
fn remaining_routines(change: &SchemaChange, schema: &dyn Schema) -> Vec<Arc<Routine>> {
    let is_dropped =
        |own: &String| change.parts().iter().any(|it| matches!(it, SchemaChange::DropRoutine { name } if name == own));
    let routines = schema.routine_names().into_iter().filter_map(|name| schema.routine(&name));
    routines.filter(|it| it.body_form == Some(BodyForm::Standard) && !is_dropped(&it.name)).collect()
}

/// Decides by the tokens alone, so that a body is parsed only if it has the name.
fn may_affect(event: &Event<'_>, routine: &Routine, text: &BodyText<'_>, schema: &dyn Schema) -> bool {
    let (relation, effect) = event;
    // In a permanent routine, `pg_temp` is the schema of each caller.
    if temporary::schema_of(relation).is_some_and(|own| Some(own) != temporary::schema_of(&routine.name)) {
        return false;
    }
    let is_named = || !relations::mentions(text, relation, schema).is_empty();
    let has_rows = |routine: &Routine| routine.row_types().any(|table| table == relation);
    let calls_row_function = || {
        let mut routines = schema.routine_names().into_iter().filter_map(|name| schema.routine(&name));
        routines.any(|called| has_rows(&called) && text.has_name(schema.split_name(called.sql_name()).1))
    };
    let sees_columns = || is_named() || has_rows(routine) || calls_row_function();
    match effect {
        Effect::Renames { .. } => is_named() || relations::may_be_in_string(text, relation, schema),
        Effect::Drops => is_named(),
        Effect::RenamesColumn { from, to } => {
            [*from, *to, columns::NATURAL].iter().any(|name| text.has_name(name)) && sees_columns()
        }
        Effect::DropsColumn(column) => text.has_name(column) && sees_columns(),
    }
}

/// Returns the change that gives a routine its new body; None if it needs none.
///
/// Errors: the reason why it cannot follow, such as `AccessDenied` for the routine of another owner.
fn replacement(
    old: &Routine,
    events: &[&Event<'_>],
    before: &dyn Schema,
    after: &dyn Schema,
) -> Result<Option<SchemaChange>> {
    // The catalog itself renames the row types of a signature.
    let stored = after.routine(&old.name).ok_or_else(|| Error::internal("a rename has removed a routine"))?;
    let (mut old, mut new) = (old.clone(), Routine { named_in_format: None, ..Routine::clone(&stored) });
    for (relation, effect) in events {
        match effect {
            Effect::Renames { to } => {
                old.body = relations::renamed(&old, relation, to, before, after)?;
                let needs = new.needs.iter_mut().filter(|need| need.on == PrivilegeTarget::Table(relation.clone()));
                needs.for_each(|need| need.on = PrivilegeTarget::Table(to.clone()));
            }
            Effect::RenamesColumn { from, to } => old.body = columns::renamed(&old, from, to, before, after)?,
            Effect::Drops | Effect::DropsColumn(_) => {}
        }
    }
    if old.body == new.body {
        return Ok(None);
    }
    new.body = old.body;
    let change = SchemaChange::CreateRoutine { routine: new.clone(), replace: true };
    after.with_change(&change)?;
    parse_body(&new, after).map(|_| Some(change))
}

fn cannot_follow(reason: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, reason)
}
