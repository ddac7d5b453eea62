//! Runs procedures for worker threads.

use super::ClusterAdapter;
use crate::bridge;
use crate::host::Deadline;
use crate::host::audit;
use crate::query::{lua, lua_calls, scripts};
use crate::router::coordinator::StatementScope;
use crate::storage;
use async_trait::async_trait;
use model::{Result, Routine, Value};
use sql::cluster::{RoutineRunner, ScriptInput};
use sql::result::StatementResult;
use std::sync::Arc;
use std::time::Instant;

#[async_trait]
impl RoutineRunner for ClusterAdapter {
    async fn run_script(
        &self,
        routine: &Arc<Routine>,
        definitions: u64,
        input: ScriptInput,
        deadline: Instant,
    ) -> Result<StatementResult> {
        let routine = Arc::clone(routine);
        self.in_statement(move |statement| {
            scripts::run(statement, &routine, definitions, &input, Deadline::at(deadline))
        })
        .await
    }

    async fn run_lua(
        &self,
        routine: &Arc<Routine>,
        definitions: u64,
        arguments: Vec<Value>,
        deadline: Instant,
    ) -> Result<Vec<u8>> {
        let (routine, role) = (Arc::clone(routine), self.role());
        let client = self.client.clone();
        let run = self.work_in_statement(move |caller: &StatementScope| match caller.is_open() {
            true => lua::run_in_transaction(caller, &routine, definitions, arguments, role, Deadline::at(deadline)),
            false => lua::run(&routine, definitions, &arguments, role, Deadline::at(deadline)),
        });
        lua_calls::run_for_worker_thread(move || audit::with_client(client, run)).await
    }

    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        let routine = Arc::clone(routine);
        bridge::on_tx_fiber(move || storage::programs::compile(&routine)).await
    }
}
