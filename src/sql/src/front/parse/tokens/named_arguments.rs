//! Rewrites the named arguments in `make_interval(days => 10)` as positional ones, because only user-defined
//! functions take named arguments.

use crate::front::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The arguments in their order.
const PARTS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

/// Moves named arguments to their positions, and fills the skipped positions with 0.
pub fn make_arguments_positional(tokens: &mut Vec<TokenWithSpan>) {
    let begins = |at: &usize| word_is(tokens.get(*at), "make_interval") && tokens[at + 1].token == Token::LParen;
    let calls: Vec<usize> = (0..tokens.len().saturating_sub(1)).filter(begins).collect();
    let (mut changed, mut copied) = (Vec::new(), 0);
    // Calls nested in the arguments of another call are left to the parser.
    for first in calls.into_iter().map(|at| at + 2) {
        if first < copied {
            continue;
        }
        let end = first + length(&tokens[first..]);
        if let Some(placed) = to_positional(&tokens[first..end]) {
            changed.extend_from_slice(&tokens[copied..first]);
            changed.extend(placed);
            copied = end;
        }
    }
    if copied > 0 {
        changed.extend_from_slice(&tokens[copied..]);
        *tokens = changed;
    }
}

/// The number of tokens before the closing parenthesis.
fn length(tokens: &[TokenWithSpan]) -> usize {
    let mut depth = 0;
    let is_end = |token: &TokenWithSpan| {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        depth < 0
    };
    tokens.iter().position(is_end).unwrap_or(tokens.len())
}

/// Returns the arguments in positional order; None when they are not named, or a name is unknown.
fn to_positional(tokens: &[TokenWithSpan]) -> Option<Vec<TokenWithSpan>> {
    let is_named = |token: &TokenWithSpan| matches!(token.token, Token::RArrow | Token::Assignment);
    let span = tokens.get(1).filter(|token| is_named(token))?.span;
    let zero = vec![TokenWithSpan::new(Token::Number("0".into(), false), span)];
    let (mut values, mut rest) = (Vec::new(), tokens);
    while let [name, arrow, value @ ..] = rest {
        let place = PARTS.iter().position(|part| word_is(Some(name), part)).filter(|_| is_named(arrow))?;
        let mut depth = 0;
        let ends = |token: &TokenWithSpan| {
            match token.token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth -= 1,
                _ => {}
            }
            depth == 0 && token.token == Token::Comma
        };
        let end = value.iter().position(ends).unwrap_or(value.len());
        values.resize(values.len().max(place + 1), zero.clone());
        values[place] = value[..end].to_vec();
        rest = value.get(end + 1..).unwrap_or_default();
    }
    let comma = [TokenWithSpan::new(Token::Comma, span)];
    Some(values.join(&comma[..]))
}

#[cfg(test)]
mod tests {
    use crate::front::parse;

    #[test]
    fn named_arguments_become_positional() {
        let query = |call: &str| parse(&format!("SELECT now() - {call}")).map(|parsed| parsed.statement);
        let wanted = query("make_interval(0, 0, 0, least(a, 3), 0, 5)").unwrap();
        assert_eq!(query("make_interval(mins => 5, days => least(a, 3))").unwrap(), wanted);
        assert_eq!(query("make_interval(days := least(a, 3), mins := 5)").unwrap(), wanted);
        // An unknown name is left as it is.
        assert!(format!("{:?}", query("make_interval(moons => 5)")).contains("moons"));
    }
}
