//! Enums and domains. Since format 11.
//!
//! Tables, routines and domains have copies of the types that they use. A new definition is accepted only if its copies
//! are current, and a change of a type replaces them all.

mod casts;
mod labels;

use crate::access::Identity;
use crate::schema::Schema;
use crate::shared::Shared;
use crate::state::State;
use model::access::ADMIN;
use model::domain::Domain;
use model::enums::EnumType;
use model::routine::SignatureType;
use model::user_type::{
    HasTypes, TypeAlteration, TypeChange, UserType, changed_error, missing_error, oid_number, wrong_kind_error,
};
use model::{Code, Column, Error, Result, RoleId, SchemaChange, Table, sqlstate};
use serde::{Deserialize, Serialize};

const TYPES_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OwnedType {
    pub definition: UserType,
    pub(crate) owner: RoleId,
}

fn is_of_domain(column: &Column, name: &str) -> bool {
    column.domain.as_ref().is_some_and(|domain| domain.name == name)
}

fn table_uses(table: &Table, name: &str) -> bool {
    table.columns.iter().any(|column| is_of_domain(column, name)) || table.uses_enum(name)
}

impl Schema {
    pub fn user_type(&self, name: &str) -> Option<&UserType> {
        self.types.get(name).map(|ty| &ty.definition)
    }

    pub fn domains(&self) -> impl Iterator<Item = &Domain> {
        self.types.values().filter_map(|ty| match &ty.definition {
            UserType::Domain(domain) => Some(&**domain),
            UserType::Enum(_) => None,
        })
    }

    /// Errors: `SchemaChanged` if the change has a copy of a type that is outdated.
    pub(crate) fn check_type_copies(&self, change: &SchemaChange) -> Result<()> {
        match change {
            SchemaChange::CreateTable { table } => self.check_types_of_table(table),
            SchemaChange::AlterTable { table, alteration } if change.needs_format_11() || change.is_batch() => {
                // The other checks report a missing table or column.
                let mut after = self.tables.get(table).map(|table| Table::clone(table));
                after
                    .take_if(|after| alteration.apply(after).is_ok())
                    .map_or(Ok(()), |after| self.check_types_of_table(&after))
            }
            SchemaChange::CreateIndex { index, .. } => {
                self.check_enums(index.expressions().flat_map(|it| it.enums()).collect())
            }
            SchemaChange::CreateRoutine { routine, .. } => {
                let is_missing = |name: &str| !matches!(self.user_type(name), Some(UserType::Domain(_)));
                match routine.declared_types().find(|ty| matches!(ty, SignatureType::Domain(name) if is_missing(name)))
                {
                    Some(dropped) => Err(changed_error(dropped.name())),
                    None => self.check_enums(routine.enums()),
                }
            }
            SchemaChange::Type(TypeChange::Create(UserType::Domain(domain))) => self.check_enums(domain.enums()),
            _ => Ok(()),
        }
    }

    fn check_types_of_table(&self, table: &Table) -> Result<()> {
        self.outdated_type_of(table).map_or(Ok(()), |name| Err(changed_error(&name)))
    }

    /// The name of a type that is missing, or that differs from the table's copy of it.
    fn outdated_type_of(&self, table: &Table) -> Option<String> {
        let is_current =
            |used: &Domain| matches!(self.user_type(&used.name), Some(UserType::Domain(now)) if now.is_same(used));
        match table.columns.iter().filter_map(|column| column.domain.as_deref()).find(|used| !is_current(used)) {
            Some(outdated) => Some(outdated.name.clone()),
            None => self.outdated_enum(&table.enums()),
        }
    }

    fn check_enums(&self, used: Vec<EnumType>) -> Result<()> {
        self.outdated_enum(&used).map_or(Ok(()), |name| Err(changed_error(&name)))
    }

    fn outdated_enum(&self, used: &[EnumType]) -> Option<String> {
        let is_current =
            |used: &EnumType| matches!(self.user_type(&used.name), Some(UserType::Enum(now)) if *now == **used);
        used.iter().find(|used| !is_current(used)).map(|outdated| outdated.name.clone())
    }

