//! Plans a scalar expression outside any query, as `SELECT expression FROM input` over a table of its inputs.

use crate::lowering::standalone;
use crate::session::{Purpose, Session};
use light::planner::unsupported;
use model::expression::SqlExpression;
use model::rules::SqlRules;
use model::user_type::{HasTypes, UserType};
use model::{
    AccessChange, Column, ColumnType, Distribution, Error, InstanceName, PrivilegeTarget, ReplicasetName,
    RequiredRights, Result, Routine, SchemaChange, Sequence, Table, TableId, TableState, TierName, View,
};
use postgres::dialect::Dialect;
use sql_cluster::rules::Rules;
use sql_cluster::{OwnedRange, Schema, SystemColumns, SystemRows};
use sql_functions::functions::rounded_product::ProductScale;
use sql_functions::limits::depth;
use sql_functions::types::stored_type;
use sql_syntax::balance::balance;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::parameter::{ParameterType, Parameters};
use sqlparser::parser::Parser;
use std::sync::{Arc, LazyLock};

/// The slot of the statement's time. The inputs follow it.
pub const STATEMENT_TIME_SLOT: light::Slot = 0;
const TABLE_NAME: &str = "input";

pub struct LoweredExpression {
    pub expr: light::Expr,
    /// The same with the other scales of its products, for values that are out of range.
    pub fallbacks: Vec<light::Expr>,
    /// The type of the result; None for an untyped NULL.
    pub ty: Option<ColumnType>,
    /// An estimate of its memory.
    pub bytes: usize,
}

/// Plans an expression for the light executor's evaluator. Needs a deep stack.
///
/// Errors: type errors; `Unsupported`.
pub fn plan_expression(text: &str, inputs: &[ColumnType], rules: Rules) -> Result<LoweredExpression> {
    static SESSION: LazyLock<Session> = LazyLock::new(Session::new);
    let parser = Parser::new(&PicodataDialect).try_with_sql(&format!("SELECT {text} AS v FROM {TABLE_NAME} AS i"));
    let mut query =
        parser.and_then(|mut parser| parser.parse_query()).map_err(|_| unsupported("it cannot be stored as text"))?;
    balance(&mut *query);
    let schema: Arc<dyn Schema> = Arc::new(InputSchema::new(inputs, rules));
    let parameters = Parameters { skipped: 0, types: vec![(ParameterType::StatementTime, false)] };
    depth::check_depth(&*query)?;
    let lower = |products: &ProductScale| -> Result<LoweredExpression> {
        let plan =
            SESSION.coerce_types(SESSION.logical_plan(&schema, &query, Purpose::Cache(&parameters), products)?.0)?;
        let (expr, bytes) = standalone::lower_expression(&plan, &parameters)?;
        Ok(LoweredExpression { expr, fallbacks: Vec::new(), ty: stored_type(plan.schema().field(0)), bytes })
    };
    let mut products = ProductScale::first(&*schema);
    let mut lowered = products.first_plan(lower)?;
    while products.advance() {
        if let Ok(fallback) = lower(&products) {
            lowered.bytes += fallback.bytes;
            lowered.fallbacks.push(fallback.expr);
        }
    }
    Ok(lowered)
}

/// A schema that has nothing but the table of inputs, and grants nothing.
#[derive(Debug)]
struct InputSchema(Arc<Table>, Rules);

impl InputSchema {
    fn new(inputs: &[ColumnType], rules: Rules) -> Self {
        // A table needs a column, even for an expression without inputs.
        let types = inputs
            .iter()
            .map(|ty| ty.with_numeric_as_decimal())
            .chain(inputs.is_empty().then_some(ColumnType::Boolean));
        Self(
            Arc::new(Table {
                id: 0,
                name: TABLE_NAME.to_owned(),
                version: 0,
                engine: model::Engine::Memtx,
                distribution: Distribution::Global,
                columns: types
                    .enumerate()
                    .map(|(at, ty)| Column::new(SqlExpression::input_name(at), ty, true))
                    .collect(),
                primary_key: Vec::new(),
                primary_key_name: None,
                indexes: Vec::new(),
                state: TableState::Operable,
                checks: Vec::new(),
                durability: Default::default(),
                rewrites: Default::default(),
                location: Default::default(),
                constraints: Default::default(),
                triggers: Vec::new(),
            }),
            rules,
        )
    }
}

