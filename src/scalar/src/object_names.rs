//! `regclass` and its kin. Their values are OIDs, and their text is the name of an object, which only the executor can
//! look up. So `text_format` never sees them: a call around the value converts all those in it first.

use crate::errors::type_mismatch;
use crate::{Expr, Field, Operation, Type, builtins};
use model::Result;

/// Replaces each OID in a value with its name, also within arrays and records.
pub const PRINT: &str = "object_names(any)";
/// Looks up a name, or each of an array. The type of the result tells the kind of the objects.
pub const READ: &str = "objects_named(any)";

/// Whether the text of a value needs the catalog.
pub fn has_names(ty: &Type) -> bool {
    match ty {
        Type::Base(base, _) => base.is_oid_alias(),
        Type::Enum(_) => false,
        Type::Array(element) => has_names(element),
        Type::Record(fields) => fields.iter().any(|field| has_names(&field.ty)),
    }
}

/// The type that has text in place of each `regclass` and the like.
pub fn printed_type(ty: &Type) -> Type {
    match ty {
        Type::Base(base, _) if base.is_oid_alias() => Type::TEXT,
        Type::Array(element) => printed_type(element).array(),
        Type::Record(fields) => {
            Type::Record(fields.iter().map(|it| Field { name: it.name.clone(), ty: printed_type(&it.ty) }).collect())
        }
        _ => ty.clone(),
    }
}

/// Returns a value with the same text, which can be printed without the catalog.
pub fn printed(value: Expr) -> Expr {
    match builtins().by_id(PRINT).filter(|_| has_names(&value.ty)) {
        Some(entry) => {
            let ty = printed_type(&value.ty);
            Expr::new(Operation::Call(entry), [value], ty)
        }
        None => value,
    }
}

/// `names` has the `printed_type` of `ty`.
///
/// Errors: `Internal`.
pub fn read(names: Expr, ty: Type) -> Result<Expr> {
    Ok(Expr::new(Operation::Call(builtins().by_id(READ).ok_or_else(type_mismatch)?), [names], ty))
}
