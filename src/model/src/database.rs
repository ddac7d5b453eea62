//! Databases: their ids and reserved names, and the changes that SQL makes to them.

use crate::error::{Code, Error};
use crate::sqlstate;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The id of a database. Never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DatabaseId(pub u32);

/// The name that tools connect to when they are given none. It is an alias of the main database.
pub const MAIN_ALIAS: &str = "postgres";
/// The names of `DatabaseId::EMPTY_TEMPLATE`.
pub const TEMPLATE_NAMES: [&str; 2] = ["template0", "template1"];

impl DatabaseId {
    /// The database that has the cluster's name. `crud`, tasks and roles use only this one.
    pub const MAIN: Self = Self(0);
    /// The default template, which is not stored and cannot be changed.
    pub const EMPTY_TEMPLATE: Self = Self(1);

    #[inline]
    pub fn is_main(&self) -> bool {
        *self == Self::MAIN
    }
}

/// CREATE DATABASE or DROP DATABASE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseChange {
    Create(NewDatabase),
    Drop { name: String },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewDatabase {
    pub name: String,
    /// None for the creator.
    pub owner: Option<String>,
    pub template: Option<String>,
    pub options: Vec<DatabaseOption>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseOption {
    IsTemplate(bool),
    AllowConnections(bool),
    ConnectionLimit(Option<u32>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseAlteration {
    Rename(String),
    Owner(String),
    Options(Vec<DatabaseOption>),
    Comment(Option<String>),
}

impl DatabaseChange {
    pub fn name(&self) -> &str {
        match self {
            Self::Create(NewDatabase { name, .. }) | Self::Drop { name } => name,
        }
    }
}

impl fmt::Display for DatabaseChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(NewDatabase { name, template: Some(template), .. }) => {
                write!(f, "create database {name} template {template}")
            }
            Self::Create(new) => write!(f, "create database {}", new.name),
            Self::Drop { name } => write!(f, "drop database {name}"),
        }
    }
}

impl fmt::Display for DatabaseAlteration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rename(to) => write!(f, "rename to {to}"),
            Self::Owner(to) => write!(f, "owner to {to}"),
            Self::Options(options) => write!(f, "with {options:?}"),
            Self::Comment(_) => f.write_str("set the comment"),
        }
    }
}

pub fn missing_error(name: &str) -> Error {
    Error::precise(Code::Argument, sqlstate::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

pub fn in_use_error(message: impl Into<String>) -> Error {
    Error::precise(Code::InUse, sqlstate::OBJECT_IN_USE, message)
}

/// The error for CREATE DATABASE or DROP DATABASE in a transaction or a routine.
pub fn in_transaction_error() -> Error {
    let message = "a database cannot be created or dropped inside a transaction or a routine";
    Error::precise(Code::InvalidStatement, sqlstate::ACTIVE_SQL_TRANSACTION, message)
        .with_hint("send the statement by itself, in autocommit mode")
}
