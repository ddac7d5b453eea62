//! Cluster settings: their names, types, defaults and limits.
//!
//! Only explicitly set values are stored, so that a new default also reaches existing clusters.

use crate::op::{
    FORMAT_12, FORMAT_WITH_OPERATIONS, FORMAT_WITH_PROGRAMS, FORMAT_WITH_TIERS, FORMAT_WITH_TLS, FORMAT_WITH_USERS,
};
use model::error::closest_name;
use model::{Code, Error, Format, Result, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The type, default and limits of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    Integer { default: i64, min: i64, max: i64 },
    Boolean { default: bool },
}

/// Defines the settings: identifier, name, kind, meaning.
macro_rules! settings {
    ($($(#[doc = $doc:literal])* $name:ident = $text:literal, $kind:expr;)*) => {
        /// A setting that the cluster knows.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Setting { $($(#[doc = $doc])* $name,)* }

        impl Setting {
            /// Every setting, in the order of the documentation.
            pub const ALL: &'static [Setting] = &[$(Setting::$name,)*];

            pub fn name(self) -> &'static str {
                match self { $(Setting::$name => $text,)* }
            }

            pub fn kind(self) -> SettingKind {
                use SettingKind::{Boolean, Integer};
                match self { $(Setting::$name => $kind,)* }
            }

            /// The first format with this setting: builds that do not know it refuse the log's entry.
            pub fn format(self) -> Format {
                match self {
                    Setting::PasswordLengthMin | Setting::LuaBusyMaxMs => FORMAT_WITH_USERS,
                    Setting::LuaMemoryMaxMb
                    | Setting::RoleDrainS
                    | Setting::TaskComputeMax
                    | Setting::TaskHistoryMax
                    | Setting::TaskMemoryPercent => FORMAT_WITH_PROGRAMS,
                    Setting::MoveMibPerS | Setting::ReplaceAfterS => FORMAT_WITH_TIERS,
                    Setting::SqlSlowMs | Setting::SqlStatistics => FORMAT_WITH_OPERATIONS,
                    Setting::DrainTimeoutMs => FORMAT_12,
                    Setting::RequireTls => FORMAT_WITH_TLS,
                    _ => Format::FIRST,
                }
            }

            /// The description of the setting, for `SHOW` and the documentation.
            pub fn meaning(self) -> &'static str {
                match self { $(Setting::$name => concat!($($doc,)*),)* }
            }
        }
    };
}

