//! Rewrites `INTERVAL(2) '...'`. The parser drops a precision before the string, but keeps one that follows it.
//! Also rewrites the casts with which PostgreSQL's dumps write a literal that has fields.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Writes `INTERVAL (2) 'text'` as `INTERVAL 'text' SECOND (2)`, which means the same.
pub fn move_precision(tokens: &mut Vec<TokenWithSpan>) {
    let mut at = 0;
    while at + 4 < tokens.len() {
        let is_interval = matches!(&tokens[at].token,
            Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("interval"));
        let digits = matches!(
            [&tokens[at + 1].token, &tokens[at + 2].token, &tokens[at + 3].token, &tokens[at + 4].token],
            [Token::LParen, Token::Number(..), Token::RParen, Token::SingleQuotedString(_)]
        );
        if is_interval && digits {
            let span = tokens[at + 4].span;
            tokens[at + 1..at + 5].rotate_right(1);
            tokens.insert(at + 2, TokenWithSpan::new(Token::make_word("second", None), span));
        }
        at += 1;
    }
}

/// Writes `'3 mons'::interval month` as `INTERVAL '3 mons' MONTH`.
pub fn casts_to_literals(tokens: &mut Vec<TokenWithSpan>) {
    const FIELDS: [&str; 6] = ["year", "month", "day", "hour", "minute", "second"];
    let mut removed = Vec::new();
    for at in 0..tokens.len().saturating_sub(3) {
        if matches!([&tokens[at].token, &tokens[at + 1].token], [Token::SingleQuotedString(_), Token::DoubleColon])
            && word_is(tokens.get(at + 2), "interval")
            && FIELDS.iter().any(|field| word_is(tokens.get(at + 3), field))
        {
            tokens.swap(at, at + 2);
            removed.push(at + 1);
        }
    }
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
}
