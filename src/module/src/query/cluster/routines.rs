//! Runs procedures for worker threads.

use super::ClusterAdapter;
use crate::bridge;
use crate::host::Deadline;
use crate::host::audit;
use crate::query::{lua, lua_calls, scripts};
use crate::router::coordinator::StatementScope;
use crate::storage;
use async_trait::async_trait;
use model::{Code, Error, Result, Routine, Value};
use sql::cluster::{RoutineRunner, Schema, ScriptInput};
use sql::result::StatementResult;
use std::sync::Arc;
use std::time::Instant;

impl ClusterAdapter {
    /// The functions that Lua calls know only the tables of the main database.
    fn check_lua_is_available(&self) -> Result<()> {
        let error = || Error::new(Code::Unsupported, "Lua procedures run only in the main database");
        if self.admission.database.is_main() { Ok(()) } else { Err(error().with_hint("write it in PL/pgSQL")) }
    }
}

#[async_trait]
impl RoutineRunner for ClusterAdapter {
    async fn run_script(
        &self,
        routine: &Arc<Routine>,
        definitions: u64,
        input: ScriptInput,
        deadline: Instant,
    ) -> Result<StatementResult> {
        let (routine, database) = (Arc::clone(routine), self.admission.database);
        self.in_statement(move |statement| {
            scripts::run(statement, &routine, database, definitions, &input, Deadline::at(deadline))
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
        self.check_lua_is_available()?;
        let mut definitions = definitions;
        if self.admission.schema().has_draft() && self.allows_early_commit() {
            // Lua sees only committed definitions.
            self.between_transactions(async { Ok(()) }, deadline).await?;
            self.admission.reauthorize()?;
            definitions = self.admission.schema().definitions_version();
        }
        let (routine, role) = (Arc::clone(routine), self.role());
        let client = self.client.clone();
        let run = self.work_in_statement(move |caller: &StatementScope| match caller.is_open() {
            true => lua::run_in_transaction(caller, &routine, definitions, arguments, role, Deadline::at(deadline)),
            false => lua::run(&routine, definitions, &arguments, role, Deadline::at(deadline)),
        });
        lua_calls::run_for_worker_thread(move || audit::with_client(client, run)).await
    }

    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        self.check_lua_is_available()?;
        let routine = Arc::clone(routine);
        bridge::on_tx_fiber(move || storage::programs::compile(&routine)).await
    }
}
