//! `hashtext` and `hashtextextended`, with which applications turn names into keys of advisory locks.

use crate::functions::{Function, is_text, nullable, wrong_types_error};
use datafusion::arrow::array::{ArrayRef, AsArray, Int32Array, Int64Array};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use scalar::hash::hash;
use std::sync::Arc;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let text = |types: &[DataType]| match types {
        [text] if is_text(text) => Ok(vec![DataType::Utf8View]),
        _ => wrong_types_error("hashtext"),
    };
    let text_and_seed = |types: &[DataType]| match types {
        [text, seed] if is_text(text) && (seed.is_integer() || seed.is_null()) => {
            Ok(vec![DataType::Utf8View, DataType::Int64])
        }
        _ => wrong_types_error("hashtextextended"),
    };
    vec![
        Function::new("hashtext", text, |_| Ok(nullable(DataType::Int32)), short).udf(),
        Function::new("hashtextextended", text_and_seed, |_| Ok(nullable(DataType::Int64)), extended).udf(),
    ]
}

fn short(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let hashes = args[0].as_string_view().iter().map(|text| Some(hash(text?.as_bytes(), 0) as i32));
    Ok(Arc::new(hashes.collect::<Int32Array>()))
}

fn extended(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = args[0].as_string_view().iter().zip(args[1].as_primitive::<Int64Type>());
    let hashes = rows.map(|(text, seed)| Some(hash(text?.as_bytes(), seed?.cast_unsigned()).cast_signed()));
    Ok(Arc::new(hashes.collect::<Int64Array>()))
}
