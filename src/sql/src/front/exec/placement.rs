//! Executes the statements that change tiers and placement rules.

use crate::front::exec::{Execution, StatementResult, plan_rows};
use crate::front::statement::PlacementStatement;
use model::{Result, msgpack};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

impl Execution<'_> {
    pub(in crate::front) async fn placement(&self, statement: &PlacementStatement) -> Result<StatementResult> {
        let deadline =
            statement.timeout_ms.map_or(self.deadline, |timeout_ms| Instant::now() + Duration::from_millis(timeout_ms));
        self.context.began_writing.store(!statement.is_dry_run, Ordering::Relaxed);
        let lines = self.cluster.change_placement(statement.clone(), deadline).await?;
        if statement.is_dry_run {
            return Ok(plan_rows(&lines));
        }
        if lines.is_empty() {
            return Ok(StatementResult::Count(0));
        }
        let mut out = Vec::new();
        msgpack::write_map_len(&mut out, 2);
        msgpack::write_str(&mut out, "row_count");
        msgpack::write_uint(&mut out, 0);
        msgpack::write_str(&mut out, "warnings");
        msgpack::write_array_len(&mut out, lines.len());
        lines.iter().for_each(|line| msgpack::write_str(&mut out, line));
        Ok(StatementResult::Encoded(out))
    }
}
