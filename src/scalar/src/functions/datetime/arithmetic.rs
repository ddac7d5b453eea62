//! Sums and differences of dates, times and timestamps, and `age`.

use super::constructors::now;
use super::intervals::{interval, justify_hours, negate};
use super::values::{
    Date, Time, Timestamp, TimestampTz, check_timestamp, days_in_month, instant_of, is_infinite, join_day, local_time,
    map_finite, overflow, split_day,
};
use crate::call::{Body, Call, FromValue, IntoValue, body};
use crate::errors::data_error;
use crate::table::{Table, Volatility};
use model::interval::Interval;
use model::temporal::{MICROS_PER_DAY, civil_from_days, days_from_civil};
use model::{Result, sqlstate};
use zones::TimeZone;

pub(super) fn register(table: &mut Table) {
    table.operator("+(date, int4) -> date", body!(|date, days| add_days(date, days)?));
    table.operator("+(int4, date) -> date", body!(|days, date| add_days(date, days)?));
    table.operator("-(date, int4) -> date", body!(|date, days: i64| add_days(date, -days)?));
    table.operator("+(date, time) -> timestamp", body!(|date: Date, time| date.at(time)?));
    table.operator("+(time, date) -> timestamp", body!(|time, date: Date| date.at(time)?));

    add_interval_operators::<Date>(table);
    add_interval_operators::<Time>(table);
    add_interval_operators::<Timestamp>(table);
    add_interval_operators::<TimestampTz>(table);

    table.operator("-(date, date) -> int4", body!(|a: Date, b: Date| subtract(a.0, b.0, "dates")?));
    table.operator("-(time, time) -> interval", body!(|a: Time, b: Time| interval(0, 0, a.0 - b.0)?));
    table.operator("-(timestamp, timestamp) -> interval", body!(|a: Timestamp, b: Timestamp| elapsed(a.0, b.0)?));
    table.operator(
        "-(timestamptz, timestamptz) -> interval",
        body!(|a: TimestampTz, b: TimestampTz| elapsed(a.0, b.0)?),
    );

    table.function("age(timestamp, timestamp) -> interval", body!(|end, start| local_age(end, start)?));
    // PostgreSQL calls it immutable, although it uses the session's zone.
    table.function("age(timestamptz, timestamptz) -> interval", body!(|end, start, zone| age(end, start, zone)?));
    table.function("age(timestamp) -> interval", body!(|start, call| local_age(today(call)?, start)?)).stable();
    let until_today: Body = body!(|start, call, zone| age(today(call)?.to_instant(zone)?, start, zone)?);
    table.function("age(timestamptz) -> interval", until_today).stable();
}

/// A type to which an interval can be added.
pub trait Point: Copy + Ord + IntoValue + for<'a> FromValue<'a> {
    const NAME: &str;
    /// That of the addition.
    const VOLATILITY: Volatility = Volatility::Immutable;
    type Sum: Point;

    fn plus(self, span: Interval, zone: TimeZone) -> Result<Self::Sum>;

    fn minus(self, span: Interval, zone: TimeZone) -> Result<Self::Sum> {
        self.plus(negate(span)?, zone)
    }
}

impl Point for Date {
    const NAME: &str = "date";
    type Sum = Timestamp;

    fn plus(self, span: Interval, zone: TimeZone) -> Result<Timestamp> {
        self.midnight()?.plus(span, zone)
    }
}

impl Point for Time {
    const NAME: &str = "time";
    type Sum = Self;

    fn plus(self, span: Interval, _: TimeZone) -> Result<Self> {
        Ok(Self((self.0 + span.micros).rem_euclid(MICROS_PER_DAY)))
    }

    /// The months and the days do not count, so they must not overflow.
    fn minus(self, span: Interval, zone: TimeZone) -> Result<Self> {
        self.plus(Interval { micros: -span.micros, ..span }, zone)
    }
}

impl Point for Timestamp {
    const NAME: &str = "timestamp";
    type Sum = Self;

    fn plus(self, span: Interval, _: TimeZone) -> Result<Self> {
        map_finite(self.0, |local| add_interval(local, span, TimeZone::UTC)).map(Self)
    }
}

