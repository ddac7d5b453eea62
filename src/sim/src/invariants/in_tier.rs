//! A row is stored in the tier that its rule names, and in another tier only while it is being relocated.

use super::CheckResult;
use model::{Table, TierName, Value};

#[derive(Debug, Default)]
pub struct RowsInAssignedTier;

impl RowsInAssignedTier {
    /// Checks that a master in `tier`, with this definition of the table, may store a row with this key.
    pub fn check(&self, tier: &TierName, table: &Table, key: u64) -> CheckResult {
        let (location, value) = (&table.location, Value::Integer(key as i64));
        let allowed: Vec<&TierName> = match &location.present {
            Some(present) => [present].into_iter().chain(&location.shadow).map(|by| &by.tier_of(&value).tier).collect(),
            None => table.tiers(),
        };
        if allowed.contains(&tier) { Ok(()) } else { Err(format!("in_tier: key {key} of {allowed:?} lies in {tier}")) }
    }
}
