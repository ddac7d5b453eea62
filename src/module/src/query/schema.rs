//! Presents the catalog to the crate `sql`: each statement gets one immutable version, which any thread can read.

use super::{queries_table, schedules_table, table_statistics};
use crate::host::{Deadline, Session};
use crate::router::coordinator::SnapshotCatalog;
use crate::{bridge, node};
use catalog::access::Identity;
use catalog::op::{
    FORMAT_WITH_DDL_BATCHES, FORMAT_WITH_POSTGRES, FORMAT_WITH_SHUFFLES, FORMAT_WITH_SQL_EXPRESSIONS,
    FORMAT_WITH_TRIGGERS,
};
use catalog::{Setting, Shared, State, system};
use light::statistics::TableStatistics;
use model::access::{MONITOR, OPERATOR};
use model::domain::Domain;
use model::enums::Relabeling;
use model::namespace::{Namespaces, SearchPath};
use model::table::{TASK_TABLE_NAME, TASK_VIEW_NAME};
use model::user_type::{StoredText, UserType};
use model::{
    AccessChange, Code, DatabaseId, Error, Extension, InstanceName, PrivilegeTarget, ReplicasetName, RequiredRights,
    Result, RoleId, Routine, SchemaChange, Sequence, ShuffleChoice, Table, TableId, TableState, TierName,
    TransactionId, View,
};
use pgcatalog::relations::{self, Relation};
use pgcatalog::{Cache, Catalog, VerifierPrinter, sequences};
use postgres::session::ClientSession;
use postgres::variables::{TypedVariables, split_names};
use sql::cluster::{BucketRange, OwnedRange, PathOverrides, Schema, SystemColumns, SystemRows, TypeInference};
use sql::front::definitions::Definitions;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, RwLock};

/// Set by tests that measure what the binder would change for IPROTO and Lua.
static BINDS_FOR_ALL_CALLERS: LazyLock<bool> = LazyLock::new(|| std::env::var_os("PICODATA_BINDER_FOR_ALL").is_some());

/// A version of the catalog, seen from this instance.
#[derive(Clone, Debug)]
pub struct CatalogSchema {
    pub state: Arc<State>,
    pub me: InstanceName,
    rows: Arc<HashMap<TableId, u64>>,
    /// The calling user; None for `admin`.
    by: Option<Identity>,
    /// The caller's session, if it uses the PostgreSQL protocol.
    client: Option<Arc<ClientSession>>,
    trigger_depth: usize,
    path_overrides: PathOverrides,
    /// See `Schema::has_catalog_namesakes`. Each statement asks, so it is computed once.
    pub has_catalog_namesakes: bool,
    /// The earlier version that reads of `pg_catalog` show, if any.
    snapshot: Option<Arc<SnapshotCatalog>>,
    /// The same version as others see it, for those that have asked.
    views: Arc<Mutex<BTreeMap<Viewer, Arc<CatalogSchema>>>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Viewer {
    Database(DatabaseId),
    Draft(TransactionId),
}

impl CatalogSchema {
    /// The empty schema, used before this instance has joined a cluster.
    pub fn empty() -> Self {
        Self {
            state: Arc::default(),
            me: "".into(),
            has_catalog_namesakes: false,
            rows: Arc::default(),
            by: None,
            client: None,
            trigger_depth: 0,
            path_overrides: PathOverrides::default(),
            snapshot: None,
            views: Arc::default(),
        }
    }

    fn has_tasks(&self) -> bool {
        self.state.schema.operable_table(TASK_TABLE_NAME).is_some()
            && !self.state.schema.tables.contains_key(TASK_VIEW_NAME)
    }

    fn caller(&self) -> Identity {
        self.by.clone().unwrap_or_else(Identity::admin)
    }

    /// Returns the same schema as visible to a role, which is None for `admin`, and to a PostgreSQL client.
    pub fn visible_to(&self, by: Option<&Identity>, client: Option<&Arc<ClientSession>>) -> Self {
        Self { by: by.cloned(), client: client.cloned(), ..self.clone() }
    }

