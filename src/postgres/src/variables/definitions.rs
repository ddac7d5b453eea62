//! The table of built-in parameters.

use AllowedValues::{Any, Fixed, Mode, Only, OwnUser, SearchPath};
use ValueKind::{Boolean, Enum, Integer, Real, Text};

/// The release of PostgreSQL whose behaviour the port has.
pub const SERVER_VERSION: &str = "15.0";
pub const SERVER_VERSION_NUMBER: &str = "150000";
pub(super) const DEFAULT_SEARCH_PATH: &str = "\"$user\", public";

/// A built-in run-time parameter.
#[derive(Debug)]
pub struct Definition {
    pub name: &'static str,
    pub kind: ValueKind,
    /// The default value, in canonical form.
    pub default: &'static str,
    pub policy: AllowedValues,
    /// Empty for parameters that are not listed.
    pub description: &'static str,
    /// Whether clients get a ParameterStatus message for it.
    pub is_reported: bool,
}

/// The syntax of a value.
#[derive(Clone, Copy, Debug)]
pub enum ValueKind {
    Boolean,
    /// An integer with its minimum, its maximum and its unit.
    Integer(i64, i64, Unit),
    Real(f64, f64),
    Enum(&'static [&'static str]),
    Text,
    /// A short text of printable ASCII.
    Label,
    /// A list of identifiers.
    Names,
    Encoding,
    DateStyle,
    TimeZone,
}

#[derive(Clone, Copy, Debug)]
pub enum Unit {
    None,
    Milliseconds,
    Seconds,
    Kilobytes,
    /// Blocks of 8 kB.
    Blocks,
}

/// The valid values that a session may set.
#[derive(Clone, Copy, Debug)]
pub enum AllowedValues {
    Any,
    /// Only these values. Others would change results in a way that is not implemented.
    Only(&'static [&'static str]),
    /// The session's user, or the default.
    OwnUser,
    /// Any path without `information_schema`, whose tables are found only with their schema.
    SearchPath,
    /// The parameter is a mode of the transaction.
    Mode,
    Fixed,
}

const INT_MAX: i64 = i32::MAX as i64;
const TIMEOUT: ValueKind = Integer(0, INT_MAX, Unit::Milliseconds);
const COUNT: ValueKind = Integer(0, INT_MAX, Unit::None);
const WORKERS: ValueKind = Integer(0, 1_024, Unit::None);
const COST: ValueKind = Real(0.0, f64::MAX);
const ISOLATION: ValueKind = Enum(&["serializable", "repeatable read", "read committed", "read uncommitted"]);
const SEVERITY: ValueKind =
    Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"]);
const LOG_SEVERITY: ValueKind = Enum(&[
    "debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "error", "log", "fatal", "panic",
]);
const C_LOCALE: AllowedValues = Only(&["C", "POSIX", "C.UTF-8"]);

const fn define(
    name: &'static str,
    kind: ValueKind,
    default: &'static str,
    policy: AllowedValues,
    description: &'static str,
) -> Definition {
    Definition { name, kind, default, policy, description, is_reported: false }
}

/// Defines a parameter that tunes a part of PostgreSQL that picodata does not have.
const fn unused(name: &'static str, kind: ValueKind, default: &'static str) -> Definition {
    define(name, kind, default, Any, "Accepted for compatibility; has no effect.")
}

/// Defines a parameter that has only one supported value.
const fn always(name: &'static str, kind: ValueKind, value: &'static [&'static str; 1]) -> Definition {
    define(name, kind, value[0], Only(value), "Only this value is supported.")
}

impl Definition {
    const fn reported(self) -> Self {
        Self { is_reported: true, ..self }
    }
}

/// Finds a parameter by name, ignoring case.
pub fn find(name: &str) -> Option<&'static Definition> {
    DEFINITIONS.iter().find(|definition| definition.name.eq_ignore_ascii_case(name))
}

