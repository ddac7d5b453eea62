//! The installed extensions. Since format 11; `plpgsql` is installed from the start.
//!
//! A name is never both a function of an installed extension and a user's routine, so a call has one meaning.

use crate::access::Identity;
use crate::schema::Schema;
use crate::state::State;
use model::access::ADMIN;
use model::extension::missing_error;
use model::routine::Language;
use model::{Code, Error, Extension, Result, RoleId, SchemaChange, sqlstate};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extensions {
    pub installed: BTreeMap<Extension, InstalledExtension>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstalledExtension {
    creator: RoleId,
    pub comment: Option<String>,
}

impl Default for Extensions {
    fn default() -> Self {
        let mut extensions = Self { installed: BTreeMap::new() };
        extensions.install(Extension::Plpgsql, ADMIN);
        extensions
    }
}

impl Extensions {
    pub fn has(&self, extension: Extension) -> bool {
        self.installed.contains_key(&extension)
    }

    pub(crate) fn install(&mut self, extension: Extension, creator: RoleId) {
        let comment = Some(extension.description().to_owned());
        self.installed.entry(extension).or_insert(InstalledExtension { creator, comment });
    }

    /// Errors: `NoSuchFunction` unless the extension is installed.
    pub(crate) fn require(&self, extension: Extension) -> Result<()> {
        if self.has(extension) { Ok(()) } else { Err(missing_error(extension.name())) }
    }

    /// Errors: `AlreadyExists` if an installed extension has a function of this name.
    fn check_routine_name(&self, name: &str) -> Result<()> {
        let Some(extension) = Extension::of_function(name).filter(|it| self.has(*it)) else { return Ok(()) };
        let message = format!("\"{name}\" is a function of {extension}");
        Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_FUNCTION, message).with_hint("choose another name"))
    }
}

impl Schema {
    /// Checks a change of an extension against the routines, and a change of a routine against the extensions.
    ///
    /// Errors: `AlreadyExists`, `InUse`, `NoSuchFunction`.
    pub(crate) fn check_extensions(&self, change: &SchemaChange) -> Result<()> {
        match change {
            SchemaChange::CreateExtension { extension } => self.check_new_extension(*extension),
            SchemaChange::DropExtension { extension } => {
                self.extensions.require(*extension)?;
                let user = self.routines.values().find(|routine| routine.language == Language::Plpgsql);
                let Some(user) = user.filter(|_| *extension == Extension::Plpgsql) else { return Ok(()) };
                let message = format!("{extension} cannot be dropped: {} \"{}\" uses it", user.kind, user.name);
                Err(Error::new(Code::InUse, message).with_hint("drop that first"))
            }
            SchemaChange::CreateRoutine { routine, .. }
                if routine.language == Language::Plpgsql && !self.extensions.has(Extension::Plpgsql) =>
            {
                Err(Extension::Plpgsql.required_error("LANGUAGE plpgsql"))
            }
            SchemaChange::CreateRoutine { routine, .. } => self.extensions.check_routine_name(routine.sql_name()),
            SchemaChange::RenameRoutine { to, .. } => self.extensions.check_routine_name(to),
            _ => Ok(()),
        }
    }

    fn check_new_extension(&self, extension: Extension) -> Result<()> {
        if self.extensions.has(extension) {
            let message = format!("{extension} exists already");
            return Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_OBJECT, message));
        }
        let taken = extension.functions().iter().find_map(|name| self.routines_named(name).pop());
        let Some(taken) = taken else { return Ok(()) };
        // Not `AlreadyExists`, which IF NOT EXISTS would suppress.
        let message = format!("{} \"{}\" has the name of a function of {extension}", taken.kind, taken.name);
        Err(Error::precise(Code::InUse, sqlstate::DUPLICATE_FUNCTION, message).with_hint("drop or rename it first"))
    }
}

impl State {
    /// The role that has installed an extension, or `admin` once that role is dropped.
    pub fn owner_of_extension(&self, extension: Extension) -> RoleId {
        let creator = self.schema.extensions.installed.get(&extension).map(|installation| installation.creator);
        creator.filter(|role| self.access.roles.contains_key(role)).unwrap_or(ADMIN)
    }

    /// Errors: `AccessDenied` unless `by` has the rights of the extension's owner. An extension that is not installed
    /// passes: later checks report it.
    pub(crate) fn require_extension_owner(&self, by: &Identity, extension: Extension) -> Result<()> {
        let owner = self.owner_of_extension(extension);
        if by.is_admin() || by.has_role(owner) || !self.schema.extensions.has(extension) {
            return Ok(());
        }
        let owner = self.access.name_of(owner);
        let message = format!("{extension} belongs to \"{owner}\", and only its owner may change it");
        Err(Error::new(Code::AccessDenied, message))
    }
}
