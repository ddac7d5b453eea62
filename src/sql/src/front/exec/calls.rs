//! Runs the interpreted functions that a statement's queries call, as part of that statement.

use super::Execution;
use crate::cluster::FunctionCaller;
use async_trait::async_trait;
use model::{Code, ColumnType, Error, Result, Value};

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

    async fn resume_query(&self) -> Result<()> {
        Ok(())
    }
}
