//! Sums, differences and products of decimals. The result's form has room for all digits, so nothing is checked.
//! The operands of a sum or a difference have its scale.

use super::Kernel;
use datafusion::arrow::array::{ArrayRef, ArrowNativeTypeOp, ArrowPrimitiveType, AsArray, PrimitiveArray};
use datafusion::arrow::buffer::NullBuffer;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, i256};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::ColumnarValue;
use sql_functions::functions::wrong_types_error;
use std::sync::Arc;

pub fn compute(kernel: Kernel, operands: [&ColumnarValue; 2], rows: usize, form: &DataType) -> DfResult<ArrayRef> {
    let (left, right) = (operands[0].to_array(rows)?, operands[1].to_array(rows)?);
    let result = match form {
        DataType::Decimal128(..) => apply::<Decimal128Type>(kernel, &left, &right, form),
        DataType::Decimal256(..) => apply::<Decimal256Type>(kernel, &widened(left), &widened(right), form),
        _ => None,
    };
    result.map_or_else(|| wrong_types_error("of decimals"), Ok)
}

fn widened(array: ArrayRef) -> ArrayRef {
    match array.as_primitive_opt::<Decimal128Type>() {
        Some(narrow) => Arc::new(narrow.unary::<_, Decimal256Type>(i256::from_i128)),
        None => array,
    }
}

fn apply<T: ArrowPrimitiveType>(
    kernel: Kernel,
    left: &ArrayRef,
    right: &ArrayRef,
    form: &DataType,
) -> Option<ArrayRef> {
    let pairs = left.as_primitive_opt::<T>()?.values().iter().zip(right.as_primitive_opt::<T>()?.values());
    let values: Vec<T::Native> = match kernel {
        Kernel::DecimalAdd => pairs.map(|(a, b)| a.add_wrapping(*b)).collect(),
        Kernel::DecimalSubtract => pairs.map(|(a, b)| a.sub_wrapping(*b)).collect(),
        Kernel::DecimalMultiply => pairs.map(|(a, b)| a.mul_wrapping(*b)).collect(),
        Kernel::Tree | Kernel::TotalTree | Kernel::TreeOrNull => return None,
    };
    let nulls = NullBuffer::union(left.nulls(), right.nulls());
    Some(Arc::new(PrimitiveArray::<T>::try_new(values.into(), nulls).ok()?.with_data_type(form.clone())))
}
