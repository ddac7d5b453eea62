//! The cache of prepared statements, bounded in bytes.
//!
//! A lookup takes two steps. The entry of the normalized text says where each argument occurs. That gives the key of
//! the plan: the text and the session's dialect, with the type or the value of each argument that the plan depends on.
//! If the arguments are of another class than those that this plan was made for, the class extends the key.

use super::Prepared;
use super::parameterize::{Dependency, Usage};
use super::text::NormalizedText;
use crate::cache::StatementCache;
use light::planner::unsupported;
use model::{Error, Result, Value};
use postgres::dialect::Dialect;
use sql_syntax::parameter::ParameterType;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The maximum size of the values in the key of a plan.
const VALUE_BYTES_MAX: usize = 4_096;
/// An estimate of an entry's memory apart from its key, its plans and its arguments.
const ENTRY_BYTES: usize = 1_024;
/// An estimate of the memory that names, result columns and VALUES take for each byte of SQL.
const PLAN_BYTES_PER_TEXT_BYTE: usize = 16;
/// The maximum number of plans of one statement for other classes of arguments. Further classes use the first plan.
const VARIANTS_MAX: u32 = 32;
/// The most executions that are skipped between two attempts.
const SKIPS_MAX: u32 = 1_024;

/// Spaces out the attempts at something that keeps failing. After the first failure in a row one execution is skipped,
/// then 2, 4 and so on, so that one unusual value costs little, and a statement that is always large is rarely tried.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    skips_left: AtomicU32,
    last_skips: AtomicU32,
}

impl Backoff {
    /// Whether this execution should be skipped.
    pub fn skips(&self) -> bool {
        self.skips_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    pub fn on_failure(&self) {
        let skips = (self.last_skips.load(Ordering::Relaxed) * 2).clamp(1, SKIPS_MAX);
        self.last_skips.store(skips, Ordering::Relaxed);
        self.skips_left.store(skips, Ordering::Relaxed);
    }

    pub fn on_success(&self) {
        self.last_skips.store(0, Ordering::Relaxed);
    }
}

/// The outcome of compiling a statement for some arguments.
#[derive(Debug)]
pub struct Compiled {
    /// The version of the definitions that it was compiled for.
    pub version: u64,
    pub(super) usages: Vec<Usage>,
    /// The statement, or the reason why it is not for the light executor.
    pub statement: Result<Arc<Prepared>>,
}

#[derive(Debug)]
enum Entry {
    /// `backoff` counts the compilations that failed for other values of the arguments.
    Text {
        usages: Vec<Usage>,
        backoff: Backoff,
    },
    Plan(Result<Arc<Prepared>>),
}

/// The result of looking a statement up in the plan cache.
pub enum Lookup {
    Hit(Arc<Prepared>),
    /// The statement is not for the light executor, for this reason.
    Refused(Error),
    /// The statement was refused for other values, and is not worth compiling again now.
    Skipped,
    Miss,
}

#[derive(Debug)]
pub struct PlanCache {
    entries: StatementCache<Entry>,
    /// A buffer for the keys of plans.
    key: String,
}

impl PlanCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: StatementCache::new(usize::MAX, bytes_max), key: String::new() }
    }

    /// Whether the text has been compiled for some arguments.
    pub fn contains_text(&mut self, text: &NormalizedText<'_>, version: u64) -> bool {
        self.entries.get(&text.key, version).is_some()
    }

    /// Finds the plan for these arguments. With `may_skip`, a text that keeps being refused is not compiled every time.
    pub fn get(
        &mut self,
        text: &NormalizedText<'_>,
        dialect: Option<Dialect>,
        arguments: &[Value],
        version: u64,
        may_skip: bool,
    ) -> Lookup {
        let Some(of_text) = self.entries.get(&text.key, version).cloned() else { return Lookup::Miss };
        let Entry::Text { usages, backoff } = &*of_text else { return Lookup::Miss };
        if usages.len() + super::text::TIME_ARGUMENTS != arguments.len() {
            return Lookup::Miss;
        }
        if let Err(reason) = write_key(&text.key, dialect, usages, arguments, &mut self.key) {
            return Lookup::Refused(reason);
        }
        match self.plan_under_key(version) {
            Some(Ok(first)) if self.extend_key(&first, arguments) => match self.plan_under_key(version) {
                Some(Ok(variant)) => Lookup::Hit(variant),
                None if first.variant_count.load(Ordering::Relaxed) < VARIANTS_MAX => Lookup::Miss,
                _ => Lookup::Hit(first),
            },
            Some(Ok(first)) => Lookup::Hit(first),
            Some(Err(reason)) => Lookup::Refused(reason),
            None if may_skip && backoff.skips() => Lookup::Skipped,
            None => Lookup::Miss,
        }
    }

    fn plan_under_key(&mut self, version: u64) -> Option<Result<Arc<Prepared>>> {
        match &**self.entries.get(&self.key, version)? {
            Entry::Plan(plan) => Some(plan.clone()),
            Entry::Text { .. } => None,
        }
    }

    /// Adds the class of the arguments to the key, and returns true, unless `first` was made for that class.
    fn extend_key(&mut self, first: &Prepared, arguments: &[Value]) -> bool {
        let class = first.class_of(arguments);
        class != first.class && write!(self.key, "\0{class:x}").is_ok()
    }

    pub fn insert(
        &mut self,
        text: &NormalizedText<'_>,
        dialect: Option<Dialect>,
        arguments: &[Value],
        compiled: Compiled,
    ) {
        let Compiled { version, usages, statement } = compiled;
        let has_key = write_key(&text.key, dialect, &usages, arguments, &mut self.key).is_ok();
        // Unusual values, such as an empty array, change the usages. Lookups must use those that made this key.
        let has_these_usages =
            |entry: &&Arc<Entry>| matches!(&***entry, Entry::Text { usages: known, .. } if *known == usages);
        let of_text = self.entries.get(&text.key, version).filter(has_these_usages).cloned();
        let of_text = of_text.unwrap_or_else(|| {
            let bytes = ENTRY_BYTES / 4 + usages.len();
            let entry = Arc::new(Entry::Text { usages, backoff: Backoff::default() });
            self.entries.insert_sized(&text.key, version, Arc::clone(&entry), bytes);
            entry
        });
        if let Entry::Text { backoff, .. } = &*of_text {
            if statement.is_ok() { backoff.on_success() } else { backoff.on_failure() }
        }
        let plans = statement.as_ref().map_or(0, |prepared| prepared.size_bytes());
        if has_key {
            // A plan that has newer statistics replaces the first one, whatever its class.
            let has_same_statistics = |first: &Arc<Prepared>| match &statement {
                Ok(new) => {
                    first.has_statistics_of(&|table| new.statistics().find(|(own, _)| own.id == table.id)?.1.cloned())
                }
                Err(_) => true,
            };
            if let Some(first) = self.plan_under_key(version).and_then(Result::ok).filter(has_same_statistics)
                && self.extend_key(&first, arguments)
            {
                first.variant_count.fetch_add(1, Ordering::Relaxed);
            }
            let bytes = ENTRY_BYTES + plans + self.key.len() * PLAN_BYTES_PER_TEXT_BYTE;
            self.entries.insert_sized(&self.key, version, Arc::new(Entry::Plan(statement)), bytes);
        }
    }
}

