//! Enums. A value is stored as its label, and ordered by the label's position in the type.
//!
//! A column's type has the whole definition, so a value is checked without the catalog. To keep `ColumnType` small and
//! `Copy`, each definition is interned: it is allocated once, and stays until the process ends.

use crate::{Code, Error, Result, Value, sqlstate, text};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::{Mutex, PoisonError};

pub const LABELS_MAX: usize = 1_000;
/// The maximum length of a label, as in PostgreSQL.
pub const LABEL_BYTES_MAX: usize = 63;
/// Beyond this size, only the definitions that the catalog has accepted are interned.
const INTERNED_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EnumDefinition {
    pub name: String,
    /// The labels, in the order in which they sort.
    pub labels: Vec<String>,
}

/// The old and the new name of a label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relabeling {
    pub from: String,
    pub to: String,
}

impl Relabeling {
    /// Renames the label in a value of the enum, or in an array of them.
    pub fn apply(&self, value: &mut Value) {
        match value {
            Value::Text(label) if *label == self.from => label.clone_from(&self.to),
            Value::Array(items) => items.iter_mut().for_each(|item| self.apply(item)),
            _ => {}
        }
    }

    /// Whether an SQL text may have the old label in a literal, where its other characters could be escaped.
    pub fn may_be_in(&self, text: &str) -> bool {
        self.from.split(|c: char| !c.is_ascii_alphanumeric()).all(|word| text.contains(word))
    }
}

/// An interned definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(transparent)]
pub struct EnumType(&'static EnumDefinition);

struct Interned {
    definitions: BTreeSet<&'static EnumDefinition>,
    bytes: usize,
}

static INTERNED: Mutex<Interned> = Mutex::new(Interned { definitions: BTreeSet::new(), bytes: 0 });

/// Checks that there is room for another interned definition. Call it before interning one that the catalog has not
/// accepted yet.
///
/// Errors: `LimitExceeded`.
pub fn check_capacity() -> Result<()> {
    if INTERNED.lock().unwrap_or_else(PoisonError::into_inner).bytes <= INTERNED_BYTES_MAX {
        return Ok(());
    }
    let error = Error::new(Code::LimitExceeded, "this instance has seen too many definitions of enums");
    Err(error.with_hint("send the change of the type separately from the statements that use it"))
}

impl EnumDefinition {
    pub fn intern(&self) -> EnumType {
        let mut interned = INTERNED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = interned.definitions.get(self).copied() {
            return EnumType(known);
        }
        let new: &'static Self = Box::leak(Box::new(self.clone()));
        interned.definitions.insert(new);
        interned.bytes +=
            self.labels.iter().chain([&self.name]).map(|it| size_of::<String>() + it.len()).sum::<usize>();
        EnumType(new)
    }

    /// Returns a label's position in the sort order. Errors: `WrongType` if it is not a label of this type.
    pub fn position(&self, label: &str) -> Result<usize> {
        self.labels.iter().position(|known| known == label).ok_or_else(|| {
            let message = format!("invalid input value for enum {self}: {}", text::quoted(label));
            Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, message)
        })
    }

    /// Checks that the labels are distinct, and within the limits on their number and length.
    pub(crate) fn validate(&self) -> Result<()> {
        if self.labels.len() > LABELS_MAX || self.labels.iter().any(|label| label.len() > LABEL_BYTES_MAX) {
            let message = format!("an enum can have at most {LABELS_MAX} labels of at most {LABEL_BYTES_MAX} bytes");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        let mut seen = BTreeSet::new();
        let Some(label) = self.labels.iter().find(|label| !seen.insert(*label)) else { return Ok(()) };
        let message = format!("enum label \"{label}\" already exists");
        Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_OBJECT, message))
    }
}

impl fmt::Display for EnumDefinition {
    /// The name, as SQL reads it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_') {
            true => f.write_str(&self.name),
            false => write!(f, "\"{}\"", self.name.replace('"', "\"\"")),
        }
    }
}

impl Deref for EnumType {
    type Target = EnumDefinition;

    fn deref(&self) -> &EnumDefinition {
        self.0
    }
}

impl<'de> Deserialize<'de> for EnumType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        EnumDefinition::deserialize(deserializer).map(|definition| definition.intern())
    }
}
