//! The objects of one version of the schema as PostgreSQL would have them, with their OIDs.
//!
//! Left out are picodata's own tables, hidden keys and their sequences, and the indexes that foreign keys create for
//! themselves: PostgreSQL has none of these, and tools that compare schemas would try to drop them.

use crate::relations::{self, Relation, RelationKind};
use catalog::State;
use catalog::access::Object;
use model::index::IndexDefinition;
use model::namespace::{Namespaces, stored_name};
use model::sequence::column_sequence_name;
use model::trigger::Trigger;
use model::types::TypeSpelling;
use model::{Column, ForeignKey, Generated, Index, Routine, Sequence, Table, TableId, TableState, View};
use postgres::oids;
use postgres::types::Type;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A row of `pg_class`.
pub struct Class {
    pub oid: u32,
    pub name: String,
    pub namespace: u32,
    schema: String,
    /// The object whose owner and privileges apply; None for a system relation.
    pub guarded_by: Option<Object>,
    pub kind: ClassKind,
}

pub enum ClassKind {
    Table(Arc<Table>),
    Index(Key),
    /// A view, with the types of its columns, which are known only once its query has been planned.
    View(Arc<View>, OnceLock<Vec<(Type, i32)>>),
    /// A sequence, with the table and the position of the column that owns it, if any.
    Sequence(Sequence, Option<(Arc<Table>, usize)>),
    System(&'static Relation),
}

/// An index, or a primary key.
#[derive(Clone)]
pub struct Key {
    pub table: Arc<Table>,
    /// The declared columns, or the stored key of an index with expressions. Empty for an index that is not built.
    pub columns: Vec<usize>,
    pub definition: IndexDefinition,
    pub is_unique: bool,
    pub is_primary: bool,
    pub is_valid: bool,
}

pub struct Constraint {
    pub name: String,
    pub table: Arc<Table>,
    /// The OID of the index of a key, or of the key that a foreign key references; 0 for a CHECK.
    pub index: u32,
    pub kind: ConstraintKind,
}

pub enum ConstraintKind {
    Key(Key),
    /// A CHECK constraint, with its position in `Table::checks`.
    Check(usize),
    /// A foreign key, with the table that it references.
    Foreign(ForeignKey, Arc<Table>),
}

/// A row of `pg_attrdef`.
pub struct ColumnDefault {
    pub table: Arc<Table>,
    pub position: usize,
}

/// A row of `pg_trigger`.
pub struct TableTrigger {
    pub table: Arc<Table>,
    pub trigger: Trigger,
}

/// The objects of one version of the schema, by their OIDs.
#[derive(Default)]
pub struct Objects {
    pub classes: BTreeMap<u32, Class>,
    pub constraints: BTreeMap<u32, Constraint>,
    pub defaults: BTreeMap<u32, ColumnDefault>,
    pub triggers: BTreeMap<u32, TableTrigger>,
    pub routines: BTreeMap<u32, Arc<Routine>>,
    /// The names of enums and domains.
    pub user_types: BTreeMap<u32, String>,
    /// The OIDs of classes by namespace and name. Indexes of different tables may have one name: the first is found.
    names: HashMap<(u32, String), u32>,
    namespaces: Namespaces,
}

impl Class {
    /// The letter in `relkind`.
    pub fn code(&self) -> char {
        match &self.kind {
            ClassKind::Table(_) => 'r',
            ClassKind::Index(_) => 'i',
            ClassKind::Sequence(..) => 'S',
            ClassKind::System(relation) if relation.kind == RelationKind::Table => 'r',
            ClassKind::View(..) | ClassKind::System(_) => 'v',
        }
    }

    pub fn is_temporary(&self) -> bool {
        model::temporary::is_temporary_schema(&self.schema)
    }

    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// The name with its schema, as the replicated catalog stores those of tables, views and sequences.
    pub fn stored_name(&self) -> String {
        stored_name(&self.schema, &self.name)
    }

