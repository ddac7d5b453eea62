//! Restores of one catalog into another.

use super::{RestoreOp, RestoreRequest};
use crate::programs::ProgramChange;
use crate::programs::tests::state_with_programs;
use crate::tests::{bootstrap, table, tier};
use crate::{Entry, Op, Setting, State};
use model::access::ADMIN;
use model::{
    AccessChange, AuditScope, Code, Format, Generated, PrivilegeTarget, Result, Rights, SchemaChange, Sequence, Table,
    TierRule, Tiering, Value, ValueSet,
};
use std::collections::BTreeMap;
use tasks::{Queue, QueueChange};

fn apply(state: &mut State, op: Op) -> Result<u64> {
    let entry = Entry::from_bytes(&Entry::new(op).to_bytes().unwrap(), Format::NEWEST).unwrap();
    let result = state.apply(state.index + 1, &entry).into_result();
    assert_eq!(State::from_bytes(&state.to_bytes().unwrap(), Format::NEWEST).as_ref(), Ok(&*state));
    result
}

fn change_schema(state: &mut State, change: SchemaChange) -> Result<()> {
    apply(state, Op::SchemaPrepare { change, timeout_ms: 0, by: ADMIN })?;
    let id = state.schema.pending.first().unwrap().id;
    apply(state, Op::SchemaCommit { id }).map(drop)
}

fn new_cluster() -> State {
    let mut state = State::default();
    apply(&mut state, bootstrap(1)).unwrap();
    state.format = Format::NEWEST;
    state
}

/// A cluster with a role, and a table "t" whose identity column has given out 100 numbers.
fn source() -> State {
    let (mut state, mut t) = (State { format: Format::NEWEST, ..state_with_programs() }, table("t", false));
    t.columns[0].generated = Some(Generated::Identity { sequence: Sequence::default(), always: true });
    change_schema(&mut state, SchemaChange::CreateTable { table: t }).unwrap();
    apply(&mut state, Op::SequenceLease { id: 1, from: 1, count: 100 }).unwrap();
    apply(&mut state, Op::PutSetting { name: "sql_rows_max".into(), value: Value::Integer(7) }).unwrap();
    state
}

fn request(table: Option<(&str, &str)>) -> RestoreRequest {
    let table = table.map(|(name, new_name)| (name.to_owned(), new_name.to_owned()));
    RestoreRequest { backup: "b".into(), files: 1, table, tiers: BTreeMap::new() }
}

fn begin(state: &mut State, backup: &State, request: &RestoreRequest) -> Result<u64> {
    for step in state.plan_restore(request, &backup.to_bytes().unwrap())?.0 {
        apply(state, Op::Restore(step)).unwrap();
    }
    Ok(state.restores.unfinished().unwrap().id)
}

fn finish(state: &mut State, id: u64) {
    apply(state, Op::Restore(RestoreOp::Loaded { id, file: 1 })).unwrap();
    apply(state, Op::Restore(RestoreOp::Finish { id })).unwrap();
}

#[test]
fn tables_come_first_and_programs_only_when_all_files_are_loaded() {
    let (backup, mut state) = (source(), new_cluster());
    let id = begin(&mut state, &backup, &request(None)).unwrap();
    assert!(id > backup.version && id == state.version);
    assert_eq!(*state.schema.tables["t"], Table { version: id, ..Table::clone(&backup.schema.tables["t"]) });
    assert_eq!(state.sequences, backup.sequences);
    assert!(state.programs.roles.is_empty() && state.programs.schedules.is_empty());
    let create = SchemaChange::CreateTable { table: table("u", false) };
    assert_eq!(change_schema(&mut state, create.clone()).unwrap_err().code, Code::InUse);
    assert_eq!(apply(&mut state, Op::Restore(RestoreOp::Finish { id })).unwrap_err().code, Code::Conflict);

    finish(&mut state, id);
    assert_eq!(state.restores.unfinished(), None);
    assert!(state.programs.roles.keys().eq(backup.programs.roles.keys()));
    assert_eq!(
        (&state.programs.schedules, &state.programs.queues),
        (&backup.programs.schedules, &backup.programs.queues)
    );
    assert_eq!(state.settings.integer(Setting::SqlRowsMax), 7);
    change_schema(&mut state, create).unwrap();
    assert!(state.schema.tables["u"].id > state.schema.tables["t"].id);
}

#[test]
fn the_entry_that_starts_tasks_keeps_the_options_of_the_new_clusters_queues() {
    let set_queue = |change| Op::Programs(ProgramChange::SetQueue { name: "mail".into(), change });
    let (mut backup, mut state, none) = (source(), new_cluster(), QueueChange::default());
    apply(&mut backup, set_queue(QueueChange { ordered: Some(true), weight: Some(5), ..none })).unwrap();
    apply(&mut state, set_queue(QueueChange { paused: Some(true), weight: Some(2), ..none })).unwrap();
    let id = begin(&mut state, &backup, &request(None)).unwrap();
    finish(&mut state, id);
    assert_eq!(state.programs.queues["mail"], Queue { ordered: true, paused: true, weight: 2, ..Queue::default() });
}

