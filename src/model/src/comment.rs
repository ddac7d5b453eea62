//! The objects of COMMENT ON. The comments on a table and its columns are an `Alteration` instead.

use crate::access::PrivilegeTarget;
use crate::extension::Extension;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommentTarget {
    Extension(Extension),
    /// The schema, a view, a sequence or a routine; or a part of a table or a view.
    Object(PrivilegeTarget, ObjectPart),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectPart {
    Whole,
    /// A column of a view.
    Column(String),
    Index(String),
    Constraint(String),
    /// Since format 13.
    Trigger(String),
}

impl CommentTarget {
    pub fn object_name(&self) -> &str {
        use PrivilegeTarget::{NamedSchema, Routine, Sequence, Table};
        match self {
            CommentTarget::Extension(extension) => extension.name(),
            CommentTarget::Object(Table(name) | Sequence(name) | Routine(name) | NamedSchema(name), _) => name,
            CommentTarget::Object(..) => "public",
        }
    }
}
