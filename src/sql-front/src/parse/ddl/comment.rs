//! Parses `COMMENT ON object IS 'text'`.

use crate::parse::StatementParser;
use crate::parse::ddl::finish_statement;
use crate::parse::ddl::routine::ROUTINE_KEYWORDS;
use crate::parse::name_scope::NameKind;
use crate::statement::{CommentDraft, RoutineName, SchemaAction, SchemaStatement};
use model::Result;
use sql_syntax::fold_case;
use sqlparser::ast::ObjectNamePart;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

pub(super) fn parse_comment(source: &mut StatementParser) -> Result<SchemaStatement> {
    source.expect_word("COMMENT")?;
    source.expect_word("ON")?;
    let on = object(source)?;
    let comment = comment_text(source)?;
    finish_statement(source, SchemaAction::Comment { on, comment })
}

/// Parses `IS 'text'` or `IS NULL`.
pub(crate) fn comment_text(source: &mut StatementParser) -> Result<Option<String>> {
    source.expect_word("IS")?;
    match source.parser.next_token().token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Ok(Some(text)),
        Token::DollarQuotedString(quoted) => Ok(Some(quoted.value)),
        Token::Word(word) if word.keyword == Keyword::NULL => Ok(None),
        _ => source.expected("a string in quotes, or NULL"),
    }
}

fn object(source: &mut StatementParser) -> Result<CommentDraft> {
    let at = source.position();
    if let Some(kind) = ROUTINE_KEYWORDS.into_iter().find(|kind| source.take_word(kind)) {
        let name = source.existing_name(NameKind::Routine)?.text;
        return RoutineName::parse(source, kind, name).map(CommentDraft::Routine);
    }
    Ok(match source.parser.next_token().to_string().to_uppercase().as_str() {
        "TABLE" => CommentDraft::Table(source.object_name()?),
        "VIEW" => CommentDraft::View(source.object_name()?),
        "INDEX" => CommentDraft::Index(source.existing_name(NameKind::Index)?),
        "SEQUENCE" => CommentDraft::Sequence(source.object_name()?),
        "EXTENSION" => CommentDraft::Extension(source.name()?),
        "COLUMN" => column(source)?,
        "TRIGGER" => {
            let name = source.name()?;
            source.expect_word("ON")?;
            CommentDraft::Trigger { table: source.object_name()?, name }
        }
        "CONSTRAINT" => {
            let name = source.name()?;
            source.expect_word("ON")?;
            CommentDraft::Constraint { table: source.object_name()?, name }
        }
        "SCHEMA" => CommentDraft::Schema(source.name()?),
        other => return Err(source.unsupported(&format!("COMMENT ON {other}"), at)),
    })
}

fn column(source: &mut StatementParser) -> Result<CommentDraft> {
    let mut relation = source.parse_with(|parser| parser.parse_object_name(false))?;
    let name = relation.0.pop().as_ref().and_then(ObjectNamePart::as_ident).map(fold_case);
    let Some(name) = name.filter(|_| !relation.0.is_empty()) else {
        return source.expected("a column as table.column");
    };
    Ok(CommentDraft::Column { relation: source.resolve_name(NameKind::Relation, &relation)?, name })
}
