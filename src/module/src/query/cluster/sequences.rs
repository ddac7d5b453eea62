//! Carries out `nextval`, `setval`, `currval` and `lastval`.

use super::ClusterAdapter;
use crate::host::{Deadline, audit};
use crate::router::sequences;
use catalog::SequencePosition;
use model::table_lock::{LockTarget, TableLockMode};
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, sqlstate};
use postgres::sequence_values::SequenceValues;
use sql::cluster::{Authorizer, DataWriter, SequenceCall, require_sequence};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

impl ClusterAdapter {
    /// Returns a function that tells whether the statement or its routines have tried to advance or to set a sequence.
    pub fn watch_sequences(&self) -> impl Fn() -> bool + use<> {
        let call = Arc::clone(&self.call);
        move || call.changes_sequence.load(Ordering::Relaxed)
    }

    pub(super) async fn run_sequence_call(&self, call: SequenceCall, deadline: Instant) -> Result<i64> {
        let schema = self.admission.schema();
        match call {
            SequenceCall::Next { name } => {
                let sequence = require_sequence(&*schema, &name)?;
                self.authorize_sequence(&name, Rights::USAGE)?;
                let mut values = self.next_sequence_values(&sequence, 1, deadline).await?;
                values.pop().ok_or_else(|| Error::internal("a sequence has returned no value"))
            }
            SequenceCall::Set { name, value, is_called } => {
                let (id, by, client) = (require_sequence(&*schema, &name)?.id, self.role(), self.client.clone());
                self.authorize_sequence(&name, Rights::UPDATE)?;
                self.call.changes_sequence.store(true, Ordering::Relaxed);
                let position = SequencePosition { last: value, is_called };
                self.in_statement(move |statement| {
                    statement.check_writable()?;
                    statement.take_weak_lock(
                        LockTarget::Sequence(id),
                        TableLockMode::RowExclusive,
                        Deadline::at(deadline),
                    )?;
                    audit::with_client(client, || sequences::set_position(id, position, by, Deadline::at(deadline)))
                })
                .await?;
                if let Some(session) = self.client_session.as_ref().filter(|_| is_called) {
                    session.sequence_values.record_set(id, value);
                }
                Ok(value)
            }
            SequenceCall::Current { name } => {
                let id = require_sequence(&*schema, &name)?.id;
                self.authorize_reading(&name)?;
                let value = self.sequence_values()?.current(id);
                value.ok_or_else(|| undefined(&format!("currval of sequence \"{name}\"")))
            }
            SequenceCall::Last => {
                let values = self.sequence_values()?;
                let last = values.last_used().and_then(|id| schema.state.sequences.name_of(id).zip(values.current(id)));
                let (name, value) = last.ok_or_else(|| undefined("lastval"))?;
                self.authorize_reading(name).map(|()| value)
            }
        }
    }

    fn authorize_sequence(&self, name: &str, rights: Rights) -> Result<()> {
        self.authorize(&[RequiredRights { on: PrivilegeTarget::Sequence(name.to_owned()), rights }])
    }

    fn authorize_reading(&self, name: &str) -> Result<()> {
        self.authorize_sequence(name, Rights::SELECT).or_else(|_| self.authorize_sequence(name, Rights::USAGE))
    }

    fn sequence_values(&self) -> Result<&SequenceValues> {
        self.client_session.as_ref().map(|session| &session.sequence_values).ok_or_else(|| {
            Error::new(Code::Unsupported, "currval and lastval can be called only by a PostgreSQL client")
                .with_hint("use INSERT ... RETURNING")
        })
    }
}

fn undefined(what: &str) -> Error {
    let message = format!("{what} is not yet defined in this session");
    Error::precise(Code::InvalidStatement, sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
