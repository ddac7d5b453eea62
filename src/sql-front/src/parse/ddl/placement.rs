//! Parses CREATE, ALTER and DROP TIER, and the ALTER TABLE forms that change tiers and placement rules.

use crate::parse::StatementParser;
use crate::parse::ddl::take_wait_or_timeout_clause;
use crate::statement::TableClauses;
use model::{Code, Error, PlacementChange, Result, TieringChange, Value, ValueSet};
use sql_cluster::PlacementStatement;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::literal;
use sqlparser::dialect::{Dialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Parses the statement; None, with nothing consumed, when it is of another kind.
pub(crate) fn parse_placement_statement(source: &mut StatementParser) -> Result<Option<PlacementStatement>> {
    let change = match source.is_word_at(1, "TIER") {
        true => tier(source)?,
        false if is_about_tiering(source) => tables(source)?,
        false => return Ok(None),
    };
    let mut clauses = TableClauses::default();
    while take_wait_or_timeout_clause(source, &mut clauses)? {}
    Ok(Some(PlacementStatement {
        change,
        waits: clauses.waits_globally,
        timeout_ms: clauses.timeout_ms,
        is_dry_run: false,
    }))
}

fn tier(source: &mut StatementParser) -> Result<PlacementChange> {
    let Some(verb) = ["CREATE", "ALTER", "DROP"].into_iter().find(|verb| source.take_word(verb)) else {
        return source.expected("CREATE, ALTER or DROP");
    };
    source.expect_word("TIER")?;
    let if_not_exists = verb == "CREATE" && source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let if_exists = verb == "DROP" && source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = source.name()?.text.into();
    Ok(match verb {
        "CREATE" if source.take_word("WITH") => {
            PlacementChange::CreateTier { name, options: options(source)?, if_not_exists }
        }
        "CREATE" => PlacementChange::CreateTier { name, options: Vec::new(), if_not_exists },
        "DROP" => PlacementChange::DropTier { name, if_exists },
        _ => PlacementChange::AlterTier { name, options: source.expect_word("SET").and_then(|()| options(source))? },
    })
}

fn expect(source: &mut StatementParser, token: &Token) -> Result<()> {
    source.parse_with(|parser| parser.expect_token(token).map(drop))
}

fn separated<T>(source: &mut StatementParser, item: impl Fn(&mut StatementParser) -> Result<T>) -> Result<Vec<T>> {
    let mut items = vec![item(source)?];
    while source.parser.consume_token(&Token::Comma) {
        items.push(item(source)?);
    }
    Ok(items)
}

fn in_parentheses<T>(source: &mut StatementParser, item: impl Fn(&mut StatementParser) -> Result<T>) -> Result<Vec<T>> {
    expect(source, &Token::LParen)?;
    let items = separated(source, item)?;
    expect(source, &Token::RParen).map(|()| items)
}

fn options(source: &mut StatementParser) -> Result<Vec<(String, Value)>> {
    in_parentheses(source, |source| {
        let name = source.name()?.text;
        expect(source, &Token::Eq)?;
        Ok((name, if source.take_word("DEFAULT") { Value::Null } else { constant(source)? }))
    })
}

/// Parses a literal without consuming an `IN` that follows it.
fn constant(source: &mut StatementParser) -> Result<Value> {
    let precedence = PicodataDialect.prec_value(Precedence::PlusMinus);
    let expr = source.parse_with(|parser| parser.parse_subexpr(precedence))?;
    literal::constant_value(&expr).unwrap_or_else(|| {
        Err(Error::new(Code::InvalidStatement, format!("{expr} is not a literal"))
            .with_hint("write a number, or a string in single quotes"))
    })
}

/// Whether an ALTER TABLE is about tiers. `ADD rule TEXT` and `DROP rule` are about a column of that name.
fn is_about_tiering(source: &StatementParser) -> bool {
    let token = |at| &source.parser.peek_nth_token_ref(at).token;
    let at = (3..).step_by(2).find(|at| !matches!(token(*at), Token::Comma | Token::Period)).unwrap_or(3);
    let are = |first, second| source.is_word_at(at, first) && source.is_word_at(at + 1, second);
    let has_name =
        matches!(token(at + 2), Token::Word(word) if ![Keyword::CASCADE, Keyword::RESTRICT].contains(&word.keyword));
    let has_clause = source.is_word_at(at + 3, "APPLIED") || *token(at + 3) == Token::LParen;
    let is_ours = are("SET", "TIER")
        || are("CANCEL", "MOVE")
        || are("ADD", "RULE") && (source.is_word_at(at + 3, "WHERE") || source.is_word_at(at + 3, "IN"))
        || are("DROP", "RULE") && has_name && !has_clause;
    source.is_word("ALTER") && source.is_word_at(1, "TABLE") && is_ours
}

fn expect_words(source: &mut StatementParser, words: [&str; 2]) -> Result<()> {
    words.into_iter().try_for_each(|word| source.expect_word(word))
}

fn tables(source: &mut StatementParser) -> Result<PlacementChange> {
    expect_words(source, ["ALTER", "TABLE"])?;
    let tables = separated(source, |source| Ok(source.object_name()?.text))?;
    let change = if source.is_word("CANCEL") {
        return expect_words(source, ["CANCEL", "MOVE"]).map(|()| PlacementChange::CancelMove { tables });
    } else if source.is_word("SET") {
        expect_words(source, ["SET", "TIER"])?;
        TieringChange::SetTier(source.name()?.text.into())
    } else if source.is_word("DROP") {
        expect_words(source, ["DROP", "RULE"])?;
        let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
        TieringChange::DropRule { name: source.name()?.text, if_exists }
    } else {
        expect_words(source, ["ADD", "RULE"])?;
        let name = source.name()?.text;
        source.expect_word("WHERE")?;
        let (column, values) = condition(source)?;
        expect_words(source, ["IN", "TIER"])?;
        TieringChange::AddRule { name, column, values, tier: source.name()?.text.into() }
    };
    Ok(PlacementChange::Relocate { tables, change })
}

/// Parses a rule's condition: one comparison, or a lower and an upper bound on the same column.
fn condition(source: &mut StatementParser) -> Result<(String, ValueSet)> {
    let (column, values) = comparison(source)?;
    if !source.take_word("AND") {
        return Ok((column, values));
    }
    match (values, comparison(source)?) {
        (ValueSet::Range(lower, Unbounded), (same, ValueSet::Range(Unbounded, upper)))
        | (ValueSet::Range(Unbounded, upper), (same, ValueSet::Range(lower, Unbounded)))
            if same == column =>
        {
            Ok((column, ValueSet::Range(lower, upper)))
        }
        _ => Err(Error::new(Code::InvalidStatement, "a rule must specify a list of values or one range of one column")),
    }
}

fn comparison(source: &mut StatementParser) -> Result<(String, ValueSet)> {
    let column = source.name()?.text;
    if source.take_word("IN") {
        return Ok((column, ValueSet::List(in_parentheses(source, constant)?)));
    }
    if source.take_word("BETWEEN") {
        let lower = Included(constant(source)?);
        source.expect_word("AND")?;
        return Ok((column, ValueSet::Range(lower, Included(constant(source)?))));
    }
    let values: fn(Value) -> ValueSet = match source.parser.peek_token_ref().token {
        Token::Eq => |value| ValueSet::List(vec![value]),
        Token::Lt => |value| ValueSet::Range(Unbounded, Excluded(value)),
        Token::LtEq => |value| ValueSet::Range(Unbounded, Included(value)),
        Token::Gt => |value| ValueSet::Range(Excluded(value), Unbounded),
        Token::GtEq => |value| ValueSet::Range(Included(value), Unbounded),
        _ => return source.expected("IN, BETWEEN, =, <, <=, > or >="),
    };
    source.parser.advance_token();
    Ok((column, values(constant(source)?)))
}
