//! Trampolines: the C functions that Tarantool calls for IPROTO requests, which forward to the core.
//!
//! For a function created with `language = 'C'` Tarantool loads a private copy of the named library, with its own
//! statics, so this library contains nothing else. It is installed once per package (`picodata.so`, `picodata/crud.so`,
//! and so on). A trampoline derives its package from its file name, looks up `package.symbol` in the core that
//! `require('picodata')` loaded, caches the result and calls it.
//!
//! Nothing here allocates or panics.

mod core;
mod facade;
mod package;

use std::ffi::{c_char, c_int};
use std::sync::atomic::{AtomicPtr, Ordering};

/// Tarantool's opaque call context.
#[repr(C)]
pub struct Context {
    _opaque: [u8; 0],
}

/// A function of the core. Its first word is the entry point, which takes the `Endpoint` itself as first argument.
#[repr(C)]
pub struct Endpoint {
    enter: unsafe extern "C" fn(*const Endpoint, *mut Context, *const c_char, *const c_char) -> c_int,
}

/// The return value of a C procedure that has set Tarantool's last error.
const FAILED: c_int = -1;

/// Calls the function of this package named `symbol`; `found` caches it.
///
/// # Safety
/// The arguments are those that Tarantool passed to the trampoline.
#[inline(always)]
unsafe fn enter(
    found: &AtomicPtr<Endpoint>,
    symbol: &'static str,
    context: *mut Context,
    args: *const c_char,
    args_end: *const c_char,
) -> c_int {
    let mut endpoint = found.load(Ordering::Relaxed);
    if endpoint.is_null() {
        let Some(resolved) = core::resolve(symbol) else { return FAILED };
        endpoint = resolved;
        found.store(endpoint, Ordering::Relaxed);
    }
    // SAFETY: the core never frees an `Endpoint`, and stays loaded until the process exits.
    unsafe { ((*endpoint).enter)(endpoint, context, args, args_end) }
}

/// Exports one trampoline per name. The functions that the module creates in `_func` determine which package has which;
/// a symbol of another package is refused like any unknown name.
macro_rules! trampolines {
    ($($symbol:ident)*) => { $(
        /// A trampoline.
        ///
        /// # Safety
        /// Called by Tarantool only.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $symbol(context: *mut Context, args: *const c_char, args_end: *const c_char) -> c_int {
            static FOUND: AtomicPtr<Endpoint> = AtomicPtr::new(std::ptr::null_mut());
            // SAFETY: passes on what Tarantool gave.
            unsafe { enter(&FOUND, stringify!($symbol), context, args, args_end) }
        }
    )* };
}

// picodata.*
trampolines! {
    import_rows export_rows console_sql
    sql queries status create_table drop_table create_index call bucket_id expel switchover recover set_weight help
    reset_statements rotate_secret
    load sizes
    plan balance
    backup_step restore_step
    set_setting settings cancel options backup set_labels
}

// picodata.crud.*
trampolines! {
    insert insert_object insert_many insert_object_many
    replace replace_object replace_many replace_object_many
    upsert upsert_object upsert_many upsert_object_many
    update get delete select count len min max truncate cut_rows
}

// picodata.role.*, picodata.task.*, picodata.schedule.*, except the names above
trampolines! {
    deploy configure rollback drop submit run wait retry claim extend finish fail set_queue pause resume set
}

// picodata.peer.*
trampolines! {
    discover join raft propose report table_exists catch_up sequence_values
    export restore_rows restore_cleared table_locks exported_snapshot exported_catalog schema_progress
    follow fence make_room apply_schema standing log_end copy_begin copy_read history awake
    batch replica_select procedure fragment fragment_next fragment_cancel moment_end row_counts query_cancel
    statements statements_reset rotate reshard activity advisory notifications analyze sample_rows confirm_replicated
    move_pull move_release relocate leavers census outlook access access_applied schema_applied script lua vshard
    tasks task_end task_offer task_stop roles_applied role_call stopping transaction global_write build_index
}

/// The entry point of `require('picodata')`, which loads the facade. The facade's Lua file cannot be named `picodata`
/// itself, because Tarantool would then mistake it for the library of the package `picodata`.
///
/// # Safety
/// Called by Lua only.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn luaopen_picodata(l: *mut facade::LuaState) -> c_int {
    // SAFETY: `l` comes from Lua.
    unsafe { facade::open(l) }
}
