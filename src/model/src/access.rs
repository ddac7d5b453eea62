//! Users, roles and privileges, and the changes to them that SQL requests and the catalog applies.
//!
//! As in PostgreSQL, a user is a role that can log in.

use crate::database::DatabaseAlteration;
use crate::default_privileges::DefaultPrivilegesChange;
use crate::namespace::PUBLIC_SCHEMA;
use crate::session_defaults::SessionDefaultsChange;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A role's id. Never reused; a user has the same id in Tarantool.
pub type RoleId = u32;

/// The superuser `admin`. Members of this role are superusers too.
pub const ADMIN: RoleId = 1;
/// The role `public`, which includes every user.
pub const PUBLIC: RoleId = 2;
/// `pg_read_all_data`
pub const READ_ALL: RoleId = 3;
/// `pg_write_all_data`
pub const WRITE_ALL: RoleId = 4;
/// `pg_monitor`
pub const MONITOR: RoleId = 5;
/// `pico_operator`
pub const OPERATOR: RoleId = 6;
/// The id of the first role that is not predefined: smaller ids are shared with Tarantool.
pub const ROLE_ID_FIRST: RoleId = 100_000;
/// The gap between role ids. Tarantool gives the next free id to a user created directly in box, so that user never
/// takes one of ours.
pub const ROLE_ID_STEP: RoleId = 1_000;

/// `VALID UNTIL 'infinity'`
pub const NO_EXPIRY_US: i64 = i64::MAX;

/// The predefined roles.
pub const PREDEFINED_ROLES: [(RoleId, &str); 6] = [
    (ADMIN, "admin"),
    (PUBLIC, "public"),
    (READ_ALL, "pg_read_all_data"),
    (WRITE_ALL, "pg_write_all_data"),
    (MONITOR, "pg_monitor"),
    (OPERATOR, "pico_operator"),
];

/// A set of privileges.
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
    /// To create objects in a schema, or schemas in the database.
    pub const CREATE: Rights = Rights(1 << 6);
    /// To log in to the database.
    pub const CONNECT: Rights = Rights(1 << 7);
    /// To call a procedure or a function.
    pub const EXECUTE: Rights = Rights(1 << 8);
    /// To create temporary objects in the database. From format 14 on.
    pub const TEMPORARY: Rights = Rights(1 << 9);
    pub const ALL: Rights = Rights(u16::MAX);

    const NAMES: [(Rights, &str); 10] = [
        (Rights::SELECT, "SELECT"),
        (Rights::INSERT, "INSERT"),
        (Rights::UPDATE, "UPDATE"),
        (Rights::DELETE, "DELETE"),
        (Rights::TRUNCATE, "TRUNCATE"),
        (Rights::USAGE, "USAGE"),
        (Rights::CREATE, "CREATE"),
        (Rights::CONNECT, "CONNECT"),
        (Rights::EXECUTE, "EXECUTE"),
        (Rights::TEMPORARY, "TEMPORARY"),
    ];

    /// Parses a privilege name, ignoring case.
    pub fn from_name(name: &str) -> Option<Rights> {
        let name = if name.eq_ignore_ascii_case("TEMP") { "TEMPORARY" } else { name };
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

    /// Iterates over the individual privileges.
    pub fn iter(self) -> impl Iterator<Item = Rights> {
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

/// The password hashes of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordVerifier {
    /// Tarantool's password hash, `base64(sha1(sha1(password)))`. Required to log in over IPROTO.
    pub chap_sha1: Option<String>,
    /// PostgreSQL's: `SCRAM-SHA-256$<rounds>:<salt>$<stored key>:<server key>`.
    pub scram_sha_256: Option<String>,
}

impl PasswordVerifier {
    /// Whether no password is accepted, as after PASSWORD NULL.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The object of a GRANT or REVOKE, as the statement names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrivilegeTarget {
    /// A table or a view.
    Table(String),
    Sequence(String),
    /// A procedure or a function.
    Routine(String),
    /// All existing tables and views of `public`, as are the objects of the next four.
    AllTables,
    /// All existing sequences.
    AllSequences,
    /// All existing procedures and functions; from format 7 on also those of deployed roles.
    AllRoutines,
    /// All existing SQL functions.
    AllFunctions,
    /// All existing procedures.
    AllProcedures,
    /// All functions and tasks of a deployed role, including those of its later versions.
    AllOfRole(String),
    /// The schema `public`.
    Schema,
    /// The database in which the change is made.
    Database,
    /// Another schema than `public`. From format 13 on, as is the next.
    NamedSchema(String),
    /// All existing objects of one kind in another schema than `public`.
    AllInSchema(SchemaContents, String),
}

/// The objects that `ON ALL ... IN SCHEMA` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaContents {
    Tables,
    Sequences,
    Routines,
    Functions,
    Procedures,
}

