//! The catalog as one statement sees it, and the cache that keeps objects and rows until the schema changes.

use crate::objects::{Class, ClassKind, Objects};
use crate::relations::{self, Relation};
use crate::rows::{self, CacheScope};
use catalog::{Identity, State};
use model::namespace::SearchPath;
use model::{Code, Column, Error, PasswordVerifier, Result, Table, TableId, Value, View};
use postgres::oids;
use postgres::types::Type;
use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The large relations whose rows are the same in every search path.
const WITHOUT_SQL_TEXT: [&str; 5] = ["pg_attribute", "pg_class", "pg_depend", "pg_description", "pg_namespace"];

/// The estimated number of rows of each table in the whole cluster.
pub type RowEstimates = Arc<HashMap<TableId, u64>>;

/// Reads the SQL text that the catalog stores. The crate `sql` implements it.
pub trait SqlFrontEnd: Send + Sync {
    /// Prints a condition or a default of a table as PostgreSQL would. A pretty text has fewer parentheses.
    /// `qualifies_names` puts `public` before the functions of extensions.
    fn print_expression(&self, text: &str, table: &Table, is_pretty: bool, qualifies_names: bool) -> String;
    /// Like `print_expression`, for the condition of a trigger, which reads the table's rows `old` and `new`.
    fn print_trigger_condition(&self, text: &str, table: &Table, is_pretty: bool, qualifies_names: bool) -> String;
    /// Prints the default of a routine's parameter, or an expression of a domain. It stays as it is, except that it gets
    /// `schema.name` in place of the stored names.
    fn print_with_schemas(&self, text: &str, qualifies_names: bool) -> String;
    /// Prints a view's query as PostgreSQL would, without a semicolon. `qualifies_names` puts `public` before the names of
    /// tables, views and functions.
    fn print_view(&self, view: &View, is_pretty: bool, qualifies_names: bool) -> String;
    /// The types and type modifiers of a view's columns.
    ///
    /// Errors: those of planning its query.
    fn view_types(&self, view: &View) -> Result<Vec<(Type, i32)>>;
}

const CACHED_DATABASES_MAX: usize = 8;

/// Keeps the last `Version` of a few databases, with the newest first.
#[derive(Default)]
pub struct Cache(Mutex<Vec<Arc<Version>>>);

type Converted = Arc<dyn Any + Send + Sync>;

/// All that is computed once for a version of the definitions and privileges.
struct Version {
    state: State,
    estimates: RowEstimates,
    objects: Objects,
    /// The results of `Catalog::converted_rows`, by the relation's OID and `Catalog::qualifies_names`.
    converted: Mutex<HashMap<(u32, bool), Converted>>,
}

impl Version {
    /// Whether the cached objects are still valid. Row estimates change all the time, so only a change by a tenth
    /// counts, as for PostgreSQL's autovacuum.
    fn is_current(&self, state: &State, estimates: &RowEstimates) -> bool {
        let is_close = |(table, rows): (&TableId, &u64)| {
            let known = self.estimates.get(table).copied().unwrap_or(0);
            known.abs_diff(*rows) <= known / 10
        };
        std::ptr::eq(&*self.state.schema, &*state.schema)
            && std::ptr::eq(&*self.state.access, &*state.access)
            && self.state.cluster == state.cluster
            && estimates.iter().all(is_close)
    }
}

impl Cache {
    pub const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    fn version(&self, state: &State, estimates: &RowEstimates) -> Arc<Version> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(version) = last.iter().find(|version| version.is_current(state, estimates)) {
            return Arc::clone(version);
        }
        let (state, estimates, objects) = (state.clone(), Arc::clone(estimates), Objects::of(state));
        last.retain(|version| version.state.database() != state.database());
        last.truncate(CACHED_DATABASES_MAX - 1);
        last.insert(0, Arc::new(Version { state, estimates, objects, converted: Mutex::default() }));
        Arc::clone(&last[0])
    }
}

