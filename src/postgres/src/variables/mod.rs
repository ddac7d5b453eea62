//! The run-time parameters of a session, which SET changes and SHOW reports.
//!
//! `definitions` lists them, `syntax` reads and writes their values, `command` parses the statements, and `values`
//! holds the ones that every statement needs in typed form. A parameter that would change an answer is obeyed or
//! refused; the others are accepted and shown.
//!
//! A session stores only the values that differ from the defaults, in an immutable `State`. A transaction or a
//! savepoint remembers the states that it began with, so undoing it replaces two pointers.

mod command;
mod definitions;
mod errors;
mod listing;
mod routines;
mod startup;
mod syntax;
#[cfg(test)]
mod tests;
mod values;

pub use command::{Command, Outcome, parse};
pub use definitions::{SERVER_VERSION, SERVER_VERSION_NUMBER};
pub use errors::unknown_parameter as unknown_name_error;
pub use listing::Setting;
pub use routines::Checkpoint;
pub use syntax::split_names;
pub use values::TypedVariables;

use crate::session::{Port, now_us};
use definitions::{AllowedValues, DEFINITIONS, Definition};
use model::{Result, TransactionModes};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most parameters with names like `app.user` that a session can define.
const CUSTOM_NAMES_MAX: usize = 1_000;
/// The limit on the names and values that a session has set, together.
const STATE_BYTES_MAX: usize = 1 << 20;
/// The limit on the names of a transaction's savepoints and on the values that they keep, together.
const SAVEPOINTS_BYTES_MAX: usize = 16 << 20;

/// The parameters that describe the transaction. They are set by its modes.
const TRANSACTION_DEFERRABLE: &str = "transaction_deferrable";
const TRANSACTION_ISOLATION: &str = "transaction_isolation";
const TRANSACTION_READ_ONLY: &str = "transaction_read_only";

const SEARCH_PATH: &str = "search_path";

/// The values that were set, by the names in `DEFINITIONS` or by lower-case custom names.
#[derive(Clone, Debug, Default)]
struct State {
    texts: BTreeMap<Cow<'static, str>, Arc<str>>,
    values: TypedVariables,
}

/// The state in effect, and the one that remains after COMMIT. SET LOCAL changes only the first.
#[derive(Clone, Debug, Default)]
struct States {
    current: Arc<State>,
    session: Arc<State>,
}

#[derive(Debug)]
struct Savepoint {
    name: String,
    states: States,
    modes: TransactionModes,
    /// The size of this savepoint and of all before it.
    total_bytes: usize,
}

#[derive(Debug, Default)]
struct Transaction {
    is_block: bool,
    modes: TransactionModes,
    /// When the transaction began, in microseconds since 1970.
    start_us: Option<i64>,
    /// The state at its start; None while it has set nothing.
    before: Option<Arc<State>>,
    savepoints: Vec<Savepoint>,
}

/// The run-time parameters of one session.
#[derive(Debug)]
pub struct Variables {
    states: States,
    /// The state after login, to which RESET returns.
    initial: Arc<State>,
    /// The state that the client knows from ParameterStatus messages.
    reported: Option<Arc<State>>,
    /// A custom parameter stays defined, with an empty value, after RESET and ROLLBACK.
    custom_names: BTreeSet<String>,
    /// For `pg_settings`: the origin of each value after login that the client has not given, by its lower-case name.
    sources: BTreeMap<String, &'static str>,
    transaction: Transaction,
}

impl TypedVariables {
    /// The parameters whose stored values also apply to sessions of other protocols.
    pub const SHARED: [&str; 3] = ["statement_timeout", "picodata.replica_staleness_max", "picodata.shuffle"];

    /// Returns those parameters, from names and values as ALTER ROLE stores them. Later ones win.
    pub fn of_stored<'s>(settings: impl Iterator<Item = (&'s str, &'s str)>) -> Self {
        let mut values = Self::default();
        for (name, value) in settings.filter(|(name, _)| Self::SHARED.contains(name)) {
            let text = definitions::find(name).and_then(|it| syntax::canonical_value(it, value, "").ok());
            text.inspect(|text| values.update(name, text));
        }
        values
    }
}

impl State {
    fn text(&self, definition: &Definition) -> &str {
        self.texts.get(definition.name).map_or(definition.default, |text| text)
    }

