//! The encodings of clients. Text is UTF-8 everywhere within the server, and is converted at the socket.
//!
//! All others have one byte for each character, and ASCII in their lower half. So delimiters, quotes and terminators
//! can be found before the conversion.

use encoding_rs as whatwg;
use model::{Code, Error, Result, sqlstate};
use std::borrow::Cow;
use std::sync::OnceLock;

/// PostgreSQL's name of each encoding and its aliases, with the WHATWG label of the nearest one.
const SINGLE_BYTE: [(&str, &str); 27] = [
    ("LATIN1 ISO88591", "iso-8859-1"),
    ("LATIN2 ISO88592", "iso-8859-2"),
    ("LATIN3 ISO88593", "iso-8859-3"),
    ("LATIN4 ISO88594", "iso-8859-4"),
    ("LATIN5 ISO88599", "iso-8859-9"),
    ("LATIN6 ISO885910", "iso-8859-10"),
    ("LATIN7 ISO885913", "iso-8859-13"),
    ("LATIN8 ISO885914", "iso-8859-14"),
    ("LATIN9 ISO885915", "iso-8859-15"),
    ("LATIN10 ISO885916", "iso-8859-16"),
    ("ISO_8859_5", "iso-8859-5"),
    ("ISO_8859_6", "iso-8859-6"),
    ("ISO_8859_7", "iso-8859-7"),
    ("ISO_8859_8", "iso-8859-8"),
    ("KOI8R KOI8", "koi8-r"),
    ("KOI8U", "koi8-u"),
    ("WIN866 WINDOWS866 ALT", "ibm866"),
    ("WIN874 WINDOWS874", "windows-874"),
    ("WIN1250 WINDOWS1250", "windows-1250"),
    ("WIN1251 WINDOWS1251 WIN", "windows-1251"),
    ("WIN1252 WINDOWS1252", "windows-1252"),
    ("WIN1253 WINDOWS1253", "windows-1253"),
    ("WIN1254 WINDOWS1254", "windows-1254"),
    ("WIN1255 WINDOWS1255", "windows-1255"),
    ("WIN1256 WINDOWS1256", "windows-1256"),
    ("WIN1257 WINDOWS1257", "windows-1257"),
    ("WIN1258 WINDOWS1258 ABC TCVN TCVN5712 VSCII", "windows-1258"),
];

/// A client's encoding. The default is UTF-8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding(Option<u8>);

/// The upper half of an encoding.
struct Table {
    characters: Vec<Option<char>>,
    /// Sorted by the characters.
    bytes: Vec<(char, u8)>,
}

impl Table {
    fn new(label: &str) -> Self {
        let character = |byte: u8| match (label, byte) {
            // Browsers fill some gaps, and read some encodings as larger ones.
            (_, ..0xa0) if label.starts_with("iso") => Some(char::from(byte)),
            ("koi8-u", 0xae) => Some('\u{255d}'),
            ("koi8-u", 0xbe) => Some('\u{256c}'),
            ("windows-1255", 0xca) => None,
            _ => {
                let (encoding, bytes) = (whatwg::Encoding::for_label(label.as_bytes())?, [byte]);
                encoding.decode_without_bom_handling_and_without_replacement(&bytes)?.chars().find(|c| !c.is_control())
            }
        };
        let mut bytes: Vec<_> = (0x80..=0xff).filter_map(|byte| Some((character(byte)?, byte))).collect();
        bytes.sort_unstable();
        Self { characters: (0x80..=0xff).map(character).collect(), bytes }
    }

    fn byte_of(&self, c: char) -> Option<u8> {
        if c.is_ascii() {
            return Some(c as u8);
        }
        self.bytes.binary_search_by_key(&c, |(known, _)| *known).ok().map(|at| self.bytes[at].1)
    }
}

impl Encoding {
    pub const UTF8: Self = Self(None);

    /// Finds an encoding, ignoring case and punctuation. SQL_ASCII asks for no conversion, and so is UTF-8.
    ///
    /// Errors: `Unsupported`.
    pub fn named(name: &str) -> Result<Self> {
        fn letters(name: &str) -> impl Iterator<Item = u8> {
            name.bytes().filter(u8::is_ascii_alphanumeric).map(|letter| letter.to_ascii_uppercase())
        }
        let is_among = |names: &str| names.split(' ').any(|known| letters(known).eq(letters(name)));
        if is_among("UTF8 UNICODE SQL_ASCII") {
            return Ok(Self::UTF8);
        }
        SINGLE_BYTE.iter().position(|(names, _)| is_among(names)).map(|at| Self(Some(at as u8))).ok_or_else(|| {
            Error::new(Code::Unsupported, format!("the encoding {} is not supported", model::text::quoted(name)))
                .with_hint("use UTF8, or an encoding with one byte for each character, such as LATIN1 or WIN1252")
        })
    }

    pub fn name(self) -> &'static str {
        self.0.and_then(|at| SINGLE_BYTE[usize::from(at)].0.split(' ').next()).unwrap_or("UTF8")
    }

    #[inline]
    pub fn is_utf8(self) -> bool {
        self.0.is_none()
    }

    /// Returns the table, unless these bytes need no conversion.
    #[inline]
    fn table_for(self, bytes: &[u8]) -> Option<&'static Table> {
        static TABLES: [OnceLock<Table>; SINGLE_BYTE.len()] = [const { OnceLock::new() }; SINGLE_BYTE.len()];
        let at = usize::from(self.0.filter(|_| !bytes.is_ascii())?);
        Some(TABLES[at].get_or_init(|| Table::new(SINGLE_BYTE[at].1)))
    }

    /// Converts a client's bytes to UTF-8. Those of a client that uses UTF-8 are not checked.
    ///
    /// Errors: `WrongType` for a byte that is no character.
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, [u8]>> {
        let Some(table) = self.table_for(bytes) else { return Ok(bytes.into()) };
        let character = |byte: &u8| match byte.checked_sub(0x80) {
            None => Ok(char::from(*byte)),
            Some(at) => table.characters[usize::from(at)].ok_or_else(|| untranslatable(&[*byte], self, Self::UTF8)),
        };
        Ok(bytes.iter().map(character).collect::<Result<String>>()?.into_bytes().into())
    }

    /// Converts the UTF-8 that `out` has from `start` on.
    ///
    /// Errors: `WrongType` for a character that the encoding lacks.
    pub fn encode_tail(self, out: &mut Vec<u8>, start: usize) -> Result<()> {
        let Some(table) = self.table_for(&out[start..]) else { return Ok(()) };
        for c in String::from_utf8_lossy(&out.split_off(start)).chars() {
            out.push(table.byte_of(c).ok_or_else(|| untranslatable(c.to_string().as_bytes(), Self::UTF8, self))?);
        }
        Ok(())
    }

    /// Converts the text of a message, with `?` for each character that the encoding lacks.
    pub fn encode_lossy(self, text: &str) -> Cow<'_, [u8]> {
        match self.table_for(text.as_bytes()) {
            Some(table) => text.chars().map(|c| table.byte_of(c).unwrap_or(b'?')).collect(),
            None => text.as_bytes().into(),
        }
    }
}

#[cold]
fn untranslatable(bytes: &[u8], from: Encoding, to: Encoding) -> Error {
    let bytes = bytes.iter().map(|byte| format!("{byte:#04x}")).collect::<Vec<_>>().join(" ");
    let (from, to) = (from.name(), to.name());
    let message =
        format!("character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in encoding \"{to}\"");
    Error::precise(Code::WrongType, sqlstate::UNTRANSLATABLE_CHARACTER, message)
}
