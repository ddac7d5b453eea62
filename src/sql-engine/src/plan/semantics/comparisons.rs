//! PostgreSQL's rules for comparing values of different types.
//!
//! CHAR(n) is compared without padding, a quoted literal takes the type of the other side (`id = '5'`), and floats and
//! dates are converted as in PostgreSQL when compared with other numbers and timestamps. A string parameter of a cached
//! plan is treated like a literal.

use crate::plan::unnest::has_subquery;
use datafusion::arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::functions::core::expr_fn::nullif;
use datafusion::logical_expr::expr::{Case, Cast, InList, InSubquery, SetComparison};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::type_coercion::other::get_coerce_type_for_case_expression;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlanBuilder, Subquery, cast, lit};
use datafusion::scalar::ScalarValue;
use model::value::parse_uuid;
use model::{Code, ColumnType, Error, Value};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arithmetic::as_decimal;
use sql_functions::functions::intervals::parse_interval_expr;
use sql_functions::functions::markers::padded_parameter;
use sql_functions::functions::{arrays, convert, floats, interval_length, trim_padding};
use sql_functions::limits::depth::check_repeatable;
use sql_functions::types::{column_type_from_metadata, column_type_of, text_parameter_fraction_digits};
use sql_syntax::parameter::fraction_digits;
use std::sync::Arc;

/// Converts both sides of a comparison so that DataFusion compares them as PostgreSQL does.
pub fn coerce_comparison(left: Expr, right: Expr, schema: &DFSchema) -> DfResult<(Expr, Expr)> {
    let (Some(l), Some(r)) = (field_of(&left, schema), field_of(&right, schema)) else { return Ok((left, right)) };
    if is_text(l.data_type()) && is_number(r.data_type()) || is_number(l.data_type()) && is_text(r.data_type()) {
        return coerce_operands(left, right, &l, &r);
    }
    match (column_type_from_metadata(&l), column_type_from_metadata(&r)) {
        (Some(ColumnType::Char { length }), _) if text_parameter_fraction_digits(&right).is_some() => {
            Ok((left, padded_parameter(right, length)))
        }
        (_, Some(ColumnType::Char { length })) if text_parameter_fraction_digits(&left).is_some() => {
            Ok((padded_parameter(left, length), right))
        }
        (Some(ColumnType::Char { length }), _) if text_literal(&right).is_some() => {
            Ok(pad_literal(left, right, length))
        }
        (_, Some(ColumnType::Char { length })) if text_literal(&left).is_some() => {
            let (right, left) = pad_literal(right, left, length);
            Ok((left, right))
        }
        (Some(ColumnType::Char { length: a }), Some(ColumnType::Char { length: b })) if a == b => Ok((left, right)),
        (Some(ColumnType::Char { .. }), _) | (_, Some(ColumnType::Char { .. })) => {
            Ok((unpadded(left, schema), unpadded(right, schema)))
        }
        _ if is_text(l.data_type()) && is_uuid(&left, schema) => Ok((left, as_uuid(right)?)),
        _ if is_text(r.data_type()) && is_uuid(&right, schema) => Ok((as_uuid(left)?, right)),
        _ => match (l.data_type(), r.data_type()) {
            (DataType::Date32, DataType::Timestamp(..)) => Ok((at_midnight(left, schema), right)),
            (DataType::Timestamp(..), DataType::Date32) => Ok((left, at_midnight(right, schema))),
            (array @ DataType::List(_), text) if literal_fraction_digits(&right).is_some() => {
                Ok((left, arrays::rewrite_cast(&right, text, array).unwrap_or(right)))
            }
            (DataType::Interval(_), DataType::Interval(_)) => Ok((interval_length(left), interval_length(right))),
            (DataType::Interval(_), _) if literal_fraction_digits(&right).is_some() => {
                Ok((interval_length(left), interval_length(parse_interval_expr(right))))
            }
            (_, DataType::Interval(_)) if literal_fraction_digits(&left).is_some() => {
                Ok((interval_length(parse_interval_expr(left)), interval_length(right)))
            }
            _ => coerce_operands(left, right, &l, &r),
        },
    }
}

