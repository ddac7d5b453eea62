//! Limits the depth of expressions, and the length of select lists, before a query is planned.
//!
//! DataFusion's planning time is cubic in the depth of an expression (0.1 s at 128 levels, 8 s at 500, a minute at
//! 1,000), and quadratic in the number of columns. Planning cannot be cancelled.

use super::value_size::check_column_limit;
use model::{Code, Error, Result};
use sql_syntax::walk;
use sqlparser::ast::{Expr, Select};

/// The maximum nesting of operators and functions. The SQL front end balances chains of AND and OR, so they are
/// shallow.
pub const EXPR_DEPTH_MAX: usize = 128;

struct Depth {
    now: usize,
}

impl walk::ReadingVisitor for Depth {
    fn enter_select(&mut self, select: &Select) -> Result<()> {
        check_column_limit(select.projection.len())
    }

    fn enter_expr(&mut self, _: &Expr) -> Result<()> {
        self.now += 1;
        if self.now <= EXPR_DEPTH_MAX {
            return Ok(());
        }
        let message = format!("an expression is nested more than {EXPR_DEPTH_MAX} levels deep");
        Err(Error::new(Code::LimitExceeded, message)
            .with_hint("each operator in a chain adds a level: split the chain"))
    }

    fn leave_expr(&mut self, _: &Expr) -> Result<()> {
        self.now -= 1;
        Ok(())
    }
}

/// Fails with `LimitExceeded` if an expression is nested too deeply, or a select list is too long.
pub fn check_depth(tree: &impl walk::Tree) -> Result<()> {
    walk::read(tree, &mut Depth { now: 0 })
}
