//! The picodata shared library that Tarantool loads.
//!
//! Each folder imports only from folders below it in this list; a test enforces that:
//!
//! | | |
//! |---|---|
//! | `functions` | the functions that users and other instances call |
//! | `start` | from options to a running member: discovery, joining (both sides), component setup |
//! | `http` | the HTTP server's access to this instance: health, metrics, logins and calls |
//! | `pg` | the PostgreSQL protocol's access to this instance: logins, sessions and statements |
//! | `governor` | on the Raft leader: collects reports, plans and runs steps; this instance's own report |
//! | `mastership` | makes this instance a master or a replica, following the catalog |
//! | `admin` | status, settings, expel, switchover, recover, DDL without SQL, graceful shutdown |
//! | `backup` | backup and restore of the whole cluster |
//! | `tasks` | `picodata.task.*`, schedules, and their execution on masters |
//! | `vshard` | the calls of `vshard.router` |
//! | `roles` | `picodata.role.*`, and the applications' Lua on this instance |
//! | `bulk` | the functions behind `picodata import` and `picodata export` |
//! | `query` | `picodata.sql` and the fragments of queries |
//! | `crud` | `picodata.crud.*`, `picodata.call` |
//! | `interactive` | interactive transactions: handles, streams, savepoints, BEGIN and COMMIT |
//! | `schema` | keeps spaces and indexes in line with the catalog; rows of global tables |
//! | `placement` | passes the leader's placement plan on to operators |
//! | `moving` | bucket moves between replicasets, sender and receiver |
//! | `router` | routes a key to the master that owns it |
//! | `notifications` | LISTEN and NOTIFY: the log of this instance, and the readers of the others' logs |
//! | `storage` | rows in spaces of this instance |
//! | `access` | callers and their privileges; logins |
//! | `replication` | acknowledgements, the lease, upstreams, data copies for joining instances |
//! | `node` | this instance as a member: identity, catalog, Raft, proposals, calls to other instances |
//! | `local` | state of this process: data folder, `box.cfg`, notes, memory, restart |
//! | `net`, `bridge` | connections; worker threads |
//! | `host` | Tarantool's C API and Lua |
//!
//! The facade in `lua/` loads this library as `picodata.core`.

#[macro_use]
mod host;

mod access;
mod admin;
mod backup;
mod bridge;
mod bulk;
mod crud;
mod functions;
mod governor;
mod http;
mod interactive;
mod local;
mod mastership;
mod moving;
mod net;
mod node;
mod notifications;
mod pg;
mod placement;
mod query;
mod replication;
mod roles;
mod router;
mod schema;
mod start;
mod storage;
mod tasks;
mod vshard;

use std::ffi::c_int;
use tlua::ffi::lua_State;

