//! Compiled regular expressions of both dialects, and `regexp_replace`. In a replacement, `\1` to `\9` are groups, `\&`
//! is the whole match, and `\\` a backslash.

use crate::errors::to_datafusion_error;
use crate::functions::matches::{NUMBER, TEXT, coerce_prefix, number_at_least, start_offset};
use crate::functions::{Function, each_row, text, wrong_types_error};
use crate::limits::check_budget;
use crate::limits::value_size::{LimitedStringBuilder, check_room};
use datafusion::arrow::array::{ArrayRef, AsArray, StringViewArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::{Code, Error, sqlstate};
use scalar::posix::{self, Groups};
use scalar::rust_regex::RustRegex;
use sql_syntax::patterns::POSIX_MARK;
use std::cell::Cell;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new("regexp_replace", coerce, text, regexp_replace).udf()]
}

/// After the replacement come the start position, the match number and the flags, each of which may be left out.
fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [_, _, _, start, ..] if start.is_integer() || types.len() > 4 => {
            coerce_prefix(types, &[TEXT, TEXT, TEXT, NUMBER, NUMBER, TEXT], "regexp_replace")
        }
        [_, _, _, ..] => coerce_prefix(types, &[TEXT, TEXT, TEXT, TEXT], "regexp_replace"),
        _ => wrong_types_error("regexp_replace"),
    }
}

/// A part of a replacement string.
enum ReplacementPart<'a> {
    Text(&'a str),
    Group(usize),
}

/// Parses a replacement string lazily. A backslash before any other character is literal.
fn parts(replacement: &str) -> impl Iterator<Item = ReplacementPart<'_>> {
    let mut left = replacement;
    std::iter::from_fn(move || {
        let (part, taken) = match left.as_bytes() {
            [] => return None,
            [b'\\', b'&', ..] => (ReplacementPart::Group(0), 2),
            [b'\\', digit @ b'1'..=b'9', ..] => (ReplacementPart::Group(usize::from(digit - b'0')), 2),
            [b'\\', b'\\', ..] => (ReplacementPart::Text("\\"), 2),
            [b'\\', ..] => (ReplacementPart::Text("\\"), 1),
            _ => {
                let end = left.find('\\').unwrap_or(left.len());
                (ReplacementPart::Text(&left[..end]), end)
            }
        };
        left = &left[taken..];
        Some(part)
    })
}

/// Returns the text of a part for a match. A group that did not participate is empty.
fn part_text<'a>(part: &ReplacementPart<'a>, captures: &Captures<'a>) -> &'a str {
    match part {
        ReplacementPart::Text(text) => text,
        ReplacementPart::Group(group) => captures.text_of(*group).unwrap_or_default(),
    }
}

/// A match. Group 0 is the whole of it.
pub struct Captures<'t> {
    text: &'t str,
    pub groups: Groups,
}

impl<'t> Captures<'t> {
    pub fn range_of(&self, group: usize) -> Option<Range<usize>> {
        self.groups.get(group)?.clone()
    }

    pub fn text_of(&self, group: usize) -> Option<&'t str> {
        self.text.get(self.range_of(group)?)
    }

    pub fn whole(&self) -> Range<usize> {
        self.range_of(0).unwrap_or_default()
    }
}

/// The steps between two checks of the statement's budget.
const STEPS_PER_CHECK: usize = 1 << 16;

