//! Preserves the types of procedure variables in statements that the engine runs. A variable becomes a literal there,
//! and some literals lose their type: NULL, JSON, UUIDs, and a small BIGINT in arithmetic. These get a CAST.
//!
//! All others stay plain literals, which the planner needs in window frames and as some arguments of functions.

use crate::front::expand::function::cast;
use crate::front::program::variable;
use crate::front::statement::Statement;
use crate::front::statement::traversal::walk_statement;
pub(in crate::front) use crate::front::statement::traversal::walk_whole_statement;
use crate::syntax::literal;
use generics::walk::{self, RewritingVisitor};
use model::{ColumnType, Result, Value, text};
use sqlparser::ast::{BinaryOperator, Expr};

/// The statement with a CAST around each variable whose value would lose its type.
pub(in crate::front) fn with_types(statement: &Statement, types: &[ColumnType], values: &[Value]) -> Result<Statement> {
    let (mut statement, mut casts) = (statement.clone(), Casts { types, values, usages: Vec::new() });
    // A variable that is assigned directly needs no CAST, because it takes the type of its target.
    let assigned = walk_statement(&mut statement, &mut casts)?;
    let mut computed = assigned.into_iter().filter(|value| variable(value).is_none());
    computed.try_for_each(|value| walk::change(value, &mut casts))?;
    Ok(statement)
}

/// The way in which an expression uses its operands.
#[derive(Clone, Copy, PartialEq)]
enum Usage {
    Arithmetic,
    Comparison,
    /// A comparison with a literal that ends in a space, which a CHAR ignores.
    PaddedComparison,
    Other,
}

fn is_padded(expr: &Expr) -> bool {
    matches!(literal::constant(expr), Some(Ok(Value::Text(text))) if text.ends_with(' '))
}

struct Casts<'a> {
    types: &'a [ColumnType],
    values: &'a [Value],
    /// How each enclosing expression uses its operands, innermost last.
    usages: Vec<Usage>,
}

impl RewritingVisitor for Casts<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        use BinaryOperator as B;
        let place = match expr {
            Expr::Nested(_) => self.usages.last().copied().unwrap_or(Usage::Other),
            Expr::BinaryOp { left, op: B::Eq | B::NotEq, right } if is_padded(left) || is_padded(right) => {
                Usage::PaddedComparison
            }
            Expr::InList { list, .. } if list.iter().any(is_padded) => Usage::PaddedComparison,
            Expr::BinaryOp { op: B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq, .. }
            | Expr::IsDistinctFrom(..)
            | Expr::IsNotDistinctFrom(..)
            | Expr::Between { .. }
            | Expr::InList { .. } => Usage::Comparison,
            Expr::BinaryOp { op: B::Plus | B::Minus | B::Multiply | B::Divide | B::Modulo, .. }
            | Expr::BinaryOp { op: B::PGBitwiseShiftLeft | B::PGBitwiseShiftRight, .. }
            | Expr::UnaryOp { .. } => Usage::Arithmetic,
            _ => Usage::Other,
        };
        self.usages.push(place);
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.usages.pop();
        let Some((ty, value)) = variable(expr).and_then(|at| self.types.get(at).zip(self.values.get(at))) else {
            return Ok(());
        };
        let place = self.usages.last().copied();
        let is_lost = match ty {
            ColumnType::Char { .. } if place == Some(Usage::PaddedComparison) => true,
            // Cast a string variable only if it is NULL and outside a comparison. In a comparison it must take the
            // other side's type, as a quoted literal does.
            ty if text::is_text(*ty) => value.is_null() && place != Some(Usage::Comparison),
            ColumnType::Json | ColumnType::Jsonb | ColumnType::Uuid | ColumnType::Real => true,
            ColumnType::Interval | ColumnType::Inet | ColumnType::Enum(_) | ColumnType::Array(_) => true,
            ColumnType::BigInt | ColumnType::Unsigned => value.is_null() || place == Some(Usage::Arithmetic),
            _ => value.is_null(),
        };
        if is_lost {
            *expr = cast(expr.clone(), *ty)?;
        }
        Ok(())
    }
}