/// Converts a string literal that ANY or ALL compares with an array to the type of its elements.
///
/// Errors: `WrongType` if a value cannot be compared with them.
pub fn coerce_for_elements(value: Expr, array: &Expr, schema: &DFSchema) -> DfResult<Expr> {
    let Ok(ty @ DataType::List(_)) = array.get_type(schema) else { return Ok(value) };
    let element = lit(ScalarValue::try_new_null(arrays::dimensions_and_element_type(&ty).1)?);
    if matches!(arrays::dimensions_and_element_type(&ty).1, DataType::Interval(_))
        && literal_fraction_digits(&value).is_some()
    {
        return Ok(parse_interval_expr(value));
    }
    let (converted, _) = coerce_comparison(value.clone(), element, schema)?;
    Ok(if literal_fraction_digits(&value).is_some() { converted } else { value })
}

/// Pads a literal that is compared with CHAR(n), so that an index can be used. A longer literal equals no value.
fn pad_literal(column: Expr, literal: Expr, length: u32) -> (Expr, Expr) {
    let text = text_literal(&literal).unwrap_or_default().trim_end_matches(' ').to_owned();
    match (length as usize).checked_sub(text.chars().count()) {
        Some(missing) => (column, lit(text + &" ".repeat(missing))),
        None => (trim_padding(column), lit(text)),
    }
}

/// Whether a value is a UUID. CASE and the functions that choose one of their arguments do not keep the type mark.
fn is_uuid(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "greatest" | "least") => {
            call.args.iter().all(|arg| is_uuid(arg, schema))
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| then);
            results.chain(&case.else_expr).all(|result| is_uuid(result, schema))
        }
        _ => field_of(expr, schema).is_some_and(|field| column_type_from_metadata(&field) == Some(ColumnType::Uuid)),
    }
}

fn as_uuid(expr: Expr) -> DfResult<Expr> {
    match text_literal(&expr) {
        Some(text) => Ok(lit(Value::Uuid(parse_uuid(text).map_err(to_datafusion_error)?).to_string())),
        None if text_parameter_fraction_digits(&expr).is_some() => Ok(convert::convert_to(expr, ColumnType::Uuid)),
        None => Ok(expr),
    }
}

/// Converts a string literal to the type of the other side. Other strings cannot be compared with numbers.
fn coerce_operands(left: Expr, right: Expr, l: &Field, r: &Field) -> DfResult<(Expr, Expr)> {
    if floats::is_float_and_exact(l.data_type(), r.data_type()) {
        return Ok(match l.data_type().is_floating() {
            true => (left, floats::coerce_for_comparison(right, r.data_type(), l.data_type())),
            false => (floats::coerce_for_comparison(left, l.data_type(), r.data_type()), right),
        });
    }
    let (left_is_text, right_is_text) = (is_text(l.data_type()), is_text(r.data_type()));
    if let (Some(a), Some(b)) = (type_category(l.data_type()), type_category(r.data_type()))
        && a != b
    {
        let message = format!("cannot compare {a} with {b}");
        return Err(to_datafusion_error(Error::new(Code::WrongType, message).with_hint("CAST one of them")));
    }
    if left_is_text == right_is_text {
        return Ok((left, right));
    }
    let (text, other) = if left_is_text { (&left, r) } else { (&right, l) };
    let Some(ty) = column_type_of(other.data_type()) else { return Ok((left, right)) };
    if let Some(digits) = literal_fraction_digits(text) {
        // Decimals get as many digits as the literal has: a comparison does not round.
        let ty = with_fraction(ty, digits);
        let converted = convert::convert_to(text.clone(), ty);
        return Ok(if left_is_text { (converted, right) } else { (left, converted) });
    }
    check_comparable(l, r)?;
    Ok((left, right))
}

/// Returns the digits after the point of a string literal or parameter; None for any other expression.
fn literal_fraction_digits(expr: &Expr) -> Option<usize> {
    text_literal(expr).map(fraction_digits).or_else(|| text_parameter_fraction_digits(expr))
}