thread_local! {
    static STEPS_LEFT: Cell<Option<usize>> = const { Cell::new(None) };
    static UNCHECKED_STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Limits the steps of all searches in PostgreSQL's dialect, for code that runs without a statement's budget.
pub fn with_step_limit<T>(steps_max: usize, evaluate: impl FnOnce() -> T) -> T {
    struct Restore(Option<usize>);
    impl Drop for Restore {
        fn drop(&mut self) {
            STEPS_LEFT.set(self.0);
        }
    }
    let _restore = Restore(STEPS_LEFT.replace(Some(steps_max)));
    evaluate()
}

/// The error of an expression outside a query that would compute for too long.
pub fn work_limit_error() -> Error {
    let message = "a string is too long for a function in a table's definition or in a procedure that writes";
    Error::new(Code::LimitExceeded, message)
}

fn charge_steps(steps: usize) -> model::Result<()> {
    if let Some(left) = STEPS_LEFT.get() {
        STEPS_LEFT.set(Some(left.checked_sub(steps).ok_or_else(work_limit_error)?));
    }
    check_budget_after(steps)
}

fn check_budget_after(steps: usize) -> model::Result<()> {
    let unchecked = UNCHECKED_STEPS.take() + steps;
    if unchecked >= STEPS_PER_CHECK {
        return Ok(model::budget::check()?);
    }
    UNCHECKED_STEPS.set(unchecked);
    Ok(())
}

/// The approximate size of a pattern's syntax tree, for each byte of its text.
const PARSED_BYTES_PER_BYTE: usize = 256;
/// A search by the `regex` crate keeps two copies of each group's offsets for each state.
const GROUP_BYTES_PER_STATE: usize = 32;

enum Engine {
    Posix(posix::Regex),
    Rust(RustRegex),
}

fn invalid_pattern() -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_REGULAR_EXPRESSION, "invalid regular expression or flags")
}

fn compile_posix(pattern: &str, flags: &str) -> model::Result<posix::Regex> {
    let options = posix::Options::from_flags(flags.chars().filter(|flag| *flag != 'g'));
    posix::Regex::new(
        pattern,
        options.ok_or_else(|| invalid_pattern().with_sqlstate(sqlstate::INVALID_PARAMETER_VALUE))?,
    )
}

/// A regular expression with its flags, and whether all its matches are replaced.
pub struct Pattern {
    engine: Engine,
    pub is_global: bool,
}

/// The patterns that cached plans keep compiled, by their text and flags.
fn precompiled() -> MutexGuard<'static, BTreeMap<(String, String), Weak<Pattern>>> {
    static PRECOMPILED: Mutex<BTreeMap<(String, String), Weak<Pattern>>> = Mutex::new(BTreeMap::new());
    PRECOMPILED.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pattern {
    /// Compiles a pattern for a plan that runs row by row. Functions do not compile it again while the result is kept.
    ///
    /// Errors: `InvalidStatement`.
    pub fn precompile(pattern: &str, flags: &str) -> DfResult<Arc<Self>> {
        let compiled = Self::find_or_compile(pattern, flags)?;
        let mut all = precompiled();
        all.retain(|_, known| known.strong_count() > 0);
        let known = all.entry((pattern.to_owned(), flags.to_owned())).or_insert_with(|| Arc::downgrade(&compiled));
        Ok(known.upgrade().unwrap_or(compiled))
    }

    fn find_or_compile(pattern: &str, flags: &str) -> DfResult<Arc<Self>> {
        let known = precompiled().get(&(pattern.to_owned(), flags.to_owned())).and_then(Weak::upgrade);
        known.map_or_else(|| Self::new(pattern, flags).map(Arc::new), Ok)
    }

    /// Compiles a regular expression with PostgreSQL's flags.
    ///
    /// Errors: `InvalidStatement` for an invalid pattern or flag.
    fn new(pattern: &str, flags: &str) -> DfResult<Self> {
        check_budget()?;
        check_room(pattern.len().saturating_mul(PARSED_BYTES_PER_BYTE))?;
        let engine = match pattern.strip_prefix(POSIX_MARK) {
            // The `regex` crate's own syntax, such as `\p{L}`, has always worked on the PostgreSQL port too.
            Some(pattern) => compile_posix(pattern, flags)
                .map(Engine::Posix)
                .or_else(|error| RustRegex::new(pattern, flags).map(Engine::Rust).ok_or(error)),
            // Only `regexp_like` has these flags, and it gets here only with a mark.
            None if flags.contains(['R', 'U']) => Err(invalid_pattern()),
            None => RustRegex::new(pattern, flags).map(Engine::Rust).ok_or_else(invalid_pattern),
        };
        if let Ok(Engine::Rust(regex)) = &engine {
            check_room(pattern.len().saturating_mul(regex.group_count() * GROUP_BYTES_PER_STATE))?;
        }
        Ok(Self { engine: engine.map_err(to_datafusion_error)?, is_global: flags.contains('g') })
    }

    /// Errors, also of `matches`: those of the statement's budget; `LimitExceeded` under `with_step_limit`.
    pub fn is_match(&self, text: &str) -> model::Result<bool> {
        match &self.engine {
            Engine::Posix(regex) => regex.search(text, &charge_steps)?.is_match(),
            Engine::Rust(regex) => regex.is_match(text, &check_budget_after),
        }
    }

    /// Returns all matches from a byte offset on, including an empty match directly after another. An error is the
    /// last item.
    pub fn matches<'a>(&'a self, text: &'a str, from: usize) -> impl Iterator<Item = DfResult<Captures<'a>>> {
        let (mut at, mut search) = (Some(from).filter(|from| *from <= text.len()), None::<posix::Search<'a>>);
        let mut find = move |from: usize| -> model::Result<Option<Groups>> {
            match &self.engine {
                Engine::Posix(regex) => match &mut search {
                    Some(search) => search.find(from),
                    None => search.insert(regex.search(text, &charge_steps)?).find(from),
                },
                Engine::Rust(regex) => regex.find(text, from, &check_budget_after),
            }
        };
        std::iter::from_fn(move || {
            let found = find(at.take()?).transpose()?.map(|groups| Captures { text, groups });
            at = found.as_ref().ok().map(Captures::whole).and_then(|whole| match whole.is_empty() {
                // After an empty match, the next one begins a character later.
                true => text[whole.end..].chars().next().map(|next| whole.end + next.len_utf8()),
                false => Some(whole.end),
            });
            Some(found.map_err(to_datafusion_error))
        })
    }

    /// Returns the match with a number, counted from 1; all matches for 0.
    pub fn numbered<'a>(
        &'a self,
        text: &'a str,
        from: usize,
        number: usize,
    ) -> impl Iterator<Item = DfResult<Captures<'a>>> {
        let matches = self.matches(text, from).take(if number == 0 { usize::MAX } else { number }).enumerate();
        matches.filter(move |(at, found)| at + 1 >= number || found.is_err()).map(|(_, found)| found)
    }
}

