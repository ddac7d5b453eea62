//! Fuzzes sequences of catalog log entries, applied to a cluster with two instances and a table.

use crate::harness::{joined, parts};
use catalog::{CasGuard, Entry, InstanceState, JoiningInstance, Op, State, StatePart, TierSpec};
use model::program::Step;
use model::{
    Alteration, Check, Column, ColumnType, CompiledExpression, Format, Generated, Index, SchemaChange, Sequence, Value,
    View,
};
use replication::MemberPosition;
use sharding::BucketRange;
use std::collections::{BTreeMap, BTreeSet};

pub fn run(data: &[u8]) {
    thread_local!(static BEGIN: State = state());
    let mut state = BEGIN.with(State::clone);
    let before = state.index;
    for bytes in parts(data) {
        let Ok(entry) = Entry::from_bytes(bytes, Format::NEWEST) else { continue };
        let again = entry.to_bytes().expect("an entry can be written");
        let back = Entry::from_bytes(&again, Format::NEWEST).and_then(|entry| entry.to_bytes());
        assert_eq!(back, Ok(again));
        state.apply(state.index + 1, &entry);
    }
    if state.index > before {
        let bytes = state.to_bytes().expect("a state can be written");
        let back = State::from_bytes(&bytes, Format::NEWEST).and_then(|state| state.to_bytes());
        assert_eq!(back, Ok(bytes));
    }
}

pub(super) fn joining_instance(number: u8) -> JoiningInstance {
    JoiningInstance {
        name: format!("i{number}").into(),
        uuid: format!("00000000-0000-0000-0000-0000000000{number:02}"),
        address: format!("127.0.0.1:{}", 3300 + u16::from(number)),
        failure_domain: BTreeMap::from([("dc".to_owned(), "a".to_owned())]),
        lost_power: false,
        labels: Default::default(),
        predecessor: None,
        max_format: Format::NEWEST,
    }
}

pub(super) fn online(number: u8) -> Op {
    Op::SetInstanceState { instance: joining_instance(number).name, incarnation: 1, state: InstanceState::Online }
}

fn prepare(change: SchemaChange) -> Op {
    Op::SchemaPrepare { change, timeout_ms: 0, by: model::access::ADMIN }
}

/// The operations that create a cluster of two instances with a table.
fn initial_ops() -> Vec<Op> {
    let tier = TierSpec { name: "default".into(), replication_factor: 1, bucket_count: 30, can_vote: true };
    let instance = joining_instance(1);
    let id = "3a1f0c52-9c3e-4c0f-8b8e-000000000001".to_owned();
    let mut table = super::tables::things();
    table.columns[0].generated = Some(Generated::Identity { sequence: Sequence::default(), always: false });
    table.indexes.clear();
    let master = |replicaset: &str, instance| Op::SetMaster {
        replicaset: replicaset.into(),
        term: 1,
        master: Some(joining_instance(instance).name),
        kept: None,
    };
    vec![
        Op::Bootstrap {
            cluster: "test".into(),
            format: model::Format::FIRST,
            id,
            instance,
            tier,
            settings: BTreeMap::new(),
        },
        online(1),
        Op::Join { instance: joining_instance(2), tier: "default".into(), replaces: None },
        online(2),
        master("default_2", 2),
        Op::AssignBuckets { tier: "default".into(), owners: vec![(BucketRange::new(1, 30), "default_1".into())] },
        prepare(SchemaChange::CreateTable { table }),
        Op::SchemaCommit { id: 1 },
    ]
}

pub fn state() -> State {
    let mut state = State::default();
    for (at, op) in initial_ops().into_iter().enumerate() {
        state.apply(at as u64 + 1, &Entry::new(op));
    }
    assert!(state.schema.tables.contains_key("things"), "{state:#?}");
    state
}

pub fn seeds() -> Vec<Vec<u8>> {
    let things = || "things".to_owned();
    let alter = |alteration| prepare(SchemaChange::AlterTable { table: things(), alteration });
    let program = CompiledExpression { text: "c0 IS NULL".into(), steps: vec![Step::Column(0), Step::IsNull] };
    let view = View {
        name: "v".into(),
        columns: vec![("c0".into(), "c0".into())],
        text: "SELECT c0 FROM things".into(),
        uses: vec![things()],
        calls: Vec::new(),
        rules: None,
        version: 0,
    };
    let index =
        Index { id: 0, name: "x".into(), columns: vec![1], unique: false, is_standalone: false, definition: None };
    let kept = MemberPosition::new(1, [(1, 7), (2, 9)].into_iter().collect());
    let (buckets, from, to) = (BucketRange::new(1, 5), "default_1".into(), "default_2".into());
    let mut column = Column::new("more", ColumnType::Text, true);
    column.default = Some(Value::Text("x".into()));
    let ops = [
        Op::HandOver { replicaset: "default_1".into(), to: joining_instance(2).name },
        Op::SetMaster { replicaset: "default_1".into(), term: 2, master: None, kept: Some(kept) },
        Op::SetInSync {
            replicaset: "default_1".into(),
            term: 1,
            in_sync: BTreeSet::from([joining_instance(1).name]),
            promised: BTreeMap::new(),
        },
        Op::Expel { instance: joining_instance(2).name },
        Op::Recover { lost: BTreeSet::from([joining_instance(2).name]) },
        Op::Renumber { instance: joining_instance(2), tier: "default".into(), old_raft_id: 2 },
        Op::UpdateAddress { instance: joining_instance(1).name, incarnation: 1, address: "h:1".into() },
        Op::SetWeight { replicaset: "default_1".into(), weight: 3 },
        Op::PutSetting { name: "min_in_sync".into(), value: Value::Integer(2) },
        Op::MoveStart { tier: "default".into(), buckets, from, to },
        Op::MoveAbort { id: 10, reason: "slow".into() },
        Op::SequenceLease { id: 7, from: 1, count: 100 },
        Op::GlobalWrite { table: 512, table_version: 1, changes: vec![0x90] },
        prepare(SchemaChange::CreateView { view, replace: false }),
        prepare(SchemaChange::CreateIndex { table: things(), index }),
        prepare(SchemaChange::CreateSequence { name: "s".into(), sequence: Sequence::default() }),
        prepare(SchemaChange::DropTable { table: things(), cascade: true }),
        alter(Alteration::AddColumn { column }),
        alter(Alteration::RenameColumn { from: "c1".into(), to: "other".into(), check_texts: Vec::new() }),
        alter(Alteration::DropColumn { column: "c2".into() }),
        alter(Alteration::AddCheck { check: Check { name: "c".into(), program } }),
    ];
    let encode = |op: Op, guard| Entry::guarded(op, guard).to_bytes().expect("an entry can be written");
    let mut seeds: Vec<Vec<u8>> = ops
        .into_iter()
        .map(|op| {
            let guard = CasGuard::Part { part: StatePart::Schema, version: 8 };
            joined([
                encode(op.clone(), CasGuard::None),
                encode(Op::SchemaCommit { id: 9 }, CasGuard::None),
                encode(op, guard),
            ])
        })
        .collect();
    for sequence in super::op_sequences::all().into_iter().chain([initial_ops()]) {
        seeds.push(joined(sequence.into_iter().map(|op| encode(op, CasGuard::None))));
    }
    seeds
}
