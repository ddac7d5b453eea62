//! Users, roles and rights: changes as SQL asks for them and the catalog carries them out.
//!
//! Users and roles are one kind of thing, called a role here; a user is a role that can log in.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A role's number. Never reused; a user has the same one in Tarantool.
pub type RoleId = u32;

/// The user `admin`, who may do everything; as a role, so may its members.
pub const ADMIN: RoleId = 1;
/// Everybody who can log in.
pub const PUBLIC: RoleId = 2;
/// `pg_read_all_data`
pub const READ_ALL: RoleId = 3;
/// `pg_write_all_data`
pub const WRITE_ALL: RoleId = 4;
/// `pg_monitor`
pub const MONITOR: RoleId = 5;
/// `pico_operator`
pub const OPERATOR: RoleId = 6;
/// The first role that is not ready-made: smaller numbers are Tarantool's too.
pub const ROLE_ID_FIRST: RoleId = 100_000;
/// Roles have numbers this far apart. Tarantool gives the next free number to a user that somebody makes by hand, which is
/// never one of ours then.
pub const ROLE_ID_STEP: RoleId = 1_000;

/// The ready-made roles.
pub const READY_MADE: [(RoleId, &str); 6] = [
    (ADMIN, "admin"),
    (PUBLIC, "public"),
    (READ_ALL, "pg_read_all_data"),
    (WRITE_ALL, "pg_write_all_data"),
    (MONITOR, "pg_monitor"),
    (OPERATOR, "pico_operator"),
];

/// A set of rights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Rights(u16);

impl Rights {
    pub const NONE: Rights = Rights(0);
    pub const SELECT: Rights = Rights(1);
    pub const INSERT: Rights = Rights(1 << 1);
    pub const UPDATE: Rights = Rights(1 << 2);
    pub const DELETE: Rights = Rights(1 << 3);
    pub const TRUNCATE: Rights = Rights(1 << 4);
    pub const USAGE: Rights = Rights(1 << 5);
    /// To make things in a schema.
    pub const CREATE: Rights = Rights(1 << 6);
    /// To log in to the database.
    pub const CONNECT: Rights = Rights(1 << 7);
    /// To call a procedure or a function.
    pub const EXECUTE: Rights = Rights(1 << 8);
    pub const ALL: Rights = Rights(u16::MAX);

    const NAMES: [(Rights, &str); 9] = [
        (Rights::SELECT, "SELECT"),
        (Rights::INSERT, "INSERT"),
        (Rights::UPDATE, "UPDATE"),
        (Rights::DELETE, "DELETE"),
        (Rights::TRUNCATE, "TRUNCATE"),
        (Rights::USAGE, "USAGE"),
        (Rights::CREATE, "CREATE"),
        (Rights::CONNECT, "CONNECT"),
        (Rights::EXECUTE, "EXECUTE"),
    ];

    /// The right of this name, in any case.
    pub fn named(name: &str) -> Option<Rights> {
        Self::NAMES.into_iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(right, _)| right)
    }

    pub const fn with(self, other: Rights) -> Rights {
        Rights(self.0 | other.0)
    }

    pub const fn without(self, other: Rights) -> Rights {
        Rights(self.0 & !other.0)
    }

    pub const fn and(self, other: Rights) -> Rights {
        Rights(self.0 & other.0)
    }

    pub const fn has(self, others: Rights) -> bool {
        self.0 & others.0 == others.0
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The rights one by one.
    pub fn each(self) -> impl Iterator<Item = Rights> {
        Self::NAMES.into_iter().map(|(right, _)| right).filter(move |right| self.has(*right))
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Rights::ALL {
            return f.write_str("ALL");
        }
        let names = Self::NAMES.into_iter().filter(|(right, _)| self.has(*right)).map(|(_, name)| name);
        f.write_str(&names.collect::<Vec<_>>().join(", "))
    }
}

/// What proves that somebody knows a password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    /// Tarantool's: `base64(sha1(sha1(password)))`. Without it nobody logs in over IPROTO.
    pub chap_sha1: Option<String>,
    /// PostgreSQL's: `SCRAM-SHA-256$<rounds>:<salt>$<stored key>:<server key>`.
    pub scram_sha_256: Option<String>,
}

