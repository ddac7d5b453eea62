//! Parses `ALTER DEFAULT PRIVILEGES [FOR ROLE ...] [IN SCHEMA ...] {GRANT | REVOKE} ...`.

use crate::parse::StatementParser;
use crate::parse::access::{
    parse_cascade, parse_granted_names, parse_list, parse_roles, parse_with_option, rights_of, take_any,
};
use crate::parse::tokens::current_user::CURRENT_USER;
use model::default_privileges::{DefaultAction, DefaultPrivilegesChange, ObjectKind};
use model::namespace::PUBLIC_SCHEMA;
use model::{AccessChange, Result};

/// Parses ALTER DEFAULT PRIVILEGES. `ignored` receives PostgreSQL's privileges that picodata lacks.
pub(super) fn parse(source: &mut StatementParser, ignored: &mut Vec<String>) -> Result<AccessChange> {
    ["ALTER", "DEFAULT", "PRIVILEGES"].iter().try_for_each(|word| source.expect_word(word))?;
    let (mut creators, mut schemas) = (None, Vec::new());
    let is_grant = loop {
        if creators.is_none() && source.take_word("FOR") {
            if take_any(source, &["ROLE", "USER"]).is_none() {
                return source.expected("ROLE or USER");
            }
            creators = Some(parse_roles(source)?);
        } else if schemas.is_empty() && source.take_word("IN") {
            source.expect_word("SCHEMA")?;
            schemas = parse_list(source, |source| source.name().map(|schema| schema.text))?;
        } else if let Some(verb) = take_any(source, &["GRANT", "REVOKE"]) {
            break verb == "GRANT";
        } else {
            return source.expected("GRANT or REVOKE");
        }
    };
    let option_only = !is_grant && source.take_word("GRANT");
    if option_only {
        ["OPTION", "FOR"].iter().try_for_each(|word| source.expect_word(word))?;
    }
    let names = parse_granted_names(source)?;
    source.expect_word("ON")?;
    let (rights, kind) = (rights_of(source, names, ignored)?, object_kind(source)?);
    source.expect_word(if is_grant { "TO" } else { "FROM" })?;
    let grantees = parse_roles(source)?;
    let action = if is_grant {
        DefaultAction::Grant { grantable: parse_with_option(source, "GRANT")? }
    } else {
        // No grant depends on a default privilege, so CASCADE and RESTRICT mean the same.
        parse_cascade(source)?;
        DefaultAction::Revoke { option_only }
    };
    let creators = creators.unwrap_or_else(|| vec![CURRENT_USER.into()]);
    let (public, other_schemas): (Vec<String>, _) = schemas.into_iter().partition(|schema| schema == PUBLIC_SCHEMA);
    let is_in_schema = !public.is_empty();
    let change = DefaultPrivilegesChange { creators, is_in_schema, action, rights, kind, grantees, other_schemas };
    Ok(AccessChange::AlterDefaultPrivileges(change))
}

fn object_kind(source: &mut StatementParser) -> Result<ObjectKind> {
    let at = source.position();
    match take_any(source, &["TABLES", "SEQUENCES", "FUNCTIONS", "ROUTINES", "TYPES", "SCHEMAS"]) {
        Some("TABLES") => Ok(ObjectKind::Tables),
        Some("SEQUENCES") => Ok(ObjectKind::Sequences),
        Some("FUNCTIONS" | "ROUTINES") => Ok(ObjectKind::Routines),
        Some(other) => Err(source.unsupported(&format!("ALTER DEFAULT PRIVILEGES ... ON {other}"), at)),
        None => source.expected("TABLES, SEQUENCES, FUNCTIONS or ROUTINES"),
    }
}
