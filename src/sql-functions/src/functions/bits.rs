//! The functions and operators of bit strings. They read any string as one: `model::bits` has the logic.
//!
//! Their results are plain strings, which `plan::semantics::marked_types` marks. `get_bit`, `set_bit` and `bit_count`
//! also take bytes, whose bits are numbered from the lowest of each byte.

use crate::errors::to_datafusion_error;
use crate::functions::convert::type_from_name;
use crate::functions::{Function, each_row, is_text, nullable, text, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, Int32Array, Int64Array};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::ScalarValue;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::{ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use model::{Code, ColumnType, Error, bits, sqlstate};
use sqlparser::ast::BinaryOperator;
use std::sync::Arc;

/// The functions of operators. Each returns a bit string.
pub const OPERATORS: [&str; 6] = [AND, OR, XOR, NOT, SHIFT_LEFT, SHIFT_RIGHT];
const AND: &str = "bits_and";
const OR: &str = "bits_or";
const XOR: &str = "bits_xor";
const NOT: &str = "bits_not";
const SHIFT_LEFT: &str = "bits_shift_left";
const SHIFT_RIGHT: &str = "bits_shift_right";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let same = |args: &ReturnFieldArgs<'_>| {
        let is_bytes = args.arg_fields.first().is_some_and(|field| field.data_type().is_binary());
        Ok(nullable(if is_bytes { DataType::BinaryView } else { DataType::Utf8View }))
    };
    let mut all = vec![
        Function::new("get_bit", bits_or_bytes::<1>, |_| Ok(nullable(DataType::Int32)), get_bit).udf(),
        Function::new("set_bit", bits_or_bytes::<2>, same, set_bit).udf(),
        Function::new("bit_count", bits_or_bytes::<0>, bigint, bit_count).udf(),
        from_integer(),
        to_integer(),
    ];
    all.extend(OPERATORS.into_iter().filter_map(operator));
    all
}

fn operator(name: &'static str) -> Option<Arc<ScalarUDF>> {
    let function = match name {
        AND => Function::new(name, strings::<2>, text, |args, _| combine(args, |a, b| a & b)),
        OR => Function::new(name, strings::<2>, text, |args, _| combine(args, |a, b| a | b)),
        XOR => Function::new(name, strings::<2>, text, |args, _| combine(args, |a, b| a ^ b)),
        NOT => Function::new(name, strings::<1>, text, |args, _| combine(args, |a, _| !a)),
        SHIFT_LEFT => Function::new(name, string_and_integer, text, |args, _| shift(args, |by| by)),
        SHIFT_RIGHT => Function::new(name, string_and_integer, text, |args, _| shift(args, i64::saturating_neg)),
        _ => return None,
    };
    Some(function.udf())
}

/// Plans the operators that only bit strings have among the string types.
pub fn plan_operator(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> Option<Expr> {
    let are_strings = is_text(left) && is_text(right) && (left.is_string() || right.is_string());
    let is_shift = left.is_string() && right.is_integer();
    // `rewrite::typed` has written `~ a` as `a # -1`.
    let is_minus_one = |value: &Expr| value.as_literal() == Some(&ScalarValue::Int64(Some(-1)));
    let name = match expr.op {
        BinaryOperator::BitwiseAnd if are_strings => AND,
        BinaryOperator::BitwiseOr if are_strings => OR,
        BinaryOperator::PGBitwiseXor if are_strings => XOR,
        BinaryOperator::PGBitwiseXor
            if left.is_string() && matches!(&expr.right, Expr::Cast(cast) if is_minus_one(&cast.expr)) =>
        {
            return Some(operator(NOT)?.call(vec![expr.left.clone()]));
        }
        BinaryOperator::PGBitwiseShiftLeft if is_shift => SHIFT_LEFT,
        BinaryOperator::PGBitwiseShiftRight if is_shift => SHIFT_RIGHT,
        _ => return None,
    };
    Some(operator(name)?.call(vec![expr.left.clone(), expr.right.clone()]))
}

/// Builds the CAST of an integer to BIT(length).
pub fn cast_from_integer(value: Expr, length: u32) -> Expr {
    from_integer().call(vec![value, lit(i64::from(length))])
}

/// Builds an expression for the value of a bit string in the type `ty`. It is a BIGINT whatever that type.
pub fn cast_to_integer(value: Expr, ty: ColumnType) -> Expr {
    to_integer().call(vec![value, lit(ty.to_string())])
}

fn from_integer() -> Arc<ScalarUDF> {
    let integers = |types: &[DataType]| match types {
        [value, length] if value.is_integer() && length.is_integer() => Ok(vec![DataType::Int64; 2]),
        _ => wrong_types_error("CAST"),
    };
    Function::new("bits_of_integer", integers, text, bits_of_integer).udf()
}

fn to_integer() -> Arc<ScalarUDF> {
    let with_name = |types: &[DataType]| match types {
        [value, name] if is_text(value) && name.is_string() => Ok(vec![DataType::Utf8View, name.clone()]),
        _ => wrong_types_error("CAST"),
    };
    Function::new("integer_of_bits", with_name, bigint, integer_of_bits).udf()
}

fn bigint(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(DataType::Int64))
}

fn strings<const COUNT: usize>(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types.len() == COUNT && types.iter().all(is_text) {
        true => Ok(vec![DataType::Utf8View; COUNT]),
        false => wrong_types_error("of bit strings"),
    }
}

fn string_and_integer(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [value, _] if is_text(value) => bits_or_bytes::<1>(types),
        _ => wrong_types_error("of bit strings"),
    }
}