/// Converts the string literals among the arguments of `coalesce` and the like to the common type of the other values.
/// Returns None if there are none, or if that type is text.
pub fn coerce_literals(values: &mut [Expr], schema: &DFSchema) -> Option<()> {
    let (literals, others): (Vec<_>, Vec<_>) =
        values.iter_mut().partition(|value| literal_fraction_digits(value).is_some());
    let digits = literals.iter().filter_map(|literal| literal_fraction_digits(literal)).max()?;
    let mut fields = others.iter().map(|other| field_of(other, schema)).collect::<Option<Vec<_>>>()?;
    fields.retain(|field| !field.data_type().is_null());
    let types: Vec<DataType> = fields.iter().map(|field| field.data_type().clone()).collect();
    let common = floats::common_type(&types).or_else(|| get_coerce_type_for_case_expression(&types, None))?;
    let ty = match column_type_of(&common) {
        Some(ColumnType::Text) => return None,
        ty => ty.map(|ty| with_fraction(ty, digits)),
    };
    for literal in literals {
        *literal = match ty {
            Some(ty) => convert::convert_to(literal.clone(), ty),
            // The common type is an interval or an array, which needs a CAST instead of `convert_to`.
            None => {
                let cast = Cast::new(Box::new(literal.clone()), common.clone());
                convert::rewrite_cast(&cast, schema).unwrap_or(Expr::Cast(cast))
            }
        };
    }
    Some(())
}

/// Converts the string literals among the results of a CASE to the type of another result, if that is an array, an
/// interval or a timestamp. DataFusion converts them to other types itself, but knows few forms of dates and times.
pub fn coerce_case_literals(case: &mut Case, schema: &DFSchema) {
    let thens = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then);
    let mut results: Vec<&mut Expr> = thens.chain(case.else_expr.as_deref_mut()).collect();
    let literals = || results.iter().filter_map(|result| result.as_literal());
    let needs_conversion = |ty: DataType| match ty {
        DataType::Date32 | DataType::Time64(_) => literals().any(|literal| literal.cast_to(&ty).is_err()),
        _ => matches!(ty, DataType::List(_) | DataType::Interval(_) | DataType::Timestamp(..)),
    };
    let has_literal = results.iter().any(|result| literal_fraction_digits(result).is_some());
    if has_literal && results.iter().any(|result| result.get_type(schema).is_ok_and(needs_conversion)) {
        let mut values: Vec<Expr> = results.iter_mut().map(|result| std::mem::take(&mut **result)).collect();
        coerce_literals(&mut values, schema);
        for (result, value) in results.into_iter().zip(values) {
            *result = value;
        }
    }
}

/// Rejects a comparison of a string with a number or a boolean.
pub fn check_comparable(l: &Field, r: &Field) -> DfResult<()> {
    let number = match (l.data_type(), r.data_type()) {
        (text, number) if is_text(text) && is_number(number) => number,
        (number, text) if is_text(text) && is_number(number) => number,
        _ => return Ok(()),
    };
    let ty = column_type_of(number).map_or_else(|| number.to_string(), |ty| ty.to_string());
    let message = format!("cannot compare text with {ty}");
    Err(to_datafusion_error(Error::new(Code::WrongType, message).with_hint("CAST one of them")))
}

fn is_number(ty: &DataType) -> bool {
    ty.is_numeric() || *ty == DataType::Boolean
}

/// Returns the category of a type. Values of different categories cannot be compared; None means no restriction.
pub fn type_category(ty: &DataType) -> Option<&'static str> {
    match ty {
        DataType::Boolean => Some("boolean"),
        DataType::Date32 | DataType::Timestamp(..) => Some("date or timestamp"),
        DataType::Time32(_) | DataType::Time64(_) => Some("time"),
        DataType::Interval(_) => Some("interval"),
        ty if ty.is_numeric() => Some("number"),
        _ => None,
    }
}