impl SchemaContents {
    /// The target for these objects of a schema.
    pub fn in_schema(self, schema: &str) -> PrivilegeTarget {
        match self {
            _ if schema != PUBLIC_SCHEMA => PrivilegeTarget::AllInSchema(self, schema.to_owned()),
            Self::Tables => PrivilegeTarget::AllTables,
            Self::Sequences => PrivilegeTarget::AllSequences,
            Self::Routines => PrivilegeTarget::AllRoutines,
            Self::Functions => PrivilegeTarget::AllFunctions,
            Self::Procedures => PrivilegeTarget::AllProcedures,
        }
    }
}

impl PrivilegeTarget {
    /// The target for a schema itself.
    pub fn of_schema(name: &str) -> Self {
        if name == PUBLIC_SCHEMA { Self::Schema } else { Self::NamedSchema(name.to_owned()) }
    }

    pub fn needs_format_13(&self) -> bool {
        matches!(self, Self::NamedSchema(_) | Self::AllInSchema(..))
    }

    /// Returns the privileges that apply to this kind of object.
    pub fn rights(&self) -> Rights {
        match self {
            PrivilegeTarget::Table(_) | PrivilegeTarget::AllTables => {
                Rights::SELECT.with(Rights::INSERT).with(Rights::UPDATE).with(Rights::DELETE).with(Rights::TRUNCATE)
            }
            PrivilegeTarget::Sequence(_) | PrivilegeTarget::AllSequences => {
                Rights::USAGE.with(Rights::SELECT).with(Rights::UPDATE)
            }
            PrivilegeTarget::Routine(_)
            | PrivilegeTarget::AllRoutines
            | PrivilegeTarget::AllFunctions
            | PrivilegeTarget::AllProcedures
            | PrivilegeTarget::AllOfRole(_) => Rights::EXECUTE,
            PrivilegeTarget::AllInSchema(contents, _) => contents.in_schema(PUBLIC_SCHEMA).rights(),
            PrivilegeTarget::Schema | PrivilegeTarget::NamedSchema(_) => Rights::CREATE.with(Rights::USAGE),
            PrivilegeTarget::Database => Rights::CONNECT,
        }
    }
}

impl fmt::Display for PrivilegeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PrivilegeTarget::Table(name) => write!(f, "table \"{name}\""),
            PrivilegeTarget::Sequence(name) => write!(f, "sequence \"{name}\""),
            PrivilegeTarget::Routine(name) => write!(f, "routine \"{name}\""),
            PrivilegeTarget::AllTables => f.write_str("all tables"),
            PrivilegeTarget::AllSequences => f.write_str("all sequences"),
            PrivilegeTarget::AllRoutines => f.write_str("all routines"),
            PrivilegeTarget::AllFunctions => f.write_str("all functions"),
            PrivilegeTarget::AllProcedures => f.write_str("all procedures"),
            PrivilegeTarget::AllOfRole(role) => write!(f, "all functions in role \"{role}\""),
            PrivilegeTarget::Schema => f.write_str("schema public"),
            PrivilegeTarget::NamedSchema(name) => write!(f, "schema \"{name}\""),
            PrivilegeTarget::AllInSchema(contents, schema) => {
                write!(f, "{} in schema \"{schema}\"", contents.in_schema(PUBLIC_SCHEMA))
            }
            PrivilegeTarget::Database => f.write_str("the database"),
        }
    }
}

/// The kinds of a user's statements that are written to the audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditScope {
    pub reads: bool,
    pub writes: bool,
}

impl AuditScope {
    pub fn is_none(&self) -> bool {
        *self == AuditScope::default()
    }

    /// Parses `read`, `write`, `read,write` or an empty string.
    pub fn from_name(text: &str) -> Option<AuditScope> {
        let mut audited = AuditScope::default();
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

impl fmt::Display for AuditScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [(self.reads, "read"), (self.writes, "write")];
        f.write_str(&words.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word).collect::<Vec<_>>().join(","))
    }
}

