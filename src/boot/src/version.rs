//! Parses Tarantool's version string, so that versions compare as numbers: 3.10 is newer than 3.6.

/// The first two numbers of a version such as `2.6.0-0-g47aa4e01e`.
pub fn parse(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_and_compared_numerically() {
        assert_eq!(parse("2.6.0-0-g47aa4e01e"), Some((2, 6)));
        assert!(parse("3.10.1-entrypoint") > parse("3.6.4"));
        assert_eq!(parse("unknown"), None);
    }
}
