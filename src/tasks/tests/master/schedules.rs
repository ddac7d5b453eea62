//! Cron expressions, time zones, outages and clock jumps.

use crate::{Master, packed};
use model::temporal::{format_timestamp, parse_timestamp};
use proptest::prelude::*;
use serde_json::{Value, json};
use tasks::schedule::{NextCheck, ScheduleRunner};
use tasks::{SECOND_US, Schedule, TaskPolicy};

fn plan(mut options: Value) -> model::Result<ScheduleRunner> {
    options["task"] = "t".into();
    ScheduleRunner::new("s", Schedule::read(&packed(&options), 1, 0)?.into(), None)
}

/// The next three periods, in UTC.
fn periods(line: &str, zone: &str, after: &str) -> [String; 3] {
    let (plan, mut time_us) = (plan(json!({"cron": line, "zone": zone})).unwrap(), parse_timestamp(after).unwrap());
    [(); 3].map(|()| {
        time_us = plan.period_after(time_us);
        format_timestamp(time_us, false)[..16].replace('T', " ")
    })
}

#[test]
fn expressions_have_their_standard_cron_meaning() {
    for (line, expected) in [
        ("*/20 9-17 * * MON-fri", ["2027-01-01 09:00", "2027-01-01 09:20", "2027-01-01 09:40"]),
        ("0 0 13 * 5", ["2027-01-08 00:00", "2027-01-13 00:00", "2027-01-15 00:00"]),
        ("5,7 4 * * 7", ["2027-01-03 04:05", "2027-01-03 04:07", "2027-01-10 04:05"]),
        ("0 0 29 feb *", ["2028-02-29 00:00", "2032-02-29 00:00", "2036-02-29 00:00"]),
        ("0 9 * * sat-sun", ["2027-01-02 09:00", "2027-01-03 09:00", "2027-01-09 09:00"]),
        ("0 0 * * sat-mon", ["2027-01-02 00:00", "2027-01-03 00:00", "2027-01-04 00:00"]),
        ("0 23-1 1 * ?", ["2027-01-01 01:00", "2027-01-01 23:00", "2027-02-01 00:00"]),
        ("0 0 1 dec-feb *", ["2027-02-01 00:00", "2027-12-01 00:00", "2028-01-01 00:00"]),
        ("*/60 */24 * * *", ["2027-01-02 00:00", "2027-01-03 00:00", "2027-01-04 00:00"]),
        ("0 0 L * ?", ["2027-01-31 00:00", "2027-02-28 00:00", "2027-03-31 00:00"]),
        ("0 0 15,l-1 * *", ["2027-01-15 00:00", "2027-01-30 00:00", "2027-02-15 00:00"]),
        ("0 0 ? * fri#2", ["2027-01-08 00:00", "2027-02-12 00:00", "2027-03-12 00:00"]),
        ("0 0 * * 7L", ["2027-01-31 00:00", "2027-02-28 00:00", "2027-03-28 00:00"]),
        ("0 0 * feb sun#5", ["2032-02-29 00:00", "2060-02-29 00:00", "2088-02-29 00:00"]),
        ("@midnight", ["2027-01-02 00:00", "2027-01-03 00:00", "2027-01-04 00:00"]),
        ("@annually", ["2028-01-01 00:00", "2029-01-01 00:00", "2030-01-01 00:00"]),
        ("@monthly", ["2027-02-01 00:00", "2027-03-01 00:00", "2027-04-01 00:00"]),
    ] {
        assert_eq!(periods(line, "UTC", "2027-01-01 00:00:00"), expected, "{line}");
    }
}

#[test]
fn invalid_cron_expressions_are_refused() {
    for line in ["*/90 * * * *", "*/0 * * * *", "? * * * *", "0 0 L-31 * *", "0 0 * * L", "0 0 * * 1#6", "0 0 * * 1#0"]
    {
        assert!(plan(json!({"cron": line})).is_err(), "{line}");
    }
}

#[test]
fn a_wildcard_expression_follows_daylight_saving_changes() {
    let berlin = |line, after| periods(line, "Europe/Berlin", after);
    let autumn = ["2027-10-31 00:45", "2027-10-31 01:00", "2027-10-31 01:15"];
    assert_eq!(berlin("*/15 * * * *", "2027-10-31 00:30:00"), autumn);
    let autumn = ["2027-10-31 00:07", "2027-10-31 01:07", "2027-10-31 02:07"];
    assert_eq!(berlin("7 * * * *", "2027-10-31 00:00:00"), autumn);
    let spring = ["2027-03-28 00:07", "2027-03-28 01:07", "2027-03-28 02:07"];
    assert_eq!(
        [berlin("7 * * * *", "2027-03-28 00:00:00"), berlin("7 0-23 * * *", "2027-03-28 00:00:00")],
        [spring; 2]
    );
}

#[test]
fn a_local_time_that_is_skipped_or_comes_twice_fires_once() {
    let nightly = |after| periods("30 2 * * *", "Europe/Berlin", after);
    assert_eq!(nightly("2027-03-27 00:00:00"), ["2027-03-27 01:30", "2027-03-28 01:00", "2027-03-29 00:30"]);
    assert_eq!(nightly("2027-10-30 00:00:00"), ["2027-10-30 00:30", "2027-10-31 00:30", "2027-11-01 01:30"]);
    assert_eq!(nightly("2027-10-31 01:10:00")[0], "2027-11-01 01:30");
}