/// A change to users, roles or privileges. Names are resolved when its log entry is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    CreateRole {
        name: String,
        can_log_in: bool,
        verifier: Option<PasswordVerifier>,
        if_not_exists: bool,
        /// VALID UNTIL: the Unix time at which the password expires. From format 17 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        valid_until_us: Option<i64>,
        /// CREATEDB or NOCREATEDB. From format 18 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        can_create_databases: Option<bool>,
        /// SUPERUSER or NOSUPERUSER, which grant or revoke the role `admin`. From format 19 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        is_superuser: Option<bool>,
    },
    AlterRole {
        name: String,
        can_log_in: Option<bool>,
        /// None keeps the password, and an empty verifier removes it.
        verifier: Option<PasswordVerifier>,
        /// None keeps the expiry, and `NO_EXPIRY_US` removes it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        valid_until_us: Option<i64>,
        /// CREATEDB or NOCREATEDB. From format 18 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        can_create_databases: Option<bool>,
        /// SUPERUSER or NOSUPERUSER, which grant or revoke the role `admin`. From format 19 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        is_superuser: Option<bool>,
    },
    SetAudit {
        name: String,
        audited: AuditScope,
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
        on: Vec<PrivilegeTarget>,
        to: Vec<String>,
        /// WITH GRANT OPTION
        grantable: bool,
    },
    Revoke {
        rights: Rights,
        on: Vec<PrivilegeTarget>,
        from: Vec<String>,
        /// GRANT OPTION FOR: the privileges themselves stay.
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
        of: PrivilegeTarget,
        to: String,
    },
    ReassignOwned {
        from: Vec<String>,
        to: String,
    },
    /// Revokes all privileges of these roles. This is the second half of DROP OWNED; the first drops the objects they
    /// own.
    RevokeAll {
        from: Vec<String>,
    },
    /// ALTER DEFAULT PRIVILEGES. From format 11 on.
    AlterDefaultPrivileges(DefaultPrivilegesChange),
    /// Grants and revocations that take effect in this order, all or none. From format 12 on.
    Batch(Vec<AccessChange>),
    /// ALTER ROLE ... SET and ALTER DATABASE ... SET. From format 14 on.
    SetSessionDefaults(SessionDefaultsChange),
    /// A change of the privileges on a named database, or of its parameters. From format 18 on, as is the next.
    InDatabase {
        name: String,
        change: Box<AccessChange>,
    },
    AlterDatabase {
        name: String,
        alteration: DatabaseAlteration,
    },
}

impl AccessChange {
    /// Returns all role names in the change, except new ones.
    pub fn names_mut(&mut self) -> Vec<&mut String> {
        match self {
            AccessChange::InDatabase { change, .. } => change.names_mut(),
            AccessChange::AlterDatabase { alteration: DatabaseAlteration::Owner(to), .. } => vec![to],
            AccessChange::CreateRole { .. } | AccessChange::AlterDatabase { .. } => Vec::new(),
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
            AccessChange::AlterDefaultPrivileges(change) => {
                change.creators.iter_mut().chain(&mut change.grantees).collect()
            }
            AccessChange::Batch(changes) => changes.iter_mut().flat_map(AccessChange::names_mut).collect(),
            AccessChange::SetSessionDefaults(change) => change.role.iter_mut().collect(),
        }
    }

    /// The value of VALID UNTIL.
    pub fn valid_until_us(&self) -> Option<i64> {
        match self {
            Self::CreateRole { valid_until_us, .. } | Self::AlterRole { valid_until_us, .. } => *valid_until_us,
            _ => None,
        }
    }

    /// The value of CREATEDB.
    pub fn can_create_databases(&self) -> Option<bool> {
        match self {
            Self::CreateRole { can_create_databases, .. } | Self::AlterRole { can_create_databases, .. } => {
                *can_create_databases
            }
            _ => None,
        }
    }

    /// The change of membership that SUPERUSER or NOSUPERUSER stands for.
    pub fn admin_membership(&self) -> Option<Self> {
        let (Self::CreateRole { name, is_superuser, .. } | Self::AlterRole { name, is_superuser, .. }) = self else {
            return None;
        };
        let (roles, members) = (vec!["admin".to_owned()], vec![name.clone()]);
        is_superuser.map(|is_wanted| match is_wanted {
            true => Self::GrantRoles { roles, to: members, grantable: false },
            false => Self::RevokeRoles { roles, from: members, option_only: false, cascade: false },
        })
    }

