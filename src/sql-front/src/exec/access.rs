//! Executes changes of users, roles and privileges on a worker thread.

use crate::ddl::routines::with_dependent_routines;
use crate::exec::database::DatabaseResolver;
use crate::exec::{Execution, session_defaults};
use crate::names::NameResolver;
use crate::parse::tokens::current_user::CURRENT_USER;
use crate::statement::{AccessStatement, Password, RoutineName, SchemaAction};
use model::access::NO_EXPIRY_US;
use model::namespace::NamespaceChange;
use model::{AccessChange, Code, ColumnType, Error, PasswordVerifier, PrivilegeTarget, Result, Value, text};
use sql_cluster::Schema;
use sql_cluster::result::StatementResult;
use sql_syntax::Name;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use wire::verifier;

/// The maximum length of a password. A longer one is assumed to be a mistake.
const PASSWORD_BYTES_MAX: usize = 1024;

impl Execution<'_> {
    pub(crate) async fn execute_access(&self, statement: &AccessStatement) -> Result<StatementResult> {
        let mut change = statement.change.clone();
        let caller = self.cluster.user();
        change.names_mut().into_iter().filter(|name| *name == CURRENT_USER).for_each(|name| name.clone_from(&caller));
        if let Some(password) = &statement.password {
            let made = self.verifier(password)?;
            match &mut change {
                AccessChange::CreateRole { verifier, .. } | AccessChange::AlterRole { verifier, .. } => {
                    *verifier = Some(made)
                }
                other => return Err(Error::internal(format!("{} takes no password", other.describe()))),
            }
        }
        if let Some(written) = &statement.valid_until
            && let AccessChange::CreateRole { valid_until_us, .. } | AccessChange::AlterRole { valid_until_us, .. } =
                &mut change
        {
            *valid_until_us = self.expiry_us(written)?;
        }
        let schema = self.cluster.schema();
        let warning = match &mut change {
            AccessChange::SetSessionDefaults(defaults) => session_defaults::complete(defaults, statement, &*schema)?,
            _ => grantor_warning(&statement.grantors, &caller),
        };
        let mut databases = DatabaseResolver { lists: statement.databases.iter(), schema: &*schema, warning };
        let mut change = databases.resolve(change)?;
        resolve_sequences(&mut change, &*schema);
        resolve_routines(
            &mut change,
            &mut statement.routines.iter(),
            NameResolver { schema: &*schema, text: self.text },
        )?;
        if let (Some(cascade), AccessChange::RevokeAll { from }) = (statement.drops_owned, &change) {
            // Check first, so that nothing is dropped if the revocation would be rejected.
            schema.check_access_change(&change)?;
            self.drop_all(&drops_of_owned(from, cascade, &*schema)).await?;
        }
        self.context.began_writing.store(true, Ordering::Relaxed);
        let mut demoted = None;
        if let AccessChange::AlterRole { name, is_superuser, .. } = &mut change {
            // Dumps repeat the option for every role, also for `admin`, and in clusters before format 19.
            is_superuser.take_if(|is_wanted| *is_wanted == schema.is_superuser(name));
            demoted = (*is_superuser == Some(false)).then(|| name.clone());
        }
        self.cluster.change_access(change, self.deadline).await?;
        let stays = demoted
            .filter(|name| self.cluster.schema().is_superuser(name))
            .map(|name| format!("\"{name}\" stays a superuser: it is admin, or a member of another superuser"));
        Ok(self.result_of_access_change(&statement.ignored_privileges, stays.or(databases.warning)))
    }

    /// Reads the time of VALID UNTIL. Before format 17 no password expires, so `infinity` changes nothing.
    fn expiry_us(&self, written: &str) -> Result<Option<i64>> {
        let ty = ColumnType::TimestampTz;
        match written.to_ascii_lowercase().as_str() {
            "infinity" => Ok(self.cluster.schema().supports_format_17().then_some(NO_EXPIRY_US)),
            "-infinity" => Ok(Some(0)),
            _ => match text::assignment_cast(self.in_zone(Value::Text(written.to_owned()), ty)?, ty)? {
                Value::TimestampTz(time_us) => Ok(Some(time_us)),
                _ => Err(text::invalid_input(written, ty)),
            },
        }
    }

    /// Errors: `InvalidStatement` for a password that is too short or too long, or a broken verifier.
    fn verifier(&self, password: &Password) -> Result<PasswordVerifier> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        let text = match password.parameter.map(|at| self.params.get(at)) {
            None => password.text.as_str(),
            Some(Some(Value::Text(text))) => text,
            Some(_) => return invalid("a password must be a string".into()),
        };
        let mut made = match verifier::parse_verifier(text)? {
            Some(made) => made,
            None => {
                let chars_min = self.cluster.schema().password_length_min();
                if text.chars().count() < chars_min {
                    let error = Error::new(
                        Code::InvalidStatement,
                        format!("the password is shorter than {chars_min} characters"),
                    );
                    return Err(error.with_hint("the setting password_length_min defines the minimum length"));
                }
                if text.len() > PASSWORD_BYTES_MAX {
                    return invalid(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes"));
                }
                verifier::from_password(text.as_bytes(), &self.cluster.random()?)?
            }
        };
        if password.scram_only {
            made.chap_sha1 = None;
        }
        Ok(made)
    }
}

