//! The single list of endpoints: the functions that users call as `picodata.<name>` from Lua and over IPROTO, and the
//! RPCs between instances. The trampolines in the crate `trampolines`, the Lua table and the documentation are checked
//! against it.
//!
//! All fail with `NotReady` until the instance is a member, except those that are needed to start it.

use crate::access;
use crate::admin;
use crate::crud;
use crate::governor;
use crate::host::drain::Work;
use crate::host::endpoint::{self, AccessCheck, Handler};
use crate::moving;
use crate::node;
use crate::placement;
use crate::query;
use crate::replication;
use crate::roles;
use crate::router;
use crate::start;
use crate::storage;
use crate::tasks;

/// Each function with its handler and the privilege check for its caller; see `access`.
const USER_FUNCTIONS: &[(&str, Handler, AccessCheck)] = &[
    ("picodata.start", start::functions::serve, access::admin),
    ("picodata.options", start::functions::serve_options, access::all),
    ("picodata.help", start::functions::serve_help, access::all),
    ("picodata.sql", query::serve, access::by_names),
    ("picodata.queries", query::running::serve_list, access::all),
    ("picodata.cancel", query::running::serve_cancel, access::all),
    ("picodata.status", admin::status::serve, access::all),
    ("picodata.settings", admin::settings::serve, access::all),
    ("picodata.set_setting", admin::topology::serve_set_setting, access::operator),
    ("picodata.set_weight", admin::placement::serve_set_weight, access::operator),
    ("picodata.balance", admin::placement::serve_balance, access::operator),
    ("picodata.plan", admin::placement::serve_plan, access::all),
    ("picodata.switchover", admin::topology::serve_switchover, access::operator),
    ("picodata.expel", admin::placement::serve_expel, access::operator),
    ("picodata.backup", replication::copying::backup::serve, access::admin),
    ("picodata.recover", admin::recover::serve, access::admin),
    ("picodata.create_table", admin::tables::serve_create_table, access::by_names),
    ("picodata.drop_table", admin::tables::serve_drop_table, access::by_names),
    ("picodata.create_index", admin::tables::serve_create_index, access::by_names),
    ("picodata.crud.insert", crud::one::insert, access::by_names),
    ("picodata.crud.insert_object", crud::one::insert_object, access::by_names),
    ("picodata.crud.replace", crud::one::replace, access::by_names),
    ("picodata.crud.replace_object", crud::one::replace_object, access::by_names),
    ("picodata.crud.upsert", crud::one::upsert, access::by_names),
    ("picodata.crud.upsert_object", crud::one::upsert_object, access::by_names),
    ("picodata.crud.get", crud::one::get, access::by_names),
    ("picodata.crud.update", crud::one::update, access::by_names),
    ("picodata.crud.delete", crud::one::delete, access::by_names),
    ("picodata.crud.insert_many", crud::many::insert_many, access::by_names),
    ("picodata.crud.insert_object_many", crud::many::insert_object_many, access::by_names),
    ("picodata.crud.replace_many", crud::many::replace_many, access::by_names),
    ("picodata.crud.replace_object_many", crud::many::replace_object_many, access::by_names),
    ("picodata.crud.upsert_many", crud::many::upsert_many, access::by_names),
    ("picodata.crud.upsert_object_many", crud::many::upsert_object_many, access::by_names),
    ("picodata.crud.select", crud::select::select, access::by_names),
    ("picodata.crud.count", crud::select::count, access::by_names),
    ("picodata.crud.min", crud::select::min, access::by_names),
    ("picodata.crud.max", crud::select::max, access::by_names),
    ("picodata.crud.len", crud::select::len, access::by_names),
    ("picodata.crud.cut_rows", crud::select::cut_rows, access::all),
    ("picodata.crud.truncate", crud::call::truncate, access::by_names),
    ("picodata.call", roles::call::serve_at_key, access::by_names),
    ("picodata.bucket_id", crud::call::bucket_id, access::all),
    ("picodata.set_labels", roles::labels::serve, access::operator),
    ("picodata.role.deploy", roles::admin::serve_deploy, access::admin),
    ("picodata.role.configure", roles::admin::serve_configure, access::admin),
    ("picodata.role.rollback", roles::admin::serve_rollback, access::operator),
    ("picodata.role.drop", roles::admin::serve_drop, access::admin),
    ("picodata.role.status", roles::status::serve, access::all),
    ("picodata.role.call", roles::call::serve, access::by_names),
    ("picodata.task.submit", tasks::functions::submit, access::by_names),
    ("picodata.task.run", tasks::functions::run, access::by_names),
    ("picodata.task.get", tasks::functions::get, access::by_names),
    ("picodata.task.wait", tasks::functions::wait, access::by_names),
    ("picodata.task.cancel", tasks::functions::cancel, access::by_names),
    ("picodata.task.retry", tasks::functions::retry, access::operator),
    ("picodata.task.claim", tasks::functions::claim, access::by_names),
    ("picodata.task.extend", tasks::functions::extend, access::by_names),
    ("picodata.task.finish", tasks::functions::finish, access::by_names),
    ("picodata.task.fail", tasks::functions::fail, access::by_names),
    ("picodata.task.set_queue", tasks::admin::set_queue, access::operator),
    ("picodata.task.pause", tasks::admin::pause, access::operator),
    ("picodata.task.resume", tasks::admin::resume, access::operator),
    ("picodata.schedule.set", tasks::admin::set_schedule, access::operator),
    ("picodata.schedule.drop", tasks::admin::drop_schedule, access::operator),
    ("picodata.schedule.pause", tasks::admin::pause_schedule, access::operator),
    ("picodata.schedule.resume", tasks::admin::resume_schedule, access::operator),
    ("picodata.schedule.run", tasks::admin::run_schedule, access::operator),
];

