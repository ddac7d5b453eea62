//! Parses CREATE AGGREGATE. Its functions keep their names in SQL until `ddl::aggregates` has chosen among overloads.

use crate::parse::StatementParser;
use crate::parse::access::{parse_list, take_any};
use crate::parse::body::anonymous_routine;
use crate::parse::ddl::finish_statement;
use crate::parse::ddl::signature::{ParameterClause, parse_parameter, parse_type, value_type};
use crate::parse::name_scope::NameKind;
use crate::statement::routines::WrittenType;
use crate::statement::{SchemaAction, SchemaStatement};
use model::aggregate::{Aggregate, BuiltInTransition, Transition};
use model::routine::{Language, PARAMETERS_MAX, Parameter, ParameterMode, Returns, Routine, RoutineKind, Volatility};
use model::{Code, ColumnType, Error, Result, sqlstate};
use sql_syntax::fold_case;
use sqlparser::ast::ObjectNamePart;
use sqlparser::tokenizer::Token;

/// The options that only let PostgreSQL compute the same result faster.
const OPTIMISATIONS: [&str; 5] = ["sspace", "combinefunc", "serialfunc", "deserialfunc", "sortop"];
const MOVING_OPTIONS: [&str; 8] =
    ["msfunc", "minvfunc", "mstype", "msspace", "mfinalfunc", "mfinalfunc_extra", "mfinalfunc_modify", "minitcond"];

#[derive(Default)]
struct Options {
    /// The arguments of the old syntax, which has no list of them.
    base_type: Option<Vec<Parameter>>,
    transition: Option<Transition>,
    state: Option<ColumnType>,
    initial: Option<String>,
    final_function: Option<String>,
}

/// Parses what follows `CREATE [OR REPLACE] AGGREGATE`.
pub(super) fn create_aggregate(source: &mut StatementParser, replace: bool) -> Result<SchemaStatement> {
    let name = source.new_object_name()?.text;
    let is_old_syntax = source.parser.peek_nth_token_ref(2).token == Token::Eq;
    let listed = if is_old_syntax { None } else { Some(parse_arguments(source)?) };
    let mut options = Options::default();
    expect(source, &Token::LParen)?;
    parse_list(source, |source| options.parse_next(source))?;
    expect(source, &Token::RParen)?;
    let Options { base_type, transition, state, initial, final_function } = options;
    let parameters = match (listed, base_type) {
        (Some(parameters), None) | (None, Some(parameters)) => parameters,
        _ => return Err(invalid_definition("an aggregate needs either a list of arguments or BASETYPE")),
    };
    let (transition, state) =
        transition.zip(state).ok_or_else(|| invalid_definition("an aggregate needs SFUNC and STYPE"))?;
    let routine = Routine {
        name,
        kind: RoutineKind::Aggregate,
        parameters,
        returns: Returns::Value(state),
        volatility: Some(Volatility::Immutable),
        is_interpreted: true,
        aggregate: Some(Box::new(Aggregate { transition, state, initial, final_function })),
        ..anonymous_routine("", Language::Sql)
    };
    finish_statement(source, SchemaAction::CreateRoutine { routine, replace, deferred: Default::default() })
}

fn invalid_definition(message: &str) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_FUNCTION_DEFINITION, message)
}

fn expect(source: &mut StatementParser, token: &Token) -> Result<()> {
    source.parse_with(|parser| parser.expect_token(token).map(|_| ()))
}

fn parse_arguments(source: &mut StatementParser) -> Result<Vec<Parameter>> {
    // ORDER BY would be read as a name and a type, or end the list with a syntax error.
    let mut list = (1..10 * PARAMETERS_MAX)
        .take_while(|at| !matches!(source.parser.peek_nth_token_ref(*at).token, Token::RParen | Token::EOF));
    source.reject_if(list.any(|at| source.is_word_at(at, "ORDER")), "an ordered-set aggregate")?;
    expect(source, &Token::LParen)?;
    let mut parameters = Vec::new();
    if !source.parser.consume_token(&Token::Mul) {
        for ParameterClause { name, written, default } in parse_list(source, parse_parameter)? {
            let mode = written.mode.unwrap_or_default();
            source.reject_if(mode.is_output() || default.is_some(), "an output or a DEFAULT of an aggregate")?;
            let unnamed = unnamed_parameter(parameters.len(), resolve_type(source, &written.ty)?);
            parameters.push(Parameter { name: name.map_or(unnamed.name, |name| name.text), mode, ..unnamed });
        }
    }
    source.reject_if(source.is_word("ORDER"), "an ordered-set aggregate")?;
    expect(source, &Token::RParen).map(|()| parameters)
}

