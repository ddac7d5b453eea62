//! Compiles regular expressions, keeps the recent ones, and steps through their matches.
//!
//! A pattern that begins with `(?u)` is in the dialect of the `regex` crate. PostgreSQL rejects that option.

use crate::errors::{check_allocation, invalid_parameter};
use crate::functions::strings::positions::Sequence;
use crate::posix::{self, Groups, Options};
use crate::rust_regex::RustRegex;
use model::Result;
use model::budget::Meter;
use model::text::quoted;
use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

const CACHED_PATTERNS_MAX: usize = 16;
/// The maximum of the states and the bytes of all cached patterns. The latest one stays even if it is larger.
const CACHED_SIZE_MAX: usize = 100_000;

/// The same as `sql_syntax::patterns::RUST_MARK`.
const RUST_MARK: &str = "(?u)";
/// The approximate size of the `regex` crate's syntax tree, for each byte of a pattern.
const PARSED_BYTES_PER_BYTE: usize = 256;
/// A search by that crate keeps two copies of each group's offsets for each state.
const GROUP_BYTES_PER_STATE: usize = 32;

pub enum Regex {
    Posix(posix::Regex),
    Rust(RustRegex),
}

impl Regex {
    fn new(pattern: &str, options: Options, flags: &str) -> Result<Self> {
        let error = match posix::Regex::new(pattern, options) {
            Err(error) if pattern.starts_with(RUST_MARK) => error,
            compiled => return compiled.map(Self::Posix),
        };
        check_allocation(pattern.len().saturating_mul(PARSED_BYTES_PER_BYTE))?;
        let regex = RustRegex::new(pattern, flags).ok_or(error)?;
        check_allocation(pattern.len().saturating_mul(regex.group_count() * GROUP_BYTES_PER_STATE))?;
        Ok(Self::Rust(regex))
    }

    fn state_count(&self) -> usize {
        match self {
            Self::Posix(regex) => regex.state_count(),
            // The crate does not tell, and a pattern may take megabytes.
            Self::Rust(_) => CACHED_SIZE_MAX / 4,
        }
    }
}

struct Compiled {
    pattern: String,
    flags: String,
    regex: Rc<Regex>,
}

thread_local! {
    /// The pattern that was used last is the first.
    static CACHE: RefCell<Vec<Compiled>> = const { RefCell::new(Vec::new()) };
    /// Shared by all searches, so that many short ones also check the budget.
    static METER: RefCell<Meter> = RefCell::default();
}

fn charge(steps: usize) -> Result<()> {
    Ok(METER.with_borrow_mut(|meter| meter.add(steps))?)
}

/// For the functions that do not take the flag `g`.
pub fn compile(pattern: &str, flags: &str) -> Result<Rc<Regex>> {
    compile_with(pattern, Options::from_flags(flags.chars()), flags)
}

/// Also returns whether the flag `g` asks for all matches.
pub fn compile_global(pattern: &str, flags: &str) -> Result<(Rc<Regex>, bool)> {
    let options = Options::from_flags(flags.chars().filter(|flag| *flag != 'g'));
    Ok((compile_with(pattern, options, flags)?, flags.contains('g')))
}

fn compile_with(pattern: &str, options: Option<Options>, flags: &str) -> Result<Rc<Regex>> {
    let invalid = || invalid_parameter(format!("the flags {} are not valid for this function", quoted(flags)));
    let options = options.ok_or_else(invalid)?;
    CACHE.with_borrow_mut(|cache| {
        if let Some(index) = cache.iter().position(|it| it.flags == flags && it.pattern == pattern) {
            cache[..=index].rotate_right(1);
        } else {
            let regex = Rc::new(Regex::new(pattern, options, flags)?);
            charge(regex.state_count())?;
            cache.insert(0, Compiled { pattern: pattern.into(), flags: flags.into(), regex });
            evict(cache);
        }
        Ok(Rc::clone(&cache[0].regex))
    })
}

