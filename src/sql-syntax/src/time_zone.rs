//! Prepares the values that a statement assigns for a session whose time zone is not UTC.

use super::array_assignment::assigned_part;
use super::literal;
use super::types::{column_type, data_type_of};
use model::{ColumnType, Value, text};
use sqlparser::ast::{
    CastKind, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident, ObjectName,
    TypedString,
};
use zones::TimeZone;

/// The function name of `a AT TIME ZONE b`.
pub const AT_TIME_ZONE: &str = "timezone";
/// `convert_in_zone(value, 'type', 'zone')` does the part of a conversion that depends on the time zone.
pub const CONVERT_IN_ZONE: &str = "convert_in_zone";

/// Turns `TIMESTAMPTZ '...'` into a CAST, because `literal::constant_value` would read it in UTC.
pub fn defer_instant_literal(expr: &mut Expr, zone: TimeZone) {
    match expr {
        _ if zone.is_utc() => {}
        Expr::Nested(inner) => defer_instant_literal(inner, zone),
        Expr::TypedString(TypedString { data_type, value, .. })
            if column_type(data_type).is_ok_and(|ty| ty == ColumnType::TimestampTz) =>
        {
            let (operand, data_type) = (Box::new(Expr::Value(value.clone())), data_type.clone());
            *expr = Expr::Cast { kind: CastKind::Cast, expr: operand, data_type, array: false, format: None };
        }
        _ => {}
    }
}

/// Returns the expression to assign to a column of type `ty`. The storage, which does the rest of the conversion, knows
/// no session.
pub fn assignment_in_zone(mut value: Expr, ty: ColumnType, zone: TimeZone) -> Expr {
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
