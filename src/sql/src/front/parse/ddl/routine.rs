//! Parses CREATE, ALTER and DROP of procedures and functions, and CALL.

use crate::front::parse::StatementParser;
use crate::front::parse::clauses;
use crate::front::parse::ddl::column::compile_default;
use crate::front::parse::ddl::finish_statement;
use crate::front::parse::ddl::signature::parse_unnamed_parameter;
use crate::front::parse::ddl::standard_body::parse_standard_body;
use crate::front::program::AllowedSteps;
use crate::front::statement::{Call, DefaultDraft, RoutineName, SchemaAction, SchemaStatement, Statement};

use model::routine::{Language, OnTableClause, Parameter, Returns, Routine, RoutineKind};
use model::{Code, ColumnType, Error, Result};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// The keywords that name a kind of routine.
pub(in crate::front) const ROUTINE_KEYWORDS: [&str; 3] = ["PROCEDURE", "FUNCTION", "ROUTINE"];
/// Function attributes that inform PostgreSQL's planner. They are ignored, because our planner sees the function's
/// body.
const IGNORED_ATTRIBUTES: [&str; 4] = ["IMMUTABLE", "STABLE", "VOLATILE", "LEAKPROOF"];

/// Consumes `PROCEDURE` or `FUNCTION`.
pub(in crate::front) fn routine_kind(source: &mut StatementParser) -> Option<RoutineKind> {
    if source.take_word("PROCEDURE") {
        return Some(RoutineKind::Procedure);
    }
    source.take_word("FUNCTION").then_some(RoutineKind::Function)
}

/// Parses what follows `CREATE [OR REPLACE] PROCEDURE` or `FUNCTION`.
pub(in crate::front) fn create_routine(
    source: &mut StatementParser,
    kind: RoutineKind,
    replace: bool,
) -> Result<SchemaStatement> {
    let name = source.object_name()?.text;
    let parameters = parameters(source)?;
    let returns = returns(source, kind)?;
    let (mut language, mut body, mut as_owner, mut place) = (None::<Language>, None::<String>, false, None);
    let mut is_strict = false;
    loop {
        let at = source.position();
        if source.take_word("LANGUAGE") {
            let written = match source.parser.next_token().token {
                Token::Word(word) => word.value,
                Token::SingleQuotedString(text) => text,
                other => other.to_string(),
            };
            language = Some(Language::from_name(&written).ok_or_else(|| {
                source
                    .unsupported(&format!("LANGUAGE {written}"), at)
                    .with_hint("the languages are sql, plpgsql and lua")
            })?);
        } else if IGNORED_ATTRIBUTES.into_iter().any(|word| source.take_word(word)) {
            // The attribute is accepted and ignored.
        } else if source.take_word("PARALLEL") || source.take_word("COST") || source.take_word("ROWS") {
            source.parser.next_token();
        } else if source.take_word("STRICT") {
            is_strict = true;
        } else if source.take_word("RETURNS") {
            ["NULL", "ON", "NULL", "INPUT"].iter().try_for_each(|word| source.expect_word(word))?;
            is_strict = true;
        } else if source.take_word("CALLED") {
            for word in ["ON", "NULL", "INPUT"] {
                source.expect_word(word)?;
            }
        } else if source.take_word("EXTERNAL") {
            // A noise word, as in `EXTERNAL SECURITY DEFINER`.
        } else if source.take_word("SECURITY") {
            as_owner = source.take_word("DEFINER");
            if !as_owner {
                source.expect_word("INVOKER")?;
            }
        } else if source.take_word("ON") {
            source.expect_word("TABLE")?;
            let table = source.object_name()?.text;
            place =
                Some(OnTableClause { table, parameters: in_parentheses(source, |source| Ok(source.name()?.text))? });
        } else if source.take_word("AS") {
            body = Some(match source.parser.next_token().token {
                Token::DollarQuotedString(quoted) => quoted.value,
                Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text,
                _ => return source.expected("the body in $$ or quotes"),
            });
        } else {
            break;
        }
    }
    if body.is_none() && language.is_none_or(|language| language == Language::Sql) {
        (body, language) = (parse_standard_body(source)?, Some(Language::Sql));
    }
    source.reject_if(is_strict && kind == RoutineKind::Procedure, "STRICT for a procedure")?;
    let has_unnamed = parameters.iter().any(|parameter| parameter.name.starts_with('$'));
    source.reject_if(has_unnamed && language == Some(Language::Lua), "a parameter without a name in Lua")?;
    let Some(body) = body else { return source.expected("AS and the body") };
    let language = match language {
        Some(language) => language,
        None => return source.expected("LANGUAGE"),
    };
    if place.is_some() && language != Language::Lua {
        return Err(source
            .unsupported("ON TABLE without LANGUAGE lua", None)
            .with_hint("SQL procedures are routed to their rows automatically"));
    }
    if language == Language::Lua && kind == RoutineKind::Function {
        return Err(source.unsupported("a function in Lua", None).with_hint("create a procedure, and CALL it"));
    }
    let needs = Vec::new();
    let routine = Routine {
        id: 0,
        name,
        kind,
        language,
        parameters,
        returns,
        body,
        place,
        named_in_format: None,
        as_owner,
        is_strict,
        needs,
        version: 0,
        overloads: None,
        volatility: None,
        settings: Vec::new(),
        is_interpreted: false,
    };
    routine.validate()?;
    finish_statement(source, SchemaAction::CreateRoutine { routine, replace })
}

