//! Finds the select lists and RETURNING lists of a statement, for the rewrites that concern their items.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

const CLAUSES: [&str; 15] = [
    "except",
    "fetch",
    "for",
    "from",
    "group",
    "having",
    "intersect",
    "into",
    "limit",
    "offset",
    "on",
    "order",
    "union",
    "where",
    "window",
];

/// Whether the token at `at` ends a list, if one is open at its depth.
fn ends_list(tokens: &[TokenWithSpan], at: usize) -> bool {
    let Some(token) = tokens.get(at) else { return true };
    let before = at.checked_sub(1).map(|before| &tokens[before]);
    // As in IS DISTINCT FROM, DISTINCT ON, WITHIN GROUP, `t.order` and `AS from`.
    let is_continued = ["distinct", "within", "as"].iter().any(|word| word_is(before, word))
        || before.is_some_and(|before| before.token == Token::Period);
    matches!(token.token, Token::RParen | Token::SemiColon | Token::EOF)
        || word_is(Some(token), "with") && ["no", "data"].iter().any(|word| word_is(tokens.get(at + 1), word))
        || !is_continued && CLAUSES.iter().any(|word| word_is(Some(token), word))
}

/// Returns each item that is one token, perhaps with a cast to a type of one word, and has no alias: the position of
/// that token, and the position after the item.
pub(super) fn items_of_one_token(tokens: &[TokenWithSpan]) -> Vec<(usize, usize)> {
    let is = |at: usize, expected: Token| tokens.get(at).is_some_and(|token| token.token == expected);
    let (mut found, mut previous) = (Vec::new(), 0);
    for at in positions(tokens) {
        let is_first = ["select", "distinct", "all", "returning"].iter().any(|word| word_is(tokens.get(at - 1), word))
            || is(at - 1, Token::RParen) && word_is(tokens.get(previous), "on");
        let end = if is(at + 1, Token::DoubleColon) { at + 3 } else { at + 1 };
        if (is_first || is(at - 1, Token::Comma)) && (is(end, Token::Comma) || ends_list(tokens, end)) {
            found.push((at, end.min(tokens.len())));
        }
        previous = at;
    }
    found
}

/// Returns the positions of the tokens that are in such a list, and outside the parentheses of its items.
pub(super) fn positions(tokens: &[TokenWithSpan]) -> Vec<usize> {
    let (mut found, mut outer, mut is_in_list) = (Vec::new(), Vec::new(), false);
    for (at, token) in tokens.iter().enumerate() {
        match token.token {
            Token::LParen | Token::LBracket => outer.push(std::mem::take(&mut is_in_list)),
            Token::RParen | Token::RBracket => is_in_list = outer.pop().unwrap_or_default(),
            _ if is_in_list && !ends_list(tokens, at) => found.push(at),
            _ => is_in_list = word_is(Some(token), "select") || word_is(Some(token), "returning"),
        }
    }
    found
}

/// Empties the span of the token before `AS 'name'`. The tree has no AS, and the binder must tell such an alias from the
/// string in `SELECT mood 'ok'`, which PostgreSQL reads as a literal. See `sql_syntax::possible_literal_type`.
pub(crate) fn mark_string_aliases(tokens: &mut [TokenWithSpan]) {
    let is_alias = |rest: &[TokenWithSpan]| {
        matches!(rest, [_, _, string, ..] if matches!(string.token, Token::SingleQuotedString(_)))
            && word_is(rest.get(1), "as")
    };
    if !tokens.windows(3).any(is_alias) {
        return;
    }
    for at in positions(tokens) {
        if is_alias(&tokens[at..]) {
            tokens[at].span.end = tokens[at].span.start;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::scan::{TextLimits, scan};

    #[test]
    fn only_the_aliases_of_outputs_are_marked() {
        for (written, expected) in [
            ("SELECT a AS 'x', b 'y', (SELECT c AS 'z')", "a c"),
            ("SELECT a IS DISTINCT FROM b AS 'x'", "b"),
            ("DELETE FROM t RETURNING a AS 'x'", "a"),
            ("COPY (SELECT 1) TO STDOUT NULL AS 'x'", ""),
            ("SELECT 1; CREATE FUNCTION f() RETURNS int AS 'x'", ""),
        ] {
            let mut tokens = scan(written, &TextLimits::default()).unwrap().tokens;
            mark_string_aliases(&mut tokens);
            let marked = tokens.iter().filter(|it| it.span.start == it.span.end).map(|it| it.token.to_string());
            assert_eq!(marked.collect::<Vec<_>>().join(" "), expected);
        }
    }
}
