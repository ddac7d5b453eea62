//! A time zone for `chrono`, with either built-in or installed rules.

use chrono::{FixedOffset, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeZone, Utc};
use chrono_tz::Tz;

/// One day in seconds. Every offset is smaller, and no zone changes its offset twice within two days.
const DAY_S: i64 = 24 * 60 * 60;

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

/// The offset at an instant. A file without rules for the future keeps its last offset.
fn offset_at(rules: &tz::TimeZone, unix_s: i64) -> FixedOffset {
    let data = rules.as_ref();
    let last = || data.local_time_types().get(data.transitions().last()?.local_time_type_index());
    let local = rules.find_local_time_type(unix_s).ok().or_else(last);
    local.and_then(|local| FixedOffset::east_opt(local.ut_offset())).unwrap_or(Utc.fix())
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
            Zone::BuiltIn(zone) => zone.offset_from_local_datetime(local).map(|offset| offset.fix()),
            Zone::Installed(rules) => offsets_of(rules, local.and_utc().timestamp()),
        };
        offsets.map(|offset| ZoneOffset { zone: *self, offset })
    }

    fn offset_from_utc_date(&self, utc: &NaiveDate) -> ZoneOffset {
        self.offset_from_utc_datetime(&utc.and_time(NaiveTime::MIN))
    }

    fn offset_from_utc_datetime(&self, utc: &NaiveDateTime) -> ZoneOffset {
        let offset = match self {
            Zone::BuiltIn(zone) => zone.offset_from_utc_datetime(utc).fix(),
            Zone::Installed(rules) => offset_at(rules, utc.and_utc().timestamp()),
        };
        ZoneOffset { zone: *self, offset }
    }
}
