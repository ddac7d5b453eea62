//! Presents the catalog to DataFusion's planner: tables with their columns, row counts and indexes, and functions.

use crate::plan::semantics::materialize::SharedSubplan;
use crate::plan::semantics::numeric_columns::with_decimals;
use crate::run::ranges::{can_narrow_scan, choose_access_path};
use crate::run::scan::{ScanExec, ScanStatistics};
use crate::run::series::{self, Series};
use crate::run::system::SystemTableStream;
use async_trait::async_trait;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, SchemaRef};
use datafusion::catalog::streaming::StreamingTable;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::TableReference;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::config::ConfigOptions;
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::error::Result as DfResult;
use datafusion::execution::SessionState;
use datafusion::logical_expr::planner::{ContextProvider, ExprPlanner, TypePlanner};
use datafusion::logical_expr::{
    AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, LogicalTableSource, ScalarUDF, TableProviderFilterPushDown,
    TableSource, TableType, WindowUDF,
};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::PartitionStream;
use generics::{Plan, Tree};
use model::error::closest_name;
use model::{Code, Error, Table, Value};
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, Schema};
use sql_functions::errors::{missing_parameter_error, to_datafusion_error};
use sql_functions::functions::arrays::array_of;
use sql_functions::functions::catalog::QueryCatalog;
use sql_functions::limits::ROW_LIMIT_MAX;
use sql_functions::types::{TYPE_MARK, arrow_type, scalar_of, table_schema};
use sql_syntax::PUBLIC_SCHEMA;
use sql_syntax::types::{check_no_time_rounding, column_type, dimensions_and_element};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// DataFusion's `TableProvider` for a table of the cluster.
#[derive(Debug)]
pub struct ClusterTable {
    pub table: Arc<Table>,
    /// Positions of the table's columns that the statement may name.
    pub columns: Vec<usize>,
    /// The Arrow schema of the columns in `columns`.
    arrow: SchemaRef,
    schema: Arc<dyn Schema>,
    /// The counter that numbers the scans of a statement.
    scans: Arc<AtomicU32>,
    /// Whether joins are planned without the table's statistics.
    ignores_statistics: AtomicBool,
}

#[async_trait]
impl TableProvider for ClusterTable {
    fn schema(&self) -> SchemaRef {
        self.arrow.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    /// Predicates select the index range and the buckets, but the filter above still checks each row.
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> DfResult<Vec<TableProviderFilterPushDown>> {
        let support = |filter: &&Expr| match can_narrow_scan(&self.table, filter) {
            true => TableProviderFilterPushDown::Inexact,
            false => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(support).collect())
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let projection = match projection {
            Some(wanted) => wanted.iter().map(|at| self.columns[*at]).collect(),
            None => self.columns.clone(),
        };
        let (access, range_share) = choose_access_path(&self.table, &*self.schema, filters);
        let id = self.scans.fetch_add(1, Ordering::Relaxed);
        let fetch = limit.filter(|rows| filters.is_empty() && *rows <= ROW_LIMIT_MAX);
        let mut scan = ScanExec::try_new(self.table.clone(), id, projection, access, fetch)?;
        scan.table_rows = self.schema.row_count(self.table.id);
        let statistics =
            self.schema.statistics(&self.table).filter(|_| !self.ignores_statistics.load(Ordering::Relaxed));
        scan.statistics =
            statistics.map(|table| Arc::new(ScanStatistics { table, range_share, shares: Default::default() }));
        Ok(Arc::new(scan))
    }
}

/// Maps the SQL types in CAST to the Arrow types that columns have.
#[derive(Debug)]
struct CastTypePlanner;

impl TypePlanner for CastTypePlanner {
    fn plan_type_field(&self, ty: &sqlparser::ast::DataType) -> DfResult<Option<FieldRef>> {
        use model::ColumnType as T;
        use sqlparser::ast::DataType as Sql;
        if matches!(ty, Sql::Interval { .. }) {
            return Ok(None);
        }
        if let (depth @ 1.., element) = dimensions_and_element(ty) {
            check_no_time_rounding(element, "in an array").map_err(to_datafusion_error)?;
            let element = arrow_type(column_type(element).map_err(to_datafusion_error)?);
            return Ok(Some(Arc::new(Field::new("", array_of(element, depth), true))));
        }
        let ty = column_type(ty).map_err(to_datafusion_error)?;
        let field = Field::new("", arrow_type(ty), true);
        // Add type metadata only for types that Arrow does not distinguish, because all rows of VALUES must have the
        // same metadata.
        let is_plain = !matches!(ty, T::Char { .. } | T::Varchar { .. } | T::Uuid | T::Json | T::Jsonb);
        let mark = || [(TYPE_MARK.to_owned(), ty.to_string())].into();
        Ok(Some(Arc::new(if is_plain { field } else { field.with_metadata(mark()) })))
    }
}

/// Resolves names for DataFusion's planner, against one version of the schema and the session's functions.
#[derive(Clone)]
pub struct CatalogContext<'a> {
    /// The WITH queries that run before the statement. Their scans are only placeholders.
    pub shared: &'a [SharedSubplan],
    pub state: &'a SessionState,
    pub schema: Arc<dyn Schema>,
    pub catalog: &'a Arc<QueryCatalog>,
    pub planners: &'a [Arc<dyn ExprPlanner>],
    pub scans: Arc<AtomicU32>,
    /// The interpreted functions that the statement calls.
    pub interpreted: &'a [Arc<ScalarUDF>],
    /// The statement's parameters, in their order.
    pub params: &'a [Value],
    /// Gives a plan our semantics. Expressions that are evaluated during planning need them before the rest does.
    pub apply_rules: &'a dyn Fn(LogicalPlan) -> DfResult<LogicalPlan>,
    /// Whether the planner takes a NUMERIC whose values have their own scales as it is stored.
    pub has_own_scales: bool,
}