/// One version of the catalog, as one role sees it.
pub struct Catalog {
    pub(crate) state: State,
    pub(crate) by: Identity,
    pub(crate) sql: Box<dyn SqlFrontEnd>,
    /// Whether definitions name the objects of `public` with their schema.
    pub(crate) qualifies_names: bool,
    pub(crate) path: SearchPath,
    /// The catalog of the transaction's snapshot, if it has changed since.
    pub(crate) earlier: Option<Box<Catalog>>,
    /// Set if `pg_authid` shows verifiers.
    pub(crate) print_verifier: Option<VerifierPrinter>,
    version: Arc<Version>,
}

pub type VerifierPrinter = fn(&PasswordVerifier) -> Option<String>;

/// A column of a class.
pub(crate) struct Attribute<'a> {
    pub number: i16,
    pub name: &'a str,
    pub ty: Type,
    pub modifier: i32,
    pub is_nullable: bool,
    /// The definition, for a column of a user's table. It is hidden if it was dropped.
    pub column: Option<&'a Column>,
}

impl Attribute<'_> {
    pub fn is_dropped(&self) -> bool {
        self.column.is_some_and(|column| column.hidden)
    }
}

impl Catalog {
    /// Opens the catalog for one statement. This takes time in proportion to the size of the schema, so it must not be
    /// called on the tx thread.
    pub fn new(
        cache: &Cache,
        state: &State,
        estimates: &RowEstimates,
        by: Identity,
        sql: Box<dyn SqlFrontEnd>,
    ) -> Self {
        let (path, version) = (SearchPath::public(), cache.version(state, estimates));
        Self {
            state: state.clone(),
            by,
            sql,
            qualifies_names: false,
            path,
            earlier: None,
            print_verifier: None,
            version,
        }
    }

    /// Takes rows and definitions from an earlier version. Names, privileges and sizes are still looked up in this one.
    pub fn with_earlier(self, earlier: Option<Catalog>) -> Self {
        Self { earlier: earlier.map(Box::new), ..self }
    }

    /// Lets `pg_authid` show the verifiers of passwords, if the reader is a superuser.
    pub fn with_verifiers(self, print: Option<VerifierPrinter>) -> Self {
        Self { print_verifier: print.filter(|_| self.by.is_admin()), ..self }
    }

    /// Chooses the search path, in which names are looked up, and in which the printed ones must mean their objects.
    pub fn with_search_path(self, path: SearchPath) -> Self {
        let qualifies_names = path.existing().all(|schema| schema != relations::PUBLIC);
        Self { qualifies_names, path, ..self }
    }