    pub fn with_trigger_depth(self, trigger_depth: usize) -> Self {
        Self { trigger_depth, ..self }
    }

    pub fn with_path_overrides(self, path_overrides: PathOverrides) -> Self {
        Self { path_overrides, ..self }
    }

    pub fn with_state(&self, state: State) -> Self {
        let has_catalog_namesakes = relations::namesakes(&state).next().is_some();
        Self { state: Arc::new(state), has_catalog_namesakes, ..self.clone() }
    }

    pub fn with_snapshot(&self, snapshot: Arc<SnapshotCatalog>) -> Self {
        Self { snapshot: Some(snapshot), ..self.clone() }
    }

    fn open_catalog(&self, cache: &Cache) -> Catalog {
        // All callers share the descriptions of views, so these must not depend on the role or the protocol.
        let (path, shared) = (self.search_path(), Self { snapshot: None, ..self.visible_to(None, None) });
        let definitions = Definitions::new(super::planning_engine(), Arc::new(shared)).with_search_path(path.clone());
        let catalog = Catalog::new(cache, &self.state, &self.rows, self.caller(), Box::new(definitions));
        catalog.with_search_path(path).with_verifiers(self.verifier_printer())
    }

    /// The form of verifiers that a superuser's session has asked for. A SECURITY DEFINER routine is not enough.
    fn verifier_printer(&self) -> Option<VerifierPrinter> {
        let client = self.client.as_ref().filter(|client| self.is_superuser(&client.identity.user))?;
        let form = client.variables().show("pg_dumpall.passwords").ok()?;
        match form.as_str() {
            "all" => Some(|verifier| Some(wire::verifier::format_verifier(verifier))),
            "scram" => Some(|verifier| verifier.scram_sha_256.clone()),
            _ => None,
        }
    }

    fn view_of(&self, viewer: Viewer, state: impl FnOnce() -> State) -> Arc<Self> {
        let mut views = self.views.lock().unwrap_or_else(PoisonError::into_inner);
        let view =
            views.entry(viewer).or_insert_with(|| Arc::new(Self { views: Arc::default(), ..self.with_state(state()) }));
        if !Arc::ptr_eq(&view.rows, &self.rows) {
            Arc::make_mut(view).rows = Arc::clone(&self.rows);
        }
        Arc::clone(view)
    }

    fn with_temporary_schema(&self, mut path: SearchPath) -> SearchPath {
        if let Some(client) = self.client.as_ref().filter(|client| client.temporary.is_in_use()) {
            path.add_temporary(client.temporary.name());
        }
        path
    }

    /// The relations of `public` that must not hide those of `pg_catalog` from a role.
    fn namesakes_of_others(&self, by: &Identity, path: &SearchPath) -> BTreeSet<String> {
        let is_distrusted = |owner| !by.has_role(owner) && !path.has_catalog_after(relations::PUBLIC);
        relations::namesakes(&self.state)
            .filter(|(_, owner)| is_distrusted(*owner))
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn catalog_relation(&self, schema: &str, name: &str) -> Option<&'static Relation> {
        relations::resolve(&self.state, self.client.is_some(), schema, name)
    }
}

static CURRENT: RwLock<Option<Arc<CatalogSchema>>> = RwLock::new(None);
static ROWS: RwLock<Option<Arc<HashMap<TableId, u64>>>> = RwLock::new(None);

/// Publishes a new catalog version. Called on the tx thread.
pub fn publish(state: &Arc<State>, me: &InstanceName) {
    let rows = ROWS.read().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_default();
    let schema = CatalogSchema {
        state: Arc::clone(state),
        me: me.clone(),
        has_catalog_namesakes: relations::namesakes(state).next().is_some(),
        rows,
        by: None,
        client: None,
        trigger_depth: 0,
        path_overrides: PathOverrides::default(),
        snapshot: None,
        views: Arc::default(),
    };
    *CURRENT.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(schema));
}

