//! The Arrow form of a NUMERIC whose values have their own scales: bytes for each value.
//!
//! The binder's plans compute with that form. The engine's own passes know only decimals of one scale, so they read a
//! column with `numeric_as_decimal`, and return it unchanged with `numeric_as_result`.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::build_list_array;
use crate::functions::{Function, nullable, wrong_types_error};
use crate::types::{ENCODED_MARK, arrow_type, parse_type, type_text};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryArray, Decimal128Array};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use model::decimal::DIGITS_MAX;
use model::msgpack::Reader;
use model::{ColumnType, Decimal, Error, Result, Value};
use std::sync::{Arc, LazyLock};

/// Both take a column, and the name of its `ColumnType::with_numeric_as_decimal`.
pub const AS_DECIMAL: &str = "numeric_as_decimal";
pub const AS_RESULT: &str = "numeric_as_result";
/// Begins a decimal. No MessagePack begins so.
const DECIMAL_TAG: u8 = 0xc1;

static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 2]> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [column @ (DataType::BinaryView | DataType::List(_)), DataType::Utf8] => {
            Ok(vec![column.clone(), DataType::Utf8])
        }
        _ => wrong_types_error(AS_DECIMAL),
    };
    let decimals = |args: &ReturnFieldArgs<'_>| Ok(nullable(arrow_type(named_type(args)?)));
    let encoded = |args: &ReturnFieldArgs<'_>| {
        let mark = (ENCODED_MARK.to_owned(), type_text(named_type(args)?));
        Ok::<Field, _>(nullable(DataType::Binary).with_metadata([mark].into()))
    };
    let round = |args: &[ArrayRef], call: &ScalarFunctionArgs| rounded(&args[0], call.return_type());
    [Function::new(AS_DECIMAL, coerce, decimals, round).udf(), Function::new(AS_RESULT, coerce, encoded, encode).udf()]
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.to_vec()
}

/// Reads a column of the type `ty` as decimals, rounded to their scale.
pub fn as_decimal(column: Expr, ty: ColumnType) -> Expr {
    FUNCTIONS[0].call(vec![column, lit(type_text(ty.with_numeric_as_decimal()))])
}

/// Returns the unrounded values of a call of `as_decimal`; None for any other expression.
pub fn as_result(rounded: &Expr) -> Option<Expr> {
    let Expr::ScalarFunction(call) = rounded else { return None };
    (call.name() == AS_DECIMAL).then(|| FUNCTIONS[1].call(call.args.clone()))
}

/// Appends any value. MessagePack has a decimal's digits one by one, and converting them takes longer than most
/// arithmetic.
pub fn pack(value: &Value, out: &mut Vec<u8>) {
    let Value::Decimal(Decimal { unscaled, scale }) = *value else { return value.write_stored(out) };
    out.extend([DECIMAL_TAG, scale]);
    match i64::try_from(unscaled) {
        // Arrow keeps up to 12 bytes in the view itself.
        Ok(short) => out.extend_from_slice(&short.to_le_bytes()),
        Err(_) => out.extend_from_slice(&unscaled.to_le_bytes()),
    }
}

/// None for a value that is packed as MessagePack.
pub fn unpack_decimal(bytes: &[u8]) -> Option<Decimal> {
    let [DECIMAL_TAG, scale, digits @ ..] = bytes else { return None };
    let short = digits.try_into().map(|short| i64::from_le_bytes(short).into());
    let unscaled = short.or_else(|_| digits.try_into().map(i128::from_le_bytes)).ok()?;
    (usize::from(*scale) <= DIGITS_MAX).then_some(Decimal { unscaled, scale: *scale })
}

fn named_type(args: &ReturnFieldArgs<'_>) -> DfResult<ColumnType> {
    let name = args.scalar_arguments.get(1).copied().flatten();
    name.and_then(|name| parse_type(name.try_as_str()??)).map_or_else(|| wrong_types_error(AS_DECIMAL), Ok)
}

fn values(column: &dyn Array) -> Result<Vec<Value>> {
    let number = |bytes| unpack_decimal(bytes).map_or_else(|| Reader::new(bytes).value(), |it| Ok(Value::Decimal(it)));
    match (column.as_binary_view_opt(), column.as_list_opt::<i32>()) {
        (Some(numbers), _) => numbers.iter().map(|it| it.map_or(Ok(Value::Null), number)).collect(),
        (_, Some(lists)) => {
            lists.iter().map(|it| it.map_or(Ok(Value::Null), |items| values(&items).map(Value::Array))).collect()
        }
        _ => Err(Error::internal("a column of numerics has another form")),
    }
}

fn rounded(column: &ArrayRef, to: &DataType) -> DfResult<ArrayRef> {
    match (to, column.as_list_opt::<i32>()) {
        (DataType::List(item), Some(lists)) => {
            let (_, offsets, items, nulls) = lists.clone().into_parts();
            Ok(Arc::new(build_list_array(rounded(&items, item.data_type())?, offsets, nulls)?))
        }
        (DataType::Decimal128(precision, scale @ 0..), None) => {
            let ty = ColumnType::Decimal { precision: *precision, scale: scale.unsigned_abs() };
            let unscaled = |value: Value| {
                let fitted = value.coerce(ty).map_err(|error| error.with_hint("compute it on the PostgreSQL port"))?;
                Ok(if let Value::Decimal(number) = fitted { Some(number.unscaled) } else { None })
            };
            let all = values(column).and_then(|all| all.into_iter().map(unscaled).collect::<Result<Decimal128Array>>());
            Ok(Arc::new(all.map_err(to_datafusion_error)?.with_precision_and_scale(*precision, *scale)?))
        }
        _ => wrong_types_error(AS_DECIMAL),
    }
}

fn encode(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let encoded = |value: &Value| {
        let mut bytes = Vec::new();
        value.write_result(&mut bytes);
        (!value.is_null()).then_some(bytes)
    };
    Ok(Arc::new(values(&args[0]).map_err(to_datafusion_error)?.iter().map(encoded).collect::<BinaryArray>()))
}
