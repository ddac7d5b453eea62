"""RETURN and BEGIN ATOMIC bodies follow the renames of what they use, or the rename warns."""

import pytest

from migrations.sessions import connect, sqlstate
from migrations.side_by_side import compare, in_both_modes
from pg.waits import Background, value

SETUP = """CREATE TABLE t (id INT PRIMARY KEY, a INT, tags INT[])
CREATE TABLE u (id INT PRIMARY KEY, b INT)
INSERT INTO t VALUES (1, 10, '{1,2}'), (2, 20, '{3}'), (3, NULL, NULL)
INSERT INTO u VALUES (1, 20), (4, 10)
CREATE VIEW v AS SELECT id, a FROM t"""
# Each is the body of a function with the parameter b, which is also the new name of t.a.
QUERIES = [
    "SELECT a + b FROM t",
    "SELECT t.a FROM t WHERE side.t.id = 1",
    'SELECT"a"FROM"t"WHERE a > b',
    "SELECT x.a FROM t x JOIN t AS y ON x.a < y.a",
    "SELECT a + b FROM t JOIN u ON t.id = u.id",
    "SELECT b FROM u WHERE EXISTS (SELECT 1 FROM t WHERE a = b AND t.id = 2)",
    "SELECT a FROM (SELECT * FROM (SELECT a FROM t ORDER BY a LIMIT 2) s) r",
    "SELECT a FROM (SELECT * FROM t ORDER BY a DESC NULLS LAST LIMIT 1) s",
    "SELECT second FROM t AS s (first, second)",
    "SELECT a FROM t UNION SELECT b FROM u ORDER BY a LIMIT 2",
    "WITH renamed AS (SELECT 1 AS n) SELECT a + n FROM t, renamed",
    "WITH t AS (SELECT a + 1 AS a FROM t) SELECT a FROM t",
    "WITH s AS (TABLE t) SELECT s.a FROM s",
    "SELECT DISTINCT ON (a) a FROM t GROUP BY a HAVING sum(a) > 0 ORDER BY a",
    "SELECT t.tags[1] + tags[2] + a FROM t",
    "SELECT a FROM t WHERE id = 1 FOR UPDATE OF t",
    "SELECT v.a + t.a FROM v, t",
    "INSERT INTO t (id, a) VALUES (5, b) RETURNING a",
    "INSERT INTO t (id, a) VALUES (1, b) ON CONFLICT (id) DO UPDATE SET a = t.a + excluded.a RETURNING t.a",
    "UPDATE t SET a = a + b, tags[1] = a WHERE id = 2 RETURNING a",
    "UPDATE u SET b = a FROM t WHERE t.id = u.id RETURNING u.b",
    "WITH gone AS (DELETE FROM t WHERE a IS NULL RETURNING *) SELECT coalesce(a, id) FROM gone",
    "MERGE INTO t USING u ON t.id = u.id WHEN MATCHED THEN UPDATE SET a = a + b"
    " WHEN NOT MATCHED THEN INSERT (id, a) VALUES (u.id, b); SELECT a FROM t",
]
MIGRATION = """ALTER TABLE t RENAME a TO b
ALTER TABLE t RENAME tags TO a
ALTER TABLE t RENAME TO renamed
CREATE TABLE t (id INT PRIMARY KEY, a INT)
ALTER VIEW v RENAME TO other_view; CREATE VIEW v AS SELECT 0 AS a
ALTER TABLE renamed RENAME id TO "Key\""""


def warnings_of(connection, text):
    found = []

    def handler(notice):
        found.append(notice.message_primary)

    connection.add_notice_handler(handler)
    connection.execute(text)
    connection.remove_notice_handler(handler)
    return found


@pytest.fixture
def total(sessions):
    sessions[0].execute("CREATE FUNCTION total() RETURNS BIGINT RETURN (SELECT sum(v) FROM t)")
    yield
    sessions[0].execute("DROP FUNCTION IF EXISTS total, other")


@in_both_modes
def test_bodies_keep_their_results_through_renames(cluster, server, in_transaction):
    create = "\nCREATE FUNCTION f{}(b INT) RETURNS SETOF INT BEGIN ATOMIC {}; END"
    functions = "".join(create.format(at, query) for at, query in enumerate(QUERIES))
    calls = "\n".join(f"SELECT * FROM f{at}(7)" for at in range(len(QUERIES)))
    compare(cluster, server, f"{SETUP}{functions}\n\n{MIGRATION}\n\n{calls}", in_transaction)


