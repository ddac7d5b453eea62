//! The clauses of INSERT for which the parser's tree has no place. They are taken out of the tokens before parsing, and
//! travel beside the tree. The location of a token that has stayed tells where each belongs.

use sqlparser::ast::Expr;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct DetachedClauses {
    /// By the location of the word INSERT.
    pub overriding: Vec<(Location, Overriding)>,
    /// By the location of the one column that stands in for the target.
    pub conflict_targets: Vec<(Location, IndexTarget)>,
}

/// The values that an INSERT disregards for identity columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overriding {
    /// Those of the sequence, even for GENERATED ALWAYS.
    SystemValue,
    /// The given ones.
    UserValue,
}

/// A target of ON CONFLICT that has expressions or a predicate.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexTarget {
    pub keys: Vec<Expr>,
    pub predicate: Option<Expr>,
}

fn is_word(token: Option<&TokenWithSpan>, spelled: &str) -> bool {
    matches!(token.map(|it| &it.token),
        Some(Token::Word(word)) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled))
}

/// Returns the kind of the clause, if the tokens begin with one and the rows of an INSERT follow it.
fn leading_overriding(tokens: &[TokenWithSpan]) -> Option<Overriding> {
    let [first, kind, last, next, ..] = tokens else { return None };
    let begins_rows = match &next.token {
        Token::Word(word) => matches!(word.keyword, Keyword::VALUES | Keyword::SELECT | Keyword::WITH | Keyword::TABLE),
        other => *other == Token::LParen,
    };
    let kinds = [("system", Overriding::SystemValue), ("user", Overriding::UserValue)];
    let is_clause = is_word(Some(first), "overriding") && is_word(Some(last), "value") && begins_rows;
    kinds.into_iter().find(|(word, _)| is_clause && is_word(Some(kind), word)).map(|(_, kind)| kind)
}

/// Removes the OVERRIDING of each INSERT, also in WITH and in MERGE. The tokens have no white space.
pub fn take_overriding(tokens: &mut Vec<TokenWithSpan>) -> Vec<(Location, Overriding)> {
    let (mut found, mut removed, mut insert) = (Vec::new(), Vec::new(), None);
    for (at, token) in tokens.iter().enumerate() {
        // The word is not reserved, so it may also be a column.
        if is_word(Some(token), "insert")
            && (is_word(tokens.get(at + 1), "into") || is_word(tokens.get(at.wrapping_sub(1)), "then"))
        {
            insert = Some(token.span.start);
        } else if let Some(kind) = leading_overriding(&tokens[at..])
            && let Some(location) = insert.take()
        {
            found.push((location, kind));
            removed.extend(at..at + 3);
        }
    }
    let mut positions = 0..;
    tokens.retain(|_| positions.next().is_none_or(|at| removed.binary_search(&at).is_err()));
    found
}
