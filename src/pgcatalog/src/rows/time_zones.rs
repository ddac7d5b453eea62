//! The rows about time zones. The value of an interval is its length in microseconds.

use super::Rows;
use crate::snapshot::Catalog;
use postgres::session::now_us;
use std::collections::BTreeMap;
use zones::TimeZone;

const MICROS_PER_SECOND: i64 = 1_000_000;

/// Each zone with the rule that is in effect now.
pub fn fill_pg_timezone_names(_: &Catalog, rows: &mut Rows) {
    let (now_us, all) = (now_us(), zones::names().filter_map(zones::find_with_name).collect::<BTreeMap<_, _>>());
    for (name, zone) in all {
        let zone = TimeZone::Named(name, zone);
        row!(rows,
            name: name, abbrev: zone.abbreviation(now_us), is_dst: zone.is_daylight_saving(now_us),
            utc_offset: i64::from(zone.offset_s(now_us)) * MICROS_PER_SECOND,
        );
    }
}

pub fn fill_pg_timezone_abbrevs(_: &Catalog, rows: &mut Rows) {
    for (name, offset_us, is_daylight_saving) in TimeZone::abbreviations(now_us()) {
        row!(rows, abbrev: name, utc_offset: offset_us, is_dst: is_daylight_saving);
    }
}