/// A membership ends when its grantor loses the right to grant it, so another one cannot be recorded for show.
fn grantor_warning(grantors: &[String], caller: &str) -> Option<String> {
    let other = grantors.iter().find(|name| *name != caller && *name != CURRENT_USER)?;
    Some(format!("GRANTED BY \"{other}\" has no effect: the role is granted by the current user"))
}

/// Lets the name of a sequence stand where that of a table can, as in `ALTER TABLE name OWNER TO` of a dump.
fn resolve_sequences(change: &mut AccessChange, schema: &dyn Schema) {
    let targets = match change {
        AccessChange::Grant { on, .. } | AccessChange::Revoke { on, .. } => on.as_mut_slice(),
        AccessChange::SetOwner { of, .. } => std::slice::from_mut(of),
        AccessChange::Batch(changes) => return changes.iter_mut().for_each(|it| resolve_sequences(it, schema)),
        _ => return,
    };
    for target in targets {
        if let PrivilegeTarget::Table(name) = &*target
            && schema.sequence(name).is_some()
        {
            *target = PrivilegeTarget::Sequence(name.clone());
        }
    }
}

/// Replaces the names of routines with those in the catalog. `written` has their references, in the same order.
fn resolve_routines(
    change: &mut AccessChange,
    written: &mut std::slice::Iter<'_, RoutineName>,
    names: NameResolver<'_>,
) -> Result<()> {
    let targets = match change {
        AccessChange::Grant { on, .. } | AccessChange::Revoke { on, .. } => on.as_mut_slice(),
        AccessChange::SetOwner { of, .. } => std::slice::from_mut(of),
        AccessChange::Batch(changes) => {
            return changes.iter_mut().try_for_each(|it| resolve_routines(it, written, names));
        }
        _ => return Ok(()),
    };
    for target in targets {
        if let PrivilegeTarget::Routine(name) = target
            && let Some(reference) = written.next()
        {
            *name = reference.resolve(names)?;
        }
    }
    Ok(())
}

/// Returns DROP actions for everything that these roles own, with dependent objects first.
fn drops_of_owned(roles: &[String], cascade: bool, schema: &dyn Schema) -> Vec<SchemaAction> {
    let (mut views, mut tables, mut others) = (BTreeSet::new(), Vec::new(), Vec::new());
    let (mut schemas, mut routines) = (Vec::new(), Vec::new());
    let name = |text: String| Name { text, at: None };
    for target in roles.iter().collect::<BTreeSet<_>>().into_iter().flat_map(|role| schema.owned_by(role)) {
        match target {
            PrivilegeTarget::Table(text) if schema.view(&text).is_some() => _ = views.insert(text),
            PrivilegeTarget::Table(text) => {
                tables.push(SchemaAction::DropTable { table: name(text), if_exists: true, cascade })
            }
            PrivilegeTarget::Sequence(text) => {
                others.push(SchemaAction::DropSequence { name: name(text), if_exists: true, cascade: false })
            }
            PrivilegeTarget::Routine(text) => routines.push(text),
            PrivilegeTarget::NamedSchema(name) => {
                let change = NamespaceChange::Drop { name };
                schemas.push(SchemaAction::Namespace { change, is_conditional: true, cascade });
            }
            _ => {}
        }
    }
    let in_order = with_dependent_routines(routines.clone(), schema);
    for routine in in_order.iter().filter(|name| routines.contains(name)).filter_map(|name| schema.routine(name)) {
        let dropped = SchemaAction::DropRoutine { name: RoutineName::of(&routine), if_exists: true, cascade };
        // A routine depends on the tables whose row types it uses.
        if routine.row_types().next().is_some() { tables.insert(0, dropped) } else { others.push(dropped) }
    }
    let mut drops = Vec::new();
    // Views have no cyclic dependencies, so each round removes at least one.
    while !views.is_empty() {
        let read: BTreeSet<String> =
            views.iter().filter_map(|view| schema.view(view)).flat_map(|view| view.uses.clone()).collect();
        let unread: BTreeSet<String>;
        (views, unread) = views.into_iter().partition(|view| read.contains(view));
        drops.extend(unread.into_iter().map(|view| SchemaAction::DropView {
            name: name(view),
            if_exists: true,
            cascade,
        }));
    }
    [drops, tables, others, schemas].concat()
}
