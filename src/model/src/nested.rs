//! Checks and conversions of arbitrary MessagePack on its way into and out of Lua. None of them recurses.

use crate::decimal;
use crate::error::{Code, Error, Result};
use crate::msgpack::{Reader, write_bin};
use std::borrow::Cow;

/// The maximum nesting depth of a value passed to Lua. Tarantool encodes nothing deeper, but its decoder recurses
/// without a limit.
pub const LUA_DEPTH_MAX: usize = 128;
/// The extension of Tarantool's error objects, whose payload is MessagePack.
const ERROR_EXT_TYPE: i8 = 3;
/// The size of 38 packed digits and a sign.
const DECIMAL_BYTES_MAX: usize = 20;

/// A scalar, or the header of an array or a map.
enum Token<'a> {
    /// An array header, with the number of values that follow.
    Array(usize),
    /// A map header, with the number of keys and values that follow.
    Map(usize),
    Text(&'a [u8]),
    Binary,
    NotANumber,
    Extension(i8, &'a [u8]),
    Other,
}

fn token<'a>(reader: &mut Reader<'a>) -> Result<Token<'a>> {
    Ok(match reader.peek()? {
        0x90..=0x9f | 0xdc | 0xdd => Token::Array(reader.array_len()?),
        0x80..=0x8f | 0xde | 0xdf => Token::Map(reader.map_len()? * 2),
        0xa0..=0xbf | 0xd9..=0xdb => Token::Text(reader.str_bytes()?),
        0xc4..=0xc6 => reader.bin().map(|_| Token::Binary)?,
        0xca | 0xcb => reader.number().map(|number| if number.is_nan() { Token::NotANumber } else { Token::Other })?,
        0xc7..=0xc9 | 0xd4..=0xd8 => reader.ext().map(|(ext_type, payload)| Token::Extension(ext_type, payload))?,
        _ => reader.skip().map(|()| Token::Other)?,
    })
}

/// Calls `visit` with each token of one value, the number of arrays and maps around it, and whether it is a map's key.
fn walk<'a>(bytes: &'a [u8], mut visit: impl FnMut(&Token<'a>, usize, bool) -> Result<()>) -> Result<()> {
    // For each open array or map: how many values are left, and whether it is a map.
    let (mut reader, mut open) = (Reader::new(bytes), Vec::<(usize, bool)>::new());
    loop {
        let next = token(&mut reader)?;
        let is_key = open.last().is_some_and(|(left, is_map)| *is_map && left.is_multiple_of(2));
        visit(&next, open.len(), is_key)?;
        if let Some((left, _)) = open.last_mut() {
            *left -= 1;
        }
        match next {
            Token::Array(len) => open.push((len, false)),
            Token::Map(len) => open.push((len, true)),
            _ => {}
        }
        while open.pop_if(|(left, _)| *left == 0).is_some() {}
        if open.is_empty() {
            return Ok(());
        }
    }
}

/// Checks that Lua can decode an array of arguments.
///
/// Errors: `LimitExceeded` when it nests too deep; `Argument` when it is malformed.
pub fn check_depth(bytes: &[u8]) -> Result<()> {
    // Each level takes at least one byte.
    if bytes.len() <= LUA_DEPTH_MAX {
        return Ok(());
    }
    walk(bytes, |token, depth, _| match token {
        Token::Array(_) | Token::Map(_) if depth >= LUA_DEPTH_MAX => {
            let message = format!("maps and arrays in the arguments nest deeper than {LUA_DEPTH_MAX}");
            Err(Error::new(Code::LimitExceeded, message))
        }
        _ => Ok(()),
    })
}

/// Checks the lengths inside decimals and error objects, for a decoder that trusts them.
///
/// Errors: `Argument`.
pub fn check_extensions(bytes: &[u8]) -> Result<()> {
    walk(bytes, |token, _, _| match *token {
        Token::Extension(ERROR_EXT_TYPE, payload) => Reader::new(payload).skip(),
        Token::Extension(decimal::EXT_TYPE, payload) => {
            let mut reader = Reader::new(payload);
            let _scale = reader.int()?;
            match reader.rest().iter().skip_while(|digits| **digits == 0).count() {
                1..=DECIMAL_BYTES_MAX => Ok(()),
                _ => Err(Error::new(Code::Argument, "a decimal in the arguments must have 1 to 38 digits")),
            }
        }
        _ => Ok(()),
    })
}

/// Checks that connectors can decode the maps in a value: Python cannot use an array or a map as a key, nor Lua a NaN.
///
/// Errors: `Argument`.
pub fn check_keys(bytes: &[u8]) -> Result<()> {
    walk(bytes, |token, _, is_key| match token {
        Token::Array(_) | Token::Map(_) | Token::NotANumber if is_key => {
            Err(Error::new(Code::Argument, "the key of a map is an array, a map or NaN")
                .with_hint("use strings or numbers as keys"))
        }
        _ => Ok(()),
    })
}

