//! Expands calls of user-defined functions: attaches the function's query to each call, or leaves the call to the
//! interpreter, and converts the arguments and the result to their declared types.
//!
//! The arguments are not put into the query here. The engine binds them after it has resolved the names of both: see
//! `sql_syntax::call`. Calls of the functions of extensions, and of types, are lowered here too.

use crate::body::datum::ANY_CHAR;
use crate::expand::aggregates;
use crate::expand::arguments::{Arguments, default_argument, stored_default};
use crate::expand::binder_functions::is_binder_function;
use crate::expand::calls::{TableCall, WrittenCall};
use crate::expand::current_role::depends_on_current_role;
use crate::expand::first_row::limit_to_first_row;
use crate::expand::function_tables::result_columns;
use crate::expand::inlining::{
    as_body_of_call, inlinable_query, names_stored_objects, reaches_routine, volatile_calls,
};
use crate::expand::overloads::{self, CallSite};
use crate::expand::table_use::TableUse;
use crate::expand::type_of;
use crate::expand::{cast_calls, row_arguments, row_outputs, views};
use crate::parse::template::{parse_query_template, select_expression};
use crate::result_shape::ResultShape;
use model::routine::{CALL_DEPTH_MAX, Parameter, Returns, Routine};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Error, PrivilegeTarget, Result, Value, View};
use sql_cluster::Schema;
use sql_syntax::call::{
    self, AS_NUMERIC, ExprRewriteHazards, FunctionCall, SINGLE_ROW_FUNCTION, TRIM_PADDING, builtin_call, expression_of,
};
use sql_syntax::extension_calls::ExtensionCall;
use sql_syntax::functions;
use sql_syntax::interpreted::InterpretedCall;
use sql_syntax::parts::{alias, column, derived_table, quoted, select, without_joins};
use sql_syntax::position::locate_at_name;
use sql_syntax::variadic::variadic_array;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case, literal};
use sqlparser::ast::{
    Expr, Ident, ObjectNamePart, Query, Select, SelectItem, SetExpr, TableAliasColumnDef, TableFactor,
};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

/// The fractional digits that a float or a string keeps as a DECIMAL: the scale of a DECIMAL declared without one.
const INEXACT_SCALE: u8 = 10;
/// The maximum number of argument nodes that `inline` copies for one expression.
const INLINED_PARTS_MAX: usize = 100_000;

/// The functions and views that a statement may still expand, including those inside others.
pub(crate) struct ExpansionBudget {
    calls: usize,
    /// The remaining bytes of function bodies. Each call counts, because the body is parsed for each.
    bytes: usize,
    pub(super) views: usize,
    pub(super) view_bytes: usize,
    /// The number of enclosing probes: see `probe`.
    pub(super) probe_depth: usize,
}

impl Default for ExpansionBudget {
    fn default() -> Self {
        let (views, view_bytes) = (views::EXPANSIONS_MAX, views::EXPANDED_BYTES_MAX);
        Self { calls: 1_000, bytes: 4 << 20, views, view_bytes, probe_depth: 0 }
    }
}

impl ExpansionBudget {
    /// Errors: `LimitExceeded`.
    pub(super) fn take_call(&mut self, bytes: usize) -> Result<()> {
        let message = "the functions that a statement calls are too many, or too long together";
        let left = self.calls.checked_sub(1).zip(self.bytes.checked_sub(bytes));
        (self.calls, self.bytes) = left.ok_or_else(|| Error::new(Code::LimitExceeded, message))?;
        Ok(())
    }
}

/// Attaches the queries of functions to their calls.
///
/// Errors: `NoSuchFunction`, `Argument`, `LimitExceeded`; those of `overloads::choose`.
pub(crate) fn expand(tree: &mut impl walk::Tree, schema: &dyn Schema, budget: &mut ExpansionBudget) -> Result<()> {
    walk::change(tree, &mut Expansion::new(CallSite::Statement(&[]), schema, budget))
}

/// Like `expand`, for the query of a view.
pub(super) fn expand_in_view(
    query: &mut Query,
    view: &View,
    schema: &dyn Schema,
    budget: &mut ExpansionBudget,
) -> Result<()> {
    walk::change(query, &mut Expansion::new(CallSite::View(view), schema, budget))
}

