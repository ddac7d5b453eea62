//! Applies PostgreSQL's type rules to expressions, including the rules for types that DataFusion does not know.
//!
//! Runs on the planner's output, before DataFusion's type coercion.
//!
//! | expression                                  | becomes                                                   |
//! |---------------------------------------------|-----------------------------------------------------------|
//! | `as_written`, except in windows             | its first argument                                        |
//! | CAST that rounds, pads, truncates or parses | `convert_to`                                              |
//! | arithmetic                                  | the function for the operand types                        |
//! | `- integer`                                 | a subtraction that fails on overflow                      |
//! | a comparison of CHAR(n)                     | both sides without padding, or a literal padded to n      |
//! | CHAR(n) in a string function or `\|\|`      | the value without padding                                 |
//! | `\|\|`, except of arrays                    | `concatenate` of the operands cast to text                |
//! | `concat`, `concat_ws`                       | the same with arguments cast to text; booleans `t` or `f` |
//! | DataFusion's functions                      | the same with a limit on the result size                  |
//! | a long string literal                       | a constant that all rows share                            |
//! | a UUID compared with a string               | the string in canonical UUID form                         |
//! | a number, date etc. with a string literal   | the literal converted to the other side's type            |
//! | a string literal in `coalesce` and the like | the literal converted to the type of the other values     |
//! | a number with any other string              | an error, as in PostgreSQL                                |
//! | a number with a date or a boolean etc.      | an error, as in PostgreSQL                                |
//! | `IS TRUE`, `IS NOT FALSE` etc.              | `IS [NOT] DISTINCT FROM` TRUE or FALSE                    |
//! | a number with a REAL or DOUBLE PRECISION    | a float                                                   |
//! | CHAR(n) in aggregates, windows and CASE     | the value without padding                                 |
//! | the columns of USING, INTERSECT, EXCEPT     | ordinary comparisons                                      |
//! | the sides of IN, ANY, ALL (subquery)        | values of one type                                        |
//! | an INTERVAL in ORDER BY, `min` and `max`    | its length                                                |
//! | `IS NOT DISTINCT FROM` of two columns       | equalities of non-NULL values                             |
//! | WHERE or HAVING that is not a boolean       | an error                                                  |

