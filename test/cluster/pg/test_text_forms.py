"""`convert` and IS NORMALIZED, which the parser has forms of its own for, work in each place of an expression."""

from harness.errors import expect_error
from pg.comparison import assert_same, execute_in_both

DECOMPOSED = "'e' || chr(769)"


def test_convert(pair):
    execute_in_both(
        pair, r"CREATE TABLE t (id int PRIMARY KEY, convert bytea DEFAULT convert('\xe9', 'LATIN1', 'UTF8'))"
    )
    assert_same(
        pair,
        [
            "INSERT INTO t (id) VALUES (1)",
            "SELECT convert, convert(convert, 'UTF8', 'LATIN1') FROM t",
            "SELECT convert, pg_catalog.CONVERT (convert, 'UTF8', 'WIN1251') FROM t",
            "SELECT convert(convert((ARRAY[convert, NULL])[1], 'UTF8', 'LATIN1'), 'LATIN1', 'UTF8') FROM t",
            "SELECT q.convert FROM (SELECT convert('a', 'UTF8', 'LATIN1')) q",
            "SELECT convert('a', 'UTF8', ",
            "CREATE VIEW v AS SELECT convert(convert, 'UTF8', 'LATIN1') AS latin FROM t",
            "SELECT * FROM v",
        ],
    )


def test_is_normalized(pg_cluster, pair):
    forms = [f"s IS {it} NORMALIZED" for it in ["", "NOT", "NFC", "NFD", "NOT NFKC", "NFKD"]]
    assert_same(
        pair,
        [
            "CREATE TABLE t (id int PRIMARY KEY, s text, composed text CHECK (composed IS NORMALIZED))",
            f"INSERT INTO t VALUES (1, 'é', 'é'), (2, {DECOMPOSED}, NULL), (3, 'ﬁ', 'ﬁ'), (4, NULL, '')",
            f"UPDATE t SET composed = {DECOMPOSED} WHERE id = 1",
            f"SELECT {', '.join(forms)}, s || 'a' IS NFD NORMALIZED AND id > 1 FROM t ORDER BY id",
            "CREATE VIEW v AS SELECT id, s IS NFD NORMALIZED FROM t",
            "SELECT is_normalized FROM v ORDER BY id",
            "CREATE FUNCTION f(s text) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN s IS NOT NFKD NORMALIZED; END'",
            "SELECT f(s) FROM t ORDER BY id",
        ],
    )
    expect_error("UNSUPPORTED", pg_cluster[0].sql, "SELECT 'a' IS NORMALIZED")
