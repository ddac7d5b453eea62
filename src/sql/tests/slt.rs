//! The files of test/sql, statement by statement, on clusters in memory of one, two and three replicasets, with the
//! executor that each statement gets, and with DataFusion alone. The cluster tests run the same files on real instances.

use model::ExecutorChoice;
use sql::engine::runtime;
use sql::testing::{Session, StatisticsQuality, slt};
use std::path::PathBuf;

/// This file fills the memory limit many times, and stores no rows, so one replicaset is enough for it.
const SLOW_FILE: &str = "errors.slt";

fn files(replicasets: usize) -> Vec<PathBuf> {
    let folder = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this")).join("../../test/sql");
    let entries = std::fs::read_dir(&folder).expect("the folder test/sql");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "slt"));
    files.retain(|path| replicasets == 1 || !path.ends_with(SLOW_FILE));
    files.sort();
    assert!(!files.is_empty(), "no files in {}", folder.display());
    files
}

/// Runs the files on one kind of cluster and reports every difference.
fn check(replicasets: usize, executor: ExecutorChoice, statistics: StatisticsQuality) {
    check_sessions(replicasets, &|| Session::new(replicasets, executor).with_statistics(statistics));
}

fn check_sessions(replicasets: usize, new_session: &dyn Fn() -> Session) {
    let runtime = runtime(2).expect("threads");
    let mut wrong = Vec::new();
    for path in files(replicasets) {
        let text = std::fs::read_to_string(&path).expect("a readable file");
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let session = new_session();
        let run = async move {
            let mut wrong = Vec::new();
            for (number, record) in slt::records(&text).iter().enumerate() {
                let answer = session.run(number, &record.sql).await;
                if let Some(difference) = slt::describe_mismatch(record, &answer) {
                    wrong.push(format!("{name}:{}\n{}\n{difference}", record.line, record.sql));
                }
            }
            assert_eq!(session.cluster.leaked_scans(), 0, "{name}: scans were left open");
            wrong
        };
        // On a worker thread: planning needs a deeper stack than a test has.
        wrong.extend(runtime.block_on(runtime.spawn(run)).expect("no panic"));
    }
    assert!(wrong.is_empty(), "{} records differ:\n\n{}", wrong.len(), wrong.join("\n\n"));
}

#[test]
fn sql_logic_tests_pass_on_one_replicaset() {
    check(1, ExecutorChoice::Auto, StatisticsQuality::True);
}

#[test]
fn sql_logic_tests_pass_on_two_replicasets() {
    check(2, ExecutorChoice::Auto, StatisticsQuality::True);
}

#[test]
fn sql_logic_tests_pass_on_three_replicasets_with_wrong_statistics() {
    check(3, ExecutorChoice::Auto, StatisticsQuality::Wrong);
}

#[test]
fn sql_logic_tests_pass_on_one_replicaset_with_datafusion_alone() {
    check(1, ExecutorChoice::DataFusion, StatisticsQuality::True);
}

#[test]
fn sql_logic_tests_pass_on_three_replicasets_with_datafusion_alone() {
    check(3, ExecutorChoice::DataFusion, StatisticsQuality::True);
}

#[test]
fn sql_logic_tests_pass_on_three_replicasets_with_shuffles_and_spilling_joins() {
    check_sessions(3, &|| Session::with_forced_shuffles(3));
}