/// Publishes new row count estimates. Called on the tx thread.
pub fn publish_row_estimates(rows: HashMap<TableId, u64>) {
    let rows = Arc::new(rows);
    *ROWS.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&rows));
    let mut current = CURRENT.write().unwrap_or_else(PoisonError::into_inner);
    if let Some(schema) = current.as_ref() {
        *current = Some(Arc::new(CatalogSchema { rows, ..CatalogSchema::clone(schema) }));
    }
}

/// Returns the parameters that ALTER ROLE and ALTER DATABASE have set for a user; None if there are none at all.
pub fn stored_variables(state: &State, user: RoleId) -> Option<TypedVariables> {
    let settings = || state.access.session_defaults_of(user).map(|(_, (name, value))| (name.as_str(), value.as_str()));
    (!state.access.session_defaults.is_empty()).then(|| TypedVariables::of_stored(settings()))
}

/// The newest version of the main database; None before this instance is a member.
pub fn current() -> Option<Arc<CatalogSchema>> {
    CURRENT.read().unwrap_or_else(PoisonError::into_inner).clone()
}

pub fn not_ready_error() -> Error {
    Error::new(Code::NotReady, "this instance is not part of a cluster yet")
}

/// Like `current`, for any database.
pub fn of_database(database: DatabaseId) -> Option<Arc<CatalogSchema>> {
    of_transaction(database, || None)
}

/// Like `of_database`, with the uncommitted schema changes of a transaction.
pub fn of_transaction(database: DatabaseId, id: impl FnOnce() -> Option<TransactionId>) -> Option<Arc<CatalogSchema>> {
    let schema = current()?;
    let all = &schema.state.transactions;
    let draft = all.drafts().next().and_then(|_| id()).filter(|id| all.draft_of(*id).is_some());
    Some(match draft {
        Some(id) => schema.view_of(Viewer::Draft(id), || schema.state.view(id)),
        None if database.is_main() => schema,
        None => schema.view_of(Viewer::Database(database), || schema.state.in_database(database)),
    })
}

/// Like `current`, as a PostgreSQL client sees it.
pub fn of_client(client: &ClientSession) -> Option<Arc<CatalogSchema>> {
    of_transaction(client.identity.database_id, || *client.draft())
}

/// Like `current`, as a session sees it.
pub fn of_session(session: &Session) -> Option<Arc<CatalogSchema>> {
    of_transaction(session.database(), || *session.client_session()?.draft())
}

impl Schema for CatalogSchema {
    fn has_draft(&self) -> bool {
        catalog::transactions::is_draft_version(self.state.schema.version)
    }

    fn supports_format_20(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_20
    }

    fn supports_format_24(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_24
    }

    fn supports_format_25(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_25
    }

    fn supports_format_26(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_26
    }

    fn supports_format_28(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_28
    }

    fn supports_table_locks(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_WITH_DRAFTS
    }

    fn version(&self) -> u64 {
        self.state.version
    }

    fn definitions_version(&self) -> u64 {
        self.state.schema.version
    }

    fn table(&self, name: &str) -> Option<Arc<Table>> {
        self.state.schema.operable_table(name)
    }

    fn table_by_id(&self, id: TableId) -> Option<Arc<Table>> {
        self.table(&self.state.schema.table_by_id(id)?.name)
    }

    fn last_truncation(&self, table: TableId) -> Option<u64> {
        self.state.schema.truncated.get(&table).copied()
    }

    fn table_names(&self) -> Vec<String> {
        let tables = self.state.schema.public_tables();
        tables.filter(|table| table.state == TableState::Operable).map(|table| table.name.clone()).collect()
    }

    fn view(&self, name: &str) -> Option<Arc<View>> {
        let tasks = || {
            let reader = self.by.as_ref().filter(|by| !by.is_admin() && !by.has_role(OPERATOR)).map(|by| by.role);
            (name == TASK_VIEW_NAME && self.has_tasks()).then(|| Arc::new(tasks::table::view(reader)))
        };
        self.state.schema.views.get(name).map(Shared::arc).or_else(tasks)
    }

    fn views(&self) -> Vec<Arc<View>> {
        self.state.schema.views.values().map(Shared::arc).collect()
    }

