//! `regexp_replace`, with PostgreSQL's replacements: `\1` to `\9` are groups, `\&` is the whole match, `\\` a
//! backslash.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, each_row, is_text, text, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use datafusion::arrow::array::{ArrayRef, AsArray, StringViewArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::{Code, Error};
use regex::{Captures, Regex, RegexBuilder};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new("regexp_replace", coerce, text, regexp_replace).udf()]
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types.len() {
        3 | 4 if types.iter().all(is_text) => Ok(vec![DataType::Utf8View; types.len()]),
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
        ReplacementPart::Group(group) => captures.get(*group).map_or("", |found| found.as_str()),
    }
}

/// A regular expression with its flags, and whether all its matches are replaced.
pub struct Pattern {
    pub regex: Regex,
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
        let unreadable = || Error::new(Code::InvalidStatement, "invalid regular expression or flags");
        let (mut builder, mut is_global) = (RegexBuilder::new(pattern), false);
        builder.dot_matches_new_line(true);
        for flag in flags.chars() {
            match flag {
                'g' => is_global = true,
                'c' => drop(builder.case_insensitive(false)),
                'i' => drop(builder.case_insensitive(true)),
                'm' | 'n' => drop(builder.multi_line(true).dot_matches_new_line(false)),
                's' => drop(builder.multi_line(false).dot_matches_new_line(true)),
                'x' => drop(builder.ignore_whitespace(true)),
                _ => return Err(to_datafusion_error(unreadable())),
            }
        }
        let regex = builder.build().map_err(|_| to_datafusion_error(unreadable()))?;
        Ok(Self { regex, is_global })
    }

    /// Returns all matches from a byte offset on, including an empty match directly after another.
    pub fn matches<'a>(&self, text: &'a str, from: usize) -> impl Iterator<Item = Captures<'a>> {
        let mut at = Some(from);
        std::iter::from_fn(move || {
            let captures = self.regex.captures_at(text, at?)?;
            let whole = captures.get_match();
            at = match text[whole.end()..].chars().next() {
                // After an empty match, the next one begins a character later.
                Some(next) if whole.is_empty() => Some(whole.end() + next.len_utf8()),
                None if whole.is_empty() => None,
                _ => Some(whole.end()),
            };
            Some(captures)
        })
    }

    fn replace(&self, text: &str, replacement: &str, texts: &mut LimitedStringBuilder) -> DfResult<()> {
        let (mut result, mut copied) = (String::new(), 0);
        texts.reserve(text.len())?;
        for captures in self.matches(text, 0).take(if self.is_global { usize::MAX } else { 1 }) {
            let whole = captures.get_match();
            texts.reserve(parts(replacement).map(|part| part_text(&part, &captures).len()).sum())?;
            result.push_str(&text[copied..whole.start()]);
            result.extend(parts(replacement).map(|part| part_text(&part, &captures)));
            copied = whole.end();
        }
        result.push_str(&text[copied..]);
        texts.builder.append_value(result);
        Ok(())
    }
}

/// The sizes in bytes by which compiled patterns are classified. The last one is also the maximum in a query.
const SIZES: [usize; 8] = [1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20, 4 << 20, 10 << 20];
/// The approximate size of one state of a compiled pattern.
const STATE_BYTES: usize = 16;

/// The size of a compiled pattern, as upper estimates.
pub struct PatternSize {
    pub bytes: usize,
    /// The number of states that can be active at one position of a string.
    pub states: usize,
}

impl PatternSize {
    /// Errors: `InvalidStatement` for an invalid pattern; `Unsupported` for one that is too large.
    pub fn of(pattern: &str, ignores_whitespace: bool) -> model::Result<Self> {
        let size_class = |is_unicode: bool| {
            let mut builder = regex::bytes::RegexBuilder::new(pattern);
            // Folding the case of Unicode classes is slow, and hardly changes their size.
            builder.unicode(is_unicode).case_insensitive(!is_unicode).ignore_whitespace(ignores_whitespace);
            for bytes in SIZES {
                match builder.size_limit(bytes).build() {
                    Ok(_) => return Ok(bytes),
                    Err(regex::Error::CompiledTooBig(_)) => {}
                    Err(_) => return Err(Error::new(Code::InvalidStatement, "invalid regular expression")),
                }
            }
            Err(light::planner::unsupported("its regular expression is too large"))
        };
        let bytes = size_class(true)?;
        // A Unicode class such as `\w` has hundreds of states, but only one of them is active at a time.
        Ok(Self { bytes, states: size_class(false).unwrap_or(bytes) / STATE_BYTES })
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
    let mut patterns = PatternCache::with_flags(args, 1, 3);
    each_row(args, |row, texts| patterns.for_row(row)?.replace(whole.value(row), replacement.value(row), texts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::value_size::BYTES_MAX;

    fn replaced(text: &str, pattern: &str, replacement: &str, flags: &str) -> DfResult<String> {
        let mut texts = LimitedStringBuilder::new(1);
        Pattern::new(pattern, flags)?.replace(text, replacement, &mut texts)?;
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