/// Widens a decimal type for this many digits after the point.
fn with_fraction(ty: ColumnType, digits: usize) -> ColumnType {
    match (ty, u8::try_from(digits)) {
        (ColumnType::Decimal { scale, .. }, Ok(digits)) if digits <= 30 => {
            ColumnType::Decimal { precision: 38, scale: scale.max(digits) }
        }
        _ => ty,
    }
}

/// Casts a date to a timestamp in microseconds. DataFusion would use nanoseconds, which overflow in 2262.
fn at_midnight(expr: Expr, schema: &DFSchema) -> Expr {
    match expr.get_type(schema) {
        Ok(DataType::Date32) => cast(expr, DataType::Timestamp(TimeUnit::Microsecond, None)),
        _ => expr,
    }
}

pub fn coerce_in_list(expr: Expr, mut list: Vec<Expr>, negated: bool, schema: &DFSchema) -> DfResult<Expr> {
    if list.len() > 1 && matches!(expr.get_type(schema), Ok(DataType::Float32)) {
        // As in PostgreSQL, two or more constants of an IN list are converted to the common type of the constants and
        // the left operand. Columns of outer queries count as constants.
        let (constants, others): (Vec<_>, Vec<_>) = list.into_iter().partition(|item| !item.any_column_refs());
        let types: Vec<DataType> =
            constants.iter().map(|item| item.get_type(schema).unwrap_or(DataType::Null)).collect();
        let common = floats::common_type(types.iter().chain([&DataType::Float32])).filter(|_| constants.len() > 1);
        let as_common = |(item, ty): (Expr, &DataType)| match &common {
            Some(float) => floats::as_float(item, ty, float),
            None => item,
        };
        list = constants.into_iter().zip(&types).map(as_common).chain(others).collect();
    }
    let pairs = list
        .into_iter()
        .map(|item| check_repeatable(&expr).and_then(|()| coerce_comparison(expr.clone(), item, schema)))
        .collect::<DfResult<Vec<_>>>()?;
    let Some((first, _)) = pairs.first().cloned() else {
        return Ok(Expr::InList(InList::new(Box::new(expr), Vec::new(), negated)));
    };
    let is_float = |expr: &Expr| expr.get_type(schema).is_ok_and(|ty| ty.is_floating());
    let is_of_floats = is_float(&first) || pairs.iter().any(|(_, item)| is_float(item));
    let is_double = std::iter::once(&first)
        .chain(pairs.iter().map(|(_, item)| item))
        .any(|e| matches!(e.get_type(schema), Ok(DataType::Float64)));
    let stays = |(side, item): &(Expr, Expr)| {
        let is_constant = matches!(item, Expr::Literal(..));
        // DataFusion merges two lists on the same expression as if NULL were an ordinary value.
        let may_be_null = item.nullable(schema).unwrap_or(true);
        *side == first && !may_be_null && (is_constant || !is_of_floats && !differs_by_row(item))
    };
    let (listed, separate): (Vec<_>, Vec<_>) = pairs.into_iter().partition(stays);
    let mut any: Vec<Expr> = separate.into_iter().map(|(side, item)| side.eq(item)).collect();
    if !listed.is_empty() {
        let list = listed.into_iter().map(|(_, item)| item).collect();
        let list = if is_of_floats { with_negative_zero(list, is_double) } else { list };
        if any.is_empty() {
            return Ok(Expr::InList(InList::new(Box::new(first), list, negated)));
        }
        any.push(Expr::InList(InList::new(Box::new(first), list, false)));
    }
    let any = any_of(any);
    Ok(if negated { Expr::Not(Box::new(any)) } else { any })
}

/// Whether a list item varies by row. DataFusion evaluates list items without a row, and mistakes the result of a CASE
/// for a constant.
fn differs_by_row(item: &Expr) -> bool {
    item.any_column_refs() || item.contains_outer() || item.is_volatile() || has_subquery(item)
}

/// Combines conditions with OR into a balanced tree.
fn any_of(mut conditions: Vec<Expr>) -> Expr {
    if conditions.len() > 2 {
        let rest = conditions.split_off(conditions.len() / 2);
        return any_of(conditions).or(any_of(rest));
    }
    conditions.into_iter().reduce(Expr::or).unwrap_or(lit(false))
}

