//! Tells the binder that a value in a query of the front end is stored in a column.
//!
//! A write runs as a query of its new values. `SET day = created` selects `[stored] CAST(created AS date)`, which the
//! binder converts as an assignment does. The dialect has no names in brackets, so no SQL text has this form.

use crate::parts::quoted;
use crate::types::array_type;
use model::ColumnType;
use model::types::TypeSpelling;
use postgres::types::Type;
use sqlparser::ast::{CastKind, DataType, Expr, Ident};

const MARK: &str = "stored";

/// Names a built-in type, without a modifier. An unknown OID gets the name of `text`.
pub fn built_in_type(ty: Type) -> DataType {
    match ty.element().filter(|_| ty.is_array()) {
        Some(element) => array_type(built_in_type(element), 1),
        None => named_type(ty.info().map_or("text", |info| info.name)),
    }
}

/// Names the type of a column without its modifier, which the storage applies.
pub fn declared_type(ty: ColumnType, spelling: Option<TypeSpelling>) -> DataType {
    match ty.scalar() {
        ColumnType::Enum(definition) => array_type(named_type(&definition.name), usize::from(ty.element().is_some())),
        _ => built_in_type(Type::of_spelling(ty, spelling).0),
    }
}

/// Names an enum or a domain by its stored name, or a built-in type by that of the catalog.
pub fn named_type(name: &str) -> DataType {
    DataType::Custom(vec![quoted(name)].into(), Vec::new())
}

/// Marks a value as stored in a column of this type.
pub fn stored_as(value: Expr, data_type: DataType) -> Expr {
    Expr::Prefixed { prefix: Ident::with_quote('[', MARK), value: Box::new(cast_to(value, data_type)) }
}

pub fn cast_to(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None }
}

/// The inverse of `stored_as`; None for any other expression.
pub fn value_and_type(marked: &Expr) -> Option<(&Expr, &DataType)> {
    let Expr::Prefixed { prefix, value } = marked else { return None };
    let Expr::Cast { expr, data_type, .. } = &**value else { return None };
    (prefix.quote_style == Some('[') && prefix.value == MARK).then_some((expr, data_type))
}

/// Returns an expression without the mark of `stored_as`.
pub fn unmarked(expr: &Expr) -> &Expr {
    value_and_type(expr).map_or(expr, |(value, _)| value)
}
