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

/// The type in which an array of the catalog is compared with a constructor such as `ARRAY[1]` or `ARRAY['a']`.
fn common_array(left: &Type, right: &Type) -> Option<Type> {
    let element = |ty: &Type| ty.element().map(Type::base).or_else(|| array_of_vector(ty)?.element().map(Type::base));
    match (element(left)?, element(right)?) {
        (Base::NAME | Base::CHAR, Base::TEXT) | (Base::TEXT, Base::NAME | Base::CHAR) => Some(Type::TEXT.array()),
        (Base::INT2 | Base::OID, Base::INT4) | (Base::INT4, Base::INT2 | Base::OID) => Some(Type::INT8.array()),
        _ => None,
    }
}

impl Binder<'_> {
    /// Extends `made_castable` with the casts between the catalog's numbers and all others, and from arrays to vectors.
    pub(crate) fn made_castable_in_catalog(&mut self, value: Expr, target: &Type) -> Result<Expr> {
        let is_number = |ty: &Type| is_identifier(ty) || ty.category() == Type::INT8.category();
        let is_empty_array = value.operands.is_empty()
            && matches!(value.operation, scalar::Operation::Call(entry) if entry.id == "array(any)");
        match target.base() {
            _ if !self.catalog.is_lenient() || can_coerce(&value.ty, target, CastContext::Explicit) => Ok(value),
            Base::XID if is_number(&value.ty) => self
                .coerce(value, &Type::INT8, CastContext::Explicit)
                .and_then(|it| self.coerce(it, &Type::TEXT, CastContext::Explicit)),
            _ if is_identifier(&value.ty) && is_number(target) => {
                self.coerce(value, &Type::INT8, CastContext::Explicit)
            }
            base if base.is_vector() && (value.ty.element().is_some_and(is_number) || is_empty_array) => {
                let numbers = self.coerce(value, &Type::INT8.array(), CastContext::Explicit)?;
                self.call("array_to_string", [numbers, Expr::constant(Value::Text(" ".into()), Type::TEXT)])
            }
            _ if is_identifier(target) => Ok(value),
            _ => self.made_castable(value, target),
        }
    }

    /// With a lenient catalog, a `"char"` among strings is text.
    pub(super) fn mix_bytes_with_strings(&mut self, values: &mut [&mut Expr]) -> Result<()> {
        if self.catalog.is_lenient() && values.iter().any(|value| value.ty.category() == Category::STRING) {
            let mut bytes = values.iter_mut().filter(|value| matches!(value.ty, Type::Base(Base::CHAR, _)));
            bytes.try_for_each(|byte| self.coerce_in_place(byte, &Type::TEXT))?;
        }
        Ok(())
    }

    /// Converts the arguments of the calls on the catalog's types that picodata accepts, and for which PostgreSQL finds
    /// no overload or several.
    pub(crate) fn loosen_catalog_types(&mut self, name: &str, values: &mut [Expr]) -> Result<()> {
        let wider = match (name, &*values) {
            ("=" | "<>" | "@>" | "<@" | "&&", [left, right]) => common_array(&left.ty, &right.ty),
            _ => None,
        };
        let has_arrays = values.iter().any(|value| value.ty.element().is_some());
        for (position, value) in values.iter_mut().enumerate() {
            let target = match (name, value.ty.base(), &wider) {
                (_, _, Some(array)) => array.clone(),
                ("||", Base::CHAR, _) if !has_arrays => Type::TEXT,
                ("pg_size_pretty", Base::INT2 | Base::INT4 | Base::UNKNOWN, _) => Type::INT8,
                ("pg_get_expr", Base::TEXT | Base::VARCHAR, _) if position == 0 => Base::PG_NODE_TREE.into(),
                _ => continue,
            };
            *value = self.coerce(std::mem::replace(value, Expr::boolean(false)), &target, CastContext::Explicit)?;
        }
        Ok(())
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
