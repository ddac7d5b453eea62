//! The type `"char"`, which is one byte. Its value is the text that PostgreSQL prints: nothing for zero, and an octal
//! escape such as `\303` beyond ASCII.

/// Any other text stands for its first byte.
pub fn read(text: &str) -> u8 {
    match *text.as_bytes() {
        [b'\\', a @ b'0'..=b'7', b @ b'0'..=b'7', c @ b'0'..=b'7'] => (a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'),
        [first, ..] => first,
        [] => 0,
    }
}

pub fn write(byte: u8) -> String {
    match byte {
        0 => String::new(),
        1..0x80 => char::from(byte).into(),
        _ => format!("\\{byte:03o}"),
    }
}
