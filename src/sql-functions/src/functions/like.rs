//! LIKE with a long or computed pattern. Arrow compiles each pattern to a regular expression and matches a whole batch
//! without a pause. This call checks the budget, and turns back into LIKE if its pattern proves to be a short constant.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, wrong_types_error};
use crate::limits::check_budget;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanBuilder};
use datafusion::arrow::compute::kernels::comparison::{ilike, like};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{BinaryExpr, Expr, Like, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use model::letter_case;
use model::program::is_like_within_budget;
use std::sync::{Arc, LazyLock};

const NAME: &str = "checked_like";
const SHORT_PATTERN_BYTES: usize = 256;
const ROWS_PER_CHECK: usize = 128;

static FUNCTION: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [_, _, DataType::Boolean] => Ok(vec![DataType::Utf8View, DataType::Utf8View, DataType::Boolean]),
        _ => wrong_types_error(NAME),
    };
    let returns = |args: &ReturnFieldArgs<'_>| {
        Ok(Field::new("", DataType::Boolean, args.arg_fields.iter().any(|field| field.is_nullable())))
    };
    Function::new(NAME, coerce, returns, run).simplified_by(as_plain_like).udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![FUNCTION.clone()]
}

/// Returns the call for a LIKE that needs it.
pub fn as_checked_call(expr: &Expr) -> Option<Expr> {
    let (text, pattern, negated, ignores_case) = match expr {
        Expr::Like(Like { expr, pattern, negated, case_insensitive, escape_char: None }) => {
            (expr, pattern, *negated, *case_insensitive)
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::LikeMatch => (left, right, false, false),
            Operator::NotLikeMatch => (left, right, true, false),
            Operator::ILikeMatch => (left, right, false, true),
            Operator::NotILikeMatch => (left, right, true, true),
            _ => return None,
        },
        _ => return None,
    };
    if is_cheap_constant(pattern, ignores_case) {
        return None;
    }
    let call = FUNCTION.call(vec![Expr::clone(text), Expr::clone(pattern), lit(ignores_case)]);
    Some(if negated { !call } else { call })
}

/// Whether a pattern is short, or is a plain prefix, which may also select a range of an index.
fn is_cheap_constant(pattern: &Expr, ignores_case: bool) -> bool {
    let is_prefix = |text: &str| !ignores_case && !text.trim_end_matches('%').contains(['%', '_']);
    let is_cheap = |text: &str| text.len() <= SHORT_PATTERN_BYTES || is_prefix(text);
    pattern.as_literal().is_some_and(|value| value.try_as_str().flatten().is_none_or(is_cheap))
}

fn as_plain_like(args: &[Expr]) -> Option<Expr> {
    let [text, pattern, ignores_case] = args else { return None };
    let ignores_case = *ignores_case == lit(true);
    let plain = || Like::new(false, Box::new(text.clone()), Box::new(pattern.clone()), None, ignores_case);
    is_cheap_constant(pattern, ignores_case).then(|| Expr::Like(plain()))
}

fn run(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (rows, ignores_case) = (args[0].len(), args[2].as_boolean().true_count() > 0);
    let mut results = BooleanBuilder::with_capacity(rows);
    for first in (0..rows).step_by(ROWS_PER_CHECK) {
        check_budget()?;
        let [texts, patterns] =
            [0, 1].map(|at| args[at].as_string_view().slice(first, ROWS_PER_CHECK.min(rows - first)));
        if patterns.lengths().all(|length| length as usize <= SHORT_PATTERN_BYTES) {
            results.append_array(&if ignores_case { ilike(&texts, &patterns) } else { like(&texts, &patterns) }?);
            continue;
        }
        for (text, pattern) in texts.iter().zip(&patterns) {
            let result = text.zip(pattern).map(|(text, pattern)| match ignores_case {
                true => is_like_within_budget(&letter_case::fold(text), &letter_case::fold(pattern)),
                false => is_like_within_budget(text, pattern),
            });
            results.append_option(result.transpose().map_err(to_datafusion_error)?);
        }
    }
    Ok(Arc::new(results.finish()))
}
