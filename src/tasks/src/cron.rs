//! Lines of cron, and the times that they name in a zone.

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, TimeDelta, TimeZone};
use model::error::missing;
use model::{Code, Error, Result};
use zones::Zone;

/// The longest time without a 29th of February.
const DAYS_MAX: usize = 8 * 366 + 1;
/// No zone has skipped more than a day.
const GAP_MINUTES_MAX: i64 = 24 * 60;

struct Field {
    what: &'static str,
    first: u32,
    last: u32,
    /// Names of the values from `first` on.
    names: &'static [&'static str],
}

const MONTHS: &[&str] = &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const FIELDS: [Field; 5] = [
    Field { what: "minute", first: 0, last: 59, names: &[] },
    Field { what: "hour", first: 0, last: 23, names: &[] },
    Field { what: "day of the month", first: 1, last: 31, names: &[] },
    Field { what: "month", first: 1, last: 12, names: MONTHS },
    Field { what: "day of the week", first: 0, last: 7, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

impl Field {
    fn value(&self, text: &str) -> Option<u32> {
        let named = (self.first..).zip(self.names).find(|(_, name)| name.eq_ignore_ascii_case(text));
        named.map(|(value, _)| value).or(text.parse().ok()).filter(|value| (self.first..=self.last).contains(value))
    }

    /// The values of `*`, `5` or `1-5`, perhaps with a `/step`, as bits.
    fn range(&self, text: &str) -> Option<u64> {
        let (range, step) = text.split_once('/').map_or((text, None), |(range, step)| (range, Some(step)));
        let (from, to) = match range.split_once('-') {
            _ if range == "*" => (self.first, self.last),
            Some((from, to)) => (self.value(from)?, self.value(to)?),
            None if step.is_some() => (self.value(range)?, self.last),
            None => (self.value(range)?, self.value(range)?),
        };
        let step = step.map_or(Some(1), |step| step.parse().ok()).filter(|step| (1..=self.last).contains(step))?;
        (from <= to).then(|| (from..=to).step_by(step as usize).fold(0, |bits, value| bits | 1 << value))
    }

    fn read(&self, text: &str) -> Result<u64> {
        let bits = text.split(',').try_fold(0, |bits, range| Some(bits | self.range(range)?));
        bits.ok_or_else(|| wrong(format!("\"{text}\" is no {} from {} to {}", self.what, self.first, self.last)))
    }
}

fn wrong(message: String) -> Error {
    Error::new(Code::Argument, format!("cron: {message}"))
        .with_hint("write minute, hour, day, month and weekday, such as '30 3 * * mon-fri'")
}

/// A line; each set has a bit for each of its values.
#[derive(Clone, Debug)]
pub struct Cron {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Where both days and weekdays are named, either is enough, as in POSIX.
    takes_either: bool,
    zone: Zone,
}

impl Cron {
    /// Errors: `Argument`.
    pub fn parse(line: &str, zone: &str) -> Result<Cron> {
        let words: Vec<&str> = spelled_out(line.trim()).split_whitespace().collect();
        if words.len() != FIELDS.len() {
            return Err(wrong(format!("\"{line}\" has {} fields, not 5", words.len())));
        }
        let no_zone = || missing(Code::Argument, "time zone", zone, zones::names());
        let set = |at: usize| FIELDS[at].read(words[at]);
        let cron = Cron {
            minutes: set(0)?,
            hours: set(1)?,
            days: set(2)?,
            months: set(3)?,
            // Sunday is both 0 and 7.
            weekdays: set(4).map(|bits| bits | bits >> 7)?,
            takes_either: !words[2].starts_with('*') && !words[4].starts_with('*'),
            zone: zones::find(zone).ok_or_else(no_zone)?,
        };
        cron.next_after(0).map(|_| cron).ok_or_else(|| wrong(format!("\"{line}\" names a day that never comes")))
    }

    /// The first time of the line that is later than this one.
    pub fn next_after(&self, time_us: i64) -> Option<i64> {
        let from = DateTime::from_timestamp_micros(time_us)?.with_timezone(&self.zone).naive_local();
        let values = |set: u64| (0..60).filter(move |value| has(set, *value));
        let times = |day: NaiveDate| {
            let of_hour = move |hour| values(self.minutes).filter_map(move |minute| day.and_hms_opt(hour, minute, 0));
            values(self.hours).flat_map(of_hour)
        };
        let days = from.date().iter_days().take(DAYS_MAX).filter(|day| self.has_day(*day));
        let later = days.flat_map(times).filter(|local| *local > from);
        later.filter_map(|local| self.instant(local)).find(|instant| *instant > time_us)
    }

    fn has_day(&self, day: NaiveDate) -> bool {
        let (by_number, by_name) =
            (has(self.days, day.day()), has(self.weekdays, day.weekday().num_days_from_sunday()));
        has(self.months, day.month()) && if self.takes_either { by_number || by_name } else { by_number && by_name }
    }

    /// A local time that comes twice is the first of the two; one that is skipped is the end of the gap.
    fn instant(&self, local: NaiveDateTime) -> Option<i64> {
        let existing = |later| self.zone.from_local_datetime(&(local + TimeDelta::minutes(later))).earliest();
        (0..=GAP_MINUTES_MAX).find_map(existing).map(|time| time.timestamp_micros())
    }
}

fn has(set: u64, value: u32) -> bool {
    set >> value & 1 == 1
}

fn spelled_out(line: &str) -> &str {
    match line {
        "@hourly" => "0 * * * *",
        "@daily" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        "@yearly" => "0 0 1 1 *",
        line => line,
    }
}
