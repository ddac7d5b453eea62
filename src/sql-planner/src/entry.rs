//! Implements the engine's `Planner`: binds a query, and turns it into a plan for one of the executors.

mod description;

use crate::catalog::SchemaCatalog;
use crate::indexes::use_key_columns;
use crate::lowering::{Lowering, kernel, literal_types};
use crate::results;
use binder::Binder;
use binder::relation::BoundQuery;
use datafusion::logical_expr::planner::ContextProvider;
use datafusion::logical_expr::{AggregateUDF, LogicalPlan, ScalarUDF};
use light::planner::unsupported;
use model::{Error, Result};
use postgres::types::{Field, Type};
use postgres::values::Style;
use sql_cluster::Schema;
use sql_cluster::result::ResultColumn;
use sql_engine::planning::{MergedColumns, Planner};
use sql_functions::limits::value_size::check_column_limit;
use sql_syntax::parameter::Parameters;
use sql_syntax::qualified::QualifiedQuery;
use sqlparser::ast::{DataType, Query};
use std::sync::Arc;

pub struct BinderPlanner {
    /// The settings of the caller, without the time. None for a caller whose queries the engine plans by itself.
    pub style: fn(&dyn Schema) -> Option<Style>,
    /// Changes the outputs of each query.
    pub outputs: fn(&mut BoundQuery),
}

impl BinderPlanner {
    /// Plans all queries of the callers whose schema `uses_binder`.
    pub const FOR_THE_PORT: Self = Self {
        style: |schema| schema.uses_binder().then(|| schema.style()),
        outputs: results::convert_to_column_types,
    };

    fn style_of(&self, schema: &dyn Schema) -> Result<Style> {
        (self.style)(schema).ok_or_else(|| Error::internal("a planner got a query that it does not serve"))
    }

    fn style_with_time(&self, schema: &dyn Schema) -> Result<Style> {
        Ok(Style { now_us: Some(schema.now_us()), ..self.style_of(schema)? })
    }

    fn lower<T>(
        &self,
        schema: &dyn Schema,
        query: &Query,
        parameters: &Parameters,
        rewrite: fn(&mut BoundQuery, &SchemaCatalog<'_>),
        finish: impl FnOnce(Lowering<'_>) -> Result<T>,
    ) -> Result<(T, Vec<ResultColumn>)> {
        let style = self.style_of(schema)?;
        let catalog = SchemaCatalog::new(schema, &style);
        // The key of a cached plan has all other settings.
        if style.extra_float_digits < 1 {
            return Err(unsupported("its session rounds floats"));
        }
        let binder = Binder::new(&catalog, &style, literal_types(parameters)).with_parameters_as_literals();
        let mut bound = binder.bind_query(query)?;
        check_column_limit(bound.query.outputs.len())?;
        (self.outputs)(&mut bound);
        rewrite(&mut bound, &catalog);
        Ok((finish(Lowering::new(&bound, parameters, &style, schema))?, results::columns(&bound)))
    }
}

impl Planner for BinderPlanner {
    fn serves(&self, schema: &dyn Schema) -> bool {
        (self.style)(schema).is_some()
    }

    fn functions(&self) -> (Vec<Arc<ScalarUDF>>, Vec<Arc<AggregateUDF>>) {
        crate::kernels::functions()
    }

    fn plan(
        &self,
        names: &dyn ContextProvider,
        schema: &dyn Schema,
        query: &Query,
    ) -> Result<(LogicalPlan, Vec<String>)> {
        let style = self.style_with_time(schema)?;
        let catalog = SchemaCatalog::new(schema, &style);
        catalog.find_writes(query)?;
        let mut bound = Binder::new(&catalog, &style, Vec::new()).bind_query(query)?;
        (self.outputs)(&mut bound);
        use_key_columns(&mut bound, &catalog);
        let plan = crate::plan(&bound, &[], &catalog, names)?;
        Ok((plan, bound.query.outputs.into_iter().map(|output| output.name).collect()))
    }

    fn describe(&self, schema: &dyn Schema, query: &Query, parameters: &mut [Type]) -> Result<Vec<Field>> {
        let style = self.style_with_time(schema)?;
        description::describe(&SchemaCatalog::new(schema, &style), query, parameters)
    }

    fn record_types(&self, schema: &dyn Schema, query: &Query) -> Result<Vec<Option<DataType>>> {
        let style = self.style_with_time(schema)?;
        description::record_types(&SchemaCatalog::new(schema, &style), query)
    }

    fn merged_columns(&self, schema: &dyn Schema, query: &Query) -> Result<MergedColumns> {
        let style = self.style_with_time(schema)?;
        description::merged_columns(&SchemaCatalog::new(schema, &style), query)
    }

    fn qualify(&self, schema: &dyn Schema, query: &mut Query) -> Result<QualifiedQuery> {
        let style = self.style_with_time(schema)?;
        binder::qualify(query, &SchemaCatalog::new(schema, &style), &style)
    }

    fn lower_query(
        &self,
        schema: &dyn Schema,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::planner::Query, Vec<ResultColumn>)> {
        self.lower(schema, query, parameters, use_key_columns, |lowering| lowering.into_query())
    }

    fn lower_projection(
        &self,
        schema: &dyn Schema,
        query: &Query,
        parameters: &Parameters,
    ) -> Result<(light::Projection, Vec<ResultColumn>)> {
        // Its input row has no key columns.
        self.lower(schema, query, parameters, |_, _| (), |lowering| lowering.into_projection())
    }

    fn print_call(&self, definition: &[u8], inputs: &[String]) -> Option<String> {
        crate::kernels::print_call(definition, inputs)
    }

    fn load_kernel(&self, definition: &[u8]) -> Option<Result<Arc<dyn light::expr::Kernel>>> {
        kernel::load(definition)
    }
}
