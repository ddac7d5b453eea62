//! The steps of a migration, and the objects that they create and drop.

use super::steps_of;
use crate::statements::split;
use crate::steps::StatementKind::{Nothing, Rights, Rows, Schema};
use crate::steps::{SchemaChanges, find_created_then_dropped, parse_steps};
use model::{Code, Error};

fn error_of(script: &str) -> Error {
    parse_steps(split(script, 1), SchemaChanges::Joined).err().unwrap()
}

#[test]
fn only_consecutive_schema_changes_are_joined() {
    let script = "DROP TABLE a; DROP VIEW b; DELETE FROM c; DELETE FROM d; DROP ROLE e; SELECT 1; DROP TABLE f";
    let steps = steps_of(script);
    assert_eq!(steps.iter().map(|step| step.effect).collect::<Vec<_>>(), [Schema, Rows, Rows, Rights, Nothing, Schema]);
    assert_eq!(steps[0].statements.text(), "DROP TABLE a\n;\nDROP VIEW b");
    assert_eq!(parse_steps(split(script, 1), SchemaChanges::Separate).unwrap().len(), 7);
}

#[test]
fn a_do_block_is_a_step_of_its_own() {
    let script = "DROP TABLE a; DO $$ BEGIN DELETE FROM b; END $$; DO $$ BEGIN PERFORM 1; END $$; DROP TABLE c";
    assert_eq!(steps_of(script).len(), 4);
}

#[test]
fn a_statement_that_cannot_run_exactly_once_is_refused() {
    for script in ["CALL p()", "CREATE TABLE a AS SELECT 1 AS id", "BEGIN; DELETE FROM a; COMMIT"] {
        let error = error_of(script);
        assert_eq!(error.code, Code::Unsupported, "{error}");
        assert!(error.message.starts_with("statement 1: a migration cannot contain"), "{error}");
    }
}

#[test]
fn a_syntax_error_names_its_statement_and_its_place_in_the_file() {
    let error = error_of("SELECT 1;\n\n  SELECT 1 + ) 2");
    assert!(error.message.starts_with("statement 2: "), "{error}");
    assert_eq!(error.location(), Some((3, 14)));
}

#[test]
fn an_object_that_is_dropped_without_a_lasting_use_is_found() {
    let found = |rest: &str| {
        let steps = steps_of(&format!("CREATE TABLE a (id int PRIMARY KEY); {rest}"));
        find_created_then_dropped(&steps).map(ToString::to_string)
    };
    for rest in ["DROP TABLE a", "INSERT INTO a VALUES (1); DROP TABLE a"] {
        assert_eq!(found(rest).unwrap(), "table \"a\"");
    }
    for rest in [
        "DROP TABLE b",
        "INSERT INTO b SELECT * FROM a; DROP TABLE a",
        "SELECT 1; DROP TABLE a",
        "ALTER TABLE a RENAME TO b; DROP TABLE a",
        "DROP TABLE a; CREATE TABLE a (id text PRIMARY KEY)",
    ] {
        assert_eq!(found(rest), None, "{rest}");
    }
}
