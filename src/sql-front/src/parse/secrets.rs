//! Masks passwords in SQL text, so that they never appear in errors, logs or statement lists.
//!
//! The text is read with the parser's tokenizer, so comments and literals are never mistaken for statements. It may
//! contain a password if it has a statement about users, even a mistyped one or one in the body of a block or routine:
//! `ALTER USR a PASSWORD '...'` qualifies, and a query of a column called password does not. All literals of such a
//! text are masked. Its statements stay readable, so that no statement can evade the audit by resembling one about
//! users.

use crate::parse::word_is;
use model::error::closest_name;
use model::{Code, Error};
use sql_syntax::dialect::PicodataDialect;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};
use std::ops::Range;

/// The kinds of objects whose CREATE and ALTER statements never contain a password.
const KINDS_WITHOUT_PASSWORDS: [&str; 14] = [
    "table",
    "index",
    "unique",
    "view",
    "sequence",
    "procedure",
    "function",
    "routine",
    "schema",
    "or",
    "temporary",
    "temp",
    "tier",
    "rule",
];
/// Words that a statement can follow, besides a semicolon.
const BEFORE_STATEMENT: [&str; 6] = ["begin", "then", "else", "loop", "explain", "analyze"];
/// Words that a password follows.
pub(super) const BEFORE_PASSWORD: [&str; 2] = ["password", "identified"];
/// The maximum depth at which literals are read as SQL: the body of a block, and a statement that the body builds.
const DEPTH_MAX: usize = 2;

/// SQL text with the tokens that could be read from it.
pub(super) struct LexedSql<'a> {
    text: &'a str,
    /// The tokens of `text`, without white space and comments.
    pub tokens: Vec<TokenWithSpan>,
    /// The bytes of each token.
    pub ranges: Vec<Range<usize>>,
    /// The offset at which the tokens end. It is before the end of the text when a literal or a comment is not closed.
    pub end: usize,
}

impl<'a> LexedSql<'a> {
    pub fn new(text: &'a str) -> Self {
        let mut all = Vec::new();
        let is_whole = Tokenizer::new(&PicodataDialect, &super::respelling::respell(text))
            .tokenize_with_location_into_buf(&mut all)
            .is_ok();
        let (mut chars, mut place) = (text.chars(), Location::new(1, 1));
        let mut offset = |of: Location| {
            while place < of
                && let Some(next) = chars.next()
            {
                place = if next == '\n' {
                    Location::new(place.line + 1, 1)
                } else {
                    Location::new(place.line, place.column + 1)
                };
            }
            text.len() - chars.as_str().len()
        };
        let (mut tokens, mut ranges, mut end) = (Vec::new(), Vec::new(), 0);
        for token in all {
            let range = offset(token.span.start)..offset(token.span.end);
            end = range.end;
            if !matches!(token.token, Token::Whitespace(_)) {
                tokens.push(token);
                ranges.push(range);
            }
        }
        Self { text, tokens, ranges, end: if is_whole { text.len() } else { end } }
    }

    pub fn is_any(&self, at: usize, words: &[&str]) -> bool {
        words.iter().any(|word| word_is(self.tokens.get(at), word))
    }

    /// The value of a string literal.
    pub fn literal(&self, at: usize) -> Option<&str> {
        match &self.tokens.get(at)?.token {
            Token::DollarQuotedString(quoted) => Some(&quoted.value),
            Token::SingleQuotedString(text)
            | Token::EscapedStringLiteral(text)
            | Token::UnicodeStringLiteral(text)
            | Token::NationalStringLiteral(text)
            | Token::HexStringLiteral(text) => Some(text),
            _ => None,
        }
    }

    /// Whether a literal here would be the body of a block or a routine.
    fn expects_body(&self, at: usize) -> bool {
        let follows = |distance, words: &[&str]| self.is_any(at.wrapping_sub(distance), words);
        follows(1, &["do", "as", "plpgsql"]) || follows(3, &["do"]) && follows(2, &["language"])
    }

    /// The body of a block or a routine, if this token is one.
    fn body(&self, at: usize) -> Option<&str> {
        self.literal(at).filter(|_| self.expects_body(at))
    }

