//! Reads and writes the values of parameters as PostgreSQL does.

use super::definitions::{Definition, Unit, ValueKind};
use super::errors;
use model::Result;
use zones::TimeZone;

/// PostgreSQL's limit on a name, to which it cuts `application_name`.
const NAME_BYTES_MAX: usize = 63;
const CUSTOM_NAME_BYTES_MAX: usize = 255;

/// Units with their sizes in microseconds and in bytes, largest first.
const TIME_UNITS: [(&str, i64); 6] =
    [("d", 86_400_000_000), ("h", 3_600_000_000), ("min", 60_000_000), ("s", 1_000_000), ("ms", 1_000), ("us", 1)];
const MEMORY_UNITS: [(&str, i64); 5] = [("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)];

impl Unit {
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Milliseconds => Some("ms"),
            Self::Seconds => Some("s"),
            Self::Kilobytes => Some("kB"),
            Self::Blocks => Some("8kB"),
        }
    }

    /// The units that a value may have, and the size of this one.
    fn scale(self) -> (&'static [(&'static str, i64)], i64) {
        match self {
            Self::None => (&[], 1),
            Self::Milliseconds => (&TIME_UNITS, 1_000),
            Self::Seconds => (&TIME_UNITS, 1_000_000),
            Self::Kilobytes => (&MEMORY_UNITS, 1 << 10),
            Self::Blocks => (&MEMORY_UNITS, 8 << 10),
        }
    }
}

/// Checks a value and returns its canonical form. Parts of `DateStyle` that it omits come from the `current` value.
///
/// Errors: `Config`.
pub fn canonical_value(definition: &Definition, value: &str, current: &str) -> Result<String> {
    let invalid = |hint: &str| errors::invalid_value(definition.name, value, hint);
    match definition.kind {
        ValueKind::Boolean => {
            boolean(value).map(|is_on| on_or_off(is_on).into()).ok_or_else(|| invalid("write on or off"))
        }
        ValueKind::Integer(min, max, unit) => {
            let number = integer(value, unit).filter(|number| (min..=max).contains(number));
            number.map(|number| number.to_string()).ok_or_else(|| {
                let units: Vec<&str> = unit.scale().0.iter().map(|(name, _)| *name).collect();
                let unit = unit.name().map(|name| format!(" ({name}), or name a unit: {}", units.join(", ")));
                invalid(&format!("write a number from {min} to {max}{}", unit.unwrap_or_default()))
            })
        }
        ValueKind::Real(min, max) => {
            let number = value.trim().parse().ok().filter(|number| (min..=max).contains(number));
            let hint = || format!("write a number from {} to {}", write_real(min), write_real(max));
            number.map(write_real).ok_or_else(|| invalid(&hint()))
        }
        ValueKind::Enum(values) => {
            let find = |value: &str| values.iter().find(|known| known.eq_ignore_ascii_case(value));
            let known = find(value).or_else(|| find(on_or_off(boolean(value)?)));
            known.map(|known| known.to_string()).ok_or_else(|| invalid(&format!("write one of: {}", values.join(", "))))
        }
        ValueKind::Text => Ok(value.into()),
        ValueKind::Label => {
            let printable = |byte| if (b' '..=b'~').contains(&byte) { char::from(byte) } else { '?' };
            Ok(value.bytes().take(NAME_BYTES_MAX).map(printable).collect())
        }
        ValueKind::Names => {
            split_names(value).map(|_| value.into()).ok_or_else(|| invalid("separate the names by commas"))
        }
        ValueKind::Encoding => encoding(value),
        ValueKind::DateStyle => date_style(value, current).ok_or_else(|| invalid("write it as 'ISO, MDY'")),
        ValueKind::TimeZone => {
            time_zone(value).ok_or_else(|| invalid("write it as 'Europe/Berlin', 'UTC' or hours: -7"))
        }
    }
}

/// Writes a canonical value with the largest unit that divides it.
pub fn display_value(definition: &Definition, text: &str) -> String {
    let (ValueKind::Integer(_, _, unit), Ok(number @ 1..)) = (definition.kind, text.parse::<i64>()) else {
        return text.into();
    };
    let (units, size) = unit.scale();
    let dividing = units.iter().find(|(_, unit)| number * size % unit == 0);
    dividing.map_or_else(|| text.into(), |(name, unit)| format!("{}{name}", number * size / unit))
}

pub fn on_or_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

/// Reads a Boolean value. As in PostgreSQL, each unambiguous prefix of a word such as `true` is accepted.
fn boolean(value: &str) -> Option<bool> {
    let value = value.to_ascii_lowercase();
    let is_one_of = |words: [&str; 4]| words.iter().any(|word| word.starts_with(&value));
    let is_on = is_one_of(["true", "yes", "on", "1"]);
    (is_on != is_one_of(["false", "no", "off", "0"])).then_some(is_on)
}

