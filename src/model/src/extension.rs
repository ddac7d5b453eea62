//! The extensions of PostgreSQL that CREATE EXTENSION accepts.
//!
//! Their code is built in. Installing one only records it in the catalog, which makes its functions callable.

use crate::error::{Code, Error};
use crate::sqlstate;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Extension {
    Pgcrypto,
    Plpgsql,
    UuidOssp,
}

impl Extension {
    pub const ALL: [Extension; 3] = [Extension::Pgcrypto, Extension::Plpgsql, Extension::UuidOssp];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|extension| extension.name() == name)
    }

    /// The extension that has a function of this name.
    pub fn of_function(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|extension| extension.functions().contains(&name))
    }

    pub fn name(self) -> &'static str {
        match self {
            Extension::Pgcrypto => "pgcrypto",
            Extension::Plpgsql => "plpgsql",
            Extension::UuidOssp => "uuid-ossp",
        }
    }

    /// The version that PostgreSQL 15 installs.
    pub fn version(self) -> &'static str {
        match self {
            Extension::Pgcrypto => "1.3",
            Extension::Plpgsql => "1.0",
            Extension::UuidOssp => "1.1",
        }
    }

    pub fn schema(self) -> &'static str {
        if self == Extension::Plpgsql { "pg_catalog" } else { "public" }
    }

    /// Its initial comment, as in PostgreSQL. The catalog stores it, so a change needs a new format.
    pub fn description(self) -> &'static str {
        match self {
            Extension::Pgcrypto => "cryptographic functions",
            Extension::Plpgsql => "PL/pgSQL procedural language",
            Extension::UuidOssp => "generate universally unique identifiers (UUIDs)",
        }
    }

    /// The functions that exist only while it is installed. The catalog refuses routines with these names meanwhile, so
    /// a change needs a new format.
    pub fn functions(self) -> &'static [&'static str] {
        match self {
            Extension::Pgcrypto => &["gen_random_bytes", "hmac"],
            Extension::Plpgsql => &[],
            Extension::UuidOssp => &[
                "uuid_generate_v1",
                "uuid_generate_v1mc",
                "uuid_generate_v3",
                "uuid_generate_v4",
                "uuid_generate_v5",
                "uuid_nil",
                "uuid_ns_dns",
                "uuid_ns_oid",
                "uuid_ns_url",
                "uuid_ns_x500",
            ],
        }
    }

    /// The error for a use of this extension's function or language while it is not installed.
    pub fn required_error(self, what: impl fmt::Display) -> Error {
        Error::new(Code::NoSuchFunction, format!("{what} needs {self}, which is not installed"))
            .with_hint(format!("CREATE EXTENSION \"{}\"", self.name()))
    }
}

/// The error for a statement about an extension that is not installed.
pub fn missing_error(name: &str) -> Error {
    Error::precise(Code::NoSuchFunction, sqlstate::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))
}

impl fmt::Display for Extension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "extension \"{}\"", self.name())
    }
}
