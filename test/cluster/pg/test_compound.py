"""The port describes statements of several parts, and gives them PostgreSQL's tags."""

import psycopg
import pytest

from harness import pg


def test_with_that_changes_rows_has_parameters_and_typed_results(pg_instance):
    with pg.connect(pg_instance) as connection:
        connection.execute("CREATE TABLE event (id INT PRIMARY KEY, day DATE, note VARCHAR(9))")
        raw = connection.pgconn
        text = b"""WITH added AS (INSERT INTO event VALUES ($1, $2, 'new') RETURNING *)
            SELECT id, day, note FROM added LIMIT $3"""
        assert raw.prepare(b"add", text).error_message == b""
        described = raw.describe_prepared(b"add")
        assert [described.param_type(at) for at in range(described.nparams)] == [23, 1082, 20]
        assert [described.ftype(at) for at in range(described.nfields)] == [23, 1082, 1043]
        added = raw.exec_prepared(b"add", [b"1", b"2020-02-29", b"5"])
        assert [added.get_value(0, at) for at in range(3)] == [b"1", b"2020-02-29", b"new"]
        assert added.command_status == b"SELECT 1"
        moved = "WITH gone AS (DELETE FROM event RETURNING id) INSERT INTO event (id) SELECT id + 1 FROM gone"
        assert connection.execute(moved).statusmessage == "INSERT 0 1"


def test_merge_has_its_tag_and_no_rows(pg_instance):
    with pg.connect(pg_instance) as connection:
        connection.execute("CREATE TABLE tally (id INT PRIMARY KEY, n INT)")
        text = """MERGE INTO tally USING (VALUES (1), (2)) s (id) ON tally.id = s.id
            WHEN MATCHED THEN UPDATE SET n = n + %s WHEN NOT MATCHED THEN INSERT VALUES (s.id, %s)"""
        for _ in range(2):
            merged = connection.execute(text, [1, 10], prepare=True)
            assert (merged.statusmessage, merged.description) == ("MERGE 2", None)
        assert connection.execute("SELECT sum(n) FROM tally").fetchall() == [(22,)]


def test_an_ordinary_error_never_follows_the_commit_of_a_with(pg_instance):
    with pg.connect(pg_instance) as connection:
        connection.execute("CREATE TABLE sent (id INT PRIMARY KEY)")
        # The engine computes the sum with 64 bits, and only its conversion for the client fails.
        with pytest.raises(psycopg.Error) as raised:
            connection.execute("WITH added AS (INSERT INTO sent VALUES (1)) SELECT 2147483647 + 1")
        ids = connection.execute("SELECT id FROM sent").fetchall()
        assert (raised.value.sqlstate, ids) in [("40003", [(1,)]), ("22003", [])]


def test_a_cursor_cannot_change_rows(pg_instance):
    with pg.connect(pg_instance) as connection:
        connection.execute("CREATE TABLE declared (id INT PRIMARY KEY)")
        with pytest.raises(psycopg.errors.FeatureNotSupported):
            connection.execute("DECLARE c CURSOR WITH HOLD FOR WITH a AS (INSERT INTO declared VALUES (1)) SELECT 1")
        assert connection.execute("SELECT id FROM declared").fetchall() == []
