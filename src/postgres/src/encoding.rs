//! The encodings of clients. Text is UTF-8 everywhere within the server, and is converted at the socket.
//!
//! In all others, a character that begins with an ASCII byte is that byte. But in SJIS, GBK and UHC a later byte may
//! look like a backslash or a delimiter, so a scan before the conversion must step by `character_length`.

use encoding_rs as whatwg;
use model::{Code, Error, Result, sqlstate};
use std::borrow::Cow;
use std::sync::OnceLock;

/// PostgreSQL's name of each encoding and its aliases, with the WHATWG label of the nearest one.
const ENCODINGS: [(&str, &str); 32] = [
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
    ("SJIS SHIFTJIS MSKANJI WIN932 WINDOWS932", "shift_jis"),
    ("EUC_JP", "euc-jp"),
    ("GBK WIN936 WINDOWS936", "gbk"),
    ("UHC WIN949 WINDOWS949", "windows-949"),
    ("EUC_KR", "euc-kr"),
];

/// A client's encoding. The default is UTF-8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding(Option<u8>);

/// The bytes of one character, followed by zeros.
type Sequence = [u8; 3];

/// Signs that JIS and Windows map to different characters, with their second bytes in SJIS. Both can be written.
const JIS_SIGNS: [(char, u8); 6] =
    [('\u{a2}', 0x91), ('\u{a3}', 0x92), ('\u{ac}', 0xca), ('\u{2016}', 0x61), ('\u{2212}', 0x7c), ('\u{301c}', 0x60)];

/// The characters of an encoding beyond ASCII.
struct Table {
    /// The length of a character, by its first byte.
    lengths: [u8; 256],
    /// Sorted, like the next.
    characters: Vec<(Sequence, char)>,
    sequences: Vec<(char, Sequence)>,
}

fn length_in(label: &str, first: u8) -> u8 {
    match (label, first) {
        (_, ..=0x80) | ("shift_jis", 0xa1..=0xdf) => 1,
        ("euc-jp", 0x8f) => 3,
        ("shift_jis" | "euc-jp" | "gbk" | "windows-949" | "euc-kr", _) => 2,
        _ => 1,
    }
}

fn character_in(label: &str, bytes: &[u8]) -> Option<char> {
    match (label, bytes) {
        // Browsers fill some gaps, and read some encodings as larger ones.
        (_, &[byte @ 0x80..=0x9f]) if label.starts_with("iso") => Some(char::from(byte)),
        ("koi8-u", [0xae]) => Some('\u{255d}'),
        ("koi8-u", [0xbe]) => Some('\u{256c}'),
        ("euc-jp", [0x8f, 0xa2, 0xc3]) => Some('\u{ffe4}'),
        ("windows-1255", [0xca]) | ("euc-jp", [0xf9..=0xff, _]) | ("euc-kr", [0..=0xa0, _] | [_, 0..=0xa0]) => None,
        _ => {
            let encoding = whatwg::Encoding::for_label(label.as_bytes())?;
            encoding.decode_without_bom_handling_and_without_replacement(bytes)?.chars().find(|c| !c.is_control())
        }
    }
}

impl Table {
    fn new(label: &str) -> Self {
        let lengths: [u8; 256] = std::array::from_fn(|first| length_in(label, first as u8));
        let mut characters = Vec::new();
        for first in 0x80..=0xff_u8 {
            let length = usize::from(lengths[usize::from(first)]);
            let bytes_at = |at: usize| if at < length { 0x40..=0xfe_u8 } else { 0..=0 };
            for sequence in bytes_at(1).flat_map(|second| bytes_at(2).map(move |third| [first, second, third])) {
                characters.extend(character_in(label, &sequence[..length]).map(|c| (sequence, c)));
            }
        }
        let mut sequences: Vec<(char, Sequence)> = characters.iter().map(|&(sequence, c)| (c, sequence)).collect();
        if label == "shift_jis" {
            sequences.extend(JIS_SIGNS.map(|(c, second)| (c, [0x81, second, 0])));
        }
        // These rows of the Japanese encodings repeat characters of others.
        sequences
            .sort_unstable_by_key(|&(c, sequence)| (c, matches!(sequence[0], 0x87 | 0x8f | 0xed | 0xee), sequence));
        sequences.dedup_by_key(|(c, _)| *c);
        Self { lengths, characters, sequences }
    }

