//! Rewrites one node of an expression whose operands have the right marks.
//!
//! | expression with a marked operand                 | becomes                                                  |
//! |--------------------------------------------------|----------------------------------------------------------|
//! | `<`, BETWEEN, ORDER BY of a window or aggregate  | the same of sort keys                                    |
//! | `=`, IN                                          | the same of normal texts, or of sort keys for `jsonb`    |
//! | CASE, `coalesce`                                 | the same, converted to the type                          |
//! | `greatest`, `least`                              | the same of values that begin with their sort keys       |

use super::{arrays, bits, jsonb, mark_of};
use crate::plan::semantics::expressions::is_comparison;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::functions_nested::expr_fn::array_slice;
use datafusion::functions_nested::position::array_position_udf;
use datafusion::logical_expr::expr::{Case, Cast, ScalarFunction};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, LogicalPlanBuilder, Operator, SortExpr, Subquery, cast, lit,
};
use generics::Tree;
use model::bits::VARBIT;
use model::{Code, ColumnType, Error, Value, sqlstate, text};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays::dimensions_and_element_type;
use sql_functions::functions::convert::convert_to;
use sql_functions::functions::inet;
use sql_functions::functions::jsonb::Operation;
use sql_functions::functions::markers::UNTYPED_FUNCTION;
use sql_functions::functions::sort_keys::{
    equal_values_may_differ, equality_key, sort_key, stored_type_of_expr, supports_sort_key_prefix, with_sort_key,
    without_sort_key,
};
use sql_functions::types::{arrow_type, parse_type, stored_type};
use sql_syntax::call::CAST_TO_MARKED;
use std::mem::take;
use std::sync::Arc;

pub(super) fn rewrite(mut expr: Expr, schema: &DFSchema) -> DfResult<Expr> {
    use Operator::{Eq, Lt, StringConcat};
    match &mut expr {
        Expr::Cast(cast) => match mark_of(&cast.expr, schema) {
            Some(ColumnType::Jsonb) => return jsonb::cast_from_jsonb(cast),
            Some(from) => return cast_from(from, cast),
            None => {}
        },
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            compare(vec![&mut **left, &mut **right], *op, schema)?
        }
        Expr::BinaryExpr(BinaryExpr { left, op: StringConcat, right }) if jsonb::are_jsonb(left, right, schema) => {
            return Ok(Operation::Concatenate.call(vec![take(&mut **left), take(&mut **right)]));
        }
        Expr::BinaryExpr(BinaryExpr { left, op: StringConcat, right })
            if bits::are_bit_strings(left, right, schema) =>
        {
            for side in [left, right] {
                **side = convert_to_marked_type(take(&mut **side), VARBIT, schema)?;
            }
            return Ok(convert_to(expr, VARBIT));
        }
        Expr::BinaryExpr(BinaryExpr { left, op: StringConcat, right }) => {
            for side in [left, right].into_iter().filter(|side| mark_of(side, schema) == Some(ColumnType::Inet)) {
                **side = inet::cast_to_text().call(vec![take(&mut **side)]);
            }
        }
        Expr::Between(test) => compare(vec![&mut *test.expr, &mut *test.low, &mut *test.high], Lt, schema)?,
        Expr::InList(test) => compare([&mut *test.expr].into_iter().chain(&mut test.list).collect(), Eq, schema)?,
        Expr::InSubquery(test) => compare_with_rows(&mut test.expr, Eq, &mut test.subquery, schema)?,
        Expr::SetComparison(test) => compare_with_rows(&mut test.expr, test.op, &mut test.subquery, schema)?,
        Expr::Case(case) => {
            if let Some(operand) = case.expr.as_deref_mut() {
                let whens = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
                compare(whens.chain([operand]).collect(), Eq, schema)?;
            }
            let thens = case.when_then_expr.iter().map(|(_, then)| &**then);
            if let Some(ty) = thens.chain(case.else_expr.as_deref()).find_map(|result| mark_of(result, schema)) {
                return Ok(convert_to(expr, ty));
            }
        }
        Expr::ScalarFunction(call) => {
            for rule in [jsonb::rewrite_call, arrays::rewrite_call, bits::rewrite_call, rewrite_call] {
                if let Some(other) = rule(call, schema)? {
                    return Ok(other);
                }
            }
        }
        // The other aggregates with DISTINCT need the values as well as their sort keys: the module `nodes` rewrites
        // them.
        Expr::AggregateFunction(call) if call.params.distinct && call.func.name() != "count" => {
            let is_interval = |value: &Expr| stored_type_of_expr(value, schema) == Some(ColumnType::Interval);
            let reads_interval =
                |value: &Expr| value.column_refs().into_iter().any(|it| is_interval(&Expr::Column(it.clone())));
            if ["sum", "avg", "array_agg"].contains(&call.func.name())
                && call.params.args.iter().any(|it| is_interval(it) && reads_interval(it))
            {
                let error = Error::new(
                    Code::Unsupported,
                    format!("{} of DISTINCT intervals is not supported", call.func.name()),
                );
                return Err(to_datafusion_error(error.with_hint("use SELECT DISTINCT in a subquery")));
            }
        }
        Expr::AggregateFunction(call) => {
            if call.params.distinct || call.func.name() == "approx_distinct" {
                call.params.args.iter_mut().for_each(|value| *value = equality_key(take(value), schema));
            }
            order_by_keys(&mut call.params.order_by, schema);
        }
        Expr::WindowFunction(call) => {
            order_by_keys(&mut call.params.order_by, schema);
            call.params.partition_by.iter_mut().for_each(|value| *value = equality_key(take(value), schema));
        }
        _ => {}
    }
    Ok(expr)
}

