//! Finds the tables that a routine may read and write, also through views and other routines.
//!
//! The statements of a body are bound only when they run, so this looks at tokens: a name after FROM, JOIN or UPDATE
//! counts if there is such a table. With EXECUTE, so do the names in strings. A table too many costs only time. One
//! whose name is computed is missed.

use model::namespace::{SearchPath, stored_name};
use model::{PrivilegeTarget, Routine};
use sql_cluster::Schema;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::fold_case;
use sql_syntax::server_functions::effect_of;
use sqlparser::tokenizer::{Span, Token, Tokenizer};
use std::collections::BTreeSet;

/// The words before the name of a table that is read. So may be a comma or a parenthesis.
const BEFORE_READ: [&str; 5] = ["from", "join", "table", "update", "using"];
/// The words before the name of a table that is written. So is DELETE FROM.
const BEFORE_WRITE: [&str; 3] = ["into", "truncate", "update"];
/// The words of the statements that change something, or that a client can notice. SHARE is that of a locking clause.
const WITH_EFFECTS: &str = "alter analyze assert call close comment create delete drop execute fetch grant insert listen \
    lock merge move notify open raise reindex reset revoke set share truncate unlisten update vacuum";

/// Tables and views by their names in the catalog.
#[derive(Default)]
pub(crate) struct TableUse {
    pub reads: BTreeSet<String>,
    pub writes: BTreeSet<String>,
    /// Whether it may do more than read and compute. Most functions are VOLATILE only because that is the default.
    pub has_effects: bool,
}

impl TableUse {
    /// Returns the use of reading these tables and views, and of calling these routines.
    pub fn of(targets: impl IntoIterator<Item = PrivilegeTarget>, schema: &dyn Schema) -> Self {
        let (mut found, mut left) = (Self::default(), Vec::from_iter(targets));
        let mut routines = BTreeSet::new();
        while let Some(target) = left.pop() {
            match target {
                PrivilegeTarget::Table(name) if found.reads.insert(name.clone()) => {
                    let Some(view) = schema.view(&name) else { continue };
                    found.has_effects |= pieces_of(&view.text).iter().any(Piece::has_effect);
                    left.extend(view.uses.iter().cloned().map(PrivilegeTarget::Table));
                    left.extend(view.calls.iter().cloned().map(PrivilegeTarget::Routine));
                }
                PrivilegeTarget::Routine(name) if routines.insert(name.clone()) => {
                    let Some(routine) = schema.routine(&name) else { continue };
                    left.extend(routine.depends_on.iter().cloned().map(PrivilegeTarget::Routine));
                    found.add_body(&routine, schema, &mut left);
                }
                _ => {}
            }
        }
        found
    }

    pub fn of_routine(name: &str, schema: &dyn Schema) -> Self {
        Self::of([PrivilegeTarget::Routine(name.to_owned())], schema)
    }

    /// Records the tables that a body writes, and adds what it reads and calls to `left`.
    fn add_body(&mut self, routine: &Routine, schema: &dyn Schema, left: &mut Vec<PrivilegeTarget>) {
        let (pieces, path) = (pieces_of(&routine.body), schema.search_path_in(routine));
        let defaults = routine.parameters.iter().filter_map(|parameter| parameter.default_expression.as_deref());
        self.has_effects |=
            pieces.iter().any(Piece::has_effect) || defaults.flat_map(pieces_of).any(|it| it.has_effect());
        for (at, piece) in pieces.iter().enumerate() {
            let Piece::Name(parts) = piece else { continue };
            let before = |distance: usize| at.checked_sub(distance).and_then(|at| pieces.get(at));
            let follows = |distance: usize, words: &[&str]| before(distance).is_some_and(|it| it.is_one_of(words));
            if pieces.get(at + 1) == Some(&Piece::Open) {
                let named = |name: &str| schema.routines_named(name);
                let stored = stored(parts, |name| path.find_routine(name, |it| !named(it).is_empty()));
                let called = stored.iter().flat_map(|name| named(name));
                left.extend(called.map(|called| PrivilegeTarget::Routine(called.name.clone())));
            }
            let is_read = follows(1, &BEFORE_READ) || matches!(before(1), Some(Piece::Open | Piece::Comma));
            let is_written = follows(1, &BEFORE_WRITE) || follows(1, &["from"]) && follows(2, &["delete"]);
            let Some(relation) = (is_read || is_written).then(|| relation(parts, &path, schema)).flatten() else {
                continue;
            };
            self.writes.extend(is_written.then(|| relation.clone()));
            left.extend(is_read.then_some(PrivilegeTarget::Table(relation)));
        }
    }
}

fn relation(parts: &[String], path: &SearchPath, schema: &dyn Schema) -> Option<String> {
    stored(parts, |name| path.find(name, |it| schema.has_relation(it))).filter(|name| schema.has_relation(name))
}

/// Returns the catalog's form of a name. `find` looks up one without a schema.
fn stored(parts: &[String], find: impl FnOnce(&str) -> Option<String>) -> Option<String> {
    match parts {
        [] => None,
        [name] => find(name),
        [.., schema, name] => Some(stored_name(schema, name)),
    }
}

#[derive(Debug, PartialEq)]
enum Piece {
    /// A keyword, or a name with its qualifiers.
    Name(Vec<String>),
    Open,
    Comma,
    Other,
}

impl Piece {
    fn has_effect(&self) -> bool {
        let Self::Name(parts) = self else { return false };
        parts.last().is_some_and(|name| effect_of(name).is_some() || name.starts_with("pg_sleep"))
            || matches!(&parts[..], [word] if WITH_EFFECTS.split_whitespace().any(|it| it == word))
    }

    fn is_one_of(&self, words: &[&str]) -> bool {
        matches!(self, Self::Name(parts) if matches!(&parts[..], [word] if words.contains(&word.as_str())))
    }
}

fn pieces_of(body: &str) -> Vec<Piece> {
    let tokenize = |text: &str| Tokenizer::new(&PicodataDialect, text).tokenize().unwrap_or_default();
    let mut tokens = tokenize(body);
    if tokens.iter().any(|token| matches!(token, Token::Word(word) if word.value.eq_ignore_ascii_case("execute"))) {
        let spliced = tokens.into_iter().flat_map(|token| match token {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => tokenize(&text),
            Token::DollarQuotedString(text) => tokenize(&text.value),
            other => vec![other],
        });
        tokens = spliced.collect();
    }
    let (mut pieces, mut follows_period) = (Vec::new(), false);
    for token in tokens.into_iter().filter(|token| !matches!(token, Token::Whitespace(_))) {
        let is_qualified = std::mem::replace(&mut follows_period, token == Token::Period);
        match token {
            Token::Word(word) => match (fold_case(&word.to_ident(Span::empty())).text, pieces.last_mut()) {
                (name, Some(Piece::Name(parts))) if is_qualified => parts.push(name),
                (name, _) if name == "only" => {}
                (name, _) => pieces.push(Piece::Name(vec![name])),
            },
            Token::Period => {}
            Token::LParen => pieces.push(Piece::Open),
            Token::Comma => pieces.push(Piece::Comma),
            _ => pieces.push(Piece::Other),
        }
    }
    pieces
}
