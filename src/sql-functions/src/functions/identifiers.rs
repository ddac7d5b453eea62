//! `parse_ident`, which splits a qualified name into its parts.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::build_list_array;
use crate::functions::{Function, is_text, nullable, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::{Code, Error};
use scalar::quoting::first_identifier;
use std::sync::Arc;

const NAME: &str = "parse_ident";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let coerce = |types: &[DataType]| match types {
        [name] if is_text(name) => Ok(vec![DataType::Utf8View]),
        [name, DataType::Boolean | DataType::Null] if is_text(name) => Ok(vec![DataType::Utf8View, DataType::Boolean]),
        _ => wrong_types_error(NAME),
    };
    vec![Function::new(NAME, coerce, |_| Ok(nullable(DataType::new_list(DataType::Utf8View, true))), run).udf()]
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let names = args[0].as_string_view();
    let nulls = NullBuffer::union(names.nulls(), args.get(1).and_then(|strict| strict.nulls()));
    let (mut parts, mut lengths) = (LimitedStringBuilder::new(names.len()), vec![0; names.len()]);
    for row in (0..names.len()).filter(|row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(*row))) {
        let (name, is_strict) = (names.value(row), args.get(1).is_none_or(|strict| strict.as_boolean().value(row)));
        let mut rest = name;
        loop {
            let (part, after) = first_identifier(rest.trim_ascii_start()).ok_or_else(|| invalid(name))?;
            parts.reserve(part.len())?;
            parts.builder.append_value(part);
            lengths[row] += 1;
            match after.trim_ascii_start().strip_prefix('.') {
                Some(next) => rest = next,
                None if is_strict && !after.trim_ascii().is_empty() => return Err(invalid(name)),
                None => break,
            }
        }
    }
    Ok(Arc::new(build_list_array(parts.finish(), OffsetBuffer::from_lengths(lengths), nulls)?))
}

fn invalid(name: &str) -> datafusion::error::DataFusionError {
    let name: String = name.chars().take(60).collect();
    to_datafusion_error(Error::new(Code::Argument, format!("\"{name}\" is not a valid identifier")))
}
