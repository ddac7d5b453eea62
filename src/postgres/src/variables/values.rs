//! The parameters that affect statements and connections, in typed form, so that reading them needs no parsing.

use super::syntax::split_names;
use crate::datetime::DateOrder;
use crate::dialect::Dialect;
use crate::encoding::Encoding;
use crate::session::Severity;
use crate::values::{ByteaOutput, IntervalStyle, Style};
use model::namespace::{CATALOG_SCHEMA, PUBLIC_SCHEMA, may_be_user_schema};
use model::temporary::ALIAS;
use model::{ExecutorChoice, IsolationLevel, ShuffleChoice, TransactionModes};
use std::time::Duration;
use zones::TimeZone;

pub(super) const READ_UNCOMMITTED: &str = "read uncommitted";

/// The parameters that take effect, in typed form. A timeout of None means that the session sets no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypedVariables {
    pub statement_timeout: Option<Duration>,
    pub lock_timeout: Option<Duration>,
    pub idle_in_transaction_timeout: Option<Duration>,
    pub idle_session_timeout: Option<Duration>,
    pub isolation: IsolationLevel,
    pub is_read_uncommitted: bool,
    pub is_read_only: bool,
    pub is_deferrable: bool,
    /// Whether a schema change commits the open transaction. Otherwise it is refused there.
    pub commits_before_schema_change: bool,
    /// Whether a schema change that cannot be rolled back commits the transaction first, rather than fail.
    pub allows_early_commit: bool,
    /// Whether `search_path` names schemas of users but not `public`, or may send new objects to `pg_temp`.
    pub path_omits_public: bool,
    pub executor: ExecutorChoice,
    pub shuffle: ShuffleChoice,
    /// None if queries read only masters.
    pub replica_staleness_max: Option<Duration>,
    /// `usize::MAX` if the session sets no limit; the same for `rows_max`.
    pub memory_bytes_max: usize,
    pub rows_max: usize,
    pub encoding: Encoding,
    pub time_zone: TimeZone,
    pub date_order: Option<DateOrder>,
    pub extra_float_digits: i32,
    /// Whether `bytea_output` is `escape`.
    pub bytea_escape: bool,
    /// Whether `IntervalStyle` is `iso_8601`.
    pub has_iso_intervals: bool,
    /// Whether `RETURNING *` leaves out the columns of FROM and USING.
    pub omits_joined_columns: bool,
    /// The lowest severity of the notices that the client wants; None if it wants none.
    pub severity_min: Option<Severity>,
}

impl Default for TypedVariables {
    fn default() -> Self {
        Self {
            statement_timeout: None,
            lock_timeout: None,
            idle_in_transaction_timeout: None,
            idle_session_timeout: None,
            isolation: IsolationLevel::ReadCommitted,
            is_read_uncommitted: false,
            is_read_only: false,
            is_deferrable: false,
            commits_before_schema_change: false,
            allows_early_commit: true,
            path_omits_public: false,
            executor: ExecutorChoice::Auto,
            shuffle: ShuffleChoice::Auto,
            replica_staleness_max: None,
            memory_bytes_max: usize::MAX,
            rows_max: usize::MAX,
            encoding: Encoding::UTF8,
            time_zone: TimeZone::UTC,
            date_order: Some(DateOrder::Mdy),
            extra_float_digits: 1,
            bytea_escape: false,
            has_iso_intervals: false,
            omits_joined_columns: false,
            severity_min: Some(Severity::Notice),
        }
    }
}

impl TypedVariables {
    /// The modes of the transaction, all of them set.
    pub fn modes(&self) -> TransactionModes {
        TransactionModes {
            isolation: Some(self.isolation),
            is_read_only: Some(self.is_read_only),
            is_read_uncommitted: self.is_read_uncommitted,
            is_deferrable: Some(self.is_deferrable),
        }
    }

