//! Rewrites `INTERVAL(2) '...'`. The parser drops a precision before the string, but keeps one that follows it.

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