impl Verifier {
    /// Whether no password fits: what PASSWORD NULL leaves.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What rights are granted on, as a statement names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// A table or a view.
    Table(String),
    Sequence(String),
    /// A procedure or a function.
    Routine(String),
    /// All tables and views that are there.
    AllTables,
    /// All sequences that are there.
    AllSequences,
    /// All procedures and functions that are there; from format 7 on also those of deployed roles.
    AllRoutines,
    /// All functions in SQL that are there.
    AllFunctions,
    /// All procedures that are there.
    AllProcedures,
    /// All functions and tasks of a deployed role, those of its later versions too.
    AllOfRole(String),
    /// The schema `public`, the only one.
    Schema,
    /// The database, which is the cluster.
    Database,
}

impl Target {
    /// The rights that there are on it.
    pub fn rights(&self) -> Rights {
        match self {
            Target::Table(_) | Target::AllTables => {
                Rights::SELECT.with(Rights::INSERT).with(Rights::UPDATE).with(Rights::DELETE).with(Rights::TRUNCATE)
            }
            Target::Sequence(_) | Target::AllSequences => Rights::USAGE.with(Rights::SELECT).with(Rights::UPDATE),
            Target::Routine(_)
            | Target::AllRoutines
            | Target::AllFunctions
            | Target::AllProcedures
            | Target::AllOfRole(_) => Rights::EXECUTE,
            Target::Schema => Rights::CREATE.with(Rights::USAGE),
            Target::Database => Rights::CONNECT,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Table(name) => write!(f, "table \"{name}\""),
            Target::Sequence(name) => write!(f, "sequence \"{name}\""),
            Target::Routine(name) => write!(f, "routine \"{name}\""),
            Target::AllTables => f.write_str("all tables"),
            Target::AllSequences => f.write_str("all sequences"),
            Target::AllRoutines => f.write_str("all routines"),
            Target::AllFunctions => f.write_str("all functions"),
            Target::AllProcedures => f.write_str("all procedures"),
            Target::AllOfRole(role) => write!(f, "all functions in role \"{role}\""),
            Target::Schema => f.write_str("schema public"),
            Target::Database => f.write_str("the database"),
        }
    }
}

/// Which of a user's statements the audit has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audited {
    pub reads: bool,
    pub writes: bool,
}

impl Audited {
    pub fn is_none(&self) -> bool {
        *self == Audited::default()
    }

    /// Reads `read`, `write`, both with a comma between them, or nothing.
    pub fn named(text: &str) -> Option<Audited> {
        let mut audited = Audited::default();
        for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
            match word.to_ascii_lowercase().as_str() {
                "read" => audited.reads = true,
                "write" => audited.writes = true,
                _ => return None,
            }
        }
        Some(audited)
    }
}

impl fmt::Display for Audited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [(self.reads, "read"), (self.writes, "write")];
        f.write_str(&words.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word).collect::<Vec<_>>().join(","))
    }
}

/// A change of users, roles and rights. Names are looked up where the change stands in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    CreateRole {
        name: String,
        can_log_in: bool,
        verifier: Option<Verifier>,
        if_not_exists: bool,
    },
    AlterRole {
        name: String,
        can_log_in: Option<bool>,
        /// None keeps the password, and an empty verifier takes it away.
        verifier: Option<Verifier>,
    },
    SetAudit {
        name: String,
        audited: Audited,
    },
    RenameRole {
        name: String,
        to: String,
    },
    DropRoles {
        names: Vec<String>,
        if_exists: bool,
    },
    Grant {
        rights: Rights,
        on: Vec<Target>,
        to: Vec<String>,
        /// WITH GRANT OPTION
        grantable: bool,
    },
    Revoke {
        rights: Rights,
        on: Vec<Target>,
        from: Vec<String>,
        /// GRANT OPTION FOR: the rights stay.
        option_only: bool,
        cascade: bool,
    },
    GrantRoles {
        roles: Vec<String>,
        to: Vec<String>,
        /// WITH ADMIN OPTION
        grantable: bool,
    },
    RevokeRoles {
        roles: Vec<String>,
        from: Vec<String>,
        /// ADMIN OPTION FOR: the membership stays.
        option_only: bool,
        cascade: bool,
    },
    SetOwner {
        of: Target,
        to: String,
    },
    ReassignOwned {
        from: Vec<String>,
        to: String,
    },
    /// Takes away what was granted to these roles on anything: the second half of DROP OWNED, whose first drops what they
    /// own.
    RevokeAll {
        from: Vec<String>,
    },
}