/// Applies to this library only: Tarantool and Lua keep their own allocators.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// The entry point of `require('picodata.core')`: prepares Tarantool's API and returns the table of Lua functions.
///
/// # Safety
/// Called by Lua only, on the tx thread.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn luaopen_picodata_core(l: *mut lua_State) -> c_int {
    allocator::enable_cache();
    functions::register_all();
    sql::expression::register_planner();
    // SAFETY: `l` comes from Lua.
    unsafe {
        host::lua::open_lua_module(
            l,
            &[
                (c"call", host::lua::call),
                (c"follower_connected", net::follower::follower_connected),
                (c"schema_changed", schema::inspector::schema_changed),
                (c"row_changed", storage::watching::row_changed),
                (c"space_truncated", storage::watching::space_truncated),
                (c"index_begins", storage::undo::index_begins),
                (c"execute", query::iproto::execute),
                (c"blank_len", query::splitting::blank_len),
                (c"statement_len", query::splitting::statement_len),
                (c"first_piece", query::splitting::first_piece),
                (c"classify", query::splitting::classify),
                (c"read_set_statement", roles::lua_readers::read_set_statement),
                (c"read_migration", roles::lua_readers::read_migration),
                (c"infer_columns", bulk::files::infer_columns),
                (c"open_batches", bulk::files::open_batches),
                (c"next_batch", bulk::files::next_batch),
                (c"backup_constants", backup::files::backup_constants),
                (c"begin_manifest", backup::files::begin_manifest),
                (c"add_backup_record", backup::files::add_backup_record),
                (c"finish_manifest", backup::files::finish_manifest),
                (c"decode_manifest", backup::files::decode_manifest),
                (c"describe_file_damage", backup::files::describe_file_damage),
                (c"decode_record_header", backup::files::decode_record_header),
                (c"atomic", crud::atomic::atomic),
                (c"catalog_version", crud::compat::catalog_version),
                (c"describe_table", crud::compat::describe_table),
                (c"replicaset_of", crud::compat::replicaset_of),
                (c"check_decodable", crud::compat::check_decodable),
                (c"is_in_transaction", interactive::binding::is_in_transaction),
                (c"await_blocker", crud::atomic::await_blocker),
                (c"is_atomic_repeatable", crud::atomic::is_repeatable),
                (c"bind_transaction", interactive::binding::bind_transaction),
                (c"subtransaction", interactive::binding::subtransaction),
                (c"is_in_callers_transaction", interactive::binding::is_in_callers_transaction),
                (c"begin_stream", interactive::streams::begin_stream),
                (c"end_stream", interactive::streams::end_stream),
                (c"current_stream", interactive::streams::current_stream),
                (c"outside_of_stream", interactive::streams::outside_of_stream),
                (c"connection_closed", connection_closed),
                (c"call_in_task", crud::atomic::call_in_task),
                (c"check_outside_of_task", crud::atomic::check_outside_of_task),
                (c"group", host::lua::sandbox::group),
                (c"task", host::lua::sandbox::task),
                (c"throttle_after_wake", host::lua::sandbox::throttle_after_wake),
                (c"check_stack", host::lua::sandbox::check_stack),
                (c"supervise", roles::fibers::supervise),
                (c"group_state", roles::fibers::group_state),
                (c"caller", roles::fibers::caller),
                (c"role_metrics", roles::monitoring::role_metrics),
                (c"vshard_call", vshard::call),
                (c"vshard_map", vshard::map_call),
                (c"vshard_route", vshard::route),
                (c"check_login", access::logins::check_login),
                (c"note_login", access::logins::note_login),
                (c"check_instance_connection", net::tls::check_instance_connection),
                (c"relayed_address", net::tls::relayed_address),
                (c"issue_certificates", start::certificates::issue_certificates),
                (c"open_tunnel", start::certificates::open_tunnel),
                (c"read_yaml", start::functions::read_yaml),
                (c"check_options", start::check::check_options),
                (c"verifier", access::password::make_verifier),
                (c"shut_down", shut_down),
            ],
        )
    }
}

/// Called by Tarantool's trigger when a connection has been closed: ends the work that belonged to it.
///
/// # Safety
/// Called by Lua only, on the tx thread.
unsafe extern "C-unwind" fn connection_closed(_: *mut lua_State) -> c_int {
    _ = host::guard::catch_panic(|| {
        start::on_disconnect(host::session::id());
        Ok(())
    });
    0
}

/// Called by Tarantool when it begins to shut down: drains running work, hands leadership over to other instances, and
/// disconnects the worker threads from Tarantool. Yields.
///
/// # Safety
/// Called by Lua only, on the tx thread.
unsafe extern "C-unwind" fn shut_down(_: *mut lua_State) -> c_int {
    pg::begin_stop();
    let _ = host::guard::catch_panic(|| admin::shutdown::run(pg::end_idle_sessions));
    let _ = host::guard::catch_panic(pg::finish_stop);
    let _ = host::guard::catch_panic(|| {
        bridge::shut_down();
        host::audit::record("stop", &[]);
        host::audit::close();
        Ok(())
    });
    0
}
