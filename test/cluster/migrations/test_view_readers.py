"""Views follow the renames of what they read, and hold only the columns that they read."""

import pytest

from migrations.sessions import connect, sqlstate
from migrations.side_by_side import compare, in_both_modes
from pg.waits import Background, value

SETUP = """CREATE TABLE t (id INT PRIMARY KEY, spare TEXT, a INT, code TEXT, tags INT[])
CREATE TABLE u (id INT PRIMARY KEY, b INT, a INT, spare TEXT)
INSERT INTO t VALUES (1, 'x', 10, '7', '{1,2}'), (2, 'y', 20, '8', '{3}'), (3, 'z', NULL, '9', NULL)
INSERT INTO u VALUES (1, 20, 10, 'p'), (4, 10, 40, 'q')
CREATE FUNCTION twice(n INT) RETURNS INT LANGUAGE sql RETURN n * 2
CREATE FUNCTION upto(n INT) RETURNS SETOF INT LANGUAGE plpgsql AS 'BEGIN RETURN NEXT n; RETURN NEXT 0; END'"""
# Each reads t.a, and neither t.spare nor t.code.
QUERIES = [
    "SELECT a FROM t",
    "SELECT id AS b, a FROM t ORDER BY a DESC NULLS LAST LIMIT 2",
    "SELECT id FROM t ORDER BY a LIMIT 1",
    "SELECT * FROM (SELECT a, id AS b FROM t) t WHERE a > 10",
    "SELECT a, b, u.spare FROM t FULL JOIN u USING (a)",
    "SELECT x.a, y.a AS other FROM t x JOIN t y ON x.a < y.a",
    "SELECT third FROM t AS s (first, second, third)",
    "SELECT b FROM u WHERE EXISTS (SELECT 1 FROM t WHERE a = b AND t.id = 2)",
    "SELECT b FROM u WHERE EXISTS (SELECT * FROM (SELECT a FROM t) s WHERE a = b)",
    "SELECT (SELECT max(a) FROM u t), a FROM t",
    "SELECT a FROM t UNION SELECT a FROM u UNION ALL SELECT a + 1 FROM t ORDER BY a LIMIT 4",
    "WITH renamed AS (SELECT 1 AS n) SELECT a, n FROM t, renamed",
    "WITH t AS (SELECT a + 1 AS a, 'w' AS spare FROM t) SELECT * FROM t",
    "WITH RECURSIVE r (n) AS (SELECT a FROM t UNION ALL SELECT n + 5 FROM r WHERE n < 20) SELECT n FROM r",
    "SELECT id, a, count(*) FROM t GROUP BY id HAVING sum(a) > 0",
    "SELECT a, count(*) AS b FROM t GROUP BY ROLLUP (a)",
    "SELECT DISTINCT ON (a) a, sum(id) OVER w FROM t WINDOW w AS (ORDER BY a) ORDER BY a",
    "SELECT a, tag, n FROM t, unnest(tags) WITH ORDINALITY AS e (tag, n)",
    "SELECT a, unnest(tags) AS b FROM t",
    "SELECT twice(a), n FROM t, upto(a) n",
    "SELECT s.b FROM t, LATERAL (SELECT b FROM u WHERE b = t.a) s",
    "SELECT array_agg(a ORDER BY a), ARRAY(SELECT a FROM t ORDER BY a DESC) FROM t",
]
MIGRATION = """ALTER TABLE t DROP COLUMN a -- 2BP01
ALTER TABLE t ALTER a TYPE TEXT -- 0A000
ALTER TABLE t DROP COLUMN spare, ALTER code TYPE INT USING code::int
ALTER TABLE t RENAME a TO b
ALTER TABLE t RENAME code TO a
ALTER TABLE t RENAME TO renamed
CREATE TABLE t (id INT PRIMARY KEY, a INT)
ALTER TABLE v0 RENAME TO first
ALTER TABLE renamed RENAME b TO t
ALTER TABLE renamed DROP COLUMN a

DROP TABLE t
DROP TABLE renamed -- 2BP01
DROP VIEW first -- 2BP01
UPDATE renamed SET t = t + 10"""
VIEWS = "SELECT viewname::text FROM pg_views WHERE schemaname = 'side'"