#[test]
fn auditing_and_revocations_of_the_new_cluster_stay() {
    let (mut backup, mut state, audited) = (source(), new_cluster(), AuditScope { reads: false, writes: true });
    let change = AccessChange::CreateRole {
        name: "app".into(),
        can_log_in: true,
        verifier: None,
        if_not_exists: false,
        valid_until_us: None,
        can_create_databases: None,
        is_superuser: None,
    };
    apply(&mut backup, Op::ChangeAccess { change, by: ADMIN }).unwrap();
    let (on, from) = (vec![PrivilegeTarget::Database], vec!["public".into()]);
    let revoke = AccessChange::Revoke { rights: Rights::CONNECT, on, from, option_only: false, cascade: false };
    for change in [AccessChange::SetAudit { name: "admin".into(), audited }, revoke] {
        apply(&mut state, Op::ChangeAccess { change, by: ADMIN }).unwrap();
    }
    let id = begin(&mut state, &backup, &request(None)).unwrap();
    finish(&mut state, id);
    let app = state.access.role("app").unwrap().id;
    assert!(backup.access.may_connect(app) && !state.access.may_connect(app));
    assert_eq!(state.access.roles[&ADMIN].audited, audited);
}

#[test]
fn a_cluster_that_has_had_a_table_is_refused() {
    let mut state = new_cluster();
    change_schema(&mut state, SchemaChange::CreateTable { table: table("u", false) }).unwrap();
    change_schema(&mut state, SchemaChange::DropTable { table: "u".into(), cascade: false }).unwrap();
    assert_eq!(begin(&mut state, &source(), &request(None)).unwrap_err().code, Code::InUse);
}

#[test]
fn rules_follow_the_mapping_of_tiers_and_unused_tiers_are_created() {
    let mut backup = source();
    ["eu", "spare"].into_iter().for_each(|name| _ = apply(&mut backup, Op::AddTier { tier: tier(name, 1) }).unwrap());
    let buckets = |name: &str| backup.topology.tier(&name.into()).unwrap().buckets();
    let rule = TierRule { name: "r".into(), values: ValueSet::List(vec![Value::Integer(1)]), buckets: buckets("eu") };
    let tiering = Tiering { rules: vec![rule], ..Tiering::new(buckets("default")) };
    backup.schema.make_mut().edit("t", 1, |table| table.location.present = Some(tiering.into()));

    let (mut state, mut request) = (new_cluster(), request(None));
    let error = begin(&mut state, &backup, &request).unwrap_err();
    assert!(error.hint.unwrap().contains("--tier eu=default"));
    request.tiers.insert("eu".into(), "default".into());
    let id = begin(&mut state, &backup, &request).unwrap();
    assert_eq!(state.schema.tables["t"].tiers(), [&"default".into()]);
    finish(&mut state, id);
    assert!(state.topology.tiers.keys().map(|name| name.as_str()).eq(["default", "spare"]));
}

#[test]
fn one_table_gets_new_ids_and_dropping_it_ends_its_restore() {
    let mut state = source();
    let backup = state.clone();
    assert_eq!(begin(&mut state, &backup, &request(Some(("t", "t")))).unwrap_err().code, Code::AlreadyExists);
    assert_eq!(begin(&mut state, &backup, &request(Some(("x", "y")))).unwrap_err().code, Code::NoSuchTable);
    begin(&mut state, &backup, &request(Some(("t", "old")))).unwrap();
    assert_ne!(state.schema.tables["old"].id, state.schema.tables["t"].id);
    assert_eq!(state.sequences.running.values().map(|it| it.next).collect::<Vec<_>>(), [Some(101); 2]);
    assert_eq!(state.restores.unfinished_cluster(), None);
    assert_eq!(begin(&mut state, &backup, &request(Some(("t", "other")))).unwrap_err().code, Code::InUse);
    change_schema(&mut state, SchemaChange::DropTable { table: "old".into(), cascade: false }).unwrap();
    assert_eq!(state.restores.last, None);
}

#[test]
fn a_catalog_that_is_damaged_or_too_new_is_refused() {
    let (state, mut bytes) = (new_cluster(), source().to_bytes().unwrap());
    for len in (0..bytes.len()).step_by(97) {
        assert!(state.plan_restore(&request(None), &bytes[..len]).is_err());
    }
    bytes[0] += 1;
    assert_eq!(state.plan_restore(&request(None), &bytes).unwrap_err().code, Code::Unsupported);
}

#[test]
fn a_cancelled_restore_leaves_no_objects_and_can_begin_again() {
    let (backup, mut state) = (source(), new_cluster());
    let first = begin(&mut state, &backup, &request(None)).unwrap();
    let epoch = state.sequences.running[&1].epoch;
    apply(&mut state, Op::Restore(RestoreOp::Loaded { id: first, file: 1 })).unwrap();
    apply(&mut state, Op::Restore(RestoreOp::Cancel { id: first })).unwrap();
    assert!(state.schema.tables.is_empty() && state.sequences.running.is_empty() && state.restores.last.is_none());

    let second = begin(&mut state, &backup, &request(None)).unwrap();
    assert!(state.sequences.running[&1].epoch > epoch);
    for late in [RestoreOp::Cancel { id: first }, RestoreOp::Finish { id: first }, RestoreOp::Finish { id: second }] {
        assert_eq!(apply(&mut state, Op::Restore(late)).unwrap_err().code, Code::Conflict);
    }
    finish(&mut state, second);
    assert_eq!(apply(&mut state, Op::Restore(RestoreOp::Cancel { id: second })).unwrap_err().code, Code::Conflict);
}

#[test]
fn a_table_created_after_a_cancellation_has_a_new_id_and_rules_out_a_restore() {
    let (backup, mut state) = (source(), new_cluster());
    let id = begin(&mut state, &backup, &request(None)).unwrap();
    apply(&mut state, Op::Restore(RestoreOp::Cancel { id })).unwrap();
    change_schema(&mut state, SchemaChange::CreateTable { table: table("t", false) }).unwrap();
    assert!(!backup.schema.is_allocated_table_id(state.schema.tables["t"].id));
    assert_eq!(begin(&mut state, &backup, &request(None)).unwrap_err().code, Code::InUse);
}