/// Expands one call of a function that need not be in the schema yet, with a value for each input. Returns None if the
/// call would be interpreted.
///
/// Errors: as `expand`.
pub(crate) fn expand_call(routine: &Routine, values: Vec<Expr>, schema: &dyn Schema) -> Result<Option<FunctionCall>> {
    let mut budget = ExpansionBudget::default();
    let body = Expansion::new(CallSite::Body(routine), schema, &mut budget).inlined_body(routine)?;
    let arguments = values.into_iter().zip(routine.inputs()).map(|(value, input)| convert_to_type(value, input.ty));
    let arguments = arguments.collect::<Result<Vec<_>>>()?;
    Ok(body.map(|body| FunctionCall { name: routine.name.clone(), body, arguments }))
}

/// Replaces the expanded calls of an expression with the functions' expressions, for a script. A script has no
/// subqueries or aggregates, so there is no scope in which a name or a row could be mistaken.
///
/// Errors: `Unsupported` for a function with FROM, and for a volatile argument that is read twice; `LimitExceeded`.
pub(crate) fn inline(expr: &mut Expr) -> Result<()> {
    struct Inliner {
        parts_left: usize,
    }
    impl RewritingVisitor for Inliner {
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            let Some(FunctionCall { name, body, arguments }) = FunctionCall::take_from(expr) else { return Ok(()) };
            let unsupported = |what: &str, hint: &str| {
                let message = format!("function \"{name}\" {what}: this is not supported in a procedure that writes");
                Error::new(Code::Unsupported, message).with_hint(hint)
            };
            let value = expression_of(&body).filter(|value| !ExprRewriteHazards::of(value, &|_| false).has_subquery);
            let mut value = value.cloned().ok_or_else(|| unsupported("reads rows", "SELECT the row INTO variables"))?;
            let mut is_read = vec![false; arguments.len()];
            call::substitute_parameters(&mut value, &mut |at| {
                let argument = &arguments[at];
                if std::mem::replace(&mut is_read[at], true) && ExprRewriteHazards::of(argument, &|_| false).is_volatile
                {
                    return Err(unsupported("reads a volatile argument twice", "assign the argument to a variable"));
                }
                self.parts_left = self.parts_left.checked_sub(node_count(argument)).ok_or_else(|| {
                    Error::new(Code::LimitExceeded, "function arguments are too long, or are used too many times")
                })?;
                Ok(argument.clone())
            })?;
            *expr = value;
            Ok(())
        }
    }
    walk::change(expr, &mut Inliner { parts_left: INLINED_PARTS_MAX })
}

/// The functions that a query calls, not those in their bodies. A call whose overload is not chosen yet counts for all
/// the `overloads::admitted_routines`.
pub(crate) fn called_functions(query: &Query, schema: &dyn Schema) -> Result<BTreeSet<CalledFunction>> {
    struct Finder<'a>(&'a dyn Schema, BTreeSet<CalledFunction>);
    impl Finder<'_> {
        fn names(&self, call: Option<WrittenCall<'_>>) -> Vec<String> {
            let Some(call) = call else { return Vec::new() };
            overloads::admitted_routines(&call.functions, Arguments::of_function(call.arguments), self.0)
        }
    }
    impl RewritingVisitor for Finder<'_> {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            let names = self.names(WrittenCall::of_expr(expr, self.0));
            self.1.extend(names.into_iter().map(|name| CalledFunction { name, in_from: false }));
            Ok(())
        }

        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            let names = self.names(WrittenCall::of_table(factor, self.0));
            self.1.extend(names.into_iter().map(|name| CalledFunction { name, in_from: true }));
            Ok(())
        }
    }
    let mut finder = Finder(schema, BTreeSet::new());
    if schema.has_routines() {
        walk::change(&mut query.clone(), &mut finder)?;
    }
    Ok(finder.1)
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CalledFunction {
    pub name: String,
    pub in_from: bool,
}

/// Fails for a call that the parser qualified as user-defined but that matches no function.
fn check_name(expr: &Expr, schema: &dyn Schema) -> Result<()> {
    let is_for_binder = |name: &Ident| schema.uses_binder() && is_binder_function(&fold_case(name).text);
    let Expr::Function(call) = expr else { return Ok(()) };
    match &call.name.0[..] {
        [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(name)]
            if fold_case(schema).text == PUBLIC_SCHEMA && !is_for_binder(name) =>
        {
            functions::check_supported(&fold_case(name).text).map_err(locate_at_name(Some(name)))
        }
        _ => Ok(()),
    }
}