fn no_catalog<T>() -> Result<T> {
    Err(Error::internal("a scalar expression has no access to the catalog"))
}

impl Schema for InputSchema {
    fn table(&self, name: &str) -> Option<Arc<Table>> {
        (name == TABLE_NAME).then(|| Arc::clone(&self.0))
    }
    fn dialect(&self) -> Option<Dialect> {
        (self.has_postgres_types() || !self.1.dialect.time_zone.is_utc()).then_some(self.1.dialect)
    }
    fn has_postgres_types(&self) -> bool {
        self.1.recorded.is_some_and(|rules| rules.is_postgres)
    }
    fn has_old_rules(&self) -> bool {
        self.1.recorded.is_none()
    }
    fn supports_format_17(&self) -> bool {
        self.1.recorded.is_some_and(SqlRules::has_format_17)
    }
    fn version(&self) -> u64 {
        0
    }
    fn definitions_version(&self) -> u64 {
        0
    }
    fn view(&self, _: &str) -> Option<Arc<View>> {
        None
    }
    fn system_columns(&self, _: &str, _: &str) -> Option<SystemColumns> {
        None
    }
    fn system_rows(&self, _: &str, _: &str) -> SystemRows {
        Box::pin(async { no_catalog() })
    }
    fn supports_ddl_batches(&self) -> bool {
        false
    }
    fn supports_jsonb(&self) -> bool {
        self.1.recorded.is_some_and(SqlRules::has_jsonb)
            || self.0.columns.iter().any(|column| column.ty.needs_format_11())
    }
    fn supports_sql_expressions(&self) -> bool {
        false
    }
    fn is_for_stored_expression(&self) -> bool {
        true
    }
    fn with_change(&self, _: &SchemaChange) -> Result<Arc<dyn Schema>> {
        no_catalog()
    }
    fn authorize(&self, _: &[RequiredRights]) -> Result<()> {
        no_catalog()
    }
    fn require_ownership(&self, _: &PrivilegeTarget) -> Result<()> {
        no_catalog()
    }
    fn check_access_change(&self, _: &AccessChange) -> Result<()> {
        no_catalog()
    }
    fn has_views(&self) -> bool {
        false
    }
    fn views(&self) -> Vec<Arc<View>> {
        Vec::new()
    }
    fn user_type(&self, name: &str) -> Option<UserType> {
        self.0.enums().into_iter().find(|ty| ty.name == name).map(|ty| UserType::Enum((*ty).clone()))
    }

    fn has_extension(&self, _: model::Extension) -> bool {
        false
    }
    fn sequence(&self, _: &str) -> Option<Sequence> {
        None
    }
    fn sequence_names(&self) -> Vec<String> {
        Vec::new()
    }
    fn table_names(&self) -> Vec<String> {
        Vec::new()
    }
    fn bucket_count(&self, _: &TierName) -> Option<u32> {
        None
    }
    fn placement(&self, _: &TierName) -> Vec<OwnedRange> {
        Vec::new()
    }
    fn local_replicaset(&self) -> Option<ReplicasetName> {
        None
    }
    fn local_instance(&self) -> InstanceName {
        InstanceName::from("")
    }
    fn routine(&self, _: &str) -> Option<Arc<Routine>> {
        None
    }
    fn has_routines(&self) -> bool {
        false
    }
    fn routine_names(&self) -> Vec<String> {
        Vec::new()
    }
    fn owner_of_routine(&self, _: &str) -> String {
        String::new()
    }
    fn owned_by(&self, _: &str) -> Vec<PrivilegeTarget> {
        Vec::new()
    }
    fn password_length_min(&self) -> usize {
        usize::MAX
    }
    fn row_count(&self, _: TableId) -> Option<u64> {
        None
    }
}