    fn has_domains(&self) -> bool {
        self.state.schema.domains().next().is_some()
    }

    fn domains(&self) -> Vec<Domain> {
        self.state.schema.domains().cloned().collect()
    }

    fn user_type(&self, name: &str) -> Option<UserType> {
        self.state.schema.user_type(name).cloned()
    }

    fn texts_with_label(&self, name: &str, label: &Relabeling) -> Option<Result<Vec<(String, StoredText)>>> {
        self.supports_table_locks().then(|| self.state.schema.texts_with_label(name, label))
    }

    fn expressions_naming_type(&self, name: &str) -> BTreeSet<String> {
        self.state.schema.expressions_naming_type(name)
    }

    fn user_type_names(&self) -> Vec<String> {
        self.state.schema.types.keys().cloned().collect()
    }

    fn namespaces(&self) -> &Namespaces {
        &self.state.schema.namespaces
    }

    fn path_overrides(&self) -> &PathOverrides {
        &self.path_overrides
    }

    fn search_path_of(&self, value: &str, role: Option<&str>) -> SearchPath {
        let (names, access) = (split_names(value).unwrap_or_default(), &self.state.access);
        if let Some((role, identity)) = role.and_then(|role| Some((role, access.identity(access.find_role(role)?.id)?)))
        {
            let mut path = self.with_temporary_schema(self.state.search_path(&names, &identity, role));
            // The caller of a SECURITY DEFINER routine must not be able to replace the routine's tables with its own.
            let of_others = path.temporary().map(|own| self.state.temporary_namesakes_of_others(own, identity.role));
            let mut distrusted = self.namesakes_of_others(&identity, &path);
            distrusted.extend(of_others.unwrap_or_default());
            path.distrust(distrusted);
            return path;
        }
        // An administrator has no identity here, but its session knows its name.
        let user = match (&self.by, &self.client) {
            (None, Some(client)) => client.identity.user.clone(),
            _ => self.user_name(),
        };
        let by = self.caller();
        let mut path = self.with_temporary_schema(self.state.search_path(&names, &by, &user));
        path.distrust(self.namesakes_of_others(&by, &path));
        path
    }

    fn has_catalog_namesakes(&self) -> bool {
        self.has_catalog_namesakes
    }

    fn database(&self) -> DatabaseId {
        self.state.database()
    }

    fn find_database(&self, name: &str) -> Option<DatabaseId> {
        self.state.database_for_user(name, &self.user_name()).ok()
    }

    fn has_several_databases(&self) -> bool {
        self.state.database_ids().len() > 1
    }

    fn database_name(&self) -> &str {
        self.state.database_name(self.database())
    }

    fn has_extension(&self, extension: Extension) -> bool {
        self.state.schema.extensions.has(extension)
    }

    fn has_views(&self) -> bool {
        !self.state.schema.views.is_empty() || self.has_tasks()
    }

    fn sequence(&self, name: &str) -> Option<Sequence> {
        self.state.sequences.by_name(name).cloned()
    }

    fn sequence_names(&self) -> Vec<String> {
        self.state.sequences.named.keys().cloned().collect()
    }

    fn system_columns(&self, schema: &str, name: &str) -> Option<SystemColumns> {
        let own = || self.state.system_table(schema, name).map(|table| SystemColumns::Own(table.columns));
        let sequence = || sequences::is_relation(&self.state, schema, name).then_some(SystemColumns::Sequence);
        self.catalog_relation(schema, name).map(SystemColumns::Catalog).or_else(own).or_else(sequence)
    }

    fn catalog(&self) -> Option<Catalog> {
        static CACHE: Cache = Cache::new();
        let earlier = self.snapshot.as_ref().and_then(|snapshot| {
            let state = snapshot.state_for(&self.state)?;
            Some(self.with_state(state).open_catalog(&snapshot.cache))
        });
        Some(self.open_catalog(&CACHE).with_earlier(earlier))
    }

