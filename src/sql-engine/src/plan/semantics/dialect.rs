//! The rules that apply only to the statements of PostgreSQL clients, apart from those on time zones.

use crate::plan::replace::{map_keeping_names, rewrite_expressions};
use crate::plan::semantics::time_zones::type_contains;
use datafusion::arrow::datatypes::DataType;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::datasource::source_as_provider;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, cast};
use generics::{Plan, Tree};
use model::{Code, ColumnType, Error};
use postgres::dialect::Dialect;
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arithmetic::as_decimal;
use sql_functions::functions::arrays::{self, dimensions_and_element_type};
use sql_functions::functions::local_time::is_instant;
use sql_functions::functions::markers::CHOOSING_FUNCTIONS;
use sql_functions::functions::{convert, json_build};
use sql_functions::types::arrow_type;

/// Gives expressions the types that they have in PostgreSQL: a date is a TIMESTAMPTZ in `date_trunc` and as the
/// alternative to one, and a sum of BIGINT is a NUMERIC. Our type rules must run next, because they adapt the schemas
/// and the expressions above.
pub fn apply_postgres_types(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let changed = plan.transform_up_deep(&mut |node| {
        let inputs: Vec<&LogicalPlan> = node.inputs();
        let schema = merge_schema(&inputs);
        let retyped = |expr: &Expr| with_postgres_type(expr, &schema, inputs.first().copied());
        let mut is_needed = false;
        node.apply_exprs(&mut |expr| {
            is_needed = is_needed || expr.exists(&mut |part| Ok(retyped(part).is_some()))?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        if !is_needed {
            return Ok(Transformed::no(node));
        }
        let mut rewrite = |part: Expr| Ok(retyped(&part).map_or(Transformed::no(part), Transformed::yes));
        map_keeping_names(node.clone(), &mut |expr| Ok(expr.transform_up(&mut rewrite)?.data)).map(Transformed::yes)
    })?;
    Ok(changed.data)
}

fn with_postgres_type(expr: &Expr, schema: &DFSchema, input: Option<&LogicalPlan>) -> Option<Expr> {
    let as_numeric = |args: &[Expr]| match args {
        [value] if is_bigint(value, input?) => Some(vec![cast(value.clone(), as_decimal(&DataType::Int64)?)]),
        _ => None,
    };
    match expr {
        Expr::ScalarFunction(ScalarFunction { func, args }) if matches!(func.name(), "date_trunc" | "datetrunc") => {
            match &args[..] {
                [unit, day] if is_date(day, schema) => {
                    Some(func.call(vec![unit.clone(), date_as_instant(day, schema)]))
                }
                _ => None,
            }
        }
        Expr::ScalarFunction(call) if CHOOSING_FUNCTIONS.contains(&call.name()) || call.name() == "make_array" => {
            mixes_dates_and_instants(call.args.iter(), schema)
                .then(|| call.func.call(call.args.iter().map(|arg| date_as_instant(arg, schema)).collect()))
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| &**then).chain(case.else_expr.as_deref());
            mixes_dates_and_instants(results, schema).then(|| {
                let mut case = case.clone();
                let results = case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr);
                results.for_each(|result| **result = date_as_instant(result, schema));
                Expr::Case(case)
            })
        }
        Expr::AggregateFunction(call) if call.func.name() == "sum" => as_numeric(&call.params.args).map(|args| {
            let mut call = call.clone();
            call.params.args = args;
            Expr::AggregateFunction(call)
        }),
        Expr::WindowFunction(call) if call.fun.name() == "sum" => as_numeric(&call.params.args).map(|args| {
            let mut call = call.clone();
            call.params.args = args;
            Expr::WindowFunction(call)
        }),
        _ => None,
    }
}

fn is_date(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(DataType::Date32))
}

fn date_as_instant(expr: &Expr, schema: &DFSchema) -> Expr {
    if is_date(expr, schema) { cast(expr.clone(), arrow_type(ColumnType::TimestampTz)) } else { expr.clone() }
}

/// DataFusion's common type of such values has no time zone.
fn mixes_dates_and_instants<'e>(mut values: impl Iterator<Item = &'e Expr> + Clone, schema: &DFSchema) -> bool {
    values.clone().any(|value| is_date(value, schema))
        && values.any(|it| it.get_type(schema).is_ok_and(|ty| is_instant(&ty)))
}

