//! Rewrites `ARRAY[a, b]` as a call of `make_array`. DataFusion plans the elements of `ARRAY[...]` without the outer
//! queries and CTEs that they may reference. Also quotes the elements of array literals that the engine could not read.

use crate::rewrite::{call, text};
use model::{Result, Value, array};
use sql_syntax::{literal, walk};
use sqlparser::ast::{DataType, Expr, Query};

/// Rewrites `'{a\,b}'` as `'{"a,b"}'`. The engine reads a backslash only within quotes, and stored expressions must
/// accept the same texts in every build.
pub fn quote_escaped_elements(expr: &mut Expr) {
    let operand = match expr {
        Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } => right,
        Expr::Cast { expr, data_type: DataType::Array(_), .. } => expr,
        _ => return,
    };
    if let Some(Ok(Value::Text(written))) = literal::constant_value(operand)
        && written.contains('\\')
        && let Ok(items) = array::parse_strings(&written)
    {
        **operand = text(&array::to_text(&items, false));
    }
}

/// Rewrites the arrays that contain a column or a subquery. It runs last, since other rewrites look for `ARRAY[...]`.
pub fn rewrite_as_calls(query: &mut Query) -> Result<()> {
    walk::change(query, &mut Arrays { names: 0, before: Vec::new() })
}

struct Arrays {
    /// The number of columns and subqueries seen so far.
    names: usize,
    /// The number of columns and subqueries seen before each enclosing `ARRAY[...]` began.
    before: Vec<usize>,
}

impl walk::RewritingVisitor for Arrays {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        self.names += 1;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match expr {
            Expr::CompoundIdentifier(_) => self.names += 1,
            Expr::Array(_) => self.before.push(self.names),
            _ => {}
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Array(array) = expr
            && self.before.pop() != Some(self.names)
        {
            *expr = call("make_array", std::mem::take(&mut array.elem));
        }
        Ok(())
    }
}
