//! The rules for defining foreign keys and global unique indexes, and for changing what they depend on.

use crate::op::FORMAT_WITH_TRANSACTIONS;
use crate::tests::{bootstrap, table};
use crate::{Entry, Op, State};
use model::access::ADMIN;
use model::validation::Validation;
use model::{
    Alteration, Code, ColumnType, Constraints, Durability, ForeignKey, Format, Index, Result, SchemaChange, Table,
};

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
    Ok(())
}

fn batch(changes: impl IntoIterator<Item = SchemaChange>) -> SchemaChange {
    SchemaChange::Batch { changes: changes.into_iter().collect(), based_on: Vec::new() }
}

fn alter(table: &str, alteration: Alteration) -> SchemaChange {
    SchemaChange::AlterTable { table: table.into(), alteration }
}

fn index_on_note(table: &str, name: &str) -> SchemaChange {
    let index =
        Index { id: 0, name: name.into(), columns: vec![1], unique: false, is_standalone: false, definition: None };
    SchemaChange::CreateIndex { table: table.into(), index }
}

fn drop_index(table: &str, index: &str) -> SchemaChange {
    SchemaChange::DropIndex { table: table.into(), index: index.into() }
}

/// Adds the foreign key "fk" to the table "child".
fn reference(column: usize, parent: &str, parent_column: usize) -> SchemaChange {
    let key = ForeignKey {
        generation: 0,
        delete_set_parts: Vec::new(),
        name: "fk".into(),
        columns: vec![column],
        parent: 0,
        parent_columns: vec![parent_column],
        on_delete: Default::default(),
        on_update: Default::default(),
        is_match_full: false,
        deferral: Default::default(),
        is_valid: false,
    };
    alter("child", Alteration::AddForeignKey { key, parent: parent.into() })
}

fn with_tables() -> State {
    let mut state = State::default();
    apply(&mut state, bootstrap(1)).unwrap();
    apply(&mut state, Op::RaiseFormat { format: Format::NEWEST }).unwrap();
    for name in ["parent", "child"] {
        make(&mut state, SchemaChange::CreateTable { table: table(name, false) }).unwrap();
    }
    state
}

/// `child.note` references `parent.note`, which has a global unique index.
pub(crate) fn with_foreign_key() -> State {
    let mut state = with_tables();
    let changes = [
        index_on_note("parent", "once"),
        alter("parent", Alteration::AddGlobalUnique { index: "once".into() }),
        alter("parent", Alteration::MarkValid { name: "once".into() }),
        index_on_note("child", "by_note"),
        reference(1, "parent", 1),
    ];
    make(&mut state, batch(changes)).unwrap();
    state
}

fn get(state: &State, name: &str) -> Table {
    Table::clone(state.schema.table(name).unwrap())
}

#[test]
fn the_parent_gets_a_new_version_with_each_change_of_a_foreign_key() {
    let mut state = with_tables();
    let child = get(&state, "child").id;
    for (change, children) in [
        (reference(0, "parent", 0), vec![child]),
        (alter("child", Alteration::MarkValid { name: "fk".into() }), vec![child]),
        (alter("child", Alteration::DropForeignKey { name: "fk".into() }), vec![]),
        (batch([reference(0, "parent", 0)]), vec![child]),
        (SchemaChange::DropTable { table: "child".into(), cascade: false }, vec![]),
    ] {
        make(&mut state, change).unwrap();
        let parent = get(&state, "parent");
        assert_eq!((parent.version, parent.constraints.referenced_by), (state.schema.version, children));
    }
}

