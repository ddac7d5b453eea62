//! Removes ONLY before the name of a table, as in `FROM ONLY public.t`. Tables do not inherit, so it changes nothing.
//!
//! The word is not reserved, and `FROM only t` names a table and its alias. So it is removed only before a name that
//! has a schema or an alias of its own.

use crate::front::parse::word_is;
use sqlparser::keywords::{Keyword, RESERVED_FOR_TABLE_ALIAS};
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(in crate::front) fn remove_only(tokens: &mut Vec<TokenWithSpan>) {
    let is = |at: usize, word| word_is(tokens.get(at), word);
    let begins_table = |at: usize| {
        // IS DISTINCT FROM is followed by a value.
        is(at - 1, "from") && !is(at.wrapping_sub(2), "distinct")
            || is(at - 1, "into") && is(at.wrapping_sub(2), "merge")
            || ["join", "update", "using"].into_iter().any(|word| is(at - 1, word))
    };
    let is_name = |at: usize| match tokens.get(at).map(|token| &token.token) {
        Some(Token::Word(word)) => {
            word.keyword != Keyword::AS && !RESERVED_FOR_TABLE_ALIAS.contains(&word.keyword)
                || tokens.get(at + 1).is_some_and(|next| next.token == Token::Period)
        }
        _ => false,
    };
    let continues =
        |at: usize| is(at, "as") || is_name(at) || tokens.get(at).is_some_and(|it| it.token == Token::Period);
    let is_keyword = |at: usize| is(at, "only") && begins_table(at) && is_name(at + 1) && continues(at + 2);
    let removed: Vec<usize> = (1..tokens.len()).filter(|at| is_keyword(*at)).collect();
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
}