settings! {
    /// Maximum memory of one query on one instance, in MiB.
    SqlMemoryMaxMb = "sql_memory_max_mb", Integer { default: 512, min: 8, max: 1 << 20 };
    /// Memory per instance for caching columns of frequently read tables, in MiB; 0 disables the cache.
    SqlColumnarMaxMb = "sql_columnar_max_mb", Integer { default: 512, min: 0, max: 1 << 20 };
    /// Maximum number of concurrent queries on one instance; further ones wait.
    SqlConcurrentMax = "sql_concurrent_max", Integer { default: 64, min: 1, max: 4_096 };
    /// Maximum number of rows that one query may return.
    SqlRowsMax = "sql_rows_max", Integer { default: 1_000_000, min: 1, max: 1_000_000_000 };
    /// Timeout of one statement, in seconds.
    SqlTimeoutS = "sql_timeout_s", Integer { default: 60, min: 1, max: 86_400 };
    /// Milliseconds from which a statement is written to the log as slow; 0 disables the slow-query log.
    SqlSlowMs = "sql_slow_ms", Integer { default: 0, min: 0, max: 86_400_000 };
    /// Whether statements are counted in `_pico_statement`.
    SqlStatistics = "sql_statistics", Boolean { default: true };
    /// Minimum length of a new password, in characters.
    PasswordLengthMin = "password_length_min", Integer { default: 8, min: 1, max: 1_000 };
    /// Whether instances refuse IPROTO in plain text. A cluster that is founded with the option `tls` sets it.
    RequireTls = "require_tls", Boolean { default: false };
    /// Milliseconds that Lua code of a procedure or a role may run without yielding.
    LuaBusyMaxMs = "lua_busy_max_ms", Integer { default: 200, min: 10, max: 60_000 };
    /// Memory of all Lua on one instance, in MiB, above which roles get no work and are restarted.
    LuaMemoryMaxMb = "lua_memory_max_mb", Integer { default: 768, min: 32, max: 1 << 20 };
    /// Seconds that running work may continue in a replaced role version, or on an instance that is stopping.
    RoleDrainS = "role_drain_s", Integer { default: 30, min: 1, max: 3_600 };
    /// Maximum number of tasks whose `compute` runs concurrently on one instance.
    TaskComputeMax = "task_compute_max", Integer { default: 64, min: 1, max: 500 };
    /// Maximum number of finished tasks that each replicaset shows for an hour, besides those that it must keep.
    TaskHistoryMax = "task_history_max", Integer { default: 100_000, min: 1_000, max: 100_000_000 };
    /// The share of `memtx_memory` that tasks may take, in percent.
    TaskMemoryPercent = "task_memory_percent", Integer { default: 25, min: 1, max: 60 };
    /// Default number of seconds after which a schema change that has not reached every replicaset is aborted.
    SchemaTimeoutS = "schema_timeout_s", Integer { default: 10, min: 1, max: 3_600 };
    /// Members, including the master, that must be in sync for a replicaset to take writes. A tier can override it.
    MinInSync = "min_in_sync", Integer { default: 1, min: 1, max: 31 };
    /// Milliseconds that a write waits for the members in sync before its outcome is unknown.
    AckTimeoutMs = "ack_timeout_ms", Integer { default: 10_000, min: 10, max: 600_000 };
    /// Milliseconds that a planned switchover or an orderly stop waits for open transactions and snapshots.
    DrainTimeoutMs = "drain_timeout_ms", Integer { default: 5_000, min: 0, max: 60_000 };
    /// Milliseconds without a response after which an instance counts as offline.
    OfflineAfterMs = "offline_after_ms", Integer { default: 800, min: 100, max: 600_000 };
    /// Milliseconds that a master continues to serve without contact with the Raft leader.
    LeaseMs = "lease_ms", Integer { default: 700, min: 100, max: 10_000 };
    /// Maximum number of Raft voters: 1, 3 or 5 (an even number counts as the odd one below).
    VotersMax = "voters_max", Integer { default: 5, min: 1, max: 5 };
    /// Whether rows are rebalanced; false also pauses the moves in progress.
    Balance = "balance", Boolean { default: true };
    /// Limit on the total copy rate of all moves, in MiB per second; 0 means no limit.
    MoveMibPerS = "move_mib_per_s", Integer { default: 0, min: 0, max: 1 << 20 };
    /// Seconds offline after which a spare replaces a member; 0 means never.
    ReplaceAfterS = "replace_after_s", Integer { default: 600, min: 0, max: 31_536_000 };
    /// Maximum number of buckets in one move.
    MoveBucketsMax = "move_buckets_max", Integer { default: 100, min: 1, max: 100_000 };
    /// Maximum number of concurrent moves out of one replicaset.
    MovesOutMax = "moves_out_max", Integer { default: 1, min: 1, max: 16 };
    /// Maximum number of concurrent moves into one replicaset.
    MovesInMax = "moves_in_max", Integer { default: 2, min: 1, max: 16 };
    /// Seconds after which a move of several buckets is restarted with half of them.
    MoveTimeoutS = "move_timeout_s", Integer { default: 600, min: 1, max: 86_400 };
}

impl Setting {
    /// The setting of this name.
    ///
    /// Errors: `Config`, with the nearest name.
    pub fn from_name(name: &str) -> Result<Self> {
        Self::ALL.iter().copied().find(|setting| setting.name() == name).ok_or_else(|| {
            let error = Error::new(Code::Config, format!("there is no setting \"{name}\""));
            match closest_name(name, Self::ALL.iter().map(|setting| setting.name())) {
                Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
                None => error.with_hint("`picodata settings` lists them"),
            }
        })
    }

