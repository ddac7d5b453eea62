//! Takes out the targets of ON CONFLICT that have expressions or a predicate, because the parser knows only a list of
//! columns. Each is parsed separately. A list of one column stands in for it, and is found again by its location.

use crate::parse::word_is;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

/// Returns the tokens of each target up to its DO, with the location of the column that stands in for it.
pub(crate) fn take_conflict_targets(tokens: &mut Vec<TokenWithSpan>) -> Vec<(Location, Vec<TokenWithSpan>)> {
    let (mut ranges, mut start) = (Vec::new(), None);
    for at in 2..tokens.len() {
        let is = |at: usize, word| word_is(tokens.get(at), word);
        if tokens[at].token == Token::LParen && is(at - 1, "conflict") && is(at - 2, "on") {
            start = Some(at);
        } else if start.is_some() && is(at, "do") && (is(at + 1, "nothing") || is(at + 1, "update")) {
            ranges.extend(start.take().map(|start| start..at).filter(|range| !is_column_list(&tokens[range.clone()])));
        }
    }
    let mut targets = Vec::new();
    for range in ranges.into_iter().rev() {
        let span = tokens[range.start].span;
        targets.push((span.start, tokens[range.start..=range.end].to_vec()));
        let list = [Token::LParen, Token::make_word("target", Some('"')), Token::RParen];
        tokens.splice(range, list.map(|token| TokenWithSpan::new(token, span)));
    }
    targets
}

fn is_column_list(tokens: &[TokenWithSpan]) -> bool {
    tokens[1..].chunks(2).all(|pair| match pair {
        [name, end] => matches!((&name.token, &end.token), (Token::Word(_), Token::Comma | Token::RParen)),
        _ => false,
    })
}