fn returns(source: &mut StatementParser, kind: RoutineKind) -> Result<Returns> {
    let at = source.position();
    if !source.take_word("RETURNS") {
        return match kind {
            RoutineKind::Procedure => Ok(Returns::Nothing),
            RoutineKind::Function => source.expected("RETURNS and a type"),
        };
    }
    if source.take_word("TABLE") {
        let column = |source: &mut StatementParser| Ok((source.name()?.text, data_type(source)?));
        return in_parentheses(source, column).map(Returns::Rows);
    }
    if kind == RoutineKind::Procedure {
        return Err(source.unsupported("a procedure that RETURNS anything but TABLE", at));
    }
    for word in ["SETOF", "TRIGGER", "VOID"] {
        if source.is_word(word) {
            let error = source.unsupported(&format!("RETURNS {word}"), at);
            return Err(error.with_hint("use RETURNS type or RETURNS TABLE (...); to change data, use a procedure"));
        }
    }
    data_type(source).map(Returns::Value)
}

fn in_parentheses<T>(
    source: &mut StatementParser,
    mut item: impl FnMut(&mut StatementParser) -> Result<T>,
) -> Result<Vec<T>> {
    source.parse_with(|p| p.expect_token(&Token::LParen).map(|_| ()))?;
    let mut items = Vec::new();
    if source.parser.consume_token(&Token::RParen) {
        return Ok(items);
    }
    loop {
        items.push(item(source)?);
        if !source.parser.consume_token(&Token::Comma) {
            source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()))?;
            return Ok(items);
        }
    }
}

fn data_type(source: &mut StatementParser) -> Result<ColumnType> {
    let written = source.parse_with(Parser::parse_data_type)?;
    source.type_of_parameter(&written)
}

fn parameters(source: &mut StatementParser) -> Result<Vec<Parameter>> {
    let mut number = 0;
    in_parentheses(source, |source| {
        let at = source.position();
        source.take_word("IN");
        if let Some(mode) = ["OUT", "INOUT", "VARIADIC"].into_iter().find(|mode| source.is_word(mode)) {
            let error = source.unsupported(&format!("a parameter with {mode}"), at);
            return Err(error.with_hint("declare RETURNS TABLE (...) and use RETURN QUERY"));
        }
        number += 1;
        let (name, ty) = match source.parse_with(parse_unnamed_parameter)? {
            Some(ty) => (format!("${number}"), source.type_of_parameter(&ty)?),
            None => (source.name()?.text, data_type(source)?),
        };
        let mut default = None;
        if source.take_word("DEFAULT") || source.parser.consume_token(&Token::Eq) {
            let DefaultDraft::Constant(value) =
                compile_default(&source.parse_with(Parser::parse_expr)?, ty, AllowedSteps::Sql)?
            else {
                return Err(source.unsupported("a parameter's DEFAULT that is not a constant", at));
            };
            default = Some(value);
        }
        Ok(Parameter { name, ty, default, mode: Default::default() })
    })
}

/// Parses `ALTER PROCEDURE name RENAME TO name`, of which the first two words are consumed; `kind` is the second.
pub(in crate::front) fn alter_routine(source: &mut StatementParser, kind: &str) -> Result<SchemaStatement> {
    let name = source.object_name()?.text;
    let name = RoutineName::parse(source, kind, name)?;
    let at = source.position();
    if !source.take_word("RENAME") {
        return Err(source
            .unsupported("ALTER of a procedure or function other than RENAME TO and OWNER TO", at)
            .with_hint("use CREATE OR REPLACE"));
    }
    source.expect_word("TO")?;
    let to = source.object_name()?;
    finish_statement(source, SchemaAction::RenameRoutine { name, to })
}

/// Parses `CALL name(value, name => value, ...)`.
pub(in crate::front) fn parse_call(source: &mut StatementParser) -> Result<Statement> {
    source.expect_word("CALL")?;
    let name = source.object_name()?;
    let arguments = in_parentheses(source, |source| {
        let is_named = matches!(source.parser.peek_nth_token_ref(1).token, Token::RArrow | Token::Assignment);
        let mut name = None;
        if is_named {
            name = Some(source.name()?);
            source.parser.next_token();
        }
        let mut value = source.parse_with(Parser::parse_expr)?;
        clauses::reject_unsupported(&mut value, &source.calls)?;
        Ok((name, value))
    })?;
    let is_named = |argument: &(Option<_>, _)| argument.0.is_some();
    if arguments.iter().skip_while(|argument| !is_named(argument)).any(|argument| !is_named(argument)) {
        return Err(Error::new(Code::Syntax, "positional arguments must come before named arguments"));
    }
    Ok(Statement::Call(Call { name, arguments }))
}
