//! ALTER DEFAULT PRIVILEGES: a change of the privileges that objects get when they are created.

use crate::{PrivilegeTarget, Rights};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The kinds of objects that have default privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectKind {
    /// Tables and views.
    Tables,
    Sequences,
    /// Functions and procedures.
    Routines,
}

impl ObjectKind {
    /// The privileges that exist for such objects.
    pub fn rights(self) -> Rights {
        match self {
            ObjectKind::Tables => PrivilegeTarget::AllTables,
            ObjectKind::Sequences => PrivilegeTarget::AllSequences,
            ObjectKind::Routines => PrivilegeTarget::AllRoutines,
        }
        .rights()
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ObjectKind::Tables => "tables",
            ObjectKind::Sequences => "sequences",
            ObjectKind::Routines => "routines",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultAction {
    Grant { grantable: bool },
    Revoke { option_only: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultPrivilegesChange {
    /// FOR ROLE: the roles whose new objects are concerned.
    pub creators: Vec<String>,
    /// IN SCHEMA public
    pub is_in_schema: bool,
    pub action: DefaultAction,
    pub rights: Rights,
    pub kind: ObjectKind,
    pub grantees: Vec<String>,
    /// The other schemas after IN SCHEMA. Since format 13.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_schemas: Vec<String>,
}

impl fmt::Display for DefaultPrivilegesChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let others = self.other_schemas.iter().map(String::as_str);
        let schemas: Vec<&str> = self.is_in_schema.then_some("public").into_iter().chain(others).collect();
        let schema = if schemas.is_empty() { String::new() } else { format!(" in schema {}", schemas.join(", ")) };
        write!(f, "alter default privileges for role {}{schema} ", self.creators.join(", "))?;
        let (what, grantees) = (format!("{} on {}", self.rights, self.kind), self.grantees.join(", "));
        match self.action {
            DefaultAction::Grant { grantable: false } => write!(f, "grant {what} to {grantees}"),
            DefaultAction::Grant { grantable: true } => write!(f, "grant {what} to {grantees} with grant option"),
            DefaultAction::Revoke { option_only: false } => write!(f, "revoke {what} from {grantees}"),
            DefaultAction::Revoke { option_only: true } => write!(f, "revoke grant option for {what} from {grantees}"),
        }
    }
}
