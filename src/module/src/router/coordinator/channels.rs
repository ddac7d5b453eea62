//! Adds LISTEN, UNLISTEN and NOTIFY to a transaction. `notifications` carries them out at its commit.

use super::StatementScope;
use crate::host::Deadline;
use crate::node::{self, propose};
use catalog::op::FORMAT_14;
use model::{DatabaseId, Result};
use postgres::notifications::ChannelAction;
use postgres::session::ClientSession;
use std::sync::Arc;

impl StatementScope {
    /// Opens the transaction, so that none of the statement's writes commits without the actions.
    ///
    /// Errors: `NotReady` while some instances are not upgraded; those of `PendingActions::add`.
    pub fn act_on_channels(
        &self,
        database: DatabaseId,
        client: Option<&Arc<ClientSession>>,
        actions: Vec<ChannelAction>,
        deadline: Deadline,
    ) -> Result<()> {
        propose::await_format(node::get()?, FORMAT_14, deadline)?;
        self.open(deadline)?;
        self.check()?;
        self.transaction.channel_actions.add(self.transaction.next_command(), database, client, actions)
    }
}
