//! The schema of an in-memory cluster, and a builder of table definitions for tests.

use crate::bridge::planning_engine;
use ::catalog::{Identity, Shared, State};
use model::access::ADMIN;
use model::domain::Domain;
use model::namespace::Namespaces;
use model::user_type::UserType;
use model::{
    AccessChange, Column, ColumnType, Distribution, Durability, Engine, Extension, Index, InstanceName,
    PrivilegeTarget, ReplicasetName, RequiredRights, Result, Routine, SchemaChange, Sequence, ShuffleChoice, Table,
    TableId, TableState, TierName, Value, View,
};
use sql_cluster::{OwnedRange, PathOverrides, Schema, SystemColumns, SystemRows, TypeInference};
use sql_front::definitions::Definitions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The tier that all sharded tables of a test are in unless they say otherwise.
pub const TIER: &str = "default";

/// One version of the schema, as one node sees it.
#[derive(Clone, Debug)]
pub struct MemorySchema {
    pub state: State,
    pub row_counts: BTreeMap<TableId, u64>,
    pub(super) statistics: super::statistics::StatisticsByTable,
    pub placement: Vec<OwnedRange>,
    pub bucket_count: u32,
    pub replicaset: ReplicasetName,
    pub shuffle: ShuffleChoice,
    pub trigger_depth: usize,
    pub path_overrides: PathOverrides,
}

impl Schema for MemorySchema {
    fn version(&self) -> u64 {
        self.state.version
    }

    fn definitions_version(&self) -> u64 {
        self.version()
    }

    fn path_overrides(&self) -> &PathOverrides {
        &self.path_overrides
    }

    fn trigger_depth(&self) -> usize {
        self.trigger_depth
    }

    fn shuffle_choice(&self) -> ShuffleChoice {
        self.shuffle
    }

    fn supports_ddl_batches(&self) -> bool {
        true
    }

    fn supports_jsonb(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_WITH_POSTGRES
    }

    fn supports_format_13(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_WITH_TRIGGERS
    }

    fn supports_format_14(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_14
    }

    fn supports_format_20(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_20
    }

    fn supports_format_24(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_24
    }

    fn supports_format_25(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_25
    }

    fn supports_format_26(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_26
    }

    fn supports_format_28(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_28
    }

    fn supports_format_17(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_17
    }

    fn supports_sql_expressions(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_WITH_SQL_EXPRESSIONS
    }

    fn table(&self, name: &str) -> Option<Arc<Table>> {
        self.state.schema.operable_table(name)
    }

    fn table_names(&self) -> Vec<String> {
        self.state.schema.tables.keys().cloned().collect()
    }

    fn view(&self, name: &str) -> Option<Arc<View>> {
        self.state.schema.views.get(name).map(Shared::arc)
    }

    fn views(&self) -> Vec<Arc<View>> {
        self.state.schema.views.values().map(Shared::arc).collect()
    }

    fn domains(&self) -> Vec<Domain> {
        self.state.schema.domains().cloned().collect()
    }

