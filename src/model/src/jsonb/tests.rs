//! Examples with the results of PostgreSQL 15, and properties of random values.

use super::*;
use proptest::prelude::*;

fn value(text: &str) -> Jsonb<'_> {
    Jsonb::parse(text).unwrap()
}

fn nested(depth: usize) -> String {
    format!("{}1{}", "[".repeat(depth), "]".repeat(depth))
}

#[test]
fn texts_are_normalized() {
    for (written, normal) in [
        (r#" {"bb":1,"c":[ true ,null],"a":{},"bb":2} "#, r#"{"a": {}, "c": [true, null], "bb": 2}"#),
        (r#""\u00e4\/\n\u0001\ud83d\ude00""#, r#""ä/\n\u0001😀""#),
        ("[1.50,1e2,1.50E+1,1.5e-3,-12e-1,0.05e1]", "[1.50, 100, 15.0, 0.0015, -1.2, 0.5]"),
        ("[-0,-0.0,0e9,-0e-2]", "[0, 0.0, 0, 0.00]"),
        ("123456789012345678901234567890123456789012345.5", "123456789012345678901234567890123456789012345.5"),
    ] {
        assert_eq!(normalize(written).as_deref(), Ok(normal));
    }
}

#[test]
fn invalid_texts_are_refused() {
    let texts = ["", "{", "[1,]", "[,1]", "{a: 1}", "{\"a\": 1,}", "01", "1.", "-", "1e", "nul", "[1] 2", "\"\n\""];
    let escapes = [r#""\x""#, r#""\é""#, r#""\u12""#, r#""\u+123""#, r#""\ud83d""#, r#""\ude00\ud83d""#];
    for text in texts.into_iter().chain(escapes) {
        assert_eq!(normalize(text), Err(Error::Syntax), "{text}");
    }
    assert_eq!(normalize(r#""\u0000""#), Err(Error::NulCharacter));
}

#[test]
fn input_past_a_limit_is_refused() {
    assert_eq!(normalize(&nested(DEPTH_MAX)), Ok(nested(DEPTH_MAX)));
    assert_eq!(normalize(&nested(DEPTH_MAX + 1)), Err(Error::TooDeep));
    assert_eq!(normalize(&"{\"a\":".repeat(1_000_000)), Err(Error::TooDeep));
    for number in ["1e131072", "1e-16384", "1e99999999999"] {
        assert_eq!(normalize(number), Err(Error::NumberOutOfRange), "{number}");
    }
    assert_eq!(normalize("1e4000").map(|text| text.len()), Ok(4_001));
    assert!(matches!(normalize("[1e4000, 1e4000]"), Err(Error::Limit(_))));
    assert_eq!(changed("[]", &["0"], PathChange::Set(value(&nested(DEPTH_MAX)))), Err(Error::TooDeep));
}

#[test]
fn the_deepest_value_fits_a_small_stack() {
    let use_all = || {
        let text = format!("{}1{}", "{\"a\": [".repeat(DEPTH_MAX / 2), "]}".repeat(DEPTH_MAX / 2));
        let mut deep = value(&text);
        deep.strip_nulls();
        assert_eq!(deep.contains(&deep), Ok(true));
        assert_eq!(compare(&text, &deep.to_indented_text().unwrap()), Ok(Ordering::Equal));
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(use_all).unwrap().join().unwrap();
}

#[test]
fn values_are_ordered_as_in_postgresql() {
    let ascending = r#"[] null "" "a" "ab" "b" -10 -1.25 -1.2 -1 -0.5 0 0.05 0.5 1 1.2 1.25 9 10 false true
        [null] [2] [[]] [{}] [1,1] [1,2] {} {"aa":1} {"b":1} {"b":2} {"b":1,"aa":1} {"c":0,"d":0}"#;
    let ascending: Vec<&str> = ascending.split_whitespace().collect();
    for pair in ascending.windows(2) {
        assert_eq!(compare(pair[0], pair[1]), Ok(Ordering::Less), "{pair:?}");
    }
    assert_eq!(compare(r#"{"a": [1.0, 100]}"#, r#"{"a":[1.00,1e2]}"#), Ok(Ordering::Equal));
}

#[test]
fn containment_follows_the_structure() {
    for (whole, part, is_contained) in [
        ("[1, 2, [3, 4]]", "[[4], 2.0, 2]", true),
        ("[1, 2, [3, 4]]", "[3]", false),
        ("[1]", "1", true),
        ("1", "[1]", false),
        ("[]", "{}", false),
        ("\"1\"", "1", false),
        (r#"{"a": {"b": 1, "c": 2}}"#, r#"{"a": {"c": 2}}"#, true),
        (r#"{"a": [1]}"#, r#"{"a": 1}"#, false),
        (r#"{"a": 1}"#, r#"{"a": []}"#, false),
    ] {
        assert_eq!(value(whole).contains(&value(part)), Ok(is_contained), "{whole} @> {part}");
    }
}

#[test]
fn containment_of_long_arrays_is_quick_or_refused() {
    let array = |item: fn(usize) -> String| format!("[{}]", Vec::from_iter((0..20_000).map(item)).join(","));
    let (numbers, objects) = (array(|n| n.to_string()), array(|n| format!("{{\"a\": {n}}}")));
    assert_eq!(value(&numbers).contains(&value(&numbers)), Ok(true));
    assert!(matches!(value(&objects).contains(&value(&objects)), Err(Error::Limit(_))));
}

fn changed<'a>(text: &'a str, path: &[&'a str], change: PathChange<'a>) -> Result<String> {
    let mut whole = value(text);
    whole.change_path(&Vec::from_iter(path.iter().copied().map(Some)), change)?;
    whole.to_text()
}

#[test]
fn paths_change_only_their_last_step() {
    use PathChange::{Delete, Insert, Replace, Set};
    let check = |path: &[&'static str], change, expected: Result<&str>| {
        assert_eq!(changed(r#"{"a": [1, 2]}"#, path, change), expected.map(str::to_owned), "{path:?}");
    };
    check(&["a", "-1"], Set(Jsonb::Null), Ok(r#"{"a": [1, null]}"#));
    check(&["a", "-9"], Set(Jsonb::Null), Ok(r#"{"a": [null, 1, 2]}"#));
    check(&["a", "9"], Replace(Jsonb::Null), Ok(r#"{"a": [1, 2]}"#));
    check(&["b", "c"], Set(Jsonb::Null), Ok(r#"{"a": [1, 2]}"#));
    check(&["a", "0"], Insert { value: Jsonb::Null, is_after: true }, Ok(r#"{"a": [1, null, 2]}"#));
    check(&["a", "0"], Delete, Ok(r#"{"a": [2]}"#));
    check(&["a", "x"], Delete, Err(Error::NotAnIndex(2)));
    check(&["\0"], Set(Jsonb::Null), Err(Error::NulCharacter));
}

/// JSON texts from a small alphabet, so that equal keys and equal values are frequent.
fn any_text() -> impl Strategy<Value = String> {
    let scalar = r#"null|true|false|"[abé]{0,2}(\\n)?"|-?(0|[12]0?)(\.[05]{1,2})?(e-?[012])?"#;
    scalar.prop_recursive(4, 24, 4, |inner| {
        let member = ("[ab]{0,2}", inner.clone()).prop_map(|(key, value)| format!("\"{key}\" :{value}"));
        prop_oneof![
            prop::collection::vec(inner, 0..4).prop_map(|items| format!("[{}]", items.join(" ,"))),
            prop::collection::vec(member, 0..4).prop_map(|members| format!("{{ {}}}", members.join(","))),
        ]
    })
}

proptest! {
    #[test]
    fn the_normal_text_is_stable_and_equal_to_the_original(text in any_text()) {
        let normal = normalize(&text).unwrap();
        prop_assert_eq!(&normalize(&normal).unwrap(), &normal);
        prop_assert_eq!(&value(&text).to_text().unwrap(), &normal);
        prop_assert_eq!(&normalize(&value(&text).to_indented_text().unwrap()).unwrap(), &normal);
        prop_assert_eq!(compare(&text, &normal), Ok(Ordering::Equal));
        prop_assert_eq!(value(&text).contains(&value(&normal)), Ok(true));
    }

    #[test]
    fn numbers_are_ordered_by_value(a in -999..999_i64, b in -999..999_i64, p in 0..4_u32, q in 0..4_u32) {
        let expected = (a * 10_i64.pow(q)).cmp(&(b * 10_i64.pow(p)));
        prop_assert_eq!(compare(&format!("{a}e-{p}"), &format!("{b}e-{q}")), Ok(expected));
    }

    #[test]
    fn arrays_of_one_length_are_ordered_by_their_first_difference(texts in prop::array::uniform4(any_text())) {
        let [a, b, c, d] = texts;
        let order = |x: &str, y: &str| compare(&format!("[{x}]"), &format!("[{y}]")).unwrap();
        prop_assert_eq!(order(&format!("{a},{b}"), &format!("{c},{d}")), order(&a, &c).then(order(&b, &d)));
    }

    #[test]
    fn a_concatenation_contains_its_second_operand(a in any_text(), b in any_text()) {
        prop_assert_eq!(concatenate(&a, &b), value(&a).concatenate(value(&b)).to_text());
        let (first, second) = (value(&a), value(&b));
        let is_wrapped = matches!(second, Jsonb::Object(_)) && !matches!(first, Jsonb::Object(_));
        let part = if is_wrapped { Jsonb::Array(vec![second.clone()]) } else { second.clone() };
        prop_assert_eq!(first.concatenate(second).contains(&part), Ok(true));
    }

    #[test]
    fn arbitrary_text_does_not_panic(text in r#"[\[\]{}",:\\u0-9d8e.é -]{0,16}"#) {
        if let Ok(normal) = normalize(&text) {
            prop_assert_eq!(normalize(&normal), Ok(normal));
        }
    }
}

#[test]
fn the_size_of_a_value_is_limited() {
    assert!(matches!(normalize(&format!("\"{}\"", "x".repeat(super::BYTES_MAX))), Err(Error::Limit(_))));
}
