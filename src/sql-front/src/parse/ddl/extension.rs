//! Parses CREATE EXTENSION and DROP EXTENSION.

use crate::parse::StatementParser;
use crate::parse::ddl::{finish_multi_action_statement, finish_statement};
use crate::statement::{SchemaAction, SchemaStatement};
use model::{Extension, Result};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

/// Parses what follows `CREATE EXTENSION`.
pub(super) fn create_extension(source: &mut StatementParser) -> Result<SchemaStatement> {
    let if_not_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let name = source.name()?;
    let extension = Extension::from_name(&name.text).ok_or_else(|| {
        let names = Extension::ALL.map(Extension::name).join(", ");
        let error = source.unsupported(&format!("extension \"{}\"", name.text), name.at);
        error.with_hint(format!("the extensions are {names}"))
    })?;
    source.take_word("WITH");
    loop {
        if source.take_word("SCHEMA") {
            let schema = source.name()?;
            if schema.text != extension.schema() {
                let error = source.unsupported(&format!("{extension} in schema \"{}\"", schema.text), schema.at);
                return Err(error.with_hint(format!("its schema is {}", extension.schema())));
            }
        } else if source.take_word("VERSION") {
            let version = source.name()?;
            if version.text != extension.version() {
                let error = source.unsupported(&format!("version {} of {extension}", version.text), version.at);
                return Err(error.with_hint(format!("its version is {}", extension.version())));
            }
        } else if !source.take_word("CASCADE") {
            // CASCADE installs the extensions that this one requires, and there are none.
            return finish_statement(source, SchemaAction::CreateExtension { extension, if_not_exists });
        }
    }
}

/// Parses what follows `DROP EXTENSION`.
pub(super) fn drop_extension(source: &mut StatementParser) -> Result<SchemaStatement> {
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let mut names = vec![source.name()?];
    while source.parser.consume_token(&Token::Comma) {
        names.push(source.name()?);
    }
    // CASCADE drops nothing else: an extension that is in use is an error either way.
    if !source.take_word("CASCADE") {
        source.take_word("RESTRICT");
    }
    let actions = names.into_iter().map(|name| SchemaAction::DropExtension { name, if_exists }).collect();
    Ok(SchemaStatement { is_one_drop: true, ..finish_multi_action_statement(source, actions)? })
}
