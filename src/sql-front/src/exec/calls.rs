//! Runs the interpreted functions that a statement's queries call, as part of that statement, and its LISTEN,
//! UNLISTEN and NOTIFY.

use super::Execution;
use async_trait::async_trait;
use model::{Code, ColumnType, Error, Result, Value};
use postgres::notifications::ChannelAction;
use sql_cluster::result::StatementResult;
use sql_cluster::{FunctionCaller, ServerCall};

impl Execution<'_> {
    pub(super) async fn act_on_channel(&self, action: &ChannelAction) -> Result<StatementResult> {
        self.before_notification();
        self.cluster.call_server(ServerCall::Channels(vec![action.clone()]), self.deadline).await?;
        Ok(StatementResult::Count(0))
    }
}

#[async_trait]
impl FunctionCaller for Execution<'_> {
    async fn call_by_name(
        &self,
        function: &str,
        arguments: Vec<Value>,
        columns: &[(String, ColumnType)],
    ) -> Result<Vec<Vec<Value>>> {
        self.check_interrupts().await?;
        let missing = || Error::new(Code::NoSuchFunction, format!("function \"{function}\" does not exist"));
        let routine = self.cluster.schema().routine(function).ok_or_else(missing)?;
        self.context.call.effects.before_call(&**self.cluster);
        if let Some(aggregate) = &routine.aggregate {
            return Ok(vec![vec![Box::pin(self.fold(&routine, aggregate, arguments, columns)).await?]]);
        }
        self.call_function(&routine, arguments, columns).await
    }

    fn before_notification(&self) {
        let effects = &self.context.call.effects;
        effects.before_call(&**self.cluster);
        effects.record();
        self.cluster.client_session().inspect(|client| client.note_routine_write());
    }

    async fn resume_query(&self) -> Result<()> {
        Ok(())
    }
}
