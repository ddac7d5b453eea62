//! Operators whose precedence in the parser differs from PostgreSQL's, and how they are parsed instead.
//!
//! | as written                     | the parser's default              | ours                               |
//! |--------------------------------|-----------------------------------|------------------------------------|
//! | `a IS DISTINCT FROM b AND c`   | `a IS DISTINCT FROM (b AND c)`    | `(a IS DISTINCT FROM b) AND c`     |
//! | `NOT EXISTS (q) IS NULL`       | `(NOT EXISTS (q)) IS NULL`        | `NOT (EXISTS (q) IS NULL)`         |
//! | `a = b ~ c`                    | `(a = b) ~ c`                     | `a = (b ~ c)`                      |
//! | `a = ANY (q)::text`            | `a = ANY ((q)::text)`             | `(a = ANY (q))::text`              |
//! | `- a ^ b`                      | `- (a ^ b)`                       | `(- a) ^ b`                        |
//! | `~ a + b`                      | `(~ a) + b`                       | `~ (a + b)`                        |
//! | `a LIKE b ESCAPE '!'::text`    | `(a LIKE b ESCAPE '!')::text`     | refused                            |
//! | `a ISNULL`                     | a column named `isnull`           | `a IS NULL`                        |
//! | `a::text COLLATE "C"`          | refused                           | `(a::text) COLLATE "C"`            |
//! | `a BETWEEN b = c AND d`        | refused                           | `a BETWEEN (b = c) AND d`          |
//! | `a BETWEEN SYMMETRIC b AND c`  | refused                           | two BETWEENs, joined by OR         |
//! | `a IN ((q), 7)`                | refused                           | a list that begins with a subquery |
//! | `a member`                     | refused                           | a column named `member`            |
//! | `(a, b) OVERLAPS (c, d)`       | an operator like BETWEEN          | the call `overlaps(a, b, c, d)`    |
//! | `a ? b`, `a ?\| b`, `a ?& b`   | refused: `?` is a parameter       | the operators of `jsonb`           |
//!
//! Views and constraints are stored as SQL printed from their trees, so `printing` must know these precedences.

use crate::call::builtin_call;
use crate::dialect::PicodataDialect;
use crate::has_only_body;
use crate::walk;
use model::Error;
use sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Query, SetExpr, UnaryOperator,
    Value,
};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

type Parsed<T = Expr> = Result<T, ParserError>;

/// The lowest precedence: an operand parsed with it includes all operators that follow.
const LOWEST: u8 = 0;
/// The highest precedence: an operand parsed with it ends before the next operator.
const HIGHEST: u8 = u8::MAX;

/// The maximum depth of a left operand that has to be copied.
const COPY_DEPTH_MAX: usize = 2_048;
/// The maximum number of times that nested operators may copy one subexpression.
const COPIES_MAX: usize = 16;
/// The maximum number of expressions in the operands of BETWEEN SYMMETRIC, which each level of nesting doubles.
const SYMMETRIC_NODES_MAX: usize = 256;
/// The maximum number of parentheses around a subquery at the start of an IN list.
const PARENTHESES_MAX: usize = 16;

fn level(precedence: Precedence) -> u8 {
    PostgreSqlDialect {}.prec_value(precedence)
}

/// The precedence of `~`, `~~` and their variants. PostgreSQL has them on the level of `||`; here they are just below it,
/// because existing programs and views rely on `a ~ '^' || b` matching against the concatenation.
fn pattern_level() -> u8 {
    level(Precedence::PgOther) - 1
}

fn token<'p>(parser: &'p Parser, at: usize) -> &'p Token {
    &parser.peek_nth_token_ref(at).token
}