/// Returns the type of a value, if this pass decides how it is compared.
pub(super) fn type_compared_by_key(value: &Expr, schema: &DFSchema) -> Option<ColumnType> {
    mark_of(value, schema).or_else(|| stored_type_of_expr(value, schema).filter(|ty| equal_values_may_differ(*ty)))
}

pub(super) fn replace_with_sort_key(value: &mut Expr, schema: &DFSchema) {
    if let Some(ty) = type_compared_by_key(value, schema) {
        *value = sort_key(take(value), ty);
    } else if let Expr::ScalarFunction(row) = value
        && row.name() == "struct"
    {
        row.args.iter_mut().for_each(|member| replace_with_sort_key(member, schema));
    }
}

pub(super) fn order_by_keys(order: &mut [SortExpr], schema: &DFSchema) {
    order.iter_mut().for_each(|key| replace_with_sort_key(&mut key.expr, schema));
}

/// Converts a value that is used together with those of a type.
///
/// Errors: `WrongType` if it has another type, and is not a string.
pub(super) fn convert_to_marked_type(value: Expr, ty: ColumnType, schema: &DFSchema) -> DfResult<Expr> {
    let given = value.get_type(schema)?;
    let is_text = dimensions_and_element_type(&given).1.is_string() || dimensions_and_element_type(&given).1.is_null();
    match type_compared_by_key(&value, schema) {
        Some(own) if own == ty => Ok(value),
        // The sort key is computed from any JSON text.
        None if is_text && ty == ColumnType::Jsonb => Ok(value),
        None if is_text => match value.as_literal().and_then(|it| it.try_as_str()?).map(|it| text::read(it, ty)) {
            // A list of plain literals can select an index.
            Some(Ok(Value::Text(normal))) if ty != ColumnType::Interval => Ok(lit(normal)),
            Some(Err(error)) => Err(to_datafusion_error(error)),
            _ => Ok(convert_to(value, ty)),
        },
        _ if ty == ColumnType::Jsonb => {
            Err(jsonb::no_such_operator("jsonb can be compared only with jsonb".to_owned()))
        }
        _ => {
            let message = format!("{ty} can be compared only with {ty}");
            let error = Error::precise(Code::WrongType, sqlstate::UNDEFINED_FUNCTION, message);
            Err(to_datafusion_error(error.with_hint("CAST both values to text")))
        }
    }
}

/// Replaces an operand of a comparison of this type with what the operator has to compare.
pub(super) fn prepare_operand(value: &mut Expr, ty: ColumnType, op: Operator, schema: &DFSchema) -> DfResult<()> {
    *value = convert_to_marked_type(take(value), ty, schema)?;
    if equal_values_may_differ(ty) || matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq) {
        *value = sort_key(take(value), ty);
    }
    Ok(())
}

/// Prepares values that are compared with each other. Intervals are left to `comparisons`.
fn compare(values: Vec<&mut Expr>, op: Operator, schema: &DFSchema) -> DfResult<()> {
    match values.iter().find_map(|value| type_compared_by_key(value, schema)) {
        None | Some(ColumnType::Interval) => Ok(()),
        Some(ty) => values.into_iter().try_for_each(|value| prepare_operand(value, ty, op, schema)),
    }
}

fn compare_with_rows(value: &mut Expr, op: Operator, subquery: &mut Subquery, schema: &DFSchema) -> DfResult<()> {
    let rows = Arc::clone(&subquery.subquery);
    let columns = rows.schema().columns();
    let [column] = &columns[..] else { return Ok(()) };
    let mut column = Expr::Column(column.clone());
    if let Some(ty) = type_compared_by_key(value, schema).or_else(|| type_compared_by_key(&column, rows.schema())) {
        prepare_operand(value, ty, op, schema)?;
        prepare_operand(&mut column, ty, op, rows.schema())?;
        subquery.subquery = Arc::new(LogicalPlanBuilder::from(rows).project([column.alias("__sort_key")])?.build()?);
    }
    Ok(())
}

fn cannot_cast(from: ColumnType) -> DataFusionError {
    let error = Error::precise(Code::WrongType, sqlstate::CANNOT_COERCE, format!("{from} cannot be cast to this type"));
    to_datafusion_error(error.with_hint("cast it to text first"))
}

