//! The names of types that can be called as functions, as in `date(created_at)`.

use model::ColumnType;
use sql_syntax::extension_calls::{function_name_in_public_schema, plain_arguments};
use sql_syntax::types::data_type_of;
use sqlparser::ast::{CastKind, Expr};

pub(super) fn type_called(name: &str) -> Option<ColumnType> {
    Some(match name {
        "bool" => ColumnType::Boolean,
        "date" => ColumnType::Date,
        "float4" => ColumnType::Real,
        "float8" => ColumnType::Double,
        "int2" => ColumnType::SmallInt,
        "int4" => ColumnType::Integer,
        "int8" => ColumnType::BigInt,
        "jsonb" => ColumnType::Jsonb,
        "text" => ColumnType::Text,
        "timestamptz" => ColumnType::TimestampTz,
        "uuid" => ColumnType::Uuid,
        _ => return None,
    })
}

/// Returns the name and the CAST of such a call, if `is_cast` holds for its name.
pub(crate) fn cast_of_call(expr: &Expr, is_cast: impl Fn(&str) -> bool) -> Option<(String, Expr)> {
    let Expr::Function(function) = expr else { return None };
    let (name, _) = function_name_in_public_schema(&function.name)?;
    let ty = type_called(&name).filter(|_| is_cast(&name))?;
    let arguments = plain_arguments(function)?;
    let [value] = &arguments[..] else { return None };
    let (expr, data_type) = (Box::new((*value).clone()), data_type_of(ty).ok()?);
    Some((name, Expr::Cast { kind: CastKind::Cast, expr, data_type, array: false, format: None }))
}
