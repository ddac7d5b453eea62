//! Converts between instants and the local times of a zone, as PostgreSQL does. Times are microseconds since 1970.

use crate::Zone;
use crate::abbreviations::{BEFORE_FORMAT_17, DAYLIGHT_SAVING, FIXED, MOSCOW, VARYING};
use chrono::{DateTime, Offset};
use std::fmt;
use std::hash::{Hash, Hasher};

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_HOUR: i64 = 3_600 * MICROS_PER_SECOND;
const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;
/// Instants further from 1970 have no calendar date.
const MICROS_MAX: u64 = 8_000_000_000_000_000_000;

/// Names of the database whose offset is always zero.
const UTC_NAMES: [&str; 7] = ["UTC", "UCT", "GMT", "GMT0", "Greenwich", "Universal", "Zulu"];

/// A named zone or a fixed offset.
#[derive(Clone, Copy, Debug)]
pub enum TimeZone {
    /// Microseconds east of Greenwich.
    Fixed(i64),
    Named(&'static str, Zone),
}

impl TimeZone {
    pub const UTC: Self = Self::Fixed(0);

    /// Parses a name of the database, or a POSIX zone without daylight saving time, which counts westwards: `+2`,
    /// `-03:30`, `EST5`, `<+03>-03`.
    pub fn parse(name: &str) -> Option<Self> {
        if UTC_NAMES.iter().any(|known| known.eq_ignore_ascii_case(name.trim_start_matches("Etc/"))) {
            return Some(Self::UTC);
        }
        let fixed = west_of_greenwich(name).map(|seconds| Self::Fixed(-seconds * MICROS_PER_SECOND));
        fixed.or_else(|| crate::find_with_name(name).map(|(name, zone)| Self::Named(name, zone)))
    }

    /// Like `parse`, for the zone of a value. An abbreviation takes precedence over a zone of the same name, so `CET`
    /// has no daylight saving time here.
    pub fn parse_with_abbreviations(name: &str) -> Option<Self> {
        let is_named = |known: &str| known.eq_ignore_ascii_case(name);
        // Stored expressions have always read this as the zone, whose offset was different before 1947.
        if is_named("HST") {
            return Self::parse(name);
        }
        if let Some((minutes, _)) = FIXED.iter().find(|(_, names)| names.split(' ').any(is_named)) {
            return Some(Self::Fixed(minutes * 60 * MICROS_PER_SECOND));
        }
        match VARYING.iter().find(|(known, _)| is_named(known)) {
            Some(&(known, zone)) => Some(Self::Named(known, crate::find(zone)?)),
            None => Self::parse(name),
        }
    }

    /// Whether a name is an abbreviation that builds before cluster format 17 do not know.
    pub fn needs_format_17(name: &str) -> bool {
        !BEFORE_FORMAT_17.split_whitespace().any(|known| known.eq_ignore_ascii_case(name))
            && Self::parse(name).is_none()
            && Self::parse_with_abbreviations(name).is_some()
    }

    /// The abbreviations that values can have, each with its offset at an instant in microseconds east of Greenwich,
    /// and whether it stands for daylight saving time.
    pub fn abbreviations(instant: i64) -> impl Iterator<Item = (&'static str, i64, bool)> {
        let names = FIXED.iter().flat_map(|(_, names)| names.split(' ')).chain(VARYING.iter().map(|(name, _)| *name));
        names.filter_map(move |name| {
            let zone = Self::parse_with_abbreviations(name)?;
            let is_listed = DAYLIGHT_SAVING.split_whitespace().any(|listed| listed == name);
            Some((name, zone.to_local(instant)? - instant, is_listed || zone.is_daylight_saving(instant)))
        })
    }

    /// Whether daylight saving time is in effect at an instant.
    pub fn is_daylight_saving(self, instant: i64) -> bool {
        let Self::Named(_, zone) = self else { return false };
        DateTime::from_timestamp_micros(instant).is_some_and(|at| zone.is_daylight_saving(&at.naive_utc()))
    }

    pub fn is_utc(self) -> bool {
        matches!(self, Self::Fixed(0))
    }

    /// The offset at an instant, in seconds east of Greenwich; 0 for an instant that has no calendar date.
    pub fn offset_s(self, instant: i64) -> i32 {
        self.to_local(instant).map_or(0, |local| ((local - instant) / MICROS_PER_SECOND) as i32)
    }

    /// The abbreviation at an instant, such as `CEST` or `+03`.
    pub fn abbreviation(self, instant: i64) -> String {
        let named = match self {
            Self::Fixed(0) => Some("UTC".into()),
            Self::Fixed(_) => None,
            Self::Named(_, zone) => {
                DateTime::from_timestamp_micros(instant).and_then(|at| zone.abbreviation(&at.naive_utc()))
            }
        };
        named.unwrap_or_else(|| {
            let offset = Self::format_offset(self.offset_s(instant));
            // The numeric abbreviations of the database have no colon.
            if matches!(self, Self::Named(..)) { offset.replace(':', "") } else { offset }
        })
    }

