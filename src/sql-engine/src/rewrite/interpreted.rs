//! Prepares the calls of `sql_syntax::interpreted` for the planner.
//!
//! Volatile calls are numbered before names are resolved. `SELECT f(), f()` then has two different calls, whereas the
//! copies that rewrites make of one call stay equal. Afterwards each distinct callee becomes a function of the query.

use crate::rewrite::typed::cast;
use crate::rewrite::{call, text};
use datafusion::logical_expr::ScalarUDF;
use model::{ColumnType, Result};
use sql_functions::functions::interpreted::{callee_of, function};
use sql_functions::types::type_text;
use sql_syntax::call::CAST_TO_MARKED;
use sql_syntax::interpreted::{Callee, is_volatile_call, typed_result};
use sql_syntax::parts::quoted;
use sql_syntax::types::data_type_of;
use sql_syntax::walk;
use sqlparser::ast::{Distinct, Expr, GroupByExpr, ObjectName, OrderBy, OrderByKind, Query, Select};
use std::sync::Arc;

/// Gives each volatile call its site. Returns whether the query calls any interpreted function.
///
/// A function in a key of GROUP BY, DISTINCT ON or ORDER BY gets no sites, because such a key means an equal
/// expression of the select list.
pub fn number_calls(query: &mut Query) -> Result<bool> {
    let mut keys = Keys(VolatileNames(Vec::new()));
    walk::read(&*query, &mut keys)?;
    let mut numbering = Numbering { in_keys: keys.0.0, count: 0 };
    walk::change(query, &mut numbering)?;
    Ok(numbering.count > 0)
}

/// Replaces the calls of a resolved query with those of the functions that it returns.
pub fn lower_calls(query: &mut Query) -> Result<Vec<Arc<ScalarUDF>>> {
    let mut lowering = Lowering { functions: Vec::new() };
    walk::change(query, &mut lowering)?;
    Ok(lowering.functions)
}

struct VolatileNames(Vec<ObjectName>);

impl walk::ReadingVisitor for VolatileNames {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if let Expr::Function(called) = expr
            && is_volatile_call(&called.name)
        {
            self.0.push(called.name.clone());
        }
        Ok(())
    }
}

/// Collects the volatile functions in keys.
struct Keys(VolatileNames);

impl walk::ReadingVisitor for Keys {
    fn enter_query(&mut self, query: &Query) -> Result<()> {
        let Some(OrderBy { kind: OrderByKind::Expressions(sorts), .. }) = &query.order_by else { return Ok(()) };
        sorts.iter().try_for_each(|sort| walk::read(&sort.expr, &mut self.0))
    }

    fn enter_select(&mut self, select: &Select) -> Result<()> {
        if let GroupByExpr::Expressions(keys, _) = &select.group_by {
            walk::read(keys, &mut self.0)?;
        }
        if let Some(Distinct::On(keys)) = &select.distinct {
            walk::read(keys, &mut self.0)?;
        }
        Ok(())
    }
}

struct Numbering {
    in_keys: Vec<ObjectName>,
    /// The number of calls so far.
    count: usize,
}

impl walk::RewritingVisitor for Numbering {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::Function(called) = expr else { return Ok(()) };
        let Some(callee) = Callee::named(&called.name) else { return Ok(()) };
        self.count += 1;
        if callee.is_volatile && !self.in_keys.contains(&called.name) {
            called.name = Callee { site: Some(self.count), ..callee }.name()?;
        }
        Ok(())
    }
}

struct Lowering {
    functions: Vec<Arc<ScalarUDF>>,
}

impl walk::RewritingVisitor for Lowering {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::Function(called) = expr else { return Ok(()) };
        if let Some(callee) = Callee::named(&called.name) {
            let known = self.functions.iter().position(|known| callee_of(known) == Some(&callee));
            let at = known.unwrap_or(self.functions.len());
            if known.is_none() {
                self.functions.push(function(callee, at));
            }
            called.name = ObjectName::from(vec![quoted(self.functions[at].name())]);
        } else if let Some((ty, value)) = typed_result(called) {
            *expr = with_type_mark(value.clone(), ty)?;
        }
        Ok(())
    }
}

/// Gives a result the mark that a CAST to its type would give it.
fn with_type_mark(value: Expr, ty: ColumnType) -> Result<Expr> {
    let is_marked = |ty: ColumnType| ty.is_json() || ty == ColumnType::Uuid;
    if ty.scalar().is_canonical_text() || ty.element().is_some_and(is_marked) {
        return Ok(call(CAST_TO_MARKED, vec![value, text(&type_text(ty))]));
    }
    if is_marked(ty) || matches!(ty, ColumnType::Char { .. }) {
        return Ok(cast(value, data_type_of(ty)?));
    }
    Ok(value)
}
