//! An expression that fails with a given error, but only if a row reaches it.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, call, wrong_types_error};
use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, UInt32Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Volatility, lit};
use datafusion::scalar::ScalarValue;
use model::{Code, Error};
use std::sync::{Arc, LazyLock};

const NAME: &str = "deferred_error";
const TEXT_BYTES_MAX: usize = 4 << 10;

/// It is volatile, so that the optimizer neither evaluates it nor takes it out of its branch.
static DEFERRED_ERROR: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [_, DataType::UInt32, DataType::Utf8, DataType::Utf8] => Ok(types.to_vec()),
        _ => wrong_types_error(NAME),
    };
    let returns = |args: &ReturnFieldArgs<'_>| Ok(args.arg_fields[0].as_ref().clone().with_nullable(true));
    Function::new(NAME, coerce, returns, raise).with(Volatility::Volatile).passing_times().udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![DEFERRED_ERROR.clone()]
}

/// Builds an expression of this type. Instances know it from format 24 on.
pub fn deferred_error(error: &Error, ty: &DataType) -> DfResult<Expr> {
    let null = Expr::Literal(ScalarValue::try_new_null(ty)?, None);
    let text = error.to_text(TEXT_BYTES_MAX);
    Ok(call(DEFERRED_ERROR.clone(), vec![null, lit(error.code as u32), lit(error.sqlstate()), lit(text)]))
}

fn raise(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    if call.number_rows == 0 {
        return Ok(Arc::clone(&args[0]));
    }
    let code = Code::from_number(args[1].as_primitive::<UInt32Type>().value(0)).unwrap_or(Code::Internal);
    let [sqlstate, text] = [&args[2], &args[3]].map(|arg| arg.as_string::<i32>().value(0));
    Err(to_datafusion_error(Error::from_text(code, text).with_sqlstate(sqlstate)))
}