fn evict(cache: &mut Vec<Compiled>) {
    let mut size = 0;
    let fitting = cache.iter().take_while(|it| {
        size += it.pattern.len() + it.flags.len() + it.regex.state_count();
        size <= CACHED_SIZE_MAX
    });
    cache.truncate(fitting.count().clamp(1, CACHED_PATTERNS_MAX));
}

pub fn is_match(text: &str, pattern: &str, flags: &str) -> Result<bool> {
    match &*compile(pattern, flags)? {
        Regex::Posix(regex) => regex.search(text, &charge)?.is_match(),
        Regex::Rust(regex) => regex.is_match(text, &charge),
    }
}

/// Marks a pattern that only the `regex` crate's dialect accepts. Any other stays, and fails in its call if at all.
pub fn in_either_dialect<'p>(pattern: &'p str, flags: &str) -> Cow<'p, str> {
    let is_valid = |pattern: &str| compile_global(pattern, flags).is_ok();
    let marked =
        (!is_valid(pattern)).then(|| format!("{RUST_MARK}{}", pattern.strip_prefix("***:").unwrap_or(pattern)));
    marked.filter(|marked| is_valid(marked)).map_or(pattern.into(), Cow::Owned)
}

/// Marks a pattern for the `regex` crate's dialect, unless it begins with the mark of either.
pub fn in_rust_dialect(pattern: &str) -> Cow<'_, str> {
    let has_mark = pattern.starts_with(RUST_MARK) || pattern.starts_with("***:");
    if has_mark { pattern.into() } else { format!("{RUST_MARK}{pattern}").into() }
}

/// One match. Its ranges are in bytes.
pub struct Match(Groups);

impl Match {
    pub fn whole(&self) -> Range<usize> {
        self.group(0).unwrap_or_default()
    }

    /// None if there is no such group, or if it took no part.
    pub fn group(&self, number: usize) -> Option<Range<usize>> {
        self.0.get(number)?.clone()
    }

    /// The groups that functions return. For a pattern without groups, that is the whole match.
    pub fn captures(&self) -> &[Option<Range<usize>>] {
        &self.0[usize::from(self.0.len() > 1)..]
    }
}

/// The matches after the first `skipped` characters, which anchors and lookbehinds still see. An error ends them.
pub fn matches<'a>(regex: &'a Regex, text: &'a str, skipped: usize) -> Result<impl Iterator<Item = Result<Match>>> {
    let before = text.split_after(skipped).0;
    let mut from = (before.length() == skipped).then_some(before.len());
    let mut find: Box<dyn FnMut(usize) -> Result<Option<Groups>> + 'a> = match regex {
        Regex::Posix(regex) => {
            let mut search = regex.search(text, &charge)?;
            Box::new(move |from| search.find(from))
        }
        Regex::Rust(regex) => Box::new(move |from| regex.find(text, from, &charge)),
    };
    Ok(std::iter::from_fn(move || {
        let found = find(from.take()?).transpose()?.map(Match);
        from = match found.as_ref().map(Match::whole) {
            // The same empty match must not be found again.
            Ok(whole) if whole.is_empty() => text[whole.end..].chars().next().map(|next| whole.end + next.len_utf8()),
            Ok(whole) => Some(whole.end),
            Err(_) => None,
        };
        Some(found)
    }))
}

/// The match at an index, counted from 0.
pub fn nth_match(regex: &Regex, text: &str, skipped: usize, index: usize) -> Result<Option<Match>> {
    let mut all = matches(regex, text, skipped)?;
    all.by_ref().take(index).try_for_each(|found| found.map(drop))?;
    all.next().transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_keeps_a_pattern_that_is_in_use() {
        let first = compile("a", "").unwrap();
        for number in 0..100 {
            compile(&number.to_string(), "").unwrap();
            assert!(Rc::ptr_eq(&first, &compile("a", "").unwrap()));
        }
        assert!(!Rc::ptr_eq(&first, &compile("a", "i").unwrap()));
        assert_eq!(CACHE.with_borrow(Vec::len), CACHED_PATTERNS_MAX);
        compile(&" ".repeat(CACHED_SIZE_MAX), "x").unwrap();
        assert_eq!(CACHE.with_borrow(Vec::len), 1);
    }
}
