//! Resolves calls of built-in functions in FROM. Their arguments may read the earlier tables of the same FROM.
//!
//! | as written                            | as planned                                                       |
//! |---------------------------------------|------------------------------------------------------------------|
//! | `unnest(a, b)`                        | the same                                                         |
//! | `generate_series(1, 9)`               | the same: its rows are generated as they are read                |
//! | `generate_series(1, t.n)`             | `LATERAL (SELECT unnest(series_as_array(1, t.n)))`               |
//! | `unnest(a, b) WITH ORDINALITY`        | the fields of `unnest(numbered_rows(a, b))`                      |
//! | `pg_options_to_table(a)`              | the elements of `numbered_rows(a)`, each split at its `=`        |
//! | `jsonb_each(t.a)`                     | `unnest` of the arrays of `sql_syntax::json_rows`                    |
//! | `json_to_record(t.a) AS r (b INT)`    | see `json_records`                                               |
//! | `lower(t.a)`                          | `LATERAL (SELECT lower(t.a))`                                    |

use crate::resolve::Resolver;
use crate::resolve::calls::ArgumentNames;
use crate::resolve::from::apply_alias;
use crate::resolve::json_records::{records_query, take_table_columns};
use crate::resolve::labels::values_column_name;
use crate::resolve::outputs::Output;
use crate::resolve::scope::{Column, Relation, Scope};
use crate::rewrite::{binary, call, literal_one, text};
use model::{Code, Error, Result, Value};
use sql_cluster::Schema;
use sql_functions::functions::series;
use sql_syntax::array_rows::{NUMBERED_ROWS, numbered_field};
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::json_rows::{JsonRows, populates_records, returns_records};
use sql_syntax::parts::{alias, column, derived_table, lateral_table_if, quoted, select, without_joins};
use sql_syntax::set_functions::{self, EXPAND_ARRAY, EXPANDED_FIELDS, UNNEST};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr, ObjectName, Query, SelectItem, TableAlias,
    TableAliasColumnDef, TableFactor, TableFunctionArgs,
};

/// The default name of the column that WITH ORDINALITY adds.
pub const ORDINALITY_COLUMN: &str = "ordinality";
/// Returns the elements of an array of `name=value` as rows with the columns `OPTION_COLUMNS`.
const OPTIONS_TO_TABLE: &str = "pg_options_to_table";
const OPTION_COLUMNS: [&str; 2] = ["option_name", "option_value"];

/// A call in FROM, whichever way the parser has represented it.
struct TableCall {
    name: String,
    arguments: Vec<Expr>,
    has_ordinality: bool,
    alias: Option<TableAlias>,
    /// The columns of a function that reads records from JSON.
    record_columns: Option<Vec<TableAliasColumnDef>>,
}

impl TableCall {
    /// Returns the call that an item of FROM makes, if any.
    ///
    /// Errors: `InvalidStatement` for an argument that is not a plain value.
    fn of(factor: &TableFactor) -> Result<Option<Self>> {
        let (name, arguments, with_ordinality, alias) = match factor {
            TableFactor::Table { name, args: Some(TableFunctionArgs { args, .. }), with_ordinality, alias, .. }
            | TableFactor::Function { name, args, with_ordinality, alias, .. } => {
                let function = name.0.last().and_then(|part| part.as_ident()).map(|name| fold_case(name).text);
                (function.unwrap_or_default(), plain_arguments(name, args)?, with_ordinality, alias)
            }
            TableFactor::UNNEST { array_exprs, with_ordinality, alias, .. } => {
                (UNNEST.to_owned(), array_exprs.clone(), with_ordinality, alias)
            }
            _ => return Ok(None),
        };
        Ok(Some(Self { name, arguments, has_ordinality: *with_ordinality, alias: alias.clone(), record_columns: None }))
    }

    fn table_name(&self) -> String {
        self.alias.as_ref().map_or_else(|| self.name.clone(), |alias| fold_case(&alias.name).text)
    }

    fn find_record_columns(&mut self, schema: &dyn Schema) -> Result<()> {
        if populates_records(&self.name) {
            self.record_columns = Some(take_table_columns(&self.name, &mut self.arguments, schema)?);
        } else if returns_records(&self.name) {
            self.record_columns = Some(self.alias.as_ref().map(|alias| alias.columns.clone()).unwrap_or_default());
        }
        if self.record_columns.is_some() && self.has_ordinality {
            return Err(Error::new(Code::Unsupported, format!("{} WITH ORDINALITY is not supported", self.name)));
        }
        Ok(())
    }

