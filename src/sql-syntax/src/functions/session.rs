//! The functions that read or change the session of a PostgreSQL client, in the format of `functions`.

pub const SESSION_FUNCTIONS: &str = "
current_database, current_catalog | | TEXT | the name of the session's database; `current_catalog` has no parentheses
current_user, user | | TEXT | the calling user, or the owner of a SECURITY DEFINER routine; these have no parentheses
session_user | | TEXT | the user who has logged in; it has no parentheses
current_schemas | with implicit | array | the schemas of `search_path` that exist, with or without `pg_catalog`
current_setting | name [, missing is ok] | TEXT | the value of a run-time parameter, as SHOW writes it; other protocols have none
set_config | name, value, is local | TEXT | sets a run-time parameter like SET or SET LOCAL, and returns its new value
inet_client_addr, inet_client_port | | TEXT; INTEGER | the address and the port of the client
inet_server_addr, inet_server_port | | TEXT; INTEGER | the address and the port that the client has connected to
pg_backend_pid | | INTEGER | the number of the session, which is unique in the cluster
pg_client_encoding | | TEXT | the value of `client_encoding`
pg_is_in_recovery | | BOOLEAN | false, because every instance accepts writes
pg_listening_channels | | TEXT | one row for each channel that the session [listens](notifications.md) on
pg_notification_queue_usage | | DOUBLE | the share of this instance's queue of notifications that is in use
pg_postmaster_start_time | | TIMESTAMPTZ | when this instance opened its PostgreSQL port
pg_trigger_depth | | INTEGER | the number of triggers within which the statement runs; for clients of any protocol
";