struct Expansion<'a> {
    site: CallSite<'a>,
    schema: &'a dyn Schema,
    budget: &'a mut ExpansionBudget,
    /// The number of enclosing function calls.
    depth: usize,
    /// The number of enclosing queries.
    query_depth: usize,
    /// Whether the current outermost query calls `pg_typeof`.
    has_type_of: bool,
    /// Whether the statement has a WITH RECURSIVE so far. A correlated LIMIT cannot be planned there.
    has_recursion: bool,
    /// The functions of the current outermost query that may write.
    volatile_calls: Vec<PrivilegeTarget>,
    /// The tables that they may write, once that is needed.
    written: OnceCell<BTreeSet<String>>,
}

impl RewritingVisitor for Expansion<'_> {
    /// Chooses the overloads of the whole statement at once, because the types of arguments depend on their scopes.
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        if (self.depth, self.query_depth) == (0, 0) {
            overloads::choose(query, self.site, self.schema, self.budget)?;
            (self.volatile_calls, self.written) = (volatile_calls(query, self.schema)?, OnceCell::new());
        }
        self.has_recursion |= query.with.as_ref().is_some_and(|with| with.recursive);
        self.query_depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.query_depth -= 1;
        if (self.depth, self.query_depth, self.budget.probe_depth) == (0, 0, 0)
            && std::mem::take(&mut self.has_type_of)
            && self.schema.client_session().is_some()
        {
            type_of::add_inferred_types(query, self.schema)?;
        }
        Ok(())
    }

    /// Names the output column of a call after the function.
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        if self.schema.has_routines() {
            row_outputs::lower(select, self.schema)?;
        }
        for item in &mut select.projection {
            let SelectItem::UnnamedExpr(expr) = &*item else { continue };
            let called = WrittenCall::of_expr(call::naming_part(expr), self.schema);
            let name = called.map(|call| self.schema.split_name(call.sql_name()).1.to_owned());
            let name = name.or_else(|| cast_calls::lowered(call::naming_part(expr), self.schema).map(|(name, _)| name));
            if let Some(name) = name.or_else(|| ExtensionCall::of(expr).map(|call| call.name)) {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&name) };
            }
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.has_type_of |= type_of::argument(expr).is_some();
        let Some(call) = WrittenCall::of_expr(expr, self.schema) else { return self.lower_or_check_name(expr) };
        let (function, arguments) = self.bind(call)?;
        if let (Some(_), Returns::Value(ty), Expr::Function(written)) = (&function.aggregate, &function.returns, &*expr)
        {
            let arguments = aggregates::fold_arguments(written, &function, arguments)?;
            let call = self.interpreted(&function, arguments, vec![(function.sql_name().to_owned(), *ty)]);
            *expr =
                InterpretedCall { is_volatile: aggregates::is_volatile(&function, self.schema), ..call }.into_expr()?;
            return Ok(());
        }
        if let Returns::Value(ty) = function.returns
            && let Some(body) = self.inlined_body(&function)?
        {
            *expr = convert_to_type(FunctionCall { name: function.name.clone(), body, arguments }.into_expr(), ty)?;
            return Ok(());
        }
        let (columns, is_row) = match ResultShape::of(&function, self.schema)? {
            _ if function.has_row_outputs() => return Err(row_outputs::whole_row_error(&function)),
            ResultShape::Void => (Vec::new(), false),
            ResultShape::Scalar(ty) => (vec![(function.sql_name().to_owned(), ty)], false),
            // RETURNS TABLE with one column is a set of its values.
            ResultShape::Row(columns) => (columns, function.table_columns().len() != 1),
            ResultShape::AnyRow => {
                let message = format!("the record of function \"{}\" as a value is not supported", function.sql_name());
                return Err(
                    Error::new(Code::Unsupported, message).with_hint("call it in FROM, with a column definition list")
                );
            }
        };
        *expr = InterpretedCall { is_row, ..self.interpreted(&function, arguments, columns) }.into_expr()?;
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let Some(call) = WrittenCall::of_table(factor, self.schema) else { return Ok(()) };
        if call.is_aggregate() {
            let message = format!("aggregate \"{}\" cannot be called in FROM", call.sql_name());
            return Err(Error::precise(Code::InvalidStatement, model::sqlstate::GROUPING_ERROR, message));
        }
        let (function, arguments) = self.bind(call)?;
        let Some(table) = TableCall::of(factor) else { return Ok(()) };
        let has_ordinality = table.has_ordinality;
        let mut known_as = table.alias.take().unwrap_or_else(|| alias(function.sql_name()));
        let columns = result_columns(&function, &known_as, self.schema)?;
        known_as.columns.iter_mut().for_each(|column| column.data_type = None);
        // The rows of an inlined query have no order.
        let body = if has_ordinality { None } else { self.inlined_body(&function)? };
        *factor = match body {
            Some(body) => {
                let body = if matches!(function.returns, Returns::Value(_)) { as_one_row(body)? } else { body };
                let body = with_columns(*body, &columns)?;
                FunctionCall { name: function.name.clone(), body, arguments }.into_table(known_as)
            }
            None => {
                if let ([(name, _)], true) = (&columns[..], known_as.columns.is_empty()) {
                    known_as.columns.push(TableAliasColumnDef { name: quoted(name), data_type: None });
                }
                let columns = if function.returns == Returns::Nothing { Vec::new() } else { columns };
                let mut called = self.interpreted(&function, arguments, columns).into_table(known_as)?;
                if let TableFactor::Function { with_ordinality, .. } = &mut called {
                    *with_ordinality = has_ordinality;
                }
                called
            }
        };
        Ok(())
    }
}