    /// Whether the change needs the format that has several databases.
    pub fn needs_databases(&self) -> bool {
        match self {
            Self::InDatabase { .. } | Self::AlterDatabase { .. } => true,
            Self::Batch(changes) => changes.iter().any(Self::needs_databases),
            _ => self.can_create_databases() == Some(true),
        }
    }

    /// Whether the change can be part of a `Batch`.
    pub fn is_grant_or_revoke(&self) -> bool {
        matches!(self, Self::Grant { .. } | Self::Revoke { .. } | Self::GrantRoles { .. } | Self::RevokeRoles { .. })
    }

    /// Whether the change may affect who can log in, or how.
    pub fn affects_logins(&self) -> bool {
        matches!(
            self,
            AccessChange::CreateRole { .. }
                | AccessChange::AlterRole { .. }
                | AccessChange::RenameRole { .. }
                | AccessChange::DropRoles { .. }
        )
    }

    /// Whether the change names a target that was introduced in format 7.
    pub fn needs_format_7(&self) -> bool {
        let (AccessChange::Grant { on, .. } | AccessChange::Revoke { on, .. }) = self else { return false };
        on.iter().any(|on| {
            matches!(on, PrivilegeTarget::AllFunctions | PrivilegeTarget::AllProcedures | PrivilegeTarget::AllOfRole(_))
        })
    }

    /// Whether the change names another schema than `public`.
    pub fn needs_format_13(&self) -> bool {
        match self {
            Self::Grant { on, .. } | Self::Revoke { on, .. } => on.iter().any(PrivilegeTarget::needs_format_13),
            Self::SetOwner { of, .. } => of.needs_format_13(),
            Self::AlterDefaultPrivileges(change) => !change.other_schemas.is_empty(),
            Self::Batch(changes) => changes.iter().any(Self::needs_format_13),
            _ => false,
        }
    }

    /// Whether the change names the privilege TEMPORARY.
    pub fn names_temporary(&self) -> bool {
        match self {
            AccessChange::Grant { rights, .. } | AccessChange::Revoke { rights, .. } => {
                *rights != Rights::ALL && rights.has(Rights::TEMPORARY)
            }
            AccessChange::Batch(changes) => changes.iter().any(Self::names_temporary),
            _ => false,
        }
    }

    /// Describes the change, omitting secrets.
    pub fn describe(&self) -> String {
        let option = |is_with: bool, what: &str| if is_with { what.to_owned() } else { String::new() };
        let expiry = match self.valid_until_us() {
            None => String::new(),
            Some(NO_EXPIRY_US) => " valid until infinity".to_owned(),
            Some(time_us) => format!(" valid until {}", crate::Value::TimestampTz(time_us)),
        };
        let creates = self.can_create_databases().map_or("", |can| if can { " createdb" } else { " nocreatedb" });
        let admin = self.admin_membership().map_or_else(String::new, |it| format!("; {}", it.describe()));
        match self {
            AccessChange::InDatabase { name, change } => format!("in database {name}: {}", change.describe()),
            AccessChange::AlterDatabase { name, alteration } => format!("alter database {name} {alteration}"),
            AccessChange::CreateRole { name, can_log_in, verifier, .. } => {
                let login = login_options(Some(*can_log_in), verifier.as_ref());
                format!("create role {name}{login}{creates}{expiry}{admin}")
            }
            AccessChange::AlterRole { name, can_log_in, verifier, .. } => {
                format!("alter role {name}{}{creates}{expiry}{admin}", login_options(*can_log_in, verifier.as_ref()))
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
            AccessChange::AlterDefaultPrivileges(change) => change.to_string(),
            AccessChange::SetSessionDefaults(change) => change.to_string(),
            AccessChange::Batch(changes) => changes.iter().map(Self::describe).collect::<Vec<_>>().join("; "),
        }
    }
}

fn login_options(can_log_in: Option<bool>, verifier: Option<&PasswordVerifier>) -> String {
    let login = can_log_in.map_or("", |can_log_in| if can_log_in { " login" } else { " nologin" });
    let password = match verifier {
        None => "",
        Some(verifier) if verifier.is_empty() => " password null",
        Some(verifier) if verifier.chap_sha1.is_none() => " password ... using scram-sha-256",
        Some(_) => " password ...",
    };
    format!("{login}{password}")
}

fn targets(on: &[PrivilegeTarget]) -> String {
    on.iter().map(PrivilegeTarget::to_string).collect::<Vec<_>>().join(", ")
}

/// Privileges that a statement requires on one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequiredRights {
    pub on: PrivilegeTarget,
    pub rights: Rights,
}
