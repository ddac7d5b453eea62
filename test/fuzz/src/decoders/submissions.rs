//! Fuzzes users' inputs to roles and tasks: manifests, configurations, tasks, schedules, ids and tokens.

use catalog::programs::Manifest;
use serde_json::json;
use tasks::schedule::ScheduleRunner;
use tasks::{Schedule, Submission, Task, TaskId, TaskPolicy, TaskToken};

const NOW_US: i64 = 1_800_000_000_000_000;

pub fn run(data: &[u8]) {
    if let Ok(submission) = Submission::read(data) {
        let (task, mut tuple) = (submission.into_task(&TaskPolicy::default(), None, 1, NOW_US, [1, 2]), Vec::new());
        task.write_tuple(&mut tuple).expect("a task can be written");
        tasks::encoding::encode_full(&task, true, None);
        assert_eq!(Task::from_tuple(&tuple), Ok(task));
    }
    if let Ok(schedule) = Schedule::read(data, 1, NOW_US) {
        assert!(ScheduleRunner::new("s", schedule.into(), None).expect("it was read").period_after(NOW_US) > NOW_US);
    }
    if let Ok(manifest) = Manifest::read(data, NOW_US) {
        let _ =
            manifest.config.with_changes(None, &[0x80]).map(|config| crud::json::display_text(&config.pack_masked()));
    }
    if let Ok(text) = std::str::from_utf8(data) {
        let _ = (TaskId::parse(text), TaskToken::parse(text, "c"));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let schedule = json!({"task": "r.a", "cron": "*/5 1-3 * jan,feb mon", "zone": "Europe/Berlin", "missed": "all"});
    let config = json!({"a": {"type": "map", "default": {"b": [1.5]}}, "s": {"secret": true, "default": "x"}});
    let maps = [
        json!({"task": "r.a", "table": "t", "key": [1], "args": [{"a": 1}], "idempotency_key": "k", "remember": 5}),
        json!({"task": "r.a", "run_at": "2027-01-31 08:00:00+01", "delay": 1.5, "expires": 2, "priority": -1}),
        json!({"task": "r.a", "every": 0.5, "overlap": true, "semantics": "at_most_once", "attempts": 3}),
        json!({"name": "r", "version": "1", "place": {"copies": 2}, "config": config, "schedules": {"s": schedule}}),
        schedule,
    ];
    maps.iter().flat_map(rmp_serde::to_vec).chain([vec![b'a'; 32], vec![b'1'; 64]]).collect()
}
