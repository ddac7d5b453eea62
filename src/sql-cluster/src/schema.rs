//! One version of the catalog, as a statement sees it.

use super::PathOverrides;
use futures::future::BoxFuture;
use light::statistics::TableStatistics;
use model::DatabaseId;
use model::domain::Domain;
use model::enums::Relabeling;
use model::namespace::{Namespaces, SearchPath};
use model::user_type::{StoredText, UserType};
use model::{
    AccessChange, ColumnType, Extension, InstanceName, PrivilegeTarget, ReplicasetName, RequiredRights, Result, Rights,
    Routine, SchemaChange, Sequence, ShuffleChoice, Table, TableId, TierName, Value, View,
};
use pgcatalog::Catalog;
use pgcatalog::relations::Relation;
use postgres::dialect::Dialect;
use postgres::session::ClientSession;
use postgres::types::Type;
use postgres::values::Style;
use postgres::variables::split_names;
use sharding::OwnedRange;
use sqlparser::ast::Query;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use zones::TimeZone;

/// The schema name under which internal queries see a table with its hidden columns.
pub const HIDDEN_COLUMNS_SCHEMA: &str = "pico$whole";

/// The standard SQL schema that describes tables.
pub const INFORMATION_SCHEMA: &str = "information_schema";

/// The value of a routine's `SET search_path`.
pub fn own_search_path(routine: &Routine) -> Option<&str> {
    routine.settings.iter().find(|(name, _)| name == "search_path").map(|(_, value)| value.as_str())
}

/// The names and types of a system table's columns.
#[derive(Clone, Copy, Debug)]
pub enum SystemColumns {
    /// The columns of one of picodata's own system tables.
    Own(&'static [(&'static str, ColumnType)]),
    /// The columns of a relation of PostgreSQL's catalog.
    Catalog(&'static Relation),
    /// The columns of a sequence that is read as a table.
    Sequence,
}

impl SystemColumns {
    /// The columns that `*` stands for.
    pub fn names(self) -> Vec<String> {
        match self {
            Self::Own(columns) => columns.iter().map(|(name, _)| (*name).to_owned()).collect(),
            Self::Catalog(relation) => relation.columns.iter().map(|(name, _)| (*name).to_owned()).collect(),
            Self::Sequence => Self::Own(pgcatalog::sequences::COLUMNS).names(),
        }
    }
}

/// The rows of a system table. A future, because they may have to be requested from other instances.
pub type SystemRows = BoxFuture<'static, Result<Vec<Vec<Value>>>>;

/// Infers PostgreSQL's types in one version of the schema, for the choice among overloaded routines.
pub trait TypeInference {
    /// Returns the types of the arguments of each call that `sql_front::expand::probe` has numbered in a query.
    /// `placeholders` are the types of `$1`, `$2` and so on. A type that cannot be inferred is `Type::UNSPECIFIED`.
    ///
    /// Errors: name errors.
    fn argument_types(&self, probe: Query, placeholders: &[Type]) -> Result<BTreeMap<usize, Vec<Type>>>;

    /// Returns the type that its context gives each of a query's `count` placeholders, if it gives one.
    ///
    /// Errors: name errors.
    fn placeholder_types(&self, query: Query, count: usize) -> Result<Vec<Option<Type>>>;
}

