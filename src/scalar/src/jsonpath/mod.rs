//! SQL/JSON paths. `parse` turns the text of a path into a `tree`, which `evaluate` runs against a document.
//!
//! A short path can take exponential time, and a function cannot be cancelled. So each call counts its steps, and may
//! take only as many as the size of its arguments allows.

mod datetime;
mod evaluate;
mod items;
mod numbers;
mod parse;
mod patterns;
mod print;
mod steps;
mod tokens;
mod tree;

pub use evaluate::Evaluation;
pub use items::Item;

use model::Result;
use model::jsonb::{self, Jsonb};
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use tree::Path;

/// A call may take this many steps for a batch, and `STEPS_PER_BYTE` more for each byte of its arguments.
const STEPS_PER_CALL: usize = 1_000_000;
const STEPS_PER_BYTE: usize = 64;
const ROW_STEPS_MAX: usize = 10_000_000;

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

/// Returns a path as PostgreSQL prints it.
///
/// Errors: those of `parse`.
pub fn normalize(text: &str) -> Result<String> {
    parsed(text).map(|path| print::to_text(&path))
}

/// Runs the evaluations of one call, which share its steps.
pub struct Evaluator {
    form: Form,
    steps_left: usize,
}

impl Evaluator {
    pub fn new(form: Form) -> Self {
        Self { form, steps_left: STEPS_PER_CALL }
    }

    /// Calls `read` with the evaluation of a path. Returns its result, and the number of steps that it took.
    ///
    /// Errors: those of parsing the three texts; `WrongType` unless the variables are an object.
    pub fn run<T>(
        &mut self,
        document: &str,
        path: &str,
        variables: &str,
        read: impl FnOnce(&mut Evaluation<'_>) -> T,
    ) -> Result<(T, usize)> {
        let bytes = document.len() + path.len() + variables.len();
        let (document, path, variables) = (Jsonb::parse(document)?, parsed(path)?, Jsonb::parse(variables)?);
        if !matches!(variables, Jsonb::Object(_)) {
            return Err(jsonb::Error::Operand("the variables of a path must be an object").into());
        }
        self.steps_left = self.steps_left.saturating_add(bytes.saturating_mul(STEPS_PER_BYTE));
        let steps_max = self.steps_left.min(ROW_STEPS_MAX);
        let variables = (self.form == Form::Function).then_some(&variables);
        let mut evaluation = Evaluation::new(&path, &document, variables, steps_max);
        let result = read(&mut evaluation);
        let steps = steps_max - evaluation.steps_left;
        self.steps_left -= steps;
        Ok((result, steps))
    }
}
