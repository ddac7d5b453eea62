//! Makes `.` in regular expressions match a newline, as in PostgreSQL. In DataFusion it does not.

use crate::rewrite::{binary, text};
use sqlparser::ast::{
    BinaryOperator as B, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectNamePart, Value,
};

const DOT_ALL_FLAG: &str = "(?s)";
/// The DataFusion function whose second argument is a pattern.
const FUNCTION: &str = "regexp_like";

/// Prefixes the pattern of a regular expression operator or function with `(?s)`.
pub fn let_dot_match_newline(expr: &mut Expr) {
    let pattern = match expr {
        Expr::BinaryOp {
            op: B::PGRegexMatch | B::PGRegexIMatch | B::PGRegexNotMatch | B::PGRegexNotIMatch,
            right,
            ..
        } => &mut **right,
        Expr::Function(function) => {
            let [ObjectNamePart::Identifier(name)] = &function.name.0[..] else { return };
            let FunctionArguments::List(list) = &mut function.args else { return };
            if name.value.eq_ignore_ascii_case(FUNCTION) && respell_newline_flag(list.args.get_mut(2)) {
                return;
            }
            match list.args.get_mut(1) {
                Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern)))
                    if name.value.eq_ignore_ascii_case(FUNCTION) =>
                {
                    pattern
                }
                _ => return,
            }
        }
        _ => return,
    };
    if let Expr::Value(value) = pattern
        && let Value::SingleQuotedString(written) | Value::EscapedStringLiteral(written) = &mut value.value
    {
        // A pattern without a dot is unaffected, and DataFusion has fast paths for simple patterns.
        if written.contains('.') {
            written.insert_str(0, DOT_ALL_FLAG);
        }
        return;
    }
    let inner = std::mem::replace(pattern, text(""));
    *pattern = Expr::Nested(Box::new(binary(text(DOT_ALL_FLAG), B::StringConcat, Expr::Nested(Box::new(inner)))));
}

/// Replaces the flag `n`, which DataFusion lacks, in constant flags. Returns whether it is in effect, so that `.` must
/// not match a newline.
fn respell_newline_flag(flags: Option<&mut FunctionArg>) -> bool {
    let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(value)))) = flags else { return false };
    let Value::SingleQuotedString(flags) = &mut value.value else { return false };
    if !flags.contains('n') {
        return false;
    }
    // The last of these flags overrides the others.
    let is_sensitive = flags.chars().rfind(|flag| "mns".contains(*flag)) != Some('s');
    flags.retain(|flag| !"mns".contains(flag));
    flags.push(if is_sensitive { 'm' } else { 's' });
    is_sensitive
}
