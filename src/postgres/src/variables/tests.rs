//! Tests of parsing, transactions and reports. `test/cluster/pg/test_settings.py` compares values with PostgreSQL.

use super::*;
use model::{Code, IsolationLevel};
use proptest::prelude::*;
use std::time::Duration;

fn run(variables: &mut Variables, text: &str) -> Result<Outcome> {
    parse(text).expect(text)?.run(variables)
}

fn after(text: &str, name: &str) -> String {
    let mut variables = Variables::new("ann");
    run(&mut variables, text).expect(text);
    variables.show(name).unwrap()
}

#[test]
fn defaults_are_canonical_and_match_the_typed_values() {
    let mut values = TypedVariables::default();
    for definition in DEFINITIONS {
        assert_eq!(
            syntax::canonical_value(definition, definition.default, definition.default).unwrap(),
            definition.default
        );
        assert!(std::ptr::eq(definitions::find(definition.name).unwrap(), definition), "{}", definition.name);
        values.update(definition.name, definition.default);
    }
    assert_eq!(values, TypedVariables::default());
}

#[test]
fn values_are_shown_in_canonical_form() {
    for (text, name, shown) in [
        ("SET statement_timeout = 60000", "statement_timeout", "1min"),
        ("set session work_mem to '1.5 GB';", "work_mem", "1536MB"),
        ("SET jit = t", "jit", "on"),
        ("SET NAMES '''utf-8'''", "client_encoding", "UTF8"),
        ("SET datestyle = iso, euro", "DateStyle", "ISO, DMY"),
        ("SET search_path = '$user', Public, 'a b'", "search_path", "\"$user\", public, \"a b\""),
        ("SET TIME ZONE -3.5", "timezone", "<-03:30>+03:30"),
        ("SET TIME ZONE INTERVAL '+02:00' HOUR TO MINUTE", "timezone", "<+02>-02"),
        ("SET TIME ZONE 'europe/berlin'", "timezone", "Europe/Berlin"),
        ("SET session.user = E'a\\'b'", "Session.User", "a'b"),
        ("SET LOCAL app.x TO $q$it's$q$", "app.x", "it's"),
        ("SET ROLE ann", "role", "ann"),
    ] {
        assert_eq!(after(text, name), shown, "{text}");
    }
}

#[test]
fn values_that_cannot_be_obeyed_are_refused() {
    for (text, code) in [
        ("SET standard_conforming_strings = off", Code::Unsupported),
        ("SET client_encoding = johab", Code::Unsupported),
        ("SET ROLE bob", Code::Unsupported),
        ("SET SESSION AUTHORIZATION bob", Code::Unsupported),
        ("SET server_version = '9'", Code::Config),
        ("SET picodata.executer = light", Code::Config),
        ("SET lock_timeout = -1", Code::Config),
        ("SET jit = o", Code::Config),
        ("SET jit on", Code::Syntax),
    ] {
        assert_eq!(run(&mut Variables::new("ann"), text).unwrap_err().code, code, "{text}");
    }
    assert!(parse("SET LOCAL TRANSACTION READ ONLY").is_none() && parse("SET CONSTRAINTS ALL DEFERRED").is_none());
}

#[test]
fn transactions_and_savepoints_undo_changes() {
    let mut variables = Variables::new("ann");
    variables.begin(TransactionModes::default());
    run(&mut variables, "SET a.b = session").unwrap();
    run(&mut variables, "SET LOCAL a.b = 'local'").unwrap();
    variables.savepoint("s");
    run(&mut variables, "SET a.b = undone").unwrap();
    variables.rollback_to("s");
    assert_eq!(variables.show("a.b").unwrap(), "local");
    variables.commit();
    assert_eq!(variables.show("a.b").unwrap(), "session");
    run(&mut variables, "RESET ALL").unwrap();
    assert_eq!(variables.show("a.b").unwrap(), "");
    variables.rollback();
    assert_eq!(variables.show("a.b").unwrap(), "session");
}

#[test]
fn a_new_default_applies_from_the_next_transaction() {
    let mut variables = Variables::new("ann");
    run(&mut variables, "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY").unwrap();
    assert!(!variables.current().is_read_only);
    variables.commit();
    let modes = variables.begin(TransactionModes { is_read_only: Some(false), ..Default::default() });
    assert_eq!((modes.isolation, modes.is_read_only), (Some(IsolationLevel::Serializable), Some(false)));
}

#[test]
fn startup_values_are_reported_once_and_restored_by_reset() {
    let mut variables = Variables::new("ann");
    let parameters = [("user", "ann"), ("options", r"-c lock_timeout=2s --application-name=a\ b")];
    variables.log_in(true, &parameters.map(|(name, value)| (name.into(), value.into()))).unwrap();
    assert_eq!(variables.current().lock_timeout, Some(Duration::from_secs(2)));
    let reports = variables.take_changed_parameters();
    assert!(reports.contains(&("is_superuser", "on".into())) && reports.contains(&("application_name", "a b".into())));
    assert_eq!((reports.len(), variables.take_changed_parameters()), (13, vec![]));
    run(&mut variables, "SET application_name = c").unwrap();
    assert_eq!(variables.take_changed_parameters(), [("application_name", "c".into())]);
    run(&mut variables, "RESET application_name").unwrap();
    assert_eq!(variables.take_changed_parameters(), [("application_name", "a b".into())]);
}

#[test]
fn the_size_of_a_session_is_limited() {
    let mut variables = Variables::new("ann");
    let long = "x".repeat(STATE_BYTES_MAX);
    assert_eq!(variables.set("a.b", Some(&long), false).unwrap_err().code, Code::LimitExceeded);
    let results = (0..=CUSTOM_NAMES_MAX).map(|number| variables.set(&format!("a.n{number}"), None, false));
    assert_eq!(results.filter(Result::is_err).count(), 1);
}

proptest! {
    #[test]
    fn any_value_is_read_or_refused(value in "(interval )?[-+\"'$ ,.:<>0-9a-cé\\\\]{0,12}", at in 0..DEFINITIONS.len()) {
        let mut variables = Variables::new("ann");
        let name = DEFINITIONS[at].name;
        let _ = parse(&format!("SET {name} = {value}"));
        let _ = variables.set(name, Some(&value), false);
        prop_assert!(variables.show(name).is_ok());
    }
}

#[test]
fn savepoints_count_their_names_and_the_values_that_they_do_not_share() {
    let mut variables = Variables::new("ann");
    let long = "x".repeat(STATE_BYTES_MAX / 2);
    variables.set("a.b", Some(&long), false).unwrap();
    (0..1_000).for_each(|_| variables.savepoint("shared"));
    assert!(variables.check_savepoint("s").is_ok());
    assert_eq!(variables.check_savepoint(&"x".repeat(SAVEPOINTS_BYTES_MAX)).unwrap_err().code, Code::LimitExceeded);
    for _ in 0..SAVEPOINTS_BYTES_MAX / long.len() {
        variables.set("a.b", Some(&long), false).unwrap();
        variables.savepoint("changed");
    }
    assert_eq!(variables.check_savepoint("s").unwrap_err().code, Code::LimitExceeded);
    variables.release("shared");
    assert!(variables.check_savepoint("s").is_ok());
}
