//! Compares interleaved drafts with their changes made one by one, in the order of their commits.

use super::{Action, DraftChange, StepRequest, TransactionOp};
use crate::schema::batch::tests::{apply, make, visible_schema};
use crate::tests::{bootstrap, schema_change, table};
use crate::{InstanceState, Op, State};
use model::access::ADMIN;
use model::{Alteration, Code, Format, Result, SchemaChange, TransactionId};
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

fn stage(state: &mut State, number: u64, command: u32, change: SchemaChange) -> Result<()> {
    let request = StepRequest {
        change: DraftChange::Schema(Box::new(change)),
        by: ADMIN,
        database: state.database(),
        written: Vec::new(),
    };
    for (target, mode) in state.plan_step(id(number), command, &request)?.missing_locks {
        act(state, number, command, Action::Lock { target, mode, may_grant: true })?;
    }
    act(state, number, command, Action::Stage(Box::new(request)))?;
    if let Some((id, ..)) = state.schema.pending_step() {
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
