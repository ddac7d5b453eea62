//! Parses the parameters of a routine: in its definition, and in a reference such as `DROP FUNCTION fee(a INT, INT)`.

use crate::parse::name_scope::NameKind;
use crate::parse::{StatementParser, needs_user_types};
use crate::statement::RoutineName;
use crate::statement::routines::{ColumnReference, WrittenParameter, WrittenType};
use model::routine::{ParameterMode, RoutineKind};
use model::{ColumnType, Error, Result};
use sql_syntax::types::{array_type, dimensions_and_element, user_type_name, wide_numeric_type};
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{DataType, ExactNumberInfo, Expr, ObjectName};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

const POLYMORPHIC_TYPES: [&str; 12] = [
    "any",
    "anyarray",
    "anycompatible",
    "anycompatiblearray",
    "anycompatiblemultirange",
    "anycompatiblenonarray",
    "anycompatiblerange",
    "anyelement",
    "anyenum",
    "anymultirange",
    "anynonarray",
    "anyrange",
];
/// The other types of PostgreSQL that only routines can have.
const PSEUDO_TYPES: [&str; 7] = ["cstring", "event_trigger", "internal", "record", "refcursor", "trigger", "void"];

/// `[mode] [name] [mode] type [DEFAULT value]`
pub(super) struct ParameterClause {
    pub name: Option<Name>,
    pub written: WrittenParameter,
    pub default: Option<Expr>,
}

impl RoutineName {
    /// Parses the parameter types after a name; `word` is one of `ROUTINE_KEYWORDS`.
    pub(crate) fn parse(source: &mut StatementParser, word: &str, text: String) -> Result<Self> {
        let kind = match word {
            "PROCEDURE" => Some(RoutineKind::Procedure),
            "FUNCTION" => Some(RoutineKind::Function),
            "AGGREGATE" => Some(RoutineKind::Aggregate),
            _ => None,
        };
        if !source.parser.consume_token(&Token::LParen) {
            return Ok(Self { text, kind, types: None });
        }
        let mut types = Vec::new();
        if kind == Some(RoutineKind::Aggregate) && source.parser.peek_nth_token_ref(1).token == Token::RParen {
            _ = source.parser.consume_token(&Token::Mul);
        }
        while !source.parser.consume_token(&Token::RParen) {
            if !types.is_empty() && !source.parser.consume_token(&Token::Comma) {
                return source.expected("a comma or )");
            }
            let mut parameter = parse_parameter(source)?.written;
            if let WrittenType::Named(ty) = &mut parameter.ty {
                *ty = source.calls.names.map_or_else(|| ty.clone(), |names| names.resolve_type_or_row(ty));
            }
            types.push(parameter);
        }
        Ok(Self { text, kind, types: Some(types) })
    }
}

pub(super) fn parse_parameter(source: &mut StatementParser) -> Result<ParameterClause> {
    let mut mode = take_mode(source);
    skip_catalog_schema(source);
    let unnamed = match is_column_type_next(source) {
        true => Some(parse_type(source)?),
        false => source.parse_with(parse_unnamed_parameter)?.map(|ty| named_type(source, ty)).transpose()?,
    };
    let (name, ty) = match unnamed {
        Some(ty) => (None, ty),
        None => {
            let name = source.name()?;
            mode = mode.or_else(|| take_mode(source));
            (Some(name), parse_type(source)?)
        }
    };
    let has_default = source.take_word("DEFAULT") || source.parser.consume_token(&Token::Eq);
    let default = if has_default { Some(source.parse_with(Parser::parse_expr)?) } else { None };
    Ok(ParameterClause { name, written: WrittenParameter { mode, ty }, default })
}

fn take_mode(source: &mut StatementParser) -> Option<ParameterMode> {
    let modes = [ParameterMode::In, ParameterMode::Out, ParameterMode::InOut, ParameterMode::Variadic];
    let mode = modes.into_iter().find(|mode| source.take_word(mode.keyword()))?;
    Some(if mode == ParameterMode::In && source.take_word("OUT") { ParameterMode::InOut } else { mode })
}

