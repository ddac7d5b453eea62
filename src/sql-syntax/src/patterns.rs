//! Marks the dialect of a regular expression in the pattern itself, so that it means the same in every plan.
//!
//! Each mark is invalid in the other dialect, and has no effect in its own. A pattern without one is the `regex`
//! crate's. One that both dialects read alike gets none, so that it still matches indexes and DataFusion simplifies it.

use crate::literal::{constant_value, expression};
use crate::set_functions::MATCHES_ARRAY;
use model::Value;
use sqlparser::ast::{BinaryOperator as B, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments};

/// The mark of PostgreSQL's dialect.
pub const POSIX_MARK: &str = "***:";
/// The mark of the `regex` crate's dialect.
pub const RUST_MARK: &str = "(?u)";
/// The internal name of `substring(text FROM pattern)`.
pub const SUBSTRING: &str = "substring_by_pattern";

/// A search by DataFusion cannot be interrupted, so only short patterns are left to it.
const UNMARKED_BYTES_MAX: usize = 100;

fn text_of(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Cast { expr, .. } => text_of(expr),
        _ => match constant_value(expr)? {
            Ok(Value::Text(text)) => Some(text),
            _ => None,
        },
    }
}

/// Whether a pattern is known to begin with a mark.
pub fn has_mark(pattern: &Expr, mark: &str) -> bool {
    match pattern {
        Expr::Nested(left) | Expr::BinaryOp { left, op: B::StringConcat, .. } => has_mark(left, mark),
        _ => text_of(pattern).is_some_and(|text| text.starts_with(mark)),
    }
}

/// Marks the pattern of an operator or a call, unless it has a mark or needs none.
pub fn mark_pattern(expr: &mut Expr, mark: &str) {
    let (pattern, is_test, has_common_flags) = match expr {
        Expr::BinaryOp { op, right, .. } if is_match(op) => (&mut **right, true, true),
        Expr::AnyOp { compare_op, right, .. } | Expr::AllOp { compare_op, right, .. } if is_match(compare_op) => {
            if let Expr::Array(patterns) = &mut **right {
                patterns.elem.iter_mut().for_each(|pattern| add_mark(pattern, mark));
            }
            return;
        }
        Expr::Substring { substring_from: Some(from), substring_for: None, shorthand: false, .. }
            if matches!(constant_value(from), Some(Ok(Value::Text(_)))) =>
        {
            (&mut **from, false, true)
        }
        Expr::Function(function) => {
            let ([name], FunctionArguments::List(list)) = (&function.name.0[..], &mut function.args) else { return };
            let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern)), rest @ ..] = &mut list.args[..] else {
                return;
            };
            let name = name.as_ident().map(|name| crate::fold_case(name).text).unwrap_or_default();
            let options_at = match name.as_str() {
                "regexp_count" | "regexp_instr" | "regexp_like" | "regexp_match" | "regexp_matches"
                | "regexp_substr" => 0,
                "regexp_split_to_array" | "regexp_split_to_table" | MATCHES_ARRAY | SUBSTRING => 0,
                "regexp_replace" => 1,
                "substring"
                    if rest.is_empty()
                        && matches!(pattern, Expr::Cast { data_type: DataType::Text, .. })
                        && text_of(pattern).is_some() =>
                {
                    0
                }
                _ => return,
            };
            let is_common = |option: &FunctionArg| {
                matches!(option, FunctionArg::Unnamed(FunctionArgExpr::Expr(flags))
                    if text_of(flags).is_some_and(|flags| flags.chars().all(|flag| "gi".contains(flag))))
            };
            (pattern, name == "regexp_like", rest.iter().skip(options_at).all(is_common))
        }
        _ => return,
    };
    let needs_none = has_common_flags && text_of(pattern).is_some_and(|text| is_read_alike(&text, is_test));
    if !needs_none {
        add_mark(pattern, mark);
    }
}

fn is_match(op: &B) -> bool {
    matches!(op, B::PGRegexMatch | B::PGRegexIMatch | B::PGRegexNotMatch | B::PGRegexNotIMatch)
}

fn add_mark(pattern: &mut Expr, mark: &str) {
    if let Expr::Cast { expr, data_type: DataType::Text, .. } = pattern
        && text_of(expr).is_some()
    {
        return add_mark(expr, mark);
    }
    if has_mark(pattern, POSIX_MARK) || has_mark(pattern, RUST_MARK) {
        return;
    }
    *pattern = match constant_value(pattern) {
        Some(Ok(Value::Text(text))) => expression(&Value::Text(format!("{mark}{text}"))),
        Some(_) => return,
        None => {
            let left = Box::new(expression(&Value::Text(mark.to_owned())));
            let right = Box::new(Expr::Nested(Box::new(std::mem::replace(pattern, expression(&Value::Null)))));
            Expr::Nested(Box::new(Expr::BinaryOp { left, op: B::StringConcat, right }))
        }
    };
}

/// Whether both dialects find the same match, or for a test, agree on whether there is one. It may wrongly say no.
fn is_read_alike(pattern: &str, is_test: bool) -> bool {
    let has_common_escapes = || pattern.split('\\').skip(1).all(|rest| rest.starts_with(|c| ".*+?()|^$/-".contains(c)));
    let has_flat_brackets = || pattern.split('[').skip(1).all(|rest| rest.contains(']'));
    let has_one_choice = || !pattern.contains(['|', '(']) && pattern.matches(['*', '+', '?']).count() <= 1;
    pattern.len() <= UNMARKED_BYTES_MAX
        && pattern.is_ascii()
        && ["(?", "{", "**", "&&", "--", "~~", "[]", "[^]"].iter().all(|special| !pattern.contains(special))
        && has_common_escapes()
        && has_flat_brackets()
        && (is_test || has_one_choice())
}
