//! Named time zones for SQL and schedules.
//!
//! Time zone rules change several times a year, more often than a database is upgraded. So the module passes the
//! machine's tzdata to [`install`] at startup, and the compiled-in copy is used if that is older or missing.

mod abbreviations;
mod time_zone;
mod zone;

pub use time_zone::TimeZone;
pub use zone::{Zone, ZoneOffset};

use chrono_tz::TZ_VARIANTS;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The release of the IANA database that is compiled in, such as `2025b`.
pub const BUILT_IN_VERSION: &str = chrono_tz::IANA_TZDB_VERSION;

static INSTALLED: OnceLock<Database> = OnceLock::new();

/// The zones of a release that is newer than the built-in one.
#[derive(Debug)]
pub struct Database {
    version: String,
    /// The zones by their lower-case names.
    zones: BTreeMap<String, (String, tz::TimeZone)>,
}

impl Database {
    /// Reads a tzdata folder. `index` is the text of its `tzdata.zi`, which has the version and all names; `read`
    /// returns the TZif file of a name. None when the release is not newer than the built-in one.
    ///
    /// A zone whose file is missing or damaged is left out: distributions put some names into a package of their own.
    pub fn read(index: &str, read: impl Fn(&str) -> Option<Vec<u8>>) -> Option<Self> {
        let version = index.lines().next()?.strip_prefix("# version ")?.trim();
        if release(version)? <= release(BUILT_IN_VERSION)? {
            return None;
        }
        let load = |name: &str| {
            let rules = tz::TimeZone::from_tz_data(&read(name)?).ok()?;
            Some((name.to_ascii_lowercase(), (name.to_owned(), rules)))
        };
        let zones: BTreeMap<_, _> = index.lines().filter_map(defined_name).filter_map(load).collect();
        (!zones.is_empty()).then(|| Self { version: version.to_owned(), zones })
    }
}

/// Parses a version such as `2026f` or `2026f-rearguard` into its year and letters, which sort in release order: `z`
/// comes before `za`.
fn release(version: &str) -> Option<(u16, &str)> {
    let (year, rest) = version.split_at_checked(4)?;
    Some((year.parse().ok()?, rest.split(|c: char| !c.is_ascii_lowercase()).next()?))
}

/// The name that a line `Z name ...` or `L target name` defines.
fn defined_name(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace();
    match words.next()? {
        "Z" => words.next(),
        "L" => words.nth(1),
        _ => None,
    }
}

/// Sets the process-wide database. Only the first call has an effect, so that the rules never change within a process.
pub fn install(database: Database) {
    let _ = INSTALLED.set(database);
}

/// The release that this process uses.
pub fn version() -> &'static str {
    INSTALLED.get().map_or(BUILT_IN_VERSION, |database| &database.version)
}

/// Finds a zone by name, ignoring case.
pub fn find(name: &str) -> Option<Zone> {
    find_with_name(name).map(|(_, zone)| zone)
}

/// Like `find`, and also returns the name as the database spells it.
pub fn find_with_name(name: &str) -> Option<(&'static str, Zone)> {
    let installed = INSTALLED.get().and_then(|database| database.zones.get(&name.to_ascii_lowercase()));
    let built_in = || TZ_VARIANTS.iter().find(|known| known.name().eq_ignore_ascii_case(name));
    let installed = installed.map(|(name, rules)| (name.as_str(), Zone::Installed(rules)));
    installed.or_else(|| built_in().map(|zone| (zone.name(), Zone::BuiltIn(*zone))))
}

/// Returns all zone names, for hints. Some appear twice.
pub fn names() -> impl Iterator<Item = &'static str> + Clone {
    let installed = INSTALLED.get().into_iter().flat_map(|database| database.zones.values());
    installed.map(|(name, _)| name.as_str()).chain(TZ_VARIANTS.iter().map(|known| known.name()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::{MappedLocalTime, NaiveDate, Offset, TimeDelta, TimeZone};

    /// A TZif file of version 2 without transitions, whose footer has the rules of a zone.
    fn tzif(rules: &str) -> Vec<u8> {
        let mut block = b"TZif2".to_vec();
        block.extend([0; 15]);
        [0, 0, 0, 0, 1, 4].iter().for_each(|count: &u32| block.extend(count.to_be_bytes()));
        block.extend([0, 0, 0, 0, 0, 0]);
        block.extend(b"UTC\0");
        [&block[..], &block[..], b"\n", rules.as_bytes(), b"\n"].concat()
    }

    fn database(version: &str) -> Option<Database> {
        let index =
            format!("# version {version}\nR E 1981 ma - Mar lastSu 1u 1 S\nZ A/b 1 E CE%sT\nL A/b C\nL A/b Gone\n");
        Database::read(&index, |name| (name != "Gone").then(|| tzif("CET-1CEST,M3.5.0,M10.5.0/3")))
    }

    #[test]
    fn installed_tzdata_is_used_only_if_newer_than_the_built_in_one() {
        assert_eq!(database("2999a").unwrap().zones.keys().collect::<Vec<_>>(), ["a/b", "c"]);
        assert!(database("2999b-rearguard").is_some());
        for version in ["2019c", BUILT_IN_VERSION, &format!("{BUILT_IN_VERSION}-dirty"), "unknown", ""] {
            assert!(database(version).is_none(), "{version}");
        }
        assert!(Database::read("# version 2999a\nZ A/b 1 - X\n", |_| Some(b"no zone".to_vec())).is_none());
    }

    #[test]
    fn installed_and_built_in_rules_give_the_same_offsets() {
        let database = Box::leak(Box::new(database("2999a").unwrap()));
        let (installed, built_in) = (Zone::Installed(&database.zones["c"].1), find("europe/berlin").unwrap());
        let first = NaiveDate::from_ymd_opt(2024, 1, 1).unwrap().and_hms_opt(0, 0, 0).unwrap();
        let (mut skipped, mut repeated) = (0, 0);
        for time in (0..366 * 48).map(|step| first + TimeDelta::minutes(30 * step)) {
            assert_eq!(installed.offset_from_utc_datetime(&time).fix(), built_in.offset_from_utc_datetime(&time).fix());
            let local = installed.offset_from_local_datetime(&time).map(|offset| offset.fix());
            assert_eq!(local, built_in.offset_from_local_datetime(&time).map(|offset| offset.fix()), "{time}");
            skipped += usize::from(local == MappedLocalTime::None);
            repeated += usize::from(matches!(local, MappedLocalTime::Ambiguous(..)));
        }
        assert_eq!((skipped, repeated), (2, 2));
    }
}
