//! The single list of endpoints: the functions that users call as `picodata.<name>` from Lua and over IPROTO, and the
//! RPCs between instances. The trampolines in the crate `trampolines`, the Lua table and the documentation are checked
//! against it.
//!
//! All fail with `NotReady` until the instance is a member, except those that are needed to start it.

use crate::access;
use crate::admin;
use crate::backup;
use crate::bulk;
use crate::crud;
use crate::governor;
use crate::host::drain::WorkKind;
use crate::host::endpoint::{self, AccessCheck, Handler};
use crate::moving;
use crate::node;
use crate::placement;
use crate::query;
use crate::replication;
use crate::roles;
use crate::router;
use crate::schema;
use crate::start;
use crate::storage;
use crate::tasks;
use crate::vshard;
use catalog::op::FORMAT_WITH_POSTGRES;

/// Each function with its handler and the privilege check for its caller; see `access`.
const USER_FUNCTIONS: &[(&str, Handler, AccessCheck)] = &[
    ("picodata.start", start::functions::serve_start, access::require_admin),
    ("picodata.options", start::functions::serve_options, access::allow_any_user),
    ("picodata.help", start::functions::serve_help, access::allow_any_user),
    ("picodata.sql", query::serve_sql, access::defer_to_handler),
    ("picodata.console_sql", query::activity::prompt::serve_console_sql, access::allow_any_user),
    ("picodata.queries", query::running::serve_list, access::allow_any_user),
    ("picodata.cancel", query::running::serve_cancel, access::allow_any_user),
    ("picodata.reset_statements", query::statistics::serve_reset, access::require_operator),
    ("picodata.status", admin::status::serve_status, access::allow_any_user),
    ("picodata.load", admin::usage::serve_load, access::require_monitor),
    ("picodata.sizes", admin::usage::serve_sizes, access::allow_any_user),
    ("picodata.settings", admin::settings::serve_list_settings, access::allow_any_user),
    ("picodata.set_setting", admin::topology::serve_set_setting, access::require_operator),
    ("picodata.set_weight", admin::placement::serve_set_weight, access::require_operator),
    ("picodata.balance", admin::placement::serve_balance, access::require_operator),
    ("picodata.plan", admin::placement::serve_plan, access::allow_any_user),
    ("picodata.switchover", admin::topology::serve_switchover, access::require_operator),
    ("picodata.expel", admin::placement::serve_expel, access::require_operator),
    ("picodata.backup", replication::copying::backup::serve_backup, access::require_admin),
    ("picodata.backup_step", backup::reading::serve_backup_step, access::require_admin),
    ("picodata.restore_step", backup::restoring::serve_restore_step, access::require_admin),
    ("picodata.recover", admin::recover::serve_recover, access::require_admin),
    ("picodata.rotate_secret", admin::rotation::serve_rotate_secret, access::require_admin),
    ("picodata.create_table", admin::tables::serve_create_table, access::defer_to_handler),
    ("picodata.drop_table", admin::tables::serve_drop_table, access::defer_to_handler),
    ("picodata.create_index", admin::tables::serve_create_index, access::defer_to_handler),
    ("picodata.crud.insert", crud::one::insert, access::defer_to_handler),
    ("picodata.crud.insert_object", crud::one::insert_object, access::defer_to_handler),
    ("picodata.crud.replace", crud::one::replace, access::defer_to_handler),
    ("picodata.crud.replace_object", crud::one::replace_object, access::defer_to_handler),
    ("picodata.crud.upsert", crud::one::upsert, access::defer_to_handler),
    ("picodata.crud.upsert_object", crud::one::upsert_object, access::defer_to_handler),
    ("picodata.crud.get", crud::one::get, access::defer_to_handler),
    ("picodata.crud.update", crud::one::update, access::defer_to_handler),
    ("picodata.crud.delete", crud::one::delete, access::defer_to_handler),
    ("picodata.crud.insert_many", crud::many::insert_many, access::defer_to_handler),
    ("picodata.crud.insert_object_many", crud::many::insert_object_many, access::defer_to_handler),
    ("picodata.crud.replace_many", crud::many::replace_many, access::defer_to_handler),
    ("picodata.crud.replace_object_many", crud::many::replace_object_many, access::defer_to_handler),
    ("picodata.crud.upsert_many", crud::many::upsert_many, access::defer_to_handler),
    ("picodata.crud.upsert_object_many", crud::many::upsert_object_many, access::defer_to_handler),
    ("picodata.crud.select", crud::select::select, access::defer_to_handler),
    ("picodata.crud.count", crud::select::count, access::defer_to_handler),
    ("picodata.crud.min", crud::select::min, access::defer_to_handler),
    ("picodata.crud.max", crud::select::max, access::defer_to_handler),
    ("picodata.crud.len", crud::select::len, access::defer_to_handler),
    ("picodata.crud.cut_rows", crud::select::cut_rows, access::allow_any_user),
    ("picodata.crud.truncate", crud::call::truncate, access::defer_to_handler),
    ("picodata.call", roles::call::serve_call_by_key, access::defer_to_handler),
    ("picodata.bucket_id", crud::call::bucket_id, access::allow_any_user),
    ("picodata.import_rows", bulk::import::serve_import_rows, access::defer_to_handler),
    ("picodata.export_rows", bulk::export::serve_export_rows, access::defer_to_handler),
    ("picodata.set_labels", roles::labels::serve_set_labels, access::require_operator),
    ("picodata.role.deploy", roles::admin::serve_deploy, access::require_admin),
    ("picodata.role.configure", roles::admin::serve_configure, access::require_admin),
    ("picodata.role.rollback", roles::admin::serve_rollback, access::require_operator),
    ("picodata.role.drop", roles::admin::serve_drop, access::require_admin),
    ("picodata.role.status", roles::status::serve_role_status, access::allow_any_user),
    ("picodata.role.call", roles::call::serve_role_call, access::defer_to_handler),
    ("picodata.task.submit", tasks::functions::submit, access::defer_to_handler),
    ("picodata.task.run", tasks::functions::run, access::defer_to_handler),
    ("picodata.task.get", tasks::functions::get, access::defer_to_handler),
    ("picodata.task.wait", tasks::functions::wait, access::defer_to_handler),
    ("picodata.task.cancel", tasks::functions::cancel, access::defer_to_handler),
    ("picodata.task.retry", tasks::functions::retry, access::require_operator),
    ("picodata.task.claim", tasks::functions::claim, access::defer_to_handler),
    ("picodata.task.extend", tasks::functions::extend_lease, access::defer_to_handler),
    ("picodata.task.finish", tasks::functions::finish, access::defer_to_handler),
    ("picodata.task.fail", tasks::functions::fail, access::defer_to_handler),
    ("picodata.task.set_queue", tasks::admin::set_queue, access::require_operator),
    ("picodata.task.pause", tasks::admin::pause, access::require_operator),
    ("picodata.task.resume", tasks::admin::resume, access::require_operator),
    ("picodata.schedule.set", tasks::admin::set_schedule, access::require_operator),
    ("picodata.schedule.drop", tasks::admin::drop_schedule, access::require_operator),
    ("picodata.schedule.pause", tasks::admin::pause_schedule, access::require_operator),
    ("picodata.schedule.resume", tasks::admin::resume_schedule, access::require_operator),
    ("picodata.schedule.run", tasks::admin::run_schedule, access::require_operator),
];