    /// Whether a statement about users begins here, perhaps with a mistyped word.
    fn begins_user_statement(&self, at: usize) -> bool {
        let follows_end = at == 0 || self.tokens[at - 1].token == Token::SemiColon;
        if !follows_end && !self.is_any(at - 1, &BEFORE_STATEMENT) {
            return false;
        }
        if self.is_any(at, &["create", "alter"]) {
            return !self.is_any(at + 1, &KINDS_WITHOUT_PASSWORDS);
        }
        let is_mistyped =
            || closest_name(&self.text[self.ranges[at].clone()].to_lowercase(), ["create", "alter"]).is_some();
        self.is_any(at + 1, &["user", "role"]) && self.ranges[at].len() < 16 && is_mistyped()
    }

    pub fn is_about_users(&self, depth: usize) -> bool {
        (0..self.tokens.len()).any(|at| {
            let inner = if depth == 0 { self.body(at) } else { self.literal(at) };
            self.begins_user_statement(at)
                || self.is_any(at, &BEFORE_PASSWORD) && (self.literal(at + 1).is_some() || self.is_any(at + 1, &["by"]))
                || inner.is_some_and(|inner| depth < DEPTH_MAX && LexedSql::new(inner).is_about_users(depth + 1))
        }) || self.end < self.text.len() && self.is_any(self.tokens.len().wrapping_sub(1), &BEFORE_PASSWORD)
            || depth == 0 && self.builds_user_statement()
            || depth == 0 && self.unclosed_body().is_some_and(|body| LexedSql::new(body).is_about_users(1))
    }

    /// Whether the literals are parts of a statement that sets a password, as in a query for psql's `\gexec`.
    fn builds_user_statement(&self) -> bool {
        let literals = || (0..self.tokens.len()).filter_map(|at| self.literal(at));
        let is_any = |word: &str, known: &[&str]| known.iter().any(|it| word.eq_ignore_ascii_case(it));
        let begins = |text: &str| {
            let mut words = text.split_whitespace();
            words.next().is_some_and(|verb| is_any(verb, &["create", "alter"]))
                && words.next().is_some_and(|kind| is_any(kind, &["user", "role", "group"]))
        };
        let mut words = literals().flat_map(|text| text.split(|c: char| !c.is_ascii_alphabetic()));
        literals().any(begins) && words.any(|word| is_any(word, &BEFORE_PASSWORD))
    }

    /// The rest of a text whose last literal is not closed, without its opening quote.
    fn unclosed_body(&self) -> Option<&'a str> {
        let rest = self.text[self.end..].trim_start_matches(['E', 'e']);
        rest.strip_prefix('\'').or_else(|| Some(rest.strip_prefix('$')?.split_once('$')?.1))
    }

    /// The text with its secrets masked; adds them to `secrets`.
    fn masked(&self, is_body: bool, secrets: &mut Vec<String>) -> String {
        // A text that begins with a statement about users runs nothing else, so its whole tail can be cut off. This
        // matters because a wrongly quoted password is several tokens.
        let mut may_cut = !is_body && !self.tokens.is_empty() && self.begins_user_statement(0);
        let (mut shown, mut copied, mut end) = (String::new(), 0, self.end);
        for (at, range) in self.ranges.iter().enumerate() {
            let token = &self.tokens[at].token;
            may_cut &= *token != Token::SemiColon;
            let follows_keyword = self.is_any(at.wrapping_sub(1), &BEFORE_PASSWORD)
                && !matches!(token, Token::Placeholder(_))
                && !self.is_any(at, &["null"]);
            let is_word = matches!(token, Token::Word(_) | Token::Number(..)) && !self.is_any(at, &["by", "from"]);
            let mask = match self.body(at).filter(|_| !is_body) {
                _ if may_cut && (follows_keyword || self.literal(at).is_some()) => {
                    end = range.start;
                    break;
                }
                Some(body) => format!("$${}$$", LexedSql::new(body).masked(true, secrets)),
                None if self.literal(at).is_some() || follows_keyword && is_word => {
                    secrets.push(self.text[range.clone()].to_owned());
                    "'...'".into()
                }
                None => continue,
            };
            shown.extend([&self.text[copied..range.start], &mask]);
            copied = range.end;
        }
        shown.push_str(&self.text[copied..end]);
        if end < self.text.len() {
            secrets.push(self.text[end..].to_owned());
            shown.push_str("...");
        }
        shown
    }
}

/// Whether SQL text may contain a password, and so must not be kept after execution.
pub fn has_secret(text: &str) -> bool {
    LexedSql::new(text).is_about_users(0)
}

