//! The conversions of the catalog's types that no entry describes.
//!
//! | type                      | conversion                                                         |
//! |---------------------------|--------------------------------------------------------------------|
//! | `regclass` and its kin    | to and from text through the catalog: see `scalar::object_names`   |
//! | `int2vector`, `oidvector` | implicitly to an array of the elements, which then counts from 1   |

use super::can_coerce;
use crate::Binder;
use crate::overloads::syntax_call;
use model::{Result, Value};
use scalar::object_names::{self, has_names, printed_type};
use scalar::table::CastContext;
use scalar::types::Category;
use scalar::{Base, Expr, Type, builtins};

/// The functions that print their arguments, apart from those that build JSON.
const PRINTING: [&str; 6] = ["array_to_string", "concat", "concat_ws", "format", "quote_literal", "quote_nullable"];

/// The type of an array with the elements of a vector; None for any other type.
pub fn array_of_vector(ty: &Type) -> Option<Type> {
    let Type::Base(base, _) = ty else { return None };
    base.element().filter(|_| base.is_vector()).map(|element| Type::from(element).array())
}

/// Leaves any other value as it is.
pub fn vector_as_array(value: Expr) -> Result<Expr> {
    match array_of_vector(&value.ty) {
        Some(array) => syntax_call("vector_elements(any)", vec![value], array),
        None => Ok(value),
    }
}

/// Gives a function that prints its arguments the names of objects in place of their OIDs.
pub fn with_printed_names(function: &str, operands: Vec<Expr>) -> Vec<Expr> {
    let prints = PRINTING.contains(&function) || function.contains("json") && !function.contains("populate");
    if prints { operands.into_iter().map(object_names::printed).collect() } else { operands }
}

fn has_strings(ty: &Type) -> bool {
    ty.element().unwrap_or(ty).category() == Category::STRING
}

/// Whether this is `regclass` or the like, or an array of them.
pub(super) fn is_named(ty: &Type) -> bool {
    ty.element().unwrap_or(ty).base().is_oid_alias()
}

/// Whether the values are numbers that PostgreSQL does not compute with.
fn is_identifier(ty: &Type) -> bool {
    matches!(ty, Type::Base(base, _) if matches!(*base, Base::OID | Base::XID) || base.is_oid_alias())
}

impl Binder<'_> {
    /// Extends `made_castable` with the casts between the catalog's numbers and all others, and from arrays to vectors.
    pub(crate) fn made_castable_in_catalog(&mut self, value: Expr, target: &Type) -> Result<Expr> {
        let is_number = |ty: &Type| is_identifier(ty) || ty.category() == Type::INT8.category();
        match target.base() {
            _ if !self.catalog.is_lenient() || can_coerce(&value.ty, target, CastContext::Explicit) => Ok(value),
            Base::XID if is_number(&value.ty) => self
                .coerce(value, &Type::INT8, CastContext::Explicit)
                .and_then(|it| self.coerce(it, &Type::TEXT, CastContext::Explicit)),
            _ if is_identifier(&value.ty) && is_number(target) => {
                self.coerce(value, &Type::INT8, CastContext::Explicit)
            }
            base if base.is_vector() && value.ty.element().is_some_and(is_number) => {
                let numbers = self.coerce(value, &Type::INT8.array(), CastContext::Explicit)?;
                self.call("array_to_string", [numbers, Expr::constant(Value::Text(" ".into()), Type::TEXT)])
            }
            _ if is_identifier(target) => Ok(value),
            _ => self.made_castable(value, target),
        }
    }

    /// Does the part of an allowed cast that concerns the catalog's types. The rest is an ordinary cast.
    pub(super) fn convert_catalog_types(&mut self, value: Expr, target: &Type) -> Result<Expr> {
        let value = if target.element().is_some() { vector_as_array(value)? } else { value };
        if has_strings(target) && has_names(&value.ty) {
            return Ok(object_names::printed(value));
        }
        if is_named(target) && has_strings(&value.ty) && builtins().find_cast(value.ty.base(), target.base()).is_none()
        {
            let names = self.coerce(value, &printed_type(target), CastContext::Explicit)?;
            return object_names::read(names, target.clone());
        }
        Ok(value)
    }

    /// Reads a literal of a type for which `is_named` holds. It stays without a type, so that the planner knows it.
    pub(super) fn named_objects(&mut self, literal: Expr, target: &Type) -> Result<Expr> {
        let names = if target.element().is_some() { self.give_type(literal, &printed_type(target))? } else { literal };
        object_names::read(names, target.clone())
    }
}
