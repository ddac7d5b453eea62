//! Recognises the statement that takes jobs from a queue, and splits it into two that the light executor can cache:
//!
//! ```sql
//! UPDATE job SET state = 1 WHERE id = (SELECT id FROM job WHERE state = 0 ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED)
//! ```
//!
//! The subquery runs first, as any locking query. The statement then gets the values that it found as parameters.

use crate::statement::{Delete, Statement, Update};
use model::msgpack::{Reader, write_array_len, write_nil};
use model::{ColumnType, Result};
use sql_cluster::Schema;
use sql_cluster::result::RowSet;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::fold_case;
use sqlparser::ast::{BinaryOperator, Expr, Query, SelectItem, SetExpr, TableFactor};
use sqlparser::tokenizer::{Location, Token, Tokenizer};

/// The maximum number of rows that become parameters.
const ROWS_MAX: usize = 1_000;

/// The text of an UPDATE or DELETE around the parentheses of its locking subquery.
#[derive(Debug)]
pub struct Claim {
    before: String,
    after: String,
    /// Whether the subquery follows IN, and so may have several rows.
    is_list: bool,
}

impl Claim {
    /// `query` is the only locking subquery. A conjunct of WHERE must compare it with the very column that it
    /// selects, so that its values need no cast, and no rows mean the same as NULL.
    pub(crate) fn recognise(statement: &Statement, query: &Query, text: &str, schema: &dyn Schema) -> Option<Self> {
        let (table, selection) = match statement {
            Statement::Update(Update { with: None, table, from, selection, .. }) if from.is_empty() => {
                (table, selection)
            }
            Statement::Delete(Delete { with: None, table, using, selection, .. }) if using.is_empty() => {
                (table, selection)
            }
            _ => return None,
        };
        let (compared, is_list) = compared_with(selection.as_ref()?, query)?;
        let SetExpr::Select(select) = &*query.body else { return None };
        let ([SelectItem::UnnamedExpr(item) | SelectItem::ExprWithAlias { expr: item, .. }], [from]) =
            (&select.projection[..], &select.from[..])
        else {
            return None;
        };
        let TableFactor::Table { name, .. } = &from.relation else { return None };
        let is_same_table = from.joins.is_empty() && fold_case(name.0.last()?.as_ident()?).text == table.text;
        let (table, column) = (schema.table(&table.text)?, column_name(compared)?);
        let ty = table.columns[table.column_position(&column)?].ty;
        let is_plain =
            ty.is_integer() || matches!(ty, ColumnType::Text | ColumnType::Varchar { .. } | ColumnType::Uuid);
        if !is_same_table || !is_plain || query.with.is_some() || column_name(item)? != column {
            return None;
        }
        let (start, end) = inside_parentheses(text, select.select_token.0.span.start)?;
        Some(Self { before: text[..start].to_owned(), after: text[end..].to_owned(), is_list })
    }

    /// Returns the statement and its MessagePack parameters for the rows of the subquery; None if they are too many.
    pub fn statement_for(&self, params: &[&[u8]], set: &RowSet) -> Result<Option<(String, Vec<u8>)>> {
        if set.count > if self.is_list { ROWS_MAX } else { 1 } {
            return Ok(None);
        }
        let (count, mut encoded, mut rows) = (set.count.max(1), Vec::new(), Reader::new(&set.rows));
        write_array_len(&mut encoded, params.len() + count);
        params.iter().for_each(|param| encoded.extend_from_slice(param));
        for _ in 0..set.count {
            rows.array_len()?;
            encoded.extend_from_slice(rows.raw()?);
        }
        if set.count == 0 {
            write_nil(&mut encoded);
        }
        let placeholders: Vec<String> = (1..=count).map(|at| format!("${}", params.len() + at)).collect();
        Ok(Some((format!("{}{}{}", self.before, placeholders.join(", "), self.after), encoded)))
    }
}

/// Finds the conjunct `operand = (query)` or `operand IN (query)`. Returns the operand, and whether it is the latter.
fn compared_with<'c>(condition: &'c Expr, query: &Query) -> Option<(&'c Expr, bool)> {
    let mut conjuncts = vec![condition];
    while let Some(conjunct) = conjuncts.pop() {
        match conjunct {
            Expr::Nested(inner) => conjuncts.push(inner),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => conjuncts.extend([&**left, &**right]),
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } if matches!(&**right, Expr::Subquery(it) if **it == *query) =>
            {
                return Some((left, false));
            }
            Expr::InSubquery { expr, subquery, negated: false } if **subquery == *query => return Some((expr, true)),
            _ => {}
        }
    }
    None
}

fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold_case(name).text),
        Expr::CompoundIdentifier(parts) => parts.last().map(|name| fold_case(name).text),
        _ => None,
    }
}

/// Returns the range of the text between the parentheses whose first token is at `first`. Returns None for a text with
/// the placeholder `?`, which cannot be mixed with numbered ones.
fn inside_parentheses(text: &str, first: Location) -> Option<(usize, usize)> {
    let mut tokens = Tokenizer::new(&PicodataDialect, text).tokenize_with_location().ok()?;
    tokens.retain(|it| !matches!(it.token, Token::Whitespace(_)));
    let is_question_mark =
        |token: &Token| !matches!(token, Token::SingleQuotedString(_)) && token.to_string().starts_with('?');
    let at = tokens.iter().position(|it| it.span.start == first)?;
    if tokens[at.checked_sub(1)?].token != Token::LParen || tokens.iter().any(|it| is_question_mark(&it.token)) {
        return None;
    }
    let mut depth = 1;
    let closing = tokens[at..].iter().find(|it| {
        depth += i32::from(it.token == Token::LParen) - i32::from(it.token == Token::RParen);
        depth == 0
    })?;
    let offset = |location: Location| {
        let lines = text.split_inclusive('\n').take(usize::try_from(location.line).ok()?.checked_sub(1)?);
        let line_start: usize = lines.map(str::len).sum();
        Some(
            line_start
                + text[line_start..].char_indices().nth(usize::try_from(location.column).ok()?.checked_sub(1)?)?.0,
        )
    };
    offset(first).zip(offset(closing.span.start))
}
