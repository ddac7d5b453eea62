//! Removes ONLY from `FROM ONLY schema.table`, as `pg_dump` writes it. Tables do not inherit, so it changes nothing.
//!
//! Before a name without a schema it stays: the word is not reserved, so `FROM only t` reads a table called `only`.

use crate::front::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(in crate::front) fn remove_only(tokens: &mut Vec<TokenWithSpan>) {
    let has_only = |window: &[TokenWithSpan]| {
        word_is(window.first(), "from")
            && word_is(window.get(1), "only")
            && matches!((&window[2].token, &window[3].token), (Token::Word(_), Token::Period))
    };
    let found = tokens.windows(4).enumerate().filter(|(_, window)| has_only(window));
    let removed: Vec<usize> = found.map(|(at, _)| at + 1).collect();
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
}