    fn system_rows(&self, schema: &str, name: &str) -> SystemRows {
        let (by, table) = (self.caller(), self.state.system_table(schema, name));
        let relation = self.catalog_relation(schema, name);
        match relation.map(|relation| relation.name) {
            Some("pg_cursors" | "pg_prepared_statements") => {
                let rows =
                    relation.zip(self.client.as_ref()).map(|(it, client)| pgcatalog::object_rows(it, &client.objects));
                return Box::pin(async { Ok(rows.unwrap_or_default()) });
            }
            Some("pg_stat_activity") => return Box::pin(super::activity::views::activity_rows(by)),
            Some("pg_stat_ssl") => return Box::pin(super::activity::views::encryption_rows(by)),
            Some("pg_locks") => return Box::pin(super::activity::views::lock_rows(Arc::clone(&self.state))),
            Some("pg_settings" | "pg_show_all_settings") => {
                let rows = self.client.as_ref().map(|client| pgcatalog::setting_rows(&client.variables()));
                return Box::pin(async { Ok(rows.unwrap_or_default()) });
            }
            _ => {}
        }
        if matches!(self.system_columns(schema, name), Some(SystemColumns::Sequence)) {
            let (name, client, database) = (name.to_owned(), self.client.clone(), self.database());
            return Box::pin(bridge::on_tx_fiber(move || {
                crate::access::temporary::check_use(client.as_deref(), &name, model::Rights::NONE)?;
                // Catch up first: another instance may have used values of a lease that is not applied here yet.
                let node = node::get()?;
                node.catch_up(Deadline::NEVER)?;
                sequences::rows(
                    &of_transaction(database, || *client.as_ref()?.draft()).ok_or_else(not_ready_error)?.state,
                    &by,
                    &name,
                )
            }));
        }
        if name == system::QUERIES.name {
            let of = (!by.is_admin() && !by.has_role(MONITOR)).then_some(by.role);
            return Box::pin(bridge::on_tx_fiber(move || queries_table::rows(of)));
        }
        let (of, is_admin) = ((!by.is_admin() && !by.has_role(MONITOR)).then_some(by.role), by.is_admin());
        if name == system::TRANSACTIONS.name {
            return Box::pin(bridge::on_tx_fiber(move || super::transaction_tables::transaction_rows(of)));
        }
        if table.is_some() && name == system::STATEMENTS.name {
            return Box::pin(super::statistics::rows(Arc::clone(&self.state), of));
        }
        if name == system::SCHEMA_CHANGE.name {
            return Box::pin(bridge::on_tx_fiber(crate::schema::progress::rows));
        }
        if name == system::LOCKS.name {
            return Box::pin(bridge::on_tx_fiber(move || super::transaction_tables::lock_rows(of, is_admin)));
        }
        if table.is_some() && name == system::SCHEDULES {
            let state = Arc::clone(&self.state);
            return Box::pin(bridge::on_tx_fiber(move || schedules_table::rows(&state)));
        }
        let rows = table.map_or_else(Vec::new, |table| table.rows(&self.state, &by));
        Box::pin(async { Ok(rows) })
    }

    fn supports_ddl_batches(&self) -> bool {
        self.state.format >= FORMAT_WITH_DDL_BATCHES
    }

    fn supports_jsonb(&self) -> bool {
        self.state.format >= FORMAT_WITH_POSTGRES
    }

    fn supports_format_13(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_WITH_TRIGGERS
    }

    fn shuffle_choice(&self) -> ShuffleChoice {
        match &self.client {
            _ if self.state.format < FORMAT_WITH_SHUFFLES => ShuffleChoice::Never,
            Some(client) => client.variables().current().shuffle,
            None => stored_variables(&self.state, self.caller().role).map(|it| it.shuffle).unwrap_or_default(),
        }
    }

    fn supports_format_14(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_14
    }

    fn supports_format_17(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_17
    }

    fn supports_sql_expressions(&self) -> bool {
        self.state.format >= FORMAT_WITH_SQL_EXPRESSIONS
    }

    fn with_change(&self, change: &SchemaChange) -> Result<Arc<dyn Schema>> {
        let by = self.caller();
        Ok(Arc::new(self.with_state(self.state.with_change_applied(by.role, change)?)))
    }

