//! Tests of the limits of searches. `pg/test_patterns.py` compares the results with PostgreSQL's.

use super::*;
use proptest::prelude::*;
use std::cell::Cell;

/// Returns the steps of a search; None if there are more than ten million.
fn steps(regex: &Regex, text: &str) -> Option<usize> {
    let total = Cell::new(0);
    let meter = |steps: usize| {
        total.set(total.get() + steps);
        if total.get() > 10_000_000 { Err(too_complex()) } else { Ok(()) }
    };
    regex.search(text, &meter).and_then(|mut search| search.find(0)).ok().map(|_| total.get())
}

fn compiled(pattern: &str) -> Regex {
    Regex::new(pattern, Options::default()).unwrap()
}

#[test]
fn nested_repetitions_and_lookahead_take_linear_time() {
    for pattern in ["(a+)+b", "^(a|aa)*$", "(?=.*b)a", "(.*)(.*)(.*)a"] {
        let [short, long] = [1_000, 10_000].map(|length| steps(&compiled(pattern), &"a".repeat(length)).unwrap());
        assert!(long < 11 * short, "{pattern}");
    }
}

#[test]
fn the_meter_ends_a_search_with_back_references() {
    assert_eq!(steps(&compiled(r"^(a*)(a*)(a*)\1\2\3$"), &"a".repeat(1_001)), None);
}

#[test]
fn a_full_cache_changes_neither_results_nor_steps() {
    let text = (0..2_000).map(|number| format!("{number:b}")).collect::<Vec<_>>().concat();
    let regex = compiled("[01]*1[01]{12}");
    let end = text[..text.len() - 12].rfind('1').unwrap() + 13;
    let first = steps(&regex, &text).unwrap();
    assert_eq!(regex.search(&text, &|_| Ok(())).unwrap().find(0).unwrap(), Some(vec![Some(0..end)]));
    assert_eq!(steps(&regex, &text), Some(first));
}

#[test]
fn huge_patterns_are_refused() {
    for pattern in ["((a{255}){255}){255}".to_owned(), "(".repeat(100_000), "(?=a)".repeat(1_000)] {
        assert!(Regex::new(&pattern, Options::default()).is_err());
    }
}

proptest! {
    #[test]
    fn both_kinds_of_search_agree(pattern in r"[aé1y()|*+?^$.=<{}\[\]\\]{0,8}", text in "[aé1 ]{0,6}") {
        if let Ok(regex) = Regex::new(&pattern, Options::default()) {
            let mut search = regex.search(&text, &|_| Ok(())).unwrap();
            prop_assert_eq!(search.is_match().unwrap(), search.find(0).unwrap().is_some());
        }
    }
}
