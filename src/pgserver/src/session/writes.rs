//! Tells the statements that only read from those that may write. A tag does not, because a query has the same one if
//! its WITH changes rows.

use postgres::command::SqlStatement;
use postgres::tag::Tag;
use postgres::words::Words;

/// Whether a statement is anything but a query that leaves all rows as they are.
pub(super) fn may_write(sql: &SqlStatement) -> bool {
    sql.tag != Tag::SELECT || sql.is_schema_change || has_change_in_with(&sql.text)
}

/// Whether the statement begins with a WITH that changes rows. No nested WITH may do that.
fn has_change_in_with(text: &str) -> bool {
    let mut words = Words::new(text);
    if !words.take("with") {
        return false;
    }
    while !words.is_at_end() {
        if !words.take_any(&["as", "materialized"]) {
            words.skip();
        } else if words.rest().starts_with('(')
            && Tag::of_data_statement(&words.skip()[1..]).is_some_and(|tag| tag != Tag::SELECT)
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_found_in_any_query_of_the_with() {
        for (text, expected) in [
            ("WITH d AS (DELETE FROM t) SELECT 1", true),
            ("with a AS (SELECT 1), b (k) AS NOT MATERIALIZED ( /* c */ update t SET v = 1) SELECT 1", true),
            ("WITH a AS(WITH b AS (SELECT 1) INSERT INTO t SELECT * FROM b) SELECT 1", true),
            ("WITH a (update) AS (SELECT 'AS (DELETE') SELECT count(update) AS delete FROM a", false),
            ("WITH a AS (WITH b AS (SELECT 1) (SELECT * FROM t FOR UPDATE)) SELECT 1", false),
            ("WITH a AS (", false),
            ("SELECT 1", false),
        ] {
            assert_eq!(has_change_in_with(text), expected, "{text}");
        }
    }
}