    pub fn default(self) -> Value {
        match self.kind() {
            SettingKind::Integer { default, .. } => Value::Integer(default),
            SettingKind::Boolean { default } => Value::Boolean(default),
        }
    }

    /// Whether a restore takes the value from the backup. `require_tls` would cut off instances without certificates.
    pub fn is_restored(name: &str) -> bool {
        name != Self::RequireTls.name()
    }

    /// Whether the value is a number of MiB, which users may write as a size such as `1G`.
    pub fn is_in_mib(self) -> bool {
        self.name().split('_').any(|word| matches!(word, "mb" | "mib"))
    }

    /// Checks a value for this setting.
    ///
    /// Errors: `Config`, with the allowed values.
    pub fn check(self, value: &Value) -> Result<()> {
        let name = self.name();
        let wrong = |wanted: String| Err(Error::new(Code::Config, format!("setting \"{name}\" takes {wanted}")));
        match (self.kind(), value) {
            (SettingKind::Boolean { .. }, Value::Boolean(_)) => Ok(()),
            (SettingKind::Boolean { .. }, _) => wrong("true or false".into()),
            (SettingKind::Integer { min, max, .. }, Value::Integer(i)) if (min..=max).contains(i) => Ok(()),
            (SettingKind::Integer { min, max, .. }, _) if self.is_in_mib() => {
                wrong(format!("a whole number from {min} to {max}, in MiB, or such a size with a unit, like '1G'"))
            }
            (SettingKind::Integer { min, max, .. }, _) => wrong(format!("a whole number from {min} to {max}")),
        }
    }
}

/// A value and the catalog version that set it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredSetting {
    pub value: Value,
    pub version: u64,
}

/// The settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Settings {
    pub(crate) stored: BTreeMap<String, StoredSetting>,
}

impl Settings {
    /// The current value.
    pub fn get(&self, setting: Setting) -> Value {
        self.stored.get(setting.name()).map_or_else(|| setting.default(), |stored| stored.value.clone())
    }

    /// The current value of an integer setting; 0 for other types.
    pub fn integer(&self, setting: Setting) -> i64 {
        match self.get(setting) {
            Value::Integer(i) => i,
            _ => 0,
        }
    }

    /// The current value of an integer setting, as `usize`.
    pub fn integer_as_usize(&self, setting: Setting) -> usize {
        usize::try_from(self.integer(setting)).unwrap_or(0)
    }

    /// The current value of a boolean setting; false for other types.
    pub fn boolean(&self, setting: Setting) -> bool {
        self.get(setting) == Value::Boolean(true)
    }

    /// Sets a value, or resets it if null. Returns whether anything changed.
    pub(crate) fn put(&mut self, setting: Setting, value: &Value, version: u64) -> bool {
        let name = setting.name();
        if value.is_null() {
            return self.stored.remove(name).is_some();
        }
        if self.stored.get(name).is_some_and(|stored| stored.value == *value) {
            return false;
        }
        self.stored.insert(name.to_owned(), StoredSetting { value: value.clone(), version });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_pass_their_own_checks_and_names_are_unique() {
        let mut names = std::collections::BTreeSet::new();
        for setting in Setting::ALL {
            assert!(names.insert(setting.name()));
            setting.check(&setting.default()).unwrap();
            assert!(!setting.meaning().is_empty());
            assert_eq!(Setting::from_name(setting.name()), Ok(*setting));
        }
    }

    #[test]
    fn errors_for_invalid_names_and_values_suggest_valid_ones() {
        let error = Setting::from_name("sql_row_max").unwrap_err();
        assert_eq!(error.hint.as_deref(), Some("did you mean \"sql_rows_max\"?"));
        let error = Setting::MinInSync.check(&Value::Integer(0)).unwrap_err();
        assert_eq!(error.message, "setting \"min_in_sync\" takes a whole number from 1 to 31");
        assert!(Setting::Balance.check(&Value::Integer(1)).is_err());
        assert!(Setting::Balance.check(&Value::Boolean(false)).is_ok());
    }
}
