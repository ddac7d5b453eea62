//! Runs the cached plans of routines' statements, within the client's call.

use super::ClusterAdapter;
use super::writer::shortly_before;
use crate::query::plan_run::{Attempt, PlanRun};
use crate::query::{SqlRuntime, Tally};
use async_trait::async_trait;
use light::planner::unsupported;
use model::{Result, Value};
use sql::front::prepared::{PlanRunner, Prepared};
use sql::result::StatementResult;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

struct RoutinePlans(ClusterAdapter);

impl fmt::Debug for RoutinePlans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RoutinePlans")
    }
}

impl ClusterAdapter {
    /// None for the statement of a migration, whose writes carry its receipt.
    pub fn plan_runner(&self) -> Option<Arc<dyn PlanRunner>> {
        let adapter = Self { is_for_body: true, ..self.with_admission(self.admission.for_next_statement()) };
        self.once.is_none().then(|| Arc::new(RoutinePlans(adapter)) as Arc<dyn PlanRunner>)
    }

    /// Returns a function that tells how often the routines of the call have planned a statement.
    pub fn watch_plannings(&self) -> impl Fn() -> u64 + use<> {
        let call = Arc::clone(&self.call);
        move || call.plannings.load(Relaxed)
    }
}

#[async_trait]
impl PlanRunner for RoutinePlans {
    async fn run(
        &self,
        prepared: Arc<Prepared>,
        version: u64,
        arguments: Vec<Value>,
        deadline: Instant,
    ) -> Result<Option<StatementResult>> {
        let (client, rows_read) = (self.0.client_session.clone(), self.0.rows_read());
        let work = self.0.in_statement(move |statement| {
            let (bounds, tally) = (&SqlRuntime::get()?.bounds, Tally::default());
            if statement.transaction.has_draft() || bounds.memory_bytes_max.load(Relaxed) < light::BYTES_MAX {
                return Ok(None);
            }
            let run = PlanRun::new(statement, client.as_deref(), arguments, shortly_before(deadline), &tally);
            let attempt = run.with_retries(|snapshot| match snapshot.schema_version == version {
                true => run.attempt(&prepared, snapshot),
                false => Ok(Attempt::Declined(unsupported("the schema has changed"))),
            });
            rows_read.fetch_add(tally.rows_read.get(), Relaxed);
            let Attempt::Done(result) = attempt? else { return Ok(None) };
            if prepared.target().is_some() {
                return statement.check_constraints(run.deadline).map(|()| Some(result));
            }
            Ok(Some(result).filter(|it| it.returned_or_changed_rows() <= bounds.rows_max.load(Relaxed) as u64))
        });
        work.await
    }

    fn count_planning(&self) {
        self.0.call.plannings.fetch_add(1, Relaxed);
    }
}