/// Builds the key of a plan. No normalized text contains the NUL that separates its parts.
///
/// Errors: `Unsupported` if the plan depends on large values.
pub(super) fn write_key(
    text: &str,
    dialect: Option<Dialect>,
    usages: &[Usage],
    arguments: &[Value],
    key: &mut String,
) -> Result<()> {
    key.clear();
    key.push_str(text);
    key.push('\0');
    if let Some(dialect) = dialect {
        dialect.write_key(key);
    }
    key.push('\0');
    let digit = |number: u8| char::from(b'0' + number);
    let mut bytes_left = VALUE_BYTES_MAX;
    for (usage, value) in usages.iter().zip(arguments) {
        match usage.dependency(value) {
            Dependency::Nothing => key.push('_'),
            Dependency::Type(ParameterType::Integer) => key.push('i'),
            Dependency::Type(ParameterType::Text { fraction_digits, is_plain_operand }) => {
                key.extend([if is_plain_operand { 'p' } else { 't' }, digit(fraction_digits)])
            }
            Dependency::Type(ParameterType::Decimal { precision, scale }) => {
                key.extend(['d', digit(precision), digit(scale)]);
            }
            Dependency::Type(other) => _ = write!(key, "<{other:?}>"),
            Dependency::Value => {
                bytes_left = bytes_left.checked_sub(light::value::heap_bytes(value)).ok_or_else(|| {
                    unsupported(format!("its plan depends on values of more than {VALUE_BYTES_MAX} bytes"))
                })?;
                _ = write!(key, "={value:?}");
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_in_a_row_double_the_skipped_executions() {
        let backoff = Backoff::default();
        let skipped_after_failure = || {
            backoff.on_failure();
            std::iter::from_fn(|| backoff.skips().then_some(())).count()
        };
        assert_eq!([(); 4].map(|()| skipped_after_failure()), [1, 2, 4, 8]);
        backoff.on_success();
        assert_eq!(skipped_after_failure(), 1);
        assert_eq!((0..20).map(|_| skipped_after_failure()).max(), Some(SKIPS_MAX as usize));
    }
}