const PEER_RPCS: &[(&str, Handler)] = &[
    (node::identity::DISCOVER_RPC, start::admission::serve_discover),
    (start::JOIN_RPC, start::admission::serve_join),
    (start::membership::MEMBERSHIP_RPC, start::membership::serve_membership_check),
    (admin::recover::LOG_END_RPC, admin::recover::serve_log_end),
    (admin::rotation::ROTATE_RPC, admin::rotation::serve_rotation_step),
    (admin::usage::LOAD_RPC, admin::usage::serve_peer_load),
    (admin::usage::SIZES_RPC, admin::usage::serve_peer_sizes),
    (governor::report::REPORT_RPC, governor::report::serve_instance_report),
    (governor::APPLY_SCHEMA_RPC, governor::serve_apply_schema),
    (schema::provisional_indexes::BUILD_INDEX_RPC, schema::provisional_indexes::serve_build_index),
    (schema::progress::SCHEMA_PROGRESS_RPC, schema::progress::serve),
    (schema::resharding::RESHARD_RPC, schema::resharding::serve_reshard),
    (router::stopping::SHUTDOWN_NOTICE_RPC, router::stopping::serve_shutdown_notice),
    (router::tasks::TASKS_RPC, tasks::requests::serve_task_requests),
    (tasks::waiting::TASK_END_RPC, tasks::waiting::serve_task_end),
    (tasks::waiting::TASK_AVAILABLE_RPC, tasks::waiting::serve_task_available),
    (tasks::compute::STOP_TASK_RPC, tasks::compute::serve_interrupt_attempt),
    (roles::ROLES_APPLIED_RPC, roles::serve_wait_roles_applied),
    (roles::call::ROLE_CALL_RPC, roles::call::serve_forwarded_call),
    (vshard::rpc::VSHARD_RPC, vshard::rpc::serve),
    (query::running::LIST_RPC, query::running::serve_peer_list),
    (query::running::CANCEL_RPC, query::running::serve_peer_cancel),
    (query::activity::cluster::ACTIVITY_RPC, query::activity::cluster::serve),
    (router::coordinator::table_locks::TABLE_LOCKS_RPC, router::coordinator::table_locks::serve),
    (router::coordinator::exports::EXPORTED_SNAPSHOT_RPC, router::coordinator::exports::serve),
    (router::coordinator::exports::EXPORTED_CATALOG_RPC, router::coordinator::exports::serve_catalog),
    (query::advisory::ADVISORY_RPC, query::advisory::serve),
    (crate::notifications::NOTIFICATIONS_RPC, crate::notifications::serve),
    (query::statistics::LIST_RPC, query::statistics::serve_peer_list),
    (query::statistics::RESET_RPC, query::statistics::serve_peer_reset),
    (query::fragments::FRAGMENT_RPC, query::fragments::serve_start_fragment),
    (query::fragments::NEXT_FRAMES_RPC, query::fragments::serve_next_frames),
    (query::fragments::CANCEL_RPC, query::fragments::serve_cancel),
    (query::scripts::SCRIPT_RPC, query::scripts::serve_run_script),
    (query::lua::LUA_RPC, query::lua::serve_peer_procedure_call),
    (query::estimates::ROW_COUNTS_RPC, query::estimates::serve_row_counts),
    (query::table_statistics::ANALYZE_RPC, query::table_statistics::serve_analyze),
    (storage::sample::SAMPLE_RPC, storage::sample::serve_sample),
    (query::read_views::END_READ_VIEW_RPC, query::read_views::serve_end_read_view),
    (moving::PULL_RPC, moving::serve_pull),
    (moving::RELEASE_BUCKETS_RPC, moving::serve_release),
    (moving::size_sampler::SIZE_REPORT_RPC, moving::size_sampler::serve_bucket_sizes),
    (moving::relocation::receiver::RELOCATE_RPC, moving::relocation::receiver::serve_relocate_request),
    (moving::relocation::estimate::ESTIMATE_RPC, moving::relocation::estimate::serve_size_estimate),
    (placement::PLACEMENT_PLAN_RPC, placement::serve_placement_plan),
    (storage::batch::BATCH_RPC, storage::batch::serve_batch),
    (storage::select::SELECT_RPC, storage::select::serve_select),
    (storage::replica::REPLICA_SELECT_RPC, storage::replica::serve_replica_select),
    (query::replicas::CONFIRM_RPC, query::replicas::serve_confirm),
    (storage::transactions::messages::TRANSACTION_RPC, storage::transactions::messages::serve),
    (storage::transactions::backup_scan::BACKUP_SCAN_RPC, storage::transactions::backup_scan::serve_backup_scan),
    (backup::cancelling::RESTORE_CLEARED_RPC, backup::cancelling::serve_restore_cleared),
    (backup::loading::RESTORE_ROWS_RPC, backup::loading::serve_restore_rows),
    (storage::procedure::PROCEDURE_RPC, storage::procedure::serve_call_from_router),
    (replication::copying::COPY_BEGIN_RPC, replication::copying::serve_begin_snapshot_copy),
    (replication::copying::READ_FILE_PART_RPC, replication::copying::serve_read_file_part),
    (replication::history::FOLLOW_RPC, replication::history::serve_follow),
    (replication::history::HISTORY_RPC, replication::history::serve_history),
    (replication::history::FENCE_RPC, replication::history::serve_fence),
    (replication::history::FREE_REPLICA_IDS_RPC, replication::history::serve_free_replica_ids),
    (access::latest::FETCH_PRIVILEGES_RPC, access::latest::serve_fetch_privileges),
    (access::change::ACCESS_APPLIED_RPC, access::change::serve_access_applied),
    (node::raft::messages::RAFT_RPC, node::raft::messages::serve_raft_message),
    (node::propose::PROPOSE_RPC, node::propose::serve_proposal),
    (router::ordered_sequences::SEQUENCE_VALUES_RPC, router::ordered_sequences::serve_sequence_values),
    (router::global::GLOBAL_WRITE_RPC, router::global::serve_global_write),
    (node::schema_change::CATCH_UP_RPC, node::schema_change::serve_catalog_catch_up),
    (node::schema_change::SCHEMA_APPLIED_RPC, node::schema_change::serve_wait_schema_applied),
    (node::announcement::ANNOUNCE_START_RPC, node::announcement::serve_announce_start),
    (node::table_exists::TABLE_EXISTS_RPC, node::table_exists::serve_table_exists),
];

