//! The LISTEN, UNLISTEN and NOTIFY of one transaction, until it commits.
//!
//! Each has the transaction's command number, so whatever undoes the writes of a command also undoes these.

use super::{Published, listeners, outbox, sources};
use crate::host::clock;
use model::{Code, DatabaseId, Error, Result};
use postgres::notifications::{ChannelAction, Notification};
use postgres::session::ClientSession;
use std::cell::RefCell;
use std::collections::HashSet;
use std::sync::Arc;

const TRANSACTION_BYTES_MAX: usize = 16 << 20;
const CHANNELS_MAX: usize = 10_000;

/// Allocates nothing until the first action.
#[derive(Default)]
pub struct PendingActions(RefCell<Option<Box<Actions>>>);

#[derive(Default)]
struct Actions {
    database: DatabaseId,
    client: Option<Arc<ClientSession>>,
    /// In the order of their commands.
    actions: Vec<(u32, ChannelAction)>,
    /// The notifications among `actions`, for finding duplicates.
    notifications: HashSet<Arc<Notification>>,
    bytes: usize,
}

impl PendingActions {
    pub fn is_empty(&self) -> bool {
        self.0.borrow().as_ref().is_none_or(|pending| pending.actions.is_empty())
    }

    /// Adds actions, except the notifications that the transaction already has.
    ///
    /// Errors: `Unsupported` for LISTEN and UNLISTEN without a session; `LimitExceeded`.
    pub fn add(
        &self,
        command: u32,
        database: DatabaseId,
        client: Option<&Arc<ClientSession>>,
        actions: Vec<ChannelAction>,
    ) -> Result<()> {
        let mut slot = self.0.borrow_mut();
        let pending = slot.get_or_insert_default();
        if pending.database != database && !pending.actions.is_empty() {
            return Err(Error::new(Code::Unsupported, "a transaction can send notifications in only one database"));
        }
        pending.database = database;
        pending.client = pending.client.take().or_else(|| client.cloned());
        actions.into_iter().try_for_each(|action| pending.add(command, action))
    }

    /// Drops the actions from this command on.
    pub fn rollback_to(&self, command: u32) {
        let mut slot = self.0.borrow_mut();
        let Some(pending) = slot.as_mut() else { return };
        while let Some((_, action)) = pending.actions.pop_if(|(at, _)| *at >= command) {
            pending.bytes -= action.size_bytes();
            if let ChannelAction::Notify(notification) = action {
                pending.notifications.remove(&notification);
            }
        }
    }

    /// Runs the transaction's commit, and then carries out the actions. Yields for LISTEN.
    ///
    /// Errors: those of `commit`; before it, `LimitExceeded` for too many channels, and `NotReady` on an instance that
    /// has stopped sending notifications.
    #[inline]
    pub fn commit_with(&self, commit: impl FnOnce() -> Result<()>) -> Result<()> {
        let Some(pending) = self.0.take() else { return commit() };
        pending.check_channel_count()?;
        let _reservation = if pending.notifications.is_empty() { None } else { Some(outbox::reserve()?) };
        let result = commit();
        match &result {
            Ok(()) => {
                pending.change_channels();
                pending.publish(false);
            }
            Err(error) if error.code == Code::Unknown => {
                pending.publish(true);
                // The client cannot tell which channels it has now.
                if let Some(client) = pending.client.as_ref().filter(|_| pending.changes_channels()) {
                    listeners::disconnect(client, "the outcome of the commit of its LISTEN or UNLISTEN is unknown");
                }
            }
            Err(_) => {}
        }
        result
    }
}

impl Actions {
    fn add(&mut self, command: u32, action: ChannelAction) -> Result<()> {
        match (&action, &self.client) {
            (ChannelAction::Notify(notification), _) if self.notifications.contains(notification) => return Ok(()),
            (ChannelAction::Notify(_), _) => {}
            (_, Some(client)) => client.listener.mark_used(),
            (_, None) => {
                let message = format!("{} needs a session of the PostgreSQL protocol", action.kind());
                let hint = "connect to the PostgreSQL port, or use a task queue";
                return Err(Error::new(Code::Unsupported, message).with_hint(hint));
            }
        }
        if self.bytes + action.size_bytes() > TRANSACTION_BYTES_MAX {
            let message = format!("the notifications of a transaction take more than {TRANSACTION_BYTES_MAX} bytes");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("send them in several transactions"));
        }
        if let ChannelAction::Notify(notification) = &action {
            self.notifications.insert(Arc::clone(notification));
        }
        self.bytes += action.size_bytes();
        self.actions.push((command, action));
        Ok(())
    }

    fn changes_channels(&self) -> bool {
        self.actions.len() > self.notifications.len()
    }

    fn check_channel_count(&self) -> Result<()> {
        let Some(client) = self.client.as_ref().filter(|_| self.changes_channels()) else { return Ok(()) };
        if client.listener.channel_count() + self.actions.len() <= CHANNELS_MAX {
            return Ok(());
        }
        let mut channels: HashSet<String> = client.listener.channels().into_iter().collect();
        for (_, action) in &self.actions {
            match action {
                ChannelAction::Listen(channel) => _ = channels.insert(channel.clone()),
                ChannelAction::Unlisten(Some(channel)) => _ = channels.remove(channel),
                ChannelAction::Unlisten(None) => channels = HashSet::new(),
                ChannelAction::Notify(_) => {}
            }
        }
        if channels.len() <= CHANNELS_MAX {
            return Ok(());
        }
        let error = Error::new(Code::LimitExceeded, format!("a session listens on at most {CHANNELS_MAX} channels"));
        Err(error.with_hint("use fewer channels, and tell the events apart by their payloads"))
    }

    fn change_channels(&self) {
        let Some(client) = self.client.as_ref().filter(|_| self.changes_channels()) else { return };
        let apply = || {
            for (_, action) in &self.actions {
                match action {
                    ChannelAction::Listen(channel) => listeners::listen(client, channel),
                    ChannelAction::Unlisten(Some(channel)) => listeners::unlisten(client, channel),
                    ChannelAction::Unlisten(None) => listeners::unlisten_all(client),
                    ChannelAction::Notify(_) => {}
                }
            }
        };
        if !self.actions.iter().any(|(_, action)| matches!(action, ChannelAction::Listen(_))) {
            return apply();
        }
        if let Err(error) = sources::after_catching_up(apply) {
            listeners::disconnect(client, &error.message);
        }
    }

    fn publish(&self, is_in_doubt: bool) {
        let (pid, committed_by_ns) = (self.client.as_ref().map_or(0, |it| it.identity.pid), clock::since_boot_ns());
        let mut published = Vec::with_capacity(self.notifications.len());
        for (_, action) in &self.actions {
            if let ChannelAction::Notify(notification) = action {
                published.push(Published {
                    notification: Arc::clone(notification),
                    database: self.database,
                    pid,
                    committed_by_ns,
                    is_in_doubt,
                });
            }
        }
        listeners::deliver(&published);
        outbox::append(published);
    }
}
