//! Executes LOCK TABLE: records the tables in the client's session, which checks them at each later statement.
//!
//! A mode that has one holder at a time also takes an advisory lock for each table.

use crate::exec::Execution;
use crate::names::NameResolver;
use model::{Code, Error, Result, sqlstate};
use postgres::table_locks::TableStamp;
use sql_cluster::result::StatementResult;
use sql_cluster::{AdvisoryLock, ServerCall};
use sql_syntax::Name;

/// The first key of a table's advisory lock. The second is the table's id.
const TABLES_KEY: i32 = i32::MIN;

impl Execution<'_> {
    /// Errors: `Unsupported` without a PostgreSQL client; `InvalidStatement` outside a transaction block; name errors;
    /// `LockNotAvailable`.
    pub(super) async fn lock_tables(
        &self,
        names: &[Name],
        has_one_holder: bool,
        waits: bool,
    ) -> Result<StatementResult> {
        let Some(client) = self.cluster.client_session() else {
            return Err(Error::new(Code::Unsupported, "LOCK TABLE is supported only on the PostgreSQL port"));
        };
        if !client.variables().is_in_block() {
            let message = "LOCK TABLE can only be used in transaction blocks";
            return Err(Error::precise(Code::InvalidStatement, sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        for name in names.iter().filter(|_| has_one_holder) {
            self.exclude_other_holders(name, waits).await?;
        }
        let schema = self.cluster.schema();
        let resolver = NameResolver { schema: &*schema, text: self.text };
        for table in names.iter().map(|name| resolver.table(name)).collect::<Result<Vec<_>>>()? {
            let stamp = TableStamp::new(&table, schema.last_truncation(table.id));
            client.table_locks.add(&table.name, stamp, schema.definitions_version());
        }
        Ok(StatementResult::Count(0))
    }

    async fn exclude_other_holders(&self, name: &Name, waits: bool) -> Result<()> {
        let id = NameResolver { schema: &*self.cluster.schema(), text: self.text }.table(name)?.id;
        let lock = AdvisoryLock { first: Some(TABLES_KEY), key: id.cast_signed().into(), is_shared: false };
        if self.cluster.call_server(ServerCall::Lock { lock, is_for_transaction: true, waits }, self.deadline).await? {
            return Ok(());
        }
        let message = format!("another transaction has locked table \"{}\"", name.text);
        Err(Error::new(Code::LockNotAvailable, message).with_hint("try again, or leave out NOWAIT"))
    }
}