fn replace<'a>(
    text: &str,
    matches: impl Iterator<Item = DfResult<Captures<'a>>>,
    replacement: &'a str,
    texts: &mut LimitedStringBuilder,
) -> DfResult<()> {
    let (mut result, mut copied) = (String::new(), 0);
    texts.reserve(text.len())?;
    for captures in matches {
        let captures = captures?;
        check_budget_after(replacement.len()).map_err(to_datafusion_error)?;
        texts.reserve(parts(replacement).map(|part| part_text(&part, &captures).len()).sum())?;
        result.push_str(&text[copied..captures.whole().start]);
        result.extend(parts(replacement).map(|part| part_text(&part, &captures)));
        copied = captures.whole().end;
    }
    result.push_str(&text[copied..]);
    texts.builder.append_value(result);
    Ok(())
}

/// The approximate size of one state of a compiled pattern.
const POSIX_STATE_BYTES: usize = 128;

/// The size of a compiled pattern, as upper estimates.
pub struct PatternSize {
    pub bytes: usize,
    /// The number of states that can be active at one position of a string; 0 if searches count their own steps.
    pub states: usize,
}

impl PatternSize {
    /// Errors: `InvalidStatement` for an invalid pattern; `Unsupported` for one that is too large.
    pub fn of(pattern: &str, flags: &str) -> model::Result<Self> {
        let marked = pattern.strip_prefix(POSIX_MARK);
        if let Some(Ok(regex)) = marked.map(|pattern| compile_posix(pattern, flags)) {
            return Ok(Self { bytes: regex.state_count() * POSIX_STATE_BYTES, states: 0 });
        }
        let size = scalar::regex_size::RegexSize::of(marked.unwrap_or(pattern), flags.contains('x'))?;
        Ok(Self { bytes: size.bytes, states: size.states })
    }
}

/// The maximum number of compiled regular expressions that are cached for a batch.
const CACHED_MAX: usize = 64;

/// A cache of the compiled regular expressions of a batch.
pub struct PatternCache<'a> {
    patterns: &'a StringViewArray,
    flags: Option<&'a StringViewArray>,
    compiled: HashMap<(&'a str, &'a str), Arc<Pattern>>,
}

