//! The SQL dialect: the parser's PostgreSQL dialect, except that `?` is read as a parameter. `operators` takes it
//! for an operator where it follows an operand.

use crate::{convert_call, operators, set_subquery, string_prefixes, variadic};
use sqlparser::ast::{DataType, Expr};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::{Keyword, RESERVED_FOR_COLUMN_ALIAS, RESERVED_FOR_TABLE_ALIAS};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;
use std::any::TypeId;

/// PostgreSQL's rules, except for `?`. The parser's dialect checks see it as PostgreSQL.
#[derive(Debug)]
pub struct PicodataDialect;

const POSTGRES: PostgreSqlDialect = PostgreSqlDialect {};

/// Delegates the listed boolean methods to the PostgreSQL dialect.
macro_rules! as_postgres {
    ($($question:ident)*) => {
        $(fn $question(&self) -> bool { POSTGRES.$question() })*
    };
}

fn begins_expression(keyword: Keyword) -> bool {
    use Keyword as K;
    matches!(
        keyword,
        K::CASE
            | K::CAST
            | K::NOT
            | K::ARRAY
            | K::INTERVAL
            | K::CURRENT_DATE
            | K::CURRENT_TIME
            | K::CURRENT_TIMESTAMP
            | K::LOCALTIME
            | K::LOCALTIMESTAMP
    )
}

fn names_function(keyword: Keyword) -> bool {
    use Keyword as K;
    matches!(
        keyword,
        K::TRY_CAST
            | K::SAFE_CAST
            | K::CONVERT
            | K::EXTRACT
            | K::CEIL
            | K::FLOOR
            | K::POSITION
            | K::SUBSTR
            | K::SUBSTRING
            | K::OVERLAY
            | K::TRIM
            | K::EXISTS
    )
}

/// Words that begin a clause after a table or a column in other dialects, and are ordinary names in PostgreSQL.
const FOREIGN_CLAUSES: &[Keyword] = {
    use Keyword::*;
    &[
        ANTI,
        ASOF,
        CLUSTER,
        CONNECT,
        DISTRIBUTE,
        EXCLUDE,
        EXPLAIN,
        FORMAT,
        GLOBAL,
        MATCH_CONDITION,
        MATCH_RECOGNIZE,
        MINUS,
        OPEN,
        OUTPUT,
        PARTITION,
        PIVOT,
        PREWHERE,
        QUALIFY,
        SAMPLE,
        SEMI,
        SET,
        SETTINGS,
        SORT,
        START,
        TOP,
        UNPIVOT,
        VALUES,
        VIEW,
    ]
};

/// Whether the next token can follow a table or a column with its alias, and cannot continue one of `FOREIGN_CLAUSES`.
fn ends_item(parser: &Parser) -> bool {
    use Keyword::*;
    match &parser.peek_token_ref().token {
        Token::Word(word) => match word.keyword {
            LEFT | RIGHT => parser.peek_nth_token_ref(1).token != Token::LParen,
            CROSS | FULL | INNER | JOIN | NATURAL | ON | USING => true,
            WHERE | GROUP | HAVING | WINDOW | ORDER | LIMIT | OFFSET | FETCH | FOR => true,
            keyword => matches!(keyword, EXCEPT | INTERSECT | UNION | RETURNING | SET | FROM | INTO),
        },
        token => matches!(token, Token::EOF | Token::Comma | Token::RParen | Token::SemiColon),
    }
}

/// Whether `(name,` or `(name)` comes next.
fn begins_column_list(parser: &Parser) -> bool {
    let tokens = parser.peek_tokens_ref().map(|it| &it.token);
    matches!(tokens, [Token::LParen, Token::Word(_), Token::Comma | Token::RParen])
}

/// Whether the next word is a column, although the parser would take it for the start of a literal or a special call.
fn is_column_name(parser: &mut Parser) -> bool {
    let [Token::Word(word), next] = parser.peek_tokens_ref().map(|it| &it.token) else { return false };
    match (word.keyword, next) {
        (Keyword::NoKeyword, _) | (_, Token::LParen) => false,
        (keyword, _) if names_function(keyword) => true,
        // `date "Day"` has an alias, but `DATE "2024-01-31"` is a literal of other dialects.
        (_, Token::Word(alias)) if alias.quote_style.is_some() => {
            !alias.value.starts_with(|c: char| c.is_ascii_digit()) && begins_builtin_type(parser)
        }
        (keyword, _) => keyword == Keyword::INTERVAL && !begins_interval_literal(parser),
    }
}

fn begins_builtin_type(parser: &mut Parser) -> bool {
    let mut is_type = false;
    // Always fails, so that the parser rewinds.
    let _ = parser.maybe_parse(|ahead| -> Result<(), ParserError> {
        is_type = !matches!(ahead.parse_data_type()?, DataType::Custom(..));
        Err(ParserError::ParserError(String::new()))
    });
    is_type
}

