//! The backslash escapes that PostgreSQL's COPY TO and MySQL's SELECT INTO OUTFILE write.

/// Returns the character that a backslash and this one stand for; None for an escape that neither program writes.
fn escaped(character: char) -> Option<char> {
    match character {
        '0' => Some('\0'),
        'b' => Some('\x08'),
        'f' => Some('\x0c'),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'v' => Some('\x0b'),
        _ => (!character.is_alphanumeric()).then_some(character),
    }
}

/// Decodes a cell; None if it has an unknown escape. If it `is_quoted`, a quote may also be doubled.
pub fn decode(text: &str, is_quoted: bool) -> Option<String> {
    let (mut decoded, mut characters) = (String::with_capacity(text.len()), text.chars());
    while let Some(character) = characters.next() {
        decoded.push(match character {
            '\\' => escaped(characters.next()?)?,
            '"' if is_quoted => characters.next()?,
            _ => character,
        });
    }
    Some(decoded)
}
