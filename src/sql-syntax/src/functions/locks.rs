//! The functions that act on locks and sessions, in the format of `functions`.

pub const LOCK_FUNCTIONS: &str = "
pg_advisory_lock, pg_advisory_lock_shared | key [, key] | void | waits for an [advisory lock](transactions.md#advisory-locks), and holds it until it is released or the session ends
pg_advisory_unlock, pg_advisory_unlock_shared | key [, key] | BOOLEAN | releases a lock of the session once; false if the session does not hold it
pg_advisory_unlock_all | | void | releases all locks of the session, except those of its transaction
pg_advisory_xact_lock, pg_advisory_xact_lock_shared | key [, key] | void | waits for a lock, and holds it until the transaction ends
pg_try_advisory_lock, pg_try_advisory_lock_shared | key [, key] | BOOLEAN | takes a lock for the session if it is free
pg_try_advisory_xact_lock, pg_try_advisory_xact_lock_shared | key [, key] | BOOLEAN | takes a lock for the transaction if it is free
hashtext, hashtextextended | string; string, seed | INTEGER; BIGINT | PostgreSQL's hash of the string, for use as a key
pg_blocking_pids | pid | array | the sessions for whose locks this one waits; 0 stands for a transaction of another protocol
pg_cancel_backend | pid | BOOLEAN | cancels the session's statement; false if there is no such session
pg_terminate_backend | pid [, milliseconds] | BOOLEAN | ends the session, and waits for that for up to the given time
pg_notify | channel, payload | void | sends a [notification](notifications.md) when the transaction commits; a NULL payload is empty
pg_export_snapshot | | TEXT | a name with which other transactions can [share the snapshot](transactions.md#exported-snapshots)
pg_sleep | seconds | void | waits
";
