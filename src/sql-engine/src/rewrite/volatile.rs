//! Keeps a volatile operand from being evaluated twice, as in `random() < ANY (ARRAY[a, b])`. Comparisons of rows, and
//! with ANY or ALL of a list, are rewritten to several copies of their operands. So volatile calls in them first become
//! arguments, which `plan::semantics::shared_values` computes once.

use crate::rewrite::{all_of, array_items, call, is_text_literal, null, text};
use model::Result;
use sql_functions::functions::markers::{ARGUMENT_FUNCTION, WITH_ARGUMENTS_FUNCTION};
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::walk;
use sqlparser::ast::{CastKind, DataType, Expr, FunctionArguments, Query};

/// Whether the rewrite of an expression copies an operand.
fn copies_operand(expr: &Expr) -> bool {
    let is_row = |mut expr: &Expr| {
        while let Expr::Nested(inner) = expr {
            expr = inner;
        }
        matches!(expr, Expr::Tuple(_))
    };
    match expr {
        Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } => {
            array_items(right).is_some() || is_text_literal(right) || is_row(left)
        }
        Expr::Like { any, pattern, .. } | Expr::ILike { any, pattern, .. } => *any || all_of(pattern).is_some(),
        Expr::InList { expr, .. } | Expr::InSubquery { expr, .. } => is_row(expr),
        Expr::BinaryOp { left, right, .. } => is_row(left) || is_row(right),
        _ => false,
    }
}

/// Turns the volatile calls in operands that a rewrite would copy into arguments, so that each is evaluated once.
pub fn extract_volatile_calls(query: &mut Query, is_aggregate: &dyn Fn(&str) -> bool) -> Result<()> {
    walk::change(query, &mut Operands { is_aggregate })
}

struct Operands<'a> {
    is_aggregate: &'a dyn Fn(&str) -> bool,
}

impl walk::RewritingVisitor for Operands<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        // Skip expressions with aggregates: copies of an aggregate are computed only once anyway.
        if !copies_operand(expr) || ExprRewriteHazards::of(expr, self.is_aggregate).reads_other_rows {
            return Ok(());
        }
        let mut taken = VolatileCalls { depth: 0, passed: Vec::new() };
        walk::change(expr, &mut taken)?;
        if !taken.passed.is_empty() {
            let body = std::mem::replace(expr, null());
            *expr = call(WITH_ARGUMENTS_FUNCTION, std::iter::once(body).chain(taken.passed).collect());
        }
        Ok(())
    }
}

struct VolatileCalls {
    /// The current depth in subqueries, whose functions are evaluated for their own rows.
    depth: usize,
    /// The extracted volatile calls, each preceded by the id that now refers to it.
    passed: Vec<Expr>,
}

impl walk::RewritingVisitor for VolatileCalls {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::Function(function) = &*expr else { return Ok(()) };
        let takes_nothing = matches!(&function.args, FunctionArguments::List(list) if list.args.is_empty());
        if self.depth > 0 || !takes_nothing || !ExprRewriteHazards::of(expr, &|_| false).is_volatile {
            return Ok(());
        }
        let is_uuid = function.name.to_string().to_lowercase().contains("uuid");
        let data_type = if is_uuid { DataType::Text } else { DataType::DoublePrecision };
        let typed = Expr::Cast { kind: CastKind::Cast, expr: Box::new(null()), data_type, array: false, format: None };
        let id = text(&self.passed.len().to_string());
        let reference = call(ARGUMENT_FUNCTION, vec![typed, id.clone()]);
        self.passed.extend([id, std::mem::replace(expr, reference)]);
        Ok(())
    }
}
