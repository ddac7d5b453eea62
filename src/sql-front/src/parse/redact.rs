//! Rewrites SQL text without its values, for statement statistics and the slow-query log.
//!
//! `SELECT a /* 7 */ FROM t WHERE b = -5 AND c IN ('x', $1)` becomes `SELECT a FROM t WHERE b = ? AND c IN (?, ...)`.
//!
//! The text is read with the parser's tokenizer. Only words and operators are copied, so a kind of literal that this
//! file does not know is removed too.

use super::secrets::{BEFORE_PASSWORD, LexedSql};
use sqlparser::tokenizer::Token;
use xxhash_rust::xxh3::Xxh3;

/// The rest of a longer text is ignored, which bounds the time and the size of the result.
const READ_BYTES_MAX: usize = 8 << 10;
/// The most tokens in an item of a list that is shortened, as in `CAST(? AS VARCHAR(?))`.
const ITEM_PIECES_MAX: usize = 12;
const VALUE: &str = "?";
const ELLIPSIS: &str = "...";

/// SQL text without literals, parameters and comments.
#[derive(Debug)]
pub struct RedactedText {
    pub text: String,
    /// Equal for texts that differ only in white space and in the case of unquoted words, on every instance.
    pub fingerprint: u64,
}

#[derive(Clone, Copy)]
struct Piece<'t> {
    text: &'t str,
    follows_space: bool,
}

/// The tokens of the result so far.
#[derive(Default)]
struct Pieces<'t> {
    all: Vec<Piece<'t>>,
    /// The positions of the brackets that are still open.
    open: Vec<usize>,
}

/// Returns None if a literal or a comment is not closed: values and words then cannot be told apart.
pub fn redact(text: &str) -> Option<RedactedText> {
    let read = &text[..text.floor_char_boundary(READ_BYTES_MAX)];
    let (lexed, is_cut) = (LexedSql::new(read), read.len() < text.len());
    if lexed.end < read.len() && !is_cut {
        return None;
    }
    // The last token of a cut text may be incomplete.
    let mut count = lexed.tokens.len().saturating_sub(usize::from(is_cut));
    if lexed.is_about_users(0) {
        // A password without quotes, or with wrong ones, looks like words.
        let keyword = (0..count).find(|at| lexed.is_any(*at, &BEFORE_PASSWORD) || lexed.literal(*at).is_some());
        count = keyword.map_or(count, |at| at + 1);
    }
    let (mut pieces, mut end, savepoint) = (Pieces::default(), 0, savepoint_position(&lexed));
    for (at, range) in lexed.ranges[..count].iter().enumerate() {
        let (source, follows_space) = (&read[range.clone()], range.start > end);
        end = range.end;
        let follows_number = !follows_space && at > 0 && matches!(lexed.tokens[at - 1].token, Token::Number(..));
        match lexed.tokens[at].token {
            _ if Some(at) == savepoint => pieces.push_value(follows_space),
            // The rest of a number such as `0b101`.
            Token::Word(_) if follows_number => {}
            Token::Word(_) if !(lexed.is_any(at, &["null", "true", "false"]) && pieces.expects_operand(0)) => {
                pieces.all.push(Piece { text: source, follows_space });
            }
            _ if source.bytes().all(|byte| byte.is_ascii_punctuation() && !b"'\"$?".contains(&byte)) => {
                pieces.push_operator(Piece { text: source, follows_space });
            }
            _ => pieces.push_value(follows_space),
        }
    }
    if is_cut || count < lexed.tokens.len() {
        pieces.end_with_ellipsis();
    }
    Some(pieces.finish())
}

/// The position of a savepoint's name. It counts as a value, because drivers generate a new one for each savepoint.
fn savepoint_position(lexed: &LexedSql<'_>) -> Option<usize> {
    let has_name = lexed.is_any(0, &["savepoint", "release"])
        || lexed.is_any(0, &["rollback"]) && (1..=2).any(|at| lexed.is_any(at, &["to"]));
    lexed.tokens.iter().rposition(|it| it.token != Token::SemiColon).filter(|_| has_name)
}

