//! The compact form in which the cache keeps a column of a few thousand rows.
//!
//! Arrow takes 16 bytes for every decimal and string, although most decimals are small and many columns have only a few
//! different strings. Restoring such an array takes about a nanosecond for each value.

use datafusion::arrow::array::{Array, ArrayRef, AsArray, PrimitiveArray, StringViewArray, UInt8Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Decimal128Type, Int8Type, Int16Type, Int32Type, Int64Type,
};
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) enum PackedColumn {
    Plain(ArrayRef),
    /// The unscaled values of decimals of this type, as the smallest integers that hold them all.
    Decimals(ArrayRef, DataType),
    /// The different strings, and the position of each row's string among them.
    Dictionary(ArrayRef, UInt8Array),
}

impl PackedColumn {
    pub fn new(array: &ArrayRef) -> Self {
        let packed = match array.data_type() {
            DataType::Decimal128(..) => pack_decimals(array.as_primitive()),
            DataType::Utf8View => pack_strings(array.as_string_view()),
            _ => None,
        };
        packed.unwrap_or_else(|| Self::Plain(array.clone()))
    }

    pub fn bytes(&self) -> usize {
        match self {
            Self::Plain(array) | Self::Decimals(array, _) => array.get_array_memory_size(),
            Self::Dictionary(strings, positions) => strings.get_array_memory_size() + positions.get_array_memory_size(),
        }
    }

    /// Returns an array equal to the one that was packed.
    pub fn unpack(&self) -> Option<ArrayRef> {
        match self {
            Self::Plain(array) => Some(array.clone()),
            Self::Dictionary(strings, positions) => take(strings, positions, None).ok(),
            Self::Decimals(integers, ty) => {
                let decimals = match integers.data_type() {
                    DataType::Int8 => widen::<Int8Type>(integers),
                    DataType::Int16 => widen::<Int16Type>(integers),
                    DataType::Int32 => widen::<Int32Type>(integers),
                    _ => widen::<Int64Type>(integers),
                };
                Some(Arc::new(decimals.with_data_type(ty.clone())))
            }
        }
    }
}

fn pack_decimals(decimals: &PrimitiveArray<Decimal128Type>) -> Option<PackedColumn> {
    let integers = narrow::<Int8Type>(decimals)
        .or_else(|| narrow::<Int16Type>(decimals))
        .or_else(|| narrow::<Int32Type>(decimals))
        .or_else(|| narrow::<Int64Type>(decimals))?;
    Some(PackedColumn::Decimals(integers, decimals.data_type().clone()))
}

fn narrow<T: ArrowPrimitiveType<Native: TryFrom<i128>>>(decimals: &PrimitiveArray<Decimal128Type>) -> Option<ArrayRef> {
    Some(Arc::new(decimals.try_unary::<_, T, _>(T::Native::try_from).ok()?))
}

fn widen<T: ArrowPrimitiveType<Native: Into<i128>>>(integers: &ArrayRef) -> PrimitiveArray<Decimal128Type> {
    integers.as_primitive::<T>().unary(Into::into)
}

/// Packs strings into a dictionary. Returns None if there are more than 256 different values, or if most strings occur
/// once.
fn pack_strings(strings: &StringViewArray) -> Option<PackedColumn> {
    let (mut distinct, mut known) = (Vec::new(), HashMap::new());
    let mut positions = Vec::with_capacity(strings.len());
    for string in strings {
        let position = *known.entry(string).or_insert_with(|| {
            distinct.push(string);
            distinct.len() - 1
        });
        positions.push(u8::try_from(position).ok()?);
    }
    (distinct.len() <= strings.len() / 2).then(|| {
        let mut distinct = StringViewArray::from_iter(distinct);
        distinct.shrink_to_fit();
        PackedColumn::Dictionary(Arc::new(distinct), positions.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::arrow::array::Decimal128Array;
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn decimals_round_trip(values in vec(option::of(any::<i128>()), 0..20), unused_bits in 2..128) {
            let values = values.into_iter().map(|value| value.map(|value| value >> unused_bits));
            let array: ArrayRef = Arc::new(Decimal128Array::from_iter(values).with_precision_and_scale(38, 3).unwrap());
            prop_assert_eq!(PackedColumn::new(&array).unpack(), Some(array));
        }

        #[test]
        fn strings_round_trip(numbers in vec(option::of(any::<usize>()), 0..800), different in 1..300_usize) {
            let string = |number: usize| (number % different).to_string().repeat(number % different % 9);
            let array: ArrayRef = Arc::new(StringViewArray::from_iter(numbers.into_iter().map(|n| n.map(string))));
            prop_assert_eq!(PackedColumn::new(&array).unpack(), Some(array));
        }
    }

    #[test]
    fn small_decimals_and_repeated_strings_take_one_or_two_bytes() {
        let decimals: ArrayRef = Arc::new(Decimal128Array::from_iter_values(0..4096));
        assert!(PackedColumn::new(&decimals).bytes() < 4096 * 5 / 2);
        let states = (0..4096).map(|row| ["waiting for payment", "shipped"][row % 2]);
        let strings: ArrayRef = Arc::new(StringViewArray::from_iter_values(states));
        assert!(PackedColumn::new(&strings).bytes() < 4096 * 3 / 2);
    }
}
