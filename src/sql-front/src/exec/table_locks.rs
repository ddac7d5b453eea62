//! Takes table locks: those of LOCK TABLE, and the weak ones of all other statements.

use crate::exec::Execution;
use crate::names::NameResolver;
use crate::rights::required_rights;
use crate::statement::Statement;
use model::table_lock::TableLockMode;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, TableId, sqlstate};
use postgres::session::ClientSession;
use postgres::table_locks::TableStamp;
use sql_cluster::result::StatementResult;
use sql_cluster::{AdvisoryLock, ServerCall};
use sql_syntax::Name;
use std::cell::Cell;
use std::collections::BTreeSet;

/// The first key of the advisory lock that stands in for a table lock. The second is the table's id.
const TABLES_KEY: i32 = i32::MIN;

impl Execution<'_> {
    /// Authorizes a statement and locks its tables, in a schema that is not older than the locks.
    ///
    /// Errors: those of `Authorizer::admit`; `LockNotAvailable`, `Deadlock`, `Timeout`.
    pub(crate) async fn admit_and_lock(&self, statement: &Statement) -> Result<()> {
        let is_query = statement.is_query_or_its_explain();
        while self.cluster.lock_used_tables(&self.admit(statement)?, is_query, self.deadline).await? {}
        Ok(())
    }

    fn admit(&self, statement: &Statement) -> Result<Vec<RequiredRights>> {
        let found = Cell::new(None);
        self.cluster.admit(&|schema| required_rights(statement, schema).inspect(|it| found.set(Some(it.clone()))))?;
        // An administrator's statement is not always analyzed, and its errors are left to its execution.
        Ok(found.take().unwrap_or_else(|| required_rights(statement, &*self.cluster.schema()).unwrap_or_default()))
    }

    /// Errors: `Unsupported` without a PostgreSQL client; `InvalidStatement` outside a transaction block; name errors;
    /// `AccessDenied`, `LockNotAvailable`, `Deadlock`.
    pub(super) async fn lock_tables(
        &self,
        names: &[Name],
        mode: TableLockMode,
        waits: bool,
    ) -> Result<StatementResult> {
        let Some(client) = self.cluster.client_session() else {
            return Err(Error::new(Code::Unsupported, "LOCK TABLE is supported only on the PostgreSQL port"));
        };
        if !client.variables().is_in_block() && !self.context.call.is_in_transaction() {
            let message = "LOCK TABLE can only be used in transaction blocks";
            return Err(Error::precise(Code::InvalidStatement, sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        for name in names {
            let mut locked = BTreeSet::new();
            // The name may mean another table after the wait.
            while let Some(table) = self.tables_to_lock(name, mode)?.into_iter().find(|table| locked.insert(*table)) {
                self.lock_table(&client, table, mode, waits).await?;
            }
        }
        Ok(StatementResult::Count(0))
    }

    async fn lock_table(&self, client: &ClientSession, table: TableId, mode: TableLockMode, waits: bool) -> Result<()> {
        let is_old_mode = matches!(mode, TableLockMode::AccessShare | TableLockMode::ShareUpdateExclusive);
        if self.cluster.schema().supports_table_locks() || !is_old_mode {
            match self.cluster.call_server(ServerCall::LockTable { table, mode, waits }, self.deadline).await {
                // `pg_dump` must work while the Raft log cannot be written, as on a full disk.
                Err(error)
                    if mode == TableLockMode::AccessShare && matches!(error.code, Code::Storage | Code::NoLeader) => {}
                locked => return locked.map(drop),
            }
        }
        self.emulate_lock(client, table, mode, waits).await
    }

    /// Returns the table of a name, or the tables that a view reads. The user must be allowed to lock each.
    fn tables_to_lock(&self, name: &Name, mode: TableLockMode) -> Result<Vec<TableId>> {
        self.refresh_schema()?;
        let (schema, mut names, mut tables) = (self.cluster.schema(), vec![name.clone()], Vec::new());
        let mut seen = BTreeSet::new();
        while let Some(next) = names.pop() {
            match schema.view(&next.text) {
                Some(view) => {
                    let used = view.uses.iter().filter(|used| seen.insert((*used).clone()));
                    names.extend(used.map(|text| Name { text: text.clone(), at: None }));
                }
                None => tables.push(NameResolver { schema: &*schema, text: self.text }.table(&next)?.id),
            }
            let check = |rights| {
                self.cluster.authorize(&[RequiredRights { on: PrivilegeTarget::Table(next.text.clone()), rights }])
            };
            match mode {
                // The right to read a view extends to its tables.
                TableLockMode::AccessShare if next.text != name.text => {}
                TableLockMode::AccessShare => check(Rights::SELECT)?,
                TableLockMode::RowExclusive if check(Rights::INSERT).is_ok() => {}
                _ => check(Rights::TRUNCATE).or_else(|_| check(Rights::DELETE)).or_else(|_| check(Rights::UPDATE))?,
            }
        }
        Ok(tables)
    }

    /// Keeps the promise of a lock without the catalog: see `postgres::table_locks`.
    async fn emulate_lock(&self, client: &ClientSession, id: TableId, mode: TableLockMode, waits: bool) -> Result<()> {
        let lock = AdvisoryLock { first: Some(TABLES_KEY), key: id.cast_signed().into(), is_shared: false };
        let call = ServerCall::Lock { lock, is_for_transaction: true, waits };
        if mode.conflicts_with(mode) && !self.cluster.call_server(call, self.deadline).await? {
            let error = Error::new(Code::LockNotAvailable, "another transaction has locked the table");
            return Err(error.with_hint("try again, or leave out NOWAIT"));
        }
        let schema = self.cluster.schema();
        if let Some(table) = schema.table_by_id(id) {
            let stamp = TableStamp::new(&table, schema.last_truncation(id));
            client.table_locks.add(&table.name, stamp, schema.definitions_version());
        }
        Ok(())
    }
}
