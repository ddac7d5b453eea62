//! The functions that read the session, or act on it. The executor supplies the bodies of most.

use crate::call::body;
use crate::table::{Kind, Table};
use model::Value;

const STABLE: [&str; 14] = [
    "current_database() -> name",
    "current_schema() -> name",
    "current_schemas(bool) -> name[]",
    "current_setting(text) -> text",
    "current_setting(text, bool) -> text",
    "current_user() -> name",
    "pg_backend_pid() -> int4",
    "pg_client_encoding() -> name",
    "pg_conf_load_time() -> timestamptz",
    "pg_listening_channels() -> SETOF text",
    "pg_postmaster_start_time() -> timestamptz",
    "pg_trigger_depth() -> int4",
    "session_user() -> name",
    "version() -> text",
];
const VOLATILE: [&str; 7] = [
    "pg_advisory_unlock_all() -> void",
    "pg_blocking_pids(int4) -> int4[]",
    "pg_cancel_backend(int4) -> bool",
    "pg_export_snapshot() -> text",
    "pg_is_in_recovery() -> bool",
    "pg_notification_queue_usage() -> float8",
    "pg_terminate_backend(pid int4, timeout int8 = 0) -> bool",
];
/// Each also exists with the suffix `_shared`, and takes one key or two.
const ADVISORY_LOCKS: [(&str, &str); 5] = [
    ("pg_advisory_lock", "void"),
    ("pg_advisory_xact_lock", "void"),
    ("pg_advisory_unlock", "bool"),
    ("pg_try_advisory_lock", "bool"),
    ("pg_try_advisory_xact_lock", "bool"),
];

pub(super) fn register(table: &mut Table) {
    for signature in STABLE {
        table.declare(Kind::Function, signature).stable();
    }
    for signature in VOLATILE {
        table.declare(Kind::Function, signature).volatile();
    }
    for signature in
        ["current_query() -> text", "pg_notify(text, text) -> void", "set_config(text, text, bool) -> text"]
    {
        table.declare(Kind::Function, signature).volatile().called_on_null();
    }
    // There is no JIT compiler, no instance is a standby for its clients, and DEFERRABLE waits for nobody.
    table.function("pg_jit_available() -> bool", body!(|| false)).volatile();
    table.function("pg_last_xact_replay_timestamp() -> timestamptz", body!(|| Value::Null)).volatile();
    table.function("pg_safe_snapshot_blocking_pids(int4) -> int4[]", body!(|| Value::Array(Vec::new()))).volatile();
    for side in ["client", "server"] {
        table.declare(Kind::Function, &format!("inet_{side}_addr() -> inet")).stable().called_on_null();
        table.declare(Kind::Function, &format!("inet_{side}_port() -> int4")).stable().called_on_null();
    }
    for (name, result) in ADVISORY_LOCKS {
        for rest in ["(int8)", "(int4, int4)", "_shared(int8)", "_shared(int4, int4)"] {
            table.declare(Kind::Function, &format!("{name}{rest} -> {result}")).volatile();
        }
    }
}
