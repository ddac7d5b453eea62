//! Parses PostgreSQL's MERGE into the parser's tree. The parser's own rule lacks three forms, which are stored so:
//!
//! | written                 | in the tree                    |
//! |-------------------------|--------------------------------|
//! | a join as the source    | a join in parentheses          |
//! | `DO NOTHING`            | an UPDATE without assignments  |
//! | `INSERT DEFAULT VALUES` | an INSERT of a row of no value |

use crate::parts;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    Merge, MergeAction, MergeClause, MergeClauseKind, MergeInsertExpr, MergeInsertKind, MergeUpdateExpr, Parens, Query,
    SetExpr, Statement, TableFactor, Values, With,
};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{IsOptional, Parser, ParserError};
use sqlparser::tokenizer::Token;

/// Parses `[WITH ...] MERGE ...`, after `writes::take_overriding`.
pub fn parse(parser: &mut Parser) -> Result<Query, ParserError> {
    let with = match parser.parse_keyword(Keyword::WITH) {
        true => Some(With {
            with_token: last_token(parser),
            recursive: parser.parse_keyword(Keyword::RECURSIVE),
            cte_tables: parser.parse_comma_separated(Parser::parse_cte)?,
        }),
        false => None,
    };
    let merge_token = parser.expect_keyword(Keyword::MERGE)?.into();
    parser.expect_keyword_is(Keyword::INTO)?;
    let table = parser.parse_table_factor()?;
    parser.expect_keyword_is(Keyword::USING)?;
    let source = match parser.parse_table_and_joins()? {
        only if only.joins.is_empty() => only.relation,
        join => TableFactor::NestedJoin { table_with_joins: Box::new(join), alias: None },
    };
    parser.expect_keyword_is(Keyword::ON)?;
    let on = Box::new(parser.parse_expr()?);
    let mut clauses = vec![clause(parser)?];
    while parser.peek_keyword(Keyword::WHEN) {
        clauses.push(clause(parser)?);
    }
    let merge =
        Merge { merge_token, optimizer_hints: Vec::new(), into: true, table, source, on, clauses, output: None };
    Ok(Query { with, ..parts::query(SetExpr::Merge(Statement::Merge(merge))) })
}

fn last_token(parser: &Parser) -> AttachedToken {
    parser.get_current_token().clone().into()
}

fn clause(parser: &mut Parser) -> Result<MergeClause, ParserError> {
    let when_token = parser.expect_keyword(Keyword::WHEN)?.into();
    let is_matched = !parser.parse_keyword(Keyword::NOT);
    parser.expect_keyword_is(Keyword::MATCHED)?;
    let predicate = parser.parse_keyword(Keyword::AND).then(|| parser.parse_expr()).transpose()?;
    parser.expect_keyword_is(Keyword::THEN)?;
    let (clause_kind, actions): (_, &[Keyword]) = match is_matched {
        true => (MergeClauseKind::Matched, &[Keyword::UPDATE, Keyword::DELETE, Keyword::DO]),
        false => (MergeClauseKind::NotMatched, &[Keyword::INSERT, Keyword::DO]),
    };
    let (keyword, token) = (parser.expect_one_of_keywords(actions)?, last_token(parser));
    let action = match keyword {
        Keyword::INSERT => MergeAction::Insert(insert(parser, token)?),
        Keyword::DELETE => MergeAction::Delete { delete_token: token },
        _ => {
            let assignments = if keyword == Keyword::DO {
                parser.expect_keyword_is(Keyword::NOTHING).map(|()| Vec::new())?
            } else {
                parser.expect_keyword_is(Keyword::SET)?;
                parser.parse_comma_separated(Parser::parse_assignment)?
            };
            let (update_predicate, delete_predicate) = (None, None);
            MergeAction::Update(MergeUpdateExpr {
                update_token: token,
                assignments,
                update_predicate,
                delete_predicate,
            })
        }
    };
    Ok(MergeClause { when_token, clause_kind, predicate, action })
}

fn insert(parser: &mut Parser, insert_token: AttachedToken) -> Result<MergeInsertExpr, ParserError> {
    let columns = parser.parse_parenthesized_qualified_column_list(IsOptional::Optional, false)?;
    let is_default = columns.is_empty() && parser.parse_keyword(Keyword::DEFAULT);
    let kind_token = parser.expect_keyword(Keyword::VALUES)?.into();
    let row = match is_default {
        true => Parens { opening_token: last_token(parser), content: Vec::new(), closing_token: last_token(parser) },
        false => Parens {
            opening_token: parser.expect_token(&Token::LParen)?.into(),
            content: parser.parse_comma_separated(Parser::parse_expr)?,
            closing_token: parser.expect_token(&Token::RParen)?.into(),
        },
    };
    let kind = MergeInsertKind::Values(Values { explicit_row: false, value_keyword: false, rows: vec![row] });
    Ok(MergeInsertExpr { insert_token, columns, kind_token, kind, insert_predicate: None })
}