fn unnamed_parameter(at: usize, ty: ColumnType) -> Parameter {
    Parameter {
        name: format!("${}", at + 1),
        ty,
        default: None,
        default_expression: None,
        mode: ParameterMode::In,
        row_type: None,
        declared: None,
    }
}

fn resolve_type(source: &StatementParser, written: &WrittenType) -> Result<ColumnType> {
    match written {
        WrittenType::Named(written) => value_type(source, written),
        WrittenType::Known(ty) => Ok(*ty),
        WrittenType::OfColumn(_) => Err(source.unsupported("%TYPE in an aggregate", None).with_hint("name the type")),
    }
}

fn parse_value_type(source: &mut StatementParser) -> Result<ColumnType> {
    let written = parse_type(source)?;
    resolve_type(source, &written)
}

impl Options {
    fn parse_next(&mut self, source: &mut StatementParser) -> Result<()> {
        let option = source.name()?;
        let name = option.text.as_str();
        let refused = match name {
            "hypothetical" => Some("a hypothetical-set aggregate"),
            "finalfunc_extra" => Some("FINALFUNC_EXTRA"),
            _ => MOVING_OPTIONS.contains(&name).then_some("the moving-aggregate mode"),
        };
        if let Some(what) = refused {
            return Err(source.unsupported(what, option.at).with_hint(format!("leave out {}", name.to_uppercase())));
        }
        expect(source, &Token::Eq)?;
        match name {
            "basetype" => self.base_type = Some(parse_base_type(source)?),
            "sfunc" | "sfunc1" => self.transition = Some(parse_function(source)?),
            "stype" | "stype1" => self.state = Some(parse_value_type(source)?),
            "initcond" | "initcond1" => self.initial = Some(parse_initial_state(source)?),
            "finalfunc" => match parse_function(source)? {
                Transition::Function(function) => self.final_function = Some(function),
                Transition::BuiltIn(_) => return Err(source.unsupported("a built-in FINALFUNC", option.at)),
            },
            "parallel" => expect_one_of(source, &["SAFE", "RESTRICTED", "UNSAFE"])?,
            "finalfunc_modify" => expect_one_of(source, &["READ_ONLY", "SHAREABLE", "READ_WRITE"])?,
            _ if OPTIMISATIONS.contains(&name) => skip_value(source),
            _ => return Err(source.unsupported(&format!("the option \"{name}\" of an aggregate"), option.at)),
        }
        Ok(())
    }
}

fn expect_one_of(source: &mut StatementParser, words: &[&'static str]) -> Result<()> {
    if take_any(source, words).is_some() { Ok(()) } else { source.expected(&words.join(" or ")) }
}

fn skip_value(source: &mut StatementParser) {
    let mut depth = 0_usize;
    loop {
        match source.parser.peek_token_ref().token {
            Token::EOF | Token::SemiColon => return,
            Token::Comma | Token::RParen if depth == 0 => return,
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        source.parser.next_token();
    }
}

/// `ANY`, in any quotes, stands for no arguments.
fn parse_base_type(source: &mut StatementParser) -> Result<Vec<Parameter>> {
    if source.parser.peek_token_ref().token.to_string().trim_matches(['\'', '"']).eq_ignore_ascii_case("any") {
        source.parser.next_token();
        return Ok(Vec::new());
    }
    Ok(vec![unnamed_parameter(0, parse_value_type(source)?)])
}

fn parse_initial_state(source: &mut StatementParser) -> Result<String> {
    let sign = if source.parser.consume_token(&Token::Minus) { "-" } else { "" };
    match (sign, source.parser.next_token().token) {
        (_, Token::Number(digits, _)) => Ok(format!("{sign}{digits}")),
        ("", Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text)) => Ok(text),
        ("", Token::DollarQuotedString(quoted)) => Ok(quoted.value),
        ("", Token::Word(word)) if word.quote_style.is_some() => Ok(word.value),
        ("", Token::Word(word)) if !word.value.eq_ignore_ascii_case("null") => Ok(word.value.to_lowercase()),
        _ => source.expected("a string or a number after INITCOND ="),
    }
}

/// As in PostgreSQL, a name without a schema means a built-in function first.
fn parse_function(source: &mut StatementParser) -> Result<Transition> {
    let written = source.parse_with(|parser| parser.parse_object_name(false))?;
    let parts: Vec<String> =
        written.0.iter().filter_map(ObjectNamePart::as_ident).map(|it| fold_case(it).text).collect();
    match &parts[..] {
        [name] if BuiltInTransition::find(name).is_some() => Ok(Transition::BuiltIn(name.clone())),
        [schema, name] if schema == "pg_catalog" => Ok(Transition::BuiltIn(name.clone())),
        _ => source.resolve_name(NameKind::Routine, &written).map(|name| Transition::Function(name.text)),
    }
}
