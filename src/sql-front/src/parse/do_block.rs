//! Finds the body of a DO statement among its tokens.

use crate::parse::word_is;
use model::Result;
use sql_syntax::position::{Position, syntax_error};
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

/// The text of `DO $$ BEGIN ... END $$`, which is another way to write a transaction.
pub(super) fn block(tokens: &[TokenWithSpan]) -> Option<&str> {
    match after_language(tokens.get(1..)?).first().map(|token| &token.token) {
        Some(Token::DollarQuotedString(quoted)) if word_is(tokens.first(), "do") => Some(&quoted.value),
        _ => None,
    }
}

/// Skips `LANGUAGE plpgsql`, which may precede or follow the text of a block.
fn after_language(tokens: &[TokenWithSpan]) -> &[TokenWithSpan] {
    match tokens {
        [keyword, name, rest @ ..] if word_is(Some(keyword), "language") && is_plpgsql(&name.token) => rest,
        _ => tokens,
    }
}

fn is_plpgsql(token: &Token) -> bool {
    match token {
        Token::Word(Word { value, .. }) | Token::SingleQuotedString(value) => value.eq_ignore_ascii_case("plpgsql"),
        _ => false,
    }
}

/// Errors: `Syntax` when anything but LANGUAGE follows the block.
pub(super) fn end_of_block(text: &str, tokens: &[TokenWithSpan]) -> Result<()> {
    let from_body = after_language(tokens.get(1..).unwrap_or_default());
    let rest = after_language(from_body.get(1..).unwrap_or_default());
    let is_end = |token: &&TokenWithSpan| matches!(token.token, Token::SemiColon | Token::EOF);
    match rest.iter().find(|token| !is_end(token)) {
        None => Ok(()),
        Some(token) => {
            let what = "a second statement begins: send one statement per call";
            Err(syntax_error(what, text, Position::of(token.span.start)))
        }
    }
}
