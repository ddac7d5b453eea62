//! Splits the data of the formats text and CSV into lines, by the rules of PostgreSQL 15.
//!
//! The first line end decides whether all are LF, CR or CRLF. A line end is data after a backslash in text, and within
//! quotes in CSV. `\.` before a line end ends the data; in CSV only at the start of a line.

use super::input::{InputBuffer, format_error};
use super::options::CopyOptions;
use model::{Error, Result};
use postgres::encoding::Encoding;

/// The longest sequence that must be seen at once: `\.` and CRLF.
const LOOKAHEAD_BYTES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineEnd {
    Lf,
    Cr,
    CrLf,
}

#[derive(Debug)]
pub struct LineSplitter {
    /// The quote and the escape character, in CSV.
    quoting: Option<(u8, u8)>,
    /// The bytes that the scan must stop at.
    is_special: [bool; 256],
    encoding: Encoding,
    line_end: Option<LineEnd>,
    /// The number of bytes of the current line that were scanned. The next fields have the scanner's state after them.
    scanned: usize,
    is_quoted: bool,
    is_escaped: bool,
    /// Whether the last line was returned.
    has_ended: bool,
    is_within_line: bool,
    /// The number of the present line, from 1. Line ends within quotes count.
    pub number: u64,
}

impl LineSplitter {
    pub fn new(options: &CopyOptions, encoding: Encoding) -> Self {
        let (quoting, mut is_special) = (options.is_csv().then_some((options.quote, options.escape)), [false; 256]);
        let quotes = quoting.into_iter().flat_map(|(quote, escape)| [quote, escape]);
        quotes.chain(*b"\n\r\\").for_each(|byte| is_special[usize::from(byte)] = true);
        (0x80..=0xff_u8).for_each(|byte| is_special[usize::from(byte)] |= encoding.character_length(byte) > 1);
        Self {
            quoting,
            is_special,
            encoding,
            line_end: None,
            scanned: 0,
            is_quoted: false,
            is_escaped: false,
            has_ended: false,
            is_within_line: false,
            number: 0,
        }
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Consumes the next line, and returns it without its end. Returns None if it is incomplete, or there is none.
    ///
    /// Errors: `Argument` for a line end of another style, and for `\.` within a line.
    pub fn next_line<'i>(&mut self, input: &'i mut InputBuffer) -> Result<Option<&'i [u8]>> {
        if self.has_ended {
            input.discard();
            return Ok(None);
        }
        self.number += u64::from(!std::mem::replace(&mut self.is_within_line, true));
        let Some((length, end_length)) = self.scan(input.rest(), input.is_complete)? else { return Ok(None) };
        (self.scanned, self.is_quoted, self.is_escaped, self.is_within_line) = (0, false, false, false);
        let line = &input.consume(length + end_length)[..length];
        Ok(Some(line).filter(|line| !(self.has_ended && line.is_empty())))
    }

    /// Returns the lengths of the line that `data` begins with and of its end.
    fn scan(&mut self, data: &[u8], is_complete: bool) -> Result<Option<(usize, usize)>> {
        loop {
            let ordinary = data[self.scanned..].iter().take_while(|byte| !self.is_special[usize::from(**byte)]).count();
            self.is_escaped &= ordinary == 0;
            self.scanned += ordinary;
            let (at, rest) = (self.scanned, &data[self.scanned..]);
            let byte = match rest {
                [] | [b'\r' | b'\\' | 0x80..=0xff, ..] if rest.len() < LOOKAHEAD_BYTES && !is_complete => {
                    return Ok(None);
                }
                [] => {
                    self.has_ended = true;
                    return Ok(Some((at, 0)));
                }
                [byte, ..] => *byte,
            };
            self.scanned += self.encoding.character_length(byte).min(rest.len());
            self.follow_quotes(byte);
            match rest {
                [b'\r' | b'\n', ..] if !self.is_quoted => return self.end_length(rest).map(|end| Some((at, end))),
                [b'\\', b'.', after @ ..] if (self.quoting.is_none() || at == 0) && self.is_end_marker(after)? => {
                    self.has_ended = true;
                    return Ok(Some((at, 0)));
                }
                [b'\\', 0..=0x7f, ..] if self.quoting.is_none() => self.scanned += 1,
                _ => {}
            }
        }
    }

    fn follow_quotes(&mut self, byte: u8) {
        let Some((quote, escape)) = self.quoting else { return };
        // A doubled quote closes and opens again, so it needs no state of its own.
        let is_escape = byte == escape && escape != quote;
        self.is_escaped ^= self.is_quoted && is_escape;
        self.is_quoted ^= byte == quote && !self.is_escaped;
        self.is_escaped &= is_escape;
        let counted = if self.line_end == Some(LineEnd::Lf) { b'\n' } else { b'\r' };
        self.number += u64::from(self.is_quoted && byte == counted);
    }

    /// Returns the length of the line end that `rest` begins with.
    fn end_length(&mut self, rest: &[u8]) -> Result<usize> {
        let found = match rest {
            [b'\r', b'\n', ..] if self.line_end != Some(LineEnd::Cr) => LineEnd::CrLf,
            [b'\r', ..] => LineEnd::Cr,
            _ => LineEnd::Lf,
        };
        if *self.line_end.get_or_insert(found) != found {
            return Err(self.stray_line_end_error(found));
        }
        Ok(1 + usize::from(found == LineEnd::CrLf))
    }

    fn stray_line_end_error(&self, found: LineEnd) -> Error {
        let (name, escape) = if found == LineEnd::Lf { ("newline", "\\n") } else { ("carriage return", "\\r") };
        let hint = if self.quoting.is_some() { "in quotes".into() } else { format!("as {escape}") };
        format_error(format!("the data has a {name} that is not its line end"))
            .with_hint(format!("end all lines as the first one ends, and write a {name} within a value {hint}"))
    }

    /// Whether `\.` ends the data, given the bytes after it. In CSV it may be a value.
    fn is_end_marker(&self, after: &[u8]) -> Result<bool> {
        let has_other_end = || format_error("the end-of-copy marker has another line end than the data");
        let after = if self.line_end == Some(LineEnd::CrLf) { after.strip_prefix(b"\r") } else { Some(after) };
        match (after.and_then(<[u8]>::first), self.line_end) {
            (Some(b'\r' | b'\n'), None) | (Some(b'\r'), Some(LineEnd::Cr)) => Ok(true),
            (Some(b'\n'), Some(LineEnd::Lf | LineEnd::CrLf)) => Ok(true),
            (Some(b'\r' | b'\n'), _) => Err(has_other_end()),
            _ if self.quoting.is_some() => Ok(false),
            _ => Err(format_error("the end-of-copy marker \\. is not followed by the data's line end")),
        }
    }
}