impl AccessChange {
    /// All names of roles in the change, but for new ones.
    pub fn names_mut(&mut self) -> Vec<&mut String> {
        match self {
            AccessChange::CreateRole { .. } => Vec::new(),
            AccessChange::AlterRole { name, .. }
            | AccessChange::SetAudit { name, .. }
            | AccessChange::RenameRole { name, .. } => vec![name],
            AccessChange::DropRoles { names, .. } => names.iter_mut().collect(),
            AccessChange::Grant { to, .. } => to.iter_mut().collect(),
            AccessChange::Revoke { from, .. } | AccessChange::RevokeAll { from } => from.iter_mut().collect(),
            AccessChange::GrantRoles { roles, to, .. } => roles.iter_mut().chain(to).collect(),
            AccessChange::RevokeRoles { roles, from, .. } => roles.iter_mut().chain(from).collect(),
            AccessChange::SetOwner { to, .. } => vec![to],
            AccessChange::ReassignOwned { from, to } => from.iter_mut().chain([to]).collect(),
        }
    }

    /// Whether the change may be one of who can log in, or how.
    pub fn is_about_logins(&self) -> bool {
        matches!(
            self,
            AccessChange::CreateRole { .. }
                | AccessChange::AlterRole { .. }
                | AccessChange::RenameRole { .. }
                | AccessChange::DropRoles { .. }
        )
    }

    /// Whether the change names a target that came with format 7.
    pub fn needs_format_7(&self) -> bool {
        let (AccessChange::Grant { on, .. } | AccessChange::Revoke { on, .. }) = self else { return false };
        on.iter().any(|on| matches!(on, Target::AllFunctions | Target::AllProcedures | Target::AllOfRole(_)))
    }

    /// The change in words, without anything secret.
    pub fn describe(&self) -> String {
        let option = |is_with: bool, what: &str| if is_with { what.to_owned() } else { String::new() };
        match self {
            AccessChange::CreateRole { name, can_log_in, verifier, .. } => {
                format!("create role {name}{}", login_options(Some(*can_log_in), verifier.as_ref()))
            }
            AccessChange::AlterRole { name, can_log_in, verifier } => {
                format!("alter role {name}{}", login_options(*can_log_in, verifier.as_ref()))
            }
            AccessChange::SetAudit { name, audited } => format!("alter role {name} set audit '{audited}'"),
            AccessChange::RenameRole { name, to } => format!("rename role {name} to {to}"),
            AccessChange::DropRoles { names, .. } => format!("drop role {}", names.join(", ")),
            AccessChange::Grant { rights, on, to, grantable } => {
                let option = option(*grantable, " with grant option");
                format!("grant {rights} on {} to {}{option}", targets(on), to.join(", "))
            }
            AccessChange::Revoke { rights, on, from, option_only, cascade } => {
                let (option, cascade) = (option(*option_only, "grant option for "), option(*cascade, " cascade"));
                format!("revoke {option}{rights} on {} from {}{cascade}", targets(on), from.join(", "))
            }
            AccessChange::GrantRoles { roles, to, grantable } => {
                let option = option(*grantable, " with admin option");
                format!("grant {} to {}{option}", roles.join(", "), to.join(", "))
            }
            AccessChange::RevokeRoles { roles, from, option_only, cascade } => {
                let (option, cascade) = (option(*option_only, "admin option for "), option(*cascade, " cascade"));
                format!("revoke {option}{} from {}{cascade}", roles.join(", "), from.join(", "))
            }
            AccessChange::SetOwner { of, to } => format!("{of} is owned by {to}"),
            AccessChange::ReassignOwned { from, to } => format!("what {} owned is {to}'s", from.join(", ")),
            AccessChange::RevokeAll { from } => format!("revoke all from {}", from.join(", ")),
        }
    }
}

fn login_options(can_log_in: Option<bool>, verifier: Option<&Verifier>) -> String {
    let login = can_log_in.map_or("", |can_log_in| if can_log_in { " login" } else { " nologin" });
    let password = match verifier {
        None => "",
        Some(verifier) if verifier.is_empty() => " password null",
        Some(verifier) if verifier.chap_sha1.is_none() => " password ... using scram-sha-256",
        Some(_) => " password ...",
    };
    format!("{login}{password}")
}

fn targets(on: &[Target]) -> String {
    on.iter().map(Target::to_string).collect::<Vec<_>>().join(", ")
}

/// Rights that a statement needs on something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    pub on: Target,
    pub rights: Rights,
}