impl CatalogContext<'_> {
    /// Substitutes parameters in an expression that is evaluated during planning, before the rest of the plan gets
    /// them.
    fn with_params(&self, expr: Expr) -> DfResult<Expr> {
        let replaced = expr.transform_up(&mut |part| {
            let Expr::Placeholder(placeholder) = &part else { return Ok(Transformed::no(part)) };
            let at = placeholder.id.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
            match at.and_then(|at| self.params.get(at.checked_sub(1)?)) {
                Some(value) => {
                    Ok(Transformed::yes(Expr::Literal(scalar_of(value).map_err(to_datafusion_error)?, None)))
                }
                None => Err(to_datafusion_error(missing_parameter_error())),
            }
        })?;
        Ok(replaced.data)
    }

    fn no_such_table(&self, name: &str) -> Error {
        let error = Error::new(Code::NoSuchTable, format!("table \"{name}\" does not exist"));
        let names = self.schema.table_names();
        match closest_name(name, names.iter().map(String::as_str)) {
            Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
            None => error,
        }
    }
}

/// Creates a table whose rows are generated as they are read.
fn streaming_table(rows: impl PartitionStream + 'static) -> DfResult<Arc<dyn TableSource>> {
    let schema = Arc::clone(rows.schema());
    Ok(provider_as_source(Arc::new(StreamingTable::try_new(schema, vec![Arc::new(rows)])?)))
}

