//! Validates a routine at its creation, so that an error in it is reported then and not at a call, and decides whether
//! a function is inlined or interpreted.

use crate::exec::Execution;
use crate::exec::routine::aggregates::initial_state;
use crate::exec::routine::check::sample_value;
use crate::exec::routine::unchecked::add_missing_functions;
use crate::expand::arguments::default_argument;
use crate::expand::calls::calls_name;
use crate::expand::function::{ExpansionBudget, cast, convert_to_type, expand_call, with_columns};
use crate::expand::inlining::{inlinable_query, is_same_in_path, reaches_routine};
use crate::expand::overloads::{self, CallSite};
use crate::expand::{nextval, views};
use crate::parse::template::select_expression;
use crate::program::variable_of_placeholder;
use crate::result_shape::ResultShape;
use crate::rights;
use crate::routine::column_count_error;
use crate::statement::Statement;
use model::routine::{Language, Routine, RoutineKind};
use model::{Code, ColumnType, Error, PrivilegeTarget, RequiredRights, Result, Value, sqlstate};
use sql_cluster::Schema;
use sql_syntax::call::{ExprRewriteHazards, FunctionCall, expression_of};
use sql_syntax::functions;
use sql_syntax::parts::{alias, column, derived_table, quoted, select, without_joins};
use sql_syntax::stored_value::{built_in_type, cast_to};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, literal};
use sqlparser::ast::{Expr, SelectItem, TableAliasColumnDef, WildcardAdditionalOptions};
use std::sync::Arc;

/// A search path that changes the meaning of every name without a schema. No schema has a period in its name.
const PATH_WITHOUT_OBJECTS: &str = "\".\"";

