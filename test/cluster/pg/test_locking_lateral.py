"""Workers that take a few rows of each group with a LATERAL subquery. test/sql/locking_lateral.slt has its SQL."""

from harness import pg

TAKE = """SELECT c.id FROM lane l,
    LATERAL (SELECT id FROM car WHERE lane = l.id ORDER BY id LIMIT l.room FOR UPDATE SKIP LOCKED) c
    WHERE l.id <= %s ORDER BY 1"""


def test_workers_lock_only_the_rows_that_they_get(pg_cluster, conn):
    conn.execute("CREATE TABLE lane (id INT PRIMARY KEY, room INT); CREATE TABLE car (id INT PRIMARY KEY, lane INT)")
    conn.execute("INSERT INTO lane VALUES (1, 1), (2, 2), (3, 1)")
    conn.execute("INSERT INTO car VALUES (1, 1), (2, 1), (3, 2), (4, 2), (5, 2), (6, 3)")
    with conn.transaction(), pg.connect(pg_cluster[1]) as other:
        assert conn.execute(TAKE, [2]).fetchall() == [(1,), (3,), (4,)]
        assert other.execute(TAKE, [3]).fetchall() == [(2,), (5,), (6,)]
    assert any('locks rows of "car"' in line for (line,) in conn.execute("EXPLAIN " + TAKE.replace("%s", "2")))
