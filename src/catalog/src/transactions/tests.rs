//! Compares interleaved drafts and pending changes with their changes made one by one, in the order of their commits.

use super::{Action, DraftChange, StepRequest, TransactionOp};
use crate::schema::UNTIL_CANCELLED;
use crate::schema::batch::tests::{apply, make, visible_schema};
use crate::tests::{bootstrap, schema_change, table};
use crate::{InstanceState, Op, State};
use model::access::ADMIN;
use model::{Alteration, Code, Format, Index, Result, SchemaChange, TransactionId};
use proptest::prelude::*;

const COMMIT: Action = Action::Commit { writes: Vec::new(), prepared: None };

fn set_instance(state: &mut State, to: InstanceState) {
    let instance = state.topology.instances.values().next().unwrap();
    let op = Op::SetInstanceState { instance: instance.name.clone(), incarnation: instance.incarnation, state: to };
    apply(state, op).unwrap();
}

fn cluster() -> State {
    let mut state = State::default();
    apply(&mut state, bootstrap(1)).unwrap();
    apply(&mut state, Op::RaiseFormat { format: Format::NEWEST }).unwrap();
    set_instance(&mut state, InstanceState::Online);
    ["t0", "t1"].into_iter().for_each(|name| make(&mut state, create(name)).unwrap());
    state
}

fn create(name: &str) -> SchemaChange {
    SchemaChange::CreateTable { table: table(name, false) }
}

fn id(number: u64) -> TransactionId {
    TransactionId { coordinator: 1, number }
}

fn act(state: &mut State, number: u64, command: u32, action: Action) -> Result<u64> {
    let begins = (action != COMMIT).then_some(1);
    apply(state, Op::Transaction(TransactionOp { id: id(number), begins, command, action }))
}

fn begin_step(state: &mut State, number: u64, command: u32, change: SchemaChange) -> Result<u64> {
    let request = StepRequest {
        change: DraftChange::Schema(Box::new(change)),
        by: ADMIN,
        database: state.database(),
        written: Vec::new(),
    };
    for (target, mode) in state.plan_step(id(number), command, &request)?.missing_locks {
        act(state, number, command, Action::Lock { target, mode, may_grant: true })?;
    }
    act(state, number, command, Action::Stage(Box::new(request)))
}

fn stage(state: &mut State, number: u64, command: u32, change: SchemaChange) -> Result<()> {
    begin_step(state, number, command, change)?;
    if let Some(id) = state.schema.pending.first().map(|pending| pending.id) {
        apply(state, Op::SchemaCommit { id }).unwrap();
    }
    Ok(())
}

/// SQL cannot name a dropped column, and the catalog refuses that only in some tables.
fn names_dropped_column(state: &State, change: &SchemaChange) -> bool {
    let Some(table) = state.schema.tables.get(change.object_name()) else { return false };
    let is_dropped = |at: usize| table.columns.get(at).is_some_and(|column| column.hidden);
    match change {
        SchemaChange::CreateIndex { index, .. } => index.columns.iter().copied().any(is_dropped),
        SchemaChange::AlterTable { alteration: Alteration::AddCheck { check }, .. } => {
            check.program.columns().any(is_dropped)
        }
        _ => false,
    }
}

proptest! {
    #[test]
    fn drafts_are_serializable(events in proptest::collection::vec(any::<[u8; 5]>(), 60)) {
        let (mut state, mut serial) = (cluster(), cluster());
        let mut open: [Vec<(u32, SchemaChange)>; 2] = Default::default();
        for (command, [who, what, a, b, c]) in (1..).zip(events) {
            let change = schema_change(format!("t{}", a % 3), if a > 127 { 15 } else { b }, c);
            let (number, steps) = (u64::from(who % 2), &mut open[usize::from(who % 2)]);
            match what % 10 {
                0 | 1 if !steps.is_empty() => {
                    act(&mut state, number, command, COMMIT).unwrap();
                    steps.drain(..).for_each(|(_, change)| make(&mut serial, change).unwrap());
                }
                2 => {
                    let to = command.saturating_sub(u32::from(b % 16));
                    act(&mut state, number, command, Action::RollBack { to }).unwrap();
                    steps.retain(|(of, _)| *of < to);
                }
                _ if [&state, &state.view(id(number))].iter().any(|it| names_dropped_column(it, &change)) => {}
                3 if make(&mut state, change.clone()).is_ok() => make(&mut serial, change).unwrap(),
                _ => steps.extend(stage(&mut state, number, command, change.clone()).map(|()| (command, change))),
            }
            prop_assert_eq!(visible_schema(&state, |_| true), visible_schema(&serial, |_| true));
            let spaces = state.spaces();
            for table in state.view(id(number)).schema.tables.values() {
                let built: Vec<_> = spaces[&table.id].indexes.iter().map(|it| (it.id, &it.columns)).collect();
                prop_assert!(table.indexes.iter().all(|it| built.contains(&(it.id, &it.columns))));
            }
        }
        prop_assert_eq!(&State::from_bytes(&state.to_bytes().unwrap(), Format::NEWEST).unwrap(), &state);
        (0..2).for_each(|number| _ = act(&mut state, number, 0, Action::Release).unwrap());
        prop_assert_eq!((state.spaces().len(), state.transactions.locks.len()), (serial.schema.tables.len(), 0));
    }
}