/// Whether a value follows the word INTERVAL. Beside strings, these are the forms of other dialects: `INTERVAL -1 DAY`.
fn begins_interval_literal(parser: &Parser) -> bool {
    let [word, first, second, third] = parser.peek_tokens_ref();
    let is_unit = |token: &Token| {
        let unit = token.to_string().to_lowercase();
        let units = ["year", "month", "week", "day", "hour", "minute", "second", "millisecond", "microsecond"];
        units.contains(&unit.trim_end_matches('s'))
    };
    match &first.token {
        Token::Minus | Token::Plus => {
            // Stored definitions have a signed literal without a unit in exactly this spelling.
            let is_stored = word.token.to_string() == "INTERVAL"
                && word.span.end != first.span.start
                && first.span.end == second.span.start;
            is_constant(&second.token) && (is_stored || is_unit(&third.token))
        }
        Token::Word(variable) => variable.keyword == Keyword::NoKeyword && is_unit(&second.token),
        other => is_constant(other),
    }
}

fn is_constant(token: &Token) -> bool {
    use Token as T;
    matches!(
        token,
        T::Number(..)
            | T::Placeholder(_)
            | T::SingleQuotedString(_)
            | T::EscapedStringLiteral(_)
            | T::DollarQuotedString(_)
            | T::UnicodeStringLiteral(_)
            | T::NationalStringLiteral(_)
    )
}

impl Dialect for PicodataDialect {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        POSTGRES.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        POSTGRES.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        POSTGRES.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        POSTGRES.is_identifier_part(ch)
    }

    /// Reserves the keywords that begin special expressions. Otherwise the parser tries both readings of a mistyped
    /// statement at every nesting level: 40 nested CASEs without END would take years.
    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        begins_expression(keyword) || names_function(keyword) || POSTGRES.is_reserved_for_identifier(keyword)
    }

    /// In `INSERT ... SELECT 1 ON CONFLICT`, ON is not a column alias.
    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        let is_clause = *keyword == Keyword::ON && parser.peek_keyword(Keyword::CONFLICT);
        !is_clause && !RESERVED_FOR_COLUMN_ALIAS.contains(keyword)
            || FOREIGN_CLAUSES.contains(keyword) && ends_item(parser)
    }

    fn is_table_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        let has_columns = || !matches!(keyword, Keyword::QUALIFY | Keyword::SET) && begins_column_list(parser);
        match keyword {
            // These are joins of other dialects, which must not silently become inner joins.
            Keyword::ANTI | Keyword::ASOF | Keyword::GLOBAL | Keyword::SEMI if parser.peek_keyword(Keyword::JOIN) => {
                false
            }
            // UPDATE may set a column of any name.
            Keyword::SET if matches!(parser.peek_nth_token_ref(1).token, Token::Eq | Token::LBracket) => false,
            _ if !RESERVED_FOR_TABLE_ALIAS.contains(keyword) => true,
            _ => FOREIGN_CLAUSES.contains(keyword) && (ends_item(parser) || has_columns()),
        }
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        model::budget::checkpoint();
        if is_column_name(parser) {
            Some(parser.parse_identifier().map(Expr::Identifier))
        } else if let Some(literal) = string_prefixes::parse(parser) {
            Some(Ok(literal))
        } else {
            set_subquery::parse(parser)
                .or_else(|| variadic::parse(parser))
                .or_else(|| convert_call::parse(parser))
                .or_else(|| super::array_assignment::parse(parser))
                .or_else(|| operators::parse_prefix_operator(parser))
        }
    }

    fn parse_infix(&self, parser: &mut Parser, left: &Expr, precedence: u8) -> Option<Result<Expr, ParserError>> {
        model::budget::checkpoint();
        operators::parse_infix_operator(parser, left, precedence)
    }

    /// Keeps `?`, `+` and `-` out of custom operators, so that `a=?` and `a>-1` are comparisons.
    fn is_custom_operator_part(&self, ch: char) -> bool {
        !matches!(ch, '?' | '+' | '-') && POSTGRES.is_custom_operator_part(ch)
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        operators::precedence(parser).map(Ok).or_else(|| POSTGRES.get_next_precedence(parser))
    }

    /// Accepts `name := value` beside `name => value`. Both begin with a plain name, so neither is tried twice.
    fn supports_named_fn_args_with_assignment_operator(&self) -> bool {
        true
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        POSTGRES.prec_value(precedence)
    }

    as_postgres! {
        supports_unicode_string_literal supports_filter_during_aggregation supports_group_by_expr
        supports_create_index_with_clause allow_extract_custom allow_extract_single_quotes
        supports_bitwise_shift_operators supports_nested_comments supports_string_escape_constant
        supports_numeric_literal_underscores supports_array_typedef_with_brackets supports_notnull_operator
        supports_interval_options supports_insert_table_alias supports_select_wildcard_with_alias
        supports_comma_separated_trim supports_alter_column_type_using supports_empty_projections
    }
}
