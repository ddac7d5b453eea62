//! SQL/JSON paths: the operators `@?` and `@@`, the `jsonb_path_` functions, and the cast to `jsonpath`.
//!
//! A path is a string in a plan, which `scalar::jsonpath` evaluates. `functions::jsonb` declares the functions, and
//! calls this module for their batches.

use crate::errors::to_datafusion_error;
use crate::functions::each_row;
use crate::functions::json::check_json_size;
use crate::limits::value_size::{LimitedStringBuilder, check_allocation};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::ScalarFunctionArgs;
use model::Result;
pub use scalar::jsonpath::Form;
use scalar::jsonpath::{Evaluation, Evaluator, Item};
use std::sync::Arc;

/// A step counts as this much memory, so that the calls of one constraint share a limit.
const STEP_BYTES: usize = 4;

/// The evaluations of one batch.
struct Call<'a> {
    args: &'a [ArrayRef],
    form: Form,
    evaluator: Evaluator,
}

impl<'a> Call<'a> {
    fn new(args: &'a [ArrayRef], form: Form) -> Self {
        Self { args, form, evaluator: Evaluator::new(form) }
    }

    /// Calls `read` with the evaluation of a row, and whether it is silent. Returns None if an argument is NULL.
    fn row<T>(
        &mut self,
        row: usize,
        read: impl FnOnce(&mut Evaluation<'_>, bool) -> DfResult<Option<T>>,
    ) -> DfResult<Option<T>> {
        let args = self.args;
        if args.iter().any(|arg| arg.is_null(row)) {
            return Ok(None);
        }
        let text = |at: usize| args.get(at).map_or("{}", |arg| arg.as_string_view().value(row));
        let is_silent = self.form == Form::Operator || args.get(3).is_some_and(|it| it.as_boolean().value(row));
        let outcome = self.evaluator.run(text(0), text(1), text(2), |evaluation| read(evaluation, is_silent));
        let (result, steps) = outcome.map_err(to_datafusion_error)?;
        check_allocation(steps * STEP_BYTES).and(result)
    }

    fn booleans(mut self, test: fn(&mut Evaluation<'_>, bool) -> Result<Option<bool>>) -> DfResult<ArrayRef> {
        let rows = 0..self.args[0].len();
        let results = rows.map(|row| self.row(row, |it, is_silent| test(it, is_silent).map_err(to_datafusion_error)));
        Ok(Arc::new(results.collect::<DfResult<BooleanArray>>()?))
    }

    /// Builds a string of the items of each row.
    fn strings(
        mut self,
        write: fn(&[Item<'_>], &mut LimitedStringBuilder) -> DfResult<Option<String>>,
    ) -> DfResult<ArrayRef> {
        let mut results = LimitedStringBuilder::new(self.args[0].len());
        for row in 0..self.args[0].len() {
            let text = self.row(row, |evaluation, is_silent| {
                write(&evaluation.select(is_silent).map_err(to_datafusion_error)?, &mut results)
            })?;
            results.builder.append_option(text);
        }
        Ok(results.finish())
    }
}

pub fn exists(args: &[ArrayRef], form: Form) -> DfResult<ArrayRef> {
    Call::new(args, form).booleans(|evaluation, is_silent| evaluation.selects_any(is_silent))
}

pub fn matches(args: &[ArrayRef], form: Form) -> DfResult<ArrayRef> {
    Call::new(args, form).booleans(|evaluation, is_silent| evaluation.matches(is_silent))
}

pub fn query_first(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Call::new(args, Form::Function).strings(|items, results| {
        let first = items.first().map(Item::to_text).transpose().map_err(to_datafusion_error)?;
        results.reserve(first.as_ref().map_or(0, String::len)).map(|()| first)
    })
}

pub fn query_array(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Call::new(args, Form::Function).strings(|items, results| {
        let mut array = String::from("[");
        for (at, item) in items.iter().enumerate() {
            array.push_str(if at > 0 { ", " } else { "" });
            array.push_str(&item.to_text().map_err(to_datafusion_error)?);
            // A path can select a large part many times.
            check_json_size(array.len())?;
        }
        results.reserve(array.len()).map(|()| Some(array + "]"))
    })
}

/// Implements the cast to `jsonpath`.
pub fn normalize(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    each_row(args, |row, results| {
        let text = scalar::jsonpath::normalize(args[0].as_string_view().value(row)).map_err(to_datafusion_error)?;
        results.reserve(text.len()).map(|()| results.builder.append_value(text))
    })
}