#[test]
fn a_delayed_step_is_refused_after_its_rollback() {
    let mut state = cluster();
    act(&mut state, 0, 6, Action::RollBack { to: 4 }).unwrap();
    assert_eq!(stage(&mut state, 0, 5, create("late")).unwrap_err().code, Code::Cancelled);
}

#[test]
fn a_transaction_cannot_commit_once_its_coordinator_has_been_offline() {
    let mut state = cluster();
    stage(&mut state, 0, 1, SchemaChange::Truncate { table: "t0".into() }).unwrap();
    set_instance(&mut state, InstanceState::Offline);
    assert_eq!((state.spaces().len(), state.transactions.locks.len()), (2, 0));
    assert_eq!(act(&mut state, 0, 2, COMMIT), Err(super::lost_error()));
}

fn prepare(state: &mut State, change: SchemaChange) -> Result<u64> {
    apply(state, Op::SchemaPrepare { change, timeout_ms: UNTIL_CANCELLED, by: ADMIN })
}

fn add_index(table: &str, name: &str) -> SchemaChange {
    let SchemaChange::CreateIndex { table, index } = schema_change(table.into(), 3, 0) else { unreachable!() };
    SchemaChange::CreateIndex { table, index: Index { name: name.into(), columns: vec![1], unique: false, ..index } }
}

#[test]
fn changes_of_different_tables_are_pending_together_from_format_19_on() {
    for (format, expected) in [(18, 1), (19, 8)] {
        let mut state = State { format: Format(format), ..cluster() };
        (2..12).for_each(|n| make(&mut state, create(&format!("t{n}"))).unwrap());
        (0..24).for_each(|n| _ = prepare(&mut state, add_index(&format!("t{}", n / 2), &format!("i{n}"))));
        let tables: Vec<_> = state.schema.pending.iter().map(|it| it.change.object_name().to_owned()).collect();
        assert_eq!(tables, Vec::from_iter((0..expected).map(|n| format!("t{n}"))));
        // Their outcomes are remembered although many later changes have ended first.
        (0..80).for_each(|n| _ = prepare(&mut state, create(&format!("later{n}"))).unwrap());
        let ids: Vec<_> = state.schema.pending.iter().map(|it| it.id).collect();
        ids.iter().for_each(|id| _ = apply(&mut state, Op::SchemaCommit { id: *id }).unwrap());
        assert!(ids.iter().all(|id| state.schema.finished.get(id) == Some(&None)));
    }
}

proptest! {
    #[test]
    fn pending_changes_can_end_in_any_order(events in proptest::collection::vec(any::<[u8; 4]>(), 60)) {
        let mut state = cluster();
        (2..4).for_each(|n| make(&mut state, create(&format!("t{n}"))).unwrap());
        let (mut serial, mut open) = (state.clone(), Vec::new());
        for (number, [what, a, b, c]) in (1..).zip(events) {
            let table = format!("t{}", a % 5);
            let change = match a {
                0..80 => add_index(&table, &format!("i{number}")),
                _ => schema_change(table, if a > 160 { 15 } else { b }, c),
            };
            let begun = match what % 5 {
                _ if names_dropped_column(&state, &change) => None,
                0 => prepare(&mut state, change.clone()).ok(),
                1 => prepare(&mut state, SchemaChange::Batch { changes: vec![change.clone()], based_on: vec![] }).ok(),
                2 | 3 => begin_step(&mut state, number, 1, change.clone()).ok(),
                _ => None,
            };
            match begun {
                Some(_) => open.push((number, state.schema.prepared.get(&state.index).copied(), change)),
                None => _ = act(&mut state, number, 2, Action::Release),
            }
            if let Some(id) = state.schema.pending.get(usize::from(c % 3)).filter(|_| begun.is_none()).map(|it| it.id) {
                let (work, spaces_version) = (state.table_work(id).into_owned(), state.spaces_version());
                apply(&mut state, Op::SchemaCommit { id }).unwrap();
                prop_assert_eq!(&state.schema.finished[&id], &None);
                prop_assert!(state.spaces_version() > spaces_version);
                prop_assert!(work.last().is_none_or(|built| state.spaces().contains_key(&built.table.id)));
            }
            let pending = state.schema.pending.clone();
            for (number, _, change) in open.extract_if(.., |(_, id, _)| id.is_none_or(|id| !pending.has(id))) {
                if state.transactions.find(id(number)).is_some() {
                    act(&mut state, number, 2, COMMIT).unwrap();
                }
                make(&mut serial, change).unwrap();
            }
        }
        prop_assert_eq!(&State::from_bytes(&state.to_bytes().unwrap(), Format::NEWEST).unwrap(), &state);
        for id in open.into_iter().filter_map(|(_, id, _)| id) {
            apply(&mut state, Op::SchemaAbort { id, reason: "cancelled".into() }).unwrap();
        }
        prop_assert_eq!(visible_schema(&state, |_| true), visible_schema(&serial, |_| true));
    }
}