/// Returns the SQL text with any passwords masked. Runs in linear time.
pub fn mask_passwords(text: &str) -> String {
    let lexed = LexedSql::new(text);
    if lexed.is_about_users(0) { lexed.masked(false, &mut Vec::new()) } else { text.to_owned() }
}

/// Like `mask_passwords`, for a text that may be truncated. The literals of a body that is cut off are masked, because
/// its missing part may use one of them as a password.
pub fn mask_passwords_in_prefix(text: &str) -> String {
    let lexed = LexedSql::new(text);
    // A cut within a doubled quote makes a body look closed.
    let may_end_in_body = text.ends_with('\'') && lexed.body(lexed.tokens.len().wrapping_sub(1)).is_some();
    if may_end_in_body || lexed.is_about_users(0) {
        return lexed.masked(false, &mut Vec::new());
    }
    let Some(body) = lexed.unclosed_body().filter(|_| lexed.expects_body(lexed.tokens.len())) else {
        return text.to_owned();
    };
    let opening = &text[..text.len() - body.len()];
    match opening.ends_with('$') {
        true => format!("{opening}{}", LexedSql::new(body).masked(true, &mut Vec::new())),
        // The quotes within such a body are escaped, so its literals would be misread.
        false => format!("{opening}..."),
    }
}

/// Removes the SQL excerpt from an error if the statement may contain a password.
pub fn without_excerpt(text: &str, error: Error) -> Error {
    match error.message.split_once('\n') {
        Some((first, _)) if has_secret(text) => Error { message: first.to_owned(), ..error.clone() },
        _ => error,
    }
}

/// Like `without_excerpt`, for a parser error, which also quotes the unexpected token.
pub fn mask_parse_error(text: &str, error: Error) -> Error {
    // This error quotes no token, and its SQL text may be too long to tokenize.
    if error.code == Code::LimitExceeded {
        return without_excerpt(text, error);
    }
    let (lexed, mut secrets) = (LexedSql::new(text), Vec::new());
    if !lexed.is_about_users(0) {
        return error;
    }
    let shown = lexed.masked(false, &mut secrets);
    let first = error.message.lines().next().unwrap_or_default();
    // Any part between quotes or spaces may be the password, and the error may quote it.
    let is_named = |part: &str| part.len() > 1 && !is_word(part) && first.contains(part);
    let mut parts = secrets.iter().flat_map(|secret| secret.split(|c: char| "'\"$".contains(c) || c.is_whitespace()));
    let message = match parts.any(is_named) {
        true => format!("the statement is not valid: {}", shown.trim().chars().take(200).collect::<String>()),
        false => first.to_owned(),
    };
    Error { message, ..error }
}

