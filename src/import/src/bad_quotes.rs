//! Finds the end of a row of CSV whose quotes break the rules.
//!
//! If a value lacks its closing quote, the next line is the next row. If it has a quote that is not doubled, the next
//! lines may be the rest of the value, and must not be imported as rows. They are if one of them closes a value that it
//! has not opened:
//!
//! ```text
//! 1,"Dear "Al" and all      1,"Dear all
//! Thanks,Ann                2,"next row"
//! end"
//! ```

use crate::input::line_end_len;

/// The limits of the search, which a file may need for each of its lines.
pub const SEARCH_BYTES_MAX: usize = 256 << 10;
const SEARCH_LINES_MAX: u64 = 200;

/// The quotes of a line that have no partner in it.
struct Unpaired {
    closes_value: bool,
    opens_value: bool,
}

fn unpaired_quotes(line: &[u8], delimiter: u8) -> Unpaired {
    // `open` tells whether the quote that awaits its partner begins a cell.
    let (mut closes_value, mut open, mut at) = (false, None, 0);
    for run in line.chunk_by(|one, other| (*one == b'"') == (*other == b'"')) {
        let before = line[..at].last();
        at += run.len();
        if run[0] != b'"' {
            continue;
        }
        let ends_cell = line[at..].iter().find(|byte| **byte != b' ').is_none_or(|byte| *byte == delimiter);
        match open {
            // In `say "yes""`, one quote ends the quotation and the other the value.
            Some(false) if run.len() == 2 && ends_cell => (closes_value, open) = (true, None),
            _ if run.len().is_multiple_of(2) => {}
            Some(true) if !ends_cell && line[at..].contains(&b'"') => {}
            Some(_) => open = None,
            None if before == Some(&delimiter) => open = Some(true),
            None if ends_cell => closes_value = true,
            None if before.is_some_and(u8::is_ascii_alphanumeric) => {}
            None => open = Some(before.is_none()),
        }
    }
    Unpaired { closes_value, opens_value: open == Some(true) }
}

/// Whether a line has an even number of quotes, the last of which ends a cell, as in `1,"a "b" c",2`.
fn is_whole_row(line: &[u8], delimiter: u8) -> bool {
    let parts = || line.rsplit(|byte| *byte == b'"');
    !parts().count().is_multiple_of(2) && parts().next().and_then(<[u8]>::first).is_none_or(|byte| *byte == delimiter)
}

/// Returns the length of the bad row at the start of `text`, without and with its line end, and its number of lines.
/// The text must have the first line, and more than `SEARCH_BYTES_MAX` bytes or all that is left of the file.
pub fn row_extent(text: &[u8], delimiter: u8) -> ((usize, usize), u64) {
    let line_at = |at: usize| {
        let end = text[at..].iter().position(|byte| matches!(byte, b'\n' | b'\r')).map_or(text.len(), |len| at + len);
        (end, end + line_end_len(&text[end..]))
    };
    let (first_end, mut start) = line_at(0);
    let mut extent = ((first_end, start), 1);
    if is_whole_row(&text[..first_end], delimiter) {
        return extent;
    }
    for lines in 2..=SEARCH_LINES_MAX {
        let (end, next) = line_at(start);
        if next == start || next > SEARCH_BYTES_MAX {
            break;
        }
        let Unpaired { closes_value, opens_value } = unpaired_quotes(&text[start..end], delimiter);
        if closes_value {
            extent = ((end, next), lines);
        }
        // A line that does both goes on to another value of the same row.
        if closes_value != opens_value {
            break;
        }
        start = next;
    }
    extent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_row_ends_with_the_line_that_closes_its_value() {
        for (row, rest) in [
            ("1,'Dear 'Al' and all\nThanks,Ann\nend'", "2,b\n3,12'"),
            ("1,'Dear 'Al'\r\nsay 'hi'\r\n',7", "2,'b'"),
            ("1,'Dear\n'Al' and all\n5' disk,x\nend'", "2,b"),
            ("1,'a 5' disk\nb,c\nsay 'yes''", "2,b"),
            ("1,'a 'b' c\nd','e\nf,g\nh'", "2,b"),
            ("1,'open", "2,'b'\n3,''\n4,',a ''b'' c'\n5,'two\nlines'"),
            ("1,'open", "2,b\n3,'a 'b' c'"),
            ("1,'a 'b' c',2", "2,b\n3,12'"),
        ] {
            let text = format!("{row}\n{rest}").replace('\'', "\"");
            let expected = ((row.len(), row.len() + 1), row.lines().count() as u64);
            assert_eq!(row_extent(text.as_bytes(), b','), expected, "{text}");
        }
    }
}