impl Execution<'_> {
    /// Validates a new routine without reading rows. Returns it with the privileges that its calls need.
    ///
    /// Errors: any error in its defaults or its body.
    pub(crate) async fn validate_routine(&self, routine: Routine) -> Result<Routine> {
        let mut routine = Routine { needs: self.validate_defaults(&routine)?, ..routine };
        if self.cluster.schema().supports_format_14() {
            let called = routine.needs.iter().filter_map(|need| match &need.on {
                PrivilegeTarget::Routine(name) => Some(name.clone()),
                _ => None,
            });
            routine.depends_on.extend(called);
        }
        match (routine.kind, routine.language) {
            (RoutineKind::Aggregate, _) => {
                let schema = self.cluster.schema();
                routine.aggregate.iter().try_for_each(|aggregate| initial_state(aggregate, &*schema).map(drop))?
            }
            (RoutineKind::Function, _) => return self.validate_function(routine).await,
            (RoutineKind::Procedure, Language::Lua) => self.check_lua(&Arc::new(routine.clone())).await?,
            (RoutineKind::Procedure, _) => self.allow_missing_objects(self.check_body(&routine).await)?,
        }
        Ok(routine)
    }

    /// Plans the defaults that are computed for each call. Returns the privileges that they need.
    fn validate_defaults(&self, routine: &Routine) -> Result<Vec<RequiredRights>> {
        let (schema, mut needs) = (self.cluster.schema(), Vec::new());
        let invalid =
            |message: String| Error::precise(Code::InvalidStatement, sqlstate::INVALID_FUNCTION_DEFINITION, message);
        for parameter in routine.parameters.iter().filter(|parameter| parameter.default_expression.is_some()) {
            let default = default_argument(parameter)?;
            if self.reads_other_rows(&default) || ExprRewriteHazards::of(&default, &|_| false).returns_rows {
                return Err(invalid(format!("the DEFAULT of parameter \"{}\" is not a single value", parameter.name)));
            }
            let convert = if schema.uses_binder() { cast } else { convert_to_type };
            let mut query = select_expression(match postgres::types::Type::of_catalog(parameter.declared.as_ref()) {
                Some(ty) => cast_to(default, built_in_type(ty)),
                None => convert(default, parameter.ty)?,
            })?;
            nextval::reject_temporary_sequences(&query, &routine.name)?;
            overloads::choose_in_statement(&mut query, &[], &*schema)?;
            needs.extend(rights::required_rights(&Statement::Query(query.clone()), &*schema)?);
            self.cluster.authorize(&needs)?;
            views::expand(&mut query, &*schema)?;
            nextval::stub_nextval(&mut query, &*schema)?;
            self.executor.engine.fields(&schema, &query)?;
        }
        if reaches_routine(&needs, &*schema, &|called| called == routine.name) {
            return Err(invalid(format!("a DEFAULT of {} \"{}\" would call it", routine.kind, routine.sql_name())));
        }
        Ok(needs)
    }

    fn reads_other_rows(&self, expr: &Expr) -> bool {
        ExprRewriteHazards::of(expr, &|name| self.executor.engine.is_aggregate(name)).reads_other_rows
    }

    async fn validate_function(&self, mut routine: Routine) -> Result<Routine> {
        if functions::is_reserved(routine.sql_name()) {
            let message = format!("\"{}\" is a built-in function", routine.sql_name());
            return Err(Error::new(Code::AlreadyExists, message).with_hint("choose another name"));
        }
        let schema = self.cluster.schema();
        let Some(needs) = self.needs_of_inlined_query(&routine, &*schema)? else {
            routine.is_interpreted = true;
            self.allow_missing_objects(self.check_body(&routine).await)?;
            return Ok(routine);
        };
        let needs_of_defaults = routine.needs.clone();
        routine.needs.extend(needs);
        match self.plan_call(&routine).await {
            // A dump may create the overload that takes these arguments later.
            Err(error) if error.code == Code::Argument && !self.checks_function_bodies() => {}
            // A dump has created all types, so this one is named without its schema, and is looked up in each call.
            Err(error) if error.sqlstate() == sqlstate::UNDEFINED_OBJECT && !self.checks_function_bodies() => {
                return Ok(Routine { is_interpreted: true, needs: needs_of_defaults, ..routine });
            }
            planned => self.allow_missing_objects(planned)?,
        }
        Ok(routine)
    }

    /// Returns the privileges that the query of a function needs; None if the function has to be interpreted.
    fn needs_of_inlined_query(&self, routine: &Routine, schema: &dyn Schema) -> Result<Option<Vec<RequiredRights>>> {
        let Some(mut query) = inlinable_query(routine, schema)? else { return Ok(None) };
        if expression_of(&query).is_some_and(|value| self.reads_other_rows(value))
            || calls_name(&mut query, routine.sql_name())?
        {
            return Ok(None);
        }
        let is_outside_public =
            schema.split_name(&routine.name).0 != PUBLIC_SCHEMA || !schema.search_path().searched().eq([PUBLIC_SCHEMA]);
        // The privileges of its calls cannot be stored, because each caller's path may lead to other objects.
        if is_outside_public && !is_same_in_path(&query, routine, PATH_WITHOUT_OBJECTS, schema)? {
            return Ok(None);
        }
        if let Err(error) =
            overloads::choose(&mut query, CallSite::Body(routine), schema, &mut ExpansionBudget::default())
        {
            return self.allow_missing_objects(Err(error)).map(|()| None);
        }
        let mut needs = rights::required_rights(&Statement::Query(query.clone()), schema)?;
        if !self.checks_function_bodies() {
            add_missing_functions(&query, schema, &mut needs)?;
        }
        // Its calls in other sessions would need privileges on the objects of this one.
        let is_temporary = |need: &RequiredRights| {
            matches!(&need.on, PrivilegeTarget::Table(name) | PrivilegeTarget::Sequence(name) | PrivilegeTarget::Routine(name)
                if model::temporary::is_meant_as_temporary(name))
        };
        if needs.iter().any(is_temporary) {
            return Ok(None);
        }
        // A dump restores with an empty path, in which the function that an unqualified call means is not found.
        let is_missing_in_public = |need: &RequiredRights| {
            matches!(&need.on, PrivilegeTarget::Routine(name)
                if schema.routine(name).is_none() && schema.split_name(name).0 == PUBLIC_SCHEMA)
        };
        if is_outside_public && needs.iter().any(is_missing_in_public) {
            return Ok(None);
        }
        // The schema may hold the version that this one replaces.
        let is_recursive = reaches_routine(&needs, schema, &|called| called == routine.name);
        Ok((!is_recursive).then_some(needs))
    }

    async fn plan_call(&self, routine: &Routine) -> Result<()> {
        let (engine, schema) = (&self.executor.engine, self.cluster.schema());
        // Authorize before planning, because planning may run subqueries.
        self.cluster.authorize(&routine.needs)?;
        if schema.uses_binder() {
            return self.plan_body(routine).await;
        }
        let samples: Vec<Expr> = routine.inputs().map(|input| literal::expression(&sample_value(input.ty))).collect();
        let Some(FunctionCall { name, mut body, arguments }) = expand_call(routine, samples, &*schema)? else {
            return Ok(());
        };
        nextval::reject_nextval_for_each_row(&body)?;
        nextval::stub_nextval(&mut body, &*schema)?;
        views::expand(&mut body, &*schema)?;
        let found = engine.resolve(&*schema, &mut body.clone())?.len();
        let Some(columns) = declared_columns(routine, found, &*schema)? else { return Ok(()) };
        let call = FunctionCall { name, body: with_columns(*body, &columns)?, arguments };
        let items = columns.iter().map(|(name, _)| SelectItem::UnnamedExpr(column("f", name))).collect();
        let probe = views::with_limit_zero(&select(items, vec![without_joins(call.into_table(alias("f")))], None))?;
        engine.query(self.cluster, self.query_request(probe)).await.map(drop)
    }

    /// Has the binder plan the query of a function, and the casts of its columns to those of the result.
    async fn plan_body(&self, routine: &Routine) -> Result<()> {
        let (engine, schema) = (&self.executor.engine, self.cluster.schema());
        let Some(mut body) = inlinable_query(routine, &*schema)? else { return Ok(()) };
        walk::change(&mut body, &mut SampleArguments(routine))?;
        let probe = |items, known_as| {
            views::with_limit_zero(&select(items, vec![without_joins(derived_table((*body).clone(), known_as))], None))
        };
        let all = probe(vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())], alias("f"))?;
        let found = engine.fields(&schema, &all)?.len();
        let Some(columns) = declared_columns(routine, found, &*schema)? else { return Ok(()) };
        let (mut items, mut known_as) = (Vec::new(), alias("f"));
        for (at, (_, ty)) in columns.into_iter().enumerate() {
            let name = format!("c{at}");
            items.push(SelectItem::UnnamedExpr(cast(column("f", &name), ty)?));
            known_as.columns.push(TableAliasColumnDef { name: quoted(&name), data_type: None });
        }
        engine.fields(&schema, &*probe(items, known_as)?).map(drop)
    }
}

/// Replaces the placeholders in the query of a function with values of its inputs' types.
struct SampleArguments<'a>(&'a Routine);

impl RewritingVisitor for SampleArguments<'_> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(input) = variable_of_placeholder(expr).and_then(|at| self.0.inputs().nth(at)) {
            *expr = cast(literal::expression(&Value::Null), input.ty)?;
        }
        Ok(())
    }
}

/// Returns the columns of a function's result, if it declares them.
///
/// Errors: `InvalidStatement` unless they are as many as its query has `found`.
fn declared_columns(routine: &Routine, found: usize, schema: &dyn Schema) -> Result<Option<Vec<(String, ColumnType)>>> {
    let columns = match ResultShape::of(routine, schema)? {
        ResultShape::Row(columns) => columns,
        ResultShape::Scalar(ty) => vec![("value".into(), ty)],
        ResultShape::Void | ResultShape::AnyRow => return Ok(None),
    };
    if found != columns.len() {
        return Err(column_count_error(found, columns.len()).with_sqlstate(sqlstate::INVALID_FUNCTION_DEFINITION));
    }
    Ok(Some(columns))
}
