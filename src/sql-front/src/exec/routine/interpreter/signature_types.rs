//! Converts values to the domains and the catalog's types that a routine declares.

use super::Interpreter;
use crate::body::datum::{Scalar, plain_type};
use crate::statement::DeclaredType;
use model::routine::SignatureType;
use model::user_type::{UserType, missing_error};
use model::{ColumnType, Error, Result, Value};
use postgres::types::Type;

/// The maximum size of a value of the type `name`.
const NAME_BYTES_MAX: usize = 63;

impl Interpreter<'_> {
    /// Converts a value for a column of the result.
    pub(super) fn as_declared_result(&self, source: Scalar, column: usize) -> Result<Scalar> {
        match self.routine.declared_result(column) {
            None => Ok(source),
            Some(SignatureType::Domain(name)) => {
                let Some(UserType::Domain(domain)) = self.schema().user_type(name) else {
                    return Err(missing_error(name));
                };
                let declared = DeclaredType { ty: domain.ty, spelling: domain.spelling, domain: Some(domain) };
                self.assigned_scalar(source, &declared)
            }
            Some(declared) => self.as_catalog_type(source, Type::of_signature(declared)),
        }
    }

    pub(super) fn as_catalog_type(&self, source: Scalar, ty: Type) -> Result<Scalar> {
        let length_max = match ty {
            Type::NAME => NAME_BYTES_MAX,
            Type::CHAR => 1,
            _ if ty.is_array() => return Ok(source),
            _ => return self.object_id(source, ty),
        };
        let mut value = self.assigned_value(source, &plain_type(ColumnType::Text))?;
        if let Value::Text(text) = &mut value {
            text.truncate(text.floor_char_boundary(length_max));
        }
        Ok(Scalar::new(value, ColumnType::Text))
    }

    /// Converts a number or the name of an object to an OID. A query gives a `regclass` or its kin as that name.
    fn object_id(&self, source: Scalar, ty: Type) -> Result<Scalar> {
        let value = match source.value {
            Value::Integer(oid) if u32::try_from(oid).is_ok() => Value::Integer(oid),
            Value::Null => Value::Null,
            other => {
                let catalog = self.schema().catalog().ok_or_else(|| Error::internal("a routine has no catalog"))?;
                catalog.cast(other, Type::of_column(source.ty).0, ty)?
            }
        };
        Ok(Scalar::new(value, ColumnType::BigInt))
    }
}
