//! The parts of a client's session that the meaning of SQL text depends on.
//!
//! Statements that arrive on the PostgreSQL port have a dialect, and those of other protocols have none. A cached plan
//! may depend on nothing else of a session, so the dialect is part of its key.

use crate::datetime::{DateContext, DateOrder};
use std::fmt::Write;
use zones::TimeZone;

/// The session settings that affect how SQL text is planned. The default is that of a session which has set nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dialect {
    pub time_zone: TimeZone,
    /// None by default, because a stored definition does not record it. A session always has one.
    pub date_order: Option<DateOrder>,
    /// Whether `extra_float_digits` is below 1.
    pub rounds_floats: bool,
    /// Whether `bytea_output` is `escape`.
    pub escapes_bytes: bool,
    /// Whether `IntervalStyle` is `iso_8601`.
    pub has_iso_intervals: bool,
    /// Whether `picodata.returning_joined_columns` is off.
    pub omits_joined_columns: bool,
}

impl Dialect {
    pub fn date_context(self, now_us: Option<i64>) -> DateContext {
        DateContext { zone: self.time_zone, order: self.date_order, now_us }
    }

    /// Appends the dialect to the key of a cached plan. The text is unique to the dialect, and is never empty.
    pub fn write_key(self, key: &mut String) {
        let Self { time_zone, date_order, rounds_floats, escapes_bytes, has_iso_intervals, omits_joined_columns } =
            self;
        let flags = [rounds_floats, escapes_bytes, has_iso_intervals, omits_joined_columns];
        let flags = flags.into_iter().fold(0, |bits, flag| bits << 1 | u8::from(flag));
        key.push(char::from(b'0' + flags + 16 * date_order.map_or(0, |order| order as u8 + 1)));
        if !time_zone.is_utc() {
            // Writing to a string cannot fail.
            _ = write!(key, "{time_zone}");
        }
    }
}
