//! Builds the changes that create, rename and drop schemas. DROP SCHEMA ... CASCADE is a batch of ordinary drops.

use crate::ddl::constraints::version_checked_batch;
use crate::ddl::routines::{drop_table_with_functions, drop_with_callers};
use crate::ddl::{extensions, renamed_texts, user_types};
use crate::parse::tokens::current_user::CURRENT_USER;
use model::namespace::{NamespaceChange, PUBLIC_SCHEMA, exists_error, missing_error};
use model::schema::BATCH_CHANGES_MAX;
use model::user_type::TypeChange;
use model::{Code, Error, Extension, PrivilegeTarget, Result, SchemaChange};
use sql_cluster::Schema;
use sql_syntax::Name;
use std::sync::Arc;

/// An object that DROP SCHEMA ... CASCADE drops, by its stored name.
enum Content {
    View(String),
    Table(String),
    Routine(String),
    Sequence(String),
    Type(String),
    Extension(Extension),
}

/// Builds the change of a schema without CASCADE. `user` is the caller.
///
/// Errors: `AlreadyExists`, `NoSuchTable`; before format 26, `InUse` if a stored cast names a type of a renamed schema.
pub(super) fn namespace_change(change: &NamespaceChange, schema: &dyn Schema, user: &str) -> Result<SchemaChange> {
    let mut change = change.clone();
    match &mut change {
        NamespaceChange::Create { name, owner } => {
            for role in [&mut *name, owner].into_iter().filter(|role| role.as_str() == CURRENT_USER) {
                user.clone_into(role);
            }
            if schema.namespaces().contains(name) {
                return Err(exists_error(name));
            }
        }
        NamespaceChange::CreateTemporary { .. } => {}
        NamespaceChange::Rename { name, .. } | NamespaceChange::Drop { name } => {
            if !schema.namespaces().contains(name) {
                return Err(missing_error(name));
            }
        }
    }
    if let NamespaceChange::Rename { name, to, texts } = &mut change {
        let types = names_in(name, schema.user_type_names(), schema);
        if schema.supports_format_26() {
            *texts = Some(renamed_texts::with_schema_name(name, to, &types, schema)?);
        } else {
            types.iter().try_for_each(|ty| user_types::check_not_in_casts(ty, schema))?;
        }
    }
    Ok(SchemaChange::Namespace(change))
}

/// Builds the batch that drops a schema with its objects, and the views, foreign keys and triggers that use those.
///
/// Errors: `NoSuchTable`, `AccessDenied`, `LimitExceeded`; `InUse` if another schema needs one of them otherwise.
pub(super) fn drop_with_contents(name: &str, schema: &dyn Schema) -> Result<SchemaChange> {
    if !schema.namespaces().contains(name) {
        return Err(missing_error(name));
    }
    schema.require_ownership(&PrivilegeTarget::of_schema(name))?;
    let (mut left, mut changes) = (contents(name, schema), Vec::new());
    let mut after: Option<Arc<dyn Schema>> = None;
    // An object that another one uses, such as the enum of a domain, waits for the next round.
    while !left.is_empty() {
        let (count, mut blocked, mut refusal) = (left.len(), Vec::new(), None);
        for content in left {
            match content.dropped_from(after.as_deref().unwrap_or(schema)) {
                Ok(None) => {}
                Ok(Some((change, next))) => {
                    changes.extend_from_slice(change.parts());
                    after = Some(next);
                }
                Err(error) if error.code == Code::InUse => {
                    refusal = Some(error);
                    blocked.push(content);
                }
                Err(error) => return Err(error),
            }
            if changes.len() >= BATCH_CHANGES_MAX {
                let message = format!("DROP SCHEMA ... CASCADE drops fewer than {BATCH_CHANGES_MAX} objects");
                return Err(Error::new(Code::LimitExceeded, message).with_hint("drop some of its tables first"));
            }
        }
        if let Some(refusal) = refusal.filter(|_| blocked.len() == count) {
            return Err(refusal);
        }
        left = blocked;
    }
    changes.push(SchemaChange::Namespace(NamespaceChange::Drop { name: name.to_owned() }));
    Ok(version_checked_batch(changes, schema))
}

fn names_in(namespace: &str, mut names: Vec<String>, schema: &dyn Schema) -> Vec<String> {
    names.retain(|name| schema.split_name(name).0 == namespace);
    names
}

/// The objects of a schema.
fn contents(namespace: &str, schema: &dyn Schema) -> Vec<Content> {
    let mut views = schema.views();
    views.retain(|view| schema.split_name(&view.name).0 == namespace);
    let own = |names: Vec<String>| names_in(namespace, names, schema).into_iter();
    let extensions = Extension::ALL.into_iter().filter(|it| namespace == PUBLIC_SCHEMA && it.schema() == namespace);
    views
        .into_iter()
        .map(|view| Content::View(view.name.clone()))
        .chain(own(schema.table_names()).map(Content::Table))
        .chain(own(schema.routine_names()).map(Content::Routine))
        .chain(own(schema.sequence_names()).map(Content::Sequence))
        .chain(own(schema.user_type_names()).map(Content::Type))
        .chain(extensions.map(Content::Extension))
        .collect()
}

impl Content {
    /// Returns the change that drops the object with its dependents, and the schema after it; None if it is gone.
    fn dropped_from(&self, schema: &dyn Schema) -> Result<Option<(SchemaChange, Arc<dyn Schema>)>> {
        let change = match self {
            Self::View(name) if schema.view(name).is_some() => {
                SchemaChange::DropView { view: name.clone(), cascade: true }
            }
            Self::Table(name) if schema.table(name).is_some_and(|table| !table.is_internal()) => {
                drop_table_with_functions(name.clone(), schema)
            }
            Self::Routine(name) if schema.routine(name).is_some() => drop_with_callers(name.clone(), schema),
            Self::Sequence(name) if schema.sequence(name).is_some() => {
                SchemaChange::DropSequence { name: name.clone() }
            }
            Self::Type(name) if schema.user_type(name).is_some() => {
                user_types::check_not_in_casts(name, schema)?;
                SchemaChange::Type(TypeChange::Drop { name: name.clone(), is_domain: false })
            }
            Self::Extension(extension) if schema.has_extension(*extension) => {
                extensions::drop_extension(&Name { text: extension.name().to_owned(), at: None }, schema)?
            }
            _ => return Ok(None),
        };
        let after = schema.with_change(&change)?;
        Ok(Some((change, after)))
    }
}
