//! Inserts parentheses that SQL allows to be omitted but the parser requires.
//!
//! | as written                     | as parsed                                     |
//! |--------------------------------|-----------------------------------------------|
//! | `a JOIN b JOIN c ON p ON q`    | `a JOIN (b JOIN c ON p) ON q`                 |
//! | `(VALUES (1))` as a value      | `(SELECT * FROM (VALUES (1)))`                |
//!
//! This runs on tokens before the scan checks them, so inserted tokens count toward the limits.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

/// Inserts the missing parentheses.
pub fn add_parentheses(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| matches!(keyword(token), Keyword::JOIN | Keyword::VALUES)) {
        return;
    }
    TokenInsertions::of(tokens).insert_into(tokens);
}

/// A JOIN that still waits for its ON or USING.
struct OpenJoin {
    /// The index of the token after the JOIN keyword.
    at: usize,
    /// Whether another join comes before the ON or USING, and so belongs to this join's right side.
    is_nest: bool,
}

/// The state at one depth of parentheses.
#[derive(Default)]
struct Level {
    joins: Vec<OpenJoin>,
    /// Whether an extra parenthesis was inserted where this one opens.
    is_values: bool,
}

/// Tokens to insert, each with the position to insert it before, sorted by position.
pub struct TokenInsertions(pub Vec<(usize, Token)>);

impl TokenInsertions {
    fn of(tokens: &[TokenWithSpan]) -> Self {
        let (mut found, mut levels, mut level) = (Vec::new(), Vec::new(), Level::default());
        for (at, token) in tokens.iter().enumerate() {
            match (&token.token, keyword(token)) {
                (Token::LParen, _) => {
                    levels.push(std::mem::take(&mut level));
                    level.is_values = is_values(tokens, at);
                    if level.is_values {
                        let opened = ["SELECT", "*", "FROM", "("].map(|spelled| match spelled {
                            "*" => Token::Mul,
                            "(" => Token::LParen,
                            word => Token::make_keyword(word),
                        });
                        found.extend(opened.map(|token| (at + 1, token)));
                    }
                }
                (Token::RParen, _) => {
                    if level.is_values {
                        found.push((at, Token::RParen));
                    }
                    level = levels.pop().unwrap_or_default();
                }
                (Token::SemiColon, _) => level.joins.clear(),
                (_, Keyword::JOIN) => {
                    if let Some(outer) = level.joins.last_mut() {
                        outer.is_nest = true;
                    }
                    if has_condition(tokens, at) {
                        level.joins.push(OpenJoin { at: at + 1, is_nest: false });
                    }
                }
                (_, Keyword::ON | Keyword::USING) => {
                    if let Some(OpenJoin { at: opened, is_nest: true }) = level.joins.pop() {
                        found.extend([(opened, Token::LParen), (at, Token::RParen)]);
                    }
                }
                _ => {}
            }
        }
        found.sort_by_key(|(at, _)| *at);
        Self(found)
    }

    pub fn insert_into(self, tokens: &mut Vec<TokenWithSpan>) {
        if self.0.is_empty() {
            return;
        }
        let mut complete = Vec::with_capacity(tokens.len() + self.0.len());
        let mut missing = self.0.into_iter().peekable();
        for (at, token) in std::mem::take(tokens).into_iter().enumerate() {
            while let Some((_, put_in)) = missing.next_if(|(before, _)| *before == at) {
                complete.push(TokenWithSpan::new(put_in, Span::new(token.span.start, token.span.start)));
            }
            complete.push(token);
        }
        complete.extend(missing.map(|(_, last)| TokenWithSpan::wrap(last)));
        *tokens = complete;
    }
}

fn keyword(token: &TokenWithSpan) -> Keyword {
    match &token.token {
        Token::Word(word) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

/// Whether the parenthesis at `at` opens a VALUES that the parser would mistake for a function call. It does so
/// everywhere except where only a query is allowed.
fn is_values(tokens: &[TokenWithSpan], at: usize) -> bool {
    use Keyword as K;
    let Some(before) = at.checked_sub(1).map(|before| &tokens[before]) else { return false };
    let is_query = match &before.token {
        Token::Word(word) if word.quote_style.is_none() => matches!(
            word.keyword,
            K::FROM
                | K::JOIN
                | K::LATERAL
                | K::AS
                | K::MATERIALIZED
                | K::IN
                | K::UNION
                | K::EXCEPT
                | K::INTERSECT
                | K::NoKeyword
        ),
        Token::Word(_) | Token::RParen | Token::SemiColon => true,
        _ => false,
    };
    !is_query && tokens.get(at + 1).is_some_and(|next| keyword(next) == K::VALUES)
}

/// Whether the JOIN at `at` needs ON or USING; CROSS and NATURAL joins do not.
fn has_condition(tokens: &[TokenWithSpan], at: usize) -> bool {
    let kind = |token: &&TokenWithSpan| {
        use Keyword as K;
        matches!(keyword(token), K::INNER | K::LEFT | K::RIGHT | K::FULL | K::OUTER)
    };
    let before = tokens[..at].iter().rev().find(|token| !kind(token));
    !before.is_some_and(|token| matches!(keyword(token), Keyword::CROSS | Keyword::NATURAL))
}

#[cfg(test)]
mod tests {
    use crate::parse::scan::{TextLimits, scan};

    fn completed(text: &str) -> String {
        let scanned = scan(text, &TextLimits::default()).unwrap();
        scanned.tokens.iter().map(|token| token.token.to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn joins_within_joins_get_parentheses() {
        for (written, expected) in [
            ("a JOIN b JOIN c ON p ON q", "a JOIN ( b JOIN c ON p ) ON q"),
            ("a JOIN b JOIN c JOIN d ON p ON q ON r", "a JOIN ( b JOIN ( c JOIN d ON p ) ON q ) ON r"),
            ("a LEFT JOIN b CROSS JOIN c ON p", "a LEFT JOIN ( b CROSS JOIN c ) ON p"),
            ("a JOIN b NATURAL LEFT OUTER JOIN c USING ( p )", "a JOIN ( b NATURAL LEFT OUTER JOIN c ) USING ( p )"),
            ("a JOIN b JOIN c ON p JOIN d ON q ON r", "a JOIN ( b JOIN c ON p JOIN d ON q ) ON r"),
        ] {
            assert_eq!(completed(written), expected);
        }
    }

    #[test]
    fn other_joins_stay_as_they_are() {
        for text in [
            "a JOIN b ON p JOIN c ON q",
            "a CROSS JOIN b JOIN c ON p",
            "a NATURAL JOIN b JOIN c ON p",
            "a JOIN ( b JOIN c ON p ) ON q",
            "a JOIN b JOIN c ON p",
            "ON ON ) ) JOIN",
        ] {
            assert_eq!(completed(text), text);
        }
    }

    #[test]
    fn values_in_an_expression_becomes_a_subquery() {
        assert_eq!(completed("a < ANY ( VALUES ( 1 ) )"), "a < ANY ( SELECT * FROM ( VALUES ( 1 ) ) )");
        assert_eq!(completed("SELECT ( VALUES ( 1 ) ) + 1"), "SELECT ( SELECT * FROM ( VALUES ( 1 ) ) ) + 1");
        for text in [
            "a < ALL ( SELECT 1 )",
            "SELECT * FROM ( VALUES ( 1 ) ) v",
            "a IN ( VALUES ( 1 ) )",
            "WITH v AS ( VALUES ( 1 ) ) SELECT 1",
            "INSERT INTO t ( VALUES ( 1 ) )",
        ] {
            assert_eq!(completed(text), text);
        }
    }
}
