"""Statements of several parts beside other transactions. Their SQL is tested in test/sql."""

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.transactions import REPEATABLE_READ, wait_blocked

ROWS = "SELECT id, v FROM t ORDER BY id"
MOVE = """WITH taken AS (UPDATE t SET v = v - 1 WHERE id = ? RETURNING v)
    UPDATE t SET v = t.v + taken.v FROM taken WHERE id = ? RETURNING t.v"""


@pytest.fixture
def family(db):
    db.sql("CREATE TABLE parent (id INT PRIMARY KEY)")
    db.sql("CREATE TABLE child (id INT PRIMARY KEY, parent INT REFERENCES parent)")
    yield
    db.sql("DROP TABLE child")
    db.sql("DROP TABLE parent")


@pytest.mark.parametrize(("locked", "expected"), [(0, [109, 129]), (1, [9, 129])])
def test_each_part_takes_effect_once_after_a_wait(db, keys, connect, locked, expected):
    holder, mover = connect().begin(), connect()
    holder.sql("UPDATE t SET v = v + 100 WHERE id = ?", keys[locked])
    moved = mover.start(mover.sql, MOVE, keys[0], keys[1])
    wait_blocked(db)
    holder.sql("COMMIT")
    assert moved() == [[expected[1]]]
    assert [v for _, v in db.sql(ROWS)] == expected


def test_a_newer_row_fails_the_statement_at_repeatable_read(db, keys, connect):
    mover = connect().begin(REPEATABLE_READ)
    mover.sql(ROWS)
    db.sql("UPDATE t SET v = 0 WHERE id = ?", keys[1])
    expect_error("CONFLICT", mover.sql, MOVE, keys[0], keys[1])
    mover.sql("ROLLBACK")
    assert db.sql(ROWS) == [[keys[0], 10], [keys[1], 0]]


def test_all_parts_read_one_snapshot(db, keys, connect):
    holder, reader = connect().begin(), connect()
    holder.sql("SELECT pg_advisory_xact_lock(1)")
    text = """WITH first AS (INSERT INTO t SELECT ?, CAST(sum(v) AS INT) FROM t RETURNING v),
        waited AS (INSERT INTO t SELECT ?, v FROM (SELECT v, pg_advisory_xact_lock(1) FROM first) f RETURNING v)
        SELECT v, (SELECT sum(v) FROM t) FROM waited"""
    read = reader.start(reader.sql, text, keys[2], keys[3])
    waits = "SELECT count(*) FROM pg_catalog.pg_locks WHERE NOT granted"
    wait_until(lambda: db.sql(waits) == [[1]], "the second part to wait")
    db.sql("UPDATE t SET v = v + 1")
    holder.sql("COMMIT")
    assert read() == [[30, 30]]


def test_foreign_keys_are_checked_after_the_last_part(db, family):
    db.sql("WITH p AS (INSERT INTO parent VALUES (1), (5)) INSERT INTO child VALUES (1, 1), (2, 5)")
    orphan = "WITH p AS (INSERT INTO parent VALUES (7)) INSERT INTO child VALUES (3, 8)"
    expect_error("FOREIGN_KEY_VIOLATION", db.sql, orphan)
    assert db.sql("SELECT id FROM parent ORDER BY id") == [[1], [5]]
    db.sql("WITH c AS (DELETE FROM child) DELETE FROM parent")
    assert db.sql("SELECT count(*) FROM parent") == [[0]]


def test_each_part_needs_its_privileges(db, keys, connect):
    db.sql("CREATE USER reader PASSWORD 'long enough'")
    db.sql("GRANT SELECT ON t TO reader")
    reader = connect(db, "reader", "long enough")
    expect_error("ACCESS_DENIED", reader.sql, "WITH gone AS (DELETE FROM t) SELECT 1")
    db.sql("GRANT DELETE ON t TO reader")
    assert reader.sql("WITH gone AS (DELETE FROM t RETURNING v) SELECT sum(v) FROM gone") == [[30]]


def test_a_procedure_passes_variables_to_each_part(db, keys):
    db.sql("""CREATE PROCEDURE move_row(source INT, target INT) LANGUAGE plpgsql AS $$ BEGIN
        WITH gone AS (DELETE FROM t WHERE id = source RETURNING v) INSERT INTO t SELECT target, v FROM gone;
    END $$""")
    db.sql("CALL move_row(?, ?)", keys[0], keys[3])
    db.sql("DROP PROCEDURE move_row")
    assert db.sql(ROWS) == [[keys[1], 20], [keys[3], 10]]


def test_a_procedure_returns_only_the_rows_of_its_last_query(db, keys):
    db.sql("""CREATE PROCEDURE take_two(a INT, b INT) RETURNS TABLE (taken INT) LANGUAGE sql AS $$
        WITH gone AS (DELETE FROM t WHERE id = a RETURNING v) SELECT v FROM gone;
        WITH gone AS (DELETE FROM t WHERE id = b RETURNING v) SELECT v FROM gone;
    $$""")
    taken = db.sql("CALL take_two(?, ?)", keys[0], keys[1])
    db.sql("DROP PROCEDURE take_two")
    assert (taken, db.sql(ROWS)) == ([[20]], [])


@pytest.mark.parametrize(
    ("change", "expected"),
    [("UPDATE t SET v = 11", [[12]]), ("UPDATE t SET v = 100", []), ("DELETE FROM t", [[0]])],
)
def test_merge_chooses_its_action_by_the_newest_row(db, keys, connect, change, expected):
    holder, merger = connect().begin(), connect()
    holder.sql(f"{change} WHERE id = {keys[0]}")
    text = f"""MERGE INTO t USING (VALUES ({keys[0]})) s (id) ON t.id = s.id
        WHEN MATCHED AND v < 50 THEN UPDATE SET v = v + 1
        WHEN MATCHED THEN DELETE
        WHEN NOT MATCHED THEN INSERT VALUES (s.id, 0)"""
    merged = merger.start(merger.sql, text)
    wait_blocked(db)
    holder.sql("COMMIT")
    assert merged() == 1
    assert db.sql("SELECT v FROM t WHERE id = ?", keys[0]) == expected


def test_the_light_executor_refuses_merge(db, keys):
    text = "MERGE INTO t USING (SELECT ? AS id) AS s ON t.id = s.id WHEN MATCHED THEN DELETE"
    assert "light executor" in expect_error("UNSUPPORTED", db.call, "sql", text, [keys[0]], {"executor": "light"})
    assert db.sql(text, keys[0]) == 1