fn keyword(parser: &Parser, at: usize) -> Keyword {
    match token(parser, at) {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

fn is_isnull(token: &Token) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

/// Whether a token after an operand begins `?`, `?|` or `?&`. It is a placeholder in a text that has not been scanned,
/// such as a stored condition.
fn is_question_mark(token: &Token) -> bool {
    *token == Token::Question || matches!(token, Token::Placeholder(name) if name == "?")
}

/// The precedence of the next token as an infix or postfix operator; None where the parser's own is right.
pub fn precedence(parser: &Parser) -> Option<u8> {
    use Keyword as K;
    let ends_item = || {
        matches!(token(parser, 1), Token::Comma | Token::RParen | Token::SemiColon | Token::EOF)
            || keyword(parser, 1) == K::FROM
    };
    match token(parser, 0) {
        Token::Tilde
        | Token::TildeAsterisk
        | Token::ExclamationMarkTilde
        | Token::ExclamationMarkTildeAsterisk
        | Token::DoubleTilde
        | Token::DoubleTildeAsterisk
        | Token::ExclamationMarkDoubleTilde
        | Token::ExclamationMarkDoubleTildeAsterisk => Some(pattern_level()),
        word if is_isnull(word) => Some(level(Precedence::Is)),
        sign if is_question_mark(sign) => Some(level(Precedence::PgOther)),
        // Operators of other dialects are names of columns in PostgreSQL.
        Token::Word(word) => match word.keyword {
            K::OPERATOR if *token(parser, 1) == Token::LParen => Some(level(Precedence::PgOther)),
            K::OVERLAPS => Some(level(Precedence::DoubleColon)),
            K::MEMBER if keyword(parser, 1) == K::OF => None,
            K::OPERATOR | K::MEMBER | K::MATCH | K::DIV => Some(LOWEST),
            K::BETWEEN | K::XOR | K::REGEXP | K::RLIKE if ends_item() => Some(LOWEST),
            _ => None,
        },
        _ => None,
    }
}

/// Parses a prefix operator with its operand; None where the parser's own reading is right.
pub fn parse_prefix_operator(parser: &mut Parser) -> Option<Parsed> {
    if keyword(parser, 0) == Keyword::NOT && keyword(parser, 1) == Keyword::EXISTS {
        parser.advance_token();
        return Some(parser.parse_subexpr(level(Precedence::UnaryNot)).map(|operand| match operand {
            Expr::Exists { subquery, negated } => Expr::Exists { subquery, negated: !negated },
            operand => Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(operand) },
        }));
    }
    let op = unary(token(parser, 0))?;
    parser.advance_token();
    // Prefix operators are printed without a space, so `- -a` would become a comment and `~ ~a` another operator.
    let would_merge = match unary(token(parser, 0)) {
        None | Some(UnaryOperator::Plus) => false,
        Some(UnaryOperator::Minus) => op == UnaryOperator::Minus,
        Some(_) => true,
    };
    let is_sign = matches!(op, UnaryOperator::Minus | UnaryOperator::Plus);
    let operand = parser.parse_subexpr(level(if is_sign { Precedence::AtTz } else { Precedence::PgOther }));
    let operand = operand.map(|expr| if would_merge { Expr::Nested(Box::new(expr)) } else { expr });
    Some(operand.map(|expr| Expr::UnaryOp { op, expr: Box::new(expr) }))
}

fn unary(token: &Token) -> Option<UnaryOperator> {
    Some(match token {
        Token::Minus => UnaryOperator::Minus,
        Token::Plus => UnaryOperator::Plus,
        Token::Tilde => UnaryOperator::BitwiseNot,
        Token::AtSign => UnaryOperator::PGAbs,
        Token::PGSquareRoot => UnaryOperator::PGSquareRoot,
        Token::PGCubeRoot => UnaryOperator::PGCubeRoot,
        _ => return None,
    })
}

/// Parses the infix or postfix operator after `left`, which has this precedence; None where the parser's own reading is
/// right.
pub fn parse_infix_operator(parser: &mut Parser, left: &Expr, precedence: u8) -> Option<Parsed> {
    use Keyword as K;
    if precedence == LOWEST || precedence == HIGHEST {
        // Leave the operator to the parser: `quantified` signals that with these precedences.
        return None;
    }
    if has_escape(left) && precedence > level(Precedence::Like) {
        return Some(parser.expected_ref("nothing but a literal after ESCAPE", parser.peek_token_ref()));
    }
    let not = usize::from(keyword(parser, 0) == K::NOT);
    let is_quantified =
        matches!(keyword(parser, not + 1), K::ANY | K::SOME | K::ALL) && *token(parser, not + 2) == Token::LParen;
    let parse: fn(&mut Parser, Box<Expr>) -> Parsed = match keyword(parser, not) {
        K::IS if keyword(parser, 1 + usize::from(keyword(parser, 1) == K::NOT)) == K::DISTINCT => distinct_from,
        K::BETWEEN => between,
        K::COLLATE => collate,
        K::OVERLAPS => overlaps,
        K::LIKE | K::ILIKE if is_quantified => like_quantified,
        _ if is_isnull(token(parser, 0)) => is_null,
        _ if is_question_mark(token(parser, 0)) => has_key,
        _ if [level(Precedence::Eq), pattern_level()].contains(&precedence) && is_quantified => quantified,
        K::IN if begins_with_scalar(parser, not + 1) => in_list,
        _ => return None,
    };
    Some(copy(left).and_then(|left| parse(parser, left)))
}

/// Rewrites `a OPERATOR(+) b` as `((a) + (b))`. The parentheses keep its precedence, which is the same for all operators.
pub fn replace_named_operator(expr: &mut Expr) {
    let Expr::BinaryOp { left, op: BinaryOperator::PGCustomBinaryOperator(name), right } = expr else { return };
    let [sign] = &name[..] else { return };
    if !sign.bytes().all(|byte| byte.is_ascii_punctuation()) {
        return;
    }
    let parsed = Parser::new(&PicodataDialect).try_with_sql(&format!("a {sign} b")).and_then(|mut p| p.parse_expr());
    let Ok(Expr::BinaryOp { op, .. }) = parsed else { return };
    let nested = |operand: &mut Expr| match std::mem::replace(operand, Expr::value(Value::Null)) {
        simple @ (Expr::Value(_) | Expr::Identifier(_) | Expr::CompoundIdentifier(_)) => Box::new(simple),
        other => Box::new(Expr::Nested(Box::new(other))),
    };
    *expr = Expr::Nested(Box::new(Expr::BinaryOp { left: nested(left), op, right: nested(right) }));
}

fn has_escape(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::Like { escape_char: Some(_), .. }
            | Expr::ILike { escape_char: Some(_), .. }
            | Expr::SimilarTo { escape_char: Some(_), .. }
    )
}