impl<'a> Expansion<'a> {
    fn new(site: CallSite<'a>, schema: &'a dyn Schema, budget: &'a mut ExpansionBudget) -> Self {
        let (volatile_calls, written) = (Vec::new(), OnceCell::new());
        let (has_type_of, has_recursion) = (false, false);
        Self { site, schema, budget, depth: 0, query_depth: 0, has_type_of, has_recursion, volatile_calls, written }
    }

    /// Whether a VOLATILE function reads a table that the query's functions may write. It must see these rows, and
    /// inlined it would have the query's snapshot.
    fn reads_written_table(&self, function: &Routine) -> bool {
        if self.volatile_calls.is_empty() || !function.is_volatile() || function.needs.is_empty() {
            return false;
        }
        let written = self.written.get_or_init(|| TableUse::of(self.volatile_calls.clone(), self.schema).writes);
        !written.is_empty() && !TableUse::of_routine(&function.name, self.schema).reads.is_disjoint(written)
    }

    /// Handles an expression that calls no user-defined function.
    fn lower_or_check_name(&self, expr: &mut Expr) -> Result<()> {
        if variadic_array(expr).is_some() {
            let message = "VARIADIC is supported only before the last argument of a user-defined routine";
            return Err(Error::new(Code::Unsupported, message).with_hint("list the elements"));
        }
        if let Some((_, cast)) = cast_calls::lowered(expr, self.schema) {
            *expr = cast;
            return Ok(());
        }
        let Some(call) = ExtensionCall::of(expr) else { return check_name(expr, self.schema) };
        call.check_installed(|extension| self.schema.has_extension(extension))?;
        *expr = call.lower()?;
        Ok(())
    }

    /// Returns the function of a call, and a value for each of its inputs. Calls in those values are expanded later by
    /// the tree walk.
    fn bind(&mut self, call: WrittenCall<'_>) -> Result<(Arc<Routine>, Vec<Expr>)> {
        // An expression outside a query has no scope in which the types of its arguments could be found.
        let [function] = &call.functions[..] else { return Err(overloads::undecided_error(call.sql_name())) };
        if function.returns == Returns::Trigger {
            let message = format!("trigger function \"{}\" can only be called by a trigger", function.sql_name());
            return Err(Error::new(Code::Unsupported, message).with_hint("name it in CREATE TRIGGER"));
        }
        let (written, mut arguments) = (Arguments::of_function(call.arguments)?, Vec::new());
        for (source, input) in written.sources(function)?.iter().zip(function.inputs()) {
            let value = match written.value(source, input)? {
                Some(value) => row_arguments::lower(value, input, self.schema)?,
                None => self.default_of(function, input)?,
            };
            arguments.push(convert_to_type(value, input.ty)?);
        }
        Ok((Arc::clone(function), arguments))
    }