const PEER_RPCS: &[(&str, Handler)] = &[
    (node::identity::DISCOVER_RPC, start::admission::serve_discover),
    (start::JOIN_RPC, start::admission::serve_join),
    (start::membership::MEMBERSHIP_RPC, start::membership::serve),
    (admin::recover::LOG_END_RPC, admin::recover::serve_log),
    (governor::report::REPORT_RPC, governor::report::serve),
    (governor::SCHEMA_RPC, governor::serve_apply_schema),
    (router::stopping::STOPPING_RPC, router::stopping::serve),
    (router::tasks::TASKS_RPC, tasks::requests::serve),
    (tasks::waiting::END_RPC, tasks::waiting::serve_end),
    (tasks::waiting::OFFER_RPC, tasks::waiting::serve_offer),
    (tasks::compute::STOP_RPC, tasks::compute::serve_stop),
    (roles::APPLIED_RPC, roles::serve_applied),
    (roles::call::ROLE_CALL_RPC, roles::call::serve_peer),
    (query::running::LIST_RPC, query::running::serve_peer_list),
    (query::running::CANCEL_RPC, query::running::serve_peer_cancel),
    (query::fragments::FRAGMENT_RPC, query::fragments::serve),
    (query::fragments::NEXT_RPC, query::fragments::serve_next),
    (query::fragments::CANCEL_RPC, query::fragments::serve_cancel),
    (query::scripts::SCRIPT_RPC, query::scripts::serve),
    (query::lua::LUA_RPC, query::lua::serve),
    (query::estimates::ROW_COUNTS_RPC, query::estimates::serve),
    (query::read_views::END_RPC, query::read_views::serve_end),
    (moving::PULL_RPC, moving::serve_pull),
    (moving::RELEASE_RPC, moving::serve_release),
    (moving::size_sampler::SIZE_REPORT_RPC, moving::size_sampler::serve),
    (moving::relocation::receiver::RELOCATE_RPC, moving::relocation::receiver::serve),
    (moving::relocation::estimate::ESTIMATE_RPC, moving::relocation::estimate::serve),
    (placement::PLACEMENT_PLAN_RPC, placement::serve),
    (storage::batch::BATCH_RPC, storage::batch::serve),
    (storage::select::SELECT_RPC, storage::select::serve),
    (storage::procedure::PROCEDURE_RPC, storage::procedure::serve),
    (replication::copying::BEGIN_RPC, replication::copying::serve_begin),
    (replication::copying::READ_RPC, replication::copying::serve_read),
    (replication::history::FOLLOW_RPC, replication::history::serve_follow),
    (replication::history::HISTORY_RPC, replication::history::serve_history),
    (replication::history::FENCE_RPC, replication::history::serve_fence),
    (replication::history::FREE_REPLICA_IDS_RPC, replication::history::serve_free_replica_ids),
    (access::latest::ACCESS_RPC, access::latest::serve),
    (access::change::ACCESS_APPLIED_RPC, access::change::serve),
    (node::raft::messages::RAFT_RPC, node::raft::messages::serve),
    (node::propose::PROPOSE_RPC, node::propose::serve),
    (node::schema_change::CATCH_UP_RPC, node::schema_change::serve_catch_up),
    (node::schema_change::APPLIED_RPC, node::schema_change::serve_applied),
    (node::announcement::AWAKE_RPC, node::announcement::serve),
    (node::table_exists::TABLE_EXISTS_RPC, node::table_exists::serve),
];

/// The functions that a graceful shutdown waits for and keeps accepting after it has begun to refuse other client
/// calls.
const DRAINED: &[(&str, Work)] = &[
    ("picodata.status", Work::Request),
    ("picodata.queries", Work::Request),
    ("picodata.cancel", Work::Request),
    ("picodata.task.extend", Work::Request),
    ("picodata.task.finish", Work::Request),
    ("picodata.task.fail", Work::Request),
    (roles::call::ROLE_CALL_RPC, Work::Program),
    (query::lua::LUA_RPC, Work::Program),
    (storage::procedure::PROCEDURE_RPC, Work::Program),
    (query::scripts::SCRIPT_RPC, Work::Request),
    (query::fragments::FRAGMENT_RPC, Work::Request),
    (query::fragments::NEXT_RPC, Work::Request),
    (query::fragments::CANCEL_RPC, Work::Request),
    (storage::batch::BATCH_RPC, Work::Request),
    (storage::select::SELECT_RPC, Work::Request),
    (router::tasks::TASKS_RPC, Work::Request),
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
    DRAINED.iter().for_each(|(name, work)| endpoint::set_work(name, *work));
    endpoint::set_peer_check(|session, name| {
        if STARTUP_RPCS.contains(&name) { Ok(()) } else { node::identity::check_accepted(session) }
    });
}
