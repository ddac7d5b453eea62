//! Named windows. Each call gets the whole definition of its window, and the WINDOW clause is dropped.
//!
//! The planner resolves window names only in the select list, and also applies them to subqueries there, which have
//! their own windows. It also ignores the name in `OVER (w ORDER BY a)`.

use crate::resolve::Resolver;
use crate::rewrite::ExprCopyBudget;
use model::{Code, Error, Result};
use sql_syntax::fold_case;
use sql_syntax::walk;
use sqlparser::ast::{
    Distinct, Expr, Function, Ident, NamedWindowDefinition, NamedWindowExpr, OrderBy, OrderByKind, Query, Select,
    WindowSpec, WindowType,
};
use std::collections::HashMap;

impl Resolver<'_> {
    /// Replaces the names of windows in a SELECT by their definitions. Its tables have to be in scope.
    ///
    /// Errors: `InvalidStatement` for unknown names, and for clauses that contradict the named window.
    pub fn expand_windows(&mut self, select: &mut Select, order_by: Option<&mut OrderBy>) -> Result<()> {
        let mut definitions = std::mem::take(&mut select.named_window);
        let mut windows = Windows { defined: HashMap::new(), copies: &mut self.copies, depth: 0 };
        definitions.iter().try_for_each(|definition| windows.define(definition))?;
        walk::change(&mut select.projection, &mut windows)?;
        walk::change(&mut select.qualify, &mut windows)?;
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            walk::change(keys, &mut windows)?;
        }
        if let Some(OrderBy { kind: OrderByKind::Expressions(sorts), .. }) = order_by {
            sorts.iter_mut().try_for_each(|sort| walk::change(&mut sort.expr, &mut windows))?;
        }
        // An unknown name is an error even in an unused window.
        self.resolve_exprs(&mut definitions)
    }
}

struct Windows<'a> {
    defined: HashMap<String, WindowSpec>,
    copies: &'a mut ExprCopyBudget,
    /// The current depth in subqueries.
    depth: usize,
}

impl Windows<'_> {
    fn define(&mut self, NamedWindowDefinition(name, definition): &NamedWindowDefinition) -> Result<()> {
        let spec = match definition {
            NamedWindowExpr::NamedWindow(other) => self.copy_of(other)?,
            NamedWindowExpr::WindowSpec(spec) => {
                let mut spec = spec.clone();
                self.complete(&mut spec)?;
                spec
            }
        };
        match self.defined.insert(fold_case(name).text, spec) {
            Some(_) => Err(invalid(name, "is defined more than once")),
            None => Ok(()),
        }
    }

    fn copy_of(&mut self, name: &Ident) -> Result<WindowSpec> {
        let spec = self.defined.get(&fold_case(name).text).ok_or_else(|| {
            invalid(name, "does not exist").with_hint("define it in the WINDOW clause, before the windows that use it")
        })?;
        self.copies.take(&spec.partition_by, 1)?;
        spec.order_by.iter().try_for_each(|sort| self.copies.take(&sort.expr, 1))?;
        Ok(spec.clone())
    }

    /// Gives `(w ...)` the partitions and the order of `w`.
    fn complete(&mut self, spec: &mut WindowSpec) -> Result<()> {
        let Some(name) = spec.window_name.take() else { return Ok(()) };
        let base = self.copy_of(&name)?;
        if !spec.partition_by.is_empty() {
            let error = invalid(&name, "cannot be given another PARTITION BY");
            return Err(error.with_hint("write PARTITION BY in its definition"));
        }
        if !spec.order_by.is_empty() && !base.order_by.is_empty() {
            return Err(invalid(&name, "already has an ORDER BY").with_hint("leave one of them out"));
        }
        if base.window_frame.is_some() {
            let error = invalid(&name, "has a frame, so no other window can be based on it");
            return Err(error.with_hint(format!("write OVER {name} without parentheses")));
        }
        spec.partition_by = base.partition_by;
        spec.order_by.extend(base.order_by);
        Ok(())
    }
}

impl walk::RewritingVisitor for Windows<'_> {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    // Expand on leaving, so that a self-referencing definition does not expand forever.
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let (Expr::Function(Function { over: Some(over), .. }), 0) = (expr, self.depth) else { return Ok(()) };
        match over {
            WindowType::NamedWindow(name) => *over = WindowType::WindowSpec(self.copy_of(name)?),
            WindowType::WindowSpec(spec) => self.complete(spec)?,
        }
        Ok(())
    }
}

fn invalid(window: &Ident, fault: &str) -> Error {
    Error::new(Code::InvalidStatement, format!("window \"{}\" {fault}", fold_case(window).text))
}
