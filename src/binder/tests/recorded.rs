//! The binder gives the answers that PostgreSQL gave to the lines of `tests/expressions`.
//!
//! `python -m binding record FILE` appends the answers.
//!
//! | line | answer |
//! |---|---|
//! | a select list | its types and values |
//! | `DESCRIBE query` | the types of its parameters, and the names and types of its columns |
//! | `PREPARE statement` | the same, and the privileges that it needs; also the errors that PostgreSQL's planner finds |
//! | `RUN write` | the types and values of its RETURNING |
//! | SET, DISCARD ALL, CREATE | none |

mod session;

use session::parse;

#[test]
fn answers_are_those_of_postgresql() {
    let (mut count, mut differences) = (0, Vec::new());
    for file in std::fs::read_dir("tests/expressions").unwrap() {
        let mut session = session::Session::new();
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
            let (question, expected) = line.split_once("  ==>  ").unwrap_or((line, ""));
            let answer = session.answer(question);
            if answer.clone().unwrap_or_else(|error| format!("error {}", error.sqlstate())) != expected {
                differences.push(format!("{line}\n    but got {answer:?}"));
            }
            count += 1;
        }
    }
    assert!(count > 0 && differences.is_empty(), "{}", differences.join("\n"));
}
