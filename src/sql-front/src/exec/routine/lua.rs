//! Validates and calls Lua procedures. The `module` crate runs their bodies.

use crate::exec::Execution;
use crate::routine::lua::decode_result;
use model::routine::Routine;
use model::{Code, Error, Result, Value};
use sql_cluster::result::StatementResult;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Execution<'_> {
    /// Checks a procedure in Lua before it is proposed.
    ///
    /// Errors: `AccessDenied` for anyone but `admin`; `Syntax` when it does not compile; errors in ON TABLE.
    pub(crate) async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        if !self.cluster.is_admin() {
            let error = Error::new(Code::AccessDenied, "only admin can create a procedure in LANGUAGE lua");
            return Err(error.with_hint("use LANGUAGE plpgsql, or let admin create it and GRANT EXECUTE"));
        }
        if let Some(place) = &routine.place {
            let table = self.cluster.schema().table(&place.table);
            let no_table = || Error::new(Code::NoSuchTable, format!("there is no table \"{}\"", place.table));
            let table = table.ok_or_else(no_table)?;
            let Some(key) = table.sharding_key() else {
                let message = format!("table \"{}\" is global: it has no sharding key for ON TABLE", table.name);
                return Err(Error::new(Code::InvalidStatement, message).with_hint("leave ON TABLE out"));
            };
            if key.len() != place.parameters.len() {
                let names: Vec<&str> = key.iter().map(|at| table.columns[*at].name.as_str()).collect();
                let message = format!("ON TABLE {} takes a parameter for each of: {}", table.name, names.join(", "));
                return Err(Error::new(Code::InvalidStatement, message));
            }
        }
        self.cluster.check_lua(routine).await
    }

    /// Runs a Lua procedure that was authorized at this definitions version.
    pub(super) async fn call_lua(
        &self,
        routine: &Arc<Routine>,
        arguments: Vec<Value>,
        definitions: u64,
    ) -> Result<StatementResult> {
        let owner = || self.cluster.schema().owner_of_routine(&routine.name);
        let acting = if routine.as_owner { self.cluster.as_role(&owner())? } else { None };
        self.context.began_writing.store(true, Ordering::Relaxed);
        let cluster = acting.as_ref().unwrap_or(self.cluster);
        decode_result(routine, &cluster.run_lua(routine, definitions, arguments, self.deadline).await?)
    }
}