    /// Sets a checked value, or the default.
    fn put(self: &mut Arc<Self>, name: Cow<'static, str>, text: Option<Arc<str>>) {
        let state = Arc::make_mut(self);
        if let Some(definition) = definitions::find(&name) {
            state.values.update(definition.name, text.as_deref().unwrap_or(definition.default));
        }
        match text {
            Some(text) => state.texts.insert(name, text),
            None => state.texts.remove(&name),
        };
    }

    fn bytes_without(&self, name: &str) -> usize {
        self.texts.iter().filter(|(known, _)| *known != name).map(|(name, text)| name.len() + text.len()).sum()
    }
}

impl States {
    /// The size of the values in effect, and of those that SET LOCAL hides.
    fn bytes(&self) -> usize {
        let mut bytes = self.current.bytes_without("");
        for (name, text) in &self.session.texts {
            if !self.current.texts.get(name).is_some_and(|shown| Arc::ptr_eq(shown, text)) {
                bytes += name.len() + text.len();
            }
        }
        bytes
    }
}

impl Variables {
    pub fn new(user: &str) -> Self {
        let mut initial = Arc::<State>::default();
        initial.put("session_authorization".into(), Some(user.into()));
        let states = States { current: initial.clone(), session: initial.clone() };
        let (custom_names, sources) = (BTreeSet::new(), BTreeMap::new());
        Self { states, initial, reported: None, custom_names, sources, transaction: Transaction::default() }
    }

    /// Sets the parameters that describe the server's port.
    pub fn with_port(mut self, port: &Port) -> Self {
        for (name, text) in [
            ("max_connections", port.sessions_max.to_string()),
            ("port", port.address.port().to_string()),
            ("ssl", syntax::on_or_off(port.encryption.is_some()).to_owned()),
        ] {
            self.initial.put(name.into(), Some(text.into()));
        }
        self.states = States { current: self.initial.clone(), session: self.initial.clone() };
        self
    }

    /// Applies a value of ALTER ROLE ... SET or ALTER DATABASE ... SET, before `log_in`.
    ///
    /// Errors: those of `set`.
    pub fn set_stored_default(&mut self, name: &str, value: &str, source: &'static str) -> Result<()> {
        self.set(name, Some(value), false)?;
        self.sources.insert(name.to_ascii_lowercase(), source);
        Ok(())
    }

    /// Applies the parameters of a startup message, and makes the result the state to which RESET returns.
    ///
    /// Errors: those of `set`; `Syntax` for a malformed `options`.
    pub fn log_in(&mut self, is_superuser: bool, parameters: &[(String, String)]) -> Result<()> {
        for (name, value) in startup::assignments(parameters)? {
            self.set(&name, Some(&value), false)?;
            self.sources.remove(&name.to_ascii_lowercase());
        }
        self.states.session.put("is_superuser".into(), is_superuser.then(|| "on".into()));
        self.commit();
        self.states.current = self.states.session.clone();
        self.initial = self.states.session.clone();
        Ok(())
    }

    /// The values in effect, with the modes of the transaction.
    pub fn current(&self) -> TypedVariables {
        let (values, modes) = (self.states.current.values, self.transaction.modes);
        TypedVariables {
            isolation: modes.isolation.unwrap_or(values.isolation),
            is_read_uncommitted: if modes.isolation.is_some() {
                modes.is_read_uncommitted
            } else {
                values.is_read_uncommitted
            },
            is_read_only: modes.is_read_only.unwrap_or(values.is_read_only),
            is_deferrable: modes.is_deferrable.unwrap_or(values.is_deferrable),
            ..values
        }
    }

    pub fn application_name(&self) -> &str {
        self.states.current.texts.get("application_name").map_or("", |name| name)
    }

    /// The names of all parameters that have a value.
    pub fn names(&self) -> Vec<String> {
        DEFINITIONS
            .iter()
            .map(|definition| definition.name.to_owned())
            .chain(self.custom_names.iter().cloned())
            .collect()
    }

    /// The value of `search_path`.
    pub fn search_path(&self) -> &str {
        self.states.current.texts.get(SEARCH_PATH).map_or(definitions::DEFAULT_SEARCH_PATH, |path| path)
    }

    /// Returns a value as SHOW writes it.
    ///
    /// Errors: `Config` for an unknown name.
    pub fn show(&self, name: &str) -> Result<String> {
        if let Some(definition) = definitions::find(name) {
            return Ok(syntax::display_value(definition, self.text(definition)));
        }
        let custom = name.to_ascii_lowercase();
        match self.custom_names.contains(&custom) {
            true => {
                Ok(self.states.current.texts.get(custom.as_str()).map_or_else(String::new, |text| text.to_string()))
            }
            false => Err(errors::unknown_parameter(name)),
        }
    }

