//! DataFusion's SQL planner, compiled once.

use datafusion::arrow::datatypes::{DataType, FieldRef, SchemaRef};
use datafusion::common::TableReference;
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::logical_expr::planner::{ContextProvider, ExprPlanner, TypePlanner};
use datafusion::logical_expr::{AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, ScalarUDF, TableSource, WindowUDF};
use datafusion::sql::planner::{ParserOptions, PlannerContext, SqlToRel};
use sqlparser::ast::Statement;
use std::sync::Arc;

/// Builds the logical plan of a statement, resolving tables and functions through `names`. `parameters` are the
/// types of the placeholders `$1`, `$2` and so on, where they are known.
///
/// Errors: the planner's, and those of `names`.
pub fn logical_plan(
    names: &dyn ContextProvider,
    options: ParserOptions,
    statement: Statement,
    parameters: Vec<Option<FieldRef>>,
) -> Result<LogicalPlan> {
    let mut context = PlannerContext::new().with_prepare_param_data_types(parameters);
    SqlToRel::new_with_options(&Names(names), options).sql_statement_to_plan_with_context(statement, &mut context)
}

/// Wraps the trait object, because the planner requires a `Sized` type.
struct Names<'a>(&'a dyn ContextProvider);

impl Names<'_> {
    /// The planner asks for something at almost every table, operator and function, so it can be stopped here.
    fn checked(&self) -> &dyn ContextProvider {
        budget::checkpoint();
        self.0
    }
}

impl ContextProvider for Names<'_> {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        self.checked().get_table_source(name)
    }

    fn get_table_function_source(&self, name: &str, args: Vec<Expr>) -> Result<Arc<dyn TableSource>> {
        self.checked().get_table_function_source(name, args)
    }

    fn create_cte_work_table(&self, name: &str, schema: SchemaRef) -> Result<Arc<dyn TableSource>> {
        self.checked().create_cte_work_table(name, schema)
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        self.checked().get_expr_planners()
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        self.checked().get_type_planner()
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        self.checked().get_function_meta(name)
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        self.checked().get_higher_order_meta(name)
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        self.checked().get_aggregate_meta(name)
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.checked().get_window_meta(name)
    }

    fn get_variable_type(&self, names: &[String]) -> Option<DataType> {
        self.checked().get_variable_type(names)
    }

    fn options(&self) -> &ConfigOptions {
        self.checked().options()
    }

    fn udf_names(&self) -> Vec<String> {
        self.checked().udf_names()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        self.checked().higher_order_function_names()
    }

    fn udaf_names(&self) -> Vec<String> {
        self.checked().udaf_names()
    }

    fn udwf_names(&self) -> Vec<String> {
        self.checked().udwf_names()
    }
}
