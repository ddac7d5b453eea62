//! Rewrites `ARRAY[a, b]` as a call of `make_array`. DataFusion plans the elements of `ARRAY[...]` without the outer
//! queries and CTEs that they may reference.

use crate::rewrite::call;
use model::Result;
use sql_syntax::walk;
use sqlparser::ast::{Expr, Query};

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
