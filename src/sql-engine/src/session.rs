//! Configures DataFusion (settings, functions, optimiser rules) and takes a syntax tree to an optimised plan.

use crate::distribution::{ChooseBuildSides, ReorderJoins};
use crate::plan::interruptible::{InterruptibleRule, check_costly_operators};
use crate::plan::large_constants::guard_constants;
use crate::plan::physical::early_stop::StopAtLimits;
use crate::plan::physical::partitions::CoalesceToOnePartition;
use crate::plan::physical::sorts::PlaceSorts;
use crate::plan::semantics::array_rules;
use crate::plan::semantics::catalog_types;
use crate::plan::semantics::date_input;
use crate::plan::semantics::dialect;
use crate::plan::semantics::distinct_order;
use crate::plan::semantics::evaluation_order;
use crate::plan::semantics::expressions;
use crate::plan::semantics::json_values;
use crate::plan::semantics::marked_types;
use crate::plan::semantics::materialize::SharedSubplan;
use crate::plan::semantics::numeric_columns;
use crate::plan::semantics::recursive_types::WidenedColumns;
use crate::plan::semantics::shared_values;
use crate::plan::semantics::time_zones;
use crate::plan::server_calls::{is_server_call, plan_calls};
use crate::plan::workarounds::case_in_joins::GuardedProjectionPushdown;
use crate::plan::workarounds::date_comparisons;
use crate::plan::workarounds::filter_pushdown::GuardedFilterPushdown;
use crate::plan::workarounds::functional_dependencies::{self, HideFalseDependencies};
use crate::plan::workarounds::grouping_arguments;
use crate::plan::workarounds::join_keys;
use crate::plan::workarounds::join_order::GuardedJoinReorder;
use crate::plan::workarounds::large_limits::CutLargeLimits;
use crate::plan::workarounds::ordered_aggregates;
use crate::plan::workarounds::outer_columns;
use crate::plan::workarounds::reversed_frames;
use crate::plan::workarounds::simplify::GuardedSimplify;
use crate::plan::workarounds::sort_keys::KeepSortKeys;
use crate::plan::workarounds::volatile_joins::GuardedJoinElimination;
use crate::plan::workarounds::window_keys;
use crate::planner::Planner;
use crate::resolve::{Output, resolve};
use crate::rewrite::{
    interpreted, is_rewritten_aggregate, long_chains, rewrite_query, shared_queries, untyped, volatile,
};
use crate::run::provider::CatalogContext;
use crate::run::shared_work_table::{SharedWorkTablePlanner, share_work_tables};
use crate::run::site::{ExecutionSite, context_without_functions};
use crate::run::yields::LimitYieldNesting;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ParamValues;
use datafusion::error::Result as DfResult;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::MemoryPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SessionState, SessionStateBuilder, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercion;
use datafusion::optimizer::{AnalyzerRule, Optimizer, OptimizerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::combine_partial_final_agg::CombinePartialFinalAggregate;
use datafusion::physical_optimizer::ensure_coop::EnsureCooperative;
use datafusion::physical_optimizer::projection_pushdown::ProjectionPushdown;
use datafusion::physical_optimizer::sanity_checker::SanityCheckPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner};
use datafusion::prelude::SessionConfig;
use datafusion::sql::planner::{NullOrdering, ParserOptions};
use model::{Code, Error, Result, Value};
use sql_cluster::Schema;
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions::arithmetic::OperatorPlanner;
use sql_functions::functions::byte_parts::OverloadPlanner;
use sql_functions::functions::catalog::QueryCatalog;
use sql_functions::functions::name_subscripts;
use sql_functions::functions::ranks::adapt_window_function;
use sql_functions::functions::rounded_product::ProductScale;
use sql_functions::functions::{aggregate_functions, scalar_functions};
use sql_functions::limits::aggregates::with_budget_checks;
use sql_functions::limits::function_memory::FunctionMemory;
use sql_functions::limits::memory::QueryPool;
use sql_functions::limits::value_size::{
    check_column_count, with_folding_budget, with_planning_budget, with_size_limit,
};
use sql_functions::types::{parameter_field, scalar_of};
use sql_syntax::parameter::Parameters;
use sqlparser::ast::{Query, Statement};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

