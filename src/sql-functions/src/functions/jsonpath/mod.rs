//! SQL/JSON paths: the operators `@?` and `@@`, the `jsonb_path_` functions, and the cast to `jsonpath`.
//!
//! A path is a string in a plan. `parse` turns it into a `tree`, which `evaluate` runs against the document of a row.
//! `functions::jsonb` declares the functions, and calls this module for their batches.
//!
//! A short path can take exponential time, and a function cannot be cancelled. So each call counts its steps, and may
//! take only as many as the size of its arguments allows.

mod evaluate;
mod items;
mod numbers;
mod parse;
mod patterns;
mod print;
mod steps;
mod tokens;
mod tree;

use crate::errors::to_datafusion_error;
use crate::functions::each_row;
use crate::functions::json::check_json_size;
use crate::limits::value_size::{LimitedStringBuilder, check_allocation};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::ScalarFunctionArgs;
use evaluate::{Evaluation, MORE_THAN_ONE_ITEM};
use items::Item;
use model::jsonb::{self, Jsonb};
use model::{Code, Error, Result};
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use tree::Path;

/// A call may take this many steps for a batch, and `STEPS_PER_BYTE` more for each byte of its arguments.
const STEPS_PER_CALL: usize = 1_000_000;
const STEPS_PER_BYTE: usize = 64;
const ROW_STEPS_MAX: usize = 10_000_000;
/// A step counts as this much memory, so that the calls of one constraint share a limit.
const STEP_BYTES: usize = 4;

/// The cache is emptied when it would exceed either limit.
const CACHED_PATHS_MAX: usize = 64;
const CACHE_BYTES_MAX: usize = 16 << 20;

thread_local! {
    /// Constraints and routines call a function once for each row, so parsed paths must outlive a call.
    static CACHE: RefCell<HashMap<String, Rc<Path>>> = RefCell::default();
}

fn parsed(text: &str) -> Result<Rc<Path>> {
    CACHE.with_borrow_mut(|cache| {
        if let Some(known) = cache.get(text) {
            return Ok(Rc::clone(known));
        }
        let path = Rc::new(parse::parse(text)?);
        let bytes = path.bytes + cache.values().map(|known| known.bytes).sum::<usize>();
        if cache.len() >= CACHED_PATHS_MAX || bytes > CACHE_BYTES_MAX {
            cache.clear();
        }
        cache.insert(text.to_owned(), Rc::clone(&path));
        Ok(path)
    })
}

/// How a path is called. An operator has no variables, and is silent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// `(document, path [, variables [, is_silent]])`
    Function,
    Operator,
}

/// The evaluations of one batch.
struct Call<'a> {
    args: &'a [ArrayRef],
    form: Form,
    steps_left: usize,
}

impl<'a> Call<'a> {
    fn new(args: &'a [ArrayRef], form: Form) -> Self {
        Self { args, form, steps_left: STEPS_PER_CALL }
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
        let value = |at: usize| Jsonb::parse(text(at)).map_err(|error| to_datafusion_error(error.into()));
        let (document, path, variables) = (value(0)?, parsed(text(1)).map_err(to_datafusion_error)?, value(2)?);
        if !matches!(variables, Jsonb::Object(_)) {
            return Err(to_datafusion_error(jsonb::Error::Operand("the variables of a path must be an object").into()));
        }
        let is_silent = self.form == Form::Operator || args.get(3).is_some_and(|it| it.as_boolean().value(row));
        let bytes: usize = (0..3).map(|at| text(at).len()).sum();
        self.steps_left = self.steps_left.saturating_add(bytes.saturating_mul(STEPS_PER_BYTE));
        let steps_max = self.steps_left.min(ROW_STEPS_MAX);
        let variables = (self.form == Form::Function).then_some(&variables);
        let mut evaluation = Evaluation::new(&path, &document, variables, steps_max);
        let result = read(&mut evaluation, is_silent);
        let steps = steps_max - evaluation.steps_left;
        self.steps_left -= steps;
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
    Call::new(args, form).booleans(|evaluation, is_silent| {
        let items = evaluation.select(is_silent)?;
        match items.first().filter(|_| items.len() == 1).and_then(Item::value) {
            Some(Jsonb::Boolean(truth)) => Ok(Some(*truth)),
            Some(Jsonb::Null) => Ok(None),
            _ if is_silent => Ok(None),
            _ => Err(Error::precise(Code::WrongType, MORE_THAN_ONE_ITEM, "a JSON path must give a single boolean")),
        }
    })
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
        let path = parsed(args[0].as_string_view().value(row)).map_err(to_datafusion_error)?;
        let text = print::to_text(&path);
        results.reserve(text.len()).map(|()| results.builder.append_value(text))
    })
}