    /// The OIDs of its row type and of that type's array, if it has them.
    pub fn row_types(&self) -> Option<(u32, u32)> {
        matches!(self.kind, ClassKind::Table(_) | ClassKind::View(..)).then(|| oids::of_row_types(self.oid))
    }
}

impl Constraint {
    /// The stored positions of the constrained columns.
    pub fn columns(&self) -> Vec<usize> {
        match &self.kind {
            ConstraintKind::Key(key) => key.columns.clone(),
            ConstraintKind::Foreign(key, _) => key.columns.clone(),
            ConstraintKind::Check(at) => {
                let read: Vec<usize> = self.table.checks[*at].program.columns().collect();
                read.iter().enumerate().filter(|(at, column)| !read[..*at].contains(column)).map(|(_, c)| *c).collect()
            }
        }
    }
}

impl Objects {
    pub fn of(state: &State) -> Self {
        let user_types = state.schema.types.keys().map(|name| (Type::of_user_type(name).0, name.clone())).collect();
        let mut objects = Self { user_types, namespaces: state.schema.namespaces.clone(), ..Self::default() };
        for relation in relations::all().iter().filter(|relation| relation.kind != RelationKind::Function) {
            let (oid, name) = (relation.oid, relation.name.to_owned());
            let namespace = relations::schema_oid(relation.schema).unwrap_or(oids::PG_CATALOG);
            let (schema, kind) = (relation.schema.to_owned(), ClassKind::System(relation));
            objects.insert(Class { oid, name, namespace, schema, guarded_by: None, kind });
        }
        let tables = state.schema.tables.values().filter(|t| t.state == TableState::Operable && !t.is_internal());
        let tables: BTreeMap<TableId, Arc<Table>> = tables.map(|table| (table.id, table.arc())).collect();
        for table in tables.values() {
            objects.add(oids::of_table(table), &table.name, Object::Table(table.id), ClassKind::Table(table.clone()));
        }
        for view in state.schema.views.values() {
            let oid = find_unused_oid(&objects.classes, oids::of_view, 0, &view.name);
            objects.add(oid, &view.name, Object::View(view.name.clone()), ClassKind::View(view.arc(), OnceLock::new()));
        }
        let by_stable_id: HashMap<TableId, &Arc<Table>> = tables.values().map(|it| (it.stable_id(), it)).collect();
        for (name, id) in &state.sequences.named {
            if let Some(sequence) = state.sequences.by_name(name) {
                let owner = state.sequences.owners.get(id);
                let owner = owner.and_then(|it| Some((Arc::clone(*by_stable_id.get(&it.table)?), it.position)));
                let kind = ClassKind::Sequence(sequence.clone(), owner);
                objects.add(oids::of_sequence(*id), name, Object::Sequence(*id), kind);
            }
        }
        for table in tables.values() {
            objects.add_keys(table);
            objects.add_constraints(table, &tables);
            objects.add_defaults(table);
            objects.add_triggers(table);
        }
        objects
            .routines
            .extend(state.schema.routines.values().map(|routine| (oids::of_routine(routine.id), routine.arc())));
        objects
    }

    pub fn class_named(&self, namespace: u32, name: &str) -> Option<&Class> {
        self.classes.get(self.names.get(&(namespace, name.to_owned()))?)
    }

    fn insert(&mut self, class: Class) {
        self.names.entry((class.namespace, class.name.clone())).or_insert(class.oid);
        self.classes.insert(class.oid, class);
    }

    fn add(&mut self, oid: u32, stored: &str, object: Object, kind: ClassKind) {
        let (schema, name) = self.namespaces.split_name(stored);
        self.add_in_schema(oid, schema, name, object, kind);
    }

    fn add_in_schema(&mut self, oid: u32, schema: &str, name: &str, object: Object, kind: ClassKind) {
        let namespace = schema_oid_in(&self.namespaces, schema).unwrap_or(oids::PUBLIC);
        let (schema, name) = (schema.to_owned(), name.to_owned());
        self.insert(Class { oid, name, namespace, schema, guarded_by: Some(object), kind });
    }

    fn add_constraint(&mut self, table: &Arc<Table>, name: &str, index: u32, kind: ConstraintKind) {
        // A key's name changes when its table or index is renamed, so its OID is derived from that of the index.
        let oid = match kind {
            ConstraintKind::Key(_) => find_unused_oid(&self.constraints, oids::of_hashed_object, index, ""),
            _ => find_unused_oid(&self.constraints, oids::of_hashed_object, oids::of_table(table), name),
        };
        self.constraints.insert(oid, Constraint { name: name.to_owned(), table: table.clone(), index, kind });
    }

    fn add_keys(&mut self, table: &Arc<Table>) {
        let key = |columns: &[usize], definition| Key {
            table: table.clone(),
            columns: columns.to_vec(),
            definition,
            is_unique: true,
            is_primary: true,
            is_valid: true,
        };
        let (schema, _) = self.namespaces.split_name(&table.name);
        let mut add = |id: u32, name: &str, key: Key, is_constraint: bool| {
            let oid = oids::of_index(table, id);
            if is_constraint {
                self.add_constraint(table, name, oid, ConstraintKind::Key(key.clone()));
            }
            self.add_in_schema(oid, schema, name, Object::Table(table.id), ClassKind::Index(key));
        };
        if let Some(name) = table.key_name() {
            add(0, &name, key(&table.primary_key, IndexDefinition::on_columns(&table.primary_key)), true);
        }
        for index in table.indexes.iter().filter(|index| !serves_foreign_key(table, index)) {
            let global = table.global_unique(index);
            let (is_unique, is_valid) = (index.unique || global.is_some(), global.is_none_or(|global| global.is_valid));
            let is_constraint = is_unique && !index.is_standalone;
            let columns = index.declared_columns().unwrap_or_else(|| index.columns.clone());
            add(
                index.id,
                &index.name,
                Key { is_unique, is_primary: false, is_valid, ..key(&columns, index.to_definition()) },
                is_constraint,
            );
        }
    }

