"""Changing a column's type under concurrent reads and writes, and through faults."""

import concurrent.futures
import itertools

import pytest
import tarantool

from harness import wait_until
from harness.workers import Worker, retrying

KINDS = {"memtx": "", "vinyl": "USING vinyl", "global": "DISTRIBUTED GLOBALLY"}
ROWS = 3_000


def fill(instance, table, kind=""):
    instance.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT NOT NULL, note TEXT) {kind}")
    instance.sql(f"CREATE INDEX by_v ON {table} (v)")
    instance.sql(f"INSERT INTO {table} SELECT n, n, 'old' FROM generate_series(1, {ROWS}) g (n)")


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("kind", KINDS)
def test_a_type_change_loses_no_write_and_corrupts_no_read(cluster, kind):
    admin, table = cluster[0], f"on_{kind}"
    fill(admin, table, KINDS[kind])

    def repeating(instance, function, arguments, rows=None):
        connection = instance.connect()

        def action(n):
            result = retrying(lambda: connection.call(f"picodata.{function}", arguments(n)))
            assert rows is None or result[0]["rows"] == rows

        return Worker(action)

    row = [[ROWS, ROWS, "old"]]
    wait_until(lambda: all(i.call("crud.len", table) == ROWS for i in cluster), "the rows")
    workers = [
        repeating(cluster[0], "crud.update", lambda _: (table, 1, [["+", "v", 1]])),
        repeating(cluster[1], "sql", lambda _: (f"UPDATE {table} SET v = v + 1 WHERE id = 2",)),
        repeating(cluster[2], "crud.insert_many", lambda n: (table, [[-n * 4 - i, -1, "new"] for i in range(4)])),
        repeating(cluster[3], "crud.get", lambda _: (table, ROWS), row),
        repeating(cluster[1], "crud.select", lambda _: (table, [["==", "v", ROWS], [">", "id", 2]]), row),
    ]
    for worker in workers:
        worker.start()
    try:
        for ty in ["DECIMAL(12,2)", "DOUBLE PRECISION", "BIGINT"] * 2:
            admin.sql(f"ALTER TABLE {table} ALTER v TYPE {ty}", timeout=100)
            seen = [(worker, worker.rounds) for worker in workers]
            wait_until(lambda seen=seen: all(w.failure or w.rounds > rounds for w, rounds in seen), "all to go on")
    finally:
        # `finish` raises a worker's failure, which must not leave the others running.
        for worker in workers:
            worker.done.set()
        for worker in workers:
            worker.finish()
    by_crud, by_sql, inserts = (worker.rounds for worker in workers[:3])
    wanted = [["new", inserts * 4, -inserts * 4], ["old", ROWS, sum(range(ROWS + 1)) + by_crud + by_sql]]
    for instance in cluster:
        query = f"SELECT note, count(*), sum(v) FROM {table} GROUP BY note ORDER BY note"
        wait_until(lambda i=instance, query=query: i.sql(query) == wanted, f"{wanted} on {instance.name}")
    assert admin.call("crud.count", table, [["==", "by_v", -1]]) == inserts * 4
    cluster.wait_one_schema()


def test_a_ddl_batch_checks_privileges_for_every_statement(cluster):
    admin = cluster[0]
    admin.sql("CREATE TABLE theirs (id INT PRIMARY KEY)")
    admin.sql("CREATE USER maker PASSWORD 'a good password'")
    admin.sql("GRANT CREATE ON SCHEMA public TO maker")
    maker = cluster[1].connect("maker", "a good password")
    own = "CREATE TABLE own (id INT PRIMARY KEY); ALTER TABLE own ADD v INT; CREATE VIEW shown AS SELECT v FROM own"
    for more in ["DROP TABLE theirs", "CREATE VIEW peek AS SELECT * FROM theirs"]:
        with pytest.raises(tarantool.error.DatabaseError, match="20003"):
            maker.call("picodata.sql", (f"{own}; {more}",))
    maker.call("picodata.sql", (own,))
    assert maker.call("picodata.sql", ("SELECT * FROM shown",))[0]["rows"] == []


@pytest.mark.no_errors
def test_concurrent_ddl_batches_all_succeed(cluster):
    cluster[0].sql("CREATE TABLE raced (id INT PRIMARY KEY)")

    def migrate(n):
        cluster[n].sql(
            f"CREATE TABLE IF NOT EXISTS books (id INT PRIMARY KEY); ALTER TABLE raced ADD c{n} INT CHECK (c{n} = {n})"
        )

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(migrate, range(4)))
    assert cluster[0].sql("INSERT INTO raced (id, c0, c1, c2, c3) VALUES (1, 0, 1, 2, 3)") == 1


@pytest.mark.parametrize("reference", ["", "REFERENCES shelves"])
def test_if_not_exists_skips_a_table_that_is_being_created(cluster, reference):
    cluster[0].sql("CREATE TABLE IF NOT EXISTS shelves (id INT PRIMARY KEY)")
    create = f"CREATE TABLE IF NOT EXISTS boxes (id INT PRIMARY KEY, shelf INT {reference})"
    for _ in range(3):
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda n: cluster[n].sql(create), range(4)))
        assert cluster[0].sql("INSERT INTO boxes VALUES (1)") == 1
        cluster[0].sql("DROP TABLE boxes")


def test_the_next_master_finishes_a_conversion(factory, tmp_path):
    points = tmp_path / "failpoints"
    cluster = factory.pairs()
    name, master, _, other = cluster.pick()
    fill(other, "kept")
    master.stop()
    master.env = {"PICODATA_FAILPOINTS": str(points)}
    master.start()
    cluster.wait_ready().wait_in_sync()
    retrying(lambda: other.call("switchover", name, master.name))
    points.write_text("schema.backfilling exit")
    other.sql("ALTER TABLE kept ALTER v TYPE TEXT")
    assert master.exit_code() == 137
    assert other.sql("SELECT count(*) FROM kept WHERE v = id::text") == [[ROWS]]


@pytest.mark.long_timers
@pytest.mark.no_errors
def test_rows_in_moving_buckets_are_converted_too(factory):
    cluster = factory.cluster(2).start().wait_balanced()
    admin = cluster[0]
    fill(admin, "moved")
    for times, weight in zip(range(1, 9), itertools.cycle([5, 0]), strict=False):
        admin.call("set_weight", "default_2", weight)
        admin.sql("ALTER TABLE moved ALTER v TYPE INT USING v + 1")
        assert admin.sql("SELECT count(*) FROM moved WHERE v = id + ?", times) == [[ROWS]]


def test_an_instance_that_was_offline_gets_the_converted_global_rows(factory):
    """It receives the rows before their space exists, and writes each under the definition it was committed with."""
    cluster = factory.pairs()
    _, master, away, _ = cluster.pick()
    away.kill()
    fill(master, "rates", KINDS["global"])
    master.sql("UPDATE rates SET note = 'new'")
    master.sql("ALTER TABLE rates ALTER v TYPE TEXT, ADD CHECK (note = 'new')")
    master.sql("INSERT INTO rates VALUES (0, '0', 'new')")
    away.start()
    cluster.wait_ready()
    wait_until(lambda: away.sql("SELECT count(*) FROM rates WHERE v = id::text") == [[ROWS + 1]], "all rows")
