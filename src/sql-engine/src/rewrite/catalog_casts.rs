//! Rewrites a cast to one of the catalog's types as a call: `a::regclass` becomes `convert_to_regclass(a)`. No column
//! can have these types, and reading or printing their values needs the catalog.

use crate::rewrite::{call, null};
use sql_functions::functions::catalog::cast_function_name;
use sql_syntax::types::catalog_type;
use sqlparser::ast::{CastKind, Expr};

pub fn rewrite_as_call(expr: &mut Expr) {
    match expr {
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: value, data_type, format: None, .. } => {
            if let Some(ty) = catalog_type(data_type) {
                *expr = call(&cast_function_name(ty), vec![std::mem::replace(&mut **value, null())]);
            }
        }
        Expr::TypedString(typed) => {
            if let Some(ty) = catalog_type(&typed.data_type) {
                *expr = call(&cast_function_name(ty), vec![Expr::Value(typed.value.clone())]);
            }
        }
        _ => {}
    }
}
