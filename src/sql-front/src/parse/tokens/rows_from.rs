//! Writes ROWS FROM, which the parser lacks, as one call. PostgreSQL prints `unnest` of several arrays in that form, so
//! dumps have it.
//!
//! | as written                         | as parsed      |
//! |------------------------------------|----------------|
//! | `ROWS FROM (f(x))`                 | `f(x)`         |
//! | `ROWS FROM (unnest(a), unnest(b))` | `unnest(a, b)` |

use super::select_lists;
use crate::parse::word_is;
use model::{Code, Result};
use sql_syntax::position::{Position, error_at};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Errors: `Unsupported` for any other list of calls.
pub(crate) fn lists_to_calls(text: &str, tokens: &mut Vec<TokenWithSpan>) -> Result<()> {
    let has_token = |at: usize, token: Token| tokens.get(at).is_some_and(|it| it.token == token);
    // Joins may be in parentheses.
    let follows_from = |at: usize| {
        let Some(before) = (0..at).rfind(|before| !has_token(*before, Token::LParen)) else { return false };
        let is_keyword = ["from", "join", "lateral", "using"].iter().any(|word| word_is(tokens.get(before), word));
        has_token(before, Token::Comma) || is_keyword && !word_is(tokens.get(before.wrapping_sub(1)), "distinct")
    };
    let begins_list = |at: &usize| {
        word_is(tokens.get(*at), "rows")
            && word_is(tokens.get(at + 1), "from")
            && has_token(at + 2, Token::LParen)
            && follows_from(*at)
    };
    let mut starts: Vec<usize> = (1..tokens.len()).filter(begins_list).collect();
    if starts.is_empty() {
        return Ok(());
    }
    // The last item of a select list may be a column with this name.
    let listed = select_lists::positions(tokens);
    starts.retain(|at| listed.binary_search(at).is_err());
    for start in starts.into_iter().rev() {
        model::budget::checkpoint();
        let Some((call, length)) = one_call(&tokens[start + 3..]) else {
            let what = "ROWS FROM is supported only for one call without column definitions, or for calls of unnest";
            let error = error_at(Code::Unsupported, what, text, Position::of(tokens[start].span.start));
            return Err(error.with_hint("call each function WITH ORDINALITY, and join their rows by that number"));
        };
        tokens.splice(start..start + 3 + length, call);
    }
    Ok(())
}

/// A call among the tokens of a list.
struct Call<'t> {
    /// With the opening parenthesis.
    head: &'t [TokenWithSpan],
    arguments: &'t [TokenWithSpan],
    /// The closing parenthesis, and the token after it.
    tail: &'t [TokenWithSpan],
}

fn first_call(tokens: &[TokenWithSpan]) -> Option<Call<'_>> {
    let is_in_name = |it: &TokenWithSpan| matches!(it.token, Token::Word(_) | Token::Period);
    let open =
        tokens.iter().position(|it| !is_in_name(it)).filter(|at| *at > 0 && tokens[*at].token == Token::LParen)?;
    let (head, rest) = tokens.split_at(open + 1);
    let mut depth = 1;
    let close = rest.iter().position(|it| {
        depth += i32::from(it.token == Token::LParen) - i32::from(it.token == Token::RParen);
        depth == 0
    })?;
    Some(Call { head, arguments: &rest[..close], tail: rest.get(close..close + 2)? })
}

/// Returns the call that a list stands for, and the number of the list's tokens with its closing parenthesis.
fn one_call(list: &[TokenWithSpan]) -> Option<(Vec<TokenWithSpan>, usize)> {
    let (mut merged, mut length) = (Vec::new(), 0);
    loop {
        let Call { head, arguments, tail } = first_call(&list[length..])?;
        let is_unnest = head.len() == 2 && word_is(head.first(), "unnest");
        merged.extend_from_slice(if length == 0 { head } else { is_unnest.then_some(&[][..])? });
        merged.extend_from_slice(arguments);
        length += head.len() + arguments.len() + tail.len();
        match tail[1].token {
            Token::RParen => return Some(([&merged, &tail[..1]].concat(), length)),
            Token::Comma if is_unnest => merged.push(tail[1].clone()),
            _ => return None,
        }
    }
}