    /// Returns the default names of the columns. A single column is named after the table.
    fn column_names(&self) -> Vec<String> {
        if let Some(columns) = &self.record_columns {
            return columns.iter().map(|column| fold_case(&column.name).text).collect();
        }
        let mut names = match self.name.as_str() {
            UNNEST => vec![self.table_name(); self.arguments.len()],
            EXPAND_ARRAY => EXPANDED_FIELDS.map(str::to_owned).to_vec(),
            OPTIONS_TO_TABLE => OPTION_COLUMNS.map(str::to_owned).to_vec(),
            name => {
                JsonRows::of(name).map_or_else(|| vec![self.table_name()], |it| it.column_names(&self.table_name()))
            }
        };
        names.extend(self.has_ordinality.then(|| ORDINALITY_COLUMN.to_owned()));
        names
    }
}

fn plain_arguments(name: &ObjectName, args: &[FunctionArg]) -> Result<Vec<Expr>> {
    let plain = |arg: &FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Ok(value.clone()),
        _ => Err(Error::new(Code::InvalidStatement, format!("{name} takes only positional value arguments"))),
    };
    args.iter().map(plain).collect()
}

impl Resolver<'_> {
    /// Resolves a call in FROM. Returns None for any other table factor.
    pub fn resolve_table_function(
        &mut self,
        factor: &mut TableFactor,
        before: &mut Vec<Scope>,
    ) -> Result<Option<Scope>> {
        let Some(mut called) = TableCall::of(factor)? else { return Ok(None) };
        let has_schema =
            matches!(factor, TableFactor::Table { name, .. } | TableFactor::Function { name, .. } if name.0.len() > 1);
        let is_built_in = !has_schema && sql_syntax::functions::is_callable_by_users(&called.name);
        let is_user_defined = !is_built_in && !self.schema.routines_named(&called.name).is_empty();
        if !is_user_defined {
            sql_syntax::functions::check_supported(&called.name)?;
            called.find_record_columns(self.schema)?;
        }
        if (self.is_aggregate)(&called.name) {
            return Err(Error::new(Code::InvalidStatement, "an aggregate cannot be used in FROM"));
        }
        self.with_lateral_scope(before, |resolver| resolver.resolve_exprs(&mut called.arguments))?;
        self.check_no_aggregate_or_window("the arguments of a function in FROM", &called.arguments)?;
        let read = ArgumentNames::of(&mut called.arguments)?;
        let mut is_constant = !read.reads_outer_column();
        for value in &called.arguments {
            let contents = ExprRewriteHazards::of(value, self.is_aggregate);
            is_constant &=
                !contents.has_subquery && !contents.has_interpreted_call && !self.reads_varying_parameter(value)?;
        }
        // The table of a series is built before types are known, and so cannot be given the session's time zone.
        let has_number_step = called
            .arguments
            .get(2)
            .is_none_or(|step| matches!(literal::constant_value(step), Some(Ok(Value::Integer(_)))));
        let is_streamed = is_constant && (has_number_step || self.schema.time_zone().is_utc());
        let is_planned_as_written = called.name == UNNEST || called.name == series::NAME && is_streamed;
        let planned = self.unique_table_name(&called.table_name(), before);
        if is_user_defined || is_planned_as_written && !called.has_ordinality {
            return Ok(Some(keep_call(factor, called, planned)));
        }
        let output = |(at, name)| Output { name, planned: values_column_name(at) };
        let outputs = called.column_names().into_iter().enumerate().map(output).collect();
        let columns = apply_alias(called.alias.as_ref(), outputs)?;
        let mut beside = before.iter().flat_map(|scope| &scope.relations);
        let is_lateral = beside.any(|relation| read.qualifiers.contains(&relation.planned));
        let inner = self.unique_table_name("__numbered", before);
        let rows = match &called.record_columns {
            Some(columns) => records_query(&called.name, &called.arguments, columns, &inner, self.schema)?,
            None => rows_query(&called, &inner),
        };
        *factor = lateral_table_if(is_lateral, rows, alias(&planned));
        let mut relation = Relation::new(Some(called.table_name()), planned, columns);
        // The name of the table stands for its only value, although the column is called `value`.
        if let ([only], Some(_)) = (&relation.columns[..], JsonRows::of(&called.name))
            && only.name != called.table_name()
        {
            relation.hidden.push(Column { name: called.table_name(), expr: only.expr.clone() });
        }
        Ok(Some(Scope::of(relation)))
    }
}