/// The number of rows in a batch.
const BATCH_ROWS: usize = 8192;

/// DataFusion's functions, rules and settings, shared by all queries.
pub struct Session {
    state: SessionState,
    runtime: RuntimeEnv,
    planner: Option<Arc<dyn Planner>>,
}

/// Plans have one partition and no RepartitionExec: parallelism comes from the cluster, and other threads serve other
/// queries. Dynamic filters of joins and sorts are off because they cannot be sent to storages.
fn config() -> SessionConfig {
    let mut config = SessionConfig::new().with_target_partitions(1).with_batch_size(BATCH_ROWS);
    let options = config.options_mut();
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    options.optimizer.enable_physical_uncorrelated_scalar_subquery = false;
    // The logical plan can prove a CASE non-nullable where the physical plan cannot. This mismatch is harmless.
    options.execution.skip_physical_aggregate_schema_check = true;
    options.sql_parser.parse_float_as_decimal = true;
    config
}

/// DataFusion functions that are removed. They build arrays of any requested length in untracked memory, or constants
/// of types that are copied for each row. PostgreSQL lacks them, or has them only as table functions.
const REMOVED_FUNCTIONS: [&str; 8] = [
    "array_repeat",
    "array_resize",
    "arrow_cast",
    "arrow_try_cast",
    "cast_to_type",
    "generate_series",
    "range",
    "try_cast_to_type",
];

/// Returns DataFusion's logical rules, with our wrappers around those that give wrong results.
fn logical_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let mut rules: Vec<Arc<dyn OptimizerRule + Send + Sync>> = Vec::new();
    for rule in Optimizer::new().rules {
        if ["replace_distinct_aggregate", "eliminate_join", "optimize_projections"].contains(&rule.name()) {
            rules.push(Arc::new(HideFalseDependencies));
        }
        if rule.name() == "push_down_limit" {
            rules.push(Arc::new(CutLargeLimits));
        }
        rules.push(match rule.name() {
            "push_down_filter" => Arc::new(GuardedFilterPushdown(rule)),
            "simplify_expressions" => Arc::new(GuardedSimplify(rule)),
            "eliminate_join" => Arc::new(GuardedJoinElimination(rule)),
            "eliminate_cross_join" => Arc::new(GuardedJoinReorder(rule)),
            "eliminate_duplicated_expr" => Arc::new(KeepSortKeys(rule)),
            _ => rule,
        });
    }
    rules.into_iter().map(|rule| Arc::new(InterruptibleRule(rule)) as _).collect()
}

/// Returns only the physical rules that a plan needs; the logical plan already has its filters and limits in place.
/// DataFusion's other rules gave wrong results, or serve partitioned and sorted files. Projections are pushed down only
/// once: a second pass confuses the columns of a filter that the first pass has narrowed.
fn physical_rules() -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    vec![
        Arc::new(ReorderJoins),
        Arc::new(ChooseBuildSides),
        Arc::new(CombinePartialFinalAggregate::new()),
        Arc::new(PlaceSorts),
        Arc::new(GuardedProjectionPushdown(Arc::new(ProjectionPushdown::new()))),
        Arc::new(CoalesceToOnePartition),
        Arc::new(StopAtLimits),
        Arc::new(EnsureCooperative::new()),
        Arc::new(LimitYieldNesting),
    ]
}

