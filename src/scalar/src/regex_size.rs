//! Estimates the size of a pattern that the crate `regex` compiles, which bounds the time of a search.

use model::{Code, Error, Result, sqlstate};

/// The sizes in bytes by which compiled patterns are classified. The last one is also the maximum in a query.
const SIZES: [usize; 8] = [1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20, 4 << 20, 10 << 20];
/// The approximate size of one state of a compiled pattern.
const STATE_BYTES: usize = 16;

/// The size of a compiled pattern, as upper estimates.
pub struct RegexSize {
    pub bytes: usize,
    /// The number of states that can be active at one position of a string.
    pub states: usize,
}

impl RegexSize {
    /// Errors: `InvalidStatement` for an invalid pattern; `Unsupported` for one that is too large.
    pub fn of(pattern: &str, ignores_whitespace: bool) -> Result<Self> {
        let size_class = |is_unicode: bool| {
            let mut builder = regex::bytes::RegexBuilder::new(pattern);
            // Folding the case of Unicode classes is slow, and hardly changes their size.
            builder.unicode(is_unicode).case_insensitive(!is_unicode).ignore_whitespace(ignores_whitespace);
            for bytes in SIZES {
                match builder.size_limit(bytes).build() {
                    Ok(_) => return Ok(bytes),
                    Err(regex::Error::CompiledTooBig(_)) => {}
                    Err(_) => return Err(invalid_pattern()),
                }
            }
            Err(Error::new(Code::Unsupported, "its regular expression is too large"))
        };
        let bytes = size_class(true)?;
        // A Unicode class such as `\w` has hundreds of states, but only one of them is active at a time.
        Ok(Self { bytes, states: size_class(false).unwrap_or(bytes) / STATE_BYTES })
    }
}

fn invalid_pattern() -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_REGULAR_EXPRESSION, "invalid regular expression or flags")
}
