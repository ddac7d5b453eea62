//! The interface of a planner that replaces the engine's own steps from a syntax tree to a logical plan.

use crate::resolve::MergedColumns;
use datafusion::logical_expr::planner::ContextProvider;
use datafusion::logical_expr::{AggregateUDF, LogicalPlan, ScalarUDF};
use light::expr::Kernel;
use model::Result;
use postgres::types::{Field, Type};
use sql_cluster::Schema;
use sql_cluster::result::ResultColumn;
use sql_syntax::parameter::Parameters;
use sql_syntax::qualified::QualifiedQuery;
use sqlparser::ast::{DataType, Query};
use std::sync::Arc;

/// Builds plans in place of `resolve`, `rewrite`, DataFusion's SQL planner, the passes on types and `lowering`.
pub trait Planner: Send + Sync {
    /// Whether it plans the queries of this caller. The answer does not depend on the query.
    fn serves(&self, schema: &dyn Schema) -> bool;

    /// The functions that its plans call, beside the engine's.
    fn functions(&self) -> (Vec<Arc<ScalarUDF>>, Vec<Arc<AggregateUDF>>);

    /// The text for EXPLAIN of a call whose second argument is these bytes, and whose later ones have these texts.
    fn print_call(&self, definition: &[u8], inputs: &[String]) -> Option<String>;

    /// Returns the plan of a query, and the names of its columns. `names` has the tables and the engine's functions.
    ///
    /// Errors: name and type errors.
    fn plan(
        &self,
        names: &dyn ContextProvider,
        schema: &dyn Schema,
        query: &Query,
    ) -> Result<(LogicalPlan, Vec<String>)>;

    /// Returns the columns of a query as a client sees them. It gives a type to each parameter that is `Type::UNKNOWN`,
    /// if a use in the query implies one. One that is `Type::UNSPECIFIED` stays so, and each use reads it as a literal.
    /// A cast to a domain gives the domain.
    ///
    /// Errors: name and type errors.
    fn describe(&self, schema: &dyn Schema, query: &Query, parameters: &mut [Type]) -> Result<Vec<Field>>;

    /// For each column of a query that is a record or an array of them, the type to which its text can be cast back.
    ///
    /// Errors: name and type errors.
    fn record_types(&self, schema: &dyn Schema, query: &Query) -> Result<Vec<Option<DataType>>>;

    /// Errors: name and type errors.
    fn merged_columns(&self, schema: &dyn Schema, query: &Query) -> Result<MergedColumns>;

    /// Puts the query of a new view into the form of `sql_syntax::qualified`.
    ///
    /// Errors: name and type errors.
    fn qualify(&self, schema: &dyn Schema, query: &mut Query) -> Result<QualifiedQuery>;

    /// See `Engine::lower_query`.
    fn lower_query(
        &self,
        schema: &dyn Schema,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::planner::Query, Vec<ResultColumn>)>;

    /// See `Engine::lower_projection`.
    fn lower_projection(
        &self,
        schema: &dyn Schema,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::Projection, Vec<ResultColumn>)>;

    /// Builds a kernel of the light executor from its definition. None if the definition is not one of this planner's.
    fn load_kernel(&self, definition: &[u8]) -> Option<Result<Arc<dyn Kernel>>>;
}