/// One version of the schema and of the placement of data. It does not change while a statement holds it.
pub trait Schema: Send + Sync + std::fmt::Debug {
    /// The catalog version; plans are cached under it.
    fn version(&self) -> u64;
    /// The version of the table, view and routine definitions.
    fn definitions_version(&self) -> u64;
    /// A table that is ready for reads and writes, by its exact name.
    fn table(&self, name: &str) -> Option<Arc<Table>>;
    /// Like `table`, by its id.
    fn table_by_id(&self, id: TableId) -> Option<Arc<Table>> {
        self.table_names().iter().filter_map(|name| self.table(name)).find(|table| table.id == id)
    }
    /// The id of the schema change that has last truncated a table.
    fn last_truncation(&self, _table: TableId) -> Option<u64> {
        None
    }
    /// A view by its exact name.
    fn view(&self, name: &str) -> Option<Arc<View>>;
    /// Whether a table, a view or a sequence has this exact name.
    fn has_relation(&self, name: &str) -> bool {
        self.table(name).is_some() || self.view(name).is_some() || self.sequence(name).is_some()
    }
    /// The SQL schemas in which users can create objects.
    fn namespaces(&self) -> &Namespaces {
        static ONLY_PUBLIC: LazyLock<Namespaces> = LazyLock::new(Namespaces::default);
        &ONLY_PUBLIC
    }
    /// Splits a stored name into its SQL schema and the name within it.
    fn split_name<'n>(&self, name: &'n str) -> (&'n str, &'n str) {
        self.namespaces().split_name(name)
    }
    fn path_overrides(&self) -> &PathOverrides {
        static NONE: PathOverrides = PathOverrides { owner: None, setting: None };
        &NONE
    }
    /// Resolves a value of `search_path` for a role, or else for the caller.
    fn search_path_of(&self, value: &str, role: Option<&str>) -> SearchPath {
        let user = role.map_or_else(|| self.user_name(), str::to_owned);
        SearchPath::new(&split_names(value).unwrap_or_default(), &user, |it| self.namespaces().contains(it))
    }
    /// The value of `search_path`. Other protocols than PostgreSQL's have one only within a routine that sets it.
    fn search_path_setting(&self) -> Option<String> {
        match self.client_session() {
            Some(client) => Some(client.variables().search_path().to_owned()),
            None => self.path_overrides().setting.as_deref().map(str::to_owned),
        }
    }
    /// The caller's search path.
    fn search_path(&self) -> SearchPath {
        let role = self.path_overrides().owner.as_deref();
        self.search_path_or_public(self.search_path_setting(), role)
    }
    /// Like `search_path_of`, for a caller that may have no `search_path`.
    fn search_path_or_public(&self, value: Option<String>, role: Option<&str>) -> SearchPath {
        match value {
            None if !self.has_catalog_namesakes() => SearchPath::public(),
            value => self.search_path_of(value.as_deref().unwrap_or(model::namespace::PUBLIC_SCHEMA), role),
        }
    }
    /// Whether a relation of `public` hides one of `pg_catalog` from some users only.
    fn has_catalog_namesakes(&self) -> bool {
        false
    }
    /// The search path with which the body of a routine begins, if the caller calls it.
    fn search_path_in(&self, routine: &Routine) -> SearchPath {
        let owner = routine.as_owner.then(|| self.owner_of_routine(&routine.name));
        // A routine that is being created has no owner yet.
        let owner = owner.filter(|_| self.routine(&routine.name).is_some());
        let role = owner.as_deref().or(self.path_overrides().owner.as_deref());
        let value = own_search_path(routine).map(str::to_owned).or_else(|| self.search_path_setting());
        self.search_path_or_public(value, role)
    }
    /// Whether every name of the caller means an object of `public`, so that a text can be parsed without the catalog.
    fn has_plain_names(&self) -> bool {
        self.namespaces().has_only_public()
            && self.path_overrides().setting.is_none()
            && self.client_session().is_none_or(|client| client.has_plain_path())
            // Without the catalog, this word is a keyword before the name of a table.
            && !self.has_relation("only")
            && !self.has_catalog_namesakes()
    }
    /// The database whose objects it has. Versions belong to the cluster, so the key of a cache needs this too.
    fn database(&self) -> DatabaseId {
        DatabaseId::MAIN
    }
    /// The database that the caller would connect to by this name.
    fn find_database(&self, name: &str) -> Option<DatabaseId> {
        (name == self.database_name() || name == model::database::MAIN_ALIAS).then_some(DatabaseId::MAIN)
    }
    /// Whether the cluster has another database than the main one.
    fn has_several_databases(&self) -> bool {
        false
    }
    /// The name of the database that the caller has connected to.
    fn database_name(&self) -> &str {
        ""
    }
    /// Checks the first part of `database.schema.name`. Users share parsed texts, so their names are no aliases here.
    ///
    /// Errors: `Unsupported` unless this is the caller's database.
    fn check_database(&self, name: &str) -> Result<()> {
        if name == self.database_name() || name == model::database::MAIN_ALIAS && self.database().is_main() {
            return Ok(());
        }
        let message = format!("a reference to another database, \"{name}\", is not supported");
        Err(model::Error::new(model::Code::Unsupported, message).with_hint("write only the schema and the name"))
    }
    /// Like `check_database`, for the string in `nextval` and its kin. There any name means a cluster's only database.
    fn check_database_of_sequence(&self, name: &str) -> Result<()> {
        if self.has_several_databases() { self.check_database(name) } else { Ok(()) }
    }
    /// The columns of a system table in `public`, `pg_catalog` or `information_schema`.
    fn system_columns(&self, schema: &str, name: &str) -> Option<SystemColumns>;
    /// The rows of a system table that are visible to the caller, unless `catalog` has them.
    fn system_rows(&self, schema: &str, name: &str) -> SystemRows;
    /// PostgreSQL's catalog as the caller sees it. May take long, so it must not be called on the tx thread.
    fn catalog(&self) -> Option<Catalog> {
        None
    }
    /// Whether all instances support batches of schema changes.
    fn supports_ddl_batches(&self) -> bool;
    /// Whether all instances can evaluate a `model::expression::SqlExpression`.
    fn supports_sql_expressions(&self) -> bool;
    /// Whether all instances know `jsonb` as a type of its own: see `sql_syntax::jsonb`.
    fn supports_jsonb(&self) -> bool;
    /// Whether all instances know bit strings, and tables whose definitions call users' functions.
    fn supports_format_13(&self) -> bool {
        true
    }
    /// Whether all instances know what format 14 adds: see `docs/architecture/catalog.md`.
    fn supports_format_14(&self) -> bool {
        true
    }
    /// Whether SQL has the functions and rules of format 17. It lacks them until all instances know them, and in a
    /// definition that was stored before.
    fn supports_format_17(&self) -> bool {
        false
    }
    /// Whether a relation can be renamed, or lose columns, while views read it.
    fn supports_format_20(&self) -> bool {
        false
    }
    /// Whether all instances know the functions that format 24 adds to fragments.
    fn supports_format_24(&self) -> bool {
        false
    }
    /// Whether all instances know `real_sum`, and the views that the binder has qualified.
    fn supports_format_25(&self) -> bool {
        false
    }
    /// Whether all instances can apply the rename of a type or a function that stored texts name.
    fn supports_format_26(&self) -> bool {
        false
    }
    /// Whether all instances know the planner's attributes of functions, and EXCLUDE in the frames of a view.
    fn supports_format_28(&self) -> bool {
        false
    }
    /// When the caller's queries shuffle rows between replicasets. Never, until all instances can.
    fn shuffle_choice(&self) -> ShuffleChoice {
        ShuffleChoice::Never
    }
    /// Whether this is the schema of an expression that the catalog may store, and that each instance plans again.
    fn is_for_stored_expression(&self) -> bool {
        false
    }
    /// Whether that expression has the old rules, whose results must never change: see `model::rules`.
    fn has_old_rules(&self) -> bool {
        false
    }
    /// Whether the SQL was written on the PostgreSQL port, where some expressions have other types.
    fn has_postgres_types(&self) -> bool {
        self.client_session().is_some()
    }
    /// Whether the binder plans the caller's statements. The front end then leaves their views and calls to it.
    fn uses_binder(&self) -> bool {
        false
    }
    /// Whether all instances can store a `ColumnType::Numeric`.
    fn supports_wide_numbers(&self) -> bool {
        true
    }
    /// Returns the schema as it would be if the caller made this change.
    ///
    /// Errors: those that would reject the change.
    fn with_change(&self, change: &SchemaChange) -> Result<Arc<dyn Schema>>;
    /// Errors: `AccessDenied` when the caller lacks one of the privileges in this schema.
    fn authorize(&self, needs: &[RequiredRights]) -> Result<()>;
    /// Errors: `AccessDenied` when the object exists and the user does not own it.
    fn require_ownership(&self, of: &PrivilegeTarget) -> Result<()>;
    /// Checks a privilege change as the user, without applying it.
    ///
    /// Errors: those that would reject the change.
    fn check_access_change(&self, change: &AccessChange) -> Result<()>;
    /// Whether any view exists.
    fn has_views(&self) -> bool;
    /// All views that users have created.
    fn views(&self) -> Vec<Arc<View>>;
    /// Whether an extension is installed.
    fn has_extension(&self, extension: Extension) -> bool;
    /// An enum or a domain by its exact name.
    fn user_type(&self, _name: &str) -> Option<UserType> {
        None
    }
    /// The names of all enums and domains.
    fn user_type_names(&self) -> Vec<String> {
        Vec::new()
    }
    fn domains(&self) -> Vec<Domain> {
        Vec::new()
    }
    fn has_domains(&self) -> bool {
        !self.domains().is_empty()
    }
    /// A sequence by its exact name.
    fn sequence(&self, name: &str) -> Option<Sequence>;
    /// The names of all sequences.
    fn sequence_names(&self) -> Vec<String>;
    /// The names of all operable tables, for hints.
    fn table_names(&self) -> Vec<String>;
    /// The number of buckets in the tier; None when there is no such tier.
    fn bucket_count(&self, tier: &TierName) -> Option<u32>;
    /// The owners of all buckets of the tier, in order of buckets, without gaps.
    fn placement(&self, tier: &TierName) -> Vec<OwnedRange>;
    /// The owners of all buckets that a table can have rows in.
    fn owners(&self, table: &Table) -> Vec<OwnedRange> {
        table.tiers().into_iter().flat_map(|tier| self.placement(tier)).collect()
    }
    /// The replicaset that this instance is part of.
    fn local_replicaset(&self) -> Option<ReplicasetName>;
    /// The name of this instance, for EXPLAIN.
    fn local_instance(&self) -> InstanceName;
    /// A procedure or function by its exact name.
    fn routine(&self, name: &str) -> Option<Arc<Routine>>;
    /// The procedures and functions that SQL calls by this name.
    fn routines_named(&self, sql_name: &str) -> Vec<Arc<Routine>> {
        self.routine(sql_name).into_iter().collect()
    }
    /// Whether all instances know routines that share a name.
    fn supports_overloads(&self) -> bool {
        false
    }
    /// None for a schema that cannot have overloaded routines.
    fn type_inference(&self) -> Option<Box<dyn TypeInference>> {
        None
    }

    /// The stored SQL texts that may have a label of an enum, each with the name of its object. None if the labels in
    /// use cannot be renamed, as before format 18.
    fn texts_with_label(&self, _enum: &str, _: &Relabeling) -> Option<Result<Vec<(String, StoredText)>>> {
        None
    }
    /// The stored expressions that may have a cast to a type, without the queries of views.
    fn expressions_naming_type(&self, _name: &str) -> BTreeSet<String> {
        BTreeSet::new()
    }
    /// Whether any procedure or function exists.
    fn has_routines(&self) -> bool;
    /// The names of all procedures and functions, for hints.
    fn routine_names(&self) -> Vec<String>;
    /// The name of the caller, for schemas that have one.
    fn user_name(&self) -> String {
        String::new()
    }
    /// The number of triggers within which the statement runs.
    fn trigger_depth(&self) -> usize {
        0
    }
    /// The name of the role that owns a routine.
    fn owner_of_routine(&self, name: &str) -> String;
    /// Whether a role is `admin`, or a direct or indirect member of it.
    fn is_superuser(&self, _role: &str) -> bool {
        false
    }
    /// The objects that a role owns.
    fn owned_by(&self, role: &str) -> Vec<PrivilegeTarget>;
    /// The minimum length of a password, in characters.
    fn password_length_min(&self) -> usize;
    /// The estimated number of rows in the table across the cluster.
    fn row_count(&self, table: TableId) -> Option<u64>;
    /// The statistics of a table's columns, if it has been sampled.
    fn statistics(&self, _table: &Table) -> Option<Arc<TableStatistics>> {
        None
    }
    /// Whether the caller may read these tables directly, and not only through a view or a function.
    fn may_read_all(&self, tables: &[Arc<Table>]) -> bool {
        let need = |table: &Arc<Table>| RequiredRights {
            on: PrivilegeTarget::Table(table.name.clone()),
            rights: Rights::SELECT,
        };
        self.authorize(&tables.iter().map(need).collect::<Vec<_>>()).is_ok()
    }
    /// The caller's session, if it is a PostgreSQL client.
    fn client_session(&self) -> Option<&Arc<ClientSession>> {
        None
    }
    /// The dialect of that session.
    fn dialect(&self) -> Option<Dialect> {
        self.client_session().map(|client| client.variables().current().dialect())
    }
    /// The caller's settings for the text of values.
    fn style(&self) -> Style {
        self.client_session().map(|client| client.variables().current().style()).unwrap_or_default()
    }
    /// The caller's time zone.
    fn time_zone(&self) -> TimeZone {
        self.dialect().unwrap_or_default().time_zone
    }

    /// Whether the cluster's format has table locks.
    fn supports_table_locks(&self) -> bool {
        true
    }

    /// Whether it has uncommitted changes of the caller's transaction, which other instances do not plan with.
    fn has_draft(&self) -> bool {
        false
    }

    /// Like `version`, but tells a draft from the committed catalog.
    fn cache_version(&self) -> u64 {
        if self.has_draft() { self.definitions_version() } else { self.version() }
    }

    /// Rewrites a PostgreSQL client's text of a date or a time, so that an assignment to the type can read it.
    ///
    /// Errors: `WrongType`, `ValueOutOfRange`.
    fn prepare_assignment(&self, value: &mut model::Value, ty: model::ColumnType) -> Result<()> {
        let dialect = postgres::datetime::is_date_or_time(ty).then(|| self.dialect()).flatten();
        dialect.map_or(Ok(()), |dialect| dialect.date_context(Some(self.now_us())).prepare_assignment(value, ty))
    }
    /// The value of `now()` in microseconds since 1970. For a PostgreSQL client it is constant in a transaction.
    fn now_us(&self) -> i64 {
        self.client_session().map_or_else(postgres::session::now_us, |client| client.variables().transaction_start_us())
    }
}
