//! Prepares the values that a statement assigns for a session, whose time zone and date order storages lack.

use super::array_assignment::assigned_part;
use super::literal;
use super::types::{column_type, data_type_of};
use model::{ColumnType, Value, text};
use postgres::datetime::{is_date_or_time, is_format_error};
use postgres::dialect::Dialect;
use sqlparser::ast::{
    CastKind, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident, ObjectName,
    TypedString,
};
use zones::TimeZone;

/// The function name of `a AT TIME ZONE b`.
pub const AT_TIME_ZONE: &str = "timezone";
/// `convert_in_zone(value, 'type', 'zone')` does the part of a conversion that depends on the time zone.
pub const CONVERT_IN_ZONE: &str = "convert_in_zone";

/// Turns `TIMESTAMPTZ '...'` and the like into a CAST, where `literal::constant_value` would not do: it reads only
/// ISO 8601, and in UTC.
pub fn defer_instant_literal(expr: &mut Expr, zone: TimeZone) {
    let is_refused = matches!(expr, Expr::TypedString(_))
        && matches!(literal::constant_value(expr), Some(Err(error)) if is_format_error(&error));
    match expr {
        Expr::Nested(inner) => defer_instant_literal(inner, zone),
        Expr::TypedString(TypedString { data_type, value, .. })
            if is_refused || !zone.is_utc() && column_type(data_type).is_ok_and(|ty| ty == ColumnType::TimestampTz) =>
        {
            let (operand, data_type) = (Box::new(Expr::Value(value.clone())), data_type.clone());
            *expr = Expr::Cast { kind: CastKind::Cast, expr: operand, data_type, array: false, format: None };
        }
        _ => {}
    }
}

/// Like `assignment_in_zone`, and also casts a date or a time that is not written in ISO 8601.
pub fn assignment_in_dialect(value: Expr, ty: ColumnType, dialect: Option<Dialect>) -> Expr {
    let Some(dialect) = dialect else { return value };
    if is_date_or_time(ty)
        && let Some(Ok(Value::Text(written))) = literal::constant_value(&value)
        && text::read(&written, ty).is_err()
        && let Ok(data_type) = data_type_of(ty)
    {
        return Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None };
    }
    assignment_in_zone(value, ty, dialect.time_zone)
}

/// Returns the expression to assign to a column of type `ty`. The storage, which does the rest of the conversion, knows
/// no session.
fn assignment_in_zone(mut value: Expr, ty: ColumnType, zone: TimeZone) -> Expr {
    if !zone.is_utc()
        && let Some(part) = assigned_part(&mut value)
    {
        let of_value = if part.is_slice { ty } else { ty.scalar() };
        for (operand, ty) in [(part.array, ty), (part.value, of_value)] {
            *operand = assignment_in_zone(std::mem::replace(operand, literal::expression(&Value::Null)), ty, zone);
        }
        return value;
    }
    if !zone.is_utc()
        && ty.element().is_some_and(ColumnType::is_temporal)
        && let Ok(data_type) = data_type_of(ty)
    {
        return Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None };
    }
    if zone.is_utc() || !(ty.is_temporal() || text::is_text(ty)) {
        return value;
    }
    let [ty, zone] = [ty.to_string(), zone.to_string()].map(|name| literal::expression(&Value::Text(name)));
    let args = [value, ty, zone].map(|arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg))).into();
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(CONVERT_IN_ZONE)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
