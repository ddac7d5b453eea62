//! Parses CREATE SEQUENCE, ALTER SEQUENCE, and the clauses of identity columns.

use crate::parse::StatementParser;
use crate::parse::ddl::{finish_multi_action_statement, finish_statement};
use crate::parse::name_scope::NameKind;
use crate::parse::tokens::identity_options::moved_sequence_name;
use crate::statement::{SchemaAction, SchemaStatement, TableAlterationDraft};
use model::sequence_change::{IdentityChange, OptionValue, SequenceChange, SequenceOptions};
use model::{Code, ColumnType, Error, Result, Sequence, Value};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{self, Expr, ObjectNamePart};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// The words that can follow SET for an identity column.
const SET_WORDS: [&str; 8] = ["GENERATED", "INCREMENT", "MINVALUE", "MAXVALUE", "START", "CACHE", "CYCLE", "NO"];

/// The sequence of an identity column in a column's definition, from the parser's options.
pub(crate) fn identity_sequence(ty: ColumnType, written: &[ast::SequenceOptions]) -> Result<Sequence> {
    let mut options = SequenceOptions { ty: Some(ty), ..SequenceOptions::ordered() };
    let limit = |value: &Option<Expr>| value.as_ref().map(|value| integer(value).map(OptionValue::Given)).transpose();
    for option in written {
        match option {
            ast::SequenceOptions::StartWith(value, _) => options.start = Some(integer(value)?),
            ast::SequenceOptions::IncrementBy(value, _) => options.increment = Some(integer(value)?),
            ast::SequenceOptions::MinValue(value) => options.min = limit(value)?,
            ast::SequenceOptions::MaxValue(value) => options.max = limit(value)?,
            ast::SequenceOptions::Cache(value) => options.cache = Some(cache(integer(value)?)?),
            // The parser's flag is true for NO CYCLE.
            ast::SequenceOptions::Cycle(no) => options.cycle = Some(!no),
        }
    }
    Ok(Sequence { ty: None, ..options.create()? })
}

/// Returns the alteration for SEQUENCE NAME, if a column's definition has that.
pub(super) fn sequence_naming(
    source: &StatementParser,
    column: &ast::ColumnDef,
) -> Result<Option<TableAlterationDraft>> {
    let Some(written) = column.options.iter().find_map(|it| moved_sequence_name(&it.option)) else { return Ok(None) };
    let (schema, name) = source.schema_and_name(&written)?;
    Ok(Some(TableAlterationDraft::NameSequence { column: fold_case(&column.name), schema, name }))
}

/// Parses what follows `CREATE SEQUENCE`: options in any order.
pub(crate) fn create_sequence(source: &mut StatementParser, is_temporary: bool) -> Result<SchemaStatement> {
    let if_not_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let written = source.parse_with(|parser| parser.parse_object_name(false))?;
    let name = source.new_relation_name(&written, is_temporary)?;
    let (mut options, mut owned_by) = (SequenceOptions::ordered(), None);
    loop {
        if source.take_word("OWNED") {
            owned_by = owning_column(source)?;
        } else if !take_type(source, &mut options)? && !take_option(source, &mut options)? {
            break;
        }
    }
    let sequence = options.create()?;
    finish_statement(source, SchemaAction::CreateSequence { name, sequence, owned_by, if_not_exists })
}

/// Parses what follows `ALTER SEQUENCE`, except OWNER TO.
pub(crate) fn alter_sequence(source: &mut StatementParser) -> Result<SchemaStatement> {
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = source.object_name()?.text;
    let action = |change| SchemaAction::AlterSequence { change, if_exists };
    if source.take_word("RENAME") {
        source.expect_word("TO")?;
        let to = source.name()?;
        let to = source.renamed(&name, to)?.text;
        return finish_statement(source, action(SequenceChange::Rename { name, to }));
    }
    if source.is_word("SET") {
        return Err(source.unsupported("ALTER SEQUENCE ... SET", source.position()));
    }
    let (mut options, mut changes) = (SequenceOptions::default(), Vec::new());
    loop {
        if source.take_word("OWNED") {
            changes.push(SequenceChange::OwnedBy { name: name.clone(), column: owning_column(source)? });
        } else if !take_type(source, &mut options)?
            && !take_restart(source, &mut options)?
            && !take_option(source, &mut options)?
        {
            break;
        }
    }
    if options != SequenceOptions::default() {
        changes.push(SequenceChange::Alter { name, options });
    }
    if changes.is_empty() {
        return source.expected("an option of the sequence, OWNED BY, OWNER TO or RENAME TO");
    }
    finish_multi_action_statement(source, changes.into_iter().map(action).collect())
}

/// Parses an action of ALTER TABLE if it is one of those for identity columns.
pub(crate) fn alter_identity(source: &mut StatementParser) -> Result<Option<TableAlterationDraft>> {
    let verb = if source.is_word_at(1, "COLUMN") { 3 } else { 2 };
    let is = |first: &str, second: &str| source.is_word_at(verb, first) && source.is_word_at(verb + 1, second);
    let is_set = source.is_word_at(verb, "RESTART") || SET_WORDS.into_iter().any(|word| is("SET", word));
    if !(source.is_word("ALTER") && (is_set || is("ADD", "GENERATED") || is("DROP", "IDENTITY"))) {
        return Ok(None);
    }
    source.expect_word("ALTER")?;
    source.take_word("COLUMN");
    let column = source.name()?;
    let change = if source.take_word("ADD") {
        add_identity(source)?
    } else if source.take_word("DROP") {
        source.expect_word("IDENTITY")?;
        IdentityChange::Drop { if_exists: source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]) }
    } else {
        set_identity(source)?
    };
    Ok(Some(TableAlterationDraft::Identity { column, change }))
}

