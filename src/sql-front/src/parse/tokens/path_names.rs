//! Looks up the types of casts, and the sequences in `nextval('name')` and its kin, in the search path.
//!
//! These names occur in defaults, constraints and index expressions as well as in queries, and those keep their SQL
//! text. So the tokens themselves get the stored names, which binds the definition to its objects.

use crate::parse::name_scope::{NameKind, NameScope};
use crate::parse::word_is;
use model::namespace::{NamespaceChange, SearchPath, stored_name};
use pgcatalog::names::parse_qualified;
use sql_syntax::fold_case;
use sql_syntax::json_rows::populates_records;
use sql_syntax::parts::quoted_text;
use sql_syntax::server_functions::{Effect, effect_of};
use sql_syntax::types::is_built_in;
use sqlparser::tokenizer::{Token, TokenWithSpan};
use std::collections::BTreeSet;

/// The names at one place of a text. The parser has not seen its earlier statements yet, so they are followed here.
struct Names<'a> {
    scope: &'a NameScope<'a>,
    path: SearchPath,
    /// The stored names of the types and sequences that the text has created.
    created: BTreeSet<String>,
}

pub(crate) fn resolve_types_and_sequences(tokens: &mut [TokenWithSpan], scope: &NameScope<'_>) {
    let mut names = Names { scope, path: scope.path(), created: BTreeSet::new() };
    // For each open parenthesis, whether it is that of a CAST.
    let mut casts: Vec<bool> = Vec::new();
    for at in 1..tokens.len() {
        let before = tokens.get(at - 1);
        if tokens[at].token == Token::LParen {
            casts.push(word_is(before, "cast") || word_is(before, "try_cast"));
            if let Some(argument) = sequence_argument(tokens, at) {
                names.resolve_sequence(&mut tokens[argument]);
            }
        } else if tokens[at].token == Token::RParen {
            casts.pop();
        } else if word_is(before, "create") {
            names.follow_creation(&tokens[at..]);
        } else if (is(before, &Token::DoubleColon) || word_is(before, "as") && casts.last() == Some(&true))
            && !is(tokens.get(at + 1), &Token::Period)
            && let Some(name) = word(tokens.get(at)).filter(|name| !is_built_in(name))
        {
            let is_row = names.find(NameKind::Type, &name).is_none()
                && names.find(NameKind::Relation, &name).is_some_and(|it| scope.is_table(&it));
            let kind = if is_row { NameKind::Relation } else { kind_of_cast_target(&tokens[..at]) };
            scope.note_lookup(kind, &name, tokens[at].span.start);
            if let Some(stored) = names.find(kind, &name).filter(|stored| *stored != name) {
                tokens[at].token = Token::make_word(&stored, Some('"'));
            }
        }
    }
}

/// The type in `json_populate_record(NULL::t, ...)` is that of a table's rows.
fn kind_of_cast_target(before: &[TokenWithSpan]) -> NameKind {
    let opened = before.iter().rev().take(6).skip_while(|token| !word_is(Some(*token), "null")).skip(1);
    let mut called = opened.filter(|token| token.token != Token::LParen && !word_is(Some(*token), "cast"));
    if word(called.next()).is_some_and(|name| populates_records(&name)) { NameKind::Relation } else { NameKind::Type }
}

pub(super) fn is(token: Option<&TokenWithSpan>, expected: &Token) -> bool {
    token.is_some_and(|token| token.token == *expected)
}

pub(super) fn word(token: Option<&TokenWithSpan>) -> Option<String> {
    let token = token?;
    if let Token::Word(word) = &token.token { Some(fold_case(&word.to_ident(token.span)).text) } else { None }
}

/// Returns the position of the string in `nextval('name')` and its kin, if their parenthesis opens at `at`.
pub(super) fn sequence_argument(tokens: &[TokenWithSpan], at: usize) -> Option<usize> {
    let called = word(tokens[..at].last().filter(|_| tokens[at].token == Token::LParen))?;
    let Effect::Sequence(_) = effect_of(&called)? else { return None };
    Some(at + constant_argument(&tokens[at..])?)
}

/// Returns the offset of the first argument after a parenthesis, if it is a string with nothing but casts around it.
fn constant_argument(tokens: &[TokenWithSpan]) -> Option<usize> {
    let (mut depth, mut string) = (0, None);
    for (at, token) in tokens.iter().enumerate() {
        match &token.token {
            Token::LParen => depth += 1,
            Token::RParen | Token::Comma if depth == 1 => return string,
            Token::RParen => depth -= 1,
            Token::SingleQuotedString(_) if string.is_none() => string = Some(at),
            Token::Word(_) | Token::DoubleColon if string.is_some() || word_is(Some(token), "cast") => {}
            _ => return None,
        }
    }
    None
}

impl Names<'_> {
    fn find(&self, kind: NameKind, name: &str) -> Option<String> {
        let exists = |stored: &str| self.created.contains(stored) || self.scope.exists(kind, stored);
        self.path.find(name, exists).or_else(|| self.scope.find(kind, name))
    }

    fn resolve_sequence(&self, token: &mut TokenWithSpan) {
        let Token::SingleQuotedString(written) = &mut token.token else { return };
        let parts = parse_qualified(written).unwrap_or_default();
        let name = match &parts[..] {
            [name] => name,
            [schema, name] if schema == model::temporary::ALIAS => {
                return *written = quoted_text(&stored_name(&self.scope.unaliased(schema), name));
            }
            _ => return,
        };
        self.scope.note_lookup(NameKind::Relation, name, token.span.start);
        let stored = self.find(NameKind::Relation, name).unwrap_or_else(|| self.path.name_of_missing(name));
        if stored != *name {
            *written = quoted_text(&stored);
        }
    }

    /// Records the schema, type or sequence that the tokens after CREATE define.
    fn follow_creation(&mut self, tokens: &[TokenWithSpan]) {
        let at = if word_is(tokens.get(1), "if") { 4 } else { 1 };
        let Some(first) = word(tokens.get(at)) else { return };
        if word_is(tokens.first(), "schema") {
            self.path.apply(&NamespaceChange::Create { name: first, owner: String::new() });
        } else if ["type", "domain", "sequence"].iter().any(|kind| word_is(tokens.first(), kind)) {
            let second = word(tokens.get(at + 2)).filter(|_| is(tokens.get(at + 1), &Token::Period));
            let stored = second.map_or_else(|| self.path.name_of_missing(&first), |name| stored_name(&first, &name));
            self.created.insert(stored);
        }
    }
}