/// Parses the type of a parameter that has no name. Returns None, and consumes nothing, if it has one.
fn parse_unnamed_parameter(parser: &mut Parser) -> Result<Option<DataType>, ParserError> {
    parser.maybe_parse(|parser| {
        let ty = parser.parse_data_type()?;
        match &parser.peek_token_ref().token {
            Token::Comma | Token::RParen | Token::Eq => Ok(ty),
            Token::Word(word) if word.keyword == Keyword::DEFAULT => Ok(ty),
            _ => Err(ParserError::ParserError("the parameter has a name".into())),
        }
    })
}

/// Whether `[schema.]table.column%` comes next.
fn is_column_type_next(source: &StatementParser) -> bool {
    let is = |at: usize, token: Token| source.parser.peek_nth_token_ref(at).token == token;
    is(1, Token::Period) && (is(3, Token::Mod) || is(3, Token::Period) && is(5, Token::Mod))
}

/// As in PostgreSQL, the digits of a NUMERIC mean nothing in a signature. Only a decimal keeps them, for procedures.
fn named_type(source: &StatementParser, written: DataType) -> Result<WrittenType> {
    Ok(WrittenType::Named(match wide_numeric_type(&written).filter(|_| source.rules.has_wide_numbers()) {
        Some(ty) => array_type(DataType::Numeric(ExactNumberInfo::None), ty?.element().is_some().into()),
        None => written,
    }))
}

/// Consumes the schema in `pg_catalog.text`.
fn skip_catalog_schema(source: &mut StatementParser) {
    let is_qualified = source.is_word("pg_catalog") && source.parser.peek_nth_token_ref(1).token == Token::Period;
    if is_qualified && !is_column_type_next(source) {
        source.parser.next_token();
        source.parser.next_token();
    }
}

pub(super) fn parse_type(source: &mut StatementParser) -> Result<WrittenType> {
    skip_catalog_schema(source);
    if !is_column_type_next(source) {
        return source.parse_with(Parser::parse_data_type).and_then(|written| named_type(source, written));
    }
    let ObjectName(mut parts) = source.parse_with(|parser| parser.parse_object_name(false))?;
    let Some(column) = parts.pop().and_then(|part| part.as_ident().map(fold_case)) else {
        return source.expected("table.column%TYPE");
    };
    source.parse_with(|parser| parser.expect_token(&Token::Mod).map(|_| ()))?;
    source.expect_word("TYPE")?;
    Ok(WrittenType::OfColumn(ColumnReference {
        table: source.resolve_name(NameKind::Relation, &ObjectName(parts))?,
        column,
    }))
}

/// Resolves the type of a parameter, of a column of RETURNS TABLE, or of a result that is one value.
///
/// Errors: `Unsupported` for polymorphic, composite and pseudo-types; those of `type_of_parameter`.
pub(super) fn value_type(source: &StatementParser, written: &DataType) -> Result<ColumnType> {
    let name = dimensions_and_element(written).1.to_string().to_lowercase().replace('"', "");
    source.type_of_parameter(written).map_err(|error| {
        let refuse = |what: String, hint: &str| source.unsupported(&what, None).with_hint(hint);
        if POLYMORPHIC_TYPES.contains(&name.as_str()) {
            refuse(format!("the polymorphic type {name}"), "create an overload for each type")
        } else if PSEUDO_TYPES.contains(&name.as_str()) {
            refuse(format!("the type {name} at this place of a routine's signature"), "use the types of columns")
        } else if user_type_name(written).is_some_and(|name| source.is_relation(&name)) && needs_user_types(&error) {
            refuse(format!("the composite type {written} for an output or in an array"), "use its columns, or JSON")
        } else {
            error
        }
    })
}

/// Returns the name in a type that can only be the row type of a table, given the error of `type_of_parameter`. An
/// earlier statement of the text may create that table, so it is looked up when the statement runs.
pub(super) fn row_type_name<'t>(
    source: &StatementParser,
    written: &'t DataType,
    error: &Error,
) -> Option<&'t ObjectName> {
    let DataType::Custom(name, _) = written else { return None };
    let is_reserved = |name: &str| POLYMORPHIC_TYPES.contains(&name) || PSEUDO_TYPES.contains(&name);
    let is_free = user_type_name(written).is_some_and(|name| !is_reserved(&name));
    (is_free && source.has_schema() && needs_user_types(error)).then_some(name)
}