    /// Formats an offset as `+02`, `-03:30` or `+00:53:28`.
    pub fn format_offset(offset_s: i32) -> String {
        let (sign, seconds) = (if offset_s < 0 { '-' } else { '+' }, offset_s.unsigned_abs());
        match (seconds / 3_600, seconds / 60 % 60, seconds % 60) {
            (hours, 0, 0) => format!("{sign}{hours:02}"),
            (hours, minutes, 0) => format!("{sign}{hours:02}:{minutes:02}"),
            (hours, minutes, seconds) => format!("{sign}{hours:02}:{minutes:02}:{seconds:02}"),
        }
    }

    /// Converts an instant to the zone's local time.
    pub fn to_local(self, instant: i64) -> Option<i64> {
        if instant.unsigned_abs() > MICROS_MAX {
            return None;
        }
        match self {
            Self::Fixed(offset) => instant.checked_add(offset),
            // While it was not in use, it has its usual offset.
            Self::Named(MOSCOW, _) if self.abbreviation(instant) != MOSCOW => instant.checked_add(3 * MICROS_PER_HOUR),
            Self::Named(_, zone) => {
                let offset = DateTime::from_timestamp_micros(instant)?.with_timezone(&zone).offset().fix();
                instant.checked_add(i64::from(offset.local_minus_utc()) * MICROS_PER_SECOND)
            }
        }
    }

    /// Converts a local time of the zone to an instant. One that is repeated or skipped at a clock change uses the
    /// smaller of the two offsets.
    pub fn to_instant(self, local: i64) -> Option<i64> {
        if local.unsigned_abs() > MICROS_MAX {
            return None;
        }
        let offset_at = |instant: i64| Some(self.to_local(instant)? - instant);
        let (before, after) = (offset_at(local - MICROS_PER_DAY)?, offset_at(local + MICROS_PER_DAY)?);
        if before == after {
            return Some(local - before);
        }
        let is_right = |offset: i64| Some(offset_at(local - offset)? == offset);
        let offset = match (is_right(before)?, is_right(after)?) {
            (true, false) => before,
            (false, true) => after,
            // PostgreSQL gives an abbreviation the meaning that it has after the skipped hour.
            (false, false) if matches!(self, Self::Named(MOSCOW, _)) => after,
            _ => before.min(after),
        };
        Some(local - offset)
    }

    fn identity(&self) -> (i64, &'static str) {
        match *self {
            Self::Fixed(offset) => (offset, ""),
            Self::Named(name, _) => (0, name),
        }
    }
}

impl Default for TimeZone {
    fn default() -> Self {
        Self::UTC
    }
}

impl PartialEq for TimeZone {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for TimeZone {}

impl Hash for TimeZone {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

/// Writes a name that `parse` reads.
impl fmt::Display for TimeZone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Fixed(offset) => {
                let east_s = (offset / MICROS_PER_SECOND) as i32;
                let east = Self::format_offset(east_s);
                write!(f, "<{east}>{}{}", if east_s < 0 { '+' } else { '-' }, &east[1..])
            }
            Self::Named(name, _) => f.write_str(name),
        }
    }
}

/// Parses a POSIX zone to seconds west of Greenwich. None for other names.
fn west_of_greenwich(name: &str) -> Option<i64> {
    let offset = match name.strip_prefix('<') {
        Some(quoted) => quoted.split_once('>')?.1,
        None => name.trim_start_matches(|c: char| c.is_ascii_alphabetic()),
    };
    let (sign, clock) = match offset.strip_prefix('-') {
        Some(clock) => (-1, clock),
        None => (1, offset.strip_prefix('+').unwrap_or(offset)),
    };
    let mut seconds = 0;
    let mut fields = clock.split(':');
    for (unit, max) in [(3_600, 24), (60, 59), (1, 59)] {
        let Some(digits) = fields.next() else { break };
        let is_number = (1..=2).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_digit());
        seconds += digits.parse::<i64>().ok().filter(|number| is_number && *number <= max)? * unit;
    }
    fields.next().is_none().then_some(sign * seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_read_back_from_its_name() {
        for (written, name) in [("europe/berlin", "Europe/Berlin"), ("UTC+3:30", "<-03:30>+03:30"), ("utc", "<+00>-00")]
        {
            let zone = TimeZone::parse(written).unwrap();
            assert_eq!((zone.to_string().as_str(), TimeZone::parse(name)), (name, Some(zone)));
        }
    }

    #[test]
    fn abbreviations_follow_daylight_saving_time() {
        let at = |name, days| TimeZone::parse(name).unwrap().abbreviation(days * MICROS_PER_DAY);
        assert_eq!([at("Europe/Berlin", 19_723), at("Europe/Berlin", 19_900)], ["CET", "CEST"]);
        let is_summer = |days: i64| TimeZone::parse("Europe/Berlin").unwrap().is_daylight_saving(days * MICROS_PER_DAY);
        assert_eq!([is_summer(19_723), is_summer(19_900)], [false, true]);
        assert_eq!(at("Asia/Dubai", 19_723), "+04");
        assert_eq!(at("Australia/Lord_Howe", 19_900), "+1030");
    }
}
