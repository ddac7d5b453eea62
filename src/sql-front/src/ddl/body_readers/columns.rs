//! Writes the new name of a column into a body, so that each name in it keeps its meaning.
//!
//! Only two names can change theirs: the old one and the new one. Each use of either is looked up in the schemas before
//! and after the rename, and is respelled if the results differ. That may rename the output of a subquery, so the
//! comparison is repeated until nothing differs.

use super::cannot_follow;
use crate::expand::variables::{Sighting, sightings};
use crate::parse::body::edits::{BodyText, Edits};
use crate::parse::body::parse_body;
use model::{Result, Routine};
use pgcatalog::names::identifier;
use sql_cluster::Schema;
use sqlparser::tokenizer::Token;
use std::collections::BTreeMap;

pub(super) const NATURAL: &str = "natural";
/// Each round reaches one more level of subqueries.
const ROUNDS_MAX: usize = 32;

/// The replacement for the last token of a name.
enum Spelling {
    Column(String),
    /// Gives a qualifier to a name that has none.
    Qualified(String, String),
    Parameter(usize),
}

impl Spelling {
    fn text(&self) -> String {
        match self {
            Self::Column(name) => identifier(name),
            Self::Qualified(relation, name) => format!("{}.{}", identifier(relation), identifier(name)),
            Self::Parameter(at) => format!("${}", at + 1),
        }
    }

    fn added_tokens(&self) -> usize {
        if matches!(self, Self::Qualified(..)) { 2 } else { 0 }
    }
}

/// Returns the body of a routine with the new name of a column.
///
/// Errors: those of the parser; `Unsupported` for a use that cannot follow.
pub(super) fn renamed(
    routine: &Routine,
    from: &str,
    to: &str,
    before: &dyn Schema,
    after: &dyn Schema,
) -> Result<String> {
    let text = BodyText::new(&routine.body);
    if text.has_name(NATURAL) {
        return Err(cannot_follow("it has a NATURAL join"));
    }
    let meant = sightings_in(routine, &[from, to], before)?;
    let unclear = || cannot_follow(format!("it is unclear which column its \"{from}\" or \"{to}\" would mean"));
    // The type of an expression in parentheses is unknown here, and so is its field.
    let is_field = |at: usize| text.follows(at, 1, &Token::Period) && text.follows(at, 2, &Token::RParen);
    let is_unknown = |it: &Sighting| it.variable.is_none() && it.places(it.qualifier.as_deref(), from).is_empty();
    if text.indexes().any(|at| text.is_name(at, from) && is_field(at) && !meant.contains_key(&at))
        || meant.values().any(|it| it.name == from && is_unknown(it))
    {
        return Err(unclear());
    }
    let mut spellings: BTreeMap<usize, Spelling> = BTreeMap::new();
    for _ in 0..ROUNDS_MAX {
        let edits: Edits = spellings.iter().map(|(at, spelling)| (*at, spelling.text())).collect();
        let edited = Routine { body: text.edited(&edits), ..routine.clone() };
        let found = sightings_in(&edited, &[from, to], after)?;
        let (mut shift, mut is_right, mut has_progressed) = (0, true, false);
        for (at, meant) in &meant {
            shift += spellings.get(at).map_or(0, Spelling::added_tokens);
            let found = found.get(&(at + shift));
            if matches!(spellings.get(at), Some(Spelling::Parameter(_))) || found.is_some_and(|it| is_same(meant, it)) {
                continue;
            }
            is_right = false;
            if let Some(spelling) = found.and_then(|found| respelled(meant, found)) {
                has_progressed = true;
                spellings.insert(*at, spelling);
            }
        }
        if is_right {
            return Ok(edited.body);
        }
        if !has_progressed {
            break;
        }
    }
    Err(unclear())
}

/// The uses of some names in a body, by the indexes of their last tokens.
fn sightings_in(routine: &Routine, names: &[&str], schema: &dyn Schema) -> Result<BTreeMap<usize, Sighting>> {
    let (text, body, mut all) = (BodyText::new(&routine.body), parse_body(routine, schema)?, BTreeMap::new());
    for sql in body.statements_on_rows()? {
        for sighting in sightings(&body, sql, names, schema)? {
            // A token that the parser has generated has the position of another one.
            if let Some(at) = text.index_of(sighting.at).filter(|at| text.is_name(*at, &sighting.name)) {
                all.entry(at).or_insert(sighting);
            }
        }
    }
    Ok(all)
}

fn is_same(meant: &Sighting, found: &Sighting) -> bool {
    meant.places(meant.qualifier.as_deref(), &meant.name) == found.places(found.qualifier.as_deref(), &found.name)
}

/// Returns a spelling that has the old meaning where `found` is; None if there is none so far.
fn respelled(meant: &Sighting, found: &Sighting) -> Option<Spelling> {
    let (qualifier, places) = (meant.qualifier.as_deref(), meant.places(meant.qualifier.as_deref(), &meant.name));
    let Some(first) = places.first() else {
        return meant.variable.filter(|_| qualifier.is_none()).map(Spelling::Parameter);
    };
    let (relation, name) = found.names(*first)?;
    if found.places(qualifier, name) == places {
        return Some(Spelling::Column(name.to_owned()));
    }
    let can_qualify = qualifier.is_none() && !relation.is_empty() && found.places(Some(relation), name) == places;
    can_qualify.then(|| Spelling::Qualified(relation.to_owned(), name.to_owned()))
}
