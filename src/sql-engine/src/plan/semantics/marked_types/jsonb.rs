//! The operators, functions and casts that only `jsonb` has.

use crate::plan::semantics::comparisons::field_of;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, lit};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Error, sqlstate};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays;
use sql_functions::functions::convert::{convert_to, unwrap_as_written};
use sql_functions::functions::jsonb::{Operation, is_jsonb};
use sql_functions::types::{column_type_from_metadata, column_type_of, is_plain_operand};
use sql_syntax::array_assignment::ASSIGN_FUNCTION;

pub(super) fn no_such_operator(message: String) -> DataFusionError {
    let error = Error::precise(Code::WrongType, sqlstate::UNDEFINED_FUNCTION, message);
    to_datafusion_error(error.with_hint("CAST the operand to jsonb, or convert it with to_jsonb"))
}

/// Whether a value takes its type from its context.
pub(super) fn is_untyped(value: &Expr) -> bool {
    matches!(value, Expr::Literal(..) | Expr::Placeholder(_))
}

/// Whether `||` merges its operands, instead of concatenating their texts.
pub(super) fn are_jsonb(left: &Expr, right: &Expr, schema: &DFSchema) -> bool {
    let may_be_jsonb = |value: &Expr| {
        field_of(value, schema).is_some_and(|field| {
            let is_json = column_type_from_metadata(&field).is_some_and(ColumnType::is_json);
            field.data_type().is_null() || field.data_type().is_string() && (is_json || is_untyped(value))
        })
    };
    is_jsonb(left, schema) && may_be_jsonb(right) || is_jsonb(right, schema) && may_be_jsonb(left)
}

/// Whether an expression is `||` of `jsonb` and a string that is not JSON, such as `'order: ' || d`.
pub(super) fn is_concatenation_with_plain_text(expr: &Expr, schema: &DFSchema) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) = expr else { return false };
    is_plain_operand(left) && is_jsonb(right, schema) || is_plain_operand(right) && is_jsonb(left, schema)
}

pub(super) fn cast_from_jsonb(cast: &Cast) -> DfResult<Expr> {
    use ColumnType as T;
    let (value, target) = (cast.expr.as_ref().clone(), cast.field.data_type());
    let text_of = |kind: &str| Operation::ScalarText.call(vec![value.clone(), lit(kind)]);
    let to = column_type_from_metadata(&cast.field).or_else(|| column_type_of(target));
    Ok(match to {
        Some(T::Jsonb) => value.clone(),
        Some(to @ (T::Json | T::Text | T::Varchar { .. } | T::Char { .. })) => convert_to(value.clone(), to),
        Some(T::Boolean) => convert_to(text_of("boolean"), T::Boolean),
        Some(to @ (T::Real | T::Double | T::Decimal { .. } | T::Numeric { .. })) => convert_to(text_of("number"), to),
        Some(to @ (T::SmallInt | T::Integer | T::BigInt | T::Unsigned)) => {
            // Convert through a decimal of scale 0, so that a fraction is rounded.
            convert_to(convert_to(text_of("number"), T::Decimal { precision: DECIMAL_PRECISION_MAX, scale: 0 }), to)
        }
        Some(T::Varbinary | T::Uuid | T::Date | T::Time | T::Timestamp | T::TimestampTz)
        | Some(T::Interval | model::canonical_text_types!() | T::Array(_))
        | None => {
            let message = "jsonb can be cast only to json, to a string, to a number and to boolean";
            let error = Error::precise(Code::WrongType, sqlstate::CANNOT_COERCE, message);
            return Err(to_datafusion_error(error.with_hint("read it as text with ->>, and cast that")));
        }
    })
}

/// Whether a call is a CAST to `jsonb[]`.
pub(super) fn is_array_cast(call: &ScalarFunction) -> bool {
    let element = || call.args.get(1)?.as_literal()?.try_as_str()?;
    call.name() == arrays::NAME && element() == Some("jsonb")
}

