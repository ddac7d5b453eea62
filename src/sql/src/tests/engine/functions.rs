//! Calls every function with various numbers and types of arguments. Each call gives a result or a clear error, never a
//! panic.

use crate::tests::engine::Fixture;
use model::Code;
use sql_engine::function_names;
use std::collections::BTreeSet;
use std::thread;

const ROW: &str =
    "(VALUES (1, 'x', '[1]', DATE '2020-02-03', 1.5, TRUE, CAST(NULL AS TEXT), INTERVAL '1' DAY, ARRAY[1, 2]),
    (-9223372036854775808, '', '', DATE '2020-02-04', -0.5, FALSE, NULL, INTERVAL '2' DAY, ARRAY[3]),
    (9223372036854775807, 'a', '{}', DATE '2020-02-05', 9, NULL, NULL, INTERVAL '3' DAY, NULL))
    v(i, t, j, d, n, b, z, y, a)";
const KINDS: [&str; 9] = ["i", "t", "j", "d", "n", "b", "z", "y", "a"];
const ARGS_MAX: usize = 4;

/// Returns the argument lists to try: none, one type repeated, and each type followed by others.
fn lists() -> BTreeSet<String> {
    let mut lists = BTreeSet::from([String::new()]);
    for count in 1..=ARGS_MAX {
        for first in 0..KINDS.len() {
            for step in 0..3 {
                let args: Vec<&str> = (0..count).map(|at| KINDS[(first + at * step) % KINDS.len()]).collect();
                lists.insert(args.join(", "));
            }
        }
    }
    lists
}

#[test]
fn no_function_panics_on_invalid_arguments() {
    let [scalars, aggregates, windows] = function_names();
    let calls = scalars.iter().chain(&aggregates).map(|name| (name, ""));
    let calls = calls.chain(aggregates.iter().chain(&windows).map(|name| (name, " OVER (ORDER BY i)")));
    let calls: Vec<(&str, &str)> = calls.map(|(name, over)| (name.as_str(), over)).collect();
    // This is the longest test of the crate, so all processors share it.
    let share = calls.len().div_ceil(thread::available_parallelism().map_or(1, usize::from));
    let internal: Vec<String> = thread::scope(|scope| {
        let threads: Vec<_> = calls.chunks(share).map(|calls| scope.spawn(|| internal_errors(calls))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
    });
    assert!(internal.is_empty(), "{} calls:\n{}", internal.len(), internal.join("\n"));
}

/// Calls each function with its OVER clause and each argument list.
fn internal_errors(calls: &[(&str, &str)]) -> Vec<String> {
    let (fixture, lists) = (Fixture::new(1), lists());
    let mut internal = Vec::new();
    for (name, over) in calls {
        for args in &lists {
            let call = format!("\"{name}\"({args}){over}");
            if let Err(error) = fixture.run(&format!("SELECT {call} FROM {ROW}"))
                && error.code == Code::Internal
            {
                internal.push(format!("{call}: {error}"));
            }
        }
    }
    internal
}