    fn authorize(&self, needs: &[RequiredRights]) -> Result<()> {
        self.state.check_privileges(&self.caller(), needs)
    }

    fn require_ownership(&self, of: &PrivilegeTarget) -> Result<()> {
        self.state.require_ownership(&self.caller(), of)
    }

    fn check_access_change(&self, change: &AccessChange) -> Result<()> {
        self.state.access_after(self.caller().role, change).map(drop)
    }

    fn bucket_count(&self, tier: &TierName) -> Option<u32> {
        self.state.topology.tiers.get(tier).map(|tier| tier.bucket_count)
    }

    fn placement(&self, tier: &TierName) -> Vec<OwnedRange> {
        let Some(map) = self.state.placement.map(tier) else { return Vec::new() };
        let owned = |range: &sharding::OwnedRange| OwnedRange {
            buckets: BucketRange { first: range.buckets.first, last: range.buckets.last },
            replicaset: range.replicaset.clone(),
            epoch: range.epoch,
        };
        map.ranges().iter().map(owned).collect()
    }

    fn owners(&self, table: &Table) -> Vec<OwnedRange> {
        // Tasks are stored with their keys, in any tier.
        let tiers = if table.is_internal() { self.state.placement.maps.keys().collect() } else { table.tiers() };
        tiers.into_iter().flat_map(|tier| self.placement(tier)).collect()
    }

    fn local_replicaset(&self) -> Option<ReplicasetName> {
        self.state.topology.instances.get(&self.me).map(|instance| instance.replicaset.clone())
    }

    fn local_instance(&self) -> InstanceName {
        self.me.clone()
    }

    fn routine(&self, name: &str) -> Option<Arc<Routine>> {
        self.state.schema.routines.get(name).map(Shared::arc)
    }

    fn routines_named(&self, sql_name: &str) -> Vec<Arc<Routine>> {
        self.state.schema.routines_named(sql_name).into_iter().map(Shared::arc).collect()
    }

    fn supports_overloads(&self) -> bool {
        self.state.format >= FORMAT_WITH_TRIGGERS
    }

    fn type_inference(&self) -> Option<Box<dyn TypeInference>> {
        Some(Box::new(Definitions::new(super::planning_engine(), Arc::new(self.clone()))))
    }

    fn has_routines(&self) -> bool {
        !self.state.schema.routines.is_empty()
    }

    fn routine_names(&self) -> Vec<String> {
        self.state.schema.routines.keys().cloned().collect()
    }

    fn user_name(&self) -> String {
        self.state.access.name_of(self.caller().role).to_owned()
    }

    fn trigger_depth(&self) -> usize {
        self.trigger_depth
    }

    fn owner_of_routine(&self, name: &str) -> String {
        self.state.owner_of_routine(name).to_owned()
    }

    fn is_superuser(&self, role: &str) -> bool {
        let access = &self.state.access;
        access.find_role(role).and_then(|role| access.identity(role.id)).is_some_and(|it| it.is_admin())
    }

    fn owned_by(&self, role: &str) -> Vec<PrivilegeTarget> {
        self.state.access.role(role).map_or_else(|_| Vec::new(), |role| self.state.owned_by(role.id))
    }

    fn password_length_min(&self) -> usize {
        self.state.settings.integer_as_usize(Setting::PasswordLengthMin)
    }

    fn client_session(&self) -> Option<&Arc<ClientSession>> {
        self.client.as_ref()
    }

    fn uses_binder(&self) -> bool {
        (self.client.is_some() || *BINDS_FOR_ALL_CALLERS) && self.state.format >= catalog::op::FORMAT_WITH_BINDER
    }

    fn supports_wide_numbers(&self) -> bool {
        self.state.format >= catalog::op::FORMAT_WITH_WIDE_NUMBERS
    }

    fn row_count(&self, table: TableId) -> Option<u64> {
        self.rows.get(&table).copied()
    }

    fn statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        table_statistics::get(table)
    }
}