@pytest.mark.sampled(every=2)
@in_both_modes
def test_views_keep_their_rows_through_renames_and_drops(cluster, server, in_transaction):
    views = "".join(f"\nCREATE VIEW v{at} AS {query}" for at, query in enumerate([*QUERIES, "SELECT * FROM v0"]))
    compare(cluster, server, f"{SETUP}{views}\n\n{MIGRATION}", in_transaction)
    with connect(cluster[0]) as db:
        db.execute("SET search_path = ''")
        for name, text in db.execute("SELECT viewname, definition FROM pg_views WHERE schemaname = 'side'").fetchall():
            assert sorted(db.execute(text), key=str) == sorted(db.execute(f"TABLE side.{name}"), key=str), text


@in_both_modes
def test_cascade_drops_only_the_views_that_read_the_column(cluster, server, in_transaction):
    script = f"""{SETUP}
CREATE VIEW base AS SELECT id, a FROM t
CREATE VIEW above AS SELECT t.a FROM base, t
CREATE VIEW beside AS SELECT t.id FROM base, t
CREATE VIEW kept AS SELECT code FROM t

ALTER TABLE t DROP COLUMN a CASCADE

{VIEWS}"""
    compare(cluster, server, script, in_transaction)


@in_both_modes
def test_models_are_replaced_by_renames(cluster, server, in_transaction):
    script = f"""{SETUP}
CREATE VIEW staged AS SELECT id, a FROM t
CREATE VIEW report AS SELECT sum(a) FROM staged

CREATE TABLE t_new AS SELECT id, a + 1 AS a FROM t
ALTER TABLE t RENAME TO t_old; ALTER TABLE t_new RENAME TO t
CREATE VIEW staged_new AS SELECT id, a FROM t
ALTER TABLE staged RENAME TO staged_old
ALTER TABLE staged_new RENAME TO staged
TABLE report
DROP TABLE t_old CASCADE

{VIEWS}"""
    compare(cluster, server, script, in_transaction)


@pytest.mark.parametrize("change, state", [("RENAME v TO n", None), ("RENAME TO w", None), ("DROP COLUMN v", "2BP01")])
def test_a_change_takes_a_view_into_account_that_it_has_waited_for(sessions, change, state):
    first, second, observer, _ = sessions
    first.execute("BEGIN; CREATE VIEW total AS SELECT sum(v) FROM t")
    waiting = Background(second, f"ALTER TABLE t {change}", observer, "relation")
    first.execute("COMMIT")
    assert getattr(waiting.future.exception(), "sqlstate", None) == state
    assert value(observer, "TABLE total") == 210


def test_the_views_of_other_users_and_sessions_follow(cluster, sessions):
    admin, other, *_ = sessions
    admin.execute("CREATE USER keeper PASSWORD 'long enough'")
    admin.execute("CREATE VIEW total AS SELECT sum(v) FROM t; GRANT SELECT ON total TO keeper")
    other.execute("CREATE TEMP VIEW own AS SELECT max(v) FROM t")
    with connect(cluster[2], user="keeper", password="long enough") as keeper:
        assert sqlstate(keeper, "ALTER TABLE t DROP COLUMN v") == "42501"
        admin.execute("ALTER TABLE t OWNER TO keeper")
        keeper.execute("ALTER TABLE t RENAME v TO n")
        keeper.execute("ALTER TABLE t RENAME TO w")
        assert (value(keeper, "TABLE total"), value(other, "TABLE own")) == (210, 20)
        keeper.execute("ALTER TABLE w DROP COLUMN n CASCADE")
    assert sqlstate(admin, "TABLE total") == sqlstate(other, "TABLE own") == "42P01"


@pytest.mark.parametrize(
    "query, change",
    [
        ("SELECT to_json(t) FROM t", "RENAME v TO n"),
        ("SELECT to_json(t) FROM t", "DROP v CASCADE"),
        ("SELECT j.id FROM (t JOIN u USING (id)) j", "DROP v CASCADE"),
    ],
)
def test_a_change_that_a_view_cannot_follow_is_refused(cluster, sessions, query, change):
    # The views of the port follow these changes.
    cluster[0].sql(f"CREATE VIEW opaque AS {query}")
    assert sqlstate(sessions[0], f"ALTER TABLE t {change}") == "2BP01"
