//! The names of the functions that wait, or act on sessions or sequences. They run on the statement's own instance,
//! and exactly once for each row.

use crate::walk;
use model::{Code, Error, Result};
use sqlparser::ast::{Expr, ObjectNamePart, Query, Select};

/// The side effect of a function that the statement's own instance must call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    Lock { is_shared: bool, is_for_transaction: bool, waits: bool },
    Unlock { is_shared: bool },
    UnlockAll,
    Cancel,
    Terminate,
    Sleep,
    Notify,
    ExportSnapshot,
    SetConfig,
    ReadSetting,
    Sequence(SequenceFunction),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SequenceFunction {
    Next,
    Set,
    Current,
    Last,
}

impl SequenceFunction {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Next => "nextval",
            Self::Set => "setval",
            Self::Current => "currval",
            Self::Last => "lastval",
        }
    }

    const fn entry(self) -> (&'static str, Effect) {
        (self.name(), Effect::Sequence(self))
    }
}

const fn lock(is_shared: bool, is_for_transaction: bool, waits: bool) -> Effect {
    Effect::Lock { is_shared, is_for_transaction, waits }
}

pub const SET_CONFIG: &str = "set_config";
/// `current_setting` in a query that also calls `set_config`, so that the order of the calls matters.
pub const READ_SETTING: &str = "read_setting";

pub const FUNCTIONS: [(&str, Effect); 22] = [
    ("pg_advisory_lock", lock(false, false, true)),
    ("pg_advisory_lock_shared", lock(true, false, true)),
    ("pg_advisory_xact_lock", lock(false, true, true)),
    ("pg_advisory_xact_lock_shared", lock(true, true, true)),
    ("pg_try_advisory_lock", lock(false, false, false)),
    ("pg_try_advisory_lock_shared", lock(true, false, false)),
    ("pg_try_advisory_xact_lock", lock(false, true, false)),
    ("pg_try_advisory_xact_lock_shared", lock(true, true, false)),
    ("pg_advisory_unlock", Effect::Unlock { is_shared: false }),
    ("pg_advisory_unlock_shared", Effect::Unlock { is_shared: true }),
    ("pg_advisory_unlock_all", Effect::UnlockAll),
    ("pg_cancel_backend", Effect::Cancel),
    ("pg_terminate_backend", Effect::Terminate),
    ("pg_sleep", Effect::Sleep),
    ("pg_notify", Effect::Notify),
    ("pg_export_snapshot", Effect::ExportSnapshot),
    (SET_CONFIG, Effect::SetConfig),
    (READ_SETTING, Effect::ReadSetting),
    SequenceFunction::Next.entry(),
    SequenceFunction::Set.entry(),
    SequenceFunction::Current.entry(),
    SequenceFunction::Last.entry(),
];

/// The function that lists the blockers of a session. It has no effect, but needs the statement's instance too.
pub const BLOCKING_PIDS: &str = "pg_blocking_pids";

/// Returns the effect of the function with this lower-case name, if it has one.
pub fn effect_of(name: &str) -> Option<Effect> {
    FUNCTIONS.iter().find(|(known, _)| *known == name).map(|(_, effect)| *effect)
}

pub fn is_server_function(name: &str) -> bool {
    name == BLOCKING_PIDS || effect_of(name).is_some()
}

const UNEXPLAINABLE: &str = "EXPLAIN of a query that calls";

/// The error of EXPLAIN for a valid query that calls this function.
pub fn unexplainable_error(name: &str) -> Error {
    Error::new(Code::Unsupported, format!("{UNEXPLAINABLE} {name} is not supported"))
}

pub fn is_unexplainable(error: &Error) -> bool {
    error.code == Code::Unsupported && error.message.starts_with(UNEXPLAINABLE)
}

/// Whether a query calls a built-in function with an effect.
pub fn has_side_effects(query: &Query) -> Result<bool> {
    Finder::of(query).map(|found| found.has_effect)
}

/// Whether a query calls such a function, and reads no table.
pub fn has_side_effects_without_from(query: &Query) -> Result<bool> {
    Finder::of(query).map(|found| found.has_effect && !found.has_from)
}

#[derive(Default)]
struct Finder {
    has_effect: bool,
    has_from: bool,
}

impl Finder {
    fn of(query: &Query) -> Result<Self> {
        let mut finder = Self::default();
        walk::read(query, &mut finder).map(|()| finder)
    }
}

impl walk::ReadingVisitor for Finder {
    fn enter_select(&mut self, select: &Select) -> Result<()> {
        self.has_from |= !select.from.is_empty();
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if let Expr::Function(function) = expr
            && let Some(ObjectNamePart::Identifier(name)) = function.name.0.last()
        {
            self.has_effect |= effect_of(&super::fold_case(name).text).is_some();
        }
        Ok(())
    }
}
