//! Parses CREATE, ALTER and DROP TRIGGER, and the actions of ALTER TABLE that enable and disable triggers. Each becomes
//! an alteration of the trigger's table.

use crate::parse::ddl::finish_statement;
use crate::parse::name_scope::NameKind;
use crate::parse::{StatementParser, clauses};
use crate::statement::{SchemaAction, SchemaStatement, TableAlterationDraft};
use model::trigger::{Trigger, TriggerChange, TriggerEvent, TriggerLevel, TriggerSelection, TriggerTiming};
use model::{Code, Result, sqlstate};
use sql_syntax::balance::balance;
use sql_syntax::position::{error_at, syntax_error};
use sql_syntax::printing::to_sql;
use sql_syntax::{Name, fold_case};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

const EVENTS: [TriggerEvent; 4] =
    [TriggerEvent::Insert, TriggerEvent::Delete, TriggerEvent::Update, TriggerEvent::Truncate];

/// Parses a statement about a trigger. Returns None, and consumes nothing, if another one comes next.
pub(super) fn parse_trigger_statement(source: &mut StatementParser) -> Result<Option<SchemaStatement>> {
    if source.is_word_at(1, "EVENT") && source.is_word_at(2, "TRIGGER") {
        let error = source.unsupported("EVENT TRIGGER", source.position());
        return Err(error.with_hint("the audit log records schema changes"));
    }
    let creates = source.is_word("CREATE");
    let replace = creates && source.is_word_at(1, "OR") && source.is_word_at(2, "REPLACE");
    let kind_at = if replace { 3 } else { 1 };
    let is_constraint = creates && source.is_word_at(kind_at, "CONSTRAINT");
    let trigger_at = kind_at + usize::from(is_constraint);
    let (drops, alters) = (source.is_word("DROP"), source.is_word("ALTER"));
    if !(creates || drops || alters) || !source.is_word_at(trigger_at, "TRIGGER") {
        return Ok(None);
    }
    source.reject_if(replace && is_constraint, "CREATE OR REPLACE CONSTRAINT TRIGGER")?;
    (0..=trigger_at).for_each(|_| source.parser.advance_token());
    let if_exists = drops && source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = source.name()?.text;
    let (table, change) = if creates {
        let mut trigger = Box::new(Trigger { is_constraint, ..unspecified(name) });
        let table = definition(source, &mut trigger)?;
        (table, TriggerChange::Create { trigger, replace })
    } else {
        source.expect_word("ON")?;
        let table = source.object_name()?;
        (table, if drops { drop_change(source, name) } else { rename_change(source, name)? })
    };
    let alteration = Box::new(TableAlterationDraft::Trigger(change));
    finish_statement(source, SchemaAction::AlterTable { table, if_exists, alteration }).map(Some)
}

/// Parses the action `ENABLE TRIGGER` or `DISABLE TRIGGER` of ALTER TABLE, if it comes next.
pub(super) fn parse_trigger_switch(source: &mut StatementParser) -> Result<Option<TriggerChange>> {
    let is_enabled = source.is_word("ENABLE");
    if is_enabled && source.is_word_at(1, "REPLICA") && source.is_word_at(2, "TRIGGER") {
        let error = source.unsupported("ENABLE REPLICA TRIGGER", source.position());
        return Err(error.with_hint("session_replication_role is always origin, so use DISABLE TRIGGER"));
    }
    // ALWAYS changes nothing, because `session_replication_role` is always `origin`.
    let trigger_at = 1 + usize::from(is_enabled && source.is_word_at(1, "ALWAYS"));
    if !(is_enabled || source.is_word("DISABLE")) || !source.is_word_at(trigger_at, "TRIGGER") {
        return Ok(None);
    }
    (0..=trigger_at).for_each(|_| source.parser.advance_token());
    let triggers = if source.take_word("ALL") {
        TriggerSelection::All
    } else if source.take_word("USER") {
        TriggerSelection::User
    } else {
        TriggerSelection::Named(source.name()?.text)
    };
    Ok(Some(TriggerChange::SetEnabled { triggers, is_enabled }))
}

fn drop_change(source: &mut StatementParser, name: String) -> TriggerChange {
    // Nothing depends on a trigger, so both words mean the same.
    if !source.take_word("CASCADE") {
        source.take_word("RESTRICT");
    }
    TriggerChange::Drop { name }
}

fn rename_change(source: &mut StatementParser, from: String) -> Result<TriggerChange> {
    source.reject_if(source.is_word("DEPENDS") || source.is_word("NO"), "ALTER TRIGGER ... DEPENDS ON EXTENSION")?;
    source.expect_word("RENAME")?;
    source.expect_word("TO")?;
    Ok(TriggerChange::Rename { from, to: source.name()?.text })
}

/// A trigger with the defaults of all optional clauses, and without the others.
fn unspecified(name: String) -> Trigger {
    Trigger {
        name,
        timing: TriggerTiming::After,
        level: TriggerLevel::Statement,
        events: Vec::new(),
        update_columns: Vec::new(),
        condition: None,
        rules: None,
        condition_columns: Vec::new(),
        condition_functions: Vec::new(),
        function: String::new(),
        arguments: Vec::new(),
        old_table: None,
        new_table: None,
        is_enabled: true,
        is_constraint: false,
    }
}

