//! The down steps that may run automatically after a failed deploy.

use super::steps_of;
use crate::steps::StatementKind::{Rights, Rows, Schema};
use crate::undo::{CreatedObjects, select_partial_down_steps};
use catalog::{Shared, State};
use model::schema::View;
use model::{ColumnType, Table};
use sql::testing::TableBuilder;
use sql_front::statement::{SchemaAction, TableAlterationDraft};
use sql_front::{Statement, parse};

/// A catalog with these tables, numbered in order, and a view `report` that reads the table `new`.
fn state_with(tables: &[&str]) -> State {
    let mut schema = catalog::Schema::default();
    for (id, name) in (1..).zip(tables) {
        let table = TableBuilder::new(name).key("id", ColumnType::Integer).column("n", ColumnType::Integer);
        let table = Table { id, ..table.index(&format!("{name}_n"), &["n"], false).build() };
        schema.tables.insert(table.name.clone(), Shared::new(table));
    }
    let (name, uses) = ("report".to_owned(), vec!["new".to_owned()]);
    let view =
        View { name: name.clone(), columns: vec![], text: String::new(), uses, calls: vec![], rules: None, version: 1 };
    schema.views.insert(name, Shared::new(view));
    State { schema: Shared::new(schema), ..State::default() }
}

/// A deploy that found the table `old`, and has created the table `new`.
struct Deploy {
    created: CreatedObjects,
    state: State,
}

impl Deploy {
    fn new() -> Deploy {
        let (mut created, state) = (CreatedObjects::default(), state_with(&["old", "new"]));
        created.reset_if_stale(1, 1);
        let up = steps_of("CREATE TABLE IF NOT EXISTS old (id int PRIMARY KEY); CREATE TABLE new (id int PRIMARY KEY)");
        created.record_step(&up[0], &state_with(&["old"]), &state, true);
        Deploy { created, state }
    }

    fn reason(&self, down: &str) -> Option<String> {
        self.created.reason_not_to_undo(&self.state, &steps_of(down))
    }
}

#[test]
fn new_and_missing_objects_may_be_removed() {
    let down = "DELETE FROM new; DROP INDEX new_n; ALTER TABLE new DROP COLUMN n; DROP TABLE new; DROP TABLE missing";
    assert_eq!(Deploy::new().reason(down), None);
    assert_eq!(Deploy::new().reason("INSERT INTO old VALUES (1); UPDATE old SET n = n - 1"), None);
}

#[test]
fn an_older_trigger_and_its_function_are_kept() {
    let text = "CREATE TRIGGER audit AFTER INSERT ON old EXECUTE FUNCTION f()";
    let Statement::Schema(parsed) = parse(text).unwrap().statement else { panic!("{text}") };
    let SchemaAction::AlterTable { alteration, .. } = &parsed.actions[0] else { panic!("{text}") };
    let TableAlterationDraft::Trigger(change) = &**alteration else { panic!("{text}") };
    let mut deploy = Deploy::new();
    let mut schema = catalog::Schema::clone(&deploy.state.schema);
    let mut table = Table::clone(&schema.tables["old"]);
    change.apply(&mut table).unwrap();
    schema.tables.insert("old".into(), Shared::new(table));
    let before = std::mem::replace(&mut deploy.state, State { schema: Shared::new(schema), ..State::default() });
    let downs = ["DROP TRIGGER audit ON old", "DROP FUNCTION f"];
    for down in downs {
        assert!(deploy.reason(down).unwrap().starts_with("would drop trigger \"audit\" of \"old\""), "{down}");
    }
    deploy.created.record_step(&steps_of(text)[0], &before, &deploy.state, true);
    assert_eq!(downs.map(|down| deploy.reason(down)), [None, None]);
}

#[test]
fn older_objects_and_their_data_are_kept() {
    for (down, harm) in [
        ("DROP TABLE new; DROP TABLE old", "drop table \"old\""),
        ("DROP INDEX old_n", "drop index \"old_n\""),
        ("ALTER TABLE old DROP COLUMN n", "drop column \"n\" of \"old\""),
        ("DELETE FROM old WHERE id = 1", "delete rows of table \"old\""),
        ("TRUNCATE old", "delete rows of table \"old\""),
        ("ALTER TABLE old ALTER COLUMN n TYPE text", "convert column \"n\" of \"old\""),
        ("UPDATE old SET n = 0", "overwrite column \"n\" of \"old\""),
        ("DROP TABLE new CASCADE", "drop view \"report\""),
        ("ALTER TABLE old RENAME TO other; DROP TABLE other", "drop table \"other\""),
    ] {
        assert_eq!(Deploy::new().reason(down), Some(format!("would {harm}, which may be older than this deploy")));
    }
    assert_eq!(Deploy::new().reason("DROP OWNED BY a").unwrap(), "may drop objects that this deploy did not create");
}

#[test]
fn a_new_table_is_kept_once_older_data_may_have_moved_into_it() {
    for (up, has_succeeded, is_kept) in [
        ("DELETE FROM old", true, true),
        // Rows may be deleted in part, whereas a schema change is atomic.
        ("DELETE FROM old", false, true),
        ("ALTER TABLE old DROP COLUMN n", true, true),
        ("ALTER TABLE old DROP COLUMN n", false, false),
        ("DELETE FROM new", true, false),
    ] {
        let mut deploy = Deploy::new();
        deploy.created.record_step(&steps_of(up)[0], &deploy.state, &deploy.state, has_succeeded);
        let reason = "would drop table \"new\", which may hold data that this deploy removed elsewhere";
        assert_eq!(deploy.reason("DROP TABLE new").as_deref(), is_kept.then_some(reason), "{up}");
        assert_eq!(deploy.reason("DROP INDEX new_n"), None);
    }
}

#[test]
fn another_rollout_or_term_forgets_what_was_created() {
    for (rollout, term, is_forgotten) in [(1, 1, false), (2, 1, true), (1, 2, true)] {
        let mut deploy = Deploy::new();
        deploy.created.reset_if_stale(rollout, term);
        assert_eq!(deploy.reason("DROP TABLE new").is_some(), is_forgotten);
    }
}

#[test]
fn rows_and_rights_of_a_failed_file_are_undone_only_if_all_their_steps_ran() {
    let up = steps_of("DELETE FROM a; DROP ROLE b; DELETE FROM c; DROP TABLE d");
    for (failed, expected) in [(1, &[Schema][..]), (2, &[Schema, Rights]), (3, &[Schema, Rows, Rights])] {
        let down = select_partial_down_steps(&up, failed, steps_of("DROP TABLE a; DELETE FROM b; DROP ROLE c"));
        assert_eq!(down.iter().map(|step| step.effect).collect::<Vec<_>>(), expected);
    }
}
