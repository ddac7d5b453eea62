//! Parses CREATE SCHEMA, DROP SCHEMA, ALTER SCHEMA ... RENAME TO, and ALTER ... SET SCHEMA, which is a rename.

use crate::parse::StatementParser;
use crate::parse::access::{index_after_name, parse_list, parse_role, take_any};
use crate::parse::ddl::routine::ROUTINE_KEYWORDS;
use crate::parse::ddl::{finish_multi_action_statement, finish_statement};
use crate::parse::name_scope::NameKind;
use crate::parse::tokens::current_user::CURRENT_USER;
use crate::statement::{RoutineName, SchemaAction, SchemaStatement, TableAlterationDraft};
use model::Result;
use model::namespace::{NamespaceChange, missing_error};
use model::sequence_change::SequenceChange;
use model::user_type::{TypeAlteration, TypeChange};
use sql_syntax::Name;
use sqlparser::keywords::Keyword;

/// Parses a statement about schemas; None for any other statement, and for ALTER SCHEMA ... OWNER TO.
pub(crate) fn parse_namespace_statement(source: &mut StatementParser) -> Result<Option<SchemaStatement>> {
    let is_schema = source.is_word_at(1, "SCHEMA");
    let continues_with = |first: &str, second: &str| {
        let at = index_after_name(source);
        source.is_word("ALTER") && source.is_word_at(at, first) && source.is_word_at(at + 1, second)
    };
    let statement = if is_schema && source.is_word("CREATE") {
        create(source)
    } else if is_schema && source.is_word("DROP") {
        drop(source)
    } else if is_schema && continues_with("RENAME", "TO") {
        rename(source)
    } else if source.is_word("ALTER") && continues_with("SET", "SCHEMA") {
        set_schema(source)
    } else {
        return Ok(None);
    };
    statement.map(Some)
}

fn create(source: &mut StatementParser) -> Result<SchemaStatement> {
    ["CREATE", "SCHEMA"].iter().try_for_each(|word| source.expect_word(word))?;
    let is_conditional = source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let name = if source.is_word("AUTHORIZATION") { None } else { Some(source.name()?.text) };
    let owner = if source.take_word("AUTHORIZATION") { parse_role(source)? } else { CURRENT_USER.to_owned() };
    if source.is_word("CREATE") || source.is_word("GRANT") {
        let error = source.unsupported("CREATE SCHEMA with statements inside it", source.position());
        return Err(error.with_hint("send them afterwards, with the schema in their names"));
    }
    let change = NamespaceChange::Create { name: name.unwrap_or_else(|| owner.clone()), owner };
    finish_statement(source, SchemaAction::Namespace { change, is_conditional, cascade: false })
}

fn drop(source: &mut StatementParser) -> Result<SchemaStatement> {
    ["DROP", "SCHEMA"].iter().try_for_each(|word| source.expect_word(word))?;
    let is_conditional = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let changes = parse_list(source, |source| source.name().map(|name| NamespaceChange::Drop { name: name.text }))?;
    let cascade = take_any(source, &["CASCADE", "RESTRICT"]) == Some("CASCADE");
    let actions = changes.into_iter().map(|change| SchemaAction::Namespace { change, is_conditional, cascade });
    finish_multi_action_statement(source, actions.collect())
}

fn rename(source: &mut StatementParser) -> Result<SchemaStatement> {
    ["ALTER", "SCHEMA"].iter().try_for_each(|word| source.expect_word(word))?;
    let name = source.name()?.text;
    ["RENAME", "TO"].iter().try_for_each(|word| source.expect_word(word))?;
    let change = NamespaceChange::Rename { name, to: source.name()?.text, texts: None };
    finish_statement(source, SchemaAction::Namespace { change, is_conditional: false, cascade: false })
}

fn set_schema(source: &mut StatementParser) -> Result<SchemaStatement> {
    let at = source.position();
    source.expect_word("ALTER")?;
    let word = source.parser.next_token().to_string().to_uppercase();
    let kind = match word.as_str() {
        "TABLE" | "VIEW" | "SEQUENCE" => NameKind::Relation,
        "TYPE" | "DOMAIN" => NameKind::Type,
        other if ROUTINE_KEYWORDS.contains(&other) => NameKind::Routine,
        other => {
            let error = source.unsupported(&format!("ALTER {other} ... SET SCHEMA"), at);
            return Err(error.with_hint("drop the object, and create it in the other schema"));
        }
    };
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = source.existing_name(kind)?;
    let routine = match kind {
        NameKind::Routine => Some(RoutineName::parse(source, &word, name.text.clone())?),
        _ => None,
    };
    ["SET", "SCHEMA"].iter().try_for_each(|word| source.expect_word(word))?;
    let (schema, bare) = (source.name()?, source.split_name(&name.text).1.to_owned());
    let to = source.name_in_schema(Some(&schema.text), Name { text: bare, at: schema.at })?;
    if to.text == name.text {
        // This error has the text parsed again with the catalog, which tells whether the object exists.
        let names = source.calls.names.ok_or_else(|| missing_error(&schema.text))?;
        if names.exists(kind, &name.text) {
            return finish_multi_action_statement(source, Vec::new());
        }
    }
    let action = match routine {
        Some(name) => SchemaAction::RenameRoutine { name, to },
        None if kind == NameKind::Type => {
            let change =
                TypeChange::Alter { name: name.text, alteration: TypeAlteration::Rename { to: to.text, texts: None } };
            source.record_type_change(&change)?;
            SchemaAction::Type { change, if_exists }
        }
        None if word == "VIEW" => SchemaAction::RenameView { name, to, if_exists },
        None if word == "SEQUENCE" => {
            SchemaAction::AlterSequence { change: SequenceChange::Rename { name: name.text, to: to.text }, if_exists }
        }
        None => {
            let alteration = Box::new(TableAlterationDraft::RenameTable { to });
            SchemaAction::AlterTable { table: name, if_exists, alteration }
        }
    };
    finish_statement(source, action)
}