    /// The parameters that affect the text format of values, apart from the encoding.
    pub fn style(&self) -> Style {
        let bytea_output = if self.bytea_escape { ByteaOutput::Escape } else { ByteaOutput::Hex };
        let interval_style = if self.has_iso_intervals { IntervalStyle::Iso8601 } else { IntervalStyle::Postgres };
        Style {
            time_zone: self.time_zone,
            date_order: self.date_order,
            extra_float_digits: self.extra_float_digits,
            bytea_output,
            interval_style,
            ..Style::default()
        }
    }

    pub fn dialect(&self) -> Dialect {
        Dialect {
            time_zone: self.time_zone,
            date_order: self.date_order,
            rounds_floats: self.extra_float_digits < 1,
            escapes_bytes: self.bytea_escape,
            has_iso_intervals: self.has_iso_intervals,
            omits_joined_columns: self.omits_joined_columns,
        }
    }

    /// Sets one parameter from the text that `sql_syntax::canonical_value` returns.
    pub(super) fn update(&mut self, name: &str, text: &str) {
        let limit = text.parse::<usize>().ok().filter(|limit| *limit > 0);
        let timeout = limit.map(|ms| Duration::from_millis(ms as u64));
        match name {
            "statement_timeout" => self.statement_timeout = timeout,
            "lock_timeout" => self.lock_timeout = timeout,
            "idle_in_transaction_session_timeout" => self.idle_in_transaction_timeout = timeout,
            "idle_session_timeout" => self.idle_session_timeout = timeout,
            "default_transaction_isolation" => {
                (self.isolation, self.is_read_uncommitted) = (isolation_level(text), text == READ_UNCOMMITTED)
            }
            "default_transaction_deferrable" => self.is_deferrable = text == "on",
            "default_transaction_read_only" => self.is_read_only = text == "on",
            "picodata.autocommit_before_ddl" => {
                (self.commits_before_schema_change, self.allows_early_commit) = (text == "on", text != "off")
            }
            "picodata.executor" => self.executor = ExecutorChoice::from_name(text).unwrap_or_default(),
            "picodata.memory_max" => self.memory_bytes_max = limit.map_or(usize::MAX, |kib| kib << 10),
            "picodata.returning_joined_columns" => self.omits_joined_columns = text == "off",
            "picodata.rows_max" => self.rows_max = limit.unwrap_or(usize::MAX),
            "picodata.replica_staleness_max" => self.replica_staleness_max = timeout,
            "picodata.shuffle" => self.shuffle = ShuffleChoice::from_name(text).unwrap_or_default(),
            "search_path" => {
                let names = split_names(text).unwrap_or_default();
                let first = names.iter().find(|name| [ALIAS, CATALOG_SCHEMA, PUBLIC_SCHEMA].contains(&name.as_str()));
                self.path_omits_public = first.is_some_and(|name| name == ALIAS)
                    || names.iter().any(|name| may_be_user_schema(name))
                        && !names.iter().any(|name| name == PUBLIC_SCHEMA)
            }
            "DateStyle" => self.date_order = DateOrder::of_style(text),
            "client_encoding" => self.encoding = Encoding::named(text).unwrap_or_default(),
            "TimeZone" => self.time_zone = TimeZone::parse(text).unwrap_or_default(),
            "extra_float_digits" => self.extra_float_digits = text.parse().unwrap_or_default(),
            "bytea_output" => self.bytea_escape = text == "escape",
            "IntervalStyle" => self.has_iso_intervals = text == "iso_8601",
            "client_min_messages" => {
                self.severity_min = match text {
                    "error" => None,
                    "warning" => Some(Severity::Warning),
                    "notice" => Some(Severity::Notice),
                    "log" => Some(Severity::Log),
                    _ => Some(Severity::Debug),
                };
            }
            _ => {}
        }
    }
}

/// The isolation level that implements a value of `transaction_isolation`.
pub(super) fn isolation_level(text: &str) -> IsolationLevel {
    match text {
        "serializable" => IsolationLevel::Serializable,
        "repeatable read" => IsolationLevel::RepeatableRead,
        _ => IsolationLevel::ReadCommitted,
    }
}