use crate::plan::semantics::comparisons::{
    check_comparable, coerce_case_literals, coerce_comparison, coerce_for_elements, coerce_in_list, coerce_in_subquery,
    coerce_literals, coerce_to_common_float, common_char_type, field_of, quantified_comparison, restore_type_mark,
    rewrite_nullif, unpadded,
};
use crate::plan::semantics::range_frames;
use crate::plan::semantics::set_operations;
use crate::plan::semantics::shared_values;
use crate::plan::semantics::{decimal_values, evaluation_order, float_values};
use crate::plan::unnest::{null_safe_equalities, refresh_outer_types, subquery_of};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::functions::core::greatest;
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::expr::{AggregateFunction, AggregateFunctionParams, Case, Cast, InList, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::utils::{conjunction, merge_schema};
use datafusion::logical_expr::{
    Between, BinaryExpr, Expr, ExprSchemable, Join, Like, LogicalPlan, Operator, ScalarUDF, binary_expr, cast, lit,
};
use datafusion::scalar::ScalarValue;
use generics::{Plan, Tree};
use model::{Code, ColumnType, Error};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::concat::concatenated;
use sql_functions::functions::interpreted::callee_of;
use sql_functions::functions::rounded_product::ProductScale;
use sql_functions::functions::{
    arithmetic, byte_length, byte_parts, catalog, convert, floats, interval_length, is_own_function, json_build,
    markers, quantified, wrong_types_error,
};
use sql_functions::limits::value_size::with_size_limit;
use sql_functions::types::column_type_from_metadata;
use sql_syntax::call::AS_NUMERIC;
use std::sync::Arc;

/// The maximum number of extra passes after types have changed.
const ROUNDS_MAX: usize = 8;

/// Functions whose CHAR(n) arguments keep their padding.
const KEEP_PADDING: [&str; 6] =
    ["regex_operator", "domain_value", "octet_length", "convert_to", "only_row", "trim_padding"];

/// Functions whose arguments are all of one type.
const SAME_TYPE_FUNCTIONS: [&str; 5] = ["coalesce", "nullif", "greatest", "least", "make_array"];

/// Functions of flat arrays of numbers. DataFusion accepts nested arrays for them, and then fails an assertion.
const VECTOR_FUNCTIONS: [&str; 9] = [
    "array_add",
    "array_avg",
    "array_normalize",
    "array_product",
    "array_scale",
    "array_subtract",
    "array_sum",
    "cosine_distance",
    "inner_product",
];

/// A string literal with more bytes than this is shared by all rows instead of being copied.
const COPIED_LITERAL_MAX: usize = 1024;

/// Applies our type semantics to an expression without columns.
///
/// Errors: `WrongType`.
pub fn apply_type_rules_to_constant(expr: Expr) -> DfResult<Expr> {
    let schema = DFSchema::empty();
    expr.transform_up(&mut |part| rewrite(part, &schema)).map(|changed| changed.data)
}

/// Applies our type semantics to the expressions of a plan, and of the subqueries in it.
///
/// Errors: `WrongType`.
pub fn apply_type_rules(plan: LogicalPlan, products: &ProductScale) -> DfResult<LogicalPlan> {
    let mut plan = apply_once(plan, products)?;
    // Types that changed may change others, at most through all levels of subqueries.
    for _ in 0..ROUNDS_MAX {
        let refreshed = refresh_outer_types(plan)?;
        plan = refreshed.data;
        if !refreshed.transformed {
            break;
        }
        plan = apply_once(plan, products)?;
    }
    Ok(plan)
}

/// Rounds the count of a LIMIT or an OFFSET if it is a decimal or a float.
fn rounded_count(count: Expr, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    if !count.get_type(schema).is_ok_and(|ty| ty.is_numeric() && !ty.is_integer()) {
        return Ok(Transformed::no(count));
    }
    Ok(Transformed::yes(rewrite(cast(count, DataType::Int64), schema)?.data))
}

fn apply_once(plan: LogicalPlan, products: &ProductScale) -> DfResult<LogicalPlan> {
    let rewrite =
        |part: Expr, schema: &DFSchema| rewrite(part, schema)?.transform_data(|part| Ok(products.apply(part, schema)));
    let applied = plan.transform_up_deep(&mut |node| {
        if let LogicalPlan::Filter(filter) = &node {
            check_boolean(&filter.predicate, filter.input.schema())?;
        }
        let node = match &node {
            LogicalPlan::Values(values) => float_values::restore_floats_in_values(values)?.unwrap_or(node),
            _ => node,
        };
        let node = match &node {
            LogicalPlan::Values(values) => decimal_values::widen_columns(values)?.unwrap_or(node),
            _ => node,
        };
        let schema = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let is_window = matches!(node, LogicalPlan::Window(_));
        let is_values = matches!(node, LogicalPlan::Values(_));
        let is_sort = matches!(node, LogicalPlan::Sort(_));
        let is_limit = matches!(node, LogicalPlan::Limit(_));
        let mut renamed = |expr: Expr| {
            let name = names.save(&expr);
            // The columns of VALUES keep their planned types, but `'a' || 1` becomes a string of the other type.
            let is_utf8_cell = is_values && matches!(expr.get_type(&schema), Ok(DataType::Utf8));
            let expr = expr.transform_up(&mut |part| match convert::unwrap_as_written(&part) {
                // Keep the wrapper in windows: if two became equal, DataFusion would mistake them for a common
                // subexpression.
                Some(_) if is_window => Ok(Transformed::no(part)),
                Some(cast) => Ok(Transformed::yes(cast.clone())),
                None if is_values => rewrite(part, &schema),
                None => rewrite(part, &schema)?.transform_data(|part| Ok(share_long_literal(part))),
            })?;
            let expr = expr.update_data(|expr| {
                match is_utf8_cell && matches!(expr.get_type(&schema), Ok(DataType::Utf8View)) {
                    true => Expr::Cast(Cast::new(Box::new(expr), DataType::Utf8)),
                    false => expr,
                }
            });
            Ok(expr.update_data(|expr| name.restore(expr)))
        };
        let node = node.map_exprs(&mut |expr| match expr {
            // The members of a grouping set have names, but the set itself has none.
            Expr::GroupingSet(_) => expr.map_children(&mut renamed),
            expr if is_sort => renamed(expr)?.transform_data(|expr| Ok(by_length(expr, &schema))),
            expr if is_limit => renamed(expr)?.transform_data(|count| rounded_count(count, &schema)),
            expr => renamed(expr),
        })?;
        let node = node.map_data(LogicalPlan::recompute_schema)?.transform_data(range_frames::widen_sort_key_types)?;
        match node.data {
            LogicalPlan::Union(union) => Ok(Transformed::yes(LogicalPlan::Union(set_operations::coerce_union(union)?))),
            LogicalPlan::RecursiveQuery(query) => {
                Ok(Transformed::yes(LogicalPlan::RecursiveQuery(set_operations::coerce_recursive_query(query)?)))
            }
            LogicalPlan::Join(join) => {
                let typed = set_operations::coerce_intersect_or_except(join)?;
                let (join, is_changed) = coerce_join_keys(typed.data)?;
                let is_changed = is_changed || typed.transformed || node.transformed;
                match set_operations::keeps_duplicates(&join) {
                    true => Ok(Transformed::yes(set_operations::join_duplicates_one_to_one(join)?)),
                    false => Ok(Transformed::new_transformed(LogicalPlan::Join(join), is_changed)),
                }
            }
            data => Ok(Transformed::new_transformed(data, node.transformed)),
        }
    })?;
    Ok(applied.data)
}

/// Converts the key pairs of a join as for a comparison. Also returns whether any changed.
fn coerce_join_keys(mut join: Join) -> DfResult<(Join, bool)> {
    let mut is_changed = false;
    for (left, right) in &mut join.on {
        let (Some(l), Some(r)) = (field_of(left, join.left.schema()), field_of(right, join.right.schema())) else {
            continue;
        };
        check_comparable(&l, &r)?;
        if column_type_from_metadata(&l) == column_type_from_metadata(&r) && l.data_type() == r.data_type() {
            continue;
        }
        let is_char = |field: &Field| matches!(column_type_from_metadata(field), Some(ColumnType::Char { .. }));
        if is_char(&l) || is_char(&r) {
            let sides = (unpadded(left.clone(), join.left.schema()), unpadded(right.clone(), join.right.schema()));
            is_changed |= sides.0 != *left || sides.1 != *right;
            (*left, *right) = sides;
        } else if floats::is_float_and_exact(l.data_type(), r.data_type()) {
            *left = floats::as_float(left.clone(), l.data_type(), &DataType::Float64);
            *right = floats::as_float(right.clone(), r.data_type(), &DataType::Float64);
            is_changed = true;
        }
    }
    Ok((join, is_changed))
}

fn check_boolean(predicate: &Expr, schema: &DFSchema) -> DfResult<()> {
    match predicate.get_type(schema) {
        Ok(ty) if !matches!(ty, DataType::Boolean | DataType::Null) => {
            Err(to_datafusion_error(Error::new(Code::WrongType, "a condition must be a boolean")))
        }
        _ => Ok(()),
    }
}

fn rewrite(expr: Expr, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    match expr {
        Expr::Cast(written) => Ok(Transformed::yes(rewrite_cast(written, schema))),
        Expr::Case(mut case) => {
            coerce_case_literals(&mut case, schema);
            let (case, mark) = rewrite_case(case, schema)?;
            let settled = arithmetic::unify_case_branches(case, schema)?;
            let is_changed = settled.transformed || mark.is_some();
            Ok(Transformed::new_transformed(restore_type_mark(settled.data, mark), is_changed))
        }
        Expr::AggregateFunction(call) if references_only_outer(&call.params, schema) => {
            let message = "an aggregate over only columns of an outer query is not supported";
            let error = Error::new(Code::Unsupported, message);
            Err(to_datafusion_error(
                error.with_hint("compute it in the outer query, in a derived table or a CTE, and use its column here"),
            ))
        }
        // Leave `grouping` unchanged: its arguments must stay equal to the GROUP BY keys.
        Expr::AggregateFunction(call) if call.func.name() == "grouping" => {
            Ok(Transformed::no(Expr::AggregateFunction(call)))
        }
        Expr::AggregateFunction(mut call) => {
            call.params.args = coerce_aggregate_arguments(call.func.name(), call.params.args, schema)?;
            if !call.params.distinct && !call.func.supports_within_group_clause() {
                let keys = call.params.order_by.iter_mut().map(|key| &mut key.expr);
                keys.for_each(|key| *key = by_length(std::mem::take(key), schema).data);
            }
            call.params.order_by.iter_mut().for_each(|key| key.expr = unpadded(std::mem::take(&mut key.expr), schema));
            let call = extreme_of_intervals(call, schema);
            Ok(Transformed::yes(Expr::AggregateFunction(evaluation_order::guard_aggregate_arguments(call, schema))))
        }
        Expr::WindowFunction(mut call) => {
            call.params.args = coerce_aggregate_arguments(call.fun.name(), call.params.args, schema)?;
            let sorted = call.params.order_by.iter_mut().map(|sort| &mut sort.expr);
            sorted.chain(&mut call.params.partition_by).for_each(|expr| {
                *expr = by_length(std::mem::take(expr), schema).data;
            });
            Ok(Transformed::yes(Expr::WindowFunction(evaluation_order::guard_window_arguments(call, schema))))
        }
        Expr::Negative(inner) => {
            match inner.get_type(schema).ok().and_then(|ty| arithmetic::negated(*inner.clone(), &ty)) {
                Some(negated) => Ok(Transformed::yes(negated)),
                None => Ok(Transformed::no(Expr::Negative(inner))),
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
            let (left, right) = (unpadded(*left, schema), unpadded(*right, schema));
            let types = [&left, &right].map(|side| side.get_type(schema).unwrap_or(DataType::Null));
            Ok(Transformed::yes(match types {
                types if types.iter().any(DataType::is_nested) => binary_expr(left, Operator::StringConcat, right),
                types if types.iter().any(DataType::is_string) => {
                    concatenated(as_text(left, schema), as_text(right, schema))
                }
                _ => concatenated(left, right),
            }))
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(op) => {
            let (left, right) = coerce_comparison(*left, *right, schema)?;
            if let (Operator::IsNotDistinctFrom, Some(same)) = (op, not_distinct_as_equalities(&left, &right, schema)) {
                return Ok(Transformed::yes(same));
            }
            Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))))
        }
        Expr::Between(Between { expr, negated, low, high }) => {
            let (first, low) = coerce_comparison(*expr.clone(), *low, schema)?;
            let (second, high) = coerce_comparison(*expr, *high, schema)?;
            if first == second {
                let between = Between::new(Box::new(first), negated, Box::new(low), Box::new(high));
                return Ok(Transformed::yes(Expr::Between(between)));
            }
            let in_range = first.gt_eq(low).and(second.lt_eq(high));
            Ok(Transformed::yes(if negated { Expr::Not(Box::new(in_range)) } else { in_range }))
        }
        Expr::BinaryExpr(_) => arithmetic::replan_arithmetic(expr, schema),
        Expr::InList(InList { expr, list, negated }) => {
            coerce_in_list(*expr, list, negated, schema).map(Transformed::yes)
        }
        Expr::InSubquery(membership) => coerce_in_subquery(membership, schema),
        Expr::SetComparison(comparison) => quantified_comparison(comparison, schema),
        Expr::ScalarFunction(ScalarFunction { func, args }) if !KEEP_PADDING.contains(&func.name()) => {
            rewrite_function(func, args, schema).map(Transformed::yes)
        }
        Expr::IsTrue(inner) => rewrite_boolean_test(*inner, Operator::IsNotDistinctFrom, true, schema),
        Expr::IsFalse(inner) => rewrite_boolean_test(*inner, Operator::IsNotDistinctFrom, false, schema),
        Expr::IsNotTrue(inner) => rewrite_boolean_test(*inner, Operator::IsDistinctFrom, true, schema),
        Expr::IsNotFalse(inner) => rewrite_boolean_test(*inner, Operator::IsDistinctFrom, false, schema),
        Expr::IsUnknown(inner) => Ok(Transformed::yes(boolean(*inner, schema)?.is_null())),
        Expr::IsNotUnknown(inner) => Ok(Transformed::yes(boolean(*inner, schema)?.is_not_null())),
        Expr::Like(like) => {
            check_text(&like, schema)?;
            let pattern = Box::new(unpadded(*like.pattern.clone(), schema));
            Ok(Transformed::yes(Expr::Like(Like { pattern, ..like })))
        }
        other => Ok(Transformed::no(other)),
    }
}

