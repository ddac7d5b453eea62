//! The session's part in temporary objects: their changes stay within its transaction, and its end cleans up.

use super::Session;
use model::temporary::ALIAS;
use model::{Result, sqlstate};
use postgres::command::SqlStatement;
use postgres::session::Severity;

impl Session<'_> {
    /// Whether a schema change runs within the transaction, instead of committing it.
    ///
    /// Errors: those of parsing it.
    pub(super) async fn keeps_transaction(&mut self, sql: &SqlStatement) -> Result<bool> {
        let may_be_temporary = self.client.temporary.is_in_use()
            || sql.text.as_bytes().windows(4).any(|letters| letters.eq_ignore_ascii_case(b"temp"))
            || self.client.variables().search_path().contains(ALIAS);
        if !may_be_temporary {
            return Ok(false);
        }
        self.wait(self.backend.keeps_transaction(sql.text.clone())).await.map_err(|error| sql.locate(error))
    }

    /// Drops and empties temporary objects after a transaction or a savepoint has ended. That outcome stands, so a
    /// failure is only a warning.
    pub(super) async fn clean_temporary_schema(&mut self) {
        if let Err(error) = self.wait(self.backend.clean_temporary_schema()).await {
            let message = format!("temporary objects will be cleaned up before the next statement: {}", error.message);
            self.notify(Severity::Warning, sqlstate::WARNING, &message);
        }
    }

    pub(super) async fn discard_temporary_schema(&mut self) -> Result<()> {
        if !self.client.temporary.is_in_use() {
            return Ok(());
        }
        match self.wait(self.backend.discard_temporary_schema()).await {
            // The transaction has schema changes, which may depend on the temporary objects.
            Err(refusal) if refusal.sqlstate() == sqlstate::ACTIVE_SQL_TRANSACTION => {
                self.commit_early().await?;
                self.wait(self.backend.discard_temporary_schema()).await?;
            }
            result => result?,
        }
        self.transaction.creation_marks.fill(Default::default());
        Ok(())
    }
}
