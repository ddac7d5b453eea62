//! A query that a worker thread hands to the light executor.

use light::{Outcome, Plan, RowCounts, Transport};
use model::{TableId, Value};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct LightQuery {
    pub plan: Arc<Plan>,
    pub arguments: Vec<Value>,
    /// If set, later scans of these tables must see the same snapshot.
    pub shares_snapshot_with: Option<Vec<TableId>>,
}

#[derive(Debug)]
pub struct LightResult {
    pub rows: Vec<Vec<Value>>,
    pub counts: RowCounts,
}

impl LightQuery {
    pub fn run(&self, transport: &dyn Transport) -> Outcome<LightResult> {
        let mut rows = Vec::new();
        let counts = self.plan.execute_counting(&self.arguments, transport, &mut |row| {
            rows.push(row.values().cloned().collect());
            Ok(())
        })?;
        Ok(LightResult { rows, counts })
    }
}
