//! The operators that search a value: `@>`, `?`, `?|` and `?&`.

use super::{Error, Jsonb, Result, find_key, without_trailing_zeros};
use std::collections::BTreeSet;

/// The maximum work of one containment test, in values visited. Each array or object within an array is tried against
/// all those of the other array, so the work may be the product of the two sizes.
const STEPS_MAX: usize = 10_000_000;
/// This many bytes of a string or a number count as one more step.
const BYTES_PER_STEP: usize = 64;

impl Jsonb<'_> {
    /// Implements `@>`.
    ///
    /// Errors: `Limit`.
    pub fn contains(&self, other: &Jsonb<'_>) -> Result<bool> {
        let mut search = Search { steps_left: STEPS_MAX };
        match self {
            // Only the outermost array contains a bare scalar.
            Self::Array(items) if other.is_scalar() => search.has_items(items, std::slice::from_ref(other)),
            _ => search.contains(self, other),
        }
    }

    /// Returns the strings that `?` finds: the keys of an object, the strings in an array, or a string itself.
    pub fn outermost_strings(&self) -> BTreeSet<&str> {
        match self {
            Self::Object(members) => members.iter().map(|(key, _)| &**key).collect(),
            Self::Array(items) => items.iter().filter_map(Self::as_str).collect(),
            scalar => scalar.as_str().into_iter().collect(),
        }
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }
}

/// A scalar in a form that is the same for equal ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Scalar<'v> {
    Null,
    Boolean(bool),
    Number(&'v str),
    String(&'v str),
}

struct Search {
    steps_left: usize,
}

impl Search {
    fn spend(&mut self, bytes: usize) -> Result<()> {
        let exceeded = Error::Limit("a containment test of jsonb values takes more than 10,000,000 steps");
        self.steps_left = self.steps_left.checked_sub(1 + bytes / BYTES_PER_STEP).ok_or(exceeded)?;
        Ok(())
    }

    /// Counts the visit of a value. Returns None for an array or an object.
    fn visit<'v>(&mut self, value: &'v Jsonb<'_>) -> Result<Option<Scalar<'v>>> {
        let (scalar, bytes) = match value {
            Jsonb::Null => (Some(Scalar::Null), 0),
            Jsonb::Boolean(truth) => (Some(Scalar::Boolean(*truth)), 0),
            Jsonb::Number(number) => (Some(Scalar::Number(without_trailing_zeros(number))), number.len()),
            Jsonb::String(text) => (Some(Scalar::String(text)), text.len()),
            Jsonb::Array(_) | Jsonb::Object(_) => (None, 0),
        };
        self.spend(bytes).map(|()| scalar)
    }

    fn contains(&mut self, whole: &Jsonb<'_>, part: &Jsonb<'_>) -> Result<bool> {
        match (whole, part) {
            (Jsonb::Array(items), Jsonb::Array(wanted)) => self.has_items(items, wanted),
            (Jsonb::Object(members), Jsonb::Object(wanted)) => {
                for (key, value) in wanted {
                    self.spend(key.len())?;
                    let Ok(at) = find_key(members, key) else { return Ok(false) };
                    if !self.contains(&members[at].1, value)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            _ => Ok(whole.is_scalar() && self.visit(whole)? == self.visit(part)?),
        }
    }

    fn has_items(&mut self, items: &[Jsonb<'_>], wanted: &[Jsonb<'_>]) -> Result<bool> {
        let (mut scalars, mut nested) = (BTreeSet::new(), Vec::new());
        for item in items {
            match self.visit(item)? {
                Some(scalar) => _ = scalars.insert(scalar),
                None => nested.push(item),
            }
        }
        for part in wanted {
            let is_found = match self.visit(part)? {
                Some(scalar) => scalars.contains(&scalar),
                None => self.is_in_any(&nested, part)?,
            };
            if !is_found {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn is_in_any(&mut self, candidates: &[&Jsonb<'_>], part: &Jsonb<'_>) -> Result<bool> {
        for candidate in candidates {
            self.spend(0)?;
            if self.contains(candidate, part)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
