//! Temporary schemas (`model::temporary`): their limits, and the changes that drop their objects. Since format 14.
//!
//! No permanent object may depend on a temporary one, so a temporary schema can always be dropped, and doing so changes
//! nothing else. The catalog does not know sessions: the module decides who may use a schema, and when it ends.

use crate::access::{Identity, Object};
use crate::op::FORMAT_14;
use crate::state::State;
use model::DatabaseId;
use model::access::ADMIN;
use model::namespace::{NamespaceChange, exists_error, missing_error};
use model::sequence_change::SequenceChange;
use model::temporary::{self, TemporaryObject, definition_error, is_temporary};
use model::trigger::TriggerChange;
use model::{
    Alteration, Code, Error, Generated, PrivilegeTarget, RequiredRights, Result, Rights, RoleId, SchemaChange,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The most objects of one session. They must fit into one batch of drops.
const SESSION_OBJECTS_MAX: usize = 500;
/// The most objects, and also schemas, of all sessions. Any user may create them, so they must leave room for others.
const CLUSTER_OBJECTS_MAX: usize = 5_000;

fn with_prefix<'m, V>(map: &'m BTreeMap<String, V>, prefix: &'m str) -> impl Iterator<Item = (&'m String, &'m V)> {
    let from = map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.take_while(move |(name, _)| name.starts_with(prefix))
}

fn limit_error(message: String) -> Error {
    Error::new(Code::LimitExceeded, message).with_hint("drop those that are not needed any more, or use DISCARD TEMP")
}