    /// The value of a built-in parameter, in its base unit.
    fn text(&self, definition: &Definition) -> &str {
        match definition.name {
            TRANSACTION_DEFERRABLE => syntax::on_or_off(self.current().is_deferrable),
            TRANSACTION_ISOLATION if self.current().is_read_uncommitted => values::READ_UNCOMMITTED,
            TRANSACTION_ISOLATION => self.current().isolation.name(),
            TRANSACTION_READ_ONLY => syntax::on_or_off(self.current().is_read_only),
            _ => self.states.current.text(definition),
        }
    }

    /// Sets a parameter, or resets it if `value` is None. A local value lasts until the transaction ends.
    ///
    /// Errors: `Config` for an unknown name, an invalid value or a fixed parameter; `Unsupported` for a value that
    /// cannot be obeyed; `LimitExceeded`.
    pub fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Result<()> {
        if let Some(value) = value.filter(|value| value.contains('\0')) {
            return Err(errors::invalid_value(name, &value.replace('\0', ""), "a value cannot contain a zero byte"));
        }
        // Checking a list takes far more memory than its text.
        if value.is_some_and(|value| value.len() > STATE_BYTES_MAX) {
            return Err(errors::too_many_parameters());
        }
        let (name, text): (Cow<'static, str>, _) = match definitions::find(name) {
            Some(definition) => (definition.name.into(), self.check(definition, value)?),
            None if syntax::is_custom_name(name) => (name.to_ascii_lowercase().into(), value.map(Cow::from)),
            None => return Err(errors::unknown_parameter(name)),
        };
        let bytes = name.len() + text.as_ref().map_or(0, |text| text.len());
        let is_new = matches!(&name, Cow::Owned(custom) if !self.custom_names.contains(custom));
        let used_bytes = self.states.current.bytes_without(&name).max(self.states.session.bytes_without(&name));
        if used_bytes + bytes > STATE_BYTES_MAX || (is_new && self.custom_names.len() >= CUSTOM_NAMES_MAX) {
            return Err(errors::too_many_parameters());
        }
        if is_new {
            self.custom_names.insert(name.to_string());
        }
        let text = text.map(|text| Arc::from(&*text)).or_else(|| self.initial.texts.get(&name).cloned());
        self.before_change();
        if !is_local {
            self.states.session.put(name.clone(), text.clone());
        }
        self.states.current.put(name, text);
        Ok(())
    }

