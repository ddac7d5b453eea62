//! Traversals of a parsed statement, to read or to rewrite it.
//!
//! The parser's own traversal is generic: every visitor type instantiates it for the whole grammar, which took more
//! than half of the compile time. Here it is compiled once for reading and once for rewriting, and calls the visitor
//! through a trait object.

use model::{Error, Result};
use sqlparser::ast::{
    self, Expr, Fetch, LimitClause, NamedWindowDefinition, OnInsert, Query, Select, SelectItem, Statement, TableFactor,
    TableWithJoins, ValueWithSpan, Visit, VisitMut, VisitorMut, With,
};
use std::ops::ControlFlow;

/// The callbacks of a rewriting traversal. An error ends the traversal.
///
/// The traversal descends into a node as `enter` has left it; `leave` sees the node after all its children.
pub trait RewritingVisitor {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        Ok(())
    }

    fn leave_query(&mut self, _: &mut Query) -> Result<()> {
        Ok(())
    }

    fn enter_select(&mut self, _: &mut Select) -> Result<()> {
        Ok(())
    }

    fn leave_select(&mut self, _: &mut Select) -> Result<()> {
        Ok(())
    }

    fn enter_table(&mut self, _: &mut TableFactor) -> Result<()> {
        Ok(())
    }

    fn leave_table(&mut self, _: &mut TableFactor) -> Result<()> {
        Ok(())
    }

    fn enter_expr(&mut self, _: &mut Expr) -> Result<()> {
        Ok(())
    }

    fn leave_expr(&mut self, _: &mut Expr) -> Result<()> {
        Ok(())
    }

    fn enter_value(&mut self, _: &mut ValueWithSpan) -> Result<()> {
        Ok(())
    }
}

/// The callbacks of a read-only traversal.
pub trait ReadingVisitor {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        Ok(())
    }

    fn enter_select(&mut self, _: &Select) -> Result<()> {
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        Ok(())
    }

    fn enter_table(&mut self, _: &TableFactor) -> Result<()> {
        Ok(())
    }

    fn enter_expr(&mut self, _: &Expr) -> Result<()> {
        Ok(())
    }

    fn leave_expr(&mut self, _: &Expr) -> Result<()> {
        Ok(())
    }
}

/// A syntax tree that can be traversed.
pub trait Tree {
    /// Traverses the tree with a read-only visitor, and stops at its first error.
    fn read(&self, reader: &mut dyn ReadingVisitor) -> Result<()>;
    /// Traverses the tree with a visitor that may rewrite it, and stops at its first error.
    fn change(&mut self, changer: &mut dyn RewritingVisitor) -> Result<()>;
}

macro_rules! tree {
    ($($tree:ty),*) => {$(
        impl Tree for $tree {
            fn read(&self, reader: &mut dyn ReadingVisitor) -> Result<()> {
                outcome(Visit::visit(self, &mut Reading(reader)))
            }

            fn change(&mut self, changer: &mut dyn RewritingVisitor) -> Result<()> {
                outcome(VisitMut::visit(self, &mut Changing(changer)))
            }
        }
    )*};
}

tree!(Expr, Fetch, LimitClause, NamedWindowDefinition, OnInsert, Query, SelectItem, Statement, TableWithJoins, With);

macro_rules! trees {
    ($($trees:ident)*) => {$(
        impl<T: Tree> Tree for $trees<T> {
            fn read(&self, reader: &mut dyn ReadingVisitor) -> Result<()> {
                self.iter().try_for_each(|tree| tree.read(reader))
            }

            fn change(&mut self, changer: &mut dyn RewritingVisitor) -> Result<()> {
                self.iter_mut().try_for_each(|tree| tree.change(changer))
            }
        }
    )*};
}

trees!(Option Vec);

impl<T: Tree> Tree for Box<T> {
    fn read(&self, reader: &mut dyn ReadingVisitor) -> Result<()> {
        (**self).read(reader)
    }

    fn change(&mut self, changer: &mut dyn RewritingVisitor) -> Result<()> {
        (**self).change(changer)
    }
}

/// Traverses a tree with a visitor that may rewrite it.
///
/// Errors: those of `changer`.
pub fn change(tree: &mut impl Tree, changer: &mut dyn RewritingVisitor) -> Result<()> {
    tree.change(changer)
}

/// Traverses a tree with a read-only visitor.
///
/// Errors: those of `reader`.
pub fn read(tree: &impl Tree, reader: &mut dyn ReadingVisitor) -> Result<()> {
    tree.read(reader)
}

fn flow(result: Result<()>) -> ControlFlow<Error> {
    model::budget::checkpoint();
    match result {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(error),
    }
}

fn outcome(flow: ControlFlow<Error>) -> Result<()> {
    match flow {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(error),
    }
}

struct Changing<'a>(&'a mut dyn RewritingVisitor);

impl VisitorMut for Changing<'_> {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        flow(self.0.enter_query(query))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        flow(self.0.leave_query(query))
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        flow(self.0.enter_select(select))
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        flow(self.0.leave_select(select))
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        flow(self.0.enter_table(factor))
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        flow(self.0.leave_table(factor))
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        flow(self.0.enter_expr(expr))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        flow(self.0.leave_expr(expr))
    }

    fn pre_visit_value(&mut self, value: &mut ValueWithSpan) -> ControlFlow<Error> {
        flow(self.0.enter_value(value))
    }
}

struct Reading<'a>(&'a mut dyn ReadingVisitor);

impl ast::Visitor for Reading<'_> {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        flow(self.0.enter_query(query))
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Error> {
        flow(self.0.enter_select(select))
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        flow(self.0.leave_query(query))
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Error> {
        flow(self.0.enter_table(factor))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Error> {
        flow(self.0.enter_expr(expr))
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Error> {
        flow(self.0.leave_expr(expr))
    }
}