fn rewrite_cast(written: Cast, schema: &DFSchema) -> Expr {
    let is_null = || written.expr.get_type(schema).is_ok_and(|ty| ty.is_null());
    let converted = match column_type_from_metadata(&written.field) {
        // DataFusion's CAST would give a plain string.
        Some(ty @ (ColumnType::Uuid | ColumnType::Json)) if written.field.data_type().is_string() && is_null() => {
            Some(convert::convert_to(cast(written.expr.as_ref().clone(), DataType::Utf8View), ty))
        }
        _ => convert::rewrite_cast(&written, schema),
    };
    // Drop the metadata that records the type as it was written.
    converted.unwrap_or_else(|| Expr::Cast(Cast::new(written.expr, written.field.data_type().clone())))
}

/// Rewrites a function call, converting its arguments by the rules for comparison and for output as text.
fn rewrite_function(func: Arc<ScalarUDF>, mut args: Vec<Expr>, schema: &DFSchema) -> DfResult<Expr> {
    let func = byte_parts::choose_overload(&func, &args, schema).unwrap_or(func);
    // DataFusion would round a string literal in an array to the scale of the other elements.
    let is_decimal = |arg: &Expr| arg.get_type(schema).is_ok_and(|ty| ty.is_decimal());
    if markers::CHOOSING_FUNCTIONS.contains(&func.name()) || func.name() == "make_array" && args.iter().any(is_decimal)
    {
        coerce_literals(&mut args, schema);
    }
    if let (quantified::NAME, [value, array, ..]) = (func.name(), &mut args[..]) {
        *value = coerce_for_elements(std::mem::take(value), array, schema)?;
    }
    if let Some(other) = replacement_for_call(&func, &args, schema)? {
        return Ok(other);
    }
    let given = match func.name() {
        "nullif" => &args[..1],
        "coalesce" | "greatest" | "least" => &args[..],
        _ => &[],
    };
    let mark = common_char_type(given, schema);
    let args = args.into_iter().map(|arg| unpadded(arg, schema));
    let args = match func.name() {
        name if SAME_TYPE_FUNCTIONS.contains(&name) => coerce_to_common_float(args.collect(), schema),
        "concat" | "concat_ws" => args.map(|arg| as_text(boolean_as_letter(arg, schema), schema)).collect(),
        name if json_build::converts_arguments_to_json(name) => {
            args.map(|arg| json_build::prepare_argument(arg, schema)).collect()
        }
        _ => args.collect(),
    };
    // DataFusion's planner inserts its own function instances, which have no size limit yet.
    let is_own = is_own_function(func.name()) || catalog::Operation::of(&func).is_some() || callee_of(&func).is_some();
    let func = if is_own { func } else { with_size_limit(&func) };
    let function = Expr::ScalarFunction(ScalarFunction { func, args });
    Ok(restore_type_mark(arithmetic::replan_arithmetic(function, schema)?.data, mark))
}