impl<'a> PatternCache<'a> {
    /// Takes the patterns from the argument at `at`, and the flags from the next one.
    pub fn new(args: &'a [ArrayRef], at: usize) -> Self {
        Self::with_flags(args, at, at + 1)
    }

    pub fn with_flags(args: &'a [ArrayRef], at: usize, flags_at: usize) -> Self {
        let flags = args.get(flags_at).map(|flags| flags.as_string_view());
        Self { patterns: args[at].as_string_view(), flags, compiled: HashMap::new() }
    }

    /// Returns the compiled pattern of a row, compiling it if it is not cached.
    ///
    /// Errors: `InvalidStatement` for an invalid pattern or flag.
    pub fn for_row(&mut self, row: usize) -> DfResult<&Pattern> {
        let (pattern, flags) = (self.patterns.value(row), self.flags.map_or("", |flags| flags.value(row)));
        if self.compiled.len() == CACHED_MAX && !self.compiled.contains_key(&(pattern, flags)) {
            self.compiled.clear();
        }
        Ok(match self.compiled.entry((pattern, flags)) {
            Entry::Occupied(kept) => kept.into_mut(),
            Entry::Vacant(new) => new.insert(Pattern::find_or_compile(pattern, flags)?),
        })
    }
}

fn regexp_replace(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [whole, replacement] = [0, 2].map(|at| args[at].as_string_view());
    let has_start = args.get(3).is_some_and(|arg| *arg.data_type() == NUMBER);
    let mut patterns = PatternCache::with_flags(args, 1, if has_start { 5 } else { 3 });
    each_row(args, |row, texts| {
        let (text, pattern) = (whole.value(row), patterns.for_row(row)?);
        let from = if has_start { start_offset(args, 3, row)? } else { 0 };
        let number = match args.len() {
            5.. => number_at_least(0, args.get(4), row, "the match number")?,
            _ => usize::from(!pattern.is_global),
        };
        replace(text, pattern.numbered(text, from, number), replacement.value(row), texts)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::value_size::BYTES_MAX;

    fn replaced(text: &str, pattern: &str, replacement: &str, flags: &str) -> DfResult<String> {
        let mut texts = LimitedStringBuilder::new(1);
        let pattern = Pattern::new(pattern, flags)?;
        replace(text, pattern.numbered(text, 0, usize::from(!pattern.is_global)), replacement, &mut texts)?;
        Ok(texts.finish().as_string_view().value(0).to_owned())
    }

    #[test]
    fn a_replacement_can_refer_to_groups() {
        assert_eq!(replaced("ab-cd", "(.)(.)", r"\2\1", "").unwrap(), "ba-cd");
        assert_eq!(replaced("ab-cd", "([a-z])([a-z])", r"\2\1", "g").unwrap(), "ba-dc");
        assert_eq!(replaced("ab", "b", r"<\&>", "").unwrap(), "a<b>");
        assert_eq!(replaced("ab", "b", r"\\1\", "").unwrap(), r"a\1\");
        assert_eq!(replaced("ab", "b", r"\9$1", "").unwrap(), "a$1");
        assert_eq!(replaced("ab", "b", r"\0", "").unwrap(), r"a\0");
        assert_eq!(replaced("ab", "", "-", "g").unwrap(), "-a-b-");
        assert_eq!(replaced("abc", "b*", "-", "g").unwrap(), "-a--c-");
        assert_eq!(replaced("éa", "x*", "-", "g").unwrap(), "-é-a-");
        assert_eq!(replaced("AB", "b", "x", "i").unwrap(), "Ax");
        assert_eq!(replaced("a\nb", ".*", "x", "").unwrap(), "x");
        assert_eq!(replaced("a\nb", ".*$", "x", "n").unwrap(), "x\nb");
        assert!(replaced("a", "a", "", "q").is_err());
    }

    #[test]
    fn the_size_of_results_is_limited() {
        let text = "a".repeat(1 << 10);
        let replacement = "x".repeat(BYTES_MAX >> 10);
        assert!(replaced(&text, "a", &replacement, "").is_ok());
        assert!(replaced(&text, "a", &replacement, "g").is_err());
        assert!(replaced(&text, "a+", &r"\&".repeat(BYTES_MAX >> 10), "g").is_err());
    }
}