@in_both_modes
def test_overloads_procedures_and_rows_follow(cluster, server, in_transaction):
    script = f"""{SETUP}
CREATE FUNCTION f(n INT) RETURNS INT RETURN (SELECT a FROM t WHERE id = n)
CREATE FUNCTION f(n TEXT) RETURNS INT SECURITY DEFINER RETURN (SELECT max(a) FROM t JOIN u USING (id))
CREATE FUNCTION of_row(r t) RETURNS INT RETURN r.a + (r).a
CREATE FUNCTION all_rows() RETURNS SETOF t BEGIN ATOMIC SELECT * FROM t; END
CREATE FUNCTION through() RETURNS BIGINT RETURN (SELECT sum(a) FROM all_rows())
CREATE PROCEDURE add(n INT) BEGIN ATOMIC INSERT INTO t (id, a) VALUES (n, n); DELETE FROM t WHERE id = 3; END
CREATE VIEW calls AS SELECT f(id) FROM u

ALTER TABLE t RENAME a TO n
ALTER TABLE t RENAME TO renamed
CREATE TABLE t (id INT PRIMARY KEY, a INT)

CALL add(4)
SELECT f(1), f('x'::text), through()
SELECT of_row(r) FROM renamed r"""
    compare(cluster, server, script, in_transaction)


def test_a_body_follows_its_table_to_other_schemas(sessions, total):
    db = sessions[0]
    for change in "CREATE SCHEMA here", "ALTER TABLE t SET SCHEMA here", "ALTER SCHEMA here RENAME TO there":
        assert warnings_of(db, change) == []
        assert value(db, "SELECT total()") == 210
    assert "FROM there.t)" in value(db, "SELECT pg_get_functiondef('total'::regproc)")
    db.execute("ALTER TABLE there.t SET SCHEMA public; DROP SCHEMA there")
    assert value(db, "SELECT total()") == 210


def test_privileges_follow_and_the_body_of_another_owner_does_not(cluster, sessions, total):
    admin = sessions[0]
    admin.execute("CREATE USER caller PASSWORD 'long enough'")
    admin.execute("GRANT EXECUTE ON FUNCTION total TO caller")
    admin.execute("ALTER TABLE t RENAME TO w; CREATE TABLE t (v INT); GRANT SELECT ON t TO caller")
    with connect(cluster[2], user="caller", password="long enough") as caller:
        assert sqlstate(caller, "SELECT total()") == "42501"
        admin.execute("ALTER TABLE w OWNER TO caller; DROP TABLE t")
        assert value(caller, "SELECT total()") == 210
        (warning,) = warnings_of(caller, "ALTER TABLE w RENAME TO t")
        assert "total() uses" in warning and "only its owner" in warning


@pytest.mark.parametrize(
    "query, change",
    [
        ("SELECT sum(v) FROM t", "DROP TABLE t"),
        ("SELECT sum(v) FROM t", "ALTER TABLE t DROP v"),
        ("SELECT count(*) FROM t JOIN u USING (v)", "ALTER TABLE t RENAME v TO n"),
        ("SELECT count(*) FROM t NATURAL JOIN u", "ALTER TABLE t RENAME v TO n"),
        ("SELECT length('t'::regclass::text)", "ALTER TABLE t RENAME TO w"),
    ],
)
def test_a_change_that_a_body_cannot_follow_warns(sessions, query, change):
    db = sessions[0]
    db.execute(f"CREATE FUNCTION opaque() RETURNS BIGINT RETURN ({query})")
    warnings = warnings_of(db, change)
    db.execute("DROP FUNCTION opaque")
    assert len(warnings) == 1 and warnings[0].startswith("function opaque() "), warnings


def test_a_rename_waits_for_a_new_body(sessions, total):
    first, second, observer, _ = sessions
    first.execute("BEGIN; CREATE FUNCTION other() RETURNS INT RETURN (SELECT max(v) FROM t)")
    first.execute("CREATE OR REPLACE FUNCTION total() RETURNS BIGINT RETURN (SELECT sum(v) + 1 FROM t)")
    waiting = Background(second, "ALTER TABLE t RENAME TO w", observer, "relation")
    first.execute("COMMIT")
    waiting.result()
    assert observer.execute("SELECT total(), other()").fetchone() == (211, 20)


def test_a_rename_does_not_bring_back_a_routine_that_is_dropped_meanwhile(sessions, total):
    first, second, observer, _ = sessions
    first.execute("BEGIN; ALTER TABLE t RENAME TO w")
    waiting = Background(second, "DROP FUNCTION total", observer, "relation")
    first.execute("COMMIT")
    waiting.result()
    assert sqlstate(observer, "SELECT total()") == "42883"