fn cast_from(from: ColumnType, cast: &Cast) -> DfResult<Expr> {
    if from == VARBIT
        && let Some(integer) = bits::cast_to_integer(cast)
    {
        return Ok(integer);
    }
    let is_string = |to: &ColumnType| text::is_text(*to) || from.element().and(to.element()).is_some_and(text::is_text);
    let (to, value) =
        (stored_type(&cast.field).filter(is_string).ok_or_else(|| cannot_cast(from))?, cast.expr.as_ref().clone());
    let has_addresses = from == ColumnType::Inet || from == ColumnType::Inet.array() && to.element().is_some();
    Ok(convert_to(if has_addresses { inet::cast_to_text().call(vec![value]) } else { value }, to))
}

/// Returns the replacement of a call; None if it stays.
fn rewrite_call(call: &mut ScalarFunction, schema: &DFSchema) -> DfResult<Option<Expr>> {
    let ScalarFunction { func, args } = &*call;
    let mark = |values: &[Expr]| values.iter().find_map(|value| mark_of(value, schema));
    Ok(match (func.name(), &args[..]) {
        (CAST_TO_MARKED, [value, name]) => {
            match (mark_of(value, schema), name.as_literal().and_then(|it| parse_type(it.try_as_str()??))) {
                (Some(from), to) if Some(from) != to.map(ColumnType::with_bits_as_varbit) => {
                    return Err(cannot_cast(from));
                }
                (_, to) => to.map(|to| convert_to(value.clone(), to)),
            }
        }
        ("coalesce" | "nvl", results) | ("nvl2", [_, results @ ..]) => {
            mark(results).map(|ty| convert_to(func.call(args.clone()), ty))
        }
        (UNTYPED_FUNCTION, [value]) => mark_of(value, schema).map(|_| value.clone()),
        ("nullif", values @ [value, other]) => {
            let Some(ty) = mark(values) else { return Ok(None) };
            let (mut left, mut right) = (value.clone(), other.clone());
            compare(vec![&mut left, &mut right], Operator::Eq, schema)?;
            // Keep the call where possible: the CASE below has two copies of the value, which nested calls would
            // multiply.
            if ty.is_canonical_text() {
                return Ok(Some(convert_to(func.call(vec![left, right]), ty)));
            }
            // Builds before format 13 lack this function, so only nested calls get it.
            if ty == ColumnType::Jsonb && value.exists(&mut |part| Ok(matches!(part, Expr::Case(_))))? {
                return Ok(Some(Operation::NullIf.call(values.to_vec())));
            }
            let branch = (Box::new(left.eq(right)), Box::new(lit(ScalarValue::try_new_null(&arrow_type(ty))?)));
            Some(convert_to(Expr::Case(Case::new(None, vec![branch], Some(Box::new(value.clone())))), ty))
        }
        ("greatest" | "least", _) => extreme_by_sort_key(call, schema)?,
        ("enum_range", bounds @ [first, last]) => match mark(bounds) {
            Some(ty) => labels_between(first, last, ty, schema)?,
            None => None,
        },
        (name @ ("enum_first" | "enum_last" | "enum_range"), [value]) => {
            mark_of(value, schema).and_then(|ty| labels(name, ty))
        }
        _ => None,
    })
}

/// Returns the replacement of `greatest` or `least`; None if the order of the values is that of Arrow.
pub(super) fn extreme_by_sort_key(call: &ScalarFunction, schema: &DFSchema) -> DfResult<Option<Expr>> {
    let ty = call.args.iter().find_map(|value| type_compared_by_key(value, schema));
    let Some(ty) = ty.filter(|ty| supports_sort_key_prefix(*ty)) else { return Ok(None) };
    let keyed = call.args.iter().map(|value| Ok(with_sort_key(convert_to_marked_type(value.clone(), ty, schema)?, ty)));
    Ok(Some(without_sort_key(call.func.call(keyed.collect::<DfResult<_>>()?), ty)))
}

/// The result of a function that lists labels; None if the type is not an enum.
fn labels(function: &str, ty: ColumnType) -> Option<Expr> {
    let ColumnType::Enum(definition) = ty else { return None };
    let (text, ty) = match function {
        "enum_first" => (definition.labels.first().cloned(), ty),
        "enum_last" => (definition.labels.last().cloned(), ty),
        _ => {
            let all: Vec<Value> = definition.labels.iter().cloned().map(Value::Text).collect();
            (Some(model::array::to_text(&all, false)), ty.array())
        }
    };
    Some(convert_to(lit(ScalarValue::Utf8View(text)), ty))
}

/// The result of `enum_range(first, last)`, where NULL leaves that end open; None if the type is not an enum.
fn labels_between(first: &Expr, last: &Expr, ty: ColumnType, schema: &DFSchema) -> DfResult<Option<Expr>> {
    let Some(all) = labels("enum_range", ty) else { return Ok(None) };
    let position = |label: &Expr, open: i64| -> DfResult<Expr> {
        let found = array_position_udf().call(vec![all.clone(), convert_to_marked_type(label.clone(), ty, schema)?]);
        Ok(coalesce(vec![cast(found, DataType::Int64), lit(open)]))
    };
    let (first, last) = (position(first, 1)?, position(last, i32::MAX.into())?);
    Ok(Some(convert_to(array_slice(all, first, last, None), ty.array())))
}
