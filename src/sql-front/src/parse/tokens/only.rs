//! Removes ONLY before the name of a table, as in `FROM ONLY public.t`. Tables do not inherit, so it changes nothing.
//!
//! The word is not reserved, so `FROM only t` can also name a table and its alias. It does if the text defines that
//! name, or if there is a table `only` and no table `t`.

use crate::parse::name_scope::{NameKind, NameScope};
use crate::parse::word_is;
use sqlparser::keywords::{Keyword, RESERVED_FOR_TABLE_ALIAS};
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn remove_only(tokens: &mut Vec<TokenWithSpan>, names: Option<&NameScope<'_>>) {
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
    let mut removed: Vec<usize> =
        (1..tokens.len()).filter(|at| is(*at, "only") && begins_table(*at) && is_name(at + 1)).collect();
    if removed.is_empty() {
        return;
    }
    let name_at = |at: usize| match &tokens.get(at)?.token {
        Token::Word(word) if word.quote_style.is_none() => Some(word.value.to_lowercase()),
        Token::Word(word) => Some(word.value.clone()),
        _ => None,
    };
    let is_defined = (1..tokens.len())
        .any(|at| (is(at, "as") || tokens[at].token == Token::LParen) && name_at(at - 1).as_deref() == Some("only"));
    let is_relation =
        |at: usize| names.zip(name_at(at)).is_some_and(|(names, name)| names.find(NameKind::Relation, &name).is_some());
    // `substring(a FROM only FOR 2)` reads a column.
    let is_own_name = |at: usize| is_defined || is(at + 1, "for") || is_relation(at) && !is_relation(at + 1);
    removed.retain(|at| continues(at + 2) || !is_own_name(*at));
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
}
