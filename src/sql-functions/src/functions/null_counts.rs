//! `num_nulls` and `num_nonnulls`, which count their arguments.

use crate::functions::{Function, nullable, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, Int32Array};
use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarUDF};
use std::sync::Arc;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let any = |types: &[DataType]| if types.is_empty() { wrong_types_error("num_nulls") } else { Ok(types.to_vec()) };
    let integer = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::Int32));
    vec![
        Function::new("num_nulls", any, integer, |args, _| Ok(count(args, true))).passing_times().udf(),
        Function::new("num_nonnulls", any, integer, |args, _| Ok(count(args, false))).passing_times().udf(),
    ]
}

fn count(args: &[ArrayRef], counts_nulls: bool) -> ArrayRef {
    let mut counts = vec![0; args[0].len()];
    for nulls in args.iter().map(|arg| arg.logical_nulls()) {
        for (row, count) in counts.iter_mut().enumerate() {
            *count += i32::from(nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) == counts_nulls);
        }
    }
    Arc::new(Int32Array::from(counts))
}
