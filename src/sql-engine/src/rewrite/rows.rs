//! Rewrites row values: `(a, b)` compared with another row, with the rows of a subquery, or with NULL.
//!
//! The rewrite copies the operands, including comparisons nested in them, so `ExprCopyBudget` limits the growth.

use crate::rewrite::{QueryRewriter, binary, boolean, chain_conditions, negated_if, null};
use model::{Code, Error, Result};
use sql_syntax::parts;
use sql_syntax::walk;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{self, BinaryOperator, Expr, Ident, Query, SelectItem, TableAliasColumnDef, Value};

/// Writes the rows that no comparison has taken apart as calls, if the planner would refuse their first value.
pub(super) fn construct_computed_rows(query: &mut Query) -> Result<()> {
    struct Rows;
    impl walk::RewritingVisitor for Rows {
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Expr::Tuple(items) = expr
                && !matches!(
                    items.first(),
                    None | Some(Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Value(_))
                )
            {
                *expr = sql_syntax::call::builtin_call("struct", std::mem::take(items));
            }
            Ok(())
        }
    }
    walk::change(query, &mut Rows)
}

/// The remaining number of expression nodes that rewrites may copy in a statement.
pub struct ExprCopyBudget {
    left: usize,
}

/// The limit on copied expression nodes in a statement. Each copy counts.
const COPIES_MAX: usize = 500_000;
/// The cost of a copied subquery, since each copy is planned.
const QUERY_COPIES: usize = 500;

impl ExprCopyBudget {
    pub fn new() -> Self {
        Self { left: COPIES_MAX }
    }

    /// Charges the budget for `times` copies of a tree.
    ///
    /// Errors: `LimitExceeded` if the budget is used up.
    pub fn take(&mut self, tree: &impl walk::Tree, times: usize) -> Result<()> {
        let times = times.max(1);
        let mut size = Size { left: self.left / times, taken: 0 };
        walk::read(tree, &mut size)?;
        self.left -= size.taken * times;
        Ok(())
    }
}

/// Measures the size of a tree against the remaining budget.
struct Size {
    left: usize,
    taken: usize,
}

impl Size {
    fn count(&mut self, weight: usize) -> Result<()> {
        if self.left - self.taken < weight {
            let message = "comparisons of rows, or with ANY and ALL, are too many or too deeply nested";
            return Err(Error::new(Code::LimitExceeded, message));
        }
        self.taken += weight;
        Ok(())
    }
}

impl walk::ReadingVisitor for Size {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.count(QUERY_COPIES)
    }

    fn enter_expr(&mut self, _: &Expr) -> Result<()> {
        self.count(1)
    }
}

/// Rewrites `row IN (list of rows)`.
///
/// Errors: `InvalidStatement` for rows of different lengths.
pub fn rewrite_row_in_list(
    row: &Expr,
    list: &[Expr],
    negated: bool,
    copies: &mut ExprCopyBudget,
) -> Result<Option<Expr>> {
    let Some(values) = row_of(row) else { return Ok(None) };
    copies.take(row, list.len())?;
    let row = values;
    let mut found = Vec::with_capacity(list.len());
    for item in list {
        let item = row_of(item).ok_or_else(|| lengths_differ(row.len()))?;
        found.push(rows_compared(row, &BinaryOperator::Eq, item)?);
    }
    Ok(Some(negated_if(negated, chain_conditions(found.into_iter(), BinaryOperator::Or, false))))
}

/// Applies a test to each value of a row, and combines the results with AND.
pub fn apply_test_to_row_fields(row: &Expr, test: impl Fn(Box<Expr>) -> Expr) -> Option<Expr> {
    let row = row_of(row)?;
    Some(chain_conditions(row.iter().map(|value| test(Box::new(value.clone()))), BinaryOperator::And, true))
}

