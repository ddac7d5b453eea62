//! The run-time parameters that ALTER ROLE ... SET and ALTER DATABASE ... SET give to new sessions.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A change of the defaults of one role, or of all. From format 14 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionDefaultsChange {
    /// None for all roles.
    pub role: Option<String>,
    /// Whether the statement names the database. There is only one, so this decides only about precedence.
    pub is_in_database: bool,
    pub assignment: Assignment,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Assignment {
    Set { name: String, value: String },
    Reset { name: String },
    ResetAll,
}

/// Omits the value, which may be an application's secret.
impl fmt::Display for SessionDefaultsChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.role, self.is_in_database) {
            (Some(role), true) => write!(f, "alter role {role} in the database")?,
            (Some(role), false) => write!(f, "alter role {role}")?,
            (None, true) => f.write_str("alter the database")?,
            (None, false) => f.write_str("alter role all")?,
        }
        match &self.assignment {
            Assignment::Set { name, .. } => write!(f, " set {name}"),
            Assignment::Reset { name } => write!(f, " reset {name}"),
            Assignment::ResetAll => f.write_str(" reset all"),
        }
    }
}
