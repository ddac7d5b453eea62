//! Rewrites the functions of arrays whose elements have a marked type. The array has the mark, not its elements.

use super::expressions::{convert_to_marked_type, prepare_operand, type_compared_by_key};
use super::jsonb::is_jsonb_array;
use super::mark_of;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, ExprSchemable, Operator};
use model::{Code, ColumnType, Error};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays::dimensions_and_element_type;
use sql_functions::functions::convert::convert_to;
use sql_functions::functions::ordered_set::{MODE_FUNCTION, PERCENTILE_DISC_FUNCTION};
use sql_functions::functions::quantified;
use sql_functions::functions::sort_keys::{sort_key, supports_sort_key_prefix, with_sort_key, without_sort_key};
use sql_syntax::array_rows::NUMBERED_ROWS;
use std::mem::take;

/// The functions that return an array of the elements of their arguments.
const REARRANGING: &str = "array_append array_concat array_distinct array_except array_fill array_intersect \
    array_pop_back array_pop_front array_prepend array_remove_all array_remove_n array_replace_all array_replace_n \
    array_reverse array_slice array_union make_array slice_dimension";

/// The type of an array's elements, if they need a mark.
pub(super) fn element_mark(array: &Expr, schema: &DFSchema) -> Option<ColumnType> {
    mark_of(array, schema)
        .and_then(ColumnType::element)
        .or_else(|| is_jsonb_array(array, schema).then_some(ColumnType::Jsonb))
}

/// Returns the replacement of a call; None if it stays, possibly with other arguments.
pub(super) fn rewrite_call(call: &mut ScalarFunction, schema: &DFSchema) -> DfResult<Option<Expr>> {
    let ScalarFunction { func, args } = call;
    match (func.name(), &mut args[..]) {
        (quantified::NAME, [value, array, sign, ..]) => {
            let op = sign.as_literal().and_then(|sign| quantified::operator_named(sign.try_as_str()??));
            search([value, array], op.unwrap_or(Operator::Lt), schema).map(|()| None)
        }
        (
            "array_has" | "array_has_all" | "array_has_any" | "array_position" | "array_positions",
            [array, sought, ..],
        ) => search([array, sought], Operator::Eq, schema).map(|()| None),
        ("array_element" | "array_any_value" | MODE_FUNCTION | PERCENTILE_DISC_FUNCTION, [array, ..]) => {
            Ok(element_mark(array, schema).map(|ty| convert_to(func.call(args.clone()), ty)))
        }
        (name @ ("array_sort" | "array_min" | "array_max"), [array, ..]) => {
            let Some(ty) = type_compared_by_key(array, schema).filter(|ty| supports_sort_key_prefix(*ty)) else {
                return Ok(None);
            };
            *array = with_sort_key(take(array), ty);
            Ok(Some(without_sort_key(func.call(take(args)), if name == "array_sort" { ty } else { ty.scalar() })))
        }
        (NUMBERED_ROWS, arrays) => {
            let mut marks = arrays.iter().filter_map(|array| mark_of(array, schema));
            let Some(ty) = marks.find(|ty| ty.scalar().needs_format_11()) else { return Ok(None) };
            let error = Error::new(Code::Unsupported, format!("this form of unnest is not supported for {ty}"));
            Err(to_datafusion_error(error.with_hint("cast the array to text[], and its elements back")))
        }
        (name, values) if REARRANGING.split(' ').any(|known| known == name) => {
            let mark = values.iter().filter_map(|value| mark_of(value, schema)).find(|ty| *ty != ColumnType::Jsonb);
            let Some(ty) = mark.filter(|ty| name != "make_array" || ty.element().is_none()) else { return Ok(None) };
            for value in values {
                if dimensions_and_element_type(&value.get_type(schema)?).1.is_string() {
                    let ty = in_shape_of(value, ty, schema)?;
                    *value = convert_to_marked_type(take(value), ty, schema)?;
                }
            }
            Ok(Some(convert_to(func.call(take(args)), ty.array())))
        }
        _ => Ok(None),
    }
}

/// Returns the array type for an array, and the type of the elements for another value.
fn in_shape_of(value: &Expr, ty: ColumnType, schema: &DFSchema) -> DfResult<ColumnType> {
    Ok(if value.get_type(schema)?.is_nested() { ty.array() } else { ty.scalar() })
}

/// Prepares an array, and the value or the array with which its elements are compared.
fn search(operands: [&mut Expr; 2], op: Operator, schema: &DFSchema) -> DfResult<()> {
    let ty =
        operands.iter().find_map(|value| type_compared_by_key(value, schema).or_else(|| element_mark(value, schema)));
    let Some(ty) = ty else { return Ok(()) };
    for value in operands {
        if value.get_type(schema)?.is_null() {
            continue;
        }
        match in_shape_of(value, ty, schema)? {
            // Ask for the sort key that an interval has as an array element, a string. On its own, its key is a number.
            ColumnType::Interval => {
                *value = sort_key(convert_to_marked_type(take(value), ColumnType::Interval, schema)?, ty.array())
            }
            own => prepare_operand(value, own, op, schema)?,
        }
    }
    Ok(())
}