/// The minutes of the periods that fire when the clock shows these seconds, one after the other.
fn fired(missed: &str, clock: &[i64]) -> Vec<i64> {
    fired_by("* * * * *", missed, clock)
}

fn fired_by(line: &str, missed: &str, clock: &[i64]) -> Vec<i64> {
    let (plan, mut master) = (plan(json!({"cron": line, "missed": missed})).unwrap(), Master::new());
    let mut minutes = Vec::new();
    for seconds in clock {
        master.now_us = seconds * SECOND_US;
        loop {
            while matches!(plan.fire(&mut master, &TaskPolicy::default()), Ok(NextCheck::At(at_us)) if at_us <= master.now_us)
            {
            }
            let Some(task) = master.next() else { break };
            assert_eq!(master.next(), None, "two periods overlap");
            minutes
                .push(parse_timestamp(&master.complete(&task).idempotency_key.unwrap()[2..]).unwrap() / SECOND_US / 60);
        }
    }
    minutes
}

#[test]
fn missed_periods_run_according_to_the_missed_option() {
    let clock = [60, 270, 100, 270, 301];
    assert_eq!(fired("last", &clock), [1, 4, 5]);
    assert_eq!(fired("all", &clock), [1, 2, 3, 4, 5]);
    assert_eq!(fired("all", &[120]), [1, 2]);
    assert_eq!(fired("none", &clock), [1, 5]);
    assert_eq!(fired("last", &[3_000_000_059]), [50_000_000]);
}

const YEAR: i64 = 365 * 86_400;

#[test]
fn a_schedule_continues_after_the_clock_was_ahead() {
    assert_eq!(fired("last", &[60, YEAR, 70, 120, 180]), [1, YEAR / 60, 2, 3]);
    // The period that fired an hour early does not fire again.
    assert_eq!(fired("last", &[60, 3_600, 70, 120, 3_540, 3_600, 3_660]), [1, 60, 2, 59, 61]);
}

#[test]
fn a_clock_correction_does_not_fire_periods_missed_in_an_earlier_outage() {
    const HOUR: i64 = 3_600;
    // Days 2 and 3 are an outage. On day 5 the clock is 12 hours ahead for a moment.
    let clock = [24, 96, 120, 132, 144, 132, 144].map(|hours| hours * HOUR);
    let days: Vec<i64> = fired_by("0 0 * * *", "last", &clock).iter().map(|minute| minute / (24 * 60)).collect();
    assert_eq!(days, [1, 4, 5, 6, 6]);
}

#[test]
fn a_clock_that_was_far_behind_repeats_no_period_when_it_is_corrected() {
    let minute = YEAR / 60;
    assert_eq!(fired("last", &[YEAR, 10, YEAR + 2, YEAR + 60]), [minute, minute + 1]);
    let day: Vec<i64> = (1..=1_441).collect();
    assert_eq!(fired("all", &[86_400, 10, 86_402, 86_460]), day);
}

#[test]
fn the_status_shows_runs_skipped_periods_and_their_cause() {
    let (mut plan, mut master, usual) = (plan(json!({"every": 60})).unwrap(), Master::new(), TaskPolicy::default());
    for minute in [1, 2, 5] {
        master.now_us = minute * 60 * SECOND_US;
        plan.fire(&mut master, &usual).unwrap();
    }
    let (task, status) = (master.next().unwrap(), plan.status(&mut master).unwrap());
    assert_eq!((status.last_run_us, status.next_run_us), (Some(60 * SECOND_US), Some(360 * SECOND_US)));
    assert_eq!((status.last_task, status.skipped), (Some(task.id()), 4));
    assert!(status.problem.unwrap().contains(&task.id().to_string()));
    assert_eq!(plan.run_now(&mut master, &usual).unwrap_err().code, model::Code::InUse);

    master.complete(&task);
    (plan.is_paused, master.now_us) = (true, 600 * SECOND_US);
    plan.fire(&mut master, &usual).unwrap();
    plan.is_paused = false;
    assert_eq!((plan.fire(&mut master, &usual), master.next()), (Ok(NextCheck::At(660 * SECOND_US)), None));
    assert_eq!(plan.status(&mut master).unwrap().problem, None);
}

proptest! {
    #[test]
    fn no_period_fires_twice_while_the_clock_jumps_by_less_than_hours(clock in prop::collection::vec(0..9_000_i64, 1..30)) {
        let minutes = fired("last", &clock);
        prop_assert_eq!(minutes.iter().collect::<std::collections::BTreeSet<_>>().len(), minutes.len());
    }

    #[test]
    fn each_period_fires_once_however_the_clock_jumps(clock in prop::collection::vec(0..3_000_i64, 1..20)) {
        prop_assert_eq!(fired("all", &clock), (1..=clock.iter().max().unwrap() / 60).collect::<Vec<_>>());
    }

    #[test]
    fn any_expression_is_refused_or_has_a_later_period(line in "([*0-9]{1,2}([-,/][0-9]{1,2})? ){5}", now_us in 0..1_i64 << 52) {
        if let Ok(plan) = plan(json!({"cron": line, "zone": "Australia/Lord_Howe"})) {
            prop_assert!(plan.period_after(now_us) > now_us);
        }
    }
}
