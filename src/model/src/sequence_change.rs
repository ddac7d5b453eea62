//! Changes of existing sequences and of identity columns, with PostgreSQL's rules for the options of a sequence.

use crate::error::Result;
use crate::sequence::{Sequence, invalid_option};
use crate::types::ColumnType;
use serde::{Deserialize, Serialize};

/// A change that affects only the catalog. Since format 11.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SequenceChange {
    Alter {
        name: String,
        options: SequenceOptions,
    },
    Rename {
        name: String,
        to: String,
    },
    /// OWNED BY a table and its column, or NONE.
    OwnedBy {
        name: String,
        column: Option<(String, String)>,
    },
    Identity {
        table: String,
        column: String,
        change: IdentityChange,
    },
    /// Restarts the sequences that the columns of a table own.
    RestartOwned {
        table: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityChange {
    Add { always: bool, name: Option<String>, options: SequenceOptions },
    Set { always: Option<bool>, options: SequenceOptions },
    Drop { if_exists: bool },
}

/// The options that a statement names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceOptions {
    pub ty: Option<ColumnType>,
    pub increment: Option<i64>,
    pub min: Option<OptionValue>,
    pub max: Option<OptionValue>,
    pub start: Option<i64>,
    pub restart: Option<OptionValue>,
    pub cache: Option<u32>,
    pub cycle: Option<bool>,
    /// Whether a new sequence is ordered unless it has a CACHE. Since format 17.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ordered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OptionValue {
    /// NO MINVALUE, NO MAXVALUE, or RESTART without a value.
    Default,
    Given(i64),
}

impl OptionValue {
    pub fn value_or(self, default: i64) -> i64 {
        match self {
            OptionValue::Default => default,
            OptionValue::Given(value) => value,
        }
    }
}

impl SequenceOptions {
    /// The options of a new sequence before any that its statement names.
    pub fn ordered() -> Self {
        Self { is_ordered: true, ..Self::default() }
    }

    /// Returns a new sequence with these options.
    ///
    /// Errors: as `apply`.
    pub fn create(&self) -> Result<Sequence> {
        let or_default = |limit: Option<OptionValue>| limit.or(Some(OptionValue::Default));
        let options = Self { min: or_default(self.min), max: or_default(self.max), ..self.clone() };
        // Neither limit of this initial sequence is a limit of its type, so `apply` does not move them to the new
        // type's.
        let mut sequence = options.merge(&Sequence { max: 1, ..Sequence::default() });
        sequence.start = self.start.unwrap_or(if sequence.increment < 0 { sequence.max } else { sequence.min });
        checked(sequence)
    }

    /// Returns the definition after ALTER SEQUENCE.
    ///
    /// Errors: `InvalidStatement` with the rule that is broken.
    pub fn apply(&self, before: &Sequence) -> Result<Sequence> {
        checked(self.merge(before))
    }

    fn merge(&self, before: &Sequence) -> Sequence {
        let ty = self.ty.unwrap_or(before.value_type());
        let ((lowest, highest), old_range) = (ty.integer_range(), before.value_type().integer_range());
        let increment = self.increment.unwrap_or(before.increment);
        // A limit that was that of the old type becomes that of the new one.
        let min_follows = self.ty.is_some() && before.min == old_range.0;
        let max_follows = self.ty.is_some() && before.max == old_range.1;
        let min_default = if increment < 0 || min_follows { lowest } else { 1 };
        let max_default = if increment >= 0 || max_follows { highest } else { -1 };
        let limit = |given: Option<OptionValue>, follows: bool, default: i64, old: i64| {
            given.map_or(if follows { default } else { old }, |given| given.value_or(default))
        };
        Sequence {
            id: before.id,
            start: self.start.unwrap_or(before.start),
            increment,
            min: limit(self.min, min_follows, min_default, before.min),
            max: limit(self.max, max_follows, max_default, before.max),
            cache: self.cache.unwrap_or(before.cache),
            ty: (ty != ColumnType::BigInt).then_some(ty),
            cycle: self.cycle.unwrap_or(before.cycle),
            is_ordered: self.cache.is_none() && (self.is_ordered || before.is_ordered),
        }
    }
}

fn checked(sequence: Sequence) -> Result<Sequence> {
    let ty = sequence.value_type();
    if !sequence.fits(ty) {
        let (lowest, highest) = ty.integer_range();
        let message = format!("the limits of a sequence of type {ty} must be between {lowest} and {highest}");
        return Err(invalid_option(message));
    }
    sequence.validate().map(|()| sequence)
}

impl SequenceChange {
    /// The name of the sequence or of the table.
    pub fn object_name(&self) -> &str {
        match self {
            Self::Alter { name, .. } | Self::Rename { name, .. } | Self::OwnedBy { name, .. } => name,
            Self::Identity { table, .. } | Self::RestartOwned { table } => table,
        }
    }

    /// Whether instances must stop using the values that they have leased.
    pub fn ends_leases(&self) -> bool {
        matches!(
            self,
            Self::Alter { .. } | Self::RestartOwned { .. } | Self::Identity { change: IdentityChange::Set { .. }, .. }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_type(ty: ColumnType) -> SequenceOptions {
        SequenceOptions { ty: Some(ty), ..SequenceOptions::default() }
    }

    #[test]
    fn only_a_cache_ends_the_order() {
        let ordered = of_type(ColumnType::Integer).apply(&SequenceOptions::ordered().create().unwrap()).unwrap();
        assert_eq!((ordered.is_ordered, ordered.declared_cache()), (true, 1));
        let cached = SequenceOptions { cache: Some(100), ..SequenceOptions::ordered() };
        assert!(!cached.create().unwrap().is_ordered && !cached.apply(&ordered).unwrap().is_ordered);
    }

    #[test]
    fn default_limits_depend_on_the_direction_and_the_type() {
        assert_eq!(SequenceOptions::default().create().unwrap(), Sequence::default());
        let down = SequenceOptions { increment: Some(-2), ..of_type(ColumnType::SmallInt) }.create().unwrap();
        assert_eq!((down.min, down.max, down.start), (-32_768, -1, -1));
    }

    #[test]
    fn only_the_limits_of_the_old_type_follow_a_new_type() {
        let small = of_type(ColumnType::SmallInt).create().unwrap();
        assert_eq!(of_type(ColumnType::BigInt).apply(&small).unwrap(), Sequence::default());
        let limited = Sequence { max: 40_000, ..Sequence::default() };
        assert_eq!(of_type(ColumnType::Integer).apply(&limited).unwrap().max, 40_000);
        assert!(of_type(ColumnType::SmallInt).apply(&limited).is_err());
    }
}
