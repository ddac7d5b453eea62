//! Each keyword of the parser that PostgreSQL does not reserve is an ordinary name.

use crate::parse::parse;
use crate::statement::Statement;
use sqlparser::keywords::ALL_KEYWORDS;

const RESERVED_IN_POSTGRES: &str = "
all analyse analyze and any array as asc asymmetric authorization binary both case cast check collate collation column
concurrently constraint create cross current_catalog current_date current_role current_schema current_time
current_timestamp current_user default deferrable desc distinct do else end except false fetch for foreign freeze from
full grant group having ilike in initially inner intersect into is isnull join lateral leading left like limit
localtime localtimestamp natural not notnull null offset on only or order outer overlaps placing primary references
returning right select session_user similar some symmetric table tablesample then to trailing true union unique user
using variadic verbose when where window with
";

/// `@` stands for the name.
const STATEMENTS: &[&str] = &[
    "SELECT @ FROM t",
    "SELECT DISTINCT @, a, @ + 1, @ - 1, @ * 2, @::text, @[1], abs(@), @ AS b, @ \"B\" FROM t",
    "SELECT t.@, t.@ - 1, @.a, @.*, 1 AS @ FROM @",
    "SELECT 1 FROM t WHERE @ = 1 AND @ IN (@) AND (@) IS NULL AND NOT @ GROUP BY @ ORDER BY @ DESC",
    "SELECT CASE @ WHEN @ THEN @ ELSE @ END, sum(@) OVER (PARTITION BY @ ORDER BY @) FROM t",
    "SELECT a @, b @ FROM t",
    "SELECT 1 FROM t @, (SELECT 1) @, (SELECT 1) AS @ (a), @ u JOIN v @ USING (@) JOIN @ ON true",
    "WITH a AS (SELECT 1), @ (@) AS (SELECT 1) SELECT 1 FROM @ WHERE a",
    "INSERT INTO @ (@, a) VALUES (1, 2) ON CONFLICT (@) DO UPDATE SET @ = excluded.@ + 1 RETURNING @",
    "UPDATE @ SET @ = @ + 1 WHERE @ > 0",
    "DELETE FROM @ WHERE @ < 0",
    "CREATE TABLE @ (@ INT CHECK (@ + 1 > 0), PRIMARY KEY (@))",
    "CREATE INDEX ON @ (@)",
    "ALTER TABLE @ ADD COLUMN @ INT",
];

/// The text of a query, or an empty text for another statement; None for an error.
fn reading(statement: &str, name: &str) -> Option<String> {
    Some(match parse(&statement.replace('@', name)).ok()?.statement {
        Statement::Query(query) => query.to_string(),
        _ => String::new(),
    })
}

#[test]
fn unreserved_keywords_are_names() {
    let is_name = |word: &String| !word.contains('-') && !RESERVED_IN_POSTGRES.split_whitespace().any(|it| it == word);
    let names: Vec<String> = ALL_KEYWORDS.iter().map(|word| word.to_lowercase()).filter(is_name).collect();
    let mut misread = Vec::new();
    for statement in STATEMENTS {
        let plain = reading(statement, "plain_name").expect(statement);
        let wrong = names.iter().filter(|name| reading(statement, name) != Some(plain.replace("plain_name", name)));
        misread.extend(wrong.map(|name| statement.replace('@', name)));
    }
    assert!(misread.is_empty(), "{misread:#?}");
}
