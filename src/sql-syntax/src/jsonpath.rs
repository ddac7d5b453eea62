//! Recognises the SQL of JSON paths, and the other JSON functions of format 14.
//!
//! No column can have the type `jsonpath`. Its values are strings, and a cast to it is a call of `PATH_TEXT`.

use crate::fold_case;
use crate::json_rows::JSON_FIELD;
use crate::jsonb::{ASSIGN_PART, function_name};
use crate::walk;
use model::{Code, Error, Result};
use sqlparser::ast::{BinaryOperator, DataType, Expr, ObjectNamePart};

/// `jsonb_path_text(path)`: the normal form of a path.
pub const PATH_TEXT: &str = "jsonb_path_text";
pub const PATH_QUERY: &str = "jsonb_path_query";
pub const PATH_QUERY_ARRAY: &str = "jsonb_path_query_array";

pub fn is_jsonpath(ty: &DataType) -> bool {
    let DataType::Custom(name, modifiers) = ty else { return false };
    modifiers.is_empty() && matches!(&name.0[..], [ObjectNamePart::Identifier(it)] if fold_case(it).text == "jsonpath")
}

/// Fails at the first JSON operation that the builds before format 14 lack.
pub struct BeforeFormat14;

impl walk::ReadingVisitor for BeforeFormat14 {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let feature = match (expr, function_name(expr)) {
            (Expr::BinaryOp { op: BinaryOperator::AtAt | BinaryOperator::AtQuestion, .. }, _) => "a JSON path".into(),
            (Expr::Cast { data_type, .. }, _) if is_jsonpath(data_type) => "a JSON path".into(),
            (_, Some(name)) if name.starts_with("jsonb_path_") => "a JSON path".into(),
            (_, Some(name)) if ["array_to_json", "jsonb_contained", "jsonb_set_lax"].contains(&name.as_str()) => name,
            (_, Some(name)) if name == JSON_FIELD => "json_to_record".into(),
            (_, Some(name)) if name == ASSIGN_PART => "assignment to a part of jsonb".into(),
            _ => return Ok(()),
        };
        let error = Error::new(Code::Unsupported, format!("{feature} needs cluster format 14"));
        Err(error.with_hint("upgrade all instances first"))
    }
}
