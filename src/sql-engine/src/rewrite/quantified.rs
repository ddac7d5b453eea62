//! Rewrites ANY and ALL of an array that is not written as `ARRAY[...]`.
//!
//! | as written               | as planned                                                        |
//! |--------------------------|-------------------------------------------------------------------|
//! | `a = ANY ('{1,2}')`      | `a = ANY (ARRAY['1', '2'])`, whose strings take the type of `a`   |
//! | `a < ALL (t.limits)`     | `compare_with_elements(a, t.limits, '<', TRUE)`                   |
//! | `a LIKE ANY (t.masks)`   | `compare_with_elements(a, t.masks, '~~', FALSE)`                  |

use crate::rewrite::{QueryRewriter, all_of, boolean, call, null, text};
use model::{Code, Error, Result, Value};
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions::{arrays, quantified};
use sql_syntax::literal;
use sqlparser::ast::{Array, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments};

/// Replaces a string after ANY or ALL with the array that it spells.
///
/// Errors: `WrongType` if it spells none.
pub fn expand_array_literal(expr: &mut Expr) -> Result<()> {
    let right = match expr {
        Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } => &mut **right,
        Expr::Like { any: true, pattern, .. } | Expr::ILike { any: true, pattern, .. } => &mut **pattern,
        Expr::Function(function) if function.name.to_string().eq_ignore_ascii_case("all") => {
            let FunctionArguments::List(list) = &mut function.args else { return Ok(()) };
            let [FunctionArg::Unnamed(FunctionArgExpr::Expr(patterns))] = &mut list.args[..] else { return Ok(()) };
            patterns
        }
        _ => return Ok(()),
    };
    if let Some(Ok(Value::Text(written))) = literal::constant_value(right) {
        let elements = arrays::parse_elements(&written).map_err(from_datafusion_error)?;
        let elem = elements.iter().map(|element| element.map_or_else(null, text)).collect();
        *right = Expr::Array(Array { elem, named: true });
    }
    Ok(())
}

/// Whether a comparison must hold for one element of an array, or for all.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Quantifier {
    Any,
    All,
}

impl QueryRewriter<'_> {
    /// Returns the comparison of a value with the elements of an array; None if the right side is a subquery.
    ///
    /// Errors: `Unsupported` for an operator that is neither a comparison nor LIKE.
    pub(super) fn compare_with_elements(
        &self,
        value: &Expr,
        op: &BinaryOperator,
        array: &Expr,
        quantifier: Quantifier,
    ) -> Result<Option<Expr>> {
        if matches!(array, Expr::Subquery(_)) {
            return Ok(None);
        }
        let sign = op.to_string();
        if quantified::operator_named(&sign).is_none() {
            let message = format!("{op} ANY and {op} ALL are supported only with ARRAY[pattern, ...] or a literal");
            return Err(Error::new(Code::Unsupported, message));
        }
        if sign.contains('~') {
            self.require_format_14("LIKE with a computed array")?;
        }
        let is_all = quantifier == Quantifier::All;
        Ok(Some(call(quantified::NAME, vec![value.clone(), array.clone(), text(&sign), boolean(is_all)])))
    }

    /// Rewrites LIKE ANY or LIKE ALL of a computed array.
    ///
    /// Errors: `Unsupported` for a subquery or ESCAPE.
    pub(super) fn like_with_elements(&self, like: &Expr) -> Result<Expr> {
        use BinaryOperator as O;
        let refusal = || Error::new(Code::Unsupported, "LIKE ANY and LIKE ALL take only an array, without ESCAPE");
        let (Expr::Like { negated, expr, pattern, escape_char: None, .. }
        | Expr::ILike { negated, expr, pattern, escape_char: None, .. }) = like
        else {
            return Err(refusal());
        };
        let op = match (matches!(like, Expr::Like { .. }), *negated) {
            (true, false) => O::PGLikeMatch,
            (true, true) => O::PGNotLikeMatch,
            (false, false) => O::PGILikeMatch,
            (false, true) => O::PGNotILikeMatch,
        };
        let (array, quantifier) = all_of(pattern).map_or((&**pattern, Quantifier::Any), |it| (it, Quantifier::All));
        self.compare_with_elements(expr, &op, array, quantifier)?.ok_or_else(refusal)
    }
}
