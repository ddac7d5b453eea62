//! Functions on binary strings, which DataFusion lacks or treats as text.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, nullable, text, wrong_types_error, wrong_value};
use crate::limits::value_size::{LimitedStringBuilder, check_allocation};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, StringViewArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use scalar::byte_formats::{base64, escaped, from_base64, from_hex, hex, unescaped};
use std::sync::Arc;

/// The internal name of `convert_to(text, 'UTF8')`, since our CAST function is already named `convert_to`.
pub const CONVERT_TO: &str = "bytes_of_text";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let bytes = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::BinaryView));
    vec![
        Function::new("encode", |types| with_format(types, true), text, encode).udf(),
        Function::new("decode", |types| with_format(types, false), bytes, decode).udf(),
        Function::new("convert_from", |types| with_format(types, true), text, convert_from).udf(),
        Function::new(CONVERT_TO, |types| with_format(types, false), bytes, convert_to).udf(),
    ]
}

/// Coerces the arguments: a value and the name of its encoding.
fn with_format(types: &[DataType], is_binary: bool) -> DfResult<Vec<DataType>> {
    let is_text = |ty: &DataType| ty.is_string() || ty.is_null();
    match types {
        [value, format] if is_text(format) && is_binary && value.is_binary() => {
            Ok(vec![DataType::BinaryView, DataType::Utf8View])
        }
        [value, format] if is_text(value) && is_text(format) => Ok(vec![DataType::Utf8View; 2]),
        _ => wrong_types_error("encode"),
    }
}

/// Returns a column as bytes. A string is parsed as it would be for a binary column.
pub(super) fn bytes_of(array: &ArrayRef) -> DfResult<ArrayRef> {
    let Some(texts) = array.as_string_view_opt() else { return Ok(cast(array, &DataType::BinaryView)?) };
    let read = |text: &str| model::text::read(text, model::ColumnType::Varbinary).map_err(to_datafusion_error);
    let values = texts.iter().map(|text| text.map(read).transpose()).collect::<DfResult<Vec<_>>>()?;
    let bytes = values.iter().map(|value| match value {
        Some(model::Value::Bytes(bytes)) => Some(&bytes[..]),
        _ => None,
    });
    Ok(Arc::new(bytes.collect::<BinaryViewArray>()))
}

fn encode(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (values, formats) = (bytes_of(&args[0])?, args[1].as_string_view());
    let mut texts = LimitedStringBuilder::new(values.len());
    for pair in values.as_binary_view().iter().zip(formats) {
        let (Some(bytes), Some(format)) = pair else {
            texts.builder.append_null();
            continue;
        };
        // Reserve for the worst case, in which every byte becomes an octal escape of four characters.
        texts.reserve(bytes.len().saturating_mul(4))?;
        texts.builder.append_value(match format.to_ascii_lowercase().as_str() {
            "hex" => hex(bytes),
            "base64" | "base64pad" => base64(bytes),
            "escape" => escaped(bytes),
            _ => return Err(unknown(format)),
        });
    }
    Ok(texts.finish())
}

fn decode(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (values, formats) = (args[0].as_string_view(), args[1].as_string_view());
    let decoded = values.iter().zip(formats).map(|pair| {
        let (Some(text), Some(format)) = pair else { return Ok(None) };
        let bytes = match format.to_ascii_lowercase().as_str() {
            "hex" => from_hex(text),
            "base64" | "base64pad" => from_base64(text),
            "escape" => unescaped(text),
            _ => return Err(unknown(format)),
        };
        bytes.map(Some).ok_or_else(|| wrong_value(format!("the string is not valid {format}")))
    });
    let decoded = decoded.collect::<DfResult<Vec<Option<Vec<u8>>>>>()?;
    check_allocation(decoded.iter().flatten().map(Vec::len).sum())?;
    Ok(Arc::new(decoded.iter().map(Option::as_deref).collect::<BinaryViewArray>()))
}

fn unknown(format: &str) -> datafusion::error::DataFusionError {
    wrong_value(format!("unknown encoding \"{format}\": use hex, base64 or escape"))
}

/// Errors: `ValueOutOfRange` for any encoding other than UTF-8.
fn check_encoding(encoding: &str) -> DfResult<()> {
    match ["utf8", "utf-8"].contains(&encoding.to_ascii_lowercase().as_str()) {
        true => Ok(()),
        false => Err(wrong_value(format!("encoding {encoding} is not supported, only UTF8"))),
    }
}

fn convert_to(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    args[1].as_string_view().iter().flatten().try_for_each(check_encoding)?;
    let pairs = args[0].as_string_view().iter().zip(args[1].as_string_view());
    Ok(Arc::new(pairs.map(|pair| pair.0.filter(|_| pair.1.is_some()).map(str::as_bytes)).collect::<BinaryViewArray>()))
}

/// Decodes bytes as UTF-8.
fn convert_from(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (values, encodings) = (bytes_of(&args[0])?, args[1].as_string_view());
    let texts = values.as_binary_view().iter().zip(encodings).map(|pair| {
        let (Some(bytes), Some(encoding)) = pair else { return Ok(None) };
        check_encoding(encoding)?;
        std::str::from_utf8(bytes).map(Some).map_err(|_| wrong_value("the bytes are not valid UTF8"))
    });
    Ok(Arc::new(texts.collect::<DfResult<StringViewArray>>()?))
}
