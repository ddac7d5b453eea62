//! Builds Arrow arrays from scalar values.

use datafusion::arrow::array::ArrayRef;
use datafusion::error::Result;
use datafusion::scalar::ScalarValue;

/// Builds an array of the values.
///
/// Errors: DataFusion's, if there are no values or they have different types.
pub fn array(values: Vec<ScalarValue>) -> Result<ArrayRef> {
    ScalarValue::iter_to_array(values)
}