/// Copies the left operand, which the parser passes to a dialect only by reference. Copying is recursive, and a chain
/// of operators copies its first operand once per operator, so both the depth and the number of copies are limited.
fn copy(operand: &Expr) -> Parsed<Box<Expr>> {
    walk::read(operand, &mut Nesting::default()).map_err(|_| ParserError::RecursionLimitExceeded)?;
    Ok(Box::new(operand.clone()))
}

/// Counts the expressions that enclose the current node of a walk.
#[derive(Default)]
struct Nesting {
    depth: usize,
    copies: usize,
}

impl walk::ReadingVisitor for Nesting {
    fn enter_expr(&mut self, expr: &Expr) -> model::Result<()> {
        self.depth += 1;
        self.copies += usize::from(may_have_copied(expr));
        if self.depth > COPY_DEPTH_MAX || self.copies > COPIES_MAX {
            return Err(Error::internal("an operand is nested too deeply to rewrite its operator"));
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &Expr) -> model::Result<()> {
        self.depth -= 1;
        self.copies -= usize::from(may_have_copied(expr));
        Ok(())
    }
}

/// Whether `parse_infix_operator` builds this kind of expression, and so may have copied its operand while parsing.
fn may_have_copied(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::IsDistinctFrom(..)
            | Expr::IsNotDistinctFrom(..)
            | Expr::IsNull(_)
            | Expr::Between { .. }
            | Expr::Collate { .. }
            | Expr::Like { .. }
            | Expr::ILike { .. }
            | Expr::AnyOp { .. }
            | Expr::AllOp { .. }
            | Expr::InList { .. }
            | Expr::InSubquery { .. }
            | Expr::BinaryOp {
                op: BinaryOperator::Question | BinaryOperator::QuestionPipe | BinaryOperator::QuestionAnd,
                ..
            }
    )
}

/// Parses an operand up to the next AND or OR.
fn up_to_and(parser: &mut Parser) -> Parsed<Box<Expr>> {
    parser.parse_subexpr(level(Precedence::UnaryNot)).map(Box::new)
}

