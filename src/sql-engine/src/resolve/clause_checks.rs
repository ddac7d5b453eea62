//! Rejects aggregates and window functions in clauses that are evaluated before grouping or windowing. The planner
//! would notice late, with a message in its own terms.

use crate::resolve::Resolver;
use model::{Code, Error, Result, sqlstate};
use sql_syntax::fold_case;
use sql_syntax::walk;
use sqlparser::ast::{Expr, GroupByExpr, ObjectNamePart, Query, SetExpr};

const INVALID_RECURSION: &str = "42P19";

/// Finds aggregates and window functions of the query itself, not of its subqueries.
struct Calls<'a> {
    is_aggregate: &'a dyn Fn(&str) -> bool,
    depth: usize,
    has_aggregate: bool,
    has_window: bool,
}

impl walk::ReadingVisitor for Calls<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if let (Expr::Function(function), 0) = (expr, self.depth) {
            let name = function.name.0.last().and_then(ObjectNamePart::as_ident).map(|name| fold_case(name).text);
            self.has_window |= function.over.is_some();
            self.has_aggregate |= function.over.is_none() && name.is_some_and(|name| (self.is_aggregate)(&name));
        }
        Ok(())
    }
}

impl Resolver<'_> {
    fn calls(&self, clause: &impl walk::Tree) -> Result<Calls<'_>> {
        let mut calls = Calls { is_aggregate: self.is_aggregate, depth: 0, has_aggregate: false, has_window: false };
        walk::read(clause, &mut calls)?;
        Ok(calls)
    }

    /// Errors: `InvalidStatement` if the recursive term of a UNION ALL returns a row even for no input, and so never
    /// ends.
    pub fn check_recursion_can_end(&self, term: &SetExpr) -> Result<()> {
        let SetExpr::Select(select) = term else { return Ok(()) };
        let has_one_group = matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
        if has_one_group && select.having.is_none() && self.calls(&select.projection)?.has_aggregate {
            let message = "an aggregate without GROUP BY or HAVING makes this recursive query endless";
            return Err(Error::precise(Code::InvalidStatement, INVALID_RECURSION, message));
        }
        Ok(())
    }

    /// Errors: `InvalidStatement` for a window function in this clause.
    pub fn check_no_window(&self, name: &str, clause: &impl walk::Tree) -> Result<()> {
        if !self.calls(clause)?.has_window {
            return Ok(());
        }
        let error = Error::new(Code::InvalidStatement, format!("a window function cannot be used in {name}"));
        Err(error.with_hint("compute it in a derived table, and use its column"))
    }

    /// Errors: `InvalidStatement` for a window function or an aggregate in this clause.
    pub fn check_no_aggregate_or_window(&self, name: &str, clause: &impl walk::Tree) -> Result<()> {
        self.check_no_window(name, clause)?;
        if !self.calls(clause)?.has_aggregate {
            return Ok(());
        }
        let error = Error::new(Code::InvalidStatement, format!("an aggregate cannot be used in {name}"))
            .with_sqlstate(sqlstate::GROUPING_ERROR);
        Err(error.with_hint("compute it in a derived table, and use its column"))
    }
}
