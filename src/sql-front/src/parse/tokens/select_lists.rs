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
        || !is_continued && CLAUSES.iter().any(|word| word_is(Some(token), word))
}

/// Whether the token at `at`, which is in a list, is a whole item without an alias.
pub(super) fn is_whole_item(tokens: &[TokenWithSpan], at: usize) -> bool {
    let is_comma = |at: usize| tokens.get(at).is_some_and(|token| token.token == Token::Comma);
    let is_first = ["select", "distinct", "all", "returning"].iter().any(|word| word_is(tokens.get(at - 1), word));
    (is_first || is_comma(at - 1)) && (is_comma(at + 1) || ends_list(tokens, at + 1))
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

/// Writes `AS 'name'` as `AS "name"`. The tree has no AS, and the binder must tell such an alias from the string in
/// `SELECT mood 'ok'`, which PostgreSQL reads as a literal.
pub(crate) fn quote_aliases(tokens: &mut [TokenWithSpan]) {
    let is_alias =
        |pair: &[TokenWithSpan]| matches!(pair[1].token, Token::SingleQuotedString(_)) && word_is(pair.first(), "as");
    if !tokens.windows(2).any(is_alias) {
        return;
    }
    for at in positions(tokens) {
        if let (true, Token::SingleQuotedString(name)) = (is_alias(&tokens[at - 1..=at]), &tokens[at].token) {
            tokens[at].token = Token::make_word(name, Some('"'));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::scan::{TextLimits, scan};

    #[test]
    fn only_the_aliases_of_outputs_are_quoted() {
        for (written, expected) in [
            ("SELECT a AS 'x' , b 'y' , ( SELECT 1 AS 'z' )", r#"SELECT a AS "x" , b 'y' , ( SELECT 1 AS "z" )"#),
            ("SELECT a IS DISTINCT FROM b AS 'x'", r#"SELECT a IS DISTINCT FROM b AS "x""#),
            ("DELETE FROM t RETURNING a AS 'x'", r#"DELETE FROM t RETURNING a AS "x""#),
            ("COPY ( SELECT 1 ) TO STDOUT NULL AS 'x'", "COPY ( SELECT 1 ) TO STDOUT NULL AS 'x'"),
            ("SELECT 1 ; CREATE FUNCTION f ( ) AS 'x'", "SELECT 1 ; CREATE FUNCTION f ( ) AS 'x'"),
        ] {
            let mut tokens = scan(written, &TextLimits::default()).unwrap().tokens;
            quote_aliases(&mut tokens);
            assert_eq!(tokens.iter().map(|it| it.token.to_string()).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
