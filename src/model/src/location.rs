//! Tier placement: the rules that assign a table's rows to tiers, and the statements that change tiers and rules.

use crate::DatabaseId;
use crate::ids::{BucketId, TableId, TierName};
use crate::numeric::column::{is_wide, number_of};
use crate::temporal::MICROS_PER_DAY;
use crate::{Code, ColumnType, Comparand, Error, Result, Value, text};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

/// The buckets of a tier: `offset + 1` to `offset + count`. No two tiers share a bucket id, so the id identifies the
/// tier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierBuckets {
    pub tier: TierName,
    pub offset: u32,
    pub count: u32,
}

impl TierBuckets {
    pub fn contains(&self, bucket: BucketId) -> bool {
        bucket > self.offset && bucket - self.offset <= self.count
    }
}

/// A list or a range of values of one column.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ValueSet {
    /// A list of values, sorted once they are converted to the column's type.
    List(Vec<Value>),
    Range(Bound<Value>, Bound<Value>),
}

fn compare(a: &Value, b: &Value) -> Ordering {
    let order = match (a, b) {
        (Value::Decimal(_), Value::Text(_)) | (Value::Text(_), Value::Decimal(_)) => {
            number_of(a).ok().zip(number_of(b).ok()).map(|(a, b)| a.cmp(&b))
        }
        _ => crate::program::compare_values(a, b).ok().flatten(),
    };
    order.unwrap_or(Ordering::Less)
}

/// Whether the range between two bounds can contain a value.
fn encloses(lower: Bound<&Value>, upper: Bound<&Value>) -> bool {
    match (lower, upper) {
        (Unbounded, _) | (_, Unbounded) => true,
        (Included(lower), Included(upper)) => compare(lower, upper).is_le(),
        (Included(lower) | Excluded(lower), Included(upper) | Excluded(upper)) => compare(lower, upper).is_lt(),
    }
}

/// Whether the bound `outer` admits every value that `inner` does. `outwards` is `Less` for lower bounds.
fn reaches(outer: &Bound<Value>, inner: &Bound<Value>, outwards: Ordering) -> bool {
    match (outer, inner) {
        (Unbounded, _) => true,
        (_, Unbounded) => false,
        (Excluded(outer), Included(inner)) => compare(outer, inner) == outwards,
        (Included(outer) | Excluded(outer), Included(inner) | Excluded(inner)) => compare(inner, outer) != outwards,
    }
}

impl ValueSet {
    pub fn contains(&self, value: &Value) -> bool {
        match self {
            Self::List(values) => values.binary_search_by(|listed| compare(listed, value)).is_ok(),
            Self::Range(lower, upper) => {
                encloses(lower.as_ref(), Included(value)) && encloses(Included(value), upper.as_ref())
            }
        }
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::List(values), set) | (set, Self::List(values)) => values.iter().any(|value| set.contains(value)),
            (Self::Range(a, b), Self::Range(c, d)) => {
                encloses(a.as_ref(), d.as_ref()) && encloses(c.as_ref(), b.as_ref())
            }
        }
    }

    /// Converts the set's values to a column type.
    ///
    /// Errors: `WrongType`, `ValueOutOfRange`; `InvalidStatement` for NULL, a value that would be rounded, or an empty
    /// range.
    pub fn cast_to(&self, ty: ColumnType) -> Result<Self> {
        let invalid = |message| Error::new(Code::InvalidStatement, message);
        let typed = |given: &Value| {
            let value = text::assignment_cast(given.clone(), ty)?;
            let is_rounded = match (given, &value) {
                (Value::Decimal(_) | Value::Double(_), _) | (Value::Text(_), Value::Decimal(_)) => {
                    Comparand::new(given.clone(), ty)?.side.is_ne()
                }
                (Value::Timestamp(at) | Value::TimestampTz(at), Value::Date(_)) => at % MICROS_PER_DAY != 0,
                _ => false,
            };
            // Two wide numbers would be compared as strings.
            if value.is_null() || is_rounded || ty.has_wide_numbers() && is_wide(&value) {
                Err(invalid(format!("{given} is not a valid key of type {ty}")))
            } else {
                Ok(value)
            }
        };
        let bound = |bound: &Bound<Value>| match bound {
            Included(value) => typed(value).map(Included),
            Excluded(value) => typed(value).map(Excluded),
            Unbounded => Ok(Unbounded),
        };
        let set = match self {
            Self::Range(lower, upper) => Self::Range(bound(lower)?, bound(upper)?),
            Self::List(values) => {
                let mut values = values.iter().map(typed).collect::<Result<Vec<_>>>()?;
                values.sort_by(compare);
                values.dedup();
                Self::List(values)
            }
        };
        if set.overlaps(&set) { Ok(set) } else { Err(invalid(format!("no row can satisfy {}", self.to_sql("value")))) }
    }

    /// Formats the set as a condition on a column, for display.
    pub fn to_sql(&self, column: &str) -> String {
        let literal = |value: &Value| match value {
            Value::Integer(_) | Value::Decimal(_) | Value::Double(_) | Value::Boolean(_) | Value::Bytes(_) => {
                value.to_string()
            }
            Value::Text(text) => format!("'{}'", text.replace('\'', "''")),
            other => format!("'{other}'"),
        };
        let side = |(bound, sign): (&Bound<Value>, char)| match bound {
            Included(value) => Some(format!("{column} {sign}= {}", literal(value))),
            Excluded(value) => Some(format!("{column} {sign} {}", literal(value))),
            Unbounded => None,
        };
        match self {
            Self::List(values) => {
                format!("{column} IN ({})", values.iter().map(literal).collect::<Vec<_>>().join(", "))
            }
            Self::Range(lower, upper) => {
                [(lower, '>'), (upper, '<')].into_iter().filter_map(side).collect::<Vec<_>>().join(" AND ")
            }
        }
    }
}