    /// Gives a table of a backup the present definitions of its enums, which may have more labels.
    ///
    /// Errors: `InvalidStatement` if one of its types is missing, or may not hold its values.
    pub(crate) fn refresh_type_copies(&self, table: &mut Table) -> Result<()> {
        for saved in table.enums() {
            if let Some(UserType::Enum(now)) = self.user_type(&saved.name)
                && saved.labels.iter().all(|label| now.labels.contains(label))
            {
                table.replace_enum(&saved.name, now);
            }
        }
        let Some(name) = self.outdated_type_of(table) else { return Ok(()) };
        let fault = if self.types.contains_key(&name) { "is defined differently" } else { "does not exist" };
        let message = format!("table \"{}\" needs type \"{name}\", which {fault} in this cluster", table.name);
        Err(Error::new(Code::InvalidStatement, message).with_hint("define the type as it is in the backup first"))
    }

    fn check_new_type(&self, ty: &UserType) -> Result<()> {
        let (name, number) = (ty.name(), oid_number(ty.name()));
        if self.types.contains_key(name) || self.check_name(name).is_err() {
            let message = format!("type \"{name}\" already exists");
            return Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_OBJECT, message));
        }
        if let Some(other) = self.types.keys().find(|other| oid_number(other) == number) {
            let message = format!("type \"{name}\" would have the OID of type \"{other}\"");
            return Err(Error::new(Code::InvalidStatement, message).with_hint("choose another name"));
        }
        ty.validate()
    }

    /// Describes an object that has a copy of the type.
    fn user_of_type(&self, name: &str) -> Option<String> {
        let table =
            self.tables.values().find(|table| table_uses(table, name)).map(|it| format!("table \"{}\"", it.name));
        let routine = || {
            let user = self.routines.values().find(|it| it.uses_enum(name) || it.uses_domain(name));
            user.map(|it| format!("{} \"{}\"", it.kind, it.name))
        };
        let domain = || self.domains().find(|it| it.uses_enum(name)).map(|it| format!("domain \"{}\"", it.name));
        table.or_else(routine).or_else(domain)
    }

    fn replace_type_copies(&mut self, name: &str, new: &UserType, version: u64) {
        let change = |table: &mut Table| {
            table.version = version;
            match new {
                UserType::Enum(new) => table.replace_enum(name, new),
                UserType::Domain(new) => {
                    let columns = table.columns.iter_mut().filter(|column| is_of_domain(column, name));
                    columns.for_each(|column| column.set_domain(Some(new.clone())));
                }
            }
        };
        self.tables.edit_where(|table| table_uses(table, name), change);
        for routine in self.routines.values_mut().filter(|routine| routine.uses_domain(name)).map(Shared::make_mut) {
            routine.version = version;
            routine.rename_domain(name, new.name());
        }
        let UserType::Enum(new) = new else { return };
        for routine in self.routines.values_mut().filter(|routine| routine.uses_enum(name)).map(Shared::make_mut) {
            routine.version = version;
            routine.replace_enum(name, new);
        }
        for ty in self.types.values_mut().filter(|ty| matches!(ty.definition, UserType::Domain(_))) {
            if let UserType::Domain(domain) = &mut ty.make_mut().definition {
                domain.replace_enum(name, new);
            }
        }
    }
}

impl State {
    /// The owner of a type, or `admin` once that role is dropped.
    pub fn owner_of_type(&self, name: &str) -> RoleId {
        self.schema
            .types
            .get(name)
            .map(|ty| ty.owner)
            .filter(|role| self.access.roles.contains_key(role))
            .unwrap_or(ADMIN)
    }

    /// Checks that `by` may make this change of a type. A missing type passes: later checks report it. Errors:
    /// `AccessDenied`.
    pub(crate) fn authorize_type_change(&self, by: &Identity, change: &TypeChange) -> Result<()> {
        let name = change.name();
        let require = |role: RoleId| {
            let message = format!("this change of type \"{name}\" needs the role \"{}\"", self.access.name_of(role));
            if by.is_admin() || by.has_role(role) { Ok(()) } else { Err(Error::new(Code::AccessDenied, message)) }
        };
        match change {
            TypeChange::Create(_) => self.require_create(by, name),
            _ if !self.schema.types.contains_key(name) => Ok(()),
            TypeChange::SetOwner { to, .. } => {
                require(self.owner_of_type(name)).and_then(|()| require(self.access.role(to)?.id))
            }
            TypeChange::Alter { .. } | TypeChange::Drop { .. } => require(self.owner_of_type(name)),
        }
    }

