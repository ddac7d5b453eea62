//! `VARIADIC array` in the call of a function with `VARIADIC any`.
//!
//! Such a function has a second entry, whose name begins with `variadic_`, and which takes the array.

use super::arrays::Array;
use crate::call::{Argument, Call, Typed};
use model::Result;

/// The arguments that `VARIADIC array` passes; None for a NULL array.
pub(super) struct Spread<'a>(pub Option<Vec<Typed<'a>>>);

impl<'a> Argument<'a> for Spread<'a> {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        let array: Array<'a> = Argument::take(call, position)?;
        Ok(Self(
            (!array.is_null).then(|| array.elements().map(|value| Typed { value, ty: array.element_type }).collect()),
        ))
    }
}