/// Returns the expression to use instead of a call with these argument types; None to keep the call.
fn replacement_for_call(func: &Arc<ScalarUDF>, args: &[Expr], schema: &DFSchema) -> DfResult<Option<Expr>> {
    match (func.name(), args) {
        ("nullif", args) => rewrite_nullif(args, schema),
        // DataFusion's implicit cast would read the strings by other rules.
        ("overlaps", args) if args.iter().any(|arg| arg.get_type(schema).is_ok_and(|ty| ty.is_string())) => {
            let types = args.iter().map(|arg| arg.get_type(schema)).collect::<DfResult<Vec<_>>>()?;
            let casts =
                args.iter().zip(func.coerce_types(&types)?).map(|(arg, ty)| Cast::new(Box::new(arg.clone()), ty));
            Ok(Some(func.call(casts.map(|written| rewrite_cast(written, schema)).collect())))
        }
        (markers::UNTYPED_FUNCTION, [literal]) => Ok(Some(literal.clone())),
        (name, args) if VECTOR_FUNCTIONS.contains(&name) && args.iter().any(|arg| is_nested_array(arg, schema)) => {
            wrong_types_error(name)
        }
        (AS_NUMERIC, [value, otherwise]) => markers::expand_as_numeric(value, otherwise, schema).map(Some),
        ("character_length", [value]) if value.get_type(schema).is_ok_and(|ty| ty.is_binary()) => {
            Ok(Some(byte_length(value.clone())))
        }
        // A negative index must give NULL. DataFusion would count from the end.
        ("array_element", [list, index]) if index.get_type(schema).is_ok_and(|ty| ty.is_integer()) => {
            let index = match index {
                Expr::Literal(ScalarValue::Int64(Some(..0)), _) => lit(0_i64),
                Expr::Literal(..) => return Ok(None),
                Expr::ScalarFunction(call) if call.func.name() == "greatest" => return Ok(None),
                index => greatest().call(vec![index.clone(), lit(0_i64)]),
            };
            Ok(Some(func.call(vec![list.clone(), index])))
        }
        _ => Ok(None),
    }
}

