//! Functions that only mark the arguments of user-defined functions in a plan. `resolve::calls` inserts them, and the
//! rules in `plan::semantics` replace them before the plan runs. Another hides the type of a string literal from the
//! planner (`rewrite::untyped`). One more marks a parameter that must be padded, which the light executor does.

use crate::errors::to_datafusion_error;
use crate::functions::arithmetic::as_decimal;
use crate::functions::convert::convert_to;
use crate::functions::{Function, nullable, wrong_types_error};
use crate::types::{arrow_type, parse_type};
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::{Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, cast};
use model::{Code, ColumnType, Error};
use sql_syntax::call::AS_NUMERIC;
use std::sync::{Arc, LazyLock};

pub const WITH_ARGUMENTS_FUNCTION: &str = "with_arguments";
pub const ARGUMENT_FUNCTION: &str = "argument";
pub const UNTYPED_FUNCTION: &str = "untyped";
/// Functions that return one of their arguments, so that a string literal among them is untyped.
pub const CHOOSING_FUNCTIONS: [&str; 4] = ["coalesce", "nullif", "greatest", "least"];
pub const PAD_FUNCTION: &str = "pad_parameter";

static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let any = |types: &[DataType]| Ok(types.to_vec());
    let first = |args: &ReturnFieldArgs<'_>| match args.arg_fields.first() {
        Some(field) => Ok(field.as_ref().clone().with_nullable(true)),
        None => wrong_types_error(ARGUMENT_FUNCTION),
    };
    vec![
        Function::new(WITH_ARGUMENTS_FUNCTION, any, first, not_constant).udf(),
        Function::new(ARGUMENT_FUNCTION, any, first, not_constant).udf(),
        Function::new(AS_NUMERIC, any, numeric_field, not_constant).udf(),
        Function::new(UNTYPED_FUNCTION, any, |_| Ok(nullable(DataType::Null)), not_constant).udf(),
    ]
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.clone()
}

/// Builds an expression that pads a string parameter for comparison with a CHAR(n).
pub fn padded_parameter(parameter: Expr, length: u32) -> Expr {
    let pad = Function::new(PAD_FUNCTION, |types| Ok(types.to_vec()), super::text, not_constant);
    pad.udf().call(vec![parameter, datafusion::logical_expr::lit(i64::from(length))])
}

/// The implementation of the marker functions. They never remain in an executed plan, so this is reached only when the
/// planner evaluates a constant.
fn not_constant(_: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Err(not_computable_once_error(
        "generate_series in FROM requires constants, but this function argument varies by row",
    ))
}

/// The error for a value that cannot be computed once per row.
pub fn not_computable_once_error(message: &str) -> DataFusionError {
    to_datafusion_error(
        Error::new(Code::Unsupported, message).with_hint("compute the value in a WITH query, and use its column"),
    )
}

fn type_named(name: Option<&ScalarValue>) -> DfResult<ColumnType> {
    name.and_then(|name| parse_type(name.try_as_str()??)).map_or_else(|| wrong_types_error(AS_NUMERIC), Ok)
}

/// Returns the decimal type that holds all values of an exact numeric type.
fn exact_decimal_type(ty: &DataType) -> Option<DataType> {
    as_decimal(ty).filter(|_| !ty.is_null())
}

fn numeric_field(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let otherwise = type_named(args.scalar_arguments.get(1).copied().flatten())?;
    let ty = args.arg_fields.first().and_then(|field| exact_decimal_type(field.data_type()));
    Ok(Field::new("", ty.unwrap_or_else(|| arrow_type(otherwise)), true))
}

/// Returns the expression that replaces `as_numeric(value, 'type')`, given the type of the value.
pub fn expand_as_numeric(value: &Expr, otherwise: &Expr, schema: &DFSchema) -> DfResult<Expr> {
    let from = value.get_type(schema)?;
    Ok(match exact_decimal_type(&from) {
        Some(ty) if ty == from => value.clone(),
        Some(ty) => cast(value.clone(), ty),
        None => convert_to(value.clone(), type_named(otherwise.as_literal())?),
    })
}
