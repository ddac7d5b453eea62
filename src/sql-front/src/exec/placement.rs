//! Executes the statements that change tiers and placement rules.

use crate::exec::Execution;
use model::Result;
use sql_cluster::PlacementStatement;
use sql_cluster::result::StatementResult;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

impl Execution<'_> {
    pub(crate) async fn execute_placement(&self, statement: &PlacementStatement) -> Result<StatementResult> {
        let deadline =
            statement.timeout_ms.map_or(self.deadline, |timeout_ms| Instant::now() + Duration::from_millis(timeout_ms));
        self.context.began_writing.store(!statement.is_dry_run, Ordering::Relaxed);
        let lines = self.cluster.change_placement(statement.clone(), deadline).await?;
        Ok(match lines {
            plan if statement.is_dry_run => StatementResult::of_texts("plan", &plan),
            warnings if warnings.is_empty() => StatementResult::Count(0),
            warnings => StatementResult::Warnings(warnings),
        })
    }
}