fn is_nested_array(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(DataType::List(item)) if item.data_type().is_nested())
}

/// Converts the arguments of an aggregate. CHAR(n) loses its padding, and numbers get the result's type: integers
/// become decimals for `avg`, and REALs become DOUBLEs for `percentile_cont`.
///
/// Errors: `Unsupported` for `string_agg` of binary values.
fn coerce_aggregate_arguments(function: &str, args: Vec<Expr>, schema: &DFSchema) -> DfResult<Vec<Expr>> {
    if function.starts_with("string_agg") && args[0].get_type(schema).is_ok_and(|ty| ty.is_binary()) {
        let error = Error::new(Code::Unsupported, "string_agg does not support binary values");
        return Err(to_datafusion_error(error.with_hint("encode them first: string_agg(encode(column, 'hex'), ',')")));
    }
    let args = args.into_iter().map(|arg| unpadded(arg, schema));
    let as_decimal = |arg: Expr| match arg.get_type(schema) {
        Ok(ty) if ty.is_integer() => {
            arithmetic::as_decimal(&ty).map_or_else(|| arg.clone(), |ty| cast(arg.clone(), ty))
        }
        _ => arg,
    };
    let as_double = |arg: Expr| match arg.get_type(schema) {
        Ok(DataType::Float32) => cast(arg, DataType::Float64),
        _ => arg,
    };
    Ok(match function {
        "avg" => args.map(as_decimal).collect(),
        "percentile_cont" => args.map(as_double).collect(),
        "lead" | "lag" => null_without_offset(with_default(args.collect(), schema), schema),
        _ => args.collect(),
    })
}

