//! Binds the names of a body in the standard's syntax, by writing their schemas into its text.
//!
//! The stored body then means the same objects in the search path of any caller, and so does its dump. The parser itself
//! reports which names it has looked up, so a column, an alias or a WITH query is never taken for an object.

use super::parse_routine;
use super::reader::name_of;
use crate::parse::name_scope::NameKind;
use crate::parse::secrets::LexedSql;
use crate::parse::shadowing::shadowed_in_body;
use crate::parse::type_scope::TypeScope;
use model::{Result, Routine, temporary};
use pgcatalog::names::identifier;
use sql_cluster::Schema;
use sqlparser::tokenizer::Token;

/// Returns the body of a new routine with a schema before each table, function, type and sequence.
///
/// Errors: those of `parse_body`.
pub(crate) fn with_bound_names(routine: &Routine, schema: &dyn Schema) -> Result<String> {
    let types = TypeScope::in_path(schema, schema.search_path_in(routine));
    types.names.record_name(NameKind::Routine, routine.sql_name());
    let (label, shadowed) = (schema.split_name(routine.sql_name()).1, shadowed_in_body(routine, schema));
    let lookups = types.names.lookups_of(|| parse_routine(routine, label, &shadowed, Some(&types)).map(drop))?;
    let (text, lexed) = (&routine.body, LexedSql::new(&routine.body));
    let (mut bound, mut copied, mut is_qualified) = (String::new(), 0, false);
    for (token, range) in lexed.tokens.iter().zip(&lexed.ranges) {
        let found = lookups.get(&token.span.start).filter(|_| !is_qualified);
        is_qualified = token.token == Token::Period;
        let Some((namespace, name)) = found else { continue };
        let namespace = if temporary::is_temporary_schema(namespace) { temporary::ALIAS } else { namespace };
        let qualified = format!("{}.{}", identifier(namespace), identifier(name));
        let replacement = match token.token {
            Token::SingleQuotedString(_) => format!("'{}'", qualified.replace('\'', "''")),
            // A token that the parser has generated has the position of another one.
            _ if name_of(Some(token)).as_ref() != Some(name) => continue,
            // A quoted name needs no space around it.
            _ if text[..range.start].ends_with(char::is_alphanumeric) => format!(" {qualified} "),
            _ if text[range.end..].starts_with(char::is_alphanumeric) => format!("{qualified} "),
            _ => qualified,
        };
        bound.extend([&text[copied..range.start], &replacement]);
        copied = range.end;
    }
    Ok(bound + &text[copied..])
}
