//! Writes the new name of a table or a view into a body, where each of its uses has a schema.

use super::cannot_follow;
use crate::names::Relation;
use crate::parse::body::edits::{BodyText, Edits};
use crate::parse::body::parse_body;
use crate::statement::Statement;
use crate::statement::traversal::walk_whole_statement;
use model::{Result, Routine, temporary};
use pgcatalog::names::{identifier, parse_qualified};
use sql_cluster::Schema;
use sql_syntax::position::Position;
use sql_syntax::walk::RewritingVisitor;
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::TableFactor;
use sqlparser::tokenizer::Token;
use std::collections::BTreeMap;

/// The schema and the name of a relation, as a body writes them.
fn written<'n>(relation: &'n str, schema: &dyn Schema) -> (&'n str, &'n str) {
    let (namespace, name) = schema.split_name(relation);
    (if temporary::is_temporary_schema(namespace) { temporary::ALIAS } else { namespace }, name)
}

/// The indexes of the last tokens of the names that spell a relation. A function or a type may be spelled alike.
pub(super) fn mentions(text: &BodyText<'_>, relation: &str, schema: &dyn Schema) -> Vec<usize> {
    let spellings = [written(relation, schema), (PUBLIC_SCHEMA, relation)];
    let spells = |at: usize, (namespace, name): (&str, &str)| text.is_name(at, name) && text.is_name(at - 2, namespace);
    let qualified = text.indexes().skip(2).filter(|at| text.follows(*at, 1, &Token::Period));
    qualified.filter(|at| spellings.iter().any(|spelling| spells(*at, *spelling))).collect()
}

/// Whether the body may name the relation as a `regclass`, which is looked up in each call.
pub(super) fn may_be_in_string(text: &BodyText<'_>, relation: &str, schema: &dyn Schema) -> bool {
    let own = schema.split_name(relation).1;
    let spells = |string: &str| parse_qualified(string).is_ok_and(|parts| parts.last().is_some_and(|it| it == own));
    text.has_name("regclass") && text.indexes().filter_map(|at| text.literal(at)).any(spells)
}

/// Returns the body of a routine with the new name of a relation.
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
    if may_be_in_string(&text, from, before) {
        return Err(cannot_follow("it has the name in a string"));
    }
    let mut uses = Uses { relation: from, text: &text, has_alias: BTreeMap::new() };
    let body = parse_body(routine, before)?;
    for sql in body.statements_on_rows()? {
        let mut statement = Statement::clone(&sql.tree);
        uses.add_targets(&statement);
        walk_whole_statement(&mut statement, &mut uses)?;
    }
    let (old, (namespace, new)) = (written(from, before).1, written(to, after));
    // The old name stays as an alias if columns are qualified with it, or if the new one means something else.
    let is_bare = |at: usize, name: &str| text.is_name(at, name) && !text.follows(at, 1, &Token::Period);
    let is_other = |at: usize| text.is_name(at, new) && !text.is(at + 1, &Token::LParen);
    let needs_alias = old != new && text.indexes().any(|at| is_bare(at, old) || is_other(at));
    let mut edits = Edits::new();
    for at in mentions(&text, from, before) {
        let is_qualifier = text.is(at + 1, &Token::Period);
        let name = match uses.has_alias.get(&at) {
            Some(false) if needs_alias => format!("{} AS {}", identifier(new), identifier(old)),
            Some(_) => identifier(new),
            None if is_qualifier && needs_alias => {
                // The name may begin with the database.
                let first = if text.follows(at, 3, &Token::Period) { at.saturating_sub(4) } else { at - 2 };
                edits.extend((first..at).map(|at| (at, String::new())));
                continue;
            }
            None if is_qualifier => identifier(new),
            None if text.is(at + 1, &Token::LParen) => continue,
            // The row type in `json_populate_record(NULL::t, ...)`.
            None if text.follows(at, 3, &Token::DoubleColon) || text.is_name(at.wrapping_sub(3), "as") => {
                identifier(new)
            }
            None => return Err(cannot_follow("it has the name in an unknown place")),
        };
        edits.extend([(at - 2, identifier(namespace)), (at, name)]);
    }
    Ok(text.edited(&edits))
}

/// The places where statements read or change a relation.
struct Uses<'a> {
    relation: &'a str,
    text: &'a BodyText<'a>,
    /// Whether each has an alias in the text, by the index of its name's last token.
    has_alias: BTreeMap<usize, bool>,
}

impl Uses<'_> {
    fn add(&mut self, name: &Name, alias_at: Option<Position>) {
        // An alias that the parser has added has no position, or that of the name.
        let has_alias = alias_at.is_some() && alias_at != name.at;
        let at = name.at.filter(|_| name.text == self.relation).and_then(|at| self.text.index_of(at));
        self.has_alias.extend(at.map(|at| (at, has_alias)));
    }

    fn add_targets(&mut self, statement: &Statement) {
        let (table, alias) = match statement {
            Statement::Insert(insert) => (&insert.table, &insert.alias),
            Statement::Update(update) => (&update.table, &update.alias),
            Statement::Delete(delete) => (&delete.table, &delete.alias),
            Statement::Compound(compound) => {
                return compound.parts.iter().for_each(|part| self.add_targets(&part.statement));
            }
            _ => return,
        };
        self.add(table, alias.as_ref().and_then(|alias| alias.at));
    }
}

impl RewritingVisitor for Uses<'_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, alias, args: None, .. } = &*factor
            && let Ok(Relation::Public(name)) = Relation::named(name)
        {
            self.add(&name, alias.as_ref().and_then(|alias| fold_case(&alias.name).at));
        }
        Ok(())
    }
}