/// The functions that a graceful shutdown waits for and keeps accepting after it has begun to refuse other client
/// calls.
const DRAINED: &[(&str, WorkKind)] = &[
    ("picodata.status", WorkKind::Request),
    ("picodata.queries", WorkKind::Request),
    ("picodata.cancel", WorkKind::Request),
    ("picodata.task.extend", WorkKind::Request),
    ("picodata.task.finish", WorkKind::Request),
    ("picodata.task.fail", WorkKind::Request),
    (roles::call::ROLE_CALL_RPC, WorkKind::Program),
    (vshard::rpc::VSHARD_RPC, WorkKind::Program),
    (query::lua::LUA_RPC, WorkKind::Program),
    (storage::procedure::PROCEDURE_RPC, WorkKind::Program),
    (query::scripts::SCRIPT_RPC, WorkKind::Request),
    (query::fragments::FRAGMENT_RPC, WorkKind::Request),
    (query::fragments::NEXT_FRAMES_RPC, WorkKind::Request),
    (query::fragments::CANCEL_RPC, WorkKind::Request),
    (storage::batch::BATCH_RPC, WorkKind::Request),
    (storage::select::SELECT_RPC, WorkKind::Request),
    (router::tasks::TASKS_RPC, WorkKind::Request),
];

/// The RPCs for processes that cannot identify themselves as members yet. Their requests name the cluster.
const STARTUP_RPCS: [&str; 4] = [
    node::identity::DISCOVER_RPC,
    start::JOIN_RPC,
    start::membership::MEMBERSHIP_RPC,
    replication::history::HISTORY_RPC,
];

/// Registers all endpoints.
pub fn register_all() {
    USER_FUNCTIONS
        .iter()
        .for_each(|(name, handler, access_check)| endpoint::register_with_check(name, *handler, Some(*access_check)));
    PEER_RPCS.iter().for_each(|(name, handler)| endpoint::register(name, *handler));
    DRAINED.iter().for_each(|(name, work)| endpoint::set_work_kind(name, *work));
    endpoint::set_peer_check(|session, name| {
        if STARTUP_RPCS.contains(&name) { Ok(()) } else { node::identity::check_connection_accepted(session) }
    });
    // Send no error details in startup RPCs: their callers may be of a build that cannot decode them.
    endpoint::set_details_check(|name| {
        !STARTUP_RPCS.contains(&name) && node::get().is_ok_and(|node| node.state().format >= FORMAT_WITH_POSTGRES)
    });
}