fn distinct_from(parser: &mut Parser, left: Box<Expr>) -> Parsed {
    parser.expect_keyword_is(Keyword::IS)?;
    let negated = parser.parse_keyword(Keyword::NOT);
    parser.expect_keywords(&[Keyword::DISTINCT, Keyword::FROM])?;
    let right = up_to_and(parser)?;
    Ok(if negated { Expr::IsNotDistinctFrom(left, right) } else { Expr::IsDistinctFrom(left, right) })
}

fn is_null(parser: &mut Parser, expr: Box<Expr>) -> Parsed {
    parser.advance_token();
    Ok(Expr::IsNull(expr))
}

/// The tokenizer splits `?|` and `?&` into two tokens.
fn has_key(parser: &mut Parser, left: Box<Expr>) -> Parsed {
    parser.advance_token();
    let op = if parser.consume_token(&Token::Pipe) {
        BinaryOperator::QuestionPipe
    } else if parser.consume_token(&Token::Ampersand) {
        BinaryOperator::QuestionAnd
    } else {
        BinaryOperator::Question
    };
    Ok(Expr::BinaryOp { left, op, right: Box::new(parser.parse_subexpr(level(Precedence::PgOther))?) })
}

fn between(parser: &mut Parser, expr: Box<Expr>) -> Parsed {
    let negated = parser.parse_keyword(Keyword::NOT);
    parser.expect_keyword_is(Keyword::BETWEEN)?;
    // The words are not reserved, so they may also name a column.
    let has_operand = keyword(parser, 1) != Keyword::AND
        && !matches!(token(parser, 1), Token::Period | Token::DoubleColon | Token::Mul | Token::Div | Token::LBracket);
    let is_symmetric = has_operand
        && parser.parse_one_of_keywords(&[Keyword::SYMMETRIC, Keyword::ASYMMETRIC]) == Some(Keyword::SYMMETRIC);
    let low = up_to_and(parser)?;
    parser.expect_keyword_is(Keyword::AND)?;
    let high = Box::new(parser.parse_subexpr(level(Precedence::Between))?);
    if !is_symmetric {
        return Ok(Expr::Between { expr, negated, low, high });
    }
    let mut size = NodeBudget(SYMMETRIC_NODES_MAX);
    for operand in [&expr, &low, &high] {
        walk::read(operand, &mut size).map_err(|_| ParserError::RecursionLimitExceeded)?;
    }
    let right = Box::new(Expr::Between { expr: expr.clone(), negated, low: high.clone(), high: low.clone() });
    let op = if negated { BinaryOperator::And } else { BinaryOperator::Or };
    let left = Box::new(Expr::Between { expr, negated, low, high });
    Ok(Expr::Nested(Box::new(Expr::BinaryOp { left, op, right })))
}

/// Fails a walk that meets more than this number of expressions.
struct NodeBudget(usize);

impl walk::ReadingVisitor for NodeBudget {
    fn enter_expr(&mut self, _: &Expr) -> model::Result<()> {
        self.0 = self.0.checked_sub(1).ok_or_else(|| Error::internal("an operand is too large to copy"))?;
        Ok(())
    }
}

#[allow(clippy::boxed_local, reason = "it has the signature of the other operators")]
fn overlaps(parser: &mut Parser, left: Box<Expr>) -> Parsed {
    parser.expect_keyword_is(Keyword::OVERLAPS)?;
    match (period(*left), period(parser.parse_subexpr(HIGHEST)?)) {
        (Some(first), Some(second)) => Ok(builtin_call("overlaps", first.into_iter().chain(second))),
        _ => parser.expected_ref("two values in parentheses on each side of OVERLAPS", parser.peek_token_ref()),
    }
}

/// The values of `(a, b)` or `ROW(a, b)`.
fn period(row: Expr) -> Option<[Expr; 2]> {
    let value = |argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    };
    let values = match row {
        Expr::Tuple(values) => values,
        Expr::Function(Function { name, args: FunctionArguments::List(list), .. })
            if name.to_string().eq_ignore_ascii_case("row") =>
        {
            list.args.into_iter().map(value).collect::<Option<_>>()?
        }
        _ => return None,
    };
    values.try_into().ok()
}

fn collate(parser: &mut Parser, expr: Box<Expr>) -> Parsed {
    parser.expect_keyword_is(Keyword::COLLATE)?;
    Ok(Expr::Collate { expr, collation: parser.parse_object_name(false)? })
}

