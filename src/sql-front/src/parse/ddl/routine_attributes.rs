//! Parses the attributes that CREATE and ALTER give to a routine, such as STABLE, SECURITY DEFINER and SET.

use crate::parse::StatementParser;
use crate::parse::ddl::standard_body::offset;
use crate::statement::routines::{RoutineAttributes, SettingChange};
use model::routine::{ParallelSafety, PlannerAttributes, Volatility};
use model::{Code, Error, Result, sqlstate};
use postgres::variables::{self, Command};
use sqlparser::tokenizer::Token;

const VOLATILITIES: [(&str, Volatility); 3] =
    [("IMMUTABLE", Volatility::Immutable), ("STABLE", Volatility::Stable), ("VOLATILE", Volatility::Volatile)];
const PARALLEL_SAFETIES: [(&str, ParallelSafety); 3] =
    [("UNSAFE", ParallelSafety::Unsafe), ("RESTRICTED", ParallelSafety::Restricted), ("SAFE", ParallelSafety::Safe)];

/// Parses an attribute, if one comes next. Returns whether it did.
pub(super) fn take_attribute(source: &mut StatementParser, attributes: &mut RoutineAttributes) -> Result<bool> {
    let at = source.position();
    if let Some((_, volatility)) = VOLATILITIES.into_iter().find(|(word, _)| source.take_word(word)) {
        attributes.volatility = Some(volatility);
    } else if source.take_word("STRICT") {
        attributes.is_strict = Some(true);
    } else if source.take_word("RETURNS") {
        ["NULL", "ON", "NULL", "INPUT"].iter().try_for_each(|word| source.expect_word(word))?;
        attributes.is_strict = Some(true);
    } else if source.take_word("CALLED") {
        ["ON", "NULL", "INPUT"].iter().try_for_each(|word| source.expect_word(word))?;
        attributes.is_strict = Some(false);
    } else if source.take_word("EXTERNAL") || source.is_word("SECURITY") {
        source.expect_word("SECURITY")?;
        let as_owner = source.take_word("DEFINER");
        if !as_owner {
            source.expect_word("INVOKER")?;
        }
        attributes.as_owner = Some(as_owner);
    } else if let Some(change) = take_setting(source)? {
        attributes.settings.push(change);
    } else if let Some(word) =
        ["SUPPORT", "TRANSFORM", "WINDOW", "DEPENDS"].into_iter().find(|word| source.is_word(word))
    {
        return Err(source.unsupported(&format!("{word} for a routine"), at).with_hint("leave it out"));
    } else {
        return take_planner_attribute(source, &mut attributes.planner);
    }
    Ok(true)
}

/// Parses SET or RESET of a run-time parameter, if one comes next.
pub(crate) fn take_setting(source: &mut StatementParser) -> Result<Option<SettingChange>> {
    if source.is_word("SET") {
        return parse_set(source).map(Some);
    }
    if !source.take_word("RESET") {
        return Ok(None);
    }
    Ok(Some(if source.take_word("ALL") {
        SettingChange::ResetAll
    } else {
        SettingChange::Reset(setting_name(source)?)
    }))
}

fn take_planner_attribute(source: &mut StatementParser, attributes: &mut PlannerAttributes) -> Result<bool> {
    if source.take_word("PARALLEL") {
        let written = source.name()?.text;
        let Some((_, safety)) = PARALLEL_SAFETIES.into_iter().find(|(word, _)| written.eq_ignore_ascii_case(word))
        else {
            return Err(Error::new(Code::Syntax, "PARALLEL must be SAFE, RESTRICTED or UNSAFE"));
        };
        attributes.parallel = Some(safety);
    } else if source.take_word("COST") {
        attributes.cost = Some(estimate(source, "COST")?);
    } else if source.take_word("ROWS") {
        attributes.rows = Some(estimate(source, "ROWS")?);
    } else if source.is_word("NOT") || source.is_word("LEAKPROOF") {
        attributes.is_leakproof = Some(!source.take_word("NOT"));
        source.expect_word("LEAKPROOF")?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Parses the number after COST or ROWS, which the catalog shows as a REAL.
fn estimate(source: &mut StatementParser, attribute: &str) -> Result<f32> {
    let is_negative = !source.parser.consume_token(&Token::Plus) && source.parser.consume_token(&Token::Minus);
    let Token::Number(digits, _) = &source.parser.peek_token_ref().token else { return source.expected("a number") };
    let number = digits.parse::<f32>().ok().filter(|number| !is_negative && number.is_finite() && *number > 0.0);
    source.parser.next_token();
    number.ok_or_else(|| {
        let message = format!("{attribute} must be positive, and fit the type real");
        Error::precise(Code::InvalidStatement, sqlstate::INVALID_PARAMETER_VALUE, message)
    })
}

fn setting_name(source: &mut StatementParser) -> Result<String> {
    if source.is_word("TIME") && source.is_word_at(1, "ZONE") {
        return ["TIME", "ZONE"].iter().try_for_each(|word| source.expect_word(word)).map(|()| "timezone".to_owned());
    }
    let mut name = source.name()?.text;
    while source.parser.consume_token(&Token::Period) {
        name = format!("{name}.{}", source.name()?.text);
    }
    Ok(name)
}

/// Parses `SET name {TO | =} value, ...`, `SET TIME ZONE value` or `SET name FROM CURRENT`. This finds the end of the
/// clause; its values are read like those of the statement SET.
fn parse_set(source: &mut StatementParser) -> Result<SettingChange> {
    let start = offset(source.text, source.parser.next_token().span.start)?;
    let is_time_zone = source.is_word("TIME") && source.is_word_at(1, "ZONE");
    let name = setting_name(source)?;
    if source.take_word("FROM") {
        return source.expect_word("CURRENT").map(|()| SettingChange::FromCurrent(name));
    }
    if !(is_time_zone || source.take_word("TO") || source.parser.consume_token(&Token::Eq)) {
        return source.expected("TO, = or FROM CURRENT");
    }
    let end = loop {
        if matches!(source.parser.peek_token_ref().token, Token::Minus | Token::Plus) {
            source.parser.next_token();
        }
        if matches!(source.parser.peek_token_ref().token, Token::EOF | Token::SemiColon) {
            return source.expected("a value");
        }
        let value = source.parser.next_token();
        if !source.parser.consume_token(&Token::Comma) {
            break offset(source.text, value.span.end)?;
        }
    };
    let clause = source.text.get(start..end).unwrap_or_default();
    let Some(Command::Set { mut assignments, .. }) = variables::parse(clause).transpose()? else {
        return source.expected("a run-time parameter and its value");
    };
    Ok(match assignments.pop().and_then(|(_, value)| value) {
        Some(value) => SettingChange::Set { name, value },
        None => SettingChange::Reset(name),
    })
}