/// Whether an expression says that it is an array of `jsonb`. Only columns of such arrays have marks.
pub(super) fn is_jsonb_array(array: &Expr, schema: &DFSchema) -> bool {
    match unwrap_as_written(array).unwrap_or(array) {
        Expr::Alias(alias) => is_jsonb_array(&alias.expr, schema),
        Expr::ScalarFunction(call) if call.name() == "make_array" => call.args.iter().any(|it| is_jsonb(it, schema)),
        Expr::ScalarFunction(call) => is_array_cast(call),
        _ => false,
    }
}

/// Returns the replacement of a call; None if it stays, possibly with other arguments.
pub(super) fn rewrite_call(call: &mut ScalarFunction, schema: &DFSchema) -> DfResult<Option<Expr>> {
    let ScalarFunction { func, args } = call;
    if let Some(operation) = Operation::named(func.name()) {
        return prepare_arguments(operation, args, schema).map(|()| None);
    }
    let has_jsonb = |values: &[Expr]| values.iter().any(|value| is_jsonb(value, schema));
    let is_index = |key: &Expr| key.get_type(schema).is_ok_and(|ty| ty.is_integer());
    let name = func.name();
    Ok(Some(match (name, &args[..]) {
        ("json_part", [whole, key]) if is_index(key) && is_jsonb(whole, schema) => {
            Operation::Element.call(args.clone())
        }
        ("json_part_text", [whole, key]) if is_index(key) && is_jsonb(whole, schema) => {
            Operation::ElementText.call(args.clone())
        }
        ("json_part" | "json_extract_path", [whole, ..]) if is_jsonb(whole, schema) => {
            convert_to(func.call(args.clone()), ColumnType::Jsonb)
        }
        (ASSIGN_FUNCTION, [whole, subscript, value]) if is_jsonb(whole, schema) => {
            Operation::AssignPart.call(vec![whole.clone(), value.clone(), subscript.clone()])
        }
        ("greatest", values) if has_jsonb(values) => Operation::Greatest.call(args.clone()),
        ("least", values) if has_jsonb(values) => Operation::Least.call(args.clone()),
        _ => return Ok(None),
    }))
}

/// Checks that an operator has a `jsonb` operand, and reads a path or a list of keys that is written as a string.
fn prepare_arguments(operation: Operation, args: &mut [Expr], schema: &DFSchema) -> DfResult<()> {
    use Operation as O;
    let [first, second, ..] = args else { return Ok(()) };
    let is_typed = is_jsonb(first, schema)
        || match operation {
            O::Contains => is_jsonb(second, schema) || is_untyped(first) && is_untyped(second),
            _ => is_untyped(first),
        };
    let sign = match operation {
        O::Contains => Some("@> or <@"),
        O::Delete => Some("-"),
        O::DeletePath => Some("#-"),
        O::PathExistsOperator => Some("@?"),
        O::AssignPart => Some("[]"),
        O::Exists | O::ExistsAny | O::ExistsAll => Some("?"),
        _ => None,
    };
    if operation == O::PathMatchOperator && !is_typed {
        let error = Error::new(Code::Unsupported, "full-text search is not supported: @@ applies only to jsonb");
        return Err(to_datafusion_error(error.with_hint("CAST the operand to jsonb, or use LIKE")));
    }
    if let Some(sign) = sign.filter(|_| !is_typed) {
        return Err(no_such_operator(format!("the operator {sign} applies to jsonb, but not to json or text")));
    }
    if matches!(operation, O::DeletePath | O::ExistsAny | O::ExistsAll | O::Set | O::SetLax | O::Insert)
        && let Ok(ty) = second.get_type(schema)
        && ty.is_string()
        && let Some(array) = arrays::rewrite_cast(second, &ty, &DataType::new_list(DataType::Utf8View, true))
    {
        *second = array;
    }
    Ok(())
}