/// Parses what follows the name in CREATE TRIGGER into `trigger`. Returns the table.
fn definition(source: &mut StatementParser, trigger: &mut Trigger) -> Result<Name> {
    if source.is_word("INSTEAD") {
        let error = source.unsupported("an INSTEAD OF trigger", source.position());
        return Err(error.with_hint("views cannot be written: write their tables, or call a function that does"));
    }
    if !trigger.is_constraint && source.take_word("BEFORE") {
        trigger.timing = TriggerTiming::Before;
    } else if !source.take_word("AFTER") {
        return source.expected(if trigger.is_constraint { "AFTER" } else { "BEFORE or AFTER" });
    }
    events(source, trigger)?;
    source.expect_word("ON")?;
    let table = source.object_name()?;
    if trigger.is_constraint {
        constraint_clauses(source)?;
        trigger.level = TriggerLevel::Row;
    } else {
        if source.take_word("REFERENCING") {
            transition_tables(source, trigger)?;
        }
        trigger.level = level(source)?;
    }
    if source.take_word("WHEN") {
        trigger.condition = Some(condition(source)?);
    }
    source.expect_word("EXECUTE")?;
    if !source.take_word("PROCEDURE") {
        source.expect_word("FUNCTION")?;
    }
    trigger.function = source.existing_name(NameKind::Routine)?.text;
    trigger.arguments = arguments(source)?;
    Ok(table)
}

fn events(source: &mut StatementParser, trigger: &mut Trigger) -> Result<()> {
    loop {
        let at = source.position();
        let Some(event) = EVENTS.into_iter().find(|event| source.take_word(event.name())) else {
            return source.expected("INSERT, UPDATE, DELETE or TRUNCATE");
        };
        if trigger.events.contains(&event) {
            return Err(syntax_error(format!("the event {} is named twice", event.name()), source.text, at));
        }
        trigger.events.push(event);
        if event == TriggerEvent::Update && source.take_word("OF") {
            let columns = source.parse_with(|parser| parser.parse_comma_separated(Parser::parse_identifier))?;
            trigger.update_columns = columns.iter().map(|column| fold_case(column).text).collect();
        }
        if !source.take_word("OR") {
            trigger.events.sort_unstable();
            return Ok(());
        }
    }
}

/// Parses the clauses between the table and WHEN of a constraint trigger.
fn constraint_clauses(source: &mut StatementParser) -> Result<()> {
    if source.is_word("FROM") {
        return Err(source.unsupported("FROM in a constraint trigger", source.position()).with_hint("leave it out"));
    }
    while source.parser.parse_keywords(&[Keyword::NOT, Keyword::DEFERRABLE])
        || source.parser.parse_keywords(&[Keyword::INITIALLY, Keyword::IMMEDIATE])
    {}
    if source.is_word("DEFERRABLE") || source.is_word("INITIALLY") {
        let error = source.unsupported("a DEFERRABLE trigger", source.position());
        return Err(error.with_hint("without that clause it fires at the end of the statement"));
    }
    ["FOR", "EACH", "ROW"].into_iter().try_for_each(|word| source.expect_word(word))
}

/// Parses what follows REFERENCING.
fn transition_tables(source: &mut StatementParser, trigger: &mut Trigger) -> Result<()> {
    loop {
        let at = source.position();
        let (word, table) = if source.take_word("OLD") {
            ("OLD", &mut trigger.old_table)
        } else if source.take_word("NEW") {
            ("NEW", &mut trigger.new_table)
        } else {
            return source.expected("OLD TABLE or NEW TABLE");
        };
        if source.is_word("ROW") {
            return Err(source.unsupported("ROW in REFERENCING", at).with_hint("write OLD TABLE or NEW TABLE"));
        }
        source.expect_word("TABLE")?;
        source.take_word("AS");
        if table.replace(source.name()?.text).is_some() {
            let error = error_at(Code::InvalidStatement, format!("{word} TABLE is named twice"), source.text, at);
            return Err(error.with_sqlstate(sqlstate::INVALID_OBJECT_DEFINITION));
        }
        if !source.is_word("OLD") && !source.is_word("NEW") {
            return Ok(());
        }
    }
}

fn level(source: &mut StatementParser) -> Result<TriggerLevel> {
    if !source.take_word("FOR") {
        return Ok(TriggerLevel::Statement);
    }
    source.take_word("EACH");
    match [TriggerLevel::Row, TriggerLevel::Statement].into_iter().find(|level| source.take_word(level.name())) {
        Some(level) => Ok(level),
        None => source.expected("ROW or STATEMENT"),
    }
}

/// Parses the parentheses after WHEN. In the returned text, calls of user-defined functions have their schema.
fn condition(source: &mut StatementParser) -> Result<String> {
    expect_token(source, &Token::LParen)?;
    let mut condition = source.parse_with(Parser::parse_expr)?;
    expect_token(source, &Token::RParen)?;
    balance(&mut condition);
    clauses::reject_unsupported(&mut condition, &source.calls)?;
    to_sql(condition)
}

/// Parses the arguments of the function, which are constants and names. The function gets them all as text.
fn arguments(source: &mut StatementParser) -> Result<Vec<String>> {
    expect_token(source, &Token::LParen)?;
    let mut arguments = Vec::new();
    while !source.parser.consume_token(&Token::RParen) {
        if !arguments.is_empty() {
            expect_token(source, &Token::Comma)?;
        }
        let next = source.parser.peek_token();
        arguments.push(match next.token {
            Token::Number(digits, _) => digits.parse::<i32>().map_or(digits, |number| number.to_string()),
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text) => {
                text
            }
            Token::DollarQuotedString(quoted) => quoted.value,
            Token::Word(word) => fold_case(&word.to_ident(next.span)).text,
            _ => return source.expected("a string, a number or a name"),
        });
        source.parser.advance_token();
    }
    Ok(arguments)
}

fn expect_token(source: &mut StatementParser, token: &Token) -> Result<()> {
    source.parse_with(|parser| parser.expect_token(token).map(|_| ()))
}
