//! Lines of cron, zones, outages and clocks that jump.

use crate::{Master, packed};
use model::temporal::{format_timestamp, parse_timestamp};
use proptest::prelude::*;
use serde_json::{Value, json};
use tasks::schedule::{Next, Plan};
use tasks::{Policy, SECOND, Schedule};

fn plan(mut options: Value) -> model::Result<Plan> {
    options["task"] = "t".into();
    Plan::new("s", Schedule::read(&packed(&options), 1, 0)?.into(), None)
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
fn lines_mean_what_they_do_to_cron() {
    for (line, expected) in [
        ("*/20 9-17 * * MON-fri", ["2027-01-01 09:00", "2027-01-01 09:20", "2027-01-01 09:40"]),
        ("0 0 13 * 5", ["2027-01-08 00:00", "2027-01-13 00:00", "2027-01-15 00:00"]),
        ("5,7 4 * * 7", ["2027-01-03 04:05", "2027-01-03 04:07", "2027-01-10 04:05"]),
        ("0 0 29 feb *", ["2028-02-29 00:00", "2032-02-29 00:00", "2036-02-29 00:00"]),
        ("@monthly", ["2027-02-01 00:00", "2027-03-01 00:00", "2027-04-01 00:00"]),
    ] {
        assert_eq!(periods(line, "UTC", "2027-01-01 00:00:00"), expected, "{line}");
    }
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
    let (plan, mut master) = (plan(json!({"cron": "* * * * *", "missed": missed})).unwrap(), Master::new());
    let mut minutes = Vec::new();
    for seconds in clock {
        master.now_us = seconds * SECOND;
        loop {
            while matches!(plan.fire(&mut master, &Policy::default()), Ok(Next::At(at_us)) if at_us <= master.now_us) {}
            let Some(task) = master.next() else { break };
            assert_eq!(master.next(), None, "two periods overlap");
            minutes.push(parse_timestamp(&master.complete(&task).idempotency_key.unwrap()[2..]).unwrap() / SECOND / 60);
        }
    }
    minutes
}

#[test]
fn missed_periods_run_as_the_schedule_says() {
    let clock = [60, 270, 100, 270, 301];
    assert_eq!(fired("last", &clock), [1, 4, 5]);
    assert_eq!(fired("all", &clock), [1, 2, 3, 4, 5]);
    assert_eq!(fired("all", &[120]), [1, 2]);
    assert_eq!(fired("none", &clock), [1, 5]);
    assert_eq!(fired("last", &[3_000_000_059]), [50_000_000]);
}

proptest! {
    #[test]
    fn each_period_fires_once_however_the_clock_jumps(clock in prop::collection::vec(0..3_000_i64, 1..20)) {
        prop_assert_eq!(fired("all", &clock), (1..=clock.iter().max().unwrap() / 60).collect::<Vec<_>>());
    }

    #[test]
    fn any_line_is_refused_or_has_a_later_period(line in "([*0-9]{1,2}([-,/][0-9]{1,2})? ){5}", now_us in 0..1_i64 << 52) {
        if let Ok(plan) = plan(json!({"cron": line, "zone": "Australia/Lord_Howe"})) {
            prop_assert!(plan.period_after(now_us) > now_us);
        }
    }
}