    fn user_type(&self, name: &str) -> Option<UserType> {
        self.state.schema.user_type(name).cloned()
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

    fn database_name(&self) -> &str {
        self.state.cluster.as_ref().map_or("", |cluster| &cluster.name)
    }

    fn has_extension(&self, extension: Extension) -> bool {
        self.state.schema.extensions.has(extension)
    }

    fn has_views(&self) -> bool {
        !self.state.schema.views.is_empty()
    }

    fn sequence(&self, name: &str) -> Option<Sequence> {
        self.state.sequences.by_name(name).cloned()
    }

    fn sequence_names(&self) -> Vec<String> {
        self.state.sequences.named.keys().cloned().collect()
    }

    fn routine(&self, name: &str) -> Option<Arc<Routine>> {
        self.state.schema.routines.get(name).map(Shared::arc)
    }

    fn routines_named(&self, sql_name: &str) -> Vec<Arc<Routine>> {
        self.state.schema.routines_named(sql_name).into_iter().map(Shared::arc).collect()
    }

    fn supports_overloads(&self) -> bool {
        self.state.format >= ::catalog::op::FORMAT_WITH_TRIGGERS
    }

    fn type_inference(&self) -> Option<Box<dyn TypeInference>> {
        Some(Box::new(Definitions::new(planning_engine(), Arc::new(self.clone()))))
    }

    fn has_routines(&self) -> bool {
        !self.state.schema.routines.is_empty()
    }

    fn routine_names(&self) -> Vec<String> {
        self.state.schema.routines.keys().cloned().collect()
    }

    fn system_columns(&self, schema: &str, name: &str) -> Option<SystemColumns> {
        let own = || self.state.system_table(schema, name).map(|table| SystemColumns::Own(table.columns));
        pgcatalog::relations::resolve(&self.state, false, schema, name).map(SystemColumns::Catalog).or_else(own)
    }

    fn catalog(&self) -> Option<pgcatalog::Catalog> {
        let (cache, sql) =
            (pgcatalog::Cache::new(), Box::new(Definitions::new(planning_engine(), Arc::new(self.clone()))));
        Some(pgcatalog::Catalog::new(&cache, &self.state, &Arc::default(), Identity::admin(), sql))
    }

    fn system_rows(&self, schema: &str, name: &str) -> SystemRows {
        let table = self.state.system_table(schema, name);
        let rows = table.map_or_else(Vec::new, |table| table.rows(&self.state, &Identity::admin()));
        Box::pin(async { Ok(rows) })
    }

    fn with_change(&self, change: &SchemaChange) -> Result<Arc<dyn Schema>> {
        Ok(Arc::new(Self { state: self.state.with_change_applied(ADMIN, change)?, ..self.clone() }))
    }

    fn authorize(&self, needs: &[RequiredRights]) -> Result<()> {
        self.state.check_privileges(&Identity::admin(), needs)
    }

    fn require_ownership(&self, of: &PrivilegeTarget) -> Result<()> {
        self.state.require_ownership(&Identity::admin(), of)
    }

    fn check_access_change(&self, change: &AccessChange) -> Result<()> {
        self.state.access_after(ADMIN, change).map(drop)
    }

    fn owner_of_routine(&self, name: &str) -> String {
        self.state.owner_of_routine(name).to_owned()
    }

    fn owned_by(&self, role: &str) -> Vec<PrivilegeTarget> {
        self.state.access.role(role).map_or_else(|_| Vec::new(), |role| self.state.owned_by(role.id))
    }

    fn password_length_min(&self) -> usize {
        self.state.settings.integer_as_usize(::catalog::Setting::PasswordLengthMin)
    }

    fn bucket_count(&self, tier: &TierName) -> Option<u32> {
        (tier.as_str() == TIER).then_some(self.bucket_count)
    }

    fn placement(&self, tier: &TierName) -> Vec<OwnedRange> {
        if tier.as_str() == TIER { self.placement.clone() } else { Vec::new() }
    }

    fn local_replicaset(&self) -> Option<ReplicasetName> {
        Some(self.replicaset.clone())
    }

    fn local_instance(&self) -> InstanceName {
        InstanceName(format!("{}_1", self.replicaset))
    }

    fn row_count(&self, table: TableId) -> Option<u64> {
        self.row_counts.get(&table).copied()
    }

    fn statistics(&self, table: &Table) -> Option<Arc<light::statistics::TableStatistics>> {
        let (version, _, statistics) = self.statistics.get(&table.id)?;
        (*version == table.version).then(|| Arc::clone(statistics))
    }
}

/// Builds a table definition: `TableBuilder::new("t").key("id", BigInt).column("name", Text).sharded(&["id"])`.
#[derive(Clone, Debug)]
pub struct TableBuilder {
    table: Table,
}

impl TableBuilder {
    pub fn new(name: &str) -> Self {
        let table = Table {
            id: 0,
            name: name.to_owned(),
            version: 1,
            engine: Engine::Memtx,
            distribution: Distribution::Global,
            columns: Vec::new(),
            primary_key: Vec::new(),
            indexes: Vec::new(),
            state: TableState::Operable,
            checks: Vec::new(),
            primary_key_name: None,
            rewrites: Default::default(),
            location: Default::default(),
            constraints: Default::default(),
            durability: Durability::Replicated,
            triggers: Vec::new(),
        };
        Self { table }
    }

    /// A column that is part of the primary key.
    pub fn key(mut self, name: &str, ty: ColumnType) -> Self {
        self.table.primary_key.push(self.table.columns.len());
        self.push(name, ty, false)
    }

    /// A nullable column.
    pub fn column(self, name: &str, ty: ColumnType) -> Self {
        self.push(name, ty, true)
    }

    fn push(mut self, name: &str, ty: ColumnType, nullable: bool) -> Self {
        self.table.columns.push(Column::new(name, ty, nullable));
        self
    }

    /// Shards the table by these columns. Without it, the table is global.
    pub fn sharded(mut self, columns: &[&str]) -> Self {
        self.table.distribution = Distribution::Sharded { key: self.positions(columns), tier: TierName::from(TIER) };
        self
    }

    pub fn index(mut self, name: &str, columns: &[&str], unique: bool) -> Self {
        let index = Index {
            id: self.table.indexes.len() as u32 + 1,
            name: name.to_owned(),
            columns: self.positions(columns),
            unique,
            is_standalone: false,
            definition: None,
        };
        self.table.indexes.push(index);
        self
    }

    fn positions(&self, columns: &[&str]) -> Vec<usize> {
        columns.iter().map(|name| self.table.column_position(name).expect("a column of the table")).collect()
    }

    pub fn build(self) -> Table {
        self.table.validate().expect("a valid table");
        self.table
    }
}

/// Shorthand constructors of values for test data.
impl TableBuilder {
    pub fn int(value: i64) -> Value {
        Value::Integer(value)
    }

    pub fn text(value: &str) -> Value {
        Value::Text(value.to_owned())
    }
}
