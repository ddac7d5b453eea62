//! Runs procedures for worker threads.

use super::ClusterAdapter;
use crate::bridge;
use crate::host::Deadline;
use crate::host::audit;
use crate::query::{lua, lua_calls, scripts};
use crate::storage;
use async_trait::async_trait;
use model::{Code, Error, Result, Routine, Value};
use sql::cluster::{RoutineRunner, ScriptInput};
use sql::result::StatementResult;
use std::sync::Arc;
use std::time::Instant;

#[async_trait]
impl RoutineRunner for ClusterAdapter {
    async fn run_script(
        &self,
        of: (&Arc<Routine>, u64),
        input: ScriptInput,
        deadline: Instant,
    ) -> Result<StatementResult> {
        let (routine, definitions) = (Arc::clone(of.0), of.1);
        self.in_statement(move |statement| {
            scripts::run(statement, &routine, definitions, &input, Deadline::at(deadline))
        })
        .await
    }

    async fn run_lua(&self, of: (&Arc<Routine>, u64), arguments: Vec<Value>, deadline: Instant) -> Result<Vec<u8>> {
        let (routine, definitions, role) = (Arc::clone(of.0), of.1, self.role());
        let name = routine.name.clone();
        self.in_statement(move |statement| match statement.is_open() {
            false => Ok(()),
            true => Err(Error::new(
                Code::Unsupported,
                format!("the Lua procedure \"{name}\" cannot be part of a transaction"),
            )
            .with_hint("call it by itself, and use picodata.transaction in its body")),
        })
        .await?;
        let client = self.client.clone();
        let run = move || lua::run(&routine, definitions, &arguments, role, Deadline::at(deadline));
        lua_calls::run_for_worker_thread(move || audit::with_client(client, run)).await
    }

    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        let routine = Arc::clone(routine);
        bridge::on_tx_fiber(move || storage::programs::compile(&routine)).await
    }
}