/// Whether there is binary data anywhere in a value.
pub fn has_binary(bytes: &[u8]) -> bool {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(|| if reader.is_empty() { None } else { token(&mut reader).ok() })
        .any(|token| matches!(token, Token::Binary))
}

/// Replaces each string that is not UTF-8 with binary data. Lua before Tarantool 3 encodes all bytes as strings, and
/// connectors fail to read a whole response that contains one such string.
pub fn invalid_text_as_binary(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (mut reader, mut out, mut copied) = (Reader::new(bytes), Vec::new(), 0);
    while !reader.is_empty() {
        let start = bytes.len() - reader.rest().len();
        match token(&mut reader) {
            Ok(Token::Text(text)) if std::str::from_utf8(text).is_err() => {
                out.extend_from_slice(&bytes[copied..start]);
                write_bin(&mut out, text);
                copied = bytes.len() - reader.rest().len();
            }
            Ok(_) => {}
            Err(_) => break,
        }
    }
    if copied == 0 {
        return Cow::Borrowed(bytes);
    }
    out.extend_from_slice(&bytes[copied..]);
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn nested(level: &[u8], depth: usize) -> Vec<u8> {
        [level.repeat(depth), vec![1]].concat()
    }

    #[test]
    fn depth_counts_arrays_maps_and_keys_but_not_siblings() {
        for level in [&[0x91][..], &[0x81, 0], &[0x92, 0x01]] {
            assert_eq!(check_depth(&nested(level, LUA_DEPTH_MAX)), Ok(()));
            assert_eq!(check_depth(&nested(level, LUA_DEPTH_MAX + 1)).unwrap_err().code, Code::LimitExceeded);
        }
        let in_keys = [vec![0x81; 200], vec![0; 201]].concat();
        assert_eq!(check_depth(&in_keys).unwrap_err().code, Code::LimitExceeded);
        let wide = [vec![0xdc, 0x01, 0x00], [0x91, 0x90].repeat(256)].concat();
        assert_eq!(check_depth(&wide), Ok(()));
    }

    #[test]
    fn lengths_inside_extensions_are_checked() {
        let check = |ext_type, payload: &[u8]| {
            let mut bytes = vec![0x91];
            crate::msgpack::write_ext(&mut bytes, ext_type, payload);
            check_extensions(&bytes).map_err(|error| error.code)
        };
        let digits = |pairs| [vec![0], vec![0x11; pairs], vec![0x1c]].concat();
        assert_eq!(check(decimal::EXT_TYPE, &digits(19)), Ok(()));
        assert_eq!(check(decimal::EXT_TYPE, &digits(20)), Err(Code::Argument));
        assert_eq!(check(decimal::EXT_TYPE, &[0]), Err(Code::Argument));
        assert_eq!(check(ERROR_EXT_TYPE, &[0x81, 0, 0xa1, b'a']), Ok(()));
        assert_eq!(check(ERROR_EXT_TYPE, &[0x81, 0, 0xa2, b'a']), Err(Code::Argument));
    }

    #[test]
    fn only_keys_must_be_scalars() {
        assert_eq!(check_keys(&[0x82, 0x01, 0x91, 0x80, 0xa1, b'a', 0x90]), Ok(()));
        assert!(check_keys(&[0x91, 0x82, 0x01, 0x90, 0x90, 0x01]).is_err());
        assert!(check_keys(&[0x81, 0xca, 0x7f, 0xc0, 0, 0, 0x01]).is_err());
    }

    #[test]
    fn only_invalid_strings_become_binary() {
        let given = [0x93, 0xa1, b'a', 0x81, 0xa1, 0xff, 0xa2, 0x00, 0x89, 0xcc, 0xa1];
        let converted = invalid_text_as_binary(&given);
        assert_eq!(*converted, [0x93, 0xa1, b'a', 0x81, 0xc4, 1, 0xff, 0xc4, 2, 0x00, 0x89, 0xcc, 0xa1]);
        assert!(has_binary(&converted) && !has_binary(&given));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic_and_conversion_to_binary_is_idempotent(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = (check_depth(&bytes), check_extensions(&bytes), check_keys(&bytes), has_binary(&bytes));
            if let Ok(value) = Reader::new(&bytes).raw() {
                let converted = invalid_text_as_binary(value);
                prop_assert_eq!(Reader::new(&converted).raw().unwrap(), &*converted);
                prop_assert!(matches!(invalid_text_as_binary(&converted), Cow::Borrowed(_)));
            }
        }
    }
}