/// Parses `a = ANY (...)`, which ends at its closing parenthesis. The parser applies the given precedence inside the
/// parentheses for an array, but outside them for a subquery.
#[allow(clippy::boxed_local, reason = "it has the signature of the other operators")]
fn quantified(parser: &mut Parser, left: Box<Expr>) -> Parsed {
    let is_subquery = matches!(keyword(parser, 3), Keyword::SELECT | Keyword::WITH);
    parser.parse_infix(*left, if is_subquery { HIGHEST } else { LOWEST })
}

/// `a LIKE ANY (...)` ends with its parenthesis too. `ALL (...)` stays a call, as in the parser's own trees.
fn like_quantified(parser: &mut Parser, expr: Box<Expr>) -> Parsed {
    let negated = parser.parse_keyword(Keyword::NOT);
    let ignores_case = parser.expect_one_of_keywords(&[Keyword::LIKE, Keyword::ILIKE])? == Keyword::ILIKE;
    let any = parser.parse_one_of_keywords(&[Keyword::ANY, Keyword::SOME]).is_some();
    let pattern = Box::new(parser.parse_subexpr(HIGHEST)?);
    let escape_char = parser.parse_escape_char()?;
    Ok(match ignores_case {
        true => Expr::ILike { negated, any, expr, pattern, escape_char },
        false => Expr::Like { negated, any, expr, pattern, escape_char },
    })
}

/// Whether the list that starts `skipped` tokens ahead begins with a parenthesized subquery followed by more tokens.
fn begins_with_scalar(parser: &mut Parser, skipped: usize) -> bool {
    use Keyword as K;
    let opens = |at: &usize| parser.peek_nth_token_ref(skipped + at).token == Token::LParen;
    let opened = (0..PARENTHESES_MAX).take_while(opens).count();
    let first = &parser.peek_nth_token_ref(skipped + opened).token;
    if opened < 2
        || !matches!(first, Token::Word(word) if matches!(word.keyword, K::SELECT | K::WITH | K::VALUES | K::TABLE))
    {
        return false;
    }
    let mut is_scalar = false;
    // Always fails, so that the parser rewinds.
    let _ = parser.maybe_parse(|ahead| -> Result<(), ParserError> {
        (0..skipped + opened).for_each(|_| ahead.advance_token());
        let mut depth = opened - 1;
        while depth > 0 {
            ahead.advance_token();
            match ahead.get_current_token().token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                Token::EOF => break,
                _ => {}
            }
        }
        is_scalar = depth == 0 && ahead.peek_token_ref().token != Token::RParen;
        Err(ParserError::ParserError(String::new()))
    });
    is_scalar
}

/// Parses `a IN ((SELECT ...), 7)`, which the parser would mistake for `IN (subquery)`.
fn in_list(parser: &mut Parser, expr: Box<Expr>) -> Parsed {
    let negated = parser.parse_keyword(Keyword::NOT);
    parser.expect_keyword_is(Keyword::IN)?;
    parser.expect_token(&Token::LParen)?;
    let list = match parser.maybe_parse(|p| p.parse_query())? {
        Some(subquery) if parser.peek_token_ref().token == Token::RParen => {
            parser.advance_token();
            return Ok(Expr::InSubquery { expr, subquery, negated });
        }
        Some(query) => {
            let mut first = scalar(*query).map_or_else(|| parser.expected_ref(")", parser.peek_token_ref()), Ok)?;
            loop {
                match parser.get_next_precedence()? {
                    0 => break,
                    precedence => first = parser.parse_infix(first, precedence)?,
                }
            }
            let mut list = vec![first];
            if parser.consume_token(&Token::Comma) {
                list.extend(parser.parse_comma_separated(Parser::parse_expr)?);
            }
            list
        }
        None => parser.parse_comma_separated(Parser::parse_expr)?,
    };
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::InList { expr, list, negated })
}

/// Converts a parenthesized query without trailing clauses to a scalar subquery.
fn scalar(query: Query) -> Option<Expr> {
    let is_bare = has_only_body(&query);
    match *query.body {
        SetExpr::Query(inner) if is_bare => Some(Expr::Subquery(inner)),
        _ => None,
    }
}
