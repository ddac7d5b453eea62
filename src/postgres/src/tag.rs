//! The tag with which CommandComplete names a finished statement, such as `INSERT 0 3` or `CREATE TABLE`.

use crate::words::Words;
use std::borrow::Cow;

/// Words between CREATE and the kind of object, which a tag leaves out.
const MODIFIERS: [&str; 10] =
    ["or", "replace", "recursive", "unique", "constraint", "global", "local", "temp", "temporary", "unlogged"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tag {
    pub name: Cow<'static, str>,
    /// Whether the number of rows follows the name.
    pub has_count: bool,
}

impl Tag {
    pub const SELECT: Self = Self::counting("SELECT");

    pub const fn plain(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), has_count: false }
    }

    pub const fn counting(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), has_count: true }
    }

    /// The tag of a query, INSERT, UPDATE, DELETE or MERGE; None for other statements.
    pub fn of_data_statement(text: &str) -> Option<Self> {
        let mut words = Words::new(text);
        if !words.take("with") {
            return Self::of_verb(words).or_else(|| words.take_symbol('(').then_some(Self::SELECT));
        }
        // The main statement follows the parentheses of the last common table expression.
        while !words.is_at_end() {
            let is_group = words.skip().starts_with('(');
            if let Some(tag) = Self::of_verb(words).filter(|_| is_group) {
                return Some(tag);
            }
        }
        Some(Self::SELECT)
    }

    fn of_verb(mut words: Words<'_>) -> Option<Self> {
        if words.take_any(&["select", "values", "table"]) {
            return Some(Self::SELECT);
        }
        let verbs = [("insert", "INSERT 0"), ("update", "UPDATE"), ("delete", "DELETE"), ("merge", "MERGE")];
        verbs.into_iter().find(|(verb, _)| words.take(verb)).map(|(_, name)| Self::counting(name))
    }

    /// The tag of any other statement. It matters only if the statement turns out to be valid.
    pub fn of_utility_statement(text: &str) -> Self {
        let mut words = Words::new(text);
        let verb = words.skip().to_ascii_uppercase();
        let name = match verb.as_str() {
            "CREATE" | "ALTER" | "DROP" => {
                while words.take_any(&MODIFIERS) {}
                match words.skip().to_ascii_uppercase().as_str() {
                    "TABLE" if verb == "CREATE" && has_keyword(words, "as") => return Self::SELECT,
                    "USER" | "GROUP" => format!("{verb} ROLE"),
                    "DEFAULT" => format!("{verb} DEFAULT PRIVILEGES"),
                    kind => format!("{verb} {kind}"),
                }
            }
            "GRANT" | "REVOKE" if !has_keyword(words, "on") => format!("{verb} ROLE"),
            "TRUNCATE" | "LOCK" => format!("{verb} TABLE"),
            "REASSIGN" => format!("{verb} OWNED"),
            _ => verb,
        };
        Self { name: name.into(), has_count: false }
    }
}

/// Whether the keyword occurs outside parentheses.
fn has_keyword(mut words: Words<'_>, keyword: &str) -> bool {
    while !words.is_at_end() {
        if words.skip().eq_ignore_ascii_case(keyword) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_those_of_postgresql() {
        for (text, name, has_count) in [
            ("(select 1)", "SELECT", true),
            ("/* a */ Insert INTO t VALUES (1)", "INSERT 0", true),
            ("WITH update (a) AS (SELECT ')'), b AS (SELECT 1) DELETE FROM t", "DELETE", true),
            ("WITH a AS (SELECT 1) (SELECT 1) FOR UPDATE", "SELECT", true),
            ("create unique index i ON t (a)", "CREATE INDEX", false),
            ("CREATE OR REPLACE VIEW v AS SELECT 1", "CREATE VIEW", false),
            ("CREATE RECURSIVE VIEW v (n) AS SELECT 1", "CREATE VIEW", false),
            ("CREATE CONSTRAINT TRIGGER c AFTER INSERT ON t", "CREATE TRIGGER", false),
            ("CREATE TABLE t (a int GENERATED ALWAYS AS IDENTITY)", "CREATE TABLE", false),
            ("CREATE TABLE t AS SELECT 1", "SELECT", true),
            ("DROP USER a", "DROP ROLE", false),
            ("GRANT a TO b", "GRANT ROLE", false),
            ("GRANT SELECT ON t TO b", "GRANT", false),
            ("TRUNCATE t", "TRUNCATE TABLE", false),
            ("explain select 1", "EXPLAIN", false),
        ] {
            let tag = Tag::of_data_statement(text).unwrap_or_else(|| Tag::of_utility_statement(text));
            assert_eq!((&*tag.name, tag.has_count), (name, has_count), "{text}");
        }
    }
}