fn add_identity(source: &mut StatementParser) -> Result<IdentityChange> {
    let always = is_generated_always(source)?;
    source.expect_word("AS")?;
    source.expect_word("IDENTITY")?;
    let (mut name, mut options) = (None, SequenceOptions::ordered());
    if source.parser.consume_token(&Token::LParen) {
        while !source.parser.consume_token(&Token::RParen) {
            if source.take_word("SEQUENCE") {
                source.expect_word("NAME")?;
                name = Some(source.new_object_name()?.text);
            } else if !take_option(source, &mut options)? {
                return source.expected("an option of the sequence");
            }
        }
    }
    Ok(IdentityChange::Add { always, name, options })
}

fn set_identity(source: &mut StatementParser) -> Result<IdentityChange> {
    let (mut always, mut options) = (None, SequenceOptions::default());
    loop {
        if source.take_word("SET") {
            if source.is_word("GENERATED") {
                always = Some(is_generated_always(source)?);
            } else if !take_option(source, &mut options)? {
                return source.expected("GENERATED, or an option of the sequence");
            }
        } else if !take_restart(source, &mut options)? {
            return Ok(IdentityChange::Set { always, options });
        }
    }
}

/// Parses `GENERATED {ALWAYS | BY DEFAULT}`.
fn is_generated_always(source: &mut StatementParser) -> Result<bool> {
    source.expect_word("GENERATED")?;
    if source.take_word("ALWAYS") {
        return Ok(true);
    }
    source.expect_word("BY")?;
    source.expect_word("DEFAULT").map(|()| false)
}

/// Parses what follows `OWNED`. Returns the table and the column; None for NONE.
fn owning_column(source: &mut StatementParser) -> Result<Option<(String, String)>> {
    source.expect_word("BY")?;
    let mut table = source.parse_with(|parser| parser.parse_object_name(false))?;
    let column = table.0.pop().as_ref().and_then(ObjectNamePart::as_ident).map(|it| fold_case(it).text);
    match column {
        Some(column) if !table.0.is_empty() => {
            Ok(Some((source.resolve_name(NameKind::Relation, &table)?.text, column)))
        }
        Some(none) if none == "none" => Ok(None),
        _ => source.expected("table.column or NONE after OWNED BY"),
    }
}

/// Parses `AS type` if it comes next. Returns whether it did, as the other `take_` functions do.
fn take_type(source: &mut StatementParser, options: &mut SequenceOptions) -> Result<bool> {
    if !source.take_word("AS") {
        return Ok(false);
    }
    let ty = sql_syntax::types::column_type(&source.parse_with(Parser::parse_data_type)?)?;
    if !ty.is_integer() {
        return Err(Error::new(Code::WrongType, format!("a sequence must have an integer type, not {ty}")));
    }
    options.ty = Some(ty);
    Ok(true)
}

fn take_restart(source: &mut StatementParser, options: &mut SequenceOptions) -> Result<bool> {
    if !source.take_word("RESTART") {
        return Ok(false);
    }
    let has_value = source.take_word("WITH")
        || matches!(source.parser.peek_token_ref().token, Token::Number(..) | Token::Minus | Token::Plus);
    options.restart = Some(if has_value { OptionValue::Given(number(source)?) } else { OptionValue::Default });
    Ok(true)
}

/// Parses one of the options that all of these statements have.
fn take_option(source: &mut StatementParser, options: &mut SequenceOptions) -> Result<bool> {
    if source.take_word("START") {
        source.take_word("WITH");
        options.start = Some(number(source)?);
    } else if source.take_word("INCREMENT") {
        source.take_word("BY");
        options.increment = Some(number(source)?);
    } else if source.take_word("MINVALUE") {
        options.min = Some(OptionValue::Given(number(source)?));
    } else if source.take_word("MAXVALUE") {
        options.max = Some(OptionValue::Given(number(source)?));
    } else if source.take_word("CACHE") {
        options.cache = Some(cache(number(source)?)?);
    } else if source.take_word("CYCLE") {
        options.cycle = Some(true);
    } else if !source.take_word("NO") {
        return Ok(false);
    } else if source.take_word("MINVALUE") {
        options.min = Some(OptionValue::Default);
    } else if source.take_word("MAXVALUE") {
        options.max = Some(OptionValue::Default);
    } else if source.take_word("CYCLE") {
        options.cycle = Some(false);
    } else {
        return source.expected("MINVALUE, MAXVALUE or CYCLE");
    }
    Ok(true)
}

fn cache(count: i64) -> Result<u32> {
    u32::try_from(count).map_err(|_| Error::new(Code::InvalidStatement, "CACHE must be a positive integer"))
}

fn number(source: &mut StatementParser) -> Result<i64> {
    let expr = source.parse_with(Parser::parse_number)?;
    integer(&expr)
}

fn integer(expr: &Expr) -> Result<i64> {
    match literal::constant_value(expr) {
        Some(Ok(Value::Integer(integer))) => Ok(integer),
        _ => Err(Error::new(Code::InvalidStatement, format!("{expr} is not a 64-bit integer"))),
    }
}