/// Reads a number with an optional unit, and rounds it to the parameter's unit.
fn integer(value: &str, unit: Unit) -> Option<i64> {
    let value = value.trim();
    let digits = value.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let (units, size) = unit.scale();
    let written = match &value[digits.len()..] {
        "" => size,
        name => units.iter().find(|(known, _)| *known == name)?.1,
    };
    let number = digits.trim_end().parse::<f64>().ok().filter(|number| number.is_finite())?;
    Some((number * written as f64 / size as f64).round_ties_even() as i64)
}

/// Writes six significant digits, like `%g` in C.
pub fn write_real(number: f64) -> String {
    let scientific = format!("{number:.5e}");
    let Some((digits, exponent)) = scientific.split_once('e') else { return scientific };
    match exponent.parse::<i32>().unwrap_or_default() {
        -4..=5 => scientific.parse::<f64>().unwrap_or(number).to_string(),
        exponent => format!("{}e{exponent:+03}", digits.trim_end_matches('0').trim_end_matches('.')),
    }
}

/// Normalizes the name of an encoding. Case and punctuation are ignored, including the quotes that asyncpg sends.
fn encoding(value: &str) -> Result<String> {
    let name = crate::encoding::Encoding::named(value).map_err(|error| error.with_subject("client_encoding"))?.name();
    Ok(if value.to_ascii_uppercase().contains("ASCII") { "SQL_ASCII" } else { name }.into())
}

fn date_style(value: &str, current: &str) -> Option<String> {
    let (mut style, mut order) = (None, None);
    for word in split_names(value)? {
        let (part, chosen) = match word.to_ascii_lowercase().as_str() {
            "iso" => (&mut style, "ISO"),
            "sql" => (&mut style, "SQL"),
            "postgres" => (&mut style, "Postgres"),
            "german" => (&mut style, "German"),
            "ymd" => (&mut order, "YMD"),
            "dmy" | "euro" | "european" => (&mut order, "DMY"),
            "mdy" | "us" | "noneuro" | "noneuropean" | "default" => (&mut order, "MDY"),
            _ => return None,
        };
        if part.replace(chosen).is_some_and(|earlier| earlier != chosen) {
            return None;
        }
    }
    let (current_style, current_order) = current.split_once(", ")?;
    Some(format!("{}, {}", style.unwrap_or(current_style), order.unwrap_or(current_order)))
}

/// Reads a time zone. A number of hours and an interval count east of Greenwich. Other offsets are POSIX zones, which
/// count west.
fn time_zone(value: &str) -> Option<String> {
    let interval = value.get(..8).filter(|word| word.eq_ignore_ascii_case("interval"));
    let offset = interval.map_or(value, |word| value[word.len()..].trim().trim_matches('\''));
    let east_s = match (offset.trim_end_matches("hours").trim().parse::<f64>(), interval) {
        (Ok(hours), _) if hours.abs() <= 24.0 => (hours * 3_600.0) as i64,
        (_, Some(_)) => -i64::from(TimeZone::parse(offset).filter(|_| offset.contains(':'))?.offset_s(0)),
        _ => {
            let known = zones::find_with_name(value).map(|(name, _)| name.to_owned());
            return known.or_else(|| TimeZone::parse(value).map(|_| value.to_ascii_uppercase()));
        }
    };
    Some(TimeZone::Fixed(east_s * 1_000_000).to_string())
}

/// Splits a list such as `"$user", public`. Unquoted names are folded to lower case. None if it is malformed.
pub fn split_names(list: &str) -> Option<Vec<String>> {
    let (mut names, mut rest) = (Vec::new(), list.trim());
    while !rest.is_empty() {
        let mut end = 0;
        while rest[end..].starts_with('"') {
            end += rest[end + 1..].find('"')? + 2;
        }
        if end > 0 {
            names.push(rest[1..end - 1].replace("\"\"", "\""));
        } else {
            end = Some(rest.find([',', ' ', '\t', '\n']).unwrap_or(rest.len())).filter(|end| *end > 0)?;
            names.push(rest[..end].to_ascii_lowercase());
        }
        rest = rest[end..].trim_start();
        if !rest.is_empty() {
            rest = Some(rest.strip_prefix(',')?.trim_start()).filter(|rest| !rest.is_empty())?;
        }
    }
    Some(names)
}

/// Quotes an item of a list unless it is a plain lower-case name.
pub fn quote_name(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    if is_plain { name.into() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Whether a client may define a parameter of this name: identifiers joined by dots, outside `picodata`.
pub fn is_custom_name(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
    let is_identifier = |part: &str| {
        part.starts_with(is_letter) && part.chars().all(|c| is_letter(c) || c.is_ascii_digit() || c == '$')
    };
    name.len() <= CUSTOM_NAME_BYTES_MAX
        && name.split_once('.').is_some_and(|(prefix, _)| !prefix.eq_ignore_ascii_case("picodata"))
        && name.split('.').all(is_identifier)
}
