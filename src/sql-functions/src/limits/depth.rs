//! Limits the depth of expressions, and the length of select lists, before a query is planned.
//!
//! DataFusion's planning time is cubic in the depth of an expression (0.1 s at 128 levels, 8 s at 500, a minute at
//! 1,000), and quadratic in the number of columns.

use super::value_size::check_column_limit;
use crate::errors::to_datafusion_error;
use datafusion::error::Result as DfResult;
use generics::Tree;
use model::{Code, Error, Result};
use sql_syntax::walk;
use sqlparser::ast::{Expr, Select};

/// The maximum nesting of operators and functions. The SQL front end balances chains of AND and OR, so they are
/// shallow.
pub const EXPR_DEPTH_MAX: usize = 128;

/// The maximum size of an operand that a rewrite repeats. Copying it is one step, which the budget cannot interrupt.
const REPEATED_NODES_MAX: usize = 100_000;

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

/// Fails with `LimitExceeded` if an operand is too large to repeat, as when nested calls have each doubled it.
pub fn check_repeatable(operand: &datafusion::logical_expr::Expr) -> DfResult<()> {
    let mut nodes = 0;
    let is_too_large = operand.exists(&mut |_| {
        nodes += 1;
        Ok(nodes > REPEATED_NODES_MAX)
    })?;
    if !is_too_large {
        return Ok(());
    }
    let error = Error::new(Code::LimitExceeded, "an expression is too complex");
    Err(to_datafusion_error(error.with_hint("nest fewer of COALESCE, NULLIF and IN in their first operand")))
}