/// Adds -0.0 to a list that contains zero: DataFusion's IN distinguishes the two, although its `=` does not.
fn with_negative_zero(mut list: Vec<Expr>, is_double: bool) -> Vec<Expr> {
    let is_zero = |item: &Expr| match item {
        Expr::Literal(value, _) => matches!(value.cast_to(&DataType::Float64), Ok(ScalarValue::Float64(Some(0.0)))),
        _ => false,
    };
    if list.iter().any(is_zero) {
        // A zero of a wider type would widen all other items.
        list.extend(if is_double { [lit(0.0), lit(-0.0)] } else { [lit(0.0_f32), lit(-0.0_f32)] });
    }
    list
}

/// Converts both sides of IN (subquery) to one type. DataFusion would cast too, but would give the cast the name of the
/// original column, which the subquery may still need.
pub fn coerce_in_subquery(membership: InSubquery, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    let InSubquery { expr, subquery, negated } = membership;
    let (expr, subquery, is_changed) = coerce_with_subquery(expr, subquery, schema)?;
    Ok(Transformed::new_transformed(Expr::InSubquery(InSubquery { expr, subquery, negated }), is_changed))
}

/// Converts both sides of `op ANY (subquery)` or `op ALL (subquery)` to one type.
pub fn quantified_comparison(comparison: SetComparison, schema: &DFSchema) -> DfResult<Transformed<Expr>> {
    let SetComparison { expr, subquery, op, quantifier } = comparison;
    let (expr, subquery, is_changed) = coerce_with_subquery(expr, subquery, schema)?;
    let comparison = SetComparison { expr, subquery, op, quantifier };
    Ok(Transformed::new_transformed(Expr::SetComparison(comparison), is_changed))
}

/// Converts an expression and a subquery's column to one type. Also returns whether either changed.
fn coerce_with_subquery(
    expr: Box<Expr>,
    subquery: Subquery,
    schema: &DFSchema,
) -> DfResult<(Box<Expr>, Subquery, bool)> {
    let inner = subquery.subquery.clone();
    let ([column], Some(l)) = (&inner.schema().columns()[..], field_of(&expr, schema)) else {
        return Ok((expr, subquery, false));
    };
    let r = inner.schema().field(0);
    let is_char = |field: &Field| matches!(column_type_from_metadata(field), Some(ColumnType::Char { .. }));
    let is_padded = column_type_from_metadata(&l) != column_type_from_metadata(r) && (is_char(&l) || is_char(r));
    if !is_padded && l.data_type() == r.data_type() {
        return Ok((expr, subquery, false));
    }
    let (mut expr, mut value) = (*expr, Expr::Column(column.clone()));
    if is_padded {
        (expr, value) = (unpadded(expr, schema), unpadded(value, inner.schema()));
    }
    (expr, value) = coerce_operands(expr, value, &l, r)?;
    match (l.data_type(), r.data_type()) {
        (DataType::Date32, DataType::Timestamp(..)) => expr = at_midnight(expr, schema),
        (DataType::Timestamp(..), DataType::Date32) => value = at_midnight(value, inner.schema()),
        _ => {}
    }
    if let Some(common) = comparison_coercion(&expr.get_type(schema)?, &value.get_type(inner.schema())?) {
        (expr, value) = (expr.cast_to(&common, schema)?, value.cast_to(&common, inner.schema())?);
    }
    let plan = LogicalPlanBuilder::from(inner.clone()).project([value.alias("__in")])?.build()?;
    Ok((Box::new(expr), Subquery { subquery: Arc::new(plan), ..subquery }, true))
}