/// Returns the sort key for an expression: intervals are ordered by their length.
fn by_length(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    match expr.get_type(schema) {
        Ok(DataType::Interval(_)) => Transformed::yes(interval_length(expr)),
        _ => Transformed::no(expr),
    }
}

/// Makes `min` and `max` compare intervals by length. DataFusion would compare the months first.
fn extreme_of_intervals(call: AggregateFunction, schema: &DFSchema) -> AggregateFunction {
    let is_least = call.func.name() == "min";
    match &call.params.args[..] {
        [value] if is_least || call.func.name() == "max" => {
            let Transformed { data: length, transformed: true, .. } = by_length(value.clone(), schema) else {
                return call;
            };
            let order = vec![length.sort(is_least, false)];
            let AggregateFunctionParams { args, filter, .. } = call.params;
            AggregateFunction::new_udf(first_value_udaf(), args, false, filter, order, None)
        }
        _ => call,
    }
}

/// Casts the value and the default of `lead(value, offset, default)` to their common numeric type.
fn with_default(args: Vec<Expr>, schema: &DFSchema) -> Vec<Expr> {
    let [value, by, otherwise] = &args[..] else { return args };
    let (Ok(l), Ok(r)) = (value.get_type(schema), otherwise.get_type(schema)) else { return args };
    if l == r || !l.is_numeric() || !r.is_numeric() {
        return args;
    }
    match floats::common_type([&l, &r]).or_else(|| comparison_coercion(&l, &r)) {
        Some(common) => vec![cast(value.clone(), common.clone()), by.clone(), cast(otherwise.clone(), common)],
        None => args,
    }
}

