//! Parses option maps from users: refuses unknown names, and checks each value's type and range. All errors are
//! `Argument`.

use crate::error::{Code, Error, Result, unknown_name_error};
use crate::msgpack::Reader;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const NIL: &[u8] = &[0xc0];
/// Lua encodes an empty table as either of these.
pub const EMPTY_ARRAY: &[u8] = &[0x90];
pub const EMPTY_MAP: &[u8] = &[0x80];

/// The options that were given; nil counts as not given.
#[derive(Debug, Default)]
pub struct Options<'a> {
    given: Vec<(&'a str, &'a [u8])>,
}

/// Returns the keys of a MessagePack map with the raw bytes of their values. Nil is an empty map.
pub fn entries(map: &[u8]) -> Result<Vec<(&str, &[u8])>> {
    if map == NIL || map == EMPTY_ARRAY {
        return Ok(Vec::new());
    }
    let wrong = |_| Error::new(Code::Argument, "a map of names to values is expected");
    let mut reader = Reader::new(map);
    (0..reader.map_len().map_err(wrong)?).map(|_| Ok((reader.str().map_err(wrong)?, reader.raw()?))).collect()
}

/// Returns the raw bytes of the items of a MessagePack array. Nil is an empty array.
pub fn items(array: &[u8]) -> Result<Vec<&[u8]>> {
    if array == NIL || array == EMPTY_MAP {
        return Ok(Vec::new());
    }
    let mut reader = Reader::new(array);
    (0..reader.array_len()?).map(|_| reader.raw()).collect()
}

/// Reads a map of names to strings.
pub fn string_map(map: &[u8]) -> Result<BTreeMap<String, String>> {
    let text = |(name, value): (&str, &[u8])| match Reader::new(value).str() {
        Ok(text) => Ok((name.to_owned(), text.to_owned())),
        Err(_) => {
            Err(Error::new(Code::Argument, format!("the value of \"{name}\" must be a string: put it in quotes")))
        }
    };
    entries(map)?.into_iter().map(text).collect()
}

impl<'a> Options<'a> {
    /// Reads a map whose names are in one of these lists.
    pub fn read(map: Option<&'a [u8]>, known: &[&[&str]]) -> Result<Self> {
        let known = || known.iter().flat_map(|names| names.iter().copied());
        let mut given = entries(map.unwrap_or(NIL))?;
        if let Some((name, _)) = given.iter().find(|(name, _)| !known().any(|known| known == *name)) {
            let mut error = unknown_name_error(Code::Argument, "option", name, known());
            error.hint.get_or_insert_with(|| format!("there are: {}", known().collect::<Vec<_>>().join(", ")));
            return Err(error);
        }
        given.retain(|(_, value)| *value != NIL);
        Ok(Self { given })
    }

    /// Takes a map with any names, for an option that is needed before `read` may fail. Anything else has no options.
    pub fn unchecked(map: Option<&'a [u8]>) -> Self {
        let given = entries(map.unwrap_or(NIL)).unwrap_or_default();
        Self { given: given.into_iter().filter(|(_, value)| *value != NIL).collect() }
    }

    /// The MessagePack of an option.
    pub fn raw(&self, name: &str) -> Option<&'a [u8]> {
        self.given.iter().find(|(given, _)| *given == name).map(|(_, value)| *value)
    }

    /// Decodes an option with `read`; `takes` describes the accepted values for the error message.
    pub fn get<T>(
        &self,
        name: &str,
        takes: impl FnOnce() -> String,
        read: impl FnOnce(Reader<'a>) -> Option<T>,
    ) -> Result<Option<T>> {
        let wrong = || Error::new(Code::Argument, format!("option \"{name}\" takes {}", takes()));
        self.raw(name).map(|value| read(Reader::new(value)).ok_or_else(wrong)).transpose()
    }

    /// Reads a string of 1 to 255 bytes.
    pub fn short_string(&self, name: &str) -> Result<Option<&'a str>> {
        let fits = |text: &&str| (1..=255).contains(&text.len());
        self.get(name, || "a string of 1 to 255 bytes".into(), |mut value| value.str().ok().filter(fits))
    }

    /// Like `name`, for a required option.
    pub fn required_name(&self, name: &str) -> Result<&'a str> {
        self.short_string(name)?.ok_or_else(|| Error::new(Code::Argument, format!("option \"{name}\" is missing")))
    }

    pub fn flag(&self, name: &str) -> Result<Option<bool>> {
        self.get(name, || "true or false".into(), |mut value| value.bool().ok())
    }

    pub fn integer<T: TryFrom<i64>>(&self, name: &str, range: RangeInclusive<i64>) -> Result<Option<T>> {
        let takes = || format!("a whole number from {} to {}", range.start(), range.end());
        self.get(name, takes, |mut value| value.int().ok().filter(|number| range.contains(number))?.try_into().ok())
    }

    /// Reads a number of seconds within the range, and returns milliseconds.
    pub fn duration_ms(&self, name: &str, seconds: RangeInclusive<f64>) -> Result<Option<u64>> {
        let takes = || format!("a number of seconds from {} to {}", seconds.start(), seconds.end());
        let given = self.get(name, takes, |mut value| value.number().ok().filter(|number| seconds.contains(number)))?;
        Ok(given.map(|seconds| (seconds * 1e3).round() as u64))
    }

    /// Reads one of the given words, and returns the value paired with it.
    pub fn choice<T: Copy>(&self, name: &str, words: &[(&str, T)]) -> Result<Option<T>> {
        let takes = || format!("one of: {}", words.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", "));
        let meaning = |given: &str| words.iter().find(|(word, _)| *word == given).map(|(_, meaning)| *meaning);
        self.get(name, takes, |mut value| meaning(value.str().ok()?))
    }

    /// Returns the raw bytes of an array option; an empty array if it is not given.
    pub fn array(&self, name: &str) -> Result<&'a [u8]> {
        let read = |mut value: Reader<'a>| match value.rest() {
            EMPTY_MAP => Some(EMPTY_ARRAY),
            whole => value.array_len().ok().map(|_| whole),
        };
        Ok(self.get(name, || "an array".into(), read)?.unwrap_or(EMPTY_ARRAY))
    }

    /// Reads a map option, decoding its values with `read`; an empty map if it is not given.
    pub fn map<T>(&self, name: &str, read: impl Fn(&'a [u8]) -> Result<T>) -> Result<BTreeMap<String, T>> {
        let entry = |(key, value): (&str, &'a [u8])| match read(value) {
            Ok(value) => Ok((key.to_owned(), value)),
            Err(error) => Err(error.with_subject(format_args!("{name}.{key}"))),
        };
        entries(self.raw(name).unwrap_or(NIL))
            .map_err(|error| error.with_subject(name))?
            .into_iter()
            .map(entry)
            .collect()
    }
}
