//! Tests of the parser of session commands.

use super::*;
use proptest::prelude::*;

#[test]
fn prepare_takes_types_of_several_words() {
    let text = "PREPARE \"é\" (pg_catalog.int4, double precision, varchar(3), text[]) AS SELECT $1";
    let Ok(Command::Prepare { name, types, body, .. }) = Command::parse(text) else { panic!() };
    assert_eq!((&*name, &*body.text, body.offset), ("é", "SELECT $1", 71));
    assert_eq!(types, [Type::INT4, Type::FLOAT8, Type::VARCHAR, Type::TEXT_ARRAY]);
}

#[test]
fn execute_tells_constants_from_expressions() {
    let text = "execute P (1, 'a,', 'a' || f(')', 1), ARRAY[1, 2]) ";
    let Ok(Command::Execute { arguments, .. }) = Command::parse(text) else { panic!() };
    let constants = ["1", "a,"].map(|text| Argument::Constant(text.into()));
    let expressions = ["'a' || f(')', 1)", "ARRAY[1, 2]"].map(|text| Argument::Expression(text.into()));
    assert_eq!(arguments, [constants, expressions].concat());
}

#[test]
fn every_direction_is_known() {
    for (text, direction) in [
        ("FETCH next", FetchDirection::Forward(1)),
        ("FETCH NEXT FROM next", FetchDirection::Forward(1)),
        ("FETCH 5 next", FetchDirection::Forward(5)),
        ("FETCH FORWARD ALL IN next", FetchDirection::Forward(u64::MAX)),
        ("FETCH BACKWARD -2 next", FetchDirection::Forward(2)),
        ("FETCH RELATIVE 0 next", FetchDirection::Forward(0)),
        ("FETCH RELATIVE +3 next", FetchDirection::Relative(3)),
        ("FETCH FIRST next", FetchDirection::Absolute(1)),
        ("FETCH -1 next", FetchDirection::Backward),
        ("FETCH LAST next", FetchDirection::Backward),
    ] {
        assert_eq!(
            Command::parse(text),
            Ok(Command::Fetch(Fetch { cursor: "next".into(), direction, is_move: false }))
        );
    }
}

#[test]
fn invalid_and_unsupported_commands_are_refused() {
    for (text, sqlstate) in [
        ("PREPARE p AS DROP TABLE t", "42601"),
        ("PREPARE p (nothing) AS SELECT 1", "42704"),
        ("EXECUTE p (1", "42601"),
        ("DECLARE c CURSOR FOR DELETE FROM t", "42601"),
        ("DECLARE c SCROLL CURSOR FOR SELECT 1", "0A000"),
        ("FETCH 1.5 c", "42601"),
        ("CLOSE a b", "42601"),
        ("UNLISTEN a b", "42601"),
    ] {
        assert_eq!(Command::parse(text).unwrap_err().sqlstate(), sqlstate, "{text}");
    }
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(text in "(with|create|prepare a|execute a|declare|fetch)? [a-c0-9'\"$(),*/\\[\\]\\-é \n]{0,16}") {
        let _ = Command::parse(&text);
    }
}
