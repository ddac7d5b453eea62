//! Prints trees as SQL that parses back to the same tree, for the stored text of views and expressions.
//!
//! sqlparser prints only the parentheses that are in a tree. Rewrites move and copy expressions without them: a result
//! column replaces its alias, and BETWEEN SYMMETRIC swaps its bounds. So operands get parentheses here, by precedence.

use crate::frame_exclusion::ExcludingBound;
use crate::quoted_names::NameEscaper;
use crate::search_and_cycle::traversals;
use crate::walk::{self, RewritingVisitor};
use model::Result;
use sqlparser::ast::{
    BinaryOperator, CastKind, Expr, Ident, OrderBy, OrderByKind, Query, UnaryOperator, Value, ValueWithSpan,
};
use std::fmt::Display;

/// Prints a query or an expression.
pub fn to_sql(mut tree: impl walk::Tree + Display) -> Result<String> {
    let mut clauses = TraversalClauses(Vec::new());
    walk::change(&mut tree, &mut clauses)?;
    walk::change(&mut tree, &mut Printer)?;
    walk::change(&mut tree, &mut NameEscaper)?;
    let mut bounds = ExcludingBounds { is_found: false };
    walk::change(&mut tree, &mut bounds)?;
    let move_out = |text: String, clauses: &String| {
        model::budget::checkpoint();
        text.replacen(&format!(" ORDER BY \0{clauses}\0)"), &format!(") {clauses}"), 1)
    };
    let text = clauses.0.iter().fold(tree.to_string(), move_out);
    Ok(if bounds.is_found { text.replace("\0 FOLLOWING", "") } else { text })
}

/// The end of a frame with its EXCLUDE is first printed as an offset that ends in a NUL.
struct ExcludingBounds {
    is_found: bool,
}

impl RewritingVisitor for ExcludingBounds {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(text) = ExcludingBound::of(expr).map(|bound| bound.to_string()) {
            *expr = Expr::Identifier(Ident::new(format!("{text}\0")));
            self.is_found = true;
        }
        Ok(())
    }
}

/// SEARCH and CYCLE follow the parenthesis of their query, where the tree has no place. So their text is first printed as
/// its ORDER BY, between two NULs.
struct TraversalClauses(Vec<String>);

impl RewritingVisitor for TraversalClauses {
    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        let clauses: Vec<String> = traversals(query.order_by.as_ref()).iter().map(ToString::to_string).collect();
        if let Some(OrderBy { kind: OrderByKind::Expressions(keys), .. }) = &mut query.order_by
            && !clauses.is_empty()
        {
            let text = clauses.join(" ");
            keys.truncate(1);
            keys[0].expr = Expr::Identifier(Ident::new(format!("\0{text}\0")));
            self.0.push(text);
        }
        Ok(())
    }
}

/// The levels of the parser, from the one that binds least. See `operators` for those that differ from PostgreSQL's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Or,
    And,
    Not,
    /// Its right operand includes a following IS.
    IsDistinct,
    Is,
    Comparison,
    Like,
    Pattern,
    Other,
    Sum,
    Product,
    Power,
    Sign,
    AtTimeZone,
    Collate,
    Cast,
    Primary,
}

fn operator_precedence(op: &BinaryOperator) -> Precedence {
    use BinaryOperator as B;
    match op {
        B::Or => Precedence::Or,
        B::And => Precedence::And,
        B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq => Precedence::Comparison,
        B::PGRegexMatch | B::PGRegexIMatch | B::PGRegexNotMatch | B::PGRegexNotIMatch => Precedence::Pattern,
        B::PGLikeMatch | B::PGILikeMatch | B::PGNotLikeMatch | B::PGNotILikeMatch => Precedence::Pattern,
        B::Plus | B::Minus => Precedence::Sum,
        B::Multiply | B::Divide | B::Modulo => Precedence::Product,
        B::PGExp => Precedence::Power,
        _ => Precedence::Other,
    }
}