/// Makes `lead(value, NULL)` return NULL, whatever its default. DataFusion would read the current row.
fn null_without_offset(mut args: Vec<Expr>, schema: &DFSchema) -> Vec<Expr> {
    let Some(by) = args.get(1).filter(|by| by.nullable(schema).unwrap_or(true)).cloned() else { return args };
    for value in args.iter_mut().step_by(2) {
        let branch = (Box::new(by.clone().is_not_null()), Box::new(std::mem::take(value)));
        *value = Expr::Case(Case::new(None, vec![branch], None));
    }
    args
}

/// Whether an aggregate references columns of an outer query and none of its own.
fn references_only_outer(params: &AggregateFunctionParams, schema: &DFSchema) -> bool {
    let sorted = params.order_by.iter().map(|sort| &sort.expr);
    let parts: Vec<&Expr> = params.args.iter().chain(params.filter.as_deref()).chain(sorted).collect();
    let has =
        |is: &dyn Fn(&Expr) -> bool| parts.iter().any(|part| part.exists(&mut |part| Ok(is(part))).unwrap_or(false));
    let looks_outside = has(&|part| match subquery_of(part) {
        Some(subquery) => subquery.outer_ref_columns.iter().any(|column| !refers_to_schema(column, schema)),
        None => matches!(part, Expr::OuterReferenceColumn(_, column) if !shared_values::is_function_argument(column)),
    });
    let looks_inside = has(&|part| match subquery_of(part) {
        Some(subquery) => subquery.outer_ref_columns.iter().any(|column| refers_to_schema(column, schema)),
        None => matches!(part, Expr::Column(_)),
    });
    looks_outside && !looks_inside
}

/// Whether an outer reference of a subquery points to a column of `schema`.
fn refers_to_schema(outer: &Expr, schema: &DFSchema) -> bool {
    matches!(outer, Expr::OuterReferenceColumn(_, column) if schema.has_column(column))
}

/// Rewrites a CASE so that it compares as `=` does. Also returns the type mark that its result must get.
fn rewrite_case(case: Case, schema: &DFSchema) -> DfResult<(Expr, Option<ColumnType>)> {
    let Case { expr: operand, when_then_expr, else_expr } = case;
    let results = when_then_expr.iter().map(|(_, then)| &**then).chain(else_expr.as_deref());
    let mark = common_char_type(results, schema);
    let shown = |result: Box<Expr>| Box::new(unpadded(*result, schema));
    let is_char = |expr: &Expr| {
        field_of(expr, schema).is_some_and(|f| matches!(column_type_from_metadata(&f), Some(ColumnType::Char { .. })))
    };
    let whens = || when_then_expr.iter().map(|(when, _)| &**when);
    let of_operand = operand.as_deref().and_then(|operand| operand.get_type(schema).ok());
    let is_mixed = |when: &Expr| match (&of_operand, when.get_type(schema)) {
        (Some(DataType::Interval(_)), Ok(DataType::Interval(_))) => true,
        (Some(DataType::Boolean), Ok(DataType::Utf8 | DataType::Utf8View)) => true,
        (Some(operand), Ok(when)) => floats::is_float_and_exact(operand, &when),
        _ => false,
    };
    let is_spelled = operand.as_deref().is_some_and(is_char) || whens().any(|when| is_char(when) || is_mixed(when));
    let mut branches = Vec::with_capacity(when_then_expr.len());
    for (when, then) in when_then_expr {
        let when = match &operand {
            Some(operand) if is_spelled => {
                let (left, right) = coerce_comparison(operand.as_ref().clone(), *when, schema)?;
                Box::new(left.eq(right))
            }
            _ => when,
        };
        branches.push((when, shown(then)));
    }
    let operand = operand.filter(|_| !is_spelled);
    Ok((Expr::Case(Case::new(operand, branches, else_expr.map(shown))), mark))
}