/// Whether an expression is a BIGINT in PostgreSQL too. The engine also gives that type to small literals and to series.
fn is_bigint(expr: &Expr, input: &LogicalPlan) -> bool {
    let has_bigint_operand = || {
        let mut is_found = false;
        // The visitor never fails.
        _ = expr.apply(&mut |part| {
            if std::ptr::eq(part, expr) {
                return Ok(TreeNodeRecursion::Continue);
            }
            is_found = is_found || is_bigint(part, input);
            Ok(TreeNodeRecursion::Jump)
        });
        is_found
    };
    matches!(expr.get_type(input.schema()), Ok(DataType::Int64))
        && match expr {
            Expr::Column(column) => {
                input.schema().maybe_index_of_column(column).is_some_and(|at| is_bigint_column(input, at))
            }
            Expr::Literal(ScalarValue::Int64(Some(number)), _) => i32::try_from(*number).is_err(),
            Expr::Cast(_) => true,
            Expr::AggregateFunction(call) if ["count", "sum"].contains(&call.func.name()) => true,
            _ => has_bigint_operand(),
        }
}

fn is_bigint_column(plan: &LogicalPlan, at: usize) -> bool {
    match plan {
        // Series and the catalog's tables are generated, and have narrower types in PostgreSQL.
        LogicalPlan::TableScan(scan) => {
            source_as_provider(&scan.source).is_ok_and(|provider| provider.downcast_ref::<StreamingTable>().is_none())
        }
        LogicalPlan::Projection(projection) => {
            projection.expr.get(at).is_some_and(|it| is_bigint(it, &projection.input))
        }
        LogicalPlan::Aggregate(groups) => {
            let aggregate = (at + groups.aggr_expr.len()).checked_sub(groups.schema.fields().len());
            let expr = aggregate.map_or_else(|| groups.group_expr.get(at), |at| groups.aggr_expr.get(at));
            expr.is_some_and(|expr| is_bigint(expr, &groups.input))
        }
        LogicalPlan::Union(union) => union.inputs.iter().any(|input| is_bigint_column(input, at)),
        // The columns of the other nodes begin with those of their inputs.
        _ => {
            let inputs = plan.inputs().into_iter();
            let mut columns = inputs.flat_map(|input| (0..input.schema().fields().len()).map(move |at| (input, at)));
            columns.nth(at).is_some_and(|(input, at)| is_bigint_column(input, at))
        }
    }
}

/// The text formats that a session can choose apply to results, but are not implemented for conversions in SQL.
///
/// Errors: `Unsupported` if the plan converts a value to text whose format the session has changed.
pub fn check_text_formats(plan: LogicalPlan, dialect: Dialect) -> DfResult<LogicalPlan> {
    type AppliesTo = fn(&DataType) -> bool;
    let formats: [(bool, &str, AppliesTo); 3] = [
        (dialect.rounds_floats, "extra_float_digits", DataType::is_floating),
        (dialect.escapes_bytes, "bytea_output", DataType::is_binary),
        (dialect.has_iso_intervals, "IntervalStyle", |ty| matches!(ty, DataType::Interval(_))),
    ];
    if formats.iter().all(|(is_changed, ..)| !is_changed) {
        return Ok(plan);
    }
    rewrite_expressions(plan, &|expr, schema| {
        for ty in formatted_operands(expr, schema).iter().filter_map(|operand| operand.get_type(schema).ok()) {
            if let Some((_, name, _)) =
                formats.iter().find(|(is_changed, _, test)| *is_changed && type_contains(&ty, *test))
            {
                let message = format!("this conversion to text is supported only if {name} has its default value");
                return Err(to_datafusion_error(
                    Error::new(Code::Unsupported, message).with_hint(format!("RESET {name}")),
                ));
            }
        }
        Ok(None)
    })
}

/// Returns the operands of which an expression uses the text format.
fn formatted_operands<'e>(expr: &'e Expr, schema: &DFSchema) -> &'e [Expr] {
    const FUNCTIONS: [&str; 8] = [
        convert::NAME,
        arrays::NAME,
        "array_to_string",
        "concat",
        "concat_ws",
        "format",
        "quote_literal",
        "quote_nullable",
    ];
    let operands = match expr {
        Expr::Cast(Cast { expr, .. }) => std::slice::from_ref(&**expr),
        Expr::ScalarFunction(call)
            if FUNCTIONS.contains(&call.name()) || json_build::converts_arguments_to_json(call.name()) =>
        {
            &call.args[..]
        }
        _ => return &[],
    };
    if expr.get_type(schema).is_ok_and(|ty| dimensions_and_element_type(&ty).1.is_string()) { operands } else { &[] }
}