    fn default_of(&mut self, function: &Routine, input: &Parameter) -> Result<Expr> {
        let Some(text) = &input.default_expression else { return default_argument(input) };
        self.budget.take_call(text.len())?;
        let mut query = select_expression(stored_default(function, input, self.schema)?)?;
        overloads::choose(&mut query, CallSite::Statement(&[]), self.schema, self.budget)?;
        expression_of(&query).cloned().ok_or_else(|| Error::internal("a default is not an expression"))
    }

    fn interpreted(
        &self,
        function: &Routine,
        arguments: Vec<Expr>,
        mut columns: Vec<(String, ColumnType)>,
    ) -> InterpretedCall {
        // As in PostgreSQL, only the columns of a table or of a definition list keep their lengths and scales.
        let is_declared = match function.returns {
            Returns::RowOf { .. } => false,
            Returns::Record { .. } => function.outputs().next().is_some(),
            _ => true,
        };
        if is_declared {
            columns.iter_mut().for_each(|(_, ty)| *ty = without_modifiers(*ty));
        }
        InterpretedCall {
            function: function.name.clone(),
            arguments,
            columns,
            is_row: matches!(function.returns, Returns::Rows(_) | Returns::Record { .. } | Returns::RowOf { .. }),
            is_set: function.returns.is_set(),
            is_volatile: function.is_volatile(),
            has_effects: function.is_volatile() && TableUse::of_routine(&function.name, self.schema).has_effects,
        }
    }

    /// Returns the query of a function, with the calls within it expanded; None if the call has to be interpreted.
    fn inlined_body(&mut self, function: &Routine) -> Result<Option<Box<Query>>> {
        let schema = self.schema;
        // An interpreted function runs as the caller of the query that it ends up in, and not as this function's owner.
        let is_interpreted = |name: &str| schema.routine(name).is_some_and(|called| called.is_interpreted);
        if function.is_interpreted || function.as_owner && reaches_routine(&function.needs, schema, &is_interpreted) {
            return Ok(None);
        }
        if self.reads_written_table(function) {
            return Ok(None);
        }
        if self.depth >= CALL_DEPTH_MAX {
            let message = format!("functions call one another at most {CALL_DEPTH_MAX} deep");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        self.budget.take_call(function.body.len())?;
        let Some(mut query) = inlinable_query(function, schema)? else { return Ok(None) };
        if !names_stored_objects(&query, function, schema)? {
            return Ok(None);
        }
        // The function's stored privileges lack the overloads created since.
        let chosen = overloads::choose(&mut query, CallSite::Body(function), schema, self.budget)?;
        if !chosen.into_iter().map(PrivilegeTarget::Routine).all(|on| function.needs.iter().any(|need| need.on == on)) {
            return Ok(None);
        }
        if matches!(function.returns, Returns::Value(_)) && !self.has_recursion {
            limit_to_first_row(&mut query, function, schema);
        }
        let mut body = as_body_of_call(query, function)?;
        self.depth += 1;
        walk::change(&mut body, self)?;
        self.depth -= 1;
        if function.as_owner && self.acts_as_caller(&body)? {
            return Ok(None);
        }
        // Qualify the function's tables, so that a WITH of the calling statement cannot hide them.
        views::walk_tables(&mut body, |factor, name| {
            views::qualify(factor, &name);
            Ok(())
        })?;
        Ok(Some(body))
    }

    /// Whether the expanded query of a function, or a view that it reads, would act as the calling statement's role.
    fn acts_as_caller(&mut self, body: &Query) -> Result<bool> {
        let mut whole = body.clone();
        views::expand_views(&mut whole, self.schema, self.budget)?;
        depends_on_current_role(&mut whole, self.schema)
    }
}

/// The type that holds the values of a declared one, whatever its length and scale.
pub(crate) fn without_modifiers(ty: ColumnType) -> ColumnType {
    match ty {
        ColumnType::Varchar { .. } => ColumnType::Text,
        ColumnType::Decimal { precision, scale } => {
            let scale = scale.max(INEXACT_SCALE.min(DECIMAL_PRECISION_MAX - (precision - scale)));
            ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, scale }
        }
        other => other,
    }
}

