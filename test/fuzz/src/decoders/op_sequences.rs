//! Seeds for the later formats: sequences of entries about users, roles and placement, for the cluster of
//! `catalog_entries`.

use super::catalog_entries::{joining_instance, online, state};
use catalog::programs::{Archive, Manifest, ProgramChange, Release, RoleChange};
use catalog::{Entry, Op, PlacementOp, State};
use model::access::ADMIN;
use model::{AccessChange, Format, PlacementChange, PrivilegeTarget, Rights, TieringChange, Value, ValueSet};
use serde_json::json;
use sharding::BucketRange;
use tasks::{QueueChange, Schedule};

pub fn all() -> [Vec<Op>; 3] {
    [users(), roles(), placement()]
        .map(|sequence| [vec![Op::RaiseFormat { format: Format::NEWEST }], sequence].concat())
}

/// Returns the catalog after a sequence. No entry may be rejected, or the fuzzer would not reach the code after it.
pub fn state_after(sequence: &[Op]) -> State {
    let mut state = state();
    for op in sequence {
        state
            .apply(state.index + 1, &Entry::new(op.clone()))
            .into_result()
            .unwrap_or_else(|error| panic!("{op}: {error}"));
    }
    state
}

fn users() -> Vec<Op> {
    let (name, on) = (|| "ann".to_owned(), vec![PrivilegeTarget::Table("things".into())]);
    let changes = [
        AccessChange::CreateRole {
            name: name(),
            can_log_in: false,
            can_create_databases: None,
            is_superuser: None,
            verifier: None,
            if_not_exists: false,
            valid_until_us: None,
        },
        AccessChange::Grant { rights: Rights::SELECT, on: on.clone(), to: vec![name()], grantable: true },
        AccessChange::Revoke { rights: Rights::SELECT, on, from: vec![name()], option_only: true, cascade: true },
        AccessChange::RenameRole { name: name(), to: "bob".into() },
    ];
    changes.map(|change| Op::ChangeAccess { change, by: ADMIN }).into()
}

fn roles() -> Vec<Op> {
    let packed = |value: serde_json::Value| rmp_serde::to_vec(&value).expect("JSON is MessagePack");
    let yaml = packed(json!({"name": "r", "version": "1", "place": "one", "config": {"a": {"default": "x"}}}));
    let (manifest, archive) = (Manifest::read(&yaml, 0).expect("a manifest"), Archive { digest: 1, pieces: 1 });
    let release = Box::new(Release { number: 0, manifest, archive, migrations: Vec::new() });
    let schedule = Schedule::read(&packed(json!({"task": "r.a", "cron": "@daily"})), ADMIN, 0).expect("a schedule");
    let changes = [
        ProgramChange::Upload { digest: 1, at: 0, bytes: yaml.into() },
        ProgramChange::Role { name: "r".into(), change: RoleChange::Deploy { release, settle_ms: 0 } },
        ProgramChange::SetQueue { name: "q".into(), change: QueueChange { paused: Some(true), ..Default::default() } },
        ProgramChange::SetSchedule { name: "s".into(), schedule: Some(Box::new(schedule)) },
        ProgramChange::SetLabels {
            instance: joining_instance(1).name,
            labels: [("a".into(), "b".into())].into(),
            are_given: false,
        },
    ];
    changes.map(Op::Programs).into()
}

fn placement() -> Vec<Op> {
    let change = |change| Op::ChangePlacement { change, by: ADMIN };
    let options = vec![("bucket_count".into(), Value::Integer(5)), ("inside".into(), Value::Text("dc=a".into()))];
    let values = ValueSet::List(vec![Value::Integer(1)]);
    let rule = TieringChange::AddRule { name: "r".into(), column: "c0".into(), values, tier: "eu".into() };
    vec![
        change(PlacementChange::CreateTier { name: "eu".into(), options, if_not_exists: false }),
        Op::Join { instance: joining_instance(3), tier: "eu".into(), replaces: None },
        online(3),
        Op::SetMaster { replicaset: "eu_1".into(), term: 1, master: Some(joining_instance(3).name), kept: None },
        Op::AssignBuckets { tier: "eu".into(), owners: vec![(BucketRange::new(31, 35), "eu_1".into())] },
        Op::Placement(PlacementOp::SetMemory { instance: joining_instance(3).name, bytes: 1 << 30 }),
        change(PlacementChange::Relocate { tables: vec!["things".into()], change: rule }),
        Op::Placement(PlacementOp::Expel([joining_instance(2).name].into())),
        change(PlacementChange::CancelMove { tables: vec!["things".into()] }),
    ]
}