    /// Builds the rows of a relation and converts them. The result is reused while the schema stays the same, unless
    /// it depends on the role or the search path.
    ///
    /// Errors: those of `convert`.
    pub fn converted_rows<T: Clone + Send + Sync + 'static>(
        &self,
        relation: &'static Relation,
        convert: impl FnOnce(Vec<Vec<Value>>) -> Result<T>,
    ) -> Result<T> {
        // The positions of sequences are not part of a snapshot.
        if let Some(earlier) = self.earlier.as_ref().filter(|_| relation.name != "pg_sequences") {
            return earlier.converted_rows(relation, convert);
        }
        let (fill, audience) = rows::row_source(relation);
        let is_shared = audience == CacheScope::Everybody || audience == CacheScope::Role && self.by.is_admin();
        // Rows with SQL text depend on the search path, and there are too many paths to keep those of each.
        let is_shared = is_shared && (self.path.is_only_public() || WITHOUT_SQL_TEXT.contains(&relation.name));
        let key = (relation.oid, self.qualifies_names);
        let cached = || self.version.converted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cached().get(&key).filter(|_| is_shared).and_then(|known| known.downcast_ref::<T>()) {
            return Ok(known.clone());
        }
        let mut rows = rows::Rows::of(relation);
        fill(self, &mut rows);
        let converted = convert(rows.finish())?;
        if is_shared {
            cached().insert(key, Arc::new(converted.clone()));
        }
        Ok(converted)
    }

    pub(crate) fn objects(&self) -> &Objects {
        &self.version.objects
    }

    pub(crate) fn classes(&self) -> impl Iterator<Item = &Class> {
        self.objects().classes.values()
    }

    pub(crate) fn class(&self, oid: u32) -> Option<&Class> {
        self.objects().classes.get(&oid)
    }

    /// The users' tables.
    pub(crate) fn tables(&self) -> impl Iterator<Item = (&Class, &Table)> {
        self.classes().filter_map(|class| match &class.kind {
            ClassKind::Table(table) => Some((class, &**table)),
            _ => None,
        })
    }

    pub(crate) fn database(&self) -> &str {
        self.state.database_name(self.state.database())
    }

    pub(crate) fn estimated_rows(&self, table: &Table) -> u64 {
        self.version.estimates.get(&table.id).copied().unwrap_or(0)
    }

    /// The comment on a table, or on the column at a stored position.
    pub(crate) fn comment(&self, table: &Table, position: Option<usize>) -> Option<&str> {
        Some(self.state.schema.comments.get(&table.id)?.get(&position.map_or(0, |at| at + 1))?)
    }

    /// Errors: `NoSuchColumn`.
    pub(crate) fn attribute_number(&self, class: &Class, name: &str) -> Result<i16> {
        let found = self.attributes(class).into_iter().find(|it| it.name == name && !it.is_dropped());
        let message = || format!("column \"{name}\" of relation \"{}\" does not exist", class.name);
        found.map(|attribute| attribute.number).ok_or_else(|| Error::new(Code::NoSuchColumn, message()))
    }

    pub(crate) fn attributes<'a>(&self, class: &'a Class) -> Vec<Attribute<'a>> {
        let plain = |name: &'a str, (ty, modifier), is_nullable| Attribute {
            number: 0,
            name,
            ty,
            modifier,
            is_nullable,
            column: None,
        };
        let stored = |column: &'a Column| plain(&column.name, Type::of_declared(column), column.nullable);
        let mut attributes: Vec<Attribute<'a>> = match &class.kind {
            ClassKind::Table(table) => {
                let columns = oids::numbered_columns(table).map(|at| &table.columns[at]);
                columns.map(|column| Attribute { column: Some(column), ..stored(column) }).collect()
            }
            ClassKind::Index(key) => key.attributes().map(|(name, ty)| plain(name, ty, true)).collect(),
            ClassKind::View(view, types) => {
                // A view that cannot be planned any more must not make the whole catalog unreadable.
                // Planning may call catalog functions, so it must not run inside the initialisation of the cell.
                let planned = types.get().is_none().then(|| self.sql.view_types(view).unwrap_or_default());
                let types = types.get_or_init(|| planned.unwrap_or_default());
                let types = types.iter().copied().chain(std::iter::repeat((Type::UNKNOWN, -1)));
                view.columns.iter().zip(types).map(|((_, name), ty)| plain(name, ty, true)).collect()
            }
            ClassKind::Sequence(..) => [("last_value", Type::INT8), ("log_cnt", Type::INT8), ("is_called", Type::BOOL)]
                .map(|(name, ty)| plain(name, (ty, -1), false))
                .into(),
            ClassKind::System(relation) => {
                let is_table = relation.kind == relations::RelationKind::Table;
                let is_nullable = |ty: Type| !is_table || ty.length() < 0 || ty == Type::TIMESTAMPTZ;
                relation.columns.iter().map(|(name, ty)| plain(name, (*ty, -1), is_nullable(*ty))).collect()
            }
        };
        attributes.iter_mut().zip(1..).for_each(|(attribute, number)| attribute.number = number);
        attributes
    }
}