impl ContextProvider for CatalogContext<'_> {
    fn get_table_source(&self, name: TableReference) -> DfResult<Arc<dyn TableSource>> {
        if let Some(shared) = self.shared.iter().find(|shared| shared.name == name) {
            return Ok(Arc::new(LogicalTableSource::new(shared.row_schema())));
        }
        let is_whole = name.schema() == Some(HIDDEN_COLUMNS_SCHEMA);
        let in_schema = name.schema().unwrap_or(PUBLIC_SCHEMA);
        if let Some(columns) = self.schema.system_columns(in_schema, name.table()) {
            return streaming_table(SystemTableStream::new(self.catalog, columns, in_schema, name.table()));
        }
        let qualified = name.schema().is_some_and(|schema| schema != "public" && !is_whole);
        let table = if qualified { None } else { self.schema.table(name.table()) };
        let table = table.ok_or_else(|| to_datafusion_error(self.no_such_table(name.table())))?;
        let columns: Vec<usize> =
            if is_whole { (0..table.columns.len()).collect() } else { table.visible_positions().collect() };
        let arrow = Arc::new(table_schema(&table).project(&columns)?);
        let (schema, scans) = (self.schema.clone(), self.scans.clone());
        let ignores_statistics = AtomicBool::new(false);
        let types: Vec<_> = columns.iter().map(|at| table.columns[*at].ty).collect();
        let source =
            provider_as_source(Arc::new(ClusterTable { table, columns, arrow, schema, scans, ignores_statistics }));
        if self.has_own_scales { Ok(source) } else { with_decimals(name.table(), source, &types) }
    }

    fn get_table_function_source(&self, name: &str, args: Vec<Expr>) -> DfResult<Arc<dyn TableSource>> {
        if name.to_lowercase() != series::NAME {
            let message = format!("function \"{name}\" does not exist, or is not a table function");
            return Err(to_datafusion_error(Error::new(Code::NoSuchFunction, message)));
        }
        let args = args.into_iter().map(|arg| self.with_params(arg)).collect::<DfResult<Vec<_>>>()?;
        streaming_table(Series::from_args(self.state, args, self.apply_rules)?)
    }

    fn create_cte_work_table(&self, name: &str, schema: SchemaRef) -> DfResult<Arc<dyn TableSource>> {
        Ok(provider_as_source(Arc::new(CteWorkTable::new(name, schema))))
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        self.planners
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(CastTypePlanner))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        let interpreted = || self.interpreted.iter().find(|function| function.name() == name);
        self.state.scalar_functions().get(name).or_else(interpreted).cloned().or_else(|| self.catalog.function(name))
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        self.state.higher_order_functions().get(name).cloned()
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        // With one `Arc` for all calls, the planner would compare addresses, and miss the checkpoint of the function.
        self.state.aggregate_functions().get(name).map(|function| Arc::new(AggregateUDF::clone(function)))
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.state.window_functions().get(name).map(|function| Arc::new(WindowUDF::clone(function)))
    }

    fn get_variable_type(&self, _: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        self.state.config_options()
    }

    fn udf_names(&self) -> Vec<String> {
        self.state.scalar_functions().keys().cloned().collect()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        self.state.higher_order_functions().keys().cloned().collect()
    }

    fn udaf_names(&self) -> Vec<String> {
        self.state.aggregate_functions().keys().cloned().collect()
    }

    fn udwf_names(&self) -> Vec<String> {
        self.state.window_functions().keys().cloned().collect()
    }
}

/// Returns all tables that some plans and their subqueries scan.
pub fn tables_of<'p>(plans: impl IntoIterator<Item = &'p LogicalPlan>) -> DfResult<Vec<Arc<Table>>> {
    let mut tables = BTreeMap::new();
    for plan in plans {
        visit_tables(plan, &mut |known| drop(tables.insert(known.table.id, Arc::clone(&known.table))))?;
    }
    Ok(tables.into_values().collect())
}

/// Makes later physical plans of this plan join its tables without statistics. Returns whether that may change them.
pub fn ignore_statistics(plan: &LogicalPlan) -> DfResult<bool> {
    let (mut scans, mut were_used) = (0, false);
    visit_tables(plan, &mut |known| {
        let is_large = known.schema.statistics(&known.table).is_some_and(|it| it.is_large());
        were_used |= !known.ignores_statistics.swap(true, Ordering::Relaxed) && is_large;
        scans += 1;
    })?;
    Ok(were_used && scans > 1)
}

fn visit_tables(plan: &LogicalPlan, visit: &mut dyn FnMut(&ClusterTable)) -> DfResult<()> {
    plan.apply_deep(&mut |node| {
        if let LogicalPlan::TableScan(scan) = node
            && let Ok(provider) = source_as_provider(&scan.source)
            && let Some(known) = provider.downcast_ref::<ClusterTable>()
        {
            visit(known);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}
