"""Results that clients see while instances crash, hang or shut down."""

import concurrent.futures
import threading

import pytest
import tarantool

from harness import wait_until
from harness.errors import error_of
from harness.waiting import LATE_TIMEOUT_S

SCHEMA_ABORTED, UNKNOWN = 20311, 20202
ROWS = 500


@pytest.fixture
def cluster(factory):
    """Two replicasets of two, with `ROWS` rows."""
    cluster = factory.pairs()
    cluster[0].call("crud.insert_many", "t", [[i, i] for i in range(ROWS)])
    return cluster


def test_a_schema_change_that_times_out_is_rolled_back_everywhere(cluster):
    # With three voters, two could be in the replicaset that is paused.
    cluster[0].call("set_setting", "voters_max", 1)
    wait_until(lambda: sum(i["voter"] for i in cluster.leader().status()["instances"]) == 1, "one voter")
    _, *members, alive = cluster.pick()
    for member in members:
        member.pause()
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        alive.sql("CREATE TABLE half (id INT PRIMARY KEY) OPTION (TIMEOUT = 1)")
    assert raised.value.args[0] == SCHEMA_ABORTED, raised.value
    for member in members:
        member.resume()
    cluster.wait_ready()
    for instance in cluster:
        wait_until(lambda i=instance: i.eval("return box.space.half == nil")[0], "nothing to be left of the table")
    cluster[1].sql("CREATE TABLE half (id INT PRIMARY KEY)")
    assert cluster[2].sql("SELECT count(*) FROM half") == [[0]]


@pytest.mark.no_errors
def test_statements_succeed_across_a_failover(cluster):
    _, master, _, gateway = cluster.pick()
    master.kill()
    # Both statements wait for the new master: the old one cannot have run any part of them.
    assert gateway.sql("SELECT count(*), sum(v) FROM t") == [[ROWS, ROWS * (ROWS - 1) // 2]]
    assert gateway.sql("UPDATE t SET v = v + 1") == ROWS
    assert gateway.sql("SELECT sum(v) FROM t") == [[ROWS * (ROWS - 1) // 2 + ROWS]]


def test_an_instance_shuts_down_cleanly_with_running_queries(cluster):
    instance = cluster[0]
    failures = []

    def send(connection):
        while True:
            try:
                connection.call("picodata.sql", ("SELECT count(*) FROM t a, t b, t c WHERE a.v + b.v = c.v", []))
            except (tarantool.error.Error, OSError) as error:
                failures.append(error)
                return

    threads = [threading.Thread(target=send, args=(instance.connect(timeout_s=60),), daemon=True) for _ in range(3)]
    for thread in threads:
        thread.start()
    wait_until(lambda: instance.call("crud.get", "t", 1)["rows"], "the instance to serve beside the queries")
    instance.stop()
    assert instance.exit_code() == 0
    for thread in threads:
        thread.join()
    assert len(failures) == 3
    assert "panic" not in instance.log()


def test_a_partly_applied_write_is_reported_as_unknown(factory):
    """One of three replicasets times out after the others have written their rows."""
    cluster = factory.cluster(3).start().wait_balanced()
    gateway, dead, other = cluster
    gateway.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    dead.kill()

    def write_partly(*call):
        code, message = error_of(gateway.call, *call, {"timeout": LATE_TIMEOUT_S})
        written = sum(i.eval("return #box.space.t:select({}, {iterator = 'ALL'})")[0] for i in (gateway, other)) - sum(
            counts
        )
        counts.append(written)
        assert code == UNKNOWN and 0 < written < ROWS, message
        return written, message

    counts = []
    written, message = write_partly("crud.insert_many", "t", [[key, 0] for key in range(ROWS)])
    assert message.startswith(f"{ROWS - written} of {ROWS} rows were not written: rows "), message
    values = ", ".join(f"({key}, 0)" for key in range(ROWS, 2 * ROWS))
    # An SQL statement is all or nothing.
    code, message = error_of(gateway.call, "sql", f"INSERT INTO t VALUES {values}", [], {"timeout": 1})
    stored = sum(i.eval("return #box.space.t:select({}, {iterator = 'ALL'})")[0] for i in (gateway, other))
    assert code != UNKNOWN and stored == written, message


def test_requests_to_a_hung_master_end_after_the_failover(factory):
    """The connections stay open, so the requests must react to the master going offline and being replaced."""
    cluster = factory.cluster(3, replication_factor=3).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("INSERT INTO t VALUES (1, 1)")
    cluster.wait_in_sync()
    name = cluster[0].status()["replicasets"][0]["name"]
    master = cluster.master_of(name)
    gateway = next(i for i in cluster if i is not master)
    requests = [
        ("picodata.sql", ("SELECT count(*) FROM t",)),
        ("picodata.sql", ("SELECT v FROM t WHERE id = 1",)),
        ("picodata.crud.get", ("t", 1)),
        ("picodata.crud.replace", ("t", [2, 2])),
    ]
    connections = [gateway.connect(timeout_s=60) for _ in requests]

    def send(connection, request):
        try:
            connection.call(*request)
        except tarantool.error.DatabaseError as error:
            return error.args[0]

    master.pause()
    with concurrent.futures.ThreadPoolExecutor(len(requests)) as pool:
        results = list(pool.map(send, connections, requests))
    assert results == [None, None, None, UNKNOWN]
    master.resume()
    cluster.wait_ready()
