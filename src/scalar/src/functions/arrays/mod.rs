//! The functions and operators of arrays, with their constructor and their subscripts.
//!
//! Every result is rectangular, and an array without elements has no dimensions.

mod build;
mod parts;
mod search;

use crate::call::{Argument, Call, Typed, from_value};
use crate::errors::{data_error, type_mismatch, unsupported};
use crate::table::Table;
use crate::{Type, array};
use model::array::{DIMENSIONS_MAX, too_many_dimensions};
use model::{Error, Result, Value, sqlstate};

pub(super) fn register(table: &mut Table) {
    build::register(table);
    parts::register(table);
    search::register(table);
}

/// An argument that is an array. NULL has no items, since most functions that accept it treat it as empty.
#[derive(Clone, Copy)]
pub(super) struct Array<'a> {
    /// The items of the first dimension.
    items: &'a [Value],
    ty: &'a Type,
    pub element_type: &'a Type,
    pub is_null: bool,
}

impl<'a> Argument<'a> for Array<'a> {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        Self::new(Argument::take(call, position)?)
    }
}

impl<'a> Array<'a> {
    fn new(argument: Typed<'a>) -> Result<Self> {
        let items: Option<&[Value]> = from_value(argument.value)?;
        let element_type = argument.ty.element().ok_or_else(type_mismatch)?;
        Ok(Self { items: items.unwrap_or_default(), ty: argument.ty, element_type, is_null: items.is_none() })
    }

    pub fn dimensions(self) -> Vec<usize> {
        array::dimensions(self.items, self.ty)
    }

    pub fn elements(self) -> impl Iterator<Item = &'a Value> {
        array::elements(self.items, self.ty)
    }

    pub fn is_multidimensional(self) -> bool {
        self.items.first().is_some_and(|first| array::subarray(first, self.ty).is_some())
    }
}

#[cold]
pub(super) fn subscript_error(message: impl Into<String>) -> Error {
    data_error(sqlstate::ARRAY_SUBSCRIPT_ERROR, message)
}

#[cold]
fn null_error(what: &str) -> Error {
    data_error(sqlstate::NULL_VALUE_NOT_ALLOWED, format!("{what} cannot be NULL"))
}

/// Errors: `LimitExceeded` or `Unsupported` unless an array of this type can have so many dimensions.
pub(super) fn check_dimension_count(count: usize, ty: &Type) -> Result<()> {
    if count > 1 && array::has_lists_as_elements(ty) {
        return Err(unsupported("a multidimensional array of records"));
    }
    if count > DIMENSIONS_MAX { Err(too_many_dimensions()) } else { Ok(()) }
}

/// The bytes that a copy of a value takes.
pub(super) fn footprint(value: &Value) -> usize {
    let on_heap = match value {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Array(items) => items.iter().map(footprint).sum(),
        _ => 0,
    };
    size_of::<Value>() + on_heap
}