impl QueryRewriter<'_> {
    /// Rewrites a comparison of two rows, or of a row and a single-row subquery.
    pub fn rewrite_row_comparison(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<Option<Expr>> {
        match (row_of(left), row_of(right)) {
            (Some(l), Some(r)) => {
                self.copies.take(left, 2)?;
                self.copies.take(right, 2)?;
                rows_compared(l, op, r).map(Some)
            }
            (Some(row), None) => match subquery_of(right) {
                Some(subquery) => self.compare_with_only_row(row, op, subquery).map(Some),
                None => Ok(None),
            },
            (None, Some(row)) => match subquery_of(left) {
                Some(subquery) => self.compare_with_only_row(row, &swap_operator(op), subquery).map(Some),
                None => Ok(None),
            },
            (None, None) => Ok(None),
        }
    }

    /// Expressions with the old rules keep their results, in which a NULL field is less than any value.
    pub fn rewrite_row_between(&mut self, row: &Expr, low: &Expr, high: &Expr, negated: bool) -> Result<Option<Expr>> {
        if self.schema.has_old_rules() {
            return Ok(None);
        }
        let from = self.rewrite_row_comparison(row, &BinaryOperator::GtEq, low)?;
        let to = self.rewrite_row_comparison(row, &BinaryOperator::LtEq, high)?;
        let both = |(from, to)| chain_conditions([from, to].into_iter(), BinaryOperator::And, true);
        Ok(from.zip(to).map(both).map(|within| negated_if(negated, within)))
    }

    pub fn rewrite_row_any(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<Option<Expr>> {
        match (row_of(left), subquery_of(right)) {
            (Some(row), Some(subquery)) => self.compare_with_any_row(row, op, subquery, false).map(Some),
            _ => Ok(None),
        }
    }

    pub fn rewrite_row_all(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<Option<Expr>> {
        match (row_of(left), subquery_of(right)) {
            (Some(row), Some(subquery)) => {
                self.compare_with_any_row(row, op, subquery, true).map(|any| Some(negated_if(true, any)))
            }
            _ => Ok(None),
        }
    }

    pub fn rewrite_row_in_subquery(&mut self, row: &Expr, subquery: &Query, negated: bool) -> Result<Option<Expr>> {
        let Some(row) = row_of(row) else { return Ok(None) };
        let membership = self.compare_with_any_row(row, &BinaryOperator::Eq, subquery, false)?;
        Ok(Some(negated_if(negated, membership)))
    }

    /// Builds `row op ANY (subquery)` or, if `negated`, the same test with each row comparison negated. The result is
    /// true if the comparison holds for some row, and otherwise NULL if it is unknown for some row.
    fn compare_with_any_row(
        &mut self,
        row: &[Expr],
        op: &BinaryOperator,
        subquery: &Query,
        negated: bool,
    ) -> Result<Expr> {
        row.iter().try_for_each(|value| self.copies.take(value, 4))?;
        self.copies.take(subquery, 2)?;
        let (table, columns) = self.named_rows(row.len());
        let holds = negated_if(negated, rows_compared(row, op, &of_table(&table, &columns))?);
        let one = || Expr::Value(Value::Number("1".into(), false).into());
        let exists = |condition: Expr| Expr::Exists {
            subquery: Box::new(selection(subquery.clone(), &table, &columns, one(), Some(condition))),
            negated: false,
        };
        let when = |condition, result| ast::CaseWhen { condition, result };
        Ok(Expr::Case {
            case_token: AttachedToken::empty(),
            end_token: AttachedToken::empty(),
            operand: None,
            conditions: vec![
                when(exists(holds.clone()), boolean(true)),
                when(exists(Expr::IsNull(Box::new(Expr::Nested(Box::new(holds))))), null()),
            ],
            else_result: Some(Box::new(boolean(false))),
        })
    }

    /// Builds the comparison of a row with the only row of a subquery; NULL if it has none.
    fn compare_with_only_row(&mut self, row: &[Expr], op: &BinaryOperator, subquery: &Query) -> Result<Expr> {
        let (table, columns) = self.named_rows(row.len());
        let compared = rows_compared(row, op, &of_table(&table, &columns))?;
        Ok(Expr::Subquery(Box::new(selection(subquery.clone(), &table, &columns, compared, None))))
    }

    fn named_rows(&mut self, width: usize) -> (Ident, Vec<Ident>) {
        self.name_count += 1;
        let columns = (1..=width).map(|at| Ident::new(format!("__column_{at}")));
        (Ident::new(format!("__rows_{}", self.name_count)), columns.collect())
    }
}

fn of_table(table: &Ident, columns: &[Ident]) -> Vec<Expr> {
    columns.iter().map(|column| Expr::CompoundIdentifier(vec![table.clone(), column.clone()])).collect()
}

fn subquery_of(expr: &Expr) -> Option<&Query> {
    match expr {
        Expr::Nested(inner) => subquery_of(inner),
        Expr::Subquery(query) => Some(query),
        _ => None,
    }
}

/// Returns the operator for swapped operands.
fn swap_operator(op: &BinaryOperator) -> BinaryOperator {
    use BinaryOperator as B;
    match op {
        B::Lt => B::Gt,
        B::LtEq => B::GtEq,
        B::Gt => B::Lt,
        B::GtEq => B::LtEq,
        other => other.clone(),
    }
}

fn row_of(expr: &Expr) -> Option<&[Expr]> {
    match expr {
        Expr::Nested(inner) => row_of(inner),
        Expr::Tuple(items) if items.len() > 1 => Some(items),
        _ => None,
    }
}

fn lengths_differ(length: usize) -> Error {
    Error::new(Code::InvalidStatement, format!("a row of {length} values is compared with a row of a different length"))
}

/// Builds the comparison of two rows, value by value from the left.
fn rows_compared(left: &[Expr], op: &BinaryOperator, right: &[Expr]) -> Result<Expr> {
    // An inequality nests one level deeper for each field.
    if !matches!(op, BinaryOperator::Eq | BinaryOperator::NotEq) {
        sql_functions::limits::value_size::check_column_limit(left.len())?;
    }
    use BinaryOperator as B;
    if left.len() != right.len() {
        return Err(lengths_differ(left.len()));
    }
    let each = |op: &BinaryOperator| {
        left.iter().zip(right).map(|(l, r)| binary(l.clone(), op.clone(), r.clone())).collect::<Vec<_>>()
    };
    Ok(match op {
        B::Eq => chain_conditions(each(&B::Eq).into_iter(), B::And, true),
        B::NotEq => chain_conditions(each(&B::NotEq).into_iter(), B::Or, false),
        B::Lt | B::LtEq | B::Gt | B::GtEq => {
            let strict = if matches!(op, B::Lt | B::LtEq) { B::Lt } else { B::Gt };
            let mut ordered: Option<Expr> = None;
            for (at, (l, r)) in left.iter().zip(right).enumerate().rev() {
                let last = at + 1 == left.len();
                let first = binary(l.clone(), if last { op.clone() } else { strict.clone() }, r.clone());
                ordered = Some(match ordered {
                    None => first,
                    Some(rest) => {
                        let equal = binary(l.clone(), B::Eq, r.clone());
                        let rest = chain_conditions([equal, rest].into_iter(), B::And, true);
                        chain_conditions([first, rest].into_iter(), B::Or, false)
                    }
                });
            }
            ordered.unwrap_or_else(|| boolean(false))
        }
        other => {
            let message = format!("rows cannot be compared by {other}");
            return Err(Error::new(Code::InvalidStatement, message));
        }
    })
}

/// Builds `SELECT item FROM (query) AS table (columns) WHERE condition`.
fn selection(query: Query, table: &Ident, columns: &[Ident], item: Expr, condition: Option<Expr>) -> Query {
    let columns = columns.iter().map(|name| TableAliasColumnDef { name: name.clone(), data_type: None }).collect();
    let alias = ast::TableAlias { explicit: true, name: table.clone(), columns, at: None };
    parts::select(
        vec![SelectItem::UnnamedExpr(item)],
        vec![parts::without_joins(parts::derived_table(query, alias))],
        condition,
    )
}
