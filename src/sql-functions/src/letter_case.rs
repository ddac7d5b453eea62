//! `lower`, `upper` and `initcap` beyond ASCII, where DataFusion's results depend on the compiler's version of Unicode.

use datafusion::arrow::array::{AsArray, StringViewArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs};
use datafusion::scalar::ScalarValue;
use model::letter_case;

/// Computes a call of one of these functions. None if DataFusion can.
pub(crate) fn call_unless_ascii(name: &str, args: &ScalarFunctionArgs) -> DfResult<Option<ColumnarValue>> {
    let (convert, argument): (fn(&str) -> String, _) = match (name, &args.args[..]) {
        ("lower", [argument]) => (letter_case::lower, argument),
        ("upper", [argument]) => (letter_case::upper, argument),
        ("initcap", [argument]) => (initcap, argument),
        _ => return Ok(None),
    };
    let texts = cast(&argument.to_array(1)?, &DataType::Utf8View)?;
    let texts = texts.as_string_view();
    if texts.is_ascii() {
        return Ok(None);
    }
    let converted: StringViewArray = texts.iter().map(|text| text.map(convert)).collect();
    let converted = cast(&converted, args.return_type())?;
    Ok(Some(match argument {
        ColumnarValue::Scalar(_) => ColumnarValue::Scalar(ScalarValue::try_from_array(&converted, 0)?),
        ColumnarValue::Array(_) => ColumnarValue::Array(converted),
    }))
}

fn initcap(text: &str) -> String {
    let (mut converted, mut is_in_word) = (String::with_capacity(text.len()), false);
    for letter in text.chars() {
        if is_in_word {
            converted.extend(letter_case::lower_letters(letter));
        } else {
            converted.extend(letter_case::upper_letters(letter));
        }
        is_in_word = letter.is_alphanumeric();
    }
    converted
}