/// Coerces a bit string or bytes, and the integers that follow.
fn bits_or_bytes<const INTEGERS: usize>(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let are_integers =
        |rest: &[DataType]| rest.len() == INTEGERS && rest.iter().all(|it| it.is_integer() || it.is_null());
    let first = match types {
        [value, rest @ ..] if is_text(value) && are_integers(rest) => DataType::Utf8View,
        [value, rest @ ..] if value.is_binary() && are_integers(rest) => DataType::BinaryView,
        _ => return wrong_types_error("of bit strings"),
    };
    Ok(std::iter::once(first).chain(std::iter::repeat_n(DataType::Int64, INTEGERS)).collect())
}

fn digits_at(texts: &ArrayRef, row: usize) -> DfResult<String> {
    bits::parse(texts.as_string_view().value(row)).map_err(to_datafusion_error)
}

fn integer_at(integers: &ArrayRef, row: usize) -> i64 {
    integers.as_primitive::<Int64Type>().value(row)
}

/// Computes a value for each row without a NULL argument.
fn each<T>(args: &[ArrayRef], compute: impl Fn(usize) -> DfResult<T>) -> DfResult<Vec<Option<T>>> {
    (0..args[0].len()).map(|row| args.iter().all(|arg| arg.is_valid(row)).then(|| compute(row)).transpose()).collect()
}

/// Combines the first argument with the last, which is the same one for a prefix operator.
fn combine(args: &[ArrayRef], operation: fn(bool, bool) -> bool) -> DfResult<ArrayRef> {
    each_row(args, |row, texts| {
        let (left, right) = (digits_at(&args[0], row)?, digits_at(&args[args.len() - 1], row)?);
        texts.reserve(left.len())?;
        texts.builder.append_value(bits::combine(&left, &right, operation).map_err(to_datafusion_error)?);
        Ok(())
    })
}

fn shift(args: &[ArrayRef], to_left: fn(i64) -> i64) -> DfResult<ArrayRef> {
    each_row(args, |row, texts| {
        let digits = digits_at(&args[0], row)?;
        texts.reserve(digits.len())?;
        texts.builder.append_value(bits::shift_left(&digits, to_left(integer_at(&args[1], row))));
        Ok(())
    })
}

fn bits_of_integer(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    each_row(args, |row, texts| {
        let length = integer_at(&args[1], row).clamp(0, bits::LENGTH_MAX.into()) as usize;
        texts.reserve(length)?;
        texts.builder.append_value(bits::of_integer(integer_at(&args[0], row), length));
        Ok(())
    })
}

fn integer_of_bits(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let ColumnarValue::Scalar(name) = &call.args[1] else { return wrong_types_error("CAST") };
    let ty = type_from_name(Some(name))?;
    let integers = each(args, |row| bits::to_integer(&digits_at(&args[0], row)?, ty).map_err(to_datafusion_error))?;
    Ok(Arc::new(Int64Array::from(integers)))
}

/// Errors: `ValueOutOfRange` unless the index is that of one of `length` bits.
fn checked_index(index: i64, length: usize) -> DfResult<usize> {
    usize::try_from(index).ok().filter(|index| *index < length).ok_or_else(|| {
        let message = format!("there is no bit {index} among {length} bits, which are numbered from 0");
        to_datafusion_error(Error::precise(Code::ValueOutOfRange, sqlstate::ARRAY_SUBSCRIPT_ERROR, message))
    })
}

fn get_bit(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let found = each(args, |row| {
        let index = integer_at(&args[1], row);
        if let Some(bytes) = args[0].as_binary_view_opt().map(|all| all.value(row)) {
            let at = checked_index(index, bytes.len() * 8)?;
            return Ok(i32::from((bytes[at / 8] >> (at % 8)) & 1));
        }
        let digits = digits_at(&args[0], row)?;
        Ok(i32::from(digits.as_bytes()[checked_index(index, digits.len())?] == b'1'))
    })?;
    Ok(Arc::new(Int32Array::from(found)))
}

fn set_bit(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let new_bit = |row: usize| match integer_at(&args[2], row) {
        0 => Ok(0_u8),
        1 => Ok(1_u8),
        other => {
            let message = format!("a bit must be 0 or 1, not {other}");
            Err(to_datafusion_error(Error::precise(Code::ValueOutOfRange, sqlstate::INVALID_PARAMETER_VALUE, message)))
        }
    };
    if let Some(all) = args[0].as_binary_view_opt() {
        let changed = each(args, |row| {
            let mut bytes = all.value(row).to_vec();
            let at = checked_index(integer_at(&args[1], row), bytes.len() * 8)?;
            bytes[at / 8] = (bytes[at / 8] & !(1 << (at % 8))) | (new_bit(row)? << (at % 8));
            Ok(bytes)
        })?;
        return Ok(Arc::new(changed.iter().map(Option::as_deref).collect::<BinaryViewArray>()));
    }
    each_row(args, |row, texts| {
        let mut digits = digits_at(&args[0], row)?;
        let at = checked_index(integer_at(&args[1], row), digits.len())?;
        digits.replace_range(at..=at, if new_bit(row)? == 1 { "1" } else { "0" });
        texts.reserve(digits.len())?;
        texts.builder.append_value(digits);
        Ok(())
    })
}

fn bit_count(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let counts = each(args, |row| {
        Ok(match args[0].as_binary_view_opt() {
            Some(all) => all.value(row).iter().map(|byte| i64::from(byte.count_ones())).sum::<i64>(),
            None => digits_at(&args[0], row)?.bytes().map(|digit| i64::from(digit == b'1')).sum::<i64>(),
        })
    })?;
    Ok(Arc::new(Int64Array::from(counts)))
}