    fn add_constraints(&mut self, table: &Arc<Table>, tables: &BTreeMap<TableId, Arc<Table>>) {
        for (at, check) in table.checks.iter().enumerate() {
            self.add_constraint(table, &check.name, 0, ConstraintKind::Check(at));
        }
        for key in &table.constraints.foreign_keys {
            let Some(parent) = tables.get(&key.parent) else { continue };
            let referenced = parent.unique_key_name(&key.parent_columns);
            let index = parent.indexes.iter().find(|index| Some(&index.name) == referenced.as_ref());
            let index = oids::of_index(parent, index.map_or(0, |index| index.id));
            self.add_constraint(table, &key.name, index, ConstraintKind::Foreign(key.clone(), parent.clone()));
        }
    }

    fn add_triggers(&mut self, table: &Arc<Table>) {
        for trigger in &table.triggers {
            // The prefix keeps the OID apart from that of a constraint with the same name.
            let name = format!("trigger {}", trigger.name);
            let oid = find_unused_oid(&self.triggers, oids::of_hashed_object, oids::of_table(table), &name);
            self.triggers.insert(oid, TableTrigger { table: table.clone(), trigger: trigger.clone() });
        }
    }

    /// Adds the defaults of a table's columns, and those of their sequences that have no stored name yet.
    fn add_defaults(&mut self, table: &Arc<Table>) {
        for (index, position) in oids::numbered_columns(table).enumerate() {
            let column = &table.columns[position];
            if let Some(Generated::Identity { sequence, .. }) = column.generated.as_ref().filter(|_| !column.hidden)
                && !self.classes.contains_key(&oids::of_sequence(sequence.id))
            {
                let owned = Sequence { ty: Some(column.ty), ..sequence.clone() };
                let name = column_sequence_name(&table.name, &column.name, 0);
                let kind = ClassKind::Sequence(owned, Some((table.clone(), position)));
                self.add(oids::of_sequence(sequence.id), &name, Object::Table(table.id), kind);
            }
            if has_default(column) {
                let oid =
                    find_unused_oid(&self.defaults, oids::of_hashed_object, oids::of_table(table), &index.to_string());
                self.defaults.insert(oid, ColumnDefault { table: table.clone(), position });
            }
        }
    }
}

pub(crate) fn schema_oid_in(namespaces: &Namespaces, name: &str) -> Option<u32> {
    let of_new_cluster = || relations::schema_oid(name).filter(|oid| *oid != oids::PUBLIC || namespaces.contains(name));
    namespaces.named.get(name).map(|id| oids::of_schema(*id)).or_else(of_new_cluster)
}

/// Returns the OID for the hash of a name, or the next one that is not taken.
pub(crate) fn find_unused_oid<T>(taken: &BTreeMap<u32, T>, oid_of: fn(u64) -> u32, parent: u32, name: &str) -> u32 {
    let mut hash = xxh3_64_with_seed(name.as_bytes(), parent.into());
    while taken.contains_key(&oid_of(hash)) {
        hash = hash.wrapping_add(1);
    }
    oid_of(hash)
}

/// Whether a foreign key created the index, and drops it again.
fn serves_foreign_key(table: &Table, index: &Index) -> bool {
    let is_of = |key: &ForeignKey| index.name.strip_suffix("_idx") == Some(&key.name) && index.columns == key.columns;
    table.constraints.foreign_keys.iter().any(is_of) && !table.has_constraint(&index.name)
}

/// Whether a sequence is that of an identity column, and not just owned by it.
pub fn is_identity_sequence(sequence: &Sequence, column: &Column) -> bool {
    let own = column.generated.as_ref().and_then(Generated::sequence);
    is_identity_always(column).is_some() && own.is_some_and(|own| own.id == sequence.id)
}

/// Returns whether an identity column is generated always; None for any other column, SERIAL included.
pub fn is_identity_always(column: &Column) -> Option<bool> {
    match column.generated {
        Some(Generated::Identity { always, .. }) if column.spelling != Some(TypeSpelling::Serial) => Some(always),
        _ => None,
    }
}

pub fn has_default(column: &Column) -> bool {
    !column.hidden
        && (column.expression.is_some()
            || column.has_own_default()
                && (column.default.is_some() || column.generated.is_some() && is_identity_always(column).is_none()))
}

/// Whether PostgreSQL would have triggers on the table. psql looks for foreign keys only then.
pub fn has_triggers(table: &Table) -> bool {
    !table.triggers.is_empty()
        || !table.constraints.foreign_keys.is_empty()
        || !table.constraints.referenced_by.is_empty()
}

pub fn has_indexes(table: &Table) -> bool {
    !table.has_hidden_key() || table.indexes.iter().any(|index| !serves_foreign_key(table, index))
}

pub fn column_numbers(table: &Table, positions: &[usize]) -> Vec<i16> {
    positions.iter().map(|at| oids::column_number(table, *at)).collect()
}
