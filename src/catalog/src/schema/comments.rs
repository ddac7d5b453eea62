//! The comments on objects other than tables and their columns. Since format 11.
//!
//! They are kept beside the definitions, so that setting one does not change the version of a table. They follow
//! renames, and are removed with their object.

use crate::access::Object;
use crate::schema::Schema;
use crate::state::State;
use model::{Code, CommentTarget, Error, ObjectPart, Result, Table, sqlstate};
use std::collections::{BTreeMap, BTreeSet};

const COMMENT_BYTES_MAX: usize = 4096;

/// The comments on one object and its parts.
pub type ObjectComments = BTreeMap<ObjectPart, String>;

/// Errors: `LimitExceeded` if the comment is longer than `COMMENT_BYTES_MAX`.
pub(crate) fn check_length(comment: Option<&String>) -> Result<()> {
    if comment.is_some_and(|comment| comment.len() > COMMENT_BYTES_MAX) {
        return Err(Error::new(Code::LimitExceeded, format!("a comment has at most {COMMENT_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn indexes_of(table: &Table) -> BTreeSet<ObjectPart> {
    let names = table.indexes.iter().map(|index| index.name.clone());
    names.chain(table.key_name()).map(ObjectPart::Index).collect()
}

fn constraints_of(table: &Table) -> BTreeSet<ObjectPart> {
    table.constraint_names().cloned().chain(table.key_name()).map(ObjectPart::Constraint).collect()
}

fn triggers_of(table: &Table) -> BTreeSet<ObjectPart> {
    table.triggers.iter().map(|trigger| ObjectPart::Trigger(trigger.name.clone())).collect()
}

impl State {
    /// Checks that the target of COMMENT ON exists, and that the comment is not too long.
    pub(crate) fn validate_comment(&self, on: &CommentTarget, comment: Option<&String>) -> Result<()> {
        check_length(comment)?;
        let (target, part) = match on {
            CommentTarget::Extension(extension) => return self.schema.extensions.require(*extension),
            CommentTarget::Object(target, part) => (target, part),
        };
        let missing = |kind: &str, name: &str| format!("{target} has no {kind} \"{name}\"");
        let table = || self.schema.changeable_table(on.object_name());
        match (self.object(target)?, part) {
            (Object::Schema | Object::View(_) | Object::Sequence(_) | Object::Routine(_), ObjectPart::Whole) => Ok(()),
            (Object::NamedSchema(_), ObjectPart::Whole) => Ok(()),
            (Object::View(view), ObjectPart::Column(name)) => {
                let columns = self.schema.views.get(&view).map(|view| &view.columns);
                let exists = columns.is_some_and(|columns| columns.iter().any(|(_, known)| known == name));
                exists.then_some(()).ok_or_else(|| Error::new(Code::NoSuchColumn, missing("column", name)))
            }
            (Object::Table(_), ObjectPart::Index(name)) => {
                let exists = indexes_of(table()?).contains(part);
                exists.then_some(()).ok_or_else(|| Error::new(Code::NoSuchIndex, missing("index", name)))
            }
            (Object::Table(_), ObjectPart::Constraint(name)) => {
                let exists = table()?.has_constraint(name);
                exists.then_some(()).ok_or_else(|| Error::new(Code::NoSuchIndex, missing("constraint", name)))
            }
            (Object::Table(_), ObjectPart::Trigger(name)) => table()?.require_trigger(name).map(drop),
            _ => {
                let message = format!("{target} cannot have this kind of comment");
                Err(Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message))
            }
        }
    }

    /// Sets or removes a comment that `validate_comment` has accepted.
    pub(crate) fn set_object_comment(&mut self, on: &CommentTarget, comment: Option<&String>) {
        match on {
            CommentTarget::Extension(extension) => {
                if let Some(installation) = self.schema.make_mut().extensions.installed.get_mut(extension) {
                    installation.comment = comment.cloned();
                }
            }
            CommentTarget::Object(target, part) => {
                let Ok(object) = self.object(target) else { return };
                self.schema.make_mut().edit_comments(object, |comments| match comment {
                    Some(comment) => _ = comments.insert(part.clone(), comment.clone()),
                    None => _ = comments.remove(part),
                });
            }
        }
    }
}

impl Schema {
    pub fn object_comment(&self, object: &Object, part: &ObjectPart) -> Option<&String> {
        self.object_comments.get(object)?.get(part)
    }

    fn edit_comments(&mut self, object: Object, edit: impl FnOnce(&mut ObjectComments)) {
        let mut comments = self.object_comments.remove(&object).unwrap_or_default();
        edit(&mut comments);
        if !comments.is_empty() {
            self.object_comments.insert(object, comments);
        }
    }

    /// Updates the comments on a table's indexes, constraints and triggers after one change of it. A change that
    /// replaces one name with another is a rename.
    pub(crate) fn update_comments_of_parts(&mut self, before: &Table) {
        let object = Object::Table(before.id);
        if !self.object_comments.contains_key(&object) {
            return;
        }
        let Some(after) = self.table_by_id(before.id).cloned() else { return };
        self.edit_comments(object, |comments| {
            let mut previous = std::mem::take(comments);
            for parts_of in [indexes_of, constraints_of, triggers_of] {
                let (old, new) = (parts_of(before), parts_of(&after));
                comments.extend(old.intersection(&new).filter_map(|part| previous.remove_entry(part)));
                let (gone, added): (Vec<_>, Vec<_>) = (old.difference(&new).collect(), new.difference(&old).collect());
                if let (&[from], &[to]) = (&gone[..], &added[..]) {
                    comments.extend(previous.remove(from).map(|comment| (to.clone(), comment)));
                }
            }
        });
    }
}