fn precedence(expr: &Expr) -> Precedence {
    use Expr as E;
    match expr {
        E::BinaryOp { op, .. } | E::AnyOp { compare_op: op, .. } | E::AllOp { compare_op: op, .. } => {
            operator_precedence(op)
        }
        E::UnaryOp { op: UnaryOperator::Not, .. } | E::Exists { negated: true, .. } => Precedence::Not,
        E::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::Plus, .. } => Precedence::Sign,
        E::UnaryOp { .. } => Precedence::Other,
        E::IsDistinctFrom(..) | E::IsNotDistinctFrom(..) => Precedence::IsDistinct,
        E::IsNull(_) | E::IsTrue(_) | E::IsFalse(_) | E::IsUnknown(_) => Precedence::Is,
        E::IsNotNull(_) | E::IsNotTrue(_) | E::IsNotFalse(_) | E::IsNotUnknown(_) => Precedence::Is,
        E::Between { .. } | E::InList { .. } | E::InSubquery { .. } => Precedence::Like,
        E::Like { .. } | E::ILike { .. } | E::SimilarTo { .. } => Precedence::Like,
        E::Value(ValueWithSpan { value: Value::Number(digits, _), .. }) if digits.starts_with('-') => Precedence::Sign,
        E::AtTimeZone { .. } => Precedence::AtTimeZone,
        E::Collate { .. } => Precedence::Collate,
        E::Cast { kind: CastKind::DoubleColon, .. } => Precedence::Cast,
        _ => Precedence::Primary,
    }
}

fn parenthesize_if(is_needed: bool, operand: &mut Expr) {
    if is_needed {
        *operand = Expr::Nested(Box::new(std::mem::replace(operand, Expr::value(Value::Null))));
    }
}

struct Printer;

impl RewritingVisitor for Printer {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        use Expr as E;
        let own = match precedence(expr) {
            Precedence::IsDistinct => Precedence::Is,
            other => other,
        };
        let left = |operand: &mut Expr| parenthesize_if(precedence(operand) < own, operand);
        let right = |operand: &mut Expr| parenthesize_if(precedence(operand) <= own, operand);
        match expr {
            // These are associative, and long chains of them are balanced trees.
            E::BinaryOp { left: a, op: BinaryOperator::And | BinaryOperator::Or, right: b } => {
                left(a);
                left(b);
            }
            E::BinaryOp { left: a, right: b, .. }
            | E::IsDistinctFrom(a, b)
            | E::IsNotDistinctFrom(a, b)
            | E::Like { expr: a, pattern: b, .. }
            | E::ILike { expr: a, pattern: b, .. }
            | E::SimilarTo { expr: a, pattern: b, .. }
            | E::AtTimeZone { timestamp: a, time_zone: b } => {
                left(a);
                right(b);
            }
            E::Between { expr, low, high, .. } => {
                left(expr);
                right(low);
                right(high);
            }
            E::UnaryOp { op: UnaryOperator::Not, expr: a }
            | E::IsNull(a)
            | E::IsNotNull(a)
            | E::IsTrue(a)
            | E::IsNotTrue(a)
            | E::IsFalse(a)
            | E::IsNotFalse(a)
            | E::IsUnknown(a)
            | E::IsNotUnknown(a)
            | E::InList { expr: a, .. }
            | E::InSubquery { expr: a, .. }
            | E::AnyOp { left: a, .. }
            | E::AllOp { left: a, .. }
            | E::Collate { expr: a, .. }
            | E::Cast { kind: CastKind::DoubleColon, expr: a, .. }
            | E::CompoundFieldAccess { root: a, .. } => left(a),
            // Two signs would be printed as another operator, or as the comment `--`.
            E::UnaryOp { expr, .. } => {
                parenthesize_if(precedence(expr) <= own || precedence(expr) == Precedence::Sign, expr);
            }
            _ => {}
        }
        Ok(())
    }

    /// sqlparser does not escape a quote that follows another one or a backslash, so all are doubled beforehand.
    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        if let Value::SingleQuotedString(text) | Value::NationalStringLiteral(text) = &value.value {
            value.value = Value::SingleQuotedString(text.replace('\'', "''"));
        }
        Ok(())
    }
}