impl<'t> Pieces<'t> {
    /// The text of the piece that is `back` positions before the last one.
    fn last(&self, back: usize) -> &'t str {
        self.all.iter().rev().nth(back).map_or("", |piece| piece.text)
    }

    /// Whether that piece is an operator or an opening bracket.
    fn expects_operand(&self, back: usize) -> bool {
        self.last(back).ends_with(['(', '[', ',', '=', '<', '>', '+', '-', '/'])
    }

    fn push_value(&mut self, mut follows_space: bool) {
        if self.last(0) == "-" && self.expects_operand(1) {
            follows_space = self.all.pop().is_some_and(|sign| sign.follows_space);
        }
        self.all.push(Piece { text: VALUE, follows_space });
    }

    fn push_operator(&mut self, piece: Piece<'t>) {
        self.all.push(piece);
        match piece.text {
            "(" | "[" => self.open.push(self.all.len() - 1),
            ")" | "]" => {
                let Some(start) = self.open.pop() else { return };
                self.shorten_list(start, self.all.len() - 1);
                self.drop_repeated_row(start);
            }
            _ => {}
        }
    }

    /// Replaces the items after the first with an ellipsis if all are alike, in `IN (...)` and `ARRAY[...]`.
    fn shorten_list(&mut self, start: usize, end: usize) {
        let keyword = start.checked_sub(1).map_or("", |at| self.all[at].text);
        let is_list = ["in", "array"].iter().any(|known| keyword.eq_ignore_ascii_case(known));
        let list = &self.all[start + 1..end];
        let first_comma = list.iter().take(ITEM_PIECES_MAX + 1).position(|piece| piece.text == ",");
        let Some(step) = first_comma.filter(|_| is_list).map(|at| at + 1) else { return };
        let mut pairs = list.iter().zip(&list[step..]);
        if (list.len() + 1).is_multiple_of(step) && pairs.all(|(one, next)| one.text == next.text) {
            self.all.splice(start + 1 + step..end, [Piece { text: ELLIPSIS, follows_space: true }]);
        }
    }

    /// Replaces a row that repeats the one before it with an ellipsis, as in `VALUES (?, ?), (?, ?)`.
    fn drop_repeated_row(&mut self, start: usize) {
        let (before, row) = self.all.split_at(start);
        let (previous, has_ellipsis) = match before {
            [previous @ .., Piece { text: ",", .. }, Piece { text: ELLIPSIS, .. }, Piece { text: ",", .. }] => {
                (previous, true)
            }
            [previous @ .., Piece { text: ",", .. }] => (previous, false),
            _ => return,
        };
        let mut pairs = previous.iter().rev().zip(row.iter().rev());
        if previous.len() >= row.len() && pairs.all(|(one, other)| one.text == other.text) {
            self.all.truncate(start - usize::from(has_ellipsis));
            self.all.extend((!has_ellipsis).then_some(Piece { text: ELLIPSIS, follows_space: true }));
        }
    }

    /// Marks the text as incomplete. An unfinished list is dropped, so that the result does not depend on the lengths
    /// of the values.
    fn end_with_ellipsis(&mut self) {
        let is_part_of_list = |piece: &&Piece<'t>| matches!(piece.text, VALUE | ELLIPSIS | "," | "(" | "-");
        let kept = self.all.len() - self.all.iter().rev().take_while(is_part_of_list).count();
        self.all.truncate(kept);
        self.all.push(Piece { text: ELLIPSIS, follows_space: true });
    }

    fn finish(mut self) -> RedactedText {
        self.all.pop_if(|last| last.text == ";");
        let (mut text, mut hash) = (String::new(), Xxh3::new());
        for piece in self.all {
            if piece.follows_space && !text.is_empty() {
                text.push(' ');
            }
            text.push_str(piece.text);
            match piece.text.starts_with('"') {
                true => hash.update(piece.text.as_bytes()),
                false => hash.update(piece.text.to_ascii_lowercase().as_bytes()),
            }
            hash.update(b" ");
        }
        RedactedText { text, fingerprint: hash.digest() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn shown(text: &str) -> String {
        redact(text).unwrap().text
    }

    #[test]
    fn every_kind_of_literal_is_removed() {
        for literal in [
            "7",
            "-7",
            "1.5",
            ".5",
            "1e-5",
            "0x1F",
            "0b101",
            "123456789012345678901234567890",
            "'it''s'",
            "'!'",
            "E'a\\' b'",
            "U&'d\\0061t'",
            "N'x'",
            "X'ff'",
            "$$ a 'b' $$",
            "$$!$$",
            "$tag$ $$ $tag$",
            "NULL",
            "true",
            "$1",
            "?",
        ] {
            assert_eq!(shown(&format!("SELECT 1 WHERE a = {literal} OR b")), "SELECT ? WHERE a = ? OR b", "{literal}");
        }
    }

    #[test]
    fn words_stay_and_comments_go() {
        let text = "-- a\nSELECT t1.\"it's 5\", a - 1, count(*) /* b /* c */ d */\n  FROM t1 WHERE a IS NOT NULL;";
        assert_eq!(shown(text), "SELECT t1.\"it's 5\", a - ?, count(*) FROM t1 WHERE a IS NOT NULL");
    }

    #[test]
    fn the_fingerprint_ignores_layout_and_the_case_of_unquoted_words() {
        let of = |text| redact(text).unwrap().fingerprint;
        assert_eq!(of("select a from t where a=1"), of("SELECT A\nFROM t WHERE a = $1;"));
        assert_ne!(of("SELECT \"a\" FROM t"), of("SELECT \"A\" FROM t"));
        assert_ne!(of("SELECT a b FROM t"), of("SELECT ab FROM t"));
    }

    #[test]
    fn lists_of_any_length_are_shortened() {
        for (text, expected) in [
            ("a IN (1)", "a IN (?)"),
            ("a IN (1, 2)", "a IN (?, ...)"),
            ("a in (1,-2,'3') AND f(1, 2)", "a in (?, ...) AND f(?, ?)"),
            ("ARRAY[1, 2, 3]", "ARRAY[?, ...]"),
            ("a IN (1, b)", "a IN (?, b)"),
            ("a IN ($1::uuid, $2::uuid, $3::uuid)", "a IN (?::uuid, ...)"),
            ("a IN (CAST(1 AS TEXT), CAST(2 AS TEXT))", "a IN (CAST(? AS TEXT), ...)"),
            ("a IN (DATE '2020-01-01', DATE '2020-01-02')", "a IN (DATE ?, ...)"),
            ("a IN (1 + 2, 3)", "a IN (? + ?, ?)"),
            ("(a, b) IN ((1, 2), (3, 4), (5, 6))", "(a, b) IN ((?, ?), ...)"),
            ("VALUES (1, 'a'), (2, NULL)", "VALUES (?, ?), ..."),
            ("VALUES (1, now()), (2, now()), (3, now()) RETURNING a", "VALUES (?, now()), ... RETURNING a"),
            ("VALUES (1, a), (2, b)", "VALUES (?, a), (?, b)"),
        ] {
            assert_eq!(shown(text), expected);
        }
    }

    #[test]
    fn the_name_of_a_savepoint_is_a_value() {
        for statement in ["SAVEPOINT", "RELEASE", "release savepoint", "ROLLBACK TO", "ROLLBACK WORK TO SAVEPOINT"] {
            for name in ["s1", "\"s1403_x2\";", "savepoint"] {
                assert_eq!(shown(&format!("{statement} {name}")), format!("{statement} ?"));
            }
        }
        assert_eq!(shown("ROLLBACK AND CHAIN"), "ROLLBACK AND CHAIN");
    }

    #[test]
    fn a_long_text_is_cut_in_the_same_way_whatever_its_values() {
        for padding in 0..24 {
            let rows = format!("({}1, -2, '\u{e9} x'){}", "1".repeat(padding), ", (1, -2, '\u{e9} x')".repeat(2_000));
            assert_eq!(shown(&format!("INSERT INTO t VALUES {rows}")), "INSERT INTO t VALUES (?, ?, ?) ...");
        }
        let long = format!("UPDATE t SET a = 1, b = '{}'", "hush ".repeat(5_000));
        assert_eq!(shown(&long), "UPDATE t SET a = ?, b ...");
    }

    #[test]
    fn passwords_never_appear() {
        assert_eq!(shown("CREATE USER ann PASSWORD 'hush' LOGIN"), "CREATE USER ann PASSWORD ...");
        for text in [
            "ALTER USER ann PASSWORD hush",
            "ALTER USER ann PASSWORD \"hush\"",
            "ALTER USER ann PASWORD 'a'hush'b'",
            "BEGIN; CREATE USER ann IDENTIFIED BY hush; END",
            "DO $$ BEGIN CREATE USER ann PASSWORD hush; END $$",
        ] {
            assert!(!shown(text).contains("hush"), "{}", shown(text));
        }
        assert!(redact("SELECT 'it's hush'").is_none());
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "(IN |VALUES |PASSWORD |[(),'\"$?;.-]|\\[|\\]|1|\u{e4}|/\\*|--|\n| ){0,24}") {
            let _ = redact(&text);
        }

        #[test]
        fn the_content_of_a_string_never_appears(value in "\\PC{0,12}") {
            let text = format!("SELECT a FROM t WHERE b = '{}' AND c", value.replace('\'', "''"));
            prop_assert_eq!(shown(&text), "SELECT a FROM t WHERE b = ? AND c");
        }
    }
}
