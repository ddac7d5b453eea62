//! Hands the writes of statements that fire triggers to the coordinator.

use super::ClusterAdapter;
use super::writer::shortly_before;
use async_trait::async_trait;
use model::{Result, Rights, Table};
use sql::cluster::{GroupWriter, ReferentialWrite, RowChange, WriteGroup};
use std::sync::Arc;
use std::time::Instant;

/// A TRUNCATE that fires triggers deletes rows too.
const WRITES: Rights = Rights::INSERT.with(Rights::UPDATE).with(Rights::DELETE).with(Rights::TRUNCATE);

#[async_trait]
impl GroupWriter for ClusterAdapter {
    async fn begin_group(&self, deadline: Instant) -> Result<WriteGroup> {
        self.in_statement(move |statement| statement.begin_group(shortly_before(deadline))).await
    }

    async fn write_in_group(
        &self,
        group: WriteGroup,
        table: &Arc<Table>,
        changes: Vec<RowChange>,
        deadline: Instant,
    ) -> Result<u64> {
        self.admission.check(table.id, WRITES)?;
        let table = Arc::clone(table);
        self.in_statement(move |statement| statement.write_in_group(group, &table, changes, shortly_before(deadline)))
            .await
    }

    async fn reserve_keys(&self, table: &Arc<Table>, insertions: Vec<RowChange>, deadline: Instant) -> Result<()> {
        self.admission.check(table.id, Rights::INSERT)?;
        let table = Arc::clone(table);
        self.in_statement(move |statement| statement.reserve_keys(&table, insertions, shortly_before(deadline))).await
    }

    async fn check_group(&self, group: WriteGroup, deadline: Instant) -> Result<Option<ReferentialWrite>> {
        self.in_statement(move |statement| statement.check_group(group, shortly_before(deadline))).await
    }
}