/// Rewrites `IS NOT DISTINCT FROM` of two columns as plain equalities. Otherwise DataFusion would make a join that
/// treats NULLs as equal in every condition that is moved into it.
fn not_distinct_as_equalities(left: &Expr, right: &Expr, schema: &DFSchema) -> Option<Expr> {
    if left.column_refs().is_empty() || right.column_refs().is_empty() {
        return None;
    }
    let (l, r) = (field_of(left, schema)?, field_of(right, schema)?);
    let ty = comparison_coercion(l.data_type(), r.data_type())?;
    conjunction(null_safe_equalities(left.clone(), right.clone(), l.is_nullable() || r.is_nullable(), &ty))
}

/// Rewrites `IS [NOT] TRUE` or FALSE as a comparison. DataFusion does the same later; doing it now keeps its schemas
/// unchanged.
fn rewrite_boolean_test(expr: Expr, op: Operator, truth: bool, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    let compared = BinaryExpr::new(Box::new(boolean(expr, schema)?), op, Box::new(lit(truth)));
    Ok(Transformed::yes(Expr::BinaryExpr(compared)))
}

fn boolean(expr: Expr, schema: &DFSchema) -> DfResult<Expr> {
    match expr.get_type(schema) {
        Ok(ty) if !matches!(ty, DataType::Boolean | DataType::Null) => {
            let message = "the argument of IS TRUE, IS FALSE or IS UNKNOWN must be a boolean";
            Err(to_datafusion_error(Error::new(Code::WrongType, message)))
        }
        _ => Ok(expr),
    }
}

pub(super) fn is_comparison(op: Operator) -> bool {
    use Operator as O;
    matches!(op, O::Eq | O::NotEq | O::Lt | O::LtEq | O::Gt | O::GtEq | O::IsDistinctFrom | O::IsNotDistinctFrom)
}

/// Converts a value as `CAST(... AS TEXT)` does. Nested and binary values are unchanged.
fn as_text(expr: Expr, schema: &DFSchema) -> Expr {
    match expr.get_type(schema) {
        Ok(ty) if !ty.is_string() && !ty.is_null() && !ty.is_nested() && !ty.is_binary() => {
            let cast = Cast::new(Box::new(expr), DataType::Utf8View);
            convert::rewrite_cast(&cast, schema).unwrap_or(Expr::Cast(cast))
        }
        _ => expr,
    }
}

/// Converts a boolean to `t` or `f`, as `concat` does.
fn boolean_as_letter(expr: Expr, schema: &DFSchema) -> Expr {
    match expr.get_type(schema) {
        Ok(DataType::Boolean) => {
            let cases = [(expr.clone().is_true(), "t"), (expr.is_false(), "f")];
            let cases = cases.map(|(when, then)| (Box::new(when), Box::new(lit(then))));
            Expr::Case(Case::new(None, cases.to_vec(), None))
        }
        _ => expr,
    }
}

/// Turns a long string literal into a view that all rows share. DataFusion would copy it for each row.
fn share_long_literal(expr: Expr) -> Transformed<Expr> {
    match expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)), metadata) if text.len() > COPIED_LITERAL_MAX => {
            Transformed::yes(Expr::Literal(ScalarValue::Utf8View(Some(text)), metadata))
        }
        expr => Transformed::no(expr),
    }
}

fn check_text(like: &Like, schema: &DFSchema) -> DfResult<()> {
    for side in [&like.expr, &like.pattern] {
        let what = match side.get_type(schema) {
            Ok(ty) if ty.is_numeric() => "a number",
            Ok(DataType::Boolean) => "a boolean",
            Ok(DataType::List(_)) => "an array",
            Ok(DataType::Struct(_)) => "a row",
            Ok(DataType::Binary | DataType::BinaryView) => "a binary value",
            Ok(ty) if !ty.is_string() && !ty.is_null() => "a value of another type",
            _ => continue,
        };
        let error = Error::new(Code::WrongType, format!("the operands of LIKE must be text, not {what}"));
        return Err(to_datafusion_error(error.with_hint("CAST it")));
    }
    Ok(())
}
