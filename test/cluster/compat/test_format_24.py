"""The databases of an upgraded cluster keep the columns of `RETURNING *`, and its queries wait for new functions."""

from harness import FORMAT, pg, wait_until
from pg.comparison import outcome

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)"
WRITE = "UPDATE t SET n = 5 FROM (VALUES (1)) x (k) WHERE k = id RETURNING *"
NARROW, WIDE = [[b"1", b"5"]], [[b"1", b"5", b"1"]]
UNUSED_SUBQUERY = "SELECT count(CASE WHEN id < 0 THEN (SELECT id FROM t) END) FROM t"


def run(instance, database, text):
    with pg.connect(instance, dbname=database) as connection:
        return outcome(connection, text)


def test_only_new_databases_return_joined_columns(factory):
    cluster = factory.cluster(1, env={"PICODATA_FORMAT": "23"})
    instance = pg.start(cluster).wait_balanced()[0]
    run(instance, "postgres", "CREATE DATABASE other")
    for database in "postgres", "other":
        run(instance, database, TABLE)
        assert run(instance, database, WRITE) == NARROW
    assert run(instance, "postgres", UNUSED_SUBQUERY) == "21000"

    instance.stop()
    instance.env = {}
    cluster.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    assert run(instance, "postgres", UNUSED_SUBQUERY) == [[b"0"]]
    run(instance, "postgres", "CREATE DATABASE later")
    run(instance, "later", TABLE)
    assert [run(instance, name, WRITE) for name in ("postgres", "other", "later")] == [NARROW, NARROW, WIDE]
    run(instance, "postgres", "ALTER DATABASE other RESET picodata.returning_joined_columns")
    assert run(instance, "other", WRITE) == WIDE
