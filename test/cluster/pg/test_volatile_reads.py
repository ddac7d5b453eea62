"""VOLATILE functions that read their statement's table: on each kind of table, with parameters, and under contention.

Their SQL is tested in test/sql/volatile_reads.slt.
"""

import psycopg
import pytest

from harness import pg
from pg.waits import Background

NEXT_PLACE = """CREATE FUNCTION {0}_next(step INT) RETURNS INT {1}
    RETURN (SELECT coalesce(max(place), 0) + step FROM {0})"""


def create(conn, table, options="", volatility="VOLATILE"):
    conn.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, place INT) {options}")
    conn.execute(NEXT_PLACE.format(table, volatility))


def places(conn, table):
    return [row[0] for row in conn.execute(f"SELECT place FROM {table} ORDER BY id")]


@pytest.mark.parametrize(
    ("table", "options"), [("plain", ""), ("everywhere", "DISTRIBUTED GLOBALLY"), ("disk", "USING vinyl")]
)
def test_each_kind_of_table_shows_the_earlier_rows(conn, table, options):
    create(conn, table, options)
    conn.execute(f"INSERT INTO {table} SELECT g, {table}_next(%s) FROM generate_series(1, %s::int) g", [2, 3])
    assert places(conn, table) == [2, 4, 6]
    returned = conn.execute(f"UPDATE {table} SET place = {table}_next(%s) RETURNING {table}_next(0)", [1])
    assert returned.fetchall() == [(7,), (8,), (9,)]
    with pytest.raises(psycopg.errors.UniqueViolation):
        conn.execute(f"INSERT INTO {table} VALUES (4, {table}_next(1)), (1, {table}_next(1))")
    with conn.transaction(force_rollback=True):
        conn.execute(f"INSERT INTO {table} VALUES (4, {table}_next(1)), (5, {table}_next(1))")
        assert places(conn, table) == [7, 8, 9, 10, 11]
    assert places(conn, table) == [7, 8, 9]


def test_only_a_volatile_reader_of_several_rows_leaves_the_light_executor(conn):
    create(conn, "moving")
    create(conn, "still", volatility="STABLE")

    def is_row_by_row(statement):
        return "VOLATILE" in conn.execute(f"EXPLAIN {statement}").fetchone()[0]

    assert is_row_by_row("UPDATE moving SET place = moving_next(1)")
    assert not is_row_by_row("UPDATE moving SET place = moving_next(1) WHERE id = 1")
    assert not is_row_by_row("INSERT INTO moving VALUES (1, moving_next(1))")
    assert not is_row_by_row("UPDATE still SET place = still_next(1)")
    assert not is_row_by_row("UPDATE still SET place = moving_next(1)")


def test_a_value_is_computed_from_the_row_that_the_statement_has_waited_for(pg_cluster, conn):
    create(conn, "awaited")
    conn.execute("INSERT INTO awaited VALUES (1, 1), (2, 2)")
    with pg.connect(pg_cluster[1]) as holder, pg.connect(pg_cluster[0]) as observer:
        holder.execute("BEGIN; UPDATE awaited SET place = 10 WHERE id = 1")
        waiting = Background(conn, "UPDATE awaited SET place = awaited_next(place)", observer, "transactionid")
        holder.execute("COMMIT")
        waiting.result()
    assert places(conn, "awaited") == [20, 22]