    fn character_of(&self, bytes: &[u8]) -> Option<char> {
        let sequence: Sequence = std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
        if sequence[0].is_ascii() {
            return Some(char::from(sequence[0]));
        }
        self.characters.binary_search_by_key(&sequence, |(known, _)| *known).ok().map(|at| self.characters[at].1)
    }

    /// Appends a character. Returns false if the encoding lacks it.
    fn write(&self, c: char, out: &mut Vec<u8>) -> bool {
        if c.is_ascii() {
            out.push(c as u8);
            return true;
        }
        let Ok(at) = self.sequences.binary_search_by_key(&c, |(known, _)| *known) else { return false };
        out.extend(self.sequences[at].1.into_iter().take_while(|byte| *byte != 0));
        true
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
        ENCODINGS.iter().position(|(names, _)| is_among(names)).map(|at| Self(Some(at as u8))).ok_or_else(|| {
            Error::new(Code::Unsupported, format!("the encoding {} is not supported", model::text::quoted(name)))
                .with_hint("use UTF8, and convert files with iconv")
        })
    }

    pub fn name(self) -> &'static str {
        self.0.and_then(|at| ENCODINGS[usize::from(at)].0.split(' ').next()).unwrap_or("UTF8")
    }

    #[inline]
    pub fn is_utf8(self) -> bool {
        self.0.is_none()
    }

    /// The number of bytes to step over at this one. It is 1 in UTF-8, where no later byte looks like ASCII.
    pub fn character_length(self, first: u8) -> usize {
        self.table_for(&[first]).map_or(1, |table| table.lengths[usize::from(first)].into())
    }

    /// Returns the table, unless these bytes need no conversion.
    #[inline]
    fn table_for(self, bytes: &[u8]) -> Option<&'static Table> {
        static TABLES: [OnceLock<Table>; ENCODINGS.len()] = [const { OnceLock::new() }; ENCODINGS.len()];
        let at = usize::from(self.0.filter(|_| !bytes.is_ascii())?);
        Some(TABLES[at].get_or_init(|| Table::new(ENCODINGS[at].1)))
    }

    /// Converts a client's bytes to UTF-8. Those of a client that uses UTF-8 are not checked.
    ///
    /// Errors: `WrongType` for bytes that are no character.
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, [u8]>> {
        let Some(table) = self.table_for(bytes) else { return Ok(bytes.into()) };
        let (mut text, mut rest) = (String::with_capacity(bytes.len()), bytes);
        while let Some(&first) = rest.first() {
            let (sequence, after) = rest.split_at(rest.len().min(table.lengths[usize::from(first)].into()));
            text.push(table.character_of(sequence).ok_or_else(|| untranslatable(sequence, self, Self::UTF8))?);
            rest = after;
        }
        Ok(text.into_bytes().into())
    }

    /// Converts the UTF-8 that `out` has from `start` on.
    ///
    /// Errors: `WrongType` for a character that the encoding lacks.
    pub fn encode_tail(self, out: &mut Vec<u8>, start: usize) -> Result<()> {
        let Some(table) = self.table_for(&out[start..]) else { return Ok(()) };
        for c in String::from_utf8_lossy(&out.split_off(start)).chars() {
            if !table.write(c, out) {
                return Err(untranslatable(c.to_string().as_bytes(), Self::UTF8, self));
            }
        }
        Ok(())
    }

    /// Converts the text of a message, with `?` for each character that the encoding lacks.
    pub fn encode_lossy(self, text: &str) -> Cow<'_, [u8]> {
        let Some(table) = self.table_for(text.as_bytes()) else { return text.as_bytes().into() };
        let mut out = Vec::with_capacity(text.len());
        for c in text.chars() {
            if !table.write(c, &mut out) {
                out.push(b'?');
            }
        }
        out.into()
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
