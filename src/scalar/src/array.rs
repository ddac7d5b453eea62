//! The shape of an array. Each function takes the array's type, which tells a record from a further dimension.

use crate::{Base, Type};
use model::{Result, Value};

/// Whether the elements are records or vectors. Such an array has one dimension.
pub fn has_lists_as_elements(ty: &Type) -> bool {
    matches!(ty.base(), Base::RECORD_ARRAY | Base::INT2VECTOR_ARRAY | Base::OIDVECTOR_ARRAY)
}

/// The items of the next dimension; None for an element.
pub fn subarray<'a>(item: &'a Value, ty: &Type) -> Option<&'a [Value]> {
    match item {
        Value::Array(items) if !has_lists_as_elements(ty) => Some(items),
        _ => None,
    }
}

/// The length of each dimension. An empty array has none.
pub fn dimensions(items: &[Value], ty: &Type) -> Vec<usize> {
    let levels = std::iter::successors(Some(items), |items| subarray(items.first()?, ty));
    levels.map(<[Value]>::len).filter(|length| *length > 0).collect()
}

/// The elements of all dimensions, in the order in which they are printed.
pub fn elements<'a>(items: &'a [Value], ty: &'a Type) -> Box<dyn Iterator<Item = &'a Value> + 'a> {
    if items.first().and_then(|first| subarray(first, ty)).is_none() {
        return Box::new(items.iter());
    }
    Box::new(items.iter().filter_map(|item| subarray(item, ty)).flat_map(|items| elements(items, ty)))
}

/// Replaces each element, and keeps the shape.
///
/// Errors: those of `replace` and of the statement's budget.
pub fn map(items: &[Value], ty: &Type, replace: &dyn Fn(&Value) -> Result<Value>) -> Result<Value> {
    const ITEMS_PER_CHECK: usize = 64;
    let each = |(position, item): (usize, &Value)| {
        if (position + 1).is_multiple_of(ITEMS_PER_CHECK) {
            model::budget::check()?;
        }
        subarray(item, ty).map_or_else(|| replace(item), |items| map(items, ty, replace))
    };
    items.iter().enumerate().map(each).collect::<Result<_>>().map(Value::Array)
}