#[test]
fn a_foreign_key_needs_a_valid_unique_key_an_index_and_comparable_types() {
    let mut state = with_tables();
    assert_eq!(make(&mut state, reference(1, "parent", 0)), Err(Code::WrongType));
    assert_eq!(make(&mut state, reference(0, "nothing", 0)), Err(Code::NoSuchTable));
    assert_eq!(make(&mut state, reference(7, "parent", 0)), Err(Code::InvalidStatement));
    for missing in [
        index_on_note("parent", "once"),
        alter("parent", Alteration::AddGlobalUnique { index: "once".into() }),
        index_on_note("child", "by_note"),
        alter("parent", Alteration::MarkValid { name: "once".into() }),
    ] {
        assert_eq!(make(&mut state, reference(1, "parent", 1)), Err(Code::InvalidStatement));
        make(&mut state, missing).unwrap();
    }
    make(&mut state, reference(1, "parent", 1)).unwrap();
    assert_eq!(make(&mut state, reference(0, "parent", 0)), Err(Code::AlreadyExists));
}

#[test]
fn what_a_foreign_key_depends_on_can_not_be_removed() {
    let mut state = with_foreign_key();
    let using = model::CompiledExpression { text: "1".into(), steps: vec![model::program::Step::Column(0)] };
    for change in [
        SchemaChange::DropTable { table: "parent".into(), cascade: false },
        SchemaChange::Truncate { table: "parent".into() },
        batch([SchemaChange::Truncate { table: "parent".into() }]),
        drop_index("parent", "once"),
        drop_index("child", "by_note"),
        alter("child", Alteration::DropColumn { column: "note".into() }),
        alter("parent", Alteration::Convert { column: "note".into(), ty: ColumnType::BigInt, spelling: None, using }),
        alter("parent", Alteration::SetDurability { durability: Durability::Local }),
    ] {
        assert_eq!(make(&mut state, change.clone()), Err(Code::InUse), "{change:?}");
    }
    make(&mut state, batch(["parent", "child"].map(|name| SchemaChange::Truncate { table: name.into() }))).unwrap();
    make(&mut state, batch([index_on_note("child", "other"), drop_index("child", "by_note")])).unwrap();
    make(&mut state, SchemaChange::DropTable { table: "parent".into(), cascade: true }).unwrap();
    assert_eq!(get(&state, "child").constraints, Constraints::default());
}

#[test]
fn a_table_that_only_references_itself_can_be_truncated_and_dropped() {
    let mut state = with_tables();
    make(&mut state, reference(0, "child", 0)).unwrap();
    assert_eq!(get(&state, "child").constraints.referenced_by, [get(&state, "child").id]);
    make(&mut state, SchemaChange::Truncate { table: "child".into() }).unwrap();
    make(&mut state, SchemaChange::DropTable { table: "child".into(), cascade: false }).unwrap();
}

#[test]
fn a_global_unique_constraint_follows_its_index() {
    let mut state = with_foreign_key();
    make(&mut state, alter("parent", Alteration::RenameIndex { from: "once".into(), to: "single".into() })).unwrap();
    assert_eq!(get(&state, "parent").unique_key_name(&[1]).as_deref(), Some("single"));
    make(&mut state, alter("child", Alteration::DropForeignKey { name: "fk".into() })).unwrap();
    make(&mut state, drop_index("parent", "single")).unwrap();
    assert_eq!(get(&state, "parent").constraints, Constraints::default());
}

#[test]
fn an_aborted_batch_leaves_no_constraint() {
    let mut state = with_tables();
    apply(&mut state, prepare(batch([reference(0, "parent", 0)]))).unwrap();
    let id = state.schema.pending.first().unwrap().id;
    apply(&mut state, Op::SchemaAbort { id, reason: "test".into() }).unwrap();
    assert!(get(&state, "parent").constraints.is_empty() && get(&state, "child").constraints.is_empty());
}

#[test]
fn requested_validations_follow_renames_and_need_format_9() {
    let change = batch([
        reference(0, "parent", 0),
        alter("child", Alteration::RequestValidation { name: "fk".into() }),
        alter("child", Alteration::RenameTable { to: "kid".into() }),
    ]);
    let expected = Validation { table: "kid".into(), constraint: "fk".into(), is_new: true, is_converted: false };
    assert_eq!(change.requested_validations(), [expected]);
    assert_eq!(prepare(change).format(), FORMAT_WITH_TRANSACTIONS);
    assert_eq!(reference(0, "parent", 0).requested_validations(), []);
}
