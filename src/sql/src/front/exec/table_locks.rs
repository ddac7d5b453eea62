//! Executes LOCK TABLE: records the tables in the client's session, which checks them at each later statement.

use crate::front::exec::Execution;
use crate::front::names::NameResolver;
use crate::result::StatementResult;
use crate::syntax::Name;
use model::{Code, Error, Result, sqlstate};
use postgres::table_locks::TableStamp;

impl Execution<'_> {
    /// Errors: `Unsupported` without a PostgreSQL client; `InvalidStatement` outside a transaction block; name errors.
    pub(super) fn lock_tables(&self, names: &[Name]) -> Result<StatementResult> {
        let Some(client) = self.cluster.client_session() else {
            return Err(Error::new(Code::Unsupported, "LOCK TABLE is supported only on the PostgreSQL port"));
        };
        if !client.variables().is_in_block() {
            let message = "LOCK TABLE can only be used in transaction blocks";
            return Err(Error::precise(Code::InvalidStatement, sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        let schema = self.cluster.schema();
        let resolver = NameResolver { schema: &*schema, text: self.text };
        for table in names.iter().map(|name| resolver.table(name)).collect::<Result<Vec<_>>>()? {
            let stamp = TableStamp::new(&table, schema.last_truncation(table.id));
            client.table_locks.add(&table.name, stamp, schema.definitions_version());
        }
        Ok(StatementResult::Count(0))
    }
}
