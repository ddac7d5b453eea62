//! Finds the relations and routines that a stored SQL text names, by which a dump orders its statements.
//!
//! The text is not parsed. That works because a standard body has a schema before each such name, and the expression of
//! a table before each function outside `public`. An alias that is spelled like a schema only adds a dependency.

use crate::names::parse_qualified;
use crate::relations::PUBLIC;
use crate::snapshot::Catalog;
use model::Routine;
use postgres::oids;
use postgres::split::{PieceKind, first_piece};
use std::collections::BTreeSet;

#[derive(Debug, PartialEq)]
struct Name {
    parts: Vec<String>,
    is_call: bool,
}

/// Splits a text into words, quoted names and single characters, without white space and comments.
fn tokens(mut text: &str) -> Vec<&str> {
    let is_in_word = |it: char| it.is_alphanumeric() || matches!(it, '_' | '$');
    let mut tokens = Vec::new();
    while !text.is_empty() {
        let (kind, length) = first_piece(text.as_bytes());
        let Some((mut piece, rest)) = text.split_at_checked(length) else { break };
        text = rest;
        tokens.extend((kind == PieceKind::Quoted).then_some(piece));
        while let Some(first) = piece.chars().next().filter(|_| kind == PieceKind::Code) {
            let word = piece.find(|it| !is_in_word(it)).unwrap_or(piece.len());
            let (token, rest) = piece.split_at(word.max(first.len_utf8()));
            tokens.extend((!first.is_whitespace()).then_some(token));
            piece = rest;
        }
    }
    tokens
}

/// A string counts as a name too, as in `nextval('public.numbers')`.
fn names(text: &str) -> Vec<Name> {
    let (tokens, mut names) = (tokens(text), Vec::new());
    let mut chains = tokens.chunk_by(|first, second| *first == "." || *second == ".").peekable();
    while let Some(chain) = chains.next() {
        let written = chain.concat();
        let unquoted = written.strip_prefix('\'').and_then(|it| it.strip_suffix('\'')).map(|it| it.replace("''", "'"));
        let is_call = chains.peek().is_some_and(|next| *next == ["("]);
        names.extend(parse_qualified(&unquoted.unwrap_or(written)).map(|parts| Name { parts, is_call }));
    }
    names
}

/// The OIDs of the users' relations in a text.
pub fn relations(catalog: &Catalog, text: &str) -> BTreeSet<u32> {
    let names = names(text);
    let pairs = names.iter().flat_map(|name| name.parts.windows(2));
    let stored = pairs.flat_map(|pair| catalog.candidates(Some(&pair[0]), &pair[1]));
    let classes = stored.filter_map(|name| catalog.class_of_stored_name(&name));
    classes.filter(|class| class.guarded_by.is_some()).map(|class| class.oid).collect()
}

/// The OIDs of the routines that a text may call. `caller` is the routine whose body it is. Of several overloads only
/// the older ones count then, so that those which call one another form no cycle.
pub fn routines(catalog: &Catalog, text: &str, caller: Option<&Routine>) -> BTreeSet<u32> {
    let mut found = BTreeSet::new();
    for Name { parts, .. } in names(text).iter().filter(|name| name.is_call) {
        let stored = match &parts[..] {
            [.., schema, name] => catalog.candidates(Some(schema), name),
            [name] if caller.is_none() => catalog.candidates(Some(PUBLIC), name),
            _ => continue,
        };
        for overloads in stored.iter().map(|name| catalog.state.schema.routines_named(name)) {
            let counts = |id| caller.is_none_or(|it| id < it.id || id > it.id && overloads.len() == 1);
            found.extend(overloads.iter().map(|it| it.id).filter(|id| counts(*id)).map(oids::of_routine));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualified_names_are_found_outside_comments() {
        let text = "SELECT Shop . \"a\"\"é\".x, s.f (nextval('s.\"n''1\"')) /* s.gone */ FROM\"ü\".t -- s.old";
        let qualified = names(text).into_iter().filter(|name| name.parts.len() > 1);
        let found: Vec<_> = qualified.map(|name| (name.parts.join("/"), name.is_call)).collect();
        let expected = [("shop/a\"é/x", false), ("s/f", true), ("s/n'1", false), ("ü/t", false)];
        assert_eq!(found, expected.map(|(name, is_call)| (name.to_owned(), is_call)));
    }
}
