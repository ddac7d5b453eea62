//! A time zone for `chrono`, with either built-in or installed rules.

use chrono::{Datelike, FixedOffset, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeZone, Utc};
use chrono_tz::{OffsetComponents, OffsetName, Tz};
use std::ops::RangeInclusive;

/// One day in seconds. Every offset is smaller, and no zone changes its offset twice within two days.
const DAY_S: i64 = 24 * 60 * 60;
/// The last years for which the built-in zones list their clock changes. In these, March begins on every weekday.
const LAST_LISTED_YEARS: RangeInclusive<i32> = 2088..=2099;

/// A named time zone.
#[derive(Clone, Copy, Debug)]
pub enum Zone {
    BuiltIn(Tz),
    Installed(&'static tz::TimeZone),
}

/// The offset of a zone at some instant.
#[derive(Clone, Copy, Debug)]
pub struct ZoneOffset {
    zone: Zone,
    offset: FixedOffset,
}

impl Offset for ZoneOffset {
    fn fix(&self) -> FixedOffset {
        self.offset
    }
}

impl Zone {
    /// Whether daylight saving time is in effect at an instant.
    pub(crate) fn is_daylight_saving(self, utc: &NaiveDateTime) -> bool {
        match self {
            Zone::BuiltIn(zone) => !zone.offset_from_utc_datetime(&in_listed_year(utc)).dst_offset().is_zero(),
            Zone::Installed(rules) => {
                local_time_type(rules, utc.and_utc().timestamp()).is_some_and(|local| local.is_dst())
            }
        }
    }

    /// The abbreviation in use at an instant, such as `CEST`; None if the zone has only an offset then.
    pub(crate) fn abbreviation(self, utc: &NaiveDateTime) -> Option<String> {
        match self {
            Zone::BuiltIn(zone) => {
                zone.offset_from_utc_datetime(&in_listed_year(utc)).abbreviation().map(str::to_owned)
            }
            Zone::Installed(rules) => {
                local_time_type(rules, utc.and_utc().timestamp()).map(|local| local.time_zone_designation().to_owned())
            }
        }
    }
}

/// Moves a time after the listed years into one of them whose clocks change on the same dates.
fn in_listed_year(time: &NaiveDateTime) -> NaiveDateTime {
    if time.year() <= *LAST_LISTED_YEARS.end() {
        return *time;
    }
    let march = |year: i32| NaiveDate::from_ymd_opt(year, 3, 1);
    let moved = march(time.year()).and_then(|own| {
        let listed = LAST_LISTED_YEARS.filter_map(march).find(|listed| listed.weekday() == own.weekday())?;
        time.checked_sub_signed(own - listed)
    });
    moved.unwrap_or(*time)
}

/// The rule at an instant. A file without rules for the future keeps its last one.
fn local_time_type(rules: &tz::TimeZone, unix_s: i64) -> Option<&tz::LocalTimeType> {
    let data = rules.as_ref();
    let last = || data.local_time_types().get(data.transitions().last()?.local_time_type_index());
    rules.find_local_time_type(unix_s).ok().or_else(last)
}

fn offset_at(rules: &tz::TimeZone, unix_s: i64) -> FixedOffset {
    local_time_type(rules, unix_s).and_then(|local| FixedOffset::east_opt(local.ut_offset())).unwrap_or(Utc.fix())
}

/// Returns the possible offsets of a local time: none in a gap, two in a repeated hour.
fn offsets_of(rules: &tz::TimeZone, local_s: i64) -> MappedLocalTime<FixedOffset> {
    let (before, after) = (offset_at(rules, local_s - DAY_S), offset_at(rules, local_s + DAY_S));
    let applies = |offset: FixedOffset| offset_at(rules, local_s - i64::from(offset.local_minus_utc())) == offset;
    match (applies(before), applies(after)) {
        (true, true) if before != after => MappedLocalTime::Ambiguous(before, after),
        (true, _) => MappedLocalTime::Single(before),
        (false, true) => MappedLocalTime::Single(after),
        (false, false) => MappedLocalTime::None,
    }
}

impl TimeZone for Zone {
    type Offset = ZoneOffset;

    fn from_offset(offset: &ZoneOffset) -> Self {
        offset.zone
    }

    fn offset_from_local_date(&self, local: &NaiveDate) -> MappedLocalTime<ZoneOffset> {
        self.offset_from_local_datetime(&local.and_time(NaiveTime::MIN))
    }

    fn offset_from_local_datetime(&self, local: &NaiveDateTime) -> MappedLocalTime<ZoneOffset> {
        let offsets = match self {
            Zone::BuiltIn(zone) => zone.offset_from_local_datetime(&in_listed_year(local)).map(|offset| offset.fix()),
            Zone::Installed(rules) => offsets_of(rules, local.and_utc().timestamp()),
        };
        offsets.map(|offset| ZoneOffset { zone: *self, offset })
    }

    fn offset_from_utc_date(&self, utc: &NaiveDate) -> ZoneOffset {
        self.offset_from_utc_datetime(&utc.and_time(NaiveTime::MIN))
    }

    fn offset_from_utc_datetime(&self, utc: &NaiveDateTime) -> ZoneOffset {
        let offset = match self {
            Zone::BuiltIn(zone) => zone.offset_from_utc_datetime(&in_listed_year(utc)).fix(),
            Zone::Installed(rules) => offset_at(rules, utc.and_utc().timestamp()),
        };
        ZoneOffset { zone: *self, offset }
    }
}
