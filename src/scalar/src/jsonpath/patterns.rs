//! The regular expressions of `like_regex`, with the flags of XQuery.

use super::tokens::syntax_error;
use crate::regex_size::RegexSize;
use model::{Code, Error, Result, sqlstate};
use regex::{Regex, RegexBuilder};

/// The flags, in the order of the normal form.
const FLAGS: &str = "ismxq";

pub struct Pattern {
    pub text: String,
    pub flags: String,
    pub regex: Regex,
    pub size: RegexSize,
}

impl Pattern {
    /// Errors: `Syntax` for an unknown flag; `Unsupported` for the flag `x` and a very large pattern;
    /// `InvalidStatement` for an invalid pattern.
    pub fn new(text: String, flags: &str) -> Result<Self> {
        if let Some(unknown) = flags.chars().find(|flag| !FLAGS.contains(*flag)) {
            return Err(syntax_error(&format!("like_regex has no flag \"{unknown}\"")));
        }
        let flags: String = FLAGS.chars().filter(|flag| flags.contains(*flag)).collect();
        let [ignores_case, is_dot_all, is_multi_line, is_expanded, is_quoted] =
            ['i', 's', 'm', 'x', 'q'].map(|flag| flags.contains(flag));
        if is_expanded && !is_quoted {
            return Err(Error::new(Code::Unsupported, "the flag x of like_regex is not supported"));
        }
        let translated = if is_quoted { regex::escape(&text) } else { translate(&text, is_dot_all) };
        let mut builder = RegexBuilder::new(&translated);
        builder.case_insensitive(ignores_case).dot_matches_new_line(is_dot_all).multi_line(is_multi_line);
        let regex = builder.build().map_err(|_| {
            let message = "the regular expression of like_regex is invalid or too large";
            Error::precise(Code::InvalidStatement, sqlstate::INVALID_REGULAR_EXPRESSION, message)
        })?;
        Ok(Self { size: RegexSize::of(&translated, false)?, text, flags, regex })
    }
}

/// Rewrites the parts of PostgreSQL's syntax that the crate `regex` reads differently.
fn translate(pattern: &str, is_dot_all: bool) -> String {
    let (mut out, mut chars) = (String::new(), pattern.chars().peekable());
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('b') => out.push_str(r"\x08"),
                Some('B') => out.push_str(r"\\"),
                Some('m') => out.push_str(r"\b{start}"),
                Some('M') => out.push_str(r"\b{end}"),
                Some('y') => out.push_str(r"\b"),
                Some('Y') => out.push_str(r"\B"),
                Some('Z') => out.push_str(r"\z"),
                Some(sign @ ('<' | '>')) => out.push(sign),
                other => out.extend(std::iter::once('\\').chain(other)),
            },
            // Like the dot, a negated class matches a newline only with the flag `s`.
            '[' if !is_dot_all && chars.next_if_eq(&'^').is_some() => {
                out.push_str(r"[^\n");
                out.extend(matches!(chars.peek(), Some(']' | '-')).then_some('\\'));
            }
            other => out.push(other),
        }
    }
    out
}
