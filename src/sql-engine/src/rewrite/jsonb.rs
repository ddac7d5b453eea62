//! Rewrites the calls of the `jsonb` functions that have a `json` twin, and of those that return rows.
//!
//! | as written                        | as planned                                                      |
//! |-----------------------------------|-----------------------------------------------------------------|
//! | `jsonb_agg(a)`, `to_jsonb(a)`     | `CAST(json_agg(a) AS JSONB)`, `CAST(to_json(a) AS JSONB)`       |
//! | `jsonb_extract_path(a, 'b')`      | `json_extract_path(a, 'b')`, whose result has the type of `a`   |
//! | `jsonb_array_elements(a)`         | `unnest` of an array: see `sql_syntax::json_rows`                   |
//! | `a::jsonpath`                     | `jsonb_path_text(a)`                                            |

use crate::rewrite::calls::arguments;
use crate::rewrite::typed::cast;
use crate::rewrite::{QueryRewriter, call, is_text_literal, null, text};
use model::{Code, Error, Result};
use sql_syntax::json_rows::{JsonRows, populates_records, returns_records};
use sql_syntax::jsonb::{is_jsonb_builder, json_equivalent_of};
use sql_syntax::jsonpath::{PATH_TEXT, is_jsonpath};
use sql_syntax::set_functions::UNNEST;
use sqlparser::ast::{CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments};

impl QueryRewriter<'_> {
    /// Rewrites a call of a function on `jsonb`; None for a call of any other function.
    ///
    /// Errors: `Unsupported` for `jsonb_each` and the like outside FROM.
    pub(super) fn rewrite_jsonb_call(&self, name: &str, function: &mut Function) -> Result<Option<Expr>> {
        if returns_records(name) || populates_records(name) {
            let error = Error::new(Code::Unsupported, format!("{name} is supported only in FROM"));
            return Err(error.with_hint(format!("write SELECT ... FROM {name}(...)")));
        }
        if let Some(rows) = JsonRows::of(name) {
            let arrays = rows.arrays(&arguments(function));
            if arrays.len() > 1 {
                let error = Error::new(Code::Unsupported, format!("{name} is supported only in FROM"));
                return Err(error.with_hint(format!("write SELECT key, value FROM ..., {name}(...)")));
            }
            return Ok(Some(named(rows.typed(0, call(UNNEST, arrays)))));
        }
        if let ("jsonb_contained", [part, whole]) = (name, &arguments(function)[..]) {
            return Ok(Some(call("jsonb_contains", vec![whole.clone(), part.clone()])));
        }
        let Some(twin) = json_equivalent_of(name) else { return Ok(None) };
        function.name = twin;
        if let FunctionArguments::List(list) = &mut function.args
            && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(value))) = list.args.first_mut()
            && !is_jsonb_builder(name)
            && is_text_literal(value)
        {
            *value = named(cast(value.clone(), DataType::JSONB));
        }
        let planned = self.rewrite_call(function)?.unwrap_or_else(|| Expr::Function(function.clone()));
        Ok(Some(if is_jsonb_builder(name) { named(cast(planned, DataType::JSONB)) } else { planned }))
    }
}

pub(super) fn rewrite_path_cast(expr: &mut Expr) {
    if let Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: path, data_type, format: None, .. } = expr
        && is_jsonpath(data_type)
    {
        *expr = call(PATH_TEXT, vec![std::mem::replace(&mut **path, null())]);
    }
}

/// Makes a CAST's result column have another name than that of its operand.
fn named(value: Expr) -> Expr {
    let Expr::Cast { data_type, .. } = &value else { return value };
    let ty = text(&data_type.to_string());
    call("as_written", vec![value, ty])
}
