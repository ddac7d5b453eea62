"""Parameters, sessions and upgrades for the SQL of test/sql/query_forms.slt and array_assignment.slt."""

import psycopg
import pytest

from harness import pg
from harness.errors import expect_error

TABLE = "CREATE TABLE t (id INT PRIMARY KEY, tags TEXT[], times TIMESTAMPTZ[])"


@pytest.fixture(scope="module")
def db(shared_factory):
    db = pg.start(shared_factory.cluster(2), tls=False).wait_balanced()[0]
    db.sql(TABLE)
    db.sql("INSERT INTO t (id) VALUES (1), (2), (3)")
    return db


@pytest.fixture
def client(db):
    with psycopg.connect(pg.uri(db), autocommit=True) as connection:
        yield connection


def test_counts_and_offsets_can_be_parameters(db, client):
    for query, params, rows in [
        ("SELECT id FROM t ORDER BY id OFFSET (?::integer) ROWS FETCH FIRST (?::integer) ROWS ONLY", (1, 1), [[2]]),
        ("SELECT id / 2 FROM t ORDER BY 1 DESC FETCH FIRST (?) ROWS WITH TIES", (1,), [[1], [1]]),
        ("SELECT sum(id) OVER (ORDER BY id ROWS ?::integer PRECEDING) FROM t ORDER BY id", (1,), [[1], [3], [5]]),
        ("SELECT sum(id) OVER (ORDER BY id RANGE ? PRECEDING) FROM t ORDER BY id", (2,), [[1], [3], [6]]),
        ("SELECT id FROM t WHERE id BETWEEN SYMMETRIC ? AND ? ORDER BY id", (3, 2), [[2], [3]]),
    ]:
        assert db.sql(query, *params) == rows
        assert [list(row) for row in client.execute(query.replace("?", "%s"), params)] == rows


def test_a_part_of_an_array_is_read_in_the_time_zone_of_the_session(client):
    client.execute("SET TimeZone = 'Asia/Tokyo'")
    client.execute("UPDATE t SET times[%s] = %s, tags[1:1] = %s WHERE id = 1", (1, "2024-01-01 09:00", ["a"]))
    client.execute("UPDATE t SET times[2:2] = '{2024-01-02 09:00}' WHERE id = 1")
    text = client.execute("SELECT q::text FROM (SELECT tags, times[1] FROM t WHERE id = 1) q").fetchone()
    assert text == ('({a},"2024-01-01 09:00:00+09")',)
    client.execute("SET TimeZone = 'UTC'")
    assert client.execute("SELECT times[2]::text FROM t WHERE id = 1").fetchone() == ("2024-01-02 00:00:00+00",)


def test_new_functions_wait_for_format_14(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "13"}).start().wait_balanced()[0]
    db.sql(TABLE)
    for statement in [
        "UPDATE t SET tags[1] = 'a'",
        "SELECT id FROM t WHERE 'a' LIKE ANY (tags)",
        "SELECT array_fill(id, ARRAY[2]) FROM t",
        "SELECT width_bucket(id, 0, 9, 3) FROM t",
    ]:
        assert "needs cluster format 14" in expect_error("UNSUPPORTED", db.sql, statement)


def test_stored_cases_that_older_releases_cannot_plan_wait_for_format_14(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "13"}).start()[0]
    create = "CREATE TABLE t (id INT PRIMARY KEY, a {}, CHECK (CASE WHEN id > 0 THEN a ELSE {} END = a))"
    for ty, literal in ("INTERVAL", "'1 day'"), ("TIMESTAMP", "'2024-01-01'"):
        assert "needs cluster format 14" in expect_error("UNSUPPORTED", db.sql, create.format(ty, literal))
    subscripted = "CREATE TABLE t (d JSONB CHECK ((coalesce(d, '{}'))['a'] IS NULL))"
    assert "needs cluster format 14" in expect_error("UNSUPPORTED", db.sql, subscripted)
    db.sql(create.format("TIMESTAMP", "CAST('2024-01-01' AS TIMESTAMP)"))