/// A rule that assigns the rows with certain values to a tier.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TierRule {
    pub name: String,
    pub values: ValueSet,
    pub buckets: TierBuckets,
}

/// The mapping from a table's sharding keys to tiers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tiering {
    /// The tier of rows that match no rule.
    pub rest: TierBuckets,
    /// The position, within the sharding key, of the column that all rules test.
    pub part: usize,
    /// The rules, of which no two overlap.
    pub rules: Vec<TierRule>,
}

impl Tiering {
    pub fn new(rest: TierBuckets) -> Self {
        Self { rest, part: 0, rules: Vec::new() }
    }

    /// The tier of rows with this value in the rules' column.
    pub fn tier_of(&self, value: &Value) -> &TierBuckets {
        self.rules.iter().find(|rule| rule.values.contains(value)).map_or(&self.rest, |rule| &rule.buckets)
    }

    /// The tiers that can have rows with these values in the rules' column, each once, in the order of their buckets.
    pub fn tiers_of(&self, values: &ValueSet) -> Vec<&TierBuckets> {
        let mut tiers: Vec<_> = match values {
            ValueSet::List(values) => values.iter().map(|value| self.tier_of(value)).collect(),
            ValueSet::Range(lower, upper) => {
                let takes_all = |rule: &TierRule| {
                    matches!(&rule.values, ValueSet::Range(from, to)
                        if reaches(from, lower, Ordering::Less) && reaches(to, upper, Ordering::Greater))
                };
                let met = self.rules.iter().filter(|rule| rule.values.overlaps(values)).map(|rule| &rule.buckets);
                met.chain((!self.rules.iter().any(takes_all)).then_some(&self.rest)).collect()
            }
        };
        tiers.sort_by_key(|buckets| buckets.offset);
        tiers.dedup();
        tiers
    }

    /// The table's own tier and those of its rules.
    pub fn tiers(&self) -> Vec<&TierBuckets> {
        self.tiers_of(&ValueSet::Range(Unbounded, Unbounded))
    }

    /// Whether both map equal keys to the same tier, ignoring rule names.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let is_within = |one: &Self, other: &Self| {
            let has = |rule: &TierRule| {
                other.rules.iter().any(|its| (&its.values, &its.buckets) == (&rule.values, &rule.buckets))
            };
            one.rules.iter().all(|rule| rule.buckets == one.rest || one.part == other.part && has(rule))
        };
        self.rest == other.rest && is_within(self, other) && is_within(other, self)
    }
}

