//! Runs the interpreted functions that a statement's queries call, as part of that statement, and its LISTEN,
//! UNLISTEN and NOTIFY.

use super::Execution;
use super::routine::FunctionCalls;
use async_trait::async_trait;
use model::Result;
use postgres::notifications::ChannelAction;
use sql_cluster::result::StatementResult;
use sql_cluster::{CallSeries, FunctionCaller, ServerCall};

impl Execution<'_> {
    pub(super) async fn act_on_channel(&self, action: &ChannelAction) -> Result<StatementResult> {
        self.before_notification();
        self.cluster.call_server(ServerCall::Channels(vec![action.clone()]), self.deadline).await?;
        Ok(StatementResult::Count(0))
    }
}

#[async_trait]
impl FunctionCaller for Execution<'_> {
    fn begin_calls(&self) -> Box<dyn CallSeries + '_> {
        Box::new(FunctionCalls::new(self))
    }

    fn before_notification(&self) {
        let effects = &self.context.call.effects;
        effects.before_call(&**self.cluster);
        effects.record();
        self.cluster.client_session().inspect(|client| client.note_routine_write());
    }

    fn after_server_call(&self, call: &ServerCall) {
        self.context.call.effects.record_server_call(call);
    }

    async fn resume_query(&self) -> Result<()> {
        Ok(())
    }
}