/// Whether this is a keyword of user statements, which errors may mention.
fn is_word(part: &str) -> bool {
    const WORDS: [&str; 20] = [
        "using",
        "scram-sha-256",
        "login",
        "nologin",
        "null",
        "with",
        "in",
        "role",
        "password",
        "user",
        "to",
        "rename",
        "superuser",
        "createrole",
        "createdb",
        "noinherit",
        "replication",
        "bypassrls",
        "valid",
        "connection",
    ];
    WORDS.iter().any(|word| word.eq_ignore_ascii_case(part))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn passwords_are_masked() {
        for (text, as_shown) in [
            ("CREATE USER a PASSWORD 'x' LOGIN", "CREATE USER a PASSWORD ..."),
            ("ALTER USER a PASSWORD x!y; z", "ALTER USER a PASSWORD ..."),
            ("ALTER USER a PASSWORD 'x", "ALTER USER a PASSWORD ..."),
            ("/* \u{e4}; */ ALTER\r\n  USR a PASWORD $$x$$", "/* \u{e4}; */ ALTER\r\n  USR a PASWORD ..."),
            ("SELECT format('ALTER USER %I PASSWORD %L', a, 'x')", "SELECT format('...', a, '...')"),
            ("SELECT 'create role ' || a || ' password ''x'''", "SELECT '...' || a || '...'"),
            ("CRATE USER a PASSWORD x", "CRATE USER a PASSWORD ..."),
            ("EXPLAIN CREATE USER a PASSWORD 'x'", "EXPLAIN CREATE USER a PASSWORD '...'"),
            ("BEGIN; CREATE USER a IDENTIFIED BY 'x'; END", "BEGIN; CREATE USER a IDENTIFIED BY '...'; END"),
            ("DO $b$ BEGIN CREATE USER a PASSWORD 'x'; END $b$", "DO $$ BEGIN CREATE USER a PASSWORD '...'; END $$"),
            ("DO $$ BEGIN CREATE USER a PASSWORD 'x'; END", "DO ..."),
            (r"DO E'BEGIN ALTER USER a PASSWORD \'x\'; END", "DO ..."),
            ("DO 'BEGIN ALTER USER a PASSWORD ''x''; END'", "DO $$BEGIN ALTER USER a PASSWORD '...'; END$$"),
            (
                "DO $$ BEGIN EXECUTE format('CREATE USER a PASSWORD %L', 'x'); END $$",
                "DO $$ BEGIN EXECUTE format('...', '...'); END $$",
            ),
        ] {
            assert_eq!(mask_passwords(text), as_shown);
            assert!(has_secret(text), "{text}");
        }
        assert!(!mask_passwords("\u{feff}CREATE USER a PASSWORD 'geheim'").contains("geheim"));
    }

    #[test]
    fn statements_without_passwords_are_not_masked() {
        for text in [
            "SELECT password, created FROM users WHERE role = 'x'",
            "SELECT role FROM t WHERE a = 'x'",
            "CREATE TABLE users (password TEXT DEFAULT 'x')",
            "ALTER TABLE t ALTER role SET DEFAULT 'x'; DROP TABLE u",
            "/* old; create them later */ DELETE FROM t",
            "DELETE FROM t WHERE a = '; create x y' OR true",
            "WITH role AS (SELECT 'x') DELETE FROM t",
            "UPDATE role SET a = 'x'",
            "ALTER USER a NOLOGIN PASSWORD NULL",
            "CREATE USER a PASSWORD $1",
            "ALTER",
            "",
        ] {
            assert_eq!(mask_passwords(text), text);
        }
    }

    #[test]
    fn no_prefix_of_a_block_shows_its_password() {
        for text in [
            "DO $b$ DECLARE p text := 'qq'; BEGIN EXECUTE format('ALTER USER a PASSWORD %L', p); END $b$",
            "DO 'DECLARE p text := ''qq''; BEGIN EXECUTE format(''ALTER USER a PASSWORD %L'', p); END'",
        ] {
            for shown in (0..=text.len()).map(|end| mask_passwords_in_prefix(&text[..end])) {
                assert!(!shown.contains('q'), "{shown}");
            }
        }
        assert_eq!(mask_passwords_in_prefix("DO $$ BEGIN CALL p('x'); DEL"), "DO $$ BEGIN CALL p('...'); DEL");
        assert_eq!(mask_passwords_in_prefix("SELECT 'a', 'b"), "SELECT 'a', 'b");
    }

    #[test]
    fn masking_does_not_hide_later_statements() {
        let text = "DO $$ BEGIN PERFORM CASE WHEN true THEN alter END, password 'x' FROM q; DELETE FROM t; END $$";
        assert!(mask_passwords(text).contains("FROM q; DELETE FROM t;"), "{}", mask_passwords(text));
    }

    #[test]
    fn errors_do_not_contain_the_password() {
        let text = "ALTER USER a PASSWORD 'geheim' geheim2";
        let error = |message: &str| Error::new(Code::Syntax, message);
        let with_excerpt = "odd at line 1\n  ALTER USER a PASSWORD 'geheim'\n ^";
        assert_eq!(mask_parse_error(text, error(with_excerpt)).message, "odd at line 1");
        assert_eq!(without_excerpt(text, error(with_excerpt)).message, "odd at line 1");
        assert!(!mask_parse_error(text, error("expected the end, found 'geheim'")).message.contains("geheim"));
        assert_eq!(mask_parse_error(text, error("there is no role \"a\"")).message, "there is no role \"a\"");
    }

    proptest! {
        #[test]
        fn any_text_can_be_masked(text in "(CREATE |USER |PASSWORD |DO |'|\\$\\$|\"|;|/\\*|\\*/|--|\r|\n|\u{e4}|x ){0,14}") {
            prop_assert!(has_secret(&text) || mask_passwords(&text) == text);
            prop_assert!(mask_passwords(&text).len() <= 4 * text.len() + 3);
        }
    }
}
