//! The effects of triggers on versions, formats and restores. `test/sql/trigger_definitions.slt` has the rules.

use crate::op::{FORMAT_12, FORMAT_WITH_TRIGGERS};
use crate::restore::RestoreRequest;
use crate::tests::{bootstrap, routine, table};
use crate::{Entry, Op, State};
use model::access::ADMIN;
use model::routine::{Returns, RoutineKind};
use model::trigger::{Trigger, TriggerChange, TriggerEvent, TriggerLevel, TriggerSelection, TriggerTiming};
use model::{Alteration, Code, Format, Result, Routine, SchemaChange};

fn apply(state: &mut State, op: Op) -> Result<u64> {
    state.apply(state.index + 1, &Entry::new(op)).into_result()
}

fn prepare(change: SchemaChange) -> Op {
    Op::SchemaPrepare { change, timeout_ms: 0, by: ADMIN }
}

fn make(state: &mut State, change: SchemaChange) -> Result<(), Code> {
    apply(state, prepare(change)).map_err(|error| error.code)?;
    if let Some(id) = state.schema.pending.first().map(|pending| pending.id) {
        apply(state, Op::SchemaCommit { id }).unwrap();
    }
    assert_eq!(State::from_bytes(&state.to_bytes().unwrap(), Format::NEWEST).as_ref(), Ok(&*state));
    Ok(())
}

fn alter(alteration: Alteration) -> SchemaChange {
    SchemaChange::AlterTable { table: "t".into(), alteration }
}

fn create_trigger() -> SchemaChange {
    let trigger = Trigger {
        name: "noted".into(),
        timing: TriggerTiming::Before,
        level: TriggerLevel::Row,
        events: vec![TriggerEvent::Insert],
        update_columns: Vec::new(),
        condition: Some("new.note <> ''".into()),
        rules: None,
        condition_columns: vec!["note".into()],
        condition_functions: Vec::new(),
        function: "f".into(),
        arguments: Vec::new(),
        old_table: None,
        new_table: None,
        is_enabled: true,
        is_constraint: false,
    };
    alter(Alteration::Trigger(TriggerChange::Create { trigger: Box::new(trigger), replace: false }))
}

fn new_cluster() -> State {
    let mut state = State::default();
    apply(&mut state, bootstrap(1)).unwrap();
    State { format: Format::NEWEST, ..state }
}

/// A cluster with the table "t" and the trigger function "f".
fn cluster() -> State {
    let mut state = new_cluster();
    let routine = Routine {
        kind: RoutineKind::Function,
        parameters: Vec::new(),
        returns: Returns::Trigger,
        place: None,
        is_interpreted: true,
        language: model::routine::Language::Plpgsql,
        ..routine("f".into())
    };
    make(&mut state, SchemaChange::CreateRoutine { routine, replace: false }).unwrap();
    make(&mut state, SchemaChange::CreateTable { table: table("t", false) }).unwrap();
    state
}

#[test]
fn a_request_that_does_not_know_an_enabled_trigger_is_refused() {
    let set = |is_enabled| {
        alter(Alteration::Trigger(TriggerChange::SetEnabled { triggers: TriggerSelection::User, is_enabled }))
    };
    let mut state = cluster();
    for (change, is_refused) in [(create_trigger(), true), (set(false), false), (set(true), true)] {
        let version = state.schema.tables["t"].version;
        make(&mut state, change).unwrap();
        assert_eq!(state.schema.tables["t"].check_request_version(version).is_err(), is_refused);
    }
}

#[test]
fn triggers_wait_for_their_format() {
    assert_eq!(prepare(create_trigger()).format(), FORMAT_WITH_TRIGGERS);
    let bytes = Entry::new(prepare(create_trigger())).to_bytes().unwrap();
    assert_eq!(Entry::from_bytes(&bytes, FORMAT_12).map(drop).map_err(|error| error.code), Err(Code::Corrupted));
    assert!(Entry::from_bytes(&bytes, FORMAT_WITH_TRIGGERS).is_ok());
}

#[test]
fn a_rename_that_would_miss_the_condition_of_a_new_trigger_is_retried() {
    let mut state = cluster();
    make(&mut state, create_trigger()).unwrap();
    let rename = Alteration::RenameColumn { from: "note".into(), to: "text".into(), check_texts: Vec::new() };
    assert_eq!(make(&mut state, alter(rename)), Err(Code::SchemaChanged));
}

#[test]
fn a_restored_table_has_the_triggers_whose_functions_exist() {
    let mut backup = cluster();
    make(&mut backup, create_trigger()).unwrap();
    let table = Some(("t".to_owned(), "copy".to_owned()));
    let request = RestoreRequest { backup: "b".into(), files: 1, table, tiers: Default::default() };
    for (state, count) in [(cluster(), 1), (new_cluster(), 0)] {
        let (_, after) = state.plan_restore(&request, &backup.to_bytes().unwrap()).unwrap();
        assert_eq!(after.schema.tables["copy"].triggers.len(), count);
    }
}