/// Writes a resolved call back into FROM, with names for its columns, and returns its scope.
fn keep_call(factor: &mut TableFactor, called: TableCall, planned: String) -> Scope {
    let (name, width) = (called.table_name(), called.column_names().len());
    let mut columns: Vec<String> =
        called.alias.iter().flat_map(|alias| &alias.columns).map(|column| fold_case(&column.name).text).collect();
    columns.resize(width.max(columns.len()), name.clone());
    let inner: Vec<String> =
        if width == 1 { columns.clone() } else { (0..columns.len()).map(values_column_name).collect() };
    let definition = |name: &String| TableAliasColumnDef { name: quoted(name), data_type: None };
    let named = Some(TableAlias { columns: inner.iter().map(definition).collect(), ..alias(&planned) });
    match factor {
        TableFactor::Table { args: Some(TableFunctionArgs { args, .. }), alias, .. }
        | TableFactor::Function { args, alias, .. }
            if called.name != UNNEST =>
        {
            let unnamed = |value| FunctionArg::Unnamed(FunctionArgExpr::Expr(value));
            (*args, *alias) = (called.arguments.into_iter().map(unnamed).collect(), named);
        }
        _ => {
            *factor = TableFactor::UNNEST {
                alias: named,
                array_exprs: called.arguments,
                with_offset: false,
                with_offset_alias: None,
                with_ordinality: false,
            }
        }
    }
    Scope::of(Relation::new(Some(name), planned, columns.into_iter().zip(inner)))
}

/// Returns the query with the rows of a call. `inner` is an unused table name.
fn rows_query(called: &TableCall, inner: &str) -> Query {
    let row_of = |values: Vec<Expr>, from| {
        let item = |(at, expr)| SelectItem::ExprWithAlias { expr, alias: quoted(&values_column_name(at)) };
        select(values.into_iter().enumerate().map(item).collect(), from, None)
    };
    let json = JsonRows::of(&called.name);
    let typed = |at: usize, element: Expr| match json {
        Some(json) => json.typed(at, element),
        None => element,
    };
    let listed = set_functions::rows_as_array(&called.name, &called.arguments).map(|array| vec![array]);
    let arrays = match listed.or_else(|| Some(json?.arrays(&called.arguments))) {
        Some(arrays) => arrays,
        None if called.name == UNNEST => called.arguments.clone(),
        None if called.name == OPTIONS_TO_TABLE && called.arguments.len() == 1 => called.arguments.clone(),
        None => {
            let value = call(&called.name, called.arguments.clone());
            let first = called.has_ordinality.then(|| cast_to_bigint(literal_one()));
            return row_of(std::iter::once(value).chain(first).collect(), Vec::new());
        }
    };
    if !called.has_ordinality && arrays.len() == 1 && !matches!(called.name.as_str(), EXPAND_ARRAY | OPTIONS_TO_TABLE) {
        let rows = if json.is_some() { call(&called.name, called.arguments.clone()) } else { call(UNNEST, arrays) };
        return row_of(vec![rows], Vec::new());
    }
    let field = |row: Expr, name: &str| call("get_field", vec![row, text(name)]);
    let of_row = |at: usize| field(column(inner, &values_column_name(0)), &numbered_field(at));
    let mut values: Vec<Expr> = match called.name.as_str() {
        EXPAND_ARRAY => EXPANDED_FIELDS.iter().map(|name| field(of_row(0), name)).collect(),
        OPTIONS_TO_TABLE => split_option(&of_row(0)),
        _ => (0..arrays.len()).map(|at| typed(at, of_row(at))).collect(),
    };
    values.extend(called.has_ordinality.then(|| of_row(arrays.len())));
    let rows = row_of(vec![call(UNNEST, vec![call(NUMBERED_ROWS, arrays)])], Vec::new());
    row_of(values, vec![without_joins(derived_table(rows, alias(inner)))])
}

/// Returns the name and the value of `name=value`. Without `=`, the value is NULL.
fn split_option(option: &Expr) -> Vec<Expr> {
    let sign = call("strpos", vec![option.clone(), text("=")]);
    let sign = call("nullif", vec![sign, literal::expression(&Value::Integer(0))]);
    vec![
        call("split_part", vec![option.clone(), text("="), literal_one()]),
        call("substr", vec![option.clone(), binary(sign, BinaryOperator::Plus, literal_one())]),
    ]
}

fn cast_to_bigint(value: Expr) -> Expr {
    let (expr, data_type) = (Box::new(value), DataType::BigInt(None));
    Expr::Cast { kind: CastKind::Cast, expr, data_type, array: false, format: None }
}