/// The stored names of the sequences, functions and relations on which a change makes its object depend.
fn dependencies(change: &SchemaChange) -> Vec<&str> {
    fn of_default(generated: &Option<Generated>) -> Vec<&str> {
        match generated {
            Some(Generated::NextOf { name, .. }) => vec![name.as_str()],
            Some(Generated::Computed(program)) => {
                let needs = program.query_needs().unwrap_or_default().iter();
                let names = needs.filter_map(|need| match &need.on {
                    PrivilegeTarget::Sequence(name) | PrivilegeTarget::Routine(name) => Some(name.as_str()),
                    _ => None,
                });
                names.collect()
            }
            _ => Vec::new(),
        }
    }
    match change {
        SchemaChange::CreateTable { table } => {
            table.columns.iter().flat_map(|column| of_default(&column.generated)).collect()
        }
        SchemaChange::CreateView { view, .. } => view.uses.iter().chain(&view.calls).map(String::as_str).collect(),
        SchemaChange::CreateRoutine { routine, .. } => {
            routine.row_types().chain(routine.depends_on.iter().map(String::as_str)).collect()
        }
        SchemaChange::Sequence(SequenceChange::OwnedBy { column: Some((table, _)), .. }) => vec![table.as_str()],
        SchemaChange::AlterTable { alteration, .. } => match alteration {
            Alteration::AddColumn { column } | Alteration::AddFilledColumn { column, .. } => {
                of_default(&column.generated)
            }
            Alteration::SetDefault { generated, .. } => of_default(generated),
            Alteration::AddForeignKey { parent, .. } => vec![parent.as_str()],
            Alteration::Trigger(TriggerChange::Create { trigger, .. }) => {
                trigger.functions().map(String::as_str).collect()
            }
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

fn check_dependencies(change: &SchemaChange) -> Result<()> {
    let (name, own) = (change.object_name(), temporary::schema_of(change.object_name()));
    // A foreign key and OWNED BY are recorded on both sides.
    let is_mutual = matches!(
        change,
        SchemaChange::AlterTable { alteration: Alteration::AddForeignKey { .. }, .. } | SchemaChange::Sequence(_)
    );
    let is_refused = |used: &&str| temporary::schema_of(used) != own && (is_mutual || is_temporary(used));
    let Some(used) = dependencies(change).into_iter().find(is_refused) else { return Ok(()) };
    let kind = |stored: &str| if is_temporary(stored) { "temporary" } else { "permanent" };
    let message = format!("the {} object \"{name}\" cannot refer to the {} object \"{used}\"", kind(name), kind(used));
    Err(definition_error(message).with_hint("make both temporary, or neither"))
}

impl State {
    /// Errors: `AccessDenied` without TEMPORARY on the database.
    pub(super) fn require_temporary_privilege(&self, by: &Identity) -> Result<()> {
        self.check_privileges(by, &[RequiredRights { on: PrivilegeTarget::Database, rights: Rights::TEMPORARY }])
    }

    pub(super) fn check_new_temporary_schema(&self, name: &str) -> Result<()> {
        let namespaces = &self.schema.namespaces;
        if !temporary::is_temporary_schema(name) {
            return Err(Error::new(Code::InvalidStatement, format!("\"{name}\" cannot name a temporary schema")));
        }
        if namespaces.contains(name) {
            return Err(exists_error(name));
        }
        if namespaces.temporary().count() >= CLUSTER_OBJECTS_MAX {
            return Err(limit_error(format!("at most {CLUSTER_OBJECTS_MAX} sessions can have temporary objects")));
        }
        Ok(())
    }

    /// Checks a change against the rules for temporary objects.
    ///
    /// Errors: `InvalidStatement`, `Unsupported`, `LimitExceeded`; `NoSuchTable` if the temporary schema is gone.
    pub(super) fn check_temporary_objects(&self, change: &SchemaChange) -> Result<()> {
        if self.format < FORMAT_14 {
            return Ok(());
        }
        check_dependencies(change)?;
        let Some(new) = change.introduced_name() else { return Ok(()) };
        let own = temporary::schema_of(change.object_name());
        if temporary::schema_of(new) != own {
            let error = Error::new(Code::Unsupported, "objects cannot be moved into or out of a temporary schema");
            return Err(error.with_hint("copy the rows with CREATE TABLE ... AS"));
        }
        let Some(schema) = own else { return Ok(()) };
        match change {
            _ if !self.schema.namespaces.contains(schema) => Err(missing_error(schema)),
            SchemaChange::Type(_) => Err(Error::new(Code::Unsupported, "a temporary enum or domain is not supported")
                .with_hint("create it in a permanent schema")),
            SchemaChange::CreateTable { table } if table.is_global() => {
                Err(Error::new(Code::Unsupported, "a temporary table cannot be DISTRIBUTED GLOBALLY")
                    .with_hint("leave the clause out"))
            }
            _ if new != change.object_name() => Ok(()),
            _ => self.check_temporary_capacity(schema),
        }
    }

    fn check_temporary_capacity(&self, schema: &str) -> Result<()> {
        let count = |prefix: &str| {
            self.schema.tables.with_prefix(prefix).count()
                + with_prefix(&self.schema.views, prefix).count()
                + with_prefix(&self.schema.routines, prefix).count()
                + with_prefix(&self.sequences.named, prefix).count()
        };
        if count(&format!("{schema}.")) >= SESSION_OBJECTS_MAX {
            return Err(limit_error(format!("a session has at most {SESSION_OBJECTS_MAX} temporary objects")));
        }
        if count(temporary::PREFIX) >= CLUSTER_OBJECTS_MAX {
            return Err(limit_error(format!("a cluster has at most {CLUSTER_OBJECTS_MAX} temporary objects")));
        }
        Ok(())
    }

    /// The objects of a temporary schema with their stored names.
    pub fn temporary_objects(&self, schema: &str) -> BTreeMap<TemporaryObject, String> {
        let prefix = format!("{schema}.");
        let views =
            with_prefix(&self.schema.views, &prefix).map(|(name, _)| (TemporaryObject::View(name.clone()), name));
        let tables =
            self.schema.tables.with_prefix(&prefix).map(|(name, it)| (TemporaryObject::Table(it.stable_id()), name));
        let routines =
            with_prefix(&self.schema.routines, &prefix).map(|(name, it)| (TemporaryObject::Routine(it.id), name));
        let sequences =
            with_prefix(&self.sequences.named, &prefix).map(|(name, id)| (TemporaryObject::Sequence(*id), name));
        views.chain(tables).chain(routines).chain(sequences).map(|(object, name)| (object, name.clone())).collect()
    }

    /// The stored names of the relations in a temporary schema that another role than this one owns, and whose names a
    /// permanent relation has too. Its schema does not matter, because the other role may have chosen the search path.
    pub fn temporary_namesakes_of_others(&self, schema: &str, role: RoleId) -> BTreeSet<String> {
        let prefix = format!("{schema}.");
        let tables = self.schema.tables.with_prefix(&prefix).map(|(name, table)| (name, Object::Table(table.id)));
        let views = with_prefix(&self.schema.views, &prefix).map(|(name, _)| (name, Object::View(name.clone())));
        let sequences = with_prefix(&self.sequences.named, &prefix).map(|(name, id)| (name, Object::Sequence(*id)));
        let all = tables.chain(views).chain(sequences);
        let of_others: BTreeMap<&str, &String> = all
            .filter(|(_, object)| self.access.owner(object) != role)
            .filter_map(|(stored, _)| Some((stored.strip_prefix(prefix.as_str())?, stored)))
            .collect();
        if of_others.is_empty() {
            return BTreeSet::new();
        }
        let relations = self.schema.tables.keys().chain(self.schema.views.keys()).chain(self.sequences.named.keys());
        let permanent = relations.filter(|name| !is_temporary(name));
        let namesakes = permanent.filter_map(|name| of_others.get(self.schema.namespaces.split_name(name).1).copied());
        namesakes.cloned().collect()
    }

    /// Returns the changes that drop the selected objects of a temporary schema. An object that a remaining one needs
    /// is skipped.
    pub fn drops_of_temporary_objects(
        &self,
        schema: &str,
        is_selected: impl Fn(&TemporaryObject) -> bool,
    ) -> Vec<SchemaChange> {
        let (mut after, mut changes, prefix) = (self.clone(), Vec::new(), format!("{schema}."));
        // An object that a later one uses, such as the function of an aggregate, waits for the next round.
        loop {
            let count = changes.len();
            for (object, name) in after.temporary_objects(schema).into_iter().filter(|(it, _)| is_selected(it)) {
                let drops = match object {
                    TemporaryObject::View(_) => vec![SchemaChange::DropView { view: name, cascade: true }],
                    TemporaryObject::Routine(_) => vec![SchemaChange::DropRoutine { name }],
                    TemporaryObject::Sequence(_) => vec![SchemaChange::DropSequence { name }],
                    TemporaryObject::Table(_) => with_prefix(&after.schema.routines, &prefix)
                        .filter(|(_, routine)| routine.row_types().any(|used| used == name))
                        .map(|(routine, _)| SchemaChange::DropRoutine { name: routine.clone() })
                        .chain([SchemaChange::DropTable { table: name.clone(), cascade: true }])
                        .collect(),
                };
                // An earlier drop may also have taken the object along.
                let applies = |drop: &SchemaChange| after.prepare_and_commit(ADMIN, drop, 0, self.version + 1).is_ok();
                changes.extend(drops.into_iter().filter(applies));
            }
            if changes.len() == count {
                return changes;
            }
        }
    }

    /// Returns the changes that drop a temporary schema with all its objects.
    pub fn drops_of_temporary_schema(&self, schema: &str) -> Vec<SchemaChange> {
        let mut changes = self.drops_of_temporary_objects(schema, |_| true);
        changes.push(SchemaChange::Namespace(NamespaceChange::Drop { name: schema.to_owned() }));
        changes
    }

    /// Returns the catalog as a backup has it. This may take long, so it must not be called on the tx thread.
    ///
    /// Errors: those of a drop, such as `InUse` while a temporary table is moving to another tier.
    pub fn without_temporary_schemas(&self) -> Result<State> {
        let mut after = self.clone();
        for (id, _) in self.schemas().filter(|(_, schema)| schema.namespaces.temporary().next().is_some()) {
            after.within(id, State::drop_temporary_schemas)?;
        }
        Ok(after)
    }

    /// Drops those of the current database, in a copy of the state.
    pub(crate) fn drop_temporary_schemas(&mut self) -> Result<()> {
        for schema in self.schema.namespaces.clone().temporary() {
            for change in self.drops_of_temporary_schema(schema) {
                self.prepare_and_commit(ADMIN, &change, 0, self.version)?;
            }
        }
        Ok(())
    }

    /// The temporary schemas of all databases.
    pub fn temporary_schemas(&self) -> impl Iterator<Item = (DatabaseId, &str)> {
        self.schemas().flat_map(|(id, schema)| schema.namespaces.temporary().map(move |name| (id, name)))
    }
}
