//! Constraints that relate a row to rows which may be on other replicasets: foreign keys, and unique indexes without
//! the sharding key. Transactions enforce them.

use crate::ids::TableId;
use crate::{Code, ColumnType, Error, Result, Table};
use serde::{Deserialize, Serialize};

/// A table's part in constraints between rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraints {
    pub foreign_keys: Vec<ForeignKey>,
    /// The tables that have a foreign key to this one, in ascending order.
    pub referenced_by: Vec<TableId>,
    /// The schema version that last added a foreign key from or to this table, or 0 if it has none. A transaction that
    /// has changed the table before has not checked that key, even if it had checked an equal one that was dropped.
    #[serde(default)]
    pub key_added_at: u64,
    pub global_unique: Vec<GlobalUnique>,
    /// DISABLE TRIGGER ALL: writes to this table ignore the foreign keys, from and to it, whose `generation` is lower.
    /// Since format 18.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub disabled_below: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Constraints {
    pub fn is_empty(&self) -> bool {
        self.foreign_keys.is_empty() && self.referenced_by.is_empty() && self.global_unique.is_empty()
    }

    pub(crate) fn is_unset(&self) -> bool {
        self.is_empty() && self.disabled_below == 0
    }

    /// Whether writes to this table check a foreign key from or to it, and run its actions.
    pub fn enforces(&self, key: &ForeignKey) -> bool {
        key.generation >= self.disabled_below
    }

    /// Whether a foreign key is not valid, so that rows may lack their parents.
    pub fn may_have_rows_without_parents(&self) -> bool {
        self.foreign_keys.iter().any(|key| !key.is_valid)
    }

    /// Whether the checks must tell a row's new primary key from a deletion and an unrelated insertion.
    pub fn needs_primary_key_change_tracking(&self) -> bool {
        !self.referenced_by.is_empty() || self.may_have_rows_without_parents()
    }
}

/// A foreign key, as part of the definition of its referencing (child) table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub name: String,
    /// Positions of the referencing columns. The primary key or an index begins with them, in some order.
    pub columns: Vec<usize>,
    pub parent: TableId,
    /// For each of `columns`, the position of the column that it references. Together they are a unique key.
    pub parent_columns: Vec<usize>,
    pub on_delete: ReferentialAction,
    /// The positions within `columns` that ON DELETE SET NULL or SET DEFAULT changes; empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delete_set_parts: Vec<usize>,
    pub on_update: ReferentialAction,
    /// MATCH FULL: the columns must be all NULL or none. Otherwise one NULL exempts the row.
    pub is_match_full: bool,
    pub deferral: Deferral,
    /// Whether the rows that existed when it was added have been checked. New rows are always checked.
    pub is_valid: bool,
    /// The higher `Constraints::disabled_below` of its tables when it was added, so a new key is always enforced. Since
    /// format 18.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub generation: u64,
}

impl ColumnType {
    /// Whether a column of this type can have a foreign key to one of the type `parent`, from format 18 on.
    pub fn can_reference(self, parent: Self) -> bool {
        let is_string = |ty| matches!(ty, Self::Text | Self::Varchar { .. } | Self::Char { .. });
        let is_decimal = |ty| matches!(ty, Self::Decimal { .. } | Self::Numeric { .. });
        self.has_same_keys(parent)
            || is_string(self) && is_string(parent)
            || (self.is_integer() || is_decimal(self)) && is_decimal(parent)
    }

    /// Whether a value of one type is either the same value in the other type, or out of its range.
    pub fn has_same_keys(self, other: Self) -> bool {
        let is_text = |ty| matches!(ty, Self::Text | Self::Varchar { .. });
        let scale = |ty: Self| match ty {
            Self::Decimal { scale, .. } => Some(scale),
            _ => ty.is_integer().then_some(0),
        };
        self == other || scale(self).is_some() && scale(self) == scale(other) || is_text(self) && is_text(other)
    }

    /// The length of `parent`, if that is a CHAR and this type can spell its keys with any number of trailing spaces.
    pub fn loosely_referenced_length(self, parent: Self) -> Option<u32> {
        if let (Self::Text | Self::Varchar { .. }, Self::Char { length }) = (self, parent) {
            Some(length)
        } else {
            None
        }
    }
}

/// A TEXT or VARCHAR that references a CHAR has at most this many trailing spaces, unless it is padded like the CHAR.
/// The children of a parent are searched under each such spelling.
pub const TRAILING_SPACES_MAX: usize = 3;

/// What happens to the referencing rows when the referenced key is deleted or changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferentialAction {
    #[default]
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

/// When a constraint is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    /// At the end of each statement.
    #[default]
    NotDeferrable,
    /// At the end of each statement, unless SET CONSTRAINTS defers it.
    InitiallyImmediate,
    /// At COMMIT, unless SET CONSTRAINTS says otherwise.
    InitiallyDeferred,
}

/// Makes an index unique across all replicasets. The `Index` itself is not marked as unique, because that means that
/// box enforces it, and box sees one replicaset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobalUnique {
    pub index: u32,
    /// Whether the rows that existed when it was added have been checked. New rows are always checked.
    pub is_valid: bool,
}

/// Checks a name in SET CONSTRAINTS.
///
/// Errors: `InvalidStatement` if no table has such a constraint, or if it is to be deferred and cannot be.
pub fn check_settable<'t>(tables: impl Iterator<Item = &'t Table>, name: &str, is_deferred: bool) -> Result<()> {
    let mut owners = tables.filter(|table| table.has_constraint(name)).peekable();
    if owners.peek().is_none() {
        return Err(Error::new(Code::InvalidStatement, format!("there is no constraint \"{name}\"")));
    }
    let mut keys = owners.filter_map(|table| table.foreign_key(name));
    if is_deferred && keys.all(|key| key.deferral == Deferral::NotDeferrable) {
        return Err(Error::new(Code::InvalidStatement, format!("constraint \"{name}\" is not deferrable")));
    }
    Ok(())
}