    /// Checks that a change of a type can be applied to the schema. Errors: `AlreadyExists`, `NoSuchTable`, `InUse`,
    /// `Unsupported`, and those of `UserType::altered`.
    pub(crate) fn validate_type_change(&self, change: &TypeChange) -> Result<()> {
        let (schema, name) = (&self.schema, change.name());
        let present = || schema.user_type(name).ok_or_else(|| missing_error(name));
        match change {
            TypeChange::Create(_) if schema.types.len() >= TYPES_MAX => Err(Error::new(
                Code::LimitExceeded,
                format!("a cluster can have at most {TYPES_MAX} enums and domains"),
            )),
            TypeChange::Create(ty) => schema.check_new_type(ty),
            TypeChange::SetOwner { to, .. } => present().and(self.access.role(to)).map(drop),
            TypeChange::Drop { is_domain, .. } => {
                if matches!(present()?, UserType::Enum(_)) && *is_domain {
                    return Err(wrong_kind_error(name, "a domain"));
                }
                let Some(user) = schema.user_of_type(name) else { return Ok(()) };
                let message = format!("cannot drop type \"{name}\": {user} uses it");
                Err(Error::new(Code::InUse, message).with_hint("drop or change that first"))
            }
            TypeChange::Alter { alteration, .. } => {
                let after = present()?.clone().altered(alteration)?;
                if after.name() != name {
                    schema.check_new_type(&after)?;
                }
                if matches!(alteration, TypeAlteration::RenameLabel { .. })
                    && let Some(user) = schema.user_of_type(name)
                {
                    let message = format!("RENAME VALUE is not supported while {user} uses the type");
                    return Err(Error::new(Code::Unsupported, message).with_hint("ADD VALUE, and UPDATE the rows"));
                }
                match alteration {
                    TypeAlteration::RenameUsedLabel(rename) => {
                        Schema::clone(schema).rename_label(name, rename, schema.version)?
                    }
                    TypeAlteration::Rename { texts: Some(texts), .. } => {
                        Schema::clone(schema).rename_in_casts(&[name], texts, schema.version)?
                    }
                    _ => {}
                }
                let mut tables = schema.tables.values().filter(|table| table_uses(table, name));
                tables.try_for_each(|table| schema.changeable_table(&table.name).map(drop))
            }
        }
    }

    pub(crate) fn create_type(&mut self, definition: &UserType, owner: RoleId) {
        let ty = Shared::new(OwnedType { definition: definition.clone(), owner });
        self.schema.make_mut().types.insert(definition.name().to_owned(), ty);
    }

    /// Applies a valid change of an existing type.
    pub(crate) fn change_type(&mut self, change: &TypeChange, version: u64) -> Result<()> {
        let name = change.name();
        let mut ty = OwnedType::clone(self.schema.types.get(name).ok_or_else(|| missing_error(name))?);
        match change {
            // `set_creator_as_owner` has created it.
            TypeChange::Create(_) => return Ok(()),
            TypeChange::Drop { .. } => {
                self.schema.make_mut().types.remove(name);
                return Ok(());
            }
            TypeChange::SetOwner { to, .. } => ty.owner = self.access.role(to)?.id,
            TypeChange::Alter { alteration, .. } => {
                ty.definition = ty.definition.altered(alteration)?;
                match alteration {
                    TypeAlteration::RenameUsedLabel(rename) => {
                        self.schema.make_mut().rename_label(name, rename, version)?
                    }
                    TypeAlteration::Rename { texts: Some(texts), .. } => {
                        self.schema.make_mut().rename_in_casts(&[name], texts, version)?
                    }
                    _ => {}
                }
                self.schema.make_mut().replace_type_copies(name, &ty.definition, version);
            }
        }
        self.schema.make_mut().types.remove(name);
        self.create_type(&ty.definition, ty.owner);
        Ok(())
    }
}
