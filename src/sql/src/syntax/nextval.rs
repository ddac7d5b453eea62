//! Recognises calls of `nextval('sequence')`.

use crate::syntax::{PUBLIC_SCHEMA, literal};
use model::Value;
use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments};

/// The name of the sequence in `nextval('name')`.
pub fn nextval_of(expr: &Expr) -> Option<String> {
    let Expr::Function(function) = expr else { return None };
    let FunctionArguments::List(list) = &function.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(arg))] = &list.args[..] else {
        return None;
    };
    if !function.name.to_string().eq_ignore_ascii_case("nextval") {
        return None;
    }
    let arg = match arg {
        // 'name'::regclass, as dumps of PostgreSQL have it.
        Expr::Cast { expr, .. } => expr,
        other => other,
    };
    match literal::constant(arg) {
        Some(Ok(Value::Text(name))) => Some(sequence_name(&name)),
        _ => None,
    }
}

/// Case-folds a sequence name given as a string, and strips the schema `public`.
fn sequence_name(written: &str) -> String {
    let folded = |name: &str| match name.trim().strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => name.trim().to_lowercase(),
    };
    match written.split_once('.') {
        Some((schema, name)) if folded(schema) == PUBLIC_SCHEMA => folded(name),
        _ => folded(written),
    }
}
