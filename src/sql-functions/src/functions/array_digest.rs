//! A short stand-in for an array that only identifies rows: the SHA-256 hash of its value, which may be NULL.

use crate::functions::{Function, wrong_types_error};
use datafusion::arrow::array::{ArrayRef, BinaryArray};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ScalarFunctionArgs, ScalarUDF};
use sha2::{Digest, Sha256};
use std::sync::{Arc, LazyLock};

const NAME: &str = "digest_of_array";

static FUNCTION: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| if types.len() == 1 { Ok(types.to_vec()) } else { wrong_types_error(NAME) };
    Function::new(NAME, coerce, |_| Ok(Field::new("", DataType::Binary, false)), run).passing_times().udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![FUNCTION.clone()]
}

pub fn digest_of_array(array: Expr) -> Expr {
    FUNCTION.call(vec![array])
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = RowConverter::new(vec![SortField::new(args[0].data_type().clone())])?.convert_columns(args)?;
    Ok(Arc::new(BinaryArray::from_iter_values(rows.iter().map(|row| <[u8; 32]>::from(Sha256::digest(row))))))
}