impl Point for TimestampTz {
    const NAME: &str = "timestamptz";
    const VOLATILITY: Volatility = Volatility::Stable;
    type Sum = Self;

    fn plus(self, span: Interval, zone: TimeZone) -> Result<Self> {
        map_finite(self.0, |instant| add_interval(instant, span, zone)).map(Self)
    }
}

fn add_interval_operators<P: Point>(table: &mut Table) {
    let operators: [(&str, &str, &str, Body); 3] = [
        ("+", P::NAME, "interval", body!(|point: P, span, zone| point.plus(span, zone)?)),
        ("+", "interval", P::NAME, body!(|span, point: P, zone| point.plus(span, zone)?)),
        ("-", P::NAME, "interval", body!(|point: P, span, zone| point.minus(span, zone)?)),
    ];
    for (name, left, right, body) in operators {
        table.operator(&format!("{name}({left}, {right}) -> {}", P::Sum::NAME), body).volatility = P::VOLATILITY;
    }
}

fn add_days(date: Date, days: i64) -> Result<Date> {
    if is_infinite(date.0) { Ok(date) } else { Date::checked(date.0.saturating_add(days)) }
}

/// The months and then the days keep the local time of day. Each of these steps may land in a skipped hour.
fn add_interval(mut instant: i64, span: Interval, zone: TimeZone) -> Result<i64> {
    if span.months != 0 {
        instant = change_date(instant, zone, |days| add_months(days, span.months))?;
    }
    if span.days != 0 {
        instant = change_date(instant, zone, |days| days + i64::from(span.days))?;
    }
    Ok(instant.saturating_add(span.micros))
}

fn change_date(instant: i64, zone: TimeZone, change: impl FnOnce(i64) -> i64) -> Result<i64> {
    let (days, time_us) = split_day(local_time(instant, zone));
    let local = join_day(change(days), time_us).try_into().map_err(|_| overflow("timestamp"))?;
    check_timestamp(instant_of(local, zone))
}

/// A day that the new month lacks becomes its last day.
fn add_months(days: i64, count: i32) -> i64 {
    let (year, month, day) = civil_from_days(days);
    let months = year * 12 + month - 1 + i64::from(count);
    let (year, month) = (months.div_euclid(12), months.rem_euclid(12) + 1);
    days_from_civil(year, month, day.min(days_in_month(year, month)))
}

fn subtract(end: i64, start: i64, what: &str) -> Result<i64> {
    if is_infinite(end) || is_infinite(start) {
        return Err(data_error(sqlstate::DATETIME_FIELD_OVERFLOW, format!("cannot subtract infinite {what}")));
    }
    end.checked_sub(start).ok_or_else(|| overflow("interval"))
}

fn elapsed(end: i64, start: i64) -> Result<Interval> {
    justify_hours(Interval { months: 0, days: 0, micros: subtract(end, start, "timestamps")? })
}

fn today(call: &Call<'_>) -> Result<Timestamp> {
    now(call)?.to_local(call.style.time_zone)?.date().midnight()
}

fn local_age(end: Timestamp, start: Timestamp) -> Result<Interval> {
    age(TimestampTz(end.0), TimestampTz(start.0), TimeZone::UTC)
}

/// Subtracts local times field by field. A borrowed month has the length of the month of the earlier one.
fn age(end: TimestampTz, start: TimestampTz, zone: TimeZone) -> Result<Interval> {
    if end < start {
        return negate(age(start, end, zone)?);
    }
    let (end_date, end_time) = split_day(local_time(check_timestamp(end.0)?, zone));
    let (start_date, start_time) = split_day(local_time(check_timestamp(start.0)?, zone));
    let (end_year, end_month, end_day) = civil_from_days(end_date);
    let (year, month, day) = civil_from_days(start_date);
    let months = (end_year - year) * 12 + end_month - month;
    let (days, micros) = split_day((end_day - day) * MICROS_PER_DAY + end_time - start_time);
    if days < 0 {
        interval(months - 1, days + days_in_month(year, month), micros)
    } else {
        interval(months, days, micros)
    }
}