/// Converts an argument or a result to its declared type. As in PostgreSQL, the declared length and scale neither
/// truncate nor round it.
pub(crate) fn convert_to_type(value: Expr, ty: ColumnType) -> Result<Expr> {
    let quoted_literal = match literal::constant_value(&value) {
        Some(Ok(Value::Text(text))) => Some(text),
        _ => None,
    };
    match (ty, quoted_literal) {
        (ColumnType::Varchar { .. }, _) => cast(value, ColumnType::Text),
        // Keep a CHAR argument a plain literal, so that an index can be used: it is padded when compared with a CHAR
        // column.
        (ColumnType::Char { .. }, Some(text)) => {
            Ok(Expr::Nested(Box::new(literal::expression(&Value::Text(text.trim_end_matches(' ').to_owned())))))
        }
        (ColumnType::Char { .. }, None) => {
            cast(builtin_call(TRIM_PADDING, [cast(value, ColumnType::Text)?]), ColumnType::Text)
        }
        (ColumnType::Decimal { .. }, text) => {
            let number = text.and_then(|text| text.trim().parse().ok()).map(Value::Decimal);
            let inexact = literal::expression(&Value::Text(without_modifiers(ty).to_string()));
            Ok(builtin_call(AS_NUMERIC, [number.as_ref().map_or(value, literal::expression), inexact]))
        }
        _ => cast(value, ty),
    }
}

/// `CAST((value) AS type)`
pub(crate) fn cast(value: Expr, ty: ColumnType) -> Result<Expr> {
    let name: &dyn Display = if ty == ANY_CHAR { &"bpchar" } else { &ty };
    let mut template = parse_query_template(&format!("SELECT CAST(NULL AS {name})"))?;
    if let SetExpr::Select(select) = &mut *template.body
        && let Some(SelectItem::UnnamedExpr(mut cast)) = select.projection.pop()
        && let Expr::Cast { expr: inner, .. } = &mut cast
    {
        **inner = Expr::Nested(Box::new(value));
        return Ok(cast);
    }
    Err(Error::internal(format!("no value can be cast to {ty}")))
}

/// Wraps the query of a scalar function so that it returns exactly one row: NULL if it has none, an error if it has
/// several. The wrapper is an aggregate, below which no condition of the caller is pushed, so it is also a security
/// barrier.
fn as_one_row(mut body: Box<Query>) -> Result<Box<Query>> {
    let is_plain = |value: &Expr| !ExprRewriteHazards::of(value, &|_| false).returns_rows;
    if expression_of(&body).is_some_and(is_plain) {
        return Ok(body);
    }
    let mut query = parse_query_template("SELECT first_value(f.c0), count(*) FROM (SELECT 1) AS f (c0)")?;
    let SetExpr::Select(select) = &mut *query.body else { return Err(Error::internal("generated SQL is not SELECT")) };
    let aggregates = select.projection.drain(..).filter_map(|item| match item {
        SelectItem::UnnamedExpr(aggregate) => Some(aggregate),
        _ => None,
    });
    select.projection = vec![SelectItem::UnnamedExpr(builtin_call(SINGLE_ROW_FUNCTION, aggregates))];
    if let Some(TableFactor::Derived { subquery, .. }) = select.from.first_mut().map(|from| &mut from.relation) {
        std::mem::swap(subquery, &mut body);
    }
    Ok(query)
}

/// The query with these names and types of its columns.
pub(crate) fn with_columns(query: Query, columns: &[(String, ColumnType)]) -> Result<Box<Query>> {
    let (mut items, mut inner) = (Vec::with_capacity(columns.len()), alias("f"));
    for (at, (name, ty)) in columns.iter().enumerate() {
        let own = format!("c{at}");
        items.push(SelectItem::ExprWithAlias { expr: convert_to_type(column("f", &own), *ty)?, alias: quoted(name) });
        inner.columns.push(TableAliasColumnDef { name: quoted(&own), data_type: None });
    }
    Ok(Box::new(select(items, vec![without_joins(derived_table(query, inner))], None)))
}

/// The number of nodes in an expression.
fn node_count(expr: &Expr) -> usize {
    struct Counter(usize);
    impl walk::ReadingVisitor for Counter {
        fn enter_expr(&mut self, _: &Expr) -> Result<()> {
            self.0 += 1;
            Ok(())
        }
    }
    let mut counter = Counter(0);
    let _ = walk::read(expr, &mut counter);
    counter.0
}
