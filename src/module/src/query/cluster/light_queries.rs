//! Runs a plan of the light executor for a worker thread, within the thread's statement.

use super::ClusterAdapter;
use crate::host::{Deadline, logical_clock};
use crate::node;
use crate::query::plan_run::{UNPINNED_EXECUTIONS, WAIT_MS_MAX};
use crate::router;
use crate::router::coordinator::StatementScope;
use crate::router::fragments::{ExecutionReads, SendOptions, StatementHost};
use light::planner::unsupported;
use light::{Abort, Outcome};
use model::{Durability, Result};
use sql::cluster::{LightQuery, LightResult};
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Instant;
use transactions::protocol::SnapshotRef;

impl ClusterAdapter {
    /// Implements `DataReader::run_light`.
    pub(super) async fn run_light_query(&self, query: LightQuery, deadline: Instant) -> Result<Outcome<LightResult>> {
        // Only DataFusion's scans can hide the rows that earlier parts of such a statement have written.
        if self.is_sharing_snapshot() {
            return Ok(Err(Abort::evaluation(unsupported("it is a part of a larger statement"))));
        }
        let snapshot = match query.shares_snapshot_with.clone() {
            Some(tables) => self.pin_for_all_parts(tables, deadline).await?,
            None => None,
        };
        let total = self.rows_read();
        self.in_statement(move |statement| {
            let rows_read = Cell::new(0);
            let outcome = run(statement, &query, snapshot, Deadline::at(deadline), &rows_read);
            total.fetch_add(rows_read.get(), Ordering::Relaxed);
            Ok(outcome)
        })
        .await
    }
}

fn run(
    statement: &StatementScope,
    query: &LightQuery,
    snapshot: Option<SnapshotRef>,
    deadline: Deadline,
    rows_read: &Cell<u64>,
) -> Outcome<LightResult> {
    if query.shares_snapshot_with.is_some() && !logical_clock::cluster_has_transactions() {
        return Err(Abort::evaluation(unsupported("the cluster has no snapshots yet")));
    }
    if query.plan.tables.iter().any(|table| table.is_global()) {
        router::global::await_acknowledged_writes()?;
    }
    let router = router::get()?;
    let routes = if statement.transaction.has_snapshot() { statement.read_routes()? } else { router.routes() };
    let options = SendOptions {
        applied_index: node::raft::applied::applied_index(),
        durability: Durability::Replicated,
        read_deadline: if statement.is_open() { deadline } else { deadline.min(Deadline::after_ms(WAIT_MS_MAX)) },
        write_deadline: deadline,
    };
    let (targets, reads) = (Default::default(), ExecutionReads::at(snapshot).into());
    let host = StatementHost {
        router,
        snapshot: &routes,
        options,
        targets,
        statement,
        client: None,
        reads,
        rows_read,
        slice: Default::default(),
    };
    for _ in 1..UNPINNED_EXECUTIONS {
        match query.run(&host) {
            Err(Abort::RowsChanged) => host.reads.set(ExecutionReads::at(snapshot)),
            outcome => return outcome,
        }
    }
    query.run(&host)
}