    /// Returns the stored form of a new value.
    fn check<'v>(&self, definition: &Definition, value: Option<&'v str>) -> Result<Option<Cow<'v, str>>> {
        match definition.policy {
            AllowedValues::Fixed => return Err(errors::read_only_parameter(definition.name)),
            AllowedValues::Mode => return Err(errors::transaction_mode_parameter(definition.name)),
            _ => {}
        }
        let Some(value) = value else { return Ok(None) };
        let text = syntax::canonical_value(definition, value, self.text(definition))?;
        let user = self.initial.texts.get("session_authorization").map_or("", |user| user);
        match definition.policy {
            AllowedValues::Only(values) if !values.contains(&text.as_str()) => {
                Err(errors::unsupported_value(definition.name, value, &values.join(", ")))
            }
            AllowedValues::OwnUser if text != user && text != definition.default => {
                Err(errors::unsupported_value(definition.name, value, user))
            }
            AllowedValues::SearchPath
                if split_names(&text).iter().flatten().any(|name| name == "information_schema") =>
            {
                Err(errors::unsupported_value(definition.name, value, "a path without information_schema"))
            }
            _ => Ok(Some(text.into())),
        }
    }

    /// Remembers the state for ROLLBACK, and fixes the transaction's modes, which a new default must not change.
    fn before_change(&mut self) {
        if self.transaction.before.is_none() {
            self.transaction.before = Some(self.states.session.clone());
            self.fix_modes();
        }
    }

    fn fix_modes(&mut self) {
        self.transaction.modes = self.current().modes();
    }

    /// Returns all parameters to their values after login, for RESET ALL.
    pub fn reset_all(&mut self) {
        let role = self.states.current.texts.get("role").cloned();
        self.discard_all();
        if role.is_some() {
            self.states.session.put("role".into(), role);
            self.states.current = self.states.session.clone();
        }
    }

    /// The part of DISCARD ALL that concerns parameters.
    pub fn discard_all(&mut self) {
        self.before_change();
        self.states = States { current: self.initial.clone(), session: self.initial.clone() };
    }

    /// Returns the parameters that the client must be told of: all at first, and then those that have changed.
    pub fn take_changed_parameters(&mut self) -> Vec<(&'static str, String)> {
        let current = &self.states.current;
        if self.reported.as_ref().is_some_and(|reported| Arc::ptr_eq(reported, current)) {
            return Vec::new();
        }
        let known = self.reported.replace(current.clone());
        let is_new = |definition: &&Definition| {
            definition.is_reported
                && known.as_ref().is_none_or(|known| known.text(definition) != current.text(definition))
        };
        DEFINITIONS.iter().filter(is_new).map(|definition| (definition.name, current.text(definition).into())).collect()
    }

    /// Begins an explicit transaction block. Returns its modes, completed with the session's defaults.
    pub fn begin(&mut self, modes: TransactionModes) -> TransactionModes {
        self.begin_implicit();
        self.set_transaction_modes(modes);
        self.transaction.modes
    }

    /// Begins the block that the statements of one Query message form.
    pub fn begin_implicit(&mut self) {
        self.transaction.is_block = true;
        self.transaction_start_us();
        self.fix_modes();
    }

    pub fn is_in_block(&self) -> bool {
        self.transaction.is_block
    }

    /// Records the modes of a SET TRANSACTION that has succeeded.
    pub fn set_transaction_modes(&mut self, modes: TransactionModes) {
        let known = &mut self.transaction.modes;
        if modes.isolation.is_some() {
            (known.isolation, known.is_read_uncommitted) = (modes.isolation, modes.is_read_uncommitted);
        }
        known.is_deferrable = modes.is_deferrable.or(known.is_deferrable);
        known.is_read_only = modes.is_read_only.or(known.is_read_only);
    }

    /// The value of `now()`, in microseconds since 1970: the time of BEGIN, or else of the transaction's first call.
    pub fn transaction_start_us(&mut self) -> i64 {
        *self.transaction.start_us.get_or_insert_with(now_us)
    }

    /// Gives a transaction that has no start yet the time of the statement that begins it.
    pub fn begin_statement(&mut self, start_us: i64) {
        self.transaction.start_us.get_or_insert(start_us);
    }

    /// Ends a transaction, explicit or implicit, and keeps what it has set without LOCAL.
    pub fn commit(&mut self) {
        if std::mem::take(&mut self.transaction).before.is_some() {
            self.states.current = self.states.session.clone();
        }
    }

    /// Ends a transaction, explicit or implicit, and undoes what it has set.
    pub fn rollback(&mut self) {
        if let Some(before) = std::mem::take(&mut self.transaction).before {
            self.states = States { current: before.clone(), session: before };
        }
    }

    /// Errors: `LimitExceeded` if the transaction has no room for another savepoint.
    pub fn check_savepoint(&self, name: &str) -> Result<()> {
        if self.bytes_with_savepoint(name) > SAVEPOINTS_BYTES_MAX {
            Err(errors::savepoints_too_large())
        } else {
            Ok(())
        }
    }

    pub fn savepoint(&mut self, name: &str) {
        let (states, total_bytes) = (self.states.clone(), self.bytes_with_savepoint(name));
        let savepoint = Savepoint { name: name.into(), states, modes: self.transaction.modes, total_bytes };
        self.transaction.savepoints.push(savepoint);
    }

    /// Savepoints with no SET between them share their values.
    fn bytes_with_savepoint(&self, name: &str) -> usize {
        let last = self.transaction.savepoints.last();
        let is_shared = last.is_some_and(|last| Arc::ptr_eq(&last.states.current, &self.states.current));
        let values_bytes = if is_shared { 0 } else { self.states.bytes() };
        last.map_or(0, |last| last.total_bytes) + name.len() + values_bytes
    }

    /// Forgets the latest savepoint of this name, and those after it.
    pub fn release(&mut self, name: &str) {
        if let Some(at) = self.transaction.savepoints.iter().rposition(|savepoint| savepoint.name == name) {
            self.transaction.savepoints.truncate(at);
        }
    }

    /// Undoes what was set since the latest savepoint of this name, which remains.
    pub fn rollback_to(&mut self, name: &str) {
        let Transaction { savepoints, modes, .. } = &mut self.transaction;
        if let Some(at) = savepoints.iter().rposition(|savepoint| savepoint.name == name) {
            savepoints.truncate(at + 1);
            (self.states, *modes) = (savepoints[at].states.clone(), savepoints[at].modes);
        }
    }
}
