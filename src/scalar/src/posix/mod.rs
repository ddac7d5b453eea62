//! PostgreSQL's regular expressions: its three syntaxes, and its rules for which match and which groups are reported.
//!
//! `parse` builds a tree, and `automaton` a nondeterministic automaton of it. `scan` runs any part of that forwards or
//! backwards, in linear time. A search first finds the whole match; `groups` then divides it among the parts of the
//! pattern. So `(a|ab)(c|bcd)?` finds `abcd` because it is longest, and only then gives `a` to the first group.

mod automaton;
mod brackets;
pub(crate) mod characters;
mod groups;
mod options;
mod parse;
mod scan;
#[cfg(test)]
mod tests;
mod tree;

pub use options::Options;

use automaton::{Automaton, Part};
use model::{Code, Error, Result, sqlstate};
use scan::{Cache, Positions, Route, Scanner};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The byte ranges of a match and of its groups. A group that took no part has none.
pub type Groups = Vec<Option<Range<usize>>>;

/// Receives the steps that a search has made since the last call, and ends it by an error. Their sum depends only on
/// the pattern and the text.
pub type Meter<'m> = &'m dyn Fn(usize) -> Result<()>;

fn invalid(reason: &str) -> Error {
    let message = format!("invalid regular expression: {reason}");
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_REGULAR_EXPRESSION, message)
}

fn too_complex() -> Error {
    invalid("it is too complex")
}

/// A compiled pattern.
pub struct Regex {
    automaton: Automaton,
    whole: Part,
    group_count: usize,
    is_anchored: bool,
    ignores_case: bool,
    /// The transitions that earlier searches have computed. A search takes them, so that threads never wait.
    cache: Mutex<Option<Box<Cache>>>,
}

impl Regex {
    /// Errors: `InvalidStatement` for a pattern that is invalid or too large.
    pub fn new(pattern: &str, mut options: Options) -> Result<Self> {
        let pattern = options.read_prefix(pattern)?;
        let tree = parse::parse(pattern, options)?;
        let (automaton, whole) = Automaton::compile(&tree)?;
        let (group_count, is_anchored) = (tree.groups.len(), tree.root.is_anchored());
        let ignores_case = options.ignores_case;
        Ok(Self { automaton, whole, group_count, is_anchored, ignores_case, cache: Mutex::new(None) })
    }

    pub fn state_count(&self) -> usize {
        self.automaton.forward.len()
    }

    /// Prepares any number of searches in one text.
    ///
    /// Errors, also of the searches: those of `meter`.
    pub fn search<'s>(&'s self, text: &'s str, meter: Meter<'s>) -> Result<Search<'s>> {
        let cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner).take();
        let scanner = Scanner::new(&self.automaton, text, cache, meter)?;
        Ok(Search { regex: self, scanner, starts: None, groups: Vec::new() })
    }
}

/// The searches for one pattern in one text.
pub struct Search<'s> {
    regex: &'s Regex,
    scanner: Scanner<'s>,
    /// The positions at which the automaton finds the start of a match.
    starts: Option<Positions>,
    groups: Groups,
}

impl Search<'_> {
    pub fn is_match(&mut self) -> Result<bool> {
        let Regex { whole, is_anchored, .. } = self.regex;
        if whole.traits.has_references {
            return Ok(self.find(0)?.is_some());
        }
        let route = Route { is_floating: !is_anchored, ..Route::forward(whole.span) };
        let mut is_found = false;
        self.scanner.scan(route, 0..self.scanner.text.len(), |_| {
            is_found = true;
            false
        })?;
        Ok(is_found)
    }

    /// Finds the first match that starts at a byte offset or after it.
    pub fn find(&mut self, mut from: usize) -> Result<Option<Groups>> {
        let (whole, length) = (&self.regex.whole, self.scanner.text.len());
        while let Some(start) = self.next_start(from)? {
            let mut tried = None;
            while let Some(end) = self.next_end(whole, start..length, tried, None)? {
                self.groups = vec![None; self.regex.group_count + 1];
                if self.divide(whole, start..end)? {
                    self.groups[0] = Some(start..end);
                    return Ok(Some(std::mem::take(&mut self.groups)));
                }
                tried = Some(end);
            }
            from = start + 1;
        }
        Ok(None)
    }

    fn next_start(&mut self, from: usize) -> Result<Option<usize>> {
        if self.regex.is_anchored {
            return Ok((from == 0).then_some(0));
        }
        let length = self.scanner.text.len();
        if self.starts.is_none() {
            let route = Route { is_floating: true, ..Route::backward(self.regex.whole.span) };
            self.starts = Some(self.scanner.positions(route, 0..length)?);
        }
        Ok(self.starts.as_ref().and_then(|starts| (from..=length).find(|at| starts.contains(*at))))
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        *self.regex.cache.lock().unwrap_or_else(PoisonError::into_inner) = self.scanner.cache.take();
    }
}
