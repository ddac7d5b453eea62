//! Gives regular expressions PostgreSQL's dialect, where a statement or a definition comes from its port.
//!
//! | as written                       | as planned                                                |
//! |----------------------------------|-----------------------------------------------------------|
//! | `regexp_count(a, '\y')`          | `regexp_count(a, '***:\y')`: see `sql_syntax::patterns`   |
//! | `a !~* p`                        | `NOT regex_operator(a, '***:' \|\| p, 'i')`               |
//! | `a SIMILAR TO p`                 | the same as `a ~ similar_regex(p, '\')`                   |

use crate::rewrite::calls::arguments;
use crate::rewrite::{QueryRewriter, binary, call, is_text_literal, negated_if, newlines, text};
use sql_functions::functions::{matches, similar};
use sql_syntax::patterns::{POSIX_MARK, SUBSTRING, has_mark, mark_pattern};
use sqlparser::ast::{BinaryOperator as B, DataType, Expr, Function, ObjectNamePart};

fn is_named(function: &Function, name: &str) -> bool {
    matches!(&function.name.0[..], [ObjectNamePart::Identifier(own)] if own.value.eq_ignore_ascii_case(name))
}

/// Operands are rewritten first, so a cast may be wrapped by now.
fn is_cast_to_text(expr: &Expr) -> bool {
    match expr {
        Expr::Function(function) if is_named(function, "as_written") => {
            arguments(function).first().is_some_and(is_cast_to_text)
        }
        _ => matches!(expr, Expr::Cast { data_type: DataType::Text, .. }),
    }
}

impl QueryRewriter<'_> {
    fn has_posix_patterns(&self) -> bool {
        self.schema.has_postgres_types() && self.schema.supports_format_17()
    }

    pub(super) fn rewrite_pattern(&self, expr: &mut Expr) {
        if !matches!(expr, Expr::BinaryOp { .. } | Expr::Function(_) | Expr::SimilarTo { .. } | Expr::Substring { .. })
        {
            return;
        }
        if self.has_posix_patterns() {
            if let Some(other) = as_regex_search(expr) {
                *expr = other;
            }
            mark_pattern(expr, POSIX_MARK);
        }
        match own_test(expr).filter(|_| self.schema.supports_format_17()) {
            Some(test) => *expr = test,
            None => newlines::let_dot_match_newline(expr),
        }
    }

    /// Builds one comparison of `left op ANY (ARRAY[...])`, or of ALL.
    pub(super) fn compare_with_item(&self, left: &Expr, op: &B, item: &Expr) -> Expr {
        let mut comparison = binary(left.clone(), op.clone(), item.clone());
        if self.has_posix_patterns() || has_mark(item, POSIX_MARK) {
            self.rewrite_pattern(&mut comparison);
        }
        comparison
    }
}

/// Converts the patterns of SIMILAR TO to regular expressions, and SUBSTRING with a pattern to a call.
fn as_regex_search(expr: &Expr) -> Option<Expr> {
    let regex = |pattern: &Expr, escape: Option<Expr>| {
        call(similar::NAME, vec![pattern.clone(), escape.unwrap_or_else(|| text("\\"))])
    };
    Some(match expr {
        Expr::SimilarTo { negated, expr, pattern, escape_char } => {
            let op = if *negated { B::PGRegexNotMatch } else { B::PGRegexMatch };
            binary(expr.as_ref().clone(), op, regex(pattern, escape_char.clone().map(Expr::Value)))
        }
        Expr::Substring { expr, substring_from: Some(pattern), substring_for: Some(escape), .. }
            if is_text_literal(pattern) =>
        {
            call(SUBSTRING, vec![expr.as_ref().clone(), regex(pattern, Some(escape.as_ref().clone()))])
        }
        Expr::Substring { expr, substring_from: Some(pattern), substring_for: None, shorthand: false, .. }
            if is_cast_to_text(pattern) =>
        {
            call(SUBSTRING, vec![expr.as_ref().clone(), pattern.as_ref().clone()])
        }
        Expr::Function(function) if is_named(function, "similar_to_escape") => match &arguments(function)[..] {
            [pattern, escape @ ..] if escape.len() <= 1 => regex(pattern, escape.first().cloned()),
            _ => return None,
        },
        _ => return None,
    })
}

/// Replaces DataFusion's tests for a match, which do not know the mark.
fn own_test(expr: &Expr) -> Option<Expr> {
    match expr {
        Expr::BinaryOp {
            left,
            op: op @ (B::PGRegexMatch | B::PGRegexIMatch | B::PGRegexNotMatch | B::PGRegexNotIMatch),
            right,
        } if has_mark(right, POSIX_MARK) => {
            let flags = text(if matches!(op, B::PGRegexIMatch | B::PGRegexNotIMatch) { "i" } else { "" });
            let test = call(matches::OPERATOR, vec![left.as_ref().clone(), right.as_ref().clone(), flags]);
            Some(negated_if(matches!(op, B::PGRegexNotMatch | B::PGRegexNotIMatch), test))
        }
        Expr::Function(function) if is_named(function, "regexp_like") => {
            let args = arguments(function);
            has_mark(args.get(1)?, POSIX_MARK).then(|| call(matches::TEST, args))
        }
        _ => None,
    }
}
