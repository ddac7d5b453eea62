//! Recognises the SQL that makes or needs `jsonb`, and gives it the meaning that it had before format 11.
//!
//! Until then JSONB was another name of JSON, and each `jsonb_` function was one of its `json_` twin. That still holds
//! while a cluster has an older format, and in the definitions that were stored then.

use crate::fold_case;
use crate::json_rows::{JSON_ROWS, JsonRows};
use crate::types::{array_type, column_type, dimensions_and_element};
use crate::walk::{self, RewritingVisitor};
use model::{Code, ColumnType, Error, Result};
use sqlparser::ast::{DataType, Expr, Ident, ObjectName, ObjectNamePart, TypedString};

/// `jsonb_assign_part(d, value, a, b)` is the value that `SET d[a][b] = value` stores.
pub const ASSIGN_PART: &str = "jsonb_assign_part";

/// The `jsonb_` functions whose result is that of their `json_` equivalent, converted to `jsonb`.
const BUILDERS: [&str; 5] = ["jsonb_agg", "jsonb_build_array", "jsonb_build_object", "jsonb_object_agg", "to_jsonb"];
/// The `jsonb_` functions that read their first argument as their `json_` equivalent does.
const READERS: [&str; 4] = ["jsonb_array_length", "jsonb_extract_path", "jsonb_extract_path_text", "jsonb_typeof"];
/// The functions that return a changed copy of their first argument, or parts of it.
const CHANGERS: [&str; 9] = [
    "jsonb_concat",
    "jsonb_delete",
    "jsonb_delete_path",
    "jsonb_insert",
    "jsonb_path_query_array",
    "jsonb_path_query_first",
    "jsonb_set",
    "jsonb_set_lax",
    "jsonb_strip_nulls",
];

/// Returns the `json_` function with which this one is computed, if there is one.
pub fn json_equivalent_of(function: &str) -> Option<ObjectName> {
    (is_jsonb_builder(function) || READERS.contains(&function))
        .then(|| ObjectName::from(vec![Ident::new(function.replacen("jsonb", "json", 1))]))
}

pub fn is_jsonb_builder(function: &str) -> bool {
    BUILDERS.contains(&function)
}

/// Whether an expression is a call whose result is `jsonb` for all arguments.
pub fn is_jsonb_call(expr: &Expr) -> bool {
    function_name(expr).is_some_and(|name| is_jsonb_builder(&name) || CHANGERS.contains(&name.as_str()))
}

/// Whether the builds before format 11 lack this node of an expression, or give it another meaning.
pub fn needs_jsonb(expr: &Expr) -> bool {
    match expr {
        Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => {
            column_type(dimensions_and_element(data_type).1).is_ok_and(|ty| ty == ColumnType::Jsonb)
        }
        _ => function_name(expr).is_some_and(|name| {
            name.starts_with("jsonb_")
                || ["to_jsonb", "json_strip_nulls", JSON_ROWS].contains(&name.as_str())
                || JsonRows::of(&name).is_some()
        }),
    }
}

pub(super) fn function_name(expr: &Expr) -> Option<String> {
    let Expr::Function(function) = expr else { return None };
    let [ObjectNamePart::Identifier(name)] = &function.name.0[..] else { return None };
    Some(fold_case(name).text)
}

/// Replaces JSONB with JSON, and the `jsonb_` functions with their `json_` equivalents.
///
/// Errors: `Unsupported` for a function that the builds before format 11 lack.
pub fn spell_as_json(tree: &mut impl walk::Tree) -> Result<()> {
    walk::change(tree, &mut AsJson)
}

/// Like `spell_as_json`, without the operands of the expression.
pub fn spell_node_as_json(expr: &mut Expr) -> Result<()> {
    AsJson.enter_expr(expr)
}

struct AsJson;

impl RewritingVisitor for AsJson {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if !needs_jsonb(expr) {
            return Ok(());
        }
        match (function_name(expr).and_then(|name| json_equivalent_of(&name)), expr) {
            (_, Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. })) => {
                *data_type = array_type(DataType::JSON, dimensions_and_element(data_type).0);
            }
            (Some(twin), Expr::Function(function)) => function.name = twin,
            _ => {
                let error = Error::new(Code::Unsupported, "this JSON function needs cluster format 11");
                return Err(error.with_hint("upgrade all instances first"));
            }
        }
        Ok(())
    }
}