/// The use of a plan.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    /// One execution, with these values of the placeholders.
    Statement(&'a [Value]),
    /// Any values of these types.
    Cache(&'a Parameters),
    /// The check of a new view, which other sessions will plan again.
    View,
}

fn parser_options() -> ParserOptions {
    ParserOptions {
        parse_float_as_decimal: true,
        enable_ident_normalization: true,
        support_varchar_with_length: true,
        enable_options_value_normalization: false,
        collect_spans: false,
        map_string_types_to_utf8view: true,
        default_null_ordering: NullOrdering::NullsMax,
    }
}

impl Session {
    pub fn new() -> Self {
        Self::with_planner(None)
    }

    pub fn with_planner(planner: Option<Arc<dyn Planner>>) -> Self {
        let (own_functions, own_aggregates) = planner.as_ref().map(|it| it.functions()).unwrap_or_default();
        // Only the operators that `run::spill` selects may spill. Each gets a disk manager of its own.
        let disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
        let runtime = RuntimeEnvBuilder::new().with_disk_manager_builder(disk).build().unwrap_or_default();
        let mut builder = SessionStateBuilder::new().with_config(config()).with_default_features();
        builder = builder.with_optimizer_rules(logical_rules()).with_physical_optimizer_rules(physical_rules());
        let functions = builder.scalar_functions().get_or_insert_default();
        functions.retain(|function| !REMOVED_FUNCTIONS.contains(&function.name()));
        functions.iter_mut().for_each(|function| *function = with_size_limit(function));
        functions.extend(scalar_functions().into_iter().chain(own_functions));
        let windows = builder.window_functions().get_or_insert_default();
        windows.iter_mut().for_each(|function| *function = adapt_window_function(function));
        let aggregates = builder.aggregate_functions().get_or_insert_default();
        aggregates.extend(aggregate_functions().into_iter().chain(own_aggregates));
        aggregates.iter_mut().for_each(|function| *function = with_budget_checks(function));
        Self { state: builder.build(), runtime, planner }
    }

    /// None if the engine's own steps plan the queries of this caller.
    pub fn planner_for(&self, schema: &dyn Schema) -> Option<&dyn Planner> {
        self.planner.as_deref().filter(|planner| planner.serves(schema))
    }

    pub fn scalar_function(&self, name: &str) -> Option<Arc<datafusion::logical_expr::ScalarUDF>> {
        self.state.scalar_functions().get(name).cloned()
    }

    /// Returns the names of the scalar, aggregate and window functions, in this order.
    pub fn function_names(&self) -> [Vec<&String>; 3] {
        let state = &self.state;
        [
            state.scalar_functions().keys().collect(),
            state.aggregate_functions().keys().collect(),
            state.window_functions().keys().collect(),
        ]
    }

    /// Resolves the names of a query in place. The calls of users' aggregates need not be expanded yet.
    pub fn resolve(&self, schema: &dyn Schema, query: &mut Query) -> Result<Vec<Output>> {
        let is_of_user = |name: &str| schema.routines_named(name).iter().any(|routine| routine.aggregate.is_some());
        // The caller reports the errors of a query, which may be only a part of a statement.
        let merged = self.planner_for(schema).and_then(|planner| planner.merged_columns(schema, query).ok());
        resolve(query, schema, &|name| self.is_aggregate(name) || is_of_user(name), merged.unwrap_or_default(), false)
    }

    pub fn is_aggregate(&self, name: &str) -> bool {
        self.state.aggregate_functions().contains_key(name) || is_rewritten_aggregate(name)
    }

    /// Builds the unoptimised logical plan of a query, and returns it with the columns of its result and the WITH
    /// queries that must run first.
    pub fn logical_plan(
        &self,
        schema: &Arc<dyn Schema>,
        query: &Query,
        purpose: Purpose<'_>,
        products: &ProductScale,
    ) -> Result<(LogicalPlan, Vec<Output>, Vec<SharedSubplan>)> {
        if let Some(planner) = self.planner_for(&**schema) {
            return self.plan_with(planner, schema, query);
        }
        let (params, placeholders): (&[Value], _) = match purpose {
            Purpose::Statement(params) => (params, None),
            Purpose::Cache(parameters) => (&[], Some(parameters)),
            Purpose::View => (&[], None),
        };
        let fields = placeholders.map_or_else(Vec::new, |parameters| {
            let typed = parameters.types.iter().map(|(ty, _)| Some(Arc::new(parameter_field(*ty))));
            std::iter::repeat_n(None, parameters.skipped).chain(typed).collect()
        });
        let (mut widened, catalog) = (WidenedColumns::default(), QueryCatalog::new(schema.clone()));
        let planners = &name_subscripts::planners(&catalog, &self.expr_planners(&**schema, products));
        let finish = |plan| self.finish_plan(plan, &**schema, &catalog, purpose, products);
        loop {
            let mut query = Box::new(query.clone());
            let has_calls = schema.has_routines() && interpreted::number_calls(&mut query)?;
            if has_calls && placeholders.is_some() {
                return Err(light::planner::unsupported("it calls a function that is interpreted"));
            }
            let outputs = resolve(&mut query, &**schema, &|name| self.is_aggregate(name), Default::default(), true)?;
            let functions = if has_calls { interpreted::lower_calls(&mut query)? } else { Vec::new() };
            let scans = Arc::new(AtomicU32::new(0));
            let names = CatalogContext {
                shared: &[],
                state: &self.state,
                schema: schema.clone(),
                catalog: &catalog,
                planners,
                scans,
                interpreted: &functions,
                params,
                apply_rules: &|plan| self.apply_value_rules(plan, &**schema, purpose, products),
                has_own_scales: false,
            };
            volatile::extract_volatile_calls(&mut query, &|name| self.is_aggregate(name))?;
            rewrite_query(&mut query, &**schema, placeholders, &|constant| {
                self.constant_text(schema, constant, params)
            })?;
            untyped::mark_literals(&mut query, placeholders)?;
            widened.apply(&mut query)?;
            let build = |mut query: Query, shared: &[SharedSubplan]| {
                long_chains::add_checkpoints(&mut query)?;
                let (names, statement) = (CatalogContext { shared, ..names.clone() }, Statement::Query(query.into()));
                generics::logical_plan(&names, parser_options(), statement, fields.clone())
                    .map_err(from_datafusion_error)
            };
            let shared = shared_queries::extract(&mut query, &|query, earlier| {
                // A correlated query fails here. Any other error recurs when the whole statement is planned.
                let plan = build(query, earlier).ok()?;
                // Rows and the catalog's types change their form in a result.
                let has_rows = plan.schema().fields().iter().any(|it| matches!(it.data_type(), DataType::Struct(_)));
                let is_plain = !has_rows && !catalog.is_used() && !plan_calls(&plan, is_server_call);
                finish(plan).and_then(|plan| self.coerce_types(plan)).ok().filter(|_| is_plain)
            })?;
            let plan = build(*query, &shared)?;
            if !widened.record_narrow_columns(&plan)? {
                let plan = numeric_columns::return_stored_values(finish(plan)?).map_err(from_datafusion_error)?;
                return Ok((plan, outputs, shared));
            }
        }
    }

    fn plan_with(
        &self,
        planner: &dyn Planner,
        schema: &Arc<dyn Schema>,
        query: &Query,
    ) -> Result<(LogicalPlan, Vec<Output>, Vec<SharedSubplan>)> {
        let names = CatalogContext {
            shared: &[],
            state: &self.state,
            schema: schema.clone(),
            catalog: &QueryCatalog::new(schema.clone()),
            planners: &[],
            scans: Arc::default(),
            interpreted: &[],
            params: &[],
            apply_rules: &Ok,
            has_own_scales: true,
        };
        let (plan, columns) = planner.plan(&names, &**schema, query)?;
        let plan = shared_values::compute_once_per_row(plan).map_err(from_datafusion_error)?;
        check_column_count(&plan).map_err(from_datafusion_error)?;
        Ok((plan, columns.into_iter().map(Output::with_same_planner_name).collect(), Vec::new()))
    }

    /// Applies our passes to a plan from DataFusion's planner.
    fn finish_plan(
        &self,
        mut plan: LogicalPlan,
        schema: &dyn Schema,
        catalog: &Arc<QueryCatalog>,
        purpose: Purpose<'_>,
        products: &ProductScale,
    ) -> Result<LogicalPlan> {
        if let Purpose::Statement(params) = purpose {
            let params = params.iter().map(|value| scalar_of(value).map(Into::into)).collect::<Result<Vec<_>>>()?;
            plan = plan.with_param_values(ParamValues::List(params)).map_err(from_datafusion_error)?;
        }
        let plan = catalog_types::infer_catalog_types(plan, catalog)
            .and_then(outer_columns::expose_outer_columns)
            .and_then(grouping_arguments::arguments_to_columns)
            .and_then(shared_values::compute_once_per_row)
            .map_err(from_datafusion_error)?;
        check_column_count(&plan).map_err(from_datafusion_error)?;
        self.apply_value_rules(plan, schema, purpose, products).map_err(from_datafusion_error)
    }

    /// Our planners go first, so that DataFusion's get only the expressions that they decline.
    fn expr_planners(&self, schema: &dyn Schema, products: &ProductScale) -> Vec<Arc<dyn ExprPlanner>> {
        let mut planners = self.state.expr_planners().to_vec();
        planners.insert(0, Arc::new(OperatorPlanner { products: products.clone() }));
        if schema.supports_format_17() {
            planners.insert(0, Arc::new(OverloadPlanner));
        }
        planners
    }

    /// Runs the passes that decide what expressions compute.
    fn apply_value_rules(
        &self,
        plan: LogicalPlan,
        schema: &dyn Schema,
        purpose: Purpose<'_>,
        products: &ProductScale,
    ) -> DfResult<LogicalPlan> {
        let plan = marked_types::rewrite_marked_types(plan, schema)?;
        let plan = array_rules::apply_array_rules(plan, schema)?;
        self.apply_semantics(plan, schema, purpose, products)
    }

    /// Computes the only column of a query without tables, which has the type text.
    ///
    /// Errors: those of planning; `Unsupported` if the optimiser cannot reduce it to a literal.
    fn constant_text(&self, schema: &Arc<dyn Schema>, query: &Query, params: &[Value]) -> Result<Option<String>> {
        let (plan, ..) =
            self.logical_plan(schema, query, Purpose::Statement(params), &ProductScale::first(&**schema))?;
        let plan = with_folding_budget(|| self.state.optimize(&plan)).map_err(from_datafusion_error)?;
        let value = plan.expressions().pop().map(|value| value.unalias_nested().data);
        let text = value.as_ref().and_then(|value| value.as_literal()?.try_as_str());
        text.map(|text| text.map(str::to_owned))
            .ok_or_else(|| Error::new(Code::Unsupported, "the offset of a window frame must be a constant"))
    }

    /// Applies our type rules, and those of a PostgreSQL client's dialect.
    fn apply_semantics(
        &self,
        plan: LogicalPlan,
        schema: &dyn Schema,
        purpose: Purpose<'_>,
        products: &ProductScale,
    ) -> DfResult<LogicalPlan> {
        let apply_type_rules = |plan: LogicalPlan| match schema.has_old_rules() {
            true => expressions::apply_type_rules(json_values::rows_to_texts(plan)?, products),
            false => json_values::embed_json_arguments(expressions::apply_type_rules(plan, products)?),
        };
        let Some(client) = schema.dialect() else { return apply_type_rules(plan) };
        let plan = dialect::check_text_formats(apply_type_rules(dialect::apply_postgres_types(plan)?)?, client)?;
        let context = || client.date_context((!matches!(purpose, Purpose::Cache(_))).then(|| schema.now_us()));
        let reads_all_dates = schema.has_postgres_types() && schema.supports_format_17();
        if reads_all_dates && matches!(purpose, Purpose::View) {
            date_input::reject_session_dates(&plan, context())?;
        }
        let plan = if reads_all_dates { date_input::apply_date_input(plan, &context)? } else { plan };
        if client.time_zone.is_utc() {
            return Ok(plan);
        }
        time_zones::apply_time_zone(plan, client.time_zone, &|plan| {
            TypeCoercion::new().analyze(plan, self.state.config_options())
        })
    }

    /// Adds the casts that make the operands of each function and operator fit. `physical_plan` does this by itself.
    pub fn coerce_types(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        TypeCoercion::new().analyze(plan, self.state.config_options()).map_err(from_datafusion_error)
    }

    /// Returns a context in which DataFusion finds functions by their names.
    pub fn function_registry(&self) -> TaskContext {
        TaskContext::from(&self.state)
    }

    /// Applies DataFusion's logical rules.
    pub fn optimize(&self, plan: &LogicalPlan, schema: &dyn Schema) -> DfResult<LogicalPlan> {
        distinct_order::sort_distinct_values(plan.clone())
            .and_then(|plan| check_costly_operators(plan, schema.supports_format_17()))
            .and_then(|plan| with_folding_budget(|| self.state.optimize(&plan)))
            .and_then(functional_dependencies::unwrap_hidden_expressions)
    }

    /// Optimises a logical plan and builds its physical plan, not yet distributed.
    pub async fn physical_plan(&self, plan: &LogicalPlan, schema: &dyn Schema) -> Result<Arc<dyn ExecutionPlan>> {
        let optimised = self.optimize(plan, schema);
        let optimised =
            optimised.and_then(ordered_aggregates::without_input_order).and_then(date_comparisons::compare_as_dates);
        let optimised = optimised.and_then(join_keys::keys_to_columns).and_then(window_keys::keys_to_columns);
        let optimised = optimised.and_then(reversed_frames::clamp_frames);
        let plan = optimised.and_then(evaluation_order::evaluate_fallible_last).map_err(from_datafusion_error)?;
        let plan = guard_constants(plan, BATCH_ROWS).map_err(from_datafusion_error)?;
        let plan = share_work_tables(plan).map_err(from_datafusion_error)?;
        let planner = DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(SharedWorkTablePlanner)]);
        let planned = planner.create_physical_plan(&plan, &self.state);
        with_planning_budget(planned).await.map_err(from_datafusion_error)
    }

    /// Checks that every node gets its input in the order and partitioning that it requires, and returns the plan.
    pub fn check_plan(&self, plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
        SanityCheckPlan::new().optimize(plan, self.state.config_options()).map_err(from_datafusion_error)
    }

    /// Creates DataFusion's task context for running a plan in this process, with the query's share of the instance's
    /// memory.
    pub fn task_context(&self, site: Arc<ExecutionSite>, pool: &Arc<dyn MemoryPool>) -> Arc<TaskContext> {
        let account = FunctionMemory::new(pool.clone(), site.budget());
        let pool = Arc::new(QueryPool::new(pool.clone(), site.memory_bytes_max));
        let runtime = RuntimeEnv { memory_pool: pool.clone(), ..self.runtime.clone() };
        let config = self.state.config().clone().with_extension(site).with_extension(Arc::new(account));
        Arc::new(context_without_functions(config.with_extension(pool), Arc::new(runtime)))
    }

    /// Like `task_context`, for a plan that must first be decoded.
    pub fn fragment_context(&self, site: Arc<ExecutionSite>, pool: &Arc<dyn MemoryPool>) -> Arc<TaskContext> {
        let context = self.task_context(site, pool);
        Arc::new(
            self.function_registry()
                .with_session_config(context.session_config().clone())
                .with_runtime(context.runtime_env()),
        )
    }
}
