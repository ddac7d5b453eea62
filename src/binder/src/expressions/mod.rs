//! Binds each form of an expression. Most become calls of entries, as PostgreSQL's grammar defines them.

mod aggregates;
mod calls;
mod casts;
mod catalog_calls;
mod comparisons;
mod conditionals;
mod containers;
mod hypothetical_sets;
mod iproto;
mod keyword_calls;
mod lenient;
mod literals;
mod names;
mod sequences;
mod subqueries;
mod windows;

pub use calls::{argument_list, check_plain_call, function_name, is_keyword};
pub use casts::written_type;
pub use keyword_calls::trim_function;
pub use literals::untyped;

use crate::Binder;
use crate::errors::{mismatch, unsupported};
use crate::relation::{Computed, SubqueryKind};
use comparisons::Quantifier;
use model::Result;
use scalar::types::Category;
use scalar::{Expr, Operation, Type};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

pub fn without_parentheses(mut expr: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// Whether an expression reads the result of one of these calls.
pub fn reads_any<T>(expr: &Expr, calls: &[Computed<T>]) -> bool {
    // Columns get rising numbers, so the calls are sorted.
    let is_listed = |id| calls.binary_search_by_key(&id, |call| call.column).is_ok();
    !calls.is_empty() && expr.nodes().any(|node| matches!(node.operation, Operation::Column(id) if is_listed(id)))
}

fn operator_name(operator: &BinaryOperator) -> String {
    match operator {
        BinaryOperator::PGCustomBinaryOperator(parts) => match &parts[..] {
            [schema, name] if schema == "pg_catalog" => name.clone(),
            _ => parts.join("."),
        },
        other => other.to_string(),
    }
}

impl<'a> Binder<'a> {
    pub(crate) fn expr(&mut self, expr: &'a ast::Expr) -> Result<Expr> {
        self.nested(|binder| binder.any_form(without_parentheses(expr)))
    }

    pub(crate) fn exprs(&mut self, exprs: impl IntoIterator<Item = &'a ast::Expr>) -> Result<Vec<Expr>> {
        exprs.into_iter().map(|expr| self.expr(expr)).collect()
    }

    pub(crate) fn condition(&mut self, expr: &'a ast::Expr, form: &str) -> Result<Expr> {
        self.expr(expr).and_then(|bound| self.require(bound, &Type::BOOL, form))
    }

    fn any_form(&mut self, expr: &'a ast::Expr) -> Result<Expr> {
        use ast::Expr as E;
        match expr {
            E::Identifier(name) => self.name(&[name]),
            E::CompoundIdentifier(parts) => self.name(&parts.iter().collect::<Vec<_>>()),
            E::QualifiedWildcard(table, _) => self.whole_row(table),
            E::Value(value) => self.literal(value),
            E::TypedString(typed) => self.typed_literal(typed),
            E::Interval(interval) => self.interval_literal(interval),
            E::Cast {
                kind: ast::CastKind::Cast | ast::CastKind::DoubleColon,
                expr,
                data_type,
                array: false,
                format: None,
            } => self.cast(expr, data_type),
            E::Cast {
                kind: ast::CastKind::TryCast | ast::CastKind::SafeCast,
                expr,
                data_type,
                array: false,
                format: None,
            } if self.catalog.is_lenient() => self.try_cast(expr, data_type),
            E::Prefixed { .. } => self.stored_value(expr),
            E::Collate { expr, collation } => self.collated(expr, collation),
            E::UnaryOp { op, expr: operand } => {
                literals::signed_number(expr).unwrap_or_else(|| self.prefixed(*op, operand))
            }
            E::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } => self.connective(expr, op),
            E::BinaryOp { left, op, right } => self.binary(left, &operator_name(op), right),
            E::IsNull(operand) => self.null_test(operand, false),
            E::IsNotNull(operand) => self.null_test(operand, true),
            E::IsTrue(operand) => self.truth_test(operand, Some(true), false),
            E::IsNotTrue(operand) => self.truth_test(operand, Some(true), true),
            E::IsFalse(operand) => self.truth_test(operand, Some(false), false),
            E::IsNotFalse(operand) => self.truth_test(operand, Some(false), true),
            E::IsUnknown(operand) => self.truth_test(operand, None, false),
            E::IsNotUnknown(operand) => self.truth_test(operand, None, true),
            E::IsDistinctFrom(left, right) => self.is_distinct(left, right, false),
            E::IsNotDistinctFrom(left, right) => self.is_distinct(left, right, true),
            E::Between { expr, negated, low, high } => self.between(expr, [low, high], *negated),
            E::InList { expr, list, negated } => self.in_list(expr, list, *negated),
            E::InSubquery { expr, subquery, negated } => {
                self.compared_subquery(expr, "=", subquery, SubqueryKind::Any).map(|test| test.negated_if(*negated))
            }
            E::AnyOp { left, compare_op, right, .. } => {
                self.quantified(left, &operator_name(compare_op), right, Quantifier::Any)
            }
            E::AllOp { left, compare_op, right } => {
                self.quantified(left, &operator_name(compare_op), right, Quantifier::All)
            }
            E::Exists { subquery, negated } => {
                self.subquery(subquery, SubqueryKind::Exists).map(|test| test.negated_if(*negated))
            }
            E::Subquery(query) => self.subquery(query, SubqueryKind::Scalar),
            E::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            E::Array(array) => self.array(array, None),
            E::Tuple(_) => self.operand(expr).and_then(|row| self.operand_as_value(row)),
            E::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            E::Function(function) => self.function(function).and_then(|call| self.check_digest(expr, call)),
            _ => self.keyword_call(expr),
        }
    }

    fn prefixed(&mut self, operator: UnaryOperator, operand: &'a ast::Expr) -> Result<Expr> {
        if operator == UnaryOperator::Not {
            return Ok(self.condition(operand, "NOT")?.negated_if(true));
        }
        // A plus is part of a literal, as a minus is.
        let operand = if operator == UnaryOperator::Plus { self.expr(operand) } else { self.value(operand) }?;
        self.operator(&operator.to_string(), [operand])
    }

    /// The parser nests a chain of ANDs or ORs as deeply as it is long, so this does not recurse.
    fn connective(&mut self, chain: &'a ast::Expr, operator: &BinaryOperator) -> Result<Expr> {
        let (operation, form) =
            if *operator == BinaryOperator::And { (Operation::And, "AND") } else { (Operation::Or, "OR") };
        let (mut pending, mut operands) = (vec![chain], Vec::new());
        while let Some(next) = pending.pop() {
            match without_parentheses(next) {
                ast::Expr::BinaryOp { left, op, right } if op == operator => pending.extend([&**right, left]),
                operand => operands.push(self.condition(operand, form)?),
            }
        }
        Ok(Expr::predicate(operation, operands))
    }

    /// All collations order by bytes, so the clause is only checked.
    fn collated(&mut self, operand: &'a ast::Expr, collation: &ast::ObjectName) -> Result<Expr> {
        let operand = self.expr(operand)?;
        if !operand.ty.is_unknown() && operand.ty.element().unwrap_or(&operand.ty).category() != Category::STRING {
            return Err(mismatch(format!("collations are not supported by type {}", operand.ty)));
        }
        sql_syntax::collation::check_collation(collation).map(|()| operand)
    }

    /// The rows of such a call would be made even if the form does not evaluate it.
    fn refuse_set_calls(&self, expr: &Expr, form: &str) -> Result<()> {
        let is_allowed = self.catalog.is_lenient() && matches!(form, "CASE" | "COALESCE" | "NVL2");
        if !is_allowed && reads_any(expr, &self.level.set_calls) {
            return Err(unsupported(format_args!("a set-returning function in {form}")).with_hint("call it in FROM"));
        }
        Ok(())
    }
}
