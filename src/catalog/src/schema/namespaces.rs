//! SQL schemas: creating, renaming and dropping them, and the privileges that they require. Since format 13.
//!
//! An object belongs to the schema with which its stored name begins (`model::namespace`), so nothing else records
//! that. Grants name a schema by its id.

use crate::access::{Identity, Object};
use crate::state::State;
use model::access::{ADMIN, PUBLIC};
use model::namespace::{
    NamespaceChange, PUBLIC_SCHEMA, SearchPath, check_new_name, exists_error, missing_error, stored_name,
};
use model::rewritten_texts::RewrittenTexts;
use model::schema::BATCH_CHANGES_MAX;
use model::sequence_change::SequenceChange;
use model::user_type::{TypeAlteration, TypeChange};
use model::{
    Alteration, Code, CommentTarget, Error, PrivilegeTarget, RequiredRights, Result, Rights, RoleId, SchemaChange,
    Table,
};

const NAMESPACES_MAX: usize = 10_000;

impl State {
    /// The schema of the object that has this stored name.
    pub fn schema_of<'n>(&self, name: &'n str) -> &'n str {
        self.schema.namespaces.split_name(name).0
    }

    /// The object on which the privileges of a schema are granted; None if there is no such schema.
    pub fn schema_object(&self, schema: &str) -> Option<Object> {
        let namespaces = &self.schema.namespaces;
        match schema {
            PUBLIC_SCHEMA => (!namespaces.is_public_dropped).then_some(Object::Schema),
            _ => namespaces.named.get(schema).map(|id| Object::NamedSchema(*id)),
        }
    }

    /// Resolves the items of a search path for a role, whose name is `user`. Schemas without USAGE are skipped, except
    /// `public`: a user who is locked out of it is told so.
    pub fn search_path(&self, names: &[String], by: &Identity, user: &str) -> SearchPath {
        let may_use = |object: Object| object == Object::Schema || self.access.rights(by, &object).has(Rights::USAGE);
        SearchPath::new(names, user, |schema| self.schema_object(schema).is_some_and(may_use))
    }

    /// The stored names of all tables, views, sequences, routines and types of users.
    fn object_names(&self) -> impl Iterator<Item = &String> {
        let schema = &self.schema;
        let tables = schema.public_tables().map(|table| &table.name);
        let relations = tables.chain(schema.views.keys()).chain(self.sequences.named.keys());
        relations.chain(schema.routines.keys()).chain(schema.types.keys())
    }

    /// Errors: `AccessDenied` without CREATE on the schema that a new object of this stored name belongs to.
    pub(crate) fn require_create(&self, by: &Identity, name: &str) -> Result<()> {
        if model::temporary::is_temporary(name) {
            return self.require_temporary_privilege(by);
        }
        let on = PrivilegeTarget::of_schema(self.schema_of(name));
        self.check_privileges(by, &[RequiredRights { on, rights: Rights::CREATE }])
    }

    /// Checks the privileges that a change needs on schemas. Returns whether they are all that it needs.
    ///
    /// Errors: `AccessDenied`.
    pub(crate) fn authorize_in_schemas(&self, by: &Identity, change: &SchemaChange) -> Result<bool> {
        let schema = self.schema_of(change.object_name());
        match change {
            SchemaChange::Namespace(change) => return self.authorize_namespace_change(by, change).map(|()| true),
            SchemaChange::Batch { .. }
            | SchemaChange::Comment { on: CommentTarget::Object(PrivilegeTarget::NamedSchema(_), _), .. } => {
                return Ok(false);
            }
            _ => self.check_usage(by, schema)?,
        }
        if let Some(moved) = change.introduced_name().filter(|name| self.schema_of(name) != schema) {
            self.require_create(by, moved)?;
        }
        let is_drop = matches!(
            change,
            SchemaChange::DropTable { .. }
                | SchemaChange::DropView { .. }
                | SchemaChange::DropSequence { .. }
                | SchemaChange::DropRoutine { .. }
                | SchemaChange::Type(TypeChange::Drop { .. })
        );
        // As in PostgreSQL, the owner of a schema may drop everything in it. The owner of `public` never could.
        let is_owner = |object: Object| object != Object::Schema && by.has_role(self.access.owner(&object));
        Ok(is_drop && self.schema_object(schema).is_some_and(is_owner))
    }

    fn authorize_namespace_change(&self, by: &Identity, change: &NamespaceChange) -> Result<()> {
        let may_create =
            || self.check_privileges(by, &[RequiredRights { on: PrivilegeTarget::Database, rights: Rights::CREATE }]);
        let owns = || self.require_ownership(by, &PrivilegeTarget::of_schema(change.name()));
        match change {
            NamespaceChange::Create { owner, .. } => {
                may_create()?;
                if by.is_admin() || by.has_role(self.access.role(owner)?.id) {
                    return Ok(());
                }
                let message = format!("only members of \"{owner}\" may make it the owner of a schema");
                Err(Error::new(Code::AccessDenied, message))
            }
            NamespaceChange::Rename { .. } => owns().and_then(|()| may_create()),
            NamespaceChange::Drop { .. } => owns(),
            NamespaceChange::CreateTemporary { .. } => self.require_temporary_privilege(by),
        }
    }

    /// Errors: `NoSuchTable` if the change puts an object into `public`, and that was dropped.
    pub(super) fn check_schema_of_new_name(&self, change: &SchemaChange) -> Result<()> {
        let is_in_public = match change {
            _ if !self.schema.namespaces.is_public_dropped => false,
            SchemaChange::CreateTable { table } if table.is_internal() => false,
            SchemaChange::CreateExtension { extension } => extension.schema() == PUBLIC_SCHEMA,
            _ => change.introduced_name().is_some_and(|name| self.schema_of(name) == PUBLIC_SCHEMA),
        };
        if is_in_public { Err(missing_error(PUBLIC_SCHEMA)) } else { Ok(()) }
    }

    /// Makes a change. After an error the state must be discarded.
    ///
    /// Errors: `AlreadyExists`, `NoSuchTable`, `NoSuchRole`, `InUse`, `InvalidStatement`, `Unsupported`,
    /// `LimitExceeded`.
    pub(super) fn change_namespace(&mut self, change: &NamespaceChange, version: u64) -> Result<()> {
        let access_before = self.access.clone();
        match change {
            NamespaceChange::Create { name, owner } => self.create_namespace(name, owner)?,
            NamespaceChange::Rename { name, to, texts } => self.rename_namespace(name, to, texts.as_ref(), version)?,
            NamespaceChange::Drop { name } => self.drop_namespace(name)?,
            NamespaceChange::CreateTemporary { name } => {
                self.check_new_temporary_schema(name)?;
                self.add_namespace(name, ADMIN)?
            }
        }
        if *self.access != *access_before {
            self.access.make_mut().version = version;
        }
        Ok(())
    }

    fn check_new_namespace(&self, name: &str) -> Result<()> {
        check_new_name(name)?;
        if self.schema.namespaces.contains(name) {
            return Err(exists_error(name));
        }
        let prefix = format!("{name}.");
        let Some(clashing) = self.object_names().find(|it| name != PUBLIC_SCHEMA && it.starts_with(&prefix)) else {
            return Ok(());
        };
        let message =
            format!("\"{clashing}\" in schema \"public\" would be mistaken for an object of schema \"{name}\"");
        Err(Error::new(Code::InUse, message).with_hint("rename that object, or choose another name"))
    }

    fn create_namespace(&mut self, name: &str, owner: &str) -> Result<()> {
        self.check_new_namespace(name)?;
        let owner = self.access.role(owner)?.id;
        if owner == PUBLIC {
            return Err(Error::new(Code::InvalidStatement, "PUBLIC cannot own objects"));
        }
        self.add_namespace(name, owner)
    }

    fn add_namespace(&mut self, name: &str, owner: RoleId) -> Result<()> {
        let namespaces = &mut self.schema.make_mut().namespaces;
        let object = if name == PUBLIC_SCHEMA {
            namespaces.is_public_dropped = false;
            Object::Schema
        } else {
            let id = namespaces.id_last.checked_add(1).filter(|_| namespaces.named.len() < NAMESPACES_MAX);
            let too_many =
                || Error::new(Code::LimitExceeded, format!("a cluster has at most {NAMESPACES_MAX} schemas"));
            namespaces.id_last = id.ok_or_else(too_many)?;
            namespaces.named.insert(name.to_owned(), namespaces.id_last);
            Object::NamedSchema(namespaces.id_last)
        };
        if owner != ADMIN {
            self.access.make_mut().set_owner(object, owner);
        }
        Ok(())
    }

    fn drop_namespace(&mut self, name: &str) -> Result<()> {
        let object = self.schema_object(name).ok_or_else(|| missing_error(name))?;
        let extensions = self.schema.extensions.installed.keys().filter(|extension| extension.schema() == name);
        let objects = self.object_names().filter(|stored| self.schema_of(stored) == name).cloned();
        let content = objects.chain(extensions.map(|extension| extension.name().to_owned())).next();
        if let Some(content) = content {
            let message = format!("schema \"{name}\" cannot be dropped: it contains \"{content}\"");
            return Err(Error::new(Code::InUse, message).with_hint("DROP SCHEMA ... CASCADE drops its objects too"));
        }
        let schema = self.schema.make_mut();
        schema.namespaces.named.remove(name);
        schema.namespaces.is_public_dropped |= name == PUBLIC_SCHEMA;
        schema.object_comments.remove(&object);
        self.access.make_mut().remove_schema(&object);
        Ok(())
    }

    fn rename_namespace(&mut self, name: &str, to: &str, texts: Option<&RewrittenTexts>, version: u64) -> Result<()> {
        self.schema_object(name).ok_or_else(|| missing_error(name))?;
        self.check_new_namespace(to)?;
        let refusal = |what: &str| {
            Error::new(Code::Unsupported, format!("renaming {what} is not supported"))
                .with_hint("create the new schema, move the tables with SET SCHEMA, and recreate the other objects")
        };
        if model::temporary::is_temporary_schema(name) {
            return Err(Error::new(Code::Unsupported, "a temporary schema cannot be renamed"));
        }
        let id = self.schema.namespaces.named.get(name).copied().filter(|_| to != PUBLIC_SCHEMA);
        let id = id.ok_or_else(|| refusal("a schema from or to \"public\""))?;
        let is_inside = |stored: &&String| self.schema_of(stored) == name;
        // Their SQL text has the names of the objects that they use.
        if self.schema.views.keys().chain(self.schema.routines.keys()).any(|stored| is_inside(&stored)) {
            return Err(refusal("a schema that has views, functions or procedures"));
        }
        let contents: Vec<String> = self.object_names().filter(is_inside).cloned().collect();
        if contents.len() > BATCH_CHANGES_MAX {
            return Err(refusal(&format!("a schema with more than {BATCH_CHANGES_MAX} objects")));
        }
        if let Some(texts) = texts {
            let types = contents.iter().map(String::as_str).filter(|stored| self.schema.types.contains_key(*stored));
            let types: Vec<&str> = types.collect();
            self.schema.make_mut().rename_in_casts(&types, texts, version)?;
        }
        self.schema.make_mut().namespaces.named.insert(to.to_owned(), id);
        for stored in contents {
            if let Some(change) = self.move_of(stored, to) {
                change.introduced_name().into_iter().try_for_each(|new| model::table::check_name("new object", new))?;
                self.prepare_and_commit(ADMIN, &change, 0, version)?;
            }
        }
        self.schema.make_mut().namespaces.named.remove(name);
        Ok(())
    }

    /// The change that moves a table, a sequence or a type to a schema; None for a sequence that its table took along.
    fn move_of(&self, name: String, schema: &str) -> Option<SchemaChange> {
        let to = stored_name(schema, self.schema.namespaces.split_name(&name).1);
        if self.schema.tables.contains_key(&name) {
            Some(SchemaChange::AlterTable { table: name, alteration: Alteration::RenameTable { to } })
        } else if self.sequences.named.contains_key(&name) {
            Some(SchemaChange::Sequence(SequenceChange::Rename { name, to }))
        } else if self.schema.types.contains_key(&name) {
            Some(SchemaChange::Type(TypeChange::Alter { name, alteration: TypeAlteration::Rename { to, texts: None } }))
        } else {
            None
        }
    }

    /// Checks the new name of a table, and that its sequences can follow it if that name is in another schema.
    pub(super) fn check_new_table_name(&self, table: &Table, to: &str) -> Result<()> {
        self.check_new_name(to)?;
        let moves = self.moves_of_owned_sequences(table, to);
        moves.iter().try_for_each(|change| self.clone().change_sequence(change, self.version))
    }

    /// Moves the sequences of a table that this change is about to move to another schema.
    pub(super) fn move_owned_sequences(&mut self, change: &SchemaChange, version: u64) -> Result<()> {
        let SchemaChange::AlterTable { table, alteration: Alteration::RenameTable { to } } = change else {
            return Ok(());
        };
        let moves = self.moves_of_owned_sequences(self.schema.table(table)?, to);
        moves.iter().try_for_each(|change| self.change_sequence(change, version))
    }

    /// The renames that make the sequences of a table's columns follow it, if its new name is in another schema.
    fn moves_of_owned_sequences(&self, table: &Table, new_name: &str) -> Vec<SequenceChange> {
        let (from, schema) = (self.schema_of(&table.name), self.schema_of(new_name));
        if from == schema {
            return Vec::new();
        }
        let names = self.sequences.owned_by(table).into_iter().filter_map(|(id, _)| self.sequences.name_of(id));
        let moved = |name: &str| SequenceChange::Rename {
            name: name.to_owned(),
            to: stored_name(schema, self.schema.namespaces.split_name(name).1),
        };
        names.filter(|name| self.schema_of(name) == from).map(moved).collect()
    }
}
