//! Recognizes a query that fixes the primary key of one sharded table. A transaction in one text locks such rows before
//! it reads them.

use crate::names::Relation;
use model::{Result, Table};
use sql_cluster::Schema;
use sql_syntax::fold_case;
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{BinaryOperator, Expr, Query, SetExpr, TableFactor, TableWithJoins};
use std::sync::Arc;

/// Returns the table and its keys, as expressions of constants and parameters.
pub(crate) fn fixed_keys<'q>(query: &'q Query, schema: &dyn Schema) -> Option<(Arc<Table>, Vec<Vec<&'q Expr>>)> {
    let (SetExpr::Select(select), None) = (&*query.body, &query.with) else { return None };
    let [TableWithJoins { relation: TableFactor::Table { name, alias, args: None, .. }, joins }] = &select.from[..]
    else {
        return None;
    };
    let (Relation::Unqualified(name) | Relation::Public(name)) = Relation::named(name).ok()? else { return None };
    let is_plain = joins.is_empty() && alias.as_ref().is_none_or(|alias| alias.columns.is_empty());
    let table = schema.table(&name.text).filter(|table| is_plain && !table.is_global() && !table.is_internal())?;
    let mut key: Vec<Option<&Expr>> = vec![None; table.primary_key.len()];
    let mut conditions = vec![select.selection.as_ref()?];
    while let Some(condition) = conditions.pop() {
        match condition {
            Expr::Nested(inner) => conditions.push(inner),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => conditions.extend([&**left, &**right]),
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                for (column, value) in [(left, right), (right, left)] {
                    if let Some(part) = key_part(&table, column).filter(|_| is_constant(value)) {
                        key[part] = Some(value);
                    }
                }
            }
            Expr::InList { expr, list, negated: false }
                if key.len() == 1 && key_part(&table, expr).is_some() && list.iter().all(is_constant) =>
            {
                return Some((table, list.iter().map(|value| vec![value]).collect()));
            }
            _ => {}
        }
    }
    Some((table, vec![key.into_iter().collect::<Option<_>>()?]))
}

fn key_part(table: &Table, expr: &Expr) -> Option<usize> {
    let name = match expr {
        Expr::Identifier(name) => name,
        Expr::CompoundIdentifier(parts) => parts.last()?,
        _ => return None,
    };
    let column = table.column_position(&fold_case(name).text)?;
    table.primary_key.iter().position(|at| *at == column)
}

/// Whether an expression reads no rows, and can be evaluated twice without an effect.
fn is_constant(expr: &Expr) -> bool {
    struct Finder(bool);
    impl ReadingVisitor for Finder {
        fn enter_query(&mut self, _: &Query) -> Result<()> {
            self.0 = false;
            Ok(())
        }

        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            // The parser has qualified the names of user functions, which may read rows or call nextval.
            let is_user_function = matches!(expr, Expr::Function(call) if call.name.0.len() > 1);
            self.0 &= !is_user_function
                && !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
                && sql_syntax::nextval::sequence_function_of(expr).is_none();
            Ok(())
        }
    }
    let mut finder = Finder(true);
    walk::read(expr, &mut finder).is_ok() && finder.0
}