/// Rewrites `NULLIF` of intervals, or of numbers of different types. They are compared as by `=`, and the result has
/// the type of the first argument in that comparison. Returns None for other arguments.
pub fn rewrite_nullif(args: &[Expr], schema: &DFSchema) -> DfResult<Option<Expr>> {
    let [value, other] = args else { return Ok(None) };
    let (Ok(l), Ok(r)) = (value.get_type(schema), other.get_type(schema)) else { return Ok(None) };
    let are_intervals = matches!((&l, &r), (DataType::Interval(_), DataType::Interval(_)));
    let are_numbers = l != r && l.is_numeric() && r.is_numeric();
    if !are_intervals && !are_numbers {
        return Ok(None);
    }
    // CASE repeats the value, so each level of nested calls would double the plan.
    if l.is_signed_integer()
        && r.is_signed_integer()
        && generics::Tree::exists(value, &mut |it| Ok(matches!(it, Expr::Case(_))))?
    {
        let widened = |arg: &Expr| cast(arg.clone(), DataType::Int64);
        return Ok(Some(cast(nullif(widened(value), widened(other)), l)));
    }
    if value.is_volatile() || has_subquery(value) {
        // The value must not be evaluated twice, so `nullif` itself compares, as DOUBLE PRECISION, which holds every
        // REAL.
        let as_double = |arg: &Expr, ty| floats::as_float(arg.clone(), ty, &DataType::Float64);
        let has_float = l.is_floating() || r.is_floating();
        let shown = if l.is_floating() { l.clone() } else { DataType::Float64 };
        return Ok(has_float.then(|| cast(nullif(as_double(value, &l), as_double(other, &r)), shown)));
    }
    check_repeatable(value)?;
    let (left, right) = coerce_comparison(value.clone(), other.clone(), schema)?;
    let shown = match as_decimal(&l).filter(|_| l.is_integer() && r.is_decimal()) {
        Some(decimal) => cast(value.clone(), decimal),
        None if r.is_floating() && !l.is_floating() => floats::as_float(value.clone(), &l, &DataType::Float64),
        None => value.clone(),
    };
    let null = lit(ScalarValue::try_new_null(&shown.get_type(schema)?)?);
    let branches = vec![(Box::new(left.eq(right)), Box::new(null))];
    Ok(Some(Expr::Case(Case::new(None, branches, Some(Box::new(shown))))))
}

/// Converts all numeric arguments to a float type if one of them is a float.
pub fn coerce_to_common_float(args: Vec<Expr>, schema: &DFSchema) -> Vec<Expr> {
    let types: Vec<DataType> = args.iter().map(|arg| arg.get_type(schema).unwrap_or(DataType::Null)).collect();
    match floats::common_type_with_arrays(&types) {
        Some(float) => args.into_iter().zip(&types).map(|(arg, ty)| floats::as_float(arg, ty, &float)).collect(),
        None => args,
    }
}

/// Removes the padding of a CHAR(n) value. Other values are unchanged.
pub fn unpadded(expr: Expr, schema: &DFSchema) -> Expr {
    match field_of(&expr, schema).and_then(|field| column_type_from_metadata(&field)) {
        Some(ColumnType::Char { .. }) => trim_padding(expr),
        _ => expr,
    }
}

/// Returns CHAR(n) if all values other than NULL are CHAR(n) of the same length.
pub fn common_char_type<'e>(values: impl IntoIterator<Item = &'e Expr>, schema: &DFSchema) -> Option<ColumnType> {
    let mut common = None;
    for field in values.into_iter().filter_map(|value| field_of(value, schema)) {
        match column_type_from_metadata(&field) {
            Some(ty @ ColumnType::Char { .. }) if common.is_none_or(|known| known == ty) => common = Some(ty),
            _ if field.data_type().is_null() => {}
            _ => return None,
        }
    }
    common
}

/// Makes the result of CASE, `coalesce` and the like a padded CHAR(n) again. DataFusion gives a plain string.
pub fn restore_type_mark(chosen: Expr, mark: Option<ColumnType>) -> Expr {
    match mark {
        Some(ty) => convert::convert_to(chosen, ty),
        None => chosen,
    }
}

pub fn field_of(expr: &Expr, schema: &DFSchema) -> Option<Arc<Field>> {
    expr.to_field(schema).ok().map(|(_, field)| field)
}

fn text_literal(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)) | ScalarValue::Utf8View(Some(text)), _) => Some(text),
        _ => None,
    }
}

pub fn is_text(ty: &DataType) -> bool {
    matches!(ty, DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8)
}
