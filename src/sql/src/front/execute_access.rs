//! Changes of users, roles and rights on a worker thread.

use crate::front::asker::ASKER;
use crate::front::execute::{Answer, Execution};
use crate::front::statement::{AccessStatement, Password, SchemaAction};
use crate::syntax::Name;
use model::{AccessChange, Code, Error, Result, Target, Value, Verifier};
use std::sync::atomic::Ordering;
use wire::verifier;

/// A longer password is a mistake.
const PASSWORD_BYTES_MAX: usize = 1024;

impl Execution<'_> {
    pub(super) async fn access(&self, statement: &AccessStatement) -> Result<Answer> {
        let mut change = statement.change.clone();
        let asker = self.cluster.user();
        change.names_mut().into_iter().filter(|name| *name == ASKER).for_each(|name| name.clone_from(&asker));
        if let Some(password) = &statement.password {
            let made = self.verifier(password)?;
            match &mut change {
                AccessChange::CreateRole { verifier, .. } => *verifier = Some(made),
                AccessChange::AlterRole { verifier, .. } => *verifier = Some(Some(made)),
                other => return Err(Error::internal(format!("{} takes no password", other.describe()))),
            }
        }
        if let (Some(cascade), AccessChange::RevokeAll { from }) = (statement.drops_owned, &change) {
            for role in from {
                self.drop_owned(role, cascade).await?;
            }
        }
        self.within.began_writing.store(true, Ordering::Relaxed);
        self.cluster.change_access(change, self.deadline).await?;
        Ok(Answer::Count(0))
    }

    /// Drops what a role owns, one after another: first what reads others.
    async fn drop_owned(&self, role: &str, cascade: bool) -> Result<()> {
        let schema = self.cluster.schema();
        let (mut owned, mut ordered) = (schema.owned_by(role), Vec::new());
        while !owned.is_empty() {
            let is_read = |target: &Target| {
                let Target::Table(name) = target else { return false };
                let reads = |other: &Target| {
                    let Target::Table(other) = other else { return false };
                    schema.view(other).is_some_and(|view| view.uses.contains(name))
                };
                owned.iter().any(reads)
            };
            // Views never read one another in a circle.
            let at = owned.iter().position(|target| !is_read(target)).unwrap_or(0);
            ordered.push(owned.remove(at));
        }
        for target in ordered {
            let name = |text: String| Name { text, at: None };
            let action = match target {
                Target::Table(text) if schema.view(&text).is_some() => {
                    SchemaAction::DropView { name: name(text), if_exists: true, cascade }
                }
                Target::Table(text) => SchemaAction::DropTable { table: name(text), if_exists: true, cascade },
                Target::Sequence(text) => SchemaAction::DropSequence { name: name(text), if_exists: true },
                Target::Routine(text) => SchemaAction::DropRoutine { name: name(text), if_exists: true },
                _ => continue,
            };
            self.change(&action, None, self.deadline).await?;
        }
        Ok(())
    }

    /// Errors: `InvalidStatement` for a password that is too short or too long, or a broken verifier.
    fn verifier(&self, password: &Password) -> Result<Verifier> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        let text = match password.parameter.map(|at| self.params.get(at)) {
            None => password.text.as_str(),
            Some(Some(Value::Text(text))) => text,
            Some(_) => return invalid("a password is a text".into()),
        };
        let mut made = match verifier::ready_made(text)? {
            Some(made) => made,
            None => {
                let chars_min = self.cluster.schema().password_length_min();
                if text.chars().count() < chars_min {
                    let error = Error::new(
                        Code::InvalidStatement,
                        format!("the password is shorter than {chars_min} characters"),
                    );
                    return Err(error.with_hint("the setting password_length_min says how long one has to be"));
                }
                if text.len() > PASSWORD_BYTES_MAX {
                    return invalid(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes"));
                }
                verifier::of_password(text, &self.cluster.random()?)?
            }
        };
        if password.scram_only {
            made.chap_sha1 = None;
        }
        Ok(made)
    }
}
