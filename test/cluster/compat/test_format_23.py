"""Numbers of any size and infinite dates wait for format 23, and the columns from before it keep their values."""

import psycopg
import pytest

from harness import FORMAT, pg, wait_until
from pg.comparison import outcome

NEW_TABLE = "CREATE TABLE {} (id int PRIMARY KEY, n numeric, d date, ds timestamp[])"


def start_at_format_22(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "22"})
    return cluster, pg.start(cluster).wait_balanced()[0]


def test_format_22_stores_nothing_that_its_builds_cannot_read(factory):
    _, instance = start_at_format_22(factory)
    with pg.connect(instance) as connection:
        connection.execute(NEW_TABLE.format("direct"))
        connection.execute(f"DO $$ BEGIN {NEW_TABLE.format('in_block')}; END $$")
        connection.execute("CREATE TABLE selected AS SELECT 1.5::numeric AS n")
        for table in "direct", "in_block", "selected":
            types = {it["name"]: it["type"] for it in instance.call("crud.select", table)["metadata"]}
            assert types["n"].startswith("decimal(")
        with pytest.raises(psycopg.Error, match="from 1 to 38"):
            connection.execute("CREATE TABLE wide (n numeric(50,2))")
        for statement in [
            "INSERT INTO direct (id, d) VALUES (1, 'infinity')",
            "INSERT INTO direct (id, d) SELECT i, 'infinity' FROM generate_series(1, 3) i",
            "INSERT INTO direct (id, ds) VALUES (1, '{-infinity}')",
        ]:
            assert outcome(connection, statement) == "0A000", statement
        connection.execute("INSERT INTO direct (id) VALUES (1)")
        assert outcome(connection, "UPDATE direct SET d = 'infinity' WHERE id = 1") == "0A000"
        assert outcome(connection, "UPDATE direct SET d = 'infinity'") == "0A000"


def test_an_old_column_keeps_its_values_and_can_be_converted(factory):
    cluster, instance = start_at_format_22(factory)
    with pg.connect(instance) as connection:
        connection.execute(NEW_TABLE.format("t") + "; CREATE UNIQUE INDEX ON t (n); INSERT INTO t VALUES (1, 1.50)")
    instance.stop()
    instance.env = {}
    cluster.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    with pg.connect(instance) as connection:
        connection.execute("INSERT INTO t VALUES (2, 2.50, 'infinity')")
        assert outcome(connection, "SELECT n, d FROM t ORDER BY id") == [[b"1.5", None], [b"2.5", b"infinity"]]
        connection.execute("ALTER TABLE t ALTER n TYPE numeric; INSERT INTO t VALUES (3, 3.50), (4, 3.5e-12)")
        assert outcome(connection, "SELECT n FROM t ORDER BY n") == [
            [b"0.0000000000035"],
            [b"1.5"],
            [b"2.5"],
            [b"3.50"],
        ]
        assert outcome(connection, "INSERT INTO t VALUES (5, 1.500)") == "23505"
