//! Sends the notifications of LISTEN. As in PostgreSQL, a session gets them only between its transactions: before
//! ReadyForQuery, and while it waits for its client.

use super::{Session, messages};
use crate::error::ReadError;
use pgwire::messages::PgWireFrontendMessage as Message;
use postgres::activity::SessionState;
use std::io;

impl Session<'_> {
    #[inline]
    pub(super) fn can_send_notifications(&self) -> bool {
        self.client.listener.is_used() && self.transaction.idle_state() == SessionState::Idle
    }

    /// Adds the queued notifications to the output. Later ones wait, so that a busy channel cannot starve the client's
    /// statements.
    pub(super) async fn send_notifications(&mut self) -> io::Result<()> {
        for _ in 0..self.client.listener.queued_batches() {
            let (encoding, output) = (self.transport.encoding, self.transport.output());
            self.client.listener.take_batch(|received| {
                if !self.client.activity.is_locked_out() {
                    messages::write_notification(encoding, output, received);
                }
            });
            self.transport.flush_if_full().await?;
        }
        Ok(())
    }

    /// Waits for the next message of an idle client, and sends notifications meanwhile.
    pub(super) async fn read_while_listening(&mut self) -> Result<Message, ReadError> {
        loop {
            tokio::select! {
                biased;
                message = self.transport.read_idle(false) => return message,
                () = self.client.listener.arrived() => {}
            }
            self.send_notifications().await?;
            self.transport.flush().await?;
        }
    }
}
