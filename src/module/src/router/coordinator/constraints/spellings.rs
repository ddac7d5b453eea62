//! Translates keys between the ends of a foreign key whose columns store equal values differently.
//!
//! As in PostgreSQL, values are compared in the parent's type. A CHAR ignores trailing spaces, but an index does not.
//! So the TEXT children of a CHAR are searched under several spellings, and a child with another one is refused.

use super::{Cause, ROWS_PER_CHUNK, Relation};
use crate::host::{Deadline, fiber};
use crate::router::coordinator::StatementScope;
use crate::router::coordinator::probes::Search;
use model::constraints::TRAILING_SPACES_MAX;
use model::{Code, ColumnType, Error, Result, Value};
use std::borrow::Cow;
use transactions::cascade::convert_exactly;

fn is_char(ty: ColumnType) -> bool {
    matches!(ty, ColumnType::Char { .. })
}

fn trimmed(value: &Value) -> Value {
    if let Value::Text(text) = value { Value::Text(text.trim_end_matches(' ').to_owned()) } else { value.clone() }
}

impl Relation<'_> {
    /// The child's and the parent's type of a part of the key.
    fn types(&self, part: usize) -> (ColumnType, ColumnType) {
        (self.child.codecs[self.key.columns[part]].ty, self.parent.codecs[self.key.parent_columns[part]].ty)
    }

    fn has_same_keys(&self) -> bool {
        (0..self.key.columns.len()).map(|part| self.types(part)).all(|(own, its)| own.has_same_keys(its))
    }

    /// Returns the parent's form of a child's value. One that the parent cannot hold is found by no search.
    fn referenced_value(&self, part: usize, value: &Value) -> Value {
        let (own, its) = self.types(part);
        let value = if is_char(own) || is_char(its) { trimmed(value) } else { value.clone() };
        if is_char(its) { value.clone().coerce(its).ok() } else { convert_exactly(&value, its) }.unwrap_or(value)
    }

    /// Returns the keys under which the parents of references are stored.
    ///
    /// Errors: `Unsupported` for a child that the deletion of its parent would not find.
    pub(super) fn referenced_keys<'v>(
        &self,
        references: &'v [Vec<Value>],
        cause: Cause,
    ) -> Result<Cow<'v, [Vec<Value>]>> {
        if cause == Cause::LostParent || self.has_same_keys() {
            return Ok(Cow::Borrowed(references));
        }
        let translate = |part: usize, value: &Value| {
            let ((own, its), referenced) = (self.types(part), self.referenced_value(part, value));
            if own.loosely_referenced_length(its).is_none() || self.child_spellings(part, &referenced).contains(value) {
                return Ok(referenced);
            }
            let message = format!(
                "foreign key \"{}\" does not support more than {TRAILING_SPACES_MAX} trailing spaces, unless the \
                 value is padded to {its}",
                self.key.name
            );
            Err(Error::new(Code::Unsupported, message).with_hint("remove them with rtrim"))
        };
        references
            .iter()
            .map(|values| values.iter().enumerate().map(|(part, it)| translate(part, it)).collect::<Result<Vec<_>>>())
            .collect()
    }

    /// Returns the values of a child that reference this value of a parent. A cascade assigns the first.
    pub(super) fn child_spellings(&self, part: usize, value: &Value) -> Vec<Value> {
        let (own, its) = self.types(part);
        if own.has_same_keys(its) || own.has_wide_numbers() || its.has_wide_numbers() || value.is_null() {
            return Vec::from_iter(convert_exactly(value, own));
        }
        let (Value::Text(padded), Some(_)) = (value, own.loosely_referenced_length(its)) else {
            return Vec::from_iter(
                value.clone().coerce(own).ok().filter(|it| self.referenced_value(part, it) == *value),
            );
        };
        let bare = padded.trim_end_matches(' ');
        let counts =
            (0..=TRAILING_SPACES_MAX).chain(Some(padded.len() - bare.len()).filter(|it| *it > TRAILING_SPACES_MAX));
        counts.filter_map(|count| convert_exactly(&Value::Text(bare.to_owned() + &" ".repeat(count)), own)).collect()
    }

    fn child_keys(&self, parent: &[Value]) -> Vec<Vec<Value>> {
        parent.iter().enumerate().fold(vec![Vec::new()], |keys, (part, value)| {
            let spellings = self.child_spellings(part, value);
            keys.iter().flat_map(|key| spellings.chunks(1).map(move |last| [&key[..], last].concat())).collect()
        })
    }
}

impl StatementScope {
    /// Like `search` in the child table, for values that are the keys of parents.
    pub(super) fn search_children(
        &self,
        relation: &Relation<'_>,
        search: &Search<'_>,
        deadline: Deadline,
    ) -> Result<Vec<Vec<Vec<u8>>>> {
        if relation.has_same_keys() {
            return self.search(search, deadline);
        }
        let mut found = vec![Vec::new(); search.values.len()];
        let mut keys = search
            .values
            .iter()
            .enumerate()
            .flat_map(|(at, it)| relation.child_keys(it).into_iter().map(move |key| (at, key)));
        loop {
            let (parents, values): (Vec<usize>, Vec<_>) = keys.by_ref().take(ROWS_PER_CHUNK.get()).unzip();
            for (at, rows) in parents.into_iter().zip(self.search(&Search { values: &values, ..*search }, deadline)?) {
                found[at].extend(rows);
            }
            if values.len() < ROWS_PER_CHUNK.get() {
                return Ok(found);
            }
            fiber::sleep_zero();
        }
    }
}
