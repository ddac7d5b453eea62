//! Rewrites `SUBSTRING(text FROM pattern FOR escape)` as a search by a regular expression.
//!
//! The pattern is one of SIMILAR TO, and must match the whole text. The escape character before `"` divides it into up
//! to three parts. The result is the text that the second one matches, while the first matches as little as it can.

use crate::rewrite::{call, null, text};
use model::{Code, Error, Result, Value};
use sql_functions::functions::matches::SUBSTRING;
use sql_syntax::literal::constant_value;
use sqlparser::ast::Expr;

/// Errors: `Unsupported` unless the pattern and the escape are constants; `InvalidStatement` if they are invalid.
pub(super) fn rewrite(value: &Expr, pattern: &Expr, escape: &Expr) -> Result<Expr> {
    let regex = match (constant_value(pattern).transpose()?, constant_value(escape).transpose()?) {
        (Some(Value::Text(pattern)), Some(Value::Text(escape))) => text(&regex_of(&pattern, &escape)?),
        (_, Some(Value::Null)) => null(),
        _ => {
            let message = "SUBSTRING(text FROM pattern FOR escape) is supported only with constant strings";
            return Err(Error::new(Code::Unsupported, message));
        }
    };
    Ok(call(SUBSTRING, vec![value.clone(), regex]))
}

fn regex_of(pattern: &str, escape: &str) -> Result<String> {
    let invalid = |message: &str| Error::new(Code::InvalidStatement, message);
    if escape.chars().count() > 1 {
        return Err(invalid("the escape of SUBSTRING must be empty or one character"));
    }
    let (mut parts, mut part) = (Vec::new(), String::new());
    let (mut chars, mut is_in_class) = (pattern.chars(), false);
    while let Some(c) = chars.next() {
        match c {
            _ if escape.starts_with(c) => match chars.next() {
                Some('"') if !is_in_class => parts.push(std::mem::take(&mut part)),
                Some(next) if next.is_ascii_alphanumeric() => part.extend(['\\', next]),
                next => part.push_str(&regex::escape(&String::from_iter(next))),
            },
            '\\' => part.push_str("\\\\"),
            '[' | ']' => {
                is_in_class = c == '[';
                part.push(c);
            }
            _ if is_in_class => part.push(c),
            '%' => part.push_str(".*"),
            '_' => part.push('.'),
            '(' => part.push_str("(?:"),
            '.' | '^' | '$' => part.extend(['\\', c]),
            _ => part.push(c),
        }
    }
    match &parts[..] {
        [] => Ok(format!("^({part})$")),
        [before] => Ok(format!("^(?U:{before})({part})$")),
        [before, result] => Ok(format!("^(?U:{before})({result})(?:{part})$")),
        _ => Err(invalid("the pattern of SUBSTRING has more than two separators")),
    }
}