/// The database of a table, and the tier placement of its rows, including a relocation in progress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableLocation {
    /// The table's current tier placement; None if it has always been in the cluster's first tier.
    pub present: Option<Box<Tiering>>,
    /// During a relocation: the placement of the row copies that must stay invisible.
    pub shadow: Option<Box<Tiering>>,
    /// The table's version when rows last changed their buckets.
    pub switched: u64,
    /// The range of table versions, first and last, whose definitions differ only in tier placement.
    pub alike: (u64, u64),
    /// Whether writes must wait, because the rows are being copied for a new primary key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_frozen: bool,
    /// The id that the table was created with, if a new primary key has moved its rows to a space with another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original_id: Option<TableId>,
    /// Since format 18.
    #[serde(default, skip_serializing_if = "DatabaseId::is_main")]
    pub database: DatabaseId,
}

impl TableLocation {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A change to tiers or placement rules, as SQL requests it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PlacementChange {
    CreateTier {
        name: TierName,
        options: Vec<(String, Value)>,
        if_not_exists: bool,
    },
    /// NULL resets an option.
    AlterTier {
        name: TierName,
        options: Vec<(String, Value)>,
    },
    DropTier {
        name: TierName,
        if_exists: bool,
    },
    Relocate {
        tables: Vec<String>,
        change: TieringChange,
    },
    CancelMove {
        tables: Vec<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TieringChange {
    SetTier(TierName),
    AddRule { name: String, column: String, values: ValueSet, tier: TierName },
    DropRule { name: String, if_exists: bool },
}

impl fmt::Display for PlacementChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateTier { name, .. } => write!(f, "CREATE TIER {name}"),
            Self::AlterTier { name, .. } => write!(f, "ALTER TIER {name}"),
            Self::DropTier { name, .. } => write!(f, "DROP TIER {name}"),
            Self::CancelMove { tables } => write!(f, "ALTER TABLE {} CANCEL MOVE", tables.join(", ")),
            Self::Relocate { tables, change } => {
                write!(f, "ALTER TABLE {} ", tables.join(", "))?;
                match change {
                    TieringChange::SetTier(tier) => write!(f, "SET TIER {tier}"),
                    TieringChange::AddRule { name, .. } => write!(f, "ADD RULE {name}"),
                    TieringChange::DropRule { name, .. } => write!(f, "DROP RULE {name}"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Sets of even numbers, so that there is a value between any two.
    fn sets() -> impl Strategy<Value = ValueSet> {
        let value = || (0..6i64).prop_map(|half| Value::Integer(half * 2));
        let bound = || prop_oneof![value().prop_map(Included), value().prop_map(Excluded), Just(Unbounded)];
        let ranges = (bound(), bound()).prop_map(|(lower, upper)| ValueSet::Range(lower, upper));
        prop_oneof![ranges, proptest::collection::vec(value(), 1..4).prop_map(ValueSet::List)]
            .prop_filter_map("empty", |set| set.cast_to(ColumnType::BigInt).ok())
    }

    #[test]
    fn a_value_that_its_column_would_round_is_refused() {
        let is_key = |value, ty| ValueSet::List(vec![value]).cast_to(ty).is_ok();
        let cents = ColumnType::Decimal { precision: 9, scale: 2 };
        assert!(
            is_key(Value::Timestamp(MICROS_PER_DAY), ColumnType::Date)
                && !is_key(Value::Timestamp(1), ColumnType::Date)
        );
        assert!(is_key(Value::Double(0.5), ColumnType::Real) && !is_key(Value::Double(0.1), ColumnType::Real));
        assert!(is_key(Value::Text("1.50".into()), cents) && !is_key(Value::Text("1.505".into()), cents));
    }

    proptest! {
        #[test]
        fn set_overlap_and_tier_lookup_agree_with_checking_each_value(rule in sets(), queried in sets()) {
            let values: Vec<Value> = (-1..12).map(Value::Integer).filter(|value| queried.contains(value)).collect();
            prop_assert_eq!(rule.overlaps(&queried), values.iter().any(|value| rule.contains(value)));
            let buckets = |tier: &str, offset| TierBuckets { tier: tier.into(), offset, count: 10 };
            let mut tiering = Tiering::new(buckets("default", 0));
            tiering.rules.push(TierRule { name: "r".into(), values: rule, buckets: buckets("eu", 10) });
            prop_assert!(values.iter().all(|value| tiering.tiers_of(&queried).contains(&tiering.tier_of(value))));
        }
    }
}