#[rustfmt::skip]
pub static DEFINITIONS: &[Definition] = &[
    // Parameters that take effect.
    define("application_name", ValueKind::Label, "", Any, "The client's name in pg_stat_activity.").reported(),
    define("bytea_output", Enum(&["escape", "hex"]), "hex", Any, "The text format of bytea."),
    define("check_function_bodies", Boolean, "on", Any, "Whether the objects that a new routine names must exist."),
    define("client_min_messages", SEVERITY, "notice", Any, "The lowest severity that is sent to the client."),
    define("default_transaction_isolation", ISOLATION, "read committed", Any, "The level of new transactions."),
    define("default_transaction_read_only", Boolean, "off", Any, "Makes new transactions read-only.").reported(),
    define("extra_float_digits", Integer(-15, 3, Unit::None), "1", Any, "Above 0, floats are written exactly."),
    define("idle_in_transaction_session_timeout", TIMEOUT, "0", Any, "The longest pause within a transaction."),
    define("idle_session_timeout", TIMEOUT, "0", Any, "The longest pause between transactions."),
    define("lock_timeout", TIMEOUT, "0", Any, "The longest wait for one lock."),
    define("statement_timeout", TIMEOUT, "0", Any, "The time limit of a statement."),
    define("TimeZone", ValueKind::TimeZone, "UTC", Any, "The zone in which times are read and written.").reported(),
    define("transaction_deferrable", Boolean, "off", Mode, "Whether this transaction is DEFERRABLE."),
    define("transaction_isolation", ISOLATION, "read committed", Mode, "The level of this transaction."),
    define("transaction_read_only", Boolean, "off", Mode, "Whether this transaction is read-only."),
    define("picodata.autocommit_before_ddl", Enum(&["on", "off", "auto"]), "auto", Any,
        "Whether a schema change commits the open transaction. If auto, only one that cannot be rolled back does."),
    define("picodata.executor", Enum(&["auto", "light", "datafusion"]), "auto", Any, "The executor of statements."),
    define("picodata.memory_max", Integer(0, INT_MAX, Unit::Kilobytes), "0", Any,
        "The memory limit of a query on each instance."),
    define("picodata.replica_staleness_max", TIMEOUT, "0", Any,
        "If not 0, analytical queries run on replicas whose rows are at most this old."),
    define("picodata.returning_joined_columns", Boolean, "on", Any,
        "Whether RETURNING * includes the columns of FROM and USING."),
    define("picodata.rows_max", COUNT, "0", Any, "The most rows that a result may have."),
    define("picodata.shuffle", Enum(&["auto", "always", "never"]), "auto", Any,
        "When joins, groups and windows send rows between replicasets."),

    // Parameters that take effect for some values, and refuse the others.
    define("client_encoding", ValueKind::Encoding, "UTF8", Any, "The client's encoding.").reported(),
    define("DateStyle", ValueKind::DateStyle, "ISO, MDY", Only(&["ISO, MDY", "ISO, DMY", "ISO, YMD"]),
        "The text format of dates, and the order of their numbers in input.").reported(),
    define("IntervalStyle", Enum(&["postgres", "postgres_verbose", "sql_standard", "iso_8601"]), "postgres",
        Only(&["postgres", "iso_8601"]), "The text format of intervals.").reported(),
    define("lc_monetary", Text, "C", C_LOCALE, "The locale of amounts of money."),
    define("lc_numeric", Text, "C", C_LOCALE, "The locale of numbers in to_char."),
    define("lc_time", Text, "C", C_LOCALE, "The locale of dates in to_char."),
    define("role", Text, "none", OwnUser, ""),
    define("search_path", ValueKind::Names, DEFAULT_SEARCH_PATH, SearchPath, "The schemas in which names are looked up."),
    define("session_authorization", Text, "", OwnUser, "").reported(),
    always("array_nulls", Boolean, &["on"]),
    always("default_with_oids", Boolean, &["off"]),
    always("exit_on_error", Boolean, &["off"]),
    always("password_encryption", Enum(&["md5", "scram-sha-256"]), &["scram-sha-256"]),
    always("quote_all_identifiers", Boolean, &["off"]),
    always("session_replication_role", Enum(&["origin", "replica", "local"]), &["origin"]),
    always("standard_conforming_strings", Boolean, &["on"]).reported(),
    always("timezone_abbreviations", Text, &["Default"]),
    // pg_dump 17 and later sets it.
    always("transaction_timeout", TIMEOUT, &["0"]),
    always("transform_null_equals", Boolean, &["off"]),

    // The parameters of PL/pgSQL. A new session of PostgreSQL does not list them either.
    define("plpgsql.check_asserts", Boolean, "on", Any, ""),
    define("plpgsql.extra_errors", Text, "none", Only(&["none"]), ""),
    define("plpgsql.extra_warnings", Text, "none", Only(&["none"]), ""),
    define("plpgsql.print_strict_params", Boolean, "off", Only(&["off"]), ""),
    define("plpgsql.variable_conflict", Enum(&["error", "use_variable", "use_column"]), "error", Only(&["error"]), ""),

    // Facts about the server.
    define("archive_mode", Enum(&["always", "on", "off"]), "off", Fixed, "There is no archive of PostgreSQL's log."),
    define("autovacuum", Boolean, "off", Fixed, "Off, because tables have no dead rows."),
    define("autovacuum_naptime", Integer(1, INT_MAX, Unit::Seconds), "60", Fixed, "Has no effect: autovacuum is off."),
    define("block_size", COUNT, "8192", Fixed, "The size of the unit 8kB, in bytes."),
    define("in_hot_standby", Boolean, "off", Fixed, "Off, because every instance accepts writes.").reported(),
    define("integer_datetimes", Boolean, "on", Fixed, "Times are sent as integers in binary format.").reported(),
    define("is_superuser", Boolean, "off", Fixed, "").reported(),
    define("lc_collate", Text, "C", Fixed, "Strings are ordered by their bytes."),
    define("lc_ctype", Text, "C.UTF-8", Fixed, "Letters and their case are those of Unicode."),
    define("max_connections", COUNT, "4000", Fixed, "The limit on the sessions of this instance."),
    define("max_function_args", COUNT, "100", Fixed, "The number of arguments that clients may assume."),
    define("max_identifier_length", COUNT, "255", Fixed, "The longest name, in bytes."),
    define("max_index_keys", COUNT, "32", Fixed, "The number of index columns that clients may assume."),
    define("max_prepared_transactions", COUNT, "0", Fixed, "PREPARE TRANSACTION is not supported."),
    define("max_wal_senders", COUNT, "0", Fixed, "Replication connections are not supported."),
    define("port", COUNT, "5432", Fixed, "The TCP port on which this instance listens."),
    define("server_encoding", Text, "UTF8", Fixed, "The encoding of stored text.").reported(),
    define("server_version", Text, SERVER_VERSION, Fixed, "The compatible release of PostgreSQL.").reported(),
    define("server_version_num", COUNT, SERVER_VERSION_NUMBER, Fixed, "server_version as a number."),
    define("ssl", Boolean, "off", Fixed, "Whether the port has TLS, which every login then needs."),
    define("superuser_reserved_connections", COUNT, "0", Fixed, "The sessions kept for admin are beyond the limit."),
    define("track_counts", Boolean, "off", Fixed, "The counters of the pg_stat views are not collected."),

    // Parameters that are accepted and ignored, because they change no result.
    unused("backend_flush_after", Integer(0, 256, Unit::Blocks), "0"),
    unused("backslash_quote", Enum(&["safe_encoding", "on", "off"]), "safe_encoding"),
    unused("client_connection_check_interval", TIMEOUT, "0"),
    unused("commit_delay", Integer(0, 100_000, Unit::None), "0"),
    unused("commit_siblings", Integer(0, 1_000, Unit::None), "5"),
    unused("constraint_exclusion", Enum(&["partition", "on", "off"]), "partition"),
    unused("cpu_index_tuple_cost", COST, "0.005"),
    unused("cpu_operator_cost", COST, "0.0025"),
    unused("cpu_tuple_cost", COST, "0.01"),
    unused("cursor_tuple_fraction", Real(0.0, 1.0), "0.1"),
    unused("deadlock_timeout", Integer(1, INT_MAX, Unit::Milliseconds), "1000"),
    unused("default_statistics_target", Integer(1, 10_000, Unit::None), "100"),
    unused("default_table_access_method", Text, "heap"),
    unused("default_tablespace", Text, ""),
    unused("default_text_search_config", Text, "pg_catalog.english"),
    unused("default_toast_compression", Enum(&["pglz", "lz4"]), "pglz"),
    unused("default_transaction_deferrable", Boolean, "off"),
    unused("effective_cache_size", Integer(1, INT_MAX, Unit::Blocks), "524288"),
    unused("effective_io_concurrency", Integer(0, 1_000, Unit::None), "1"),
    unused("enable_async_append", Boolean, "on"),
    unused("enable_bitmapscan", Boolean, "on"),
    unused("enable_gathermerge", Boolean, "on"),
    unused("enable_hashagg", Boolean, "on"),
    unused("enable_hashjoin", Boolean, "on"),
    unused("enable_incremental_sort", Boolean, "on"),
    unused("enable_indexonlyscan", Boolean, "on"),
    unused("enable_indexscan", Boolean, "on"),
    unused("enable_material", Boolean, "on"),
    unused("enable_memoize", Boolean, "on"),
    unused("enable_mergejoin", Boolean, "on"),
    unused("enable_nestloop", Boolean, "on"),
    unused("enable_parallel_append", Boolean, "on"),
    unused("enable_parallel_hash", Boolean, "on"),
    unused("enable_partition_pruning", Boolean, "on"),
    unused("enable_partitionwise_aggregate", Boolean, "off"),
    unused("enable_partitionwise_join", Boolean, "off"),
    unused("enable_seqscan", Boolean, "on"),
    unused("enable_sort", Boolean, "on"),
    unused("enable_tidscan", Boolean, "on"),
    unused("escape_string_warning", Boolean, "on"),
    unused("force_parallel_mode", Enum(&["off", "on", "regress"]), "off"),
    unused("from_collapse_limit", Integer(1, INT_MAX, Unit::None), "8"),
    unused("geqo", Boolean, "on"),
    unused("geqo_effort", Integer(1, 10, Unit::None), "5"),
    unused("geqo_generations", Integer(0, INT_MAX, Unit::None), "0"),
    unused("geqo_pool_size", Integer(0, INT_MAX, Unit::None), "0"),
    unused("geqo_seed", Real(0.0, 1.0), "0"),
    unused("geqo_selection_bias", Real(1.5, 2.0), "2"),
    unused("geqo_threshold", Integer(2, INT_MAX, Unit::None), "12"),
    unused("gin_pending_list_limit", Integer(64, INT_MAX, Unit::Kilobytes), "4096"),
    unused("hash_mem_multiplier", Real(1.0, 1_000.0), "2"),
    unused("jit", Boolean, "off"),
    unused("jit_above_cost", Real(-1.0, f64::MAX), "100000"),
    unused("jit_expressions", Boolean, "on"),
    unused("jit_inline_above_cost", Real(-1.0, f64::MAX), "500000"),
    unused("jit_optimize_above_cost", Real(-1.0, f64::MAX), "500000"),
    unused("jit_tuple_deforming", Boolean, "on"),
    unused("join_collapse_limit", Integer(1, INT_MAX, Unit::None), "8"),
    unused("lc_messages", Text, "C"),
    unused("log_duration", Boolean, "off"),
    unused("log_error_verbosity", Enum(&["terse", "default", "verbose"]), "default"),
    unused("log_lock_waits", Boolean, "off"),
    unused("log_min_duration_statement", Integer(-1, INT_MAX, Unit::Milliseconds), "-1"),
    unused("log_min_error_statement", LOG_SEVERITY, "error"),
    unused("log_min_messages", LOG_SEVERITY, "warning"),
    unused("log_parameter_max_length", Integer(-1, 1_073_741_823, Unit::None), "-1"),
    unused("log_parameter_max_length_on_error", Integer(-1, 1_073_741_823, Unit::None), "0"),
    unused("log_statement", Enum(&["none", "ddl", "mod", "all"]), "none"),
    unused("log_temp_files", Integer(-1, INT_MAX, Unit::Kilobytes), "-1"),
    unused("logical_decoding_work_mem", Integer(64, INT_MAX, Unit::Kilobytes), "65536"),
    unused("maintenance_io_concurrency", Integer(0, 1_000, Unit::None), "10"),
    unused("maintenance_work_mem", Integer(1_024, INT_MAX, Unit::Kilobytes), "65536"),
    unused("max_parallel_maintenance_workers", WORKERS, "2"),
    unused("max_parallel_workers", WORKERS, "8"),
    unused("max_parallel_workers_per_gather", WORKERS, "2"),
    unused("min_parallel_index_scan_size", Integer(0, 715_827_882, Unit::Blocks), "64"),
    unused("min_parallel_table_scan_size", Integer(0, 715_827_882, Unit::Blocks), "1024"),
    unused("parallel_leader_participation", Boolean, "on"),
    unused("parallel_setup_cost", COST, "1000"),
    unused("parallel_tuple_cost", COST, "0.1"),
    unused("plan_cache_mode", Enum(&["auto", "force_generic_plan", "force_custom_plan"]), "auto"),
    unused("random_page_cost", COST, "4"),
    unused("recursive_worktable_factor", Real(0.001, 1000000.0), "10"),
    unused("row_security", Boolean, "on"),
    unused("seq_page_cost", COST, "1"),
    unused("stats_fetch_consistency", Enum(&["none", "cache", "snapshot"]), "cache"),
    unused("synchronize_seqscans", Boolean, "on"),
    unused("synchronous_commit", Enum(&["local", "remote_write", "remote_apply", "on", "off"]), "on"),
    unused("tcp_keepalives_count", COUNT, "0"),
    unused("tcp_keepalives_idle", Integer(0, INT_MAX, Unit::Seconds), "0"),
    unused("tcp_keepalives_interval", Integer(0, INT_MAX, Unit::Seconds), "0"),
    unused("tcp_user_timeout", TIMEOUT, "0"),
    unused("temp_buffers", Integer(100, INT_MAX / 2, Unit::Blocks), "1024"),
    unused("temp_tablespaces", ValueKind::Names, ""),
    unused("track_functions", Enum(&["none", "pl", "all"]), "none"),
    unused("track_io_timing", Boolean, "off"),
    unused("track_wal_io_timing", Boolean, "off"),
    unused("vacuum_cost_delay", Integer(0, 100, Unit::Milliseconds), "0"),
    unused("vacuum_cost_limit", Integer(1, 10_000, Unit::None), "200"),
    unused("vacuum_cost_page_dirty", Integer(0, 10_000, Unit::None), "20"),
    unused("vacuum_cost_page_hit", Integer(0, 10_000, Unit::None), "1"),
    unused("vacuum_cost_page_miss", Integer(0, 10_000, Unit::None), "2"),
    unused("vacuum_failsafe_age", Integer(0, 2_100_000_000, Unit::None), "1600000000"),
    unused("vacuum_freeze_min_age", Integer(0, 1_000_000_000, Unit::None), "50000000"),
    unused("vacuum_freeze_table_age", Integer(0, 2_000_000_000, Unit::None), "150000000"),
    unused("vacuum_multixact_failsafe_age", Integer(0, 2_100_000_000, Unit::None), "1600000000"),
    unused("vacuum_multixact_freeze_min_age", Integer(0, 1_000_000_000, Unit::None), "5000000"),
    unused("vacuum_multixact_freeze_table_age", Integer(0, 2_000_000_000, Unit::None), "150000000"),
    unused("work_mem", Integer(64, INT_MAX, Unit::Kilobytes), "4096"),
    unused("xmlbinary", Enum(&["base64", "hex"]), "base64"),
    unused("xmloption", Enum(&["content", "document"]), "content"),
];
