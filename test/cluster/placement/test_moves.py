"""A replicaset that joins later receives its share of the buckets under concurrent reads and writes."""

import time

import pytest

from harness import wait_until
from harness.placement import is_balanced
from harness.workers import Worker, retrying

pytestmark = pytest.mark.long_timers

KEYS = 2000


@pytest.mark.no_errors
def test_a_new_replicaset_receives_its_share_under_load(factory):
    cluster = factory.cluster(2).start()
    first, second = cluster
    first.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    first.call("crud.insert_many", "t", [[i, 0] for i in range(KEYS)])
    written = [0] * KEYS
    reader, counter, writer = first.connect(), second.connect(), second.connect()

    def read(round_number):
        key = round_number * 7919 % KEYS
        least = written[key]
        rows = retrying(lambda: reader.call("picodata.crud.get", ("t", key)))[0]["rows"]
        assert len(rows) == 1 and rows[0][0] == key and rows[0][1] >= least, (key, rows, least)

    def count(_):
        result = retrying(lambda: counter.call("picodata.sql", ("SELECT count(*), count(DISTINCT id) FROM t", [])))[0]
        assert result["rows"] == [[KEYS, KEYS]], result["rows"]

    def write(round_number):
        key = round_number * 6007 % KEYS
        value = written[key] + 1
        retrying(lambda: writer.call("picodata.crud.replace", ("t", [key, value])))
        written[key] = value

    workers = [Worker(action) for action in (read, count, write)]
    for worker in workers:
        worker.start()

    def failed():
        return any(w.failure for w in workers)

    wait_until(lambda: failed() or all(w.rounds > 20 for w in workers), "work before the move")
    late = cluster.add().start()
    before = [w.rounds for w in workers]

    def shares():
        return sorted(r["buckets"] for r in first.status()["replicasets"])

    wait_until(lambda: failed() or shares() == [1000, 1000, 1000], "equal shares")
    after = [w.rounds for w in workers]
    wait_until(lambda: failed() or all(w.rounds > r + 20 for w, r in zip(workers, after, strict=True)), "work after")
    for worker in workers:
        worker.finish()
    rows = late.sql("SELECT id, v FROM t ORDER BY id")
    assert rows == [[key, written[key]] for key in range(KEYS)]
    # Once the sources have cleaned up, each row is stored only once.
    wait_until(lambda: sum(i.eval("return box.space.t:count()")[0] for i in cluster) == KEYS, "donors to be clean")
    assert late.eval("return box.space.t:count()")[0] > KEYS // 6
    assert all(b < a for b, a in zip(before, after, strict=True)), "readers and writers went on during the move"


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(
    "statement",
    ["UPDATE t SET v = v + 1", "INSERT INTO t SELECT id, v + 1 FROM t ON CONFLICT DO REPLACE"],
    ids=["update", "insert-select"],
)
@pytest.mark.no_errors
def test_large_statements_succeed_while_buckets_move(factory, statement):
    rows = 20_000
    cluster = factory.cluster(2).start()
    first = cluster[0]
    first.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    first.call("crud.insert_many", "t", [[i, 0] for i in range(rows)])
    # Use many small moves, so that one statement overlaps several.
    first.call("set_setting", "move_buckets_max", 20)
    slowest = [0.0]
    connection = cluster[1].connect()

    def change(_):
        began = time.monotonic()
        result = connection.call("picodata.sql", (statement, []))[0]
        slowest[0] = max(slowest[0], time.monotonic() - began)
        assert result["row_count"] == rows

    worker = Worker(change)
    worker.start()
    wait_until(lambda: worker.failure or worker.rounds > 2, "changes before the move")
    cluster.add().start()
    wait_until(lambda: worker.failure or is_balanced(first), "equal shares")
    worker.finish()
    print(f"{worker.rounds} changes, the slowest took {slowest[0]:.2f} s")
    for instance in cluster:
        assert instance.sql("SELECT count(*), min(v), max(v) FROM t") == [[rows, worker.rounds, worker.rounds]]


def test_a_truncate_during_a_move_removes_exactly_the_earlier_rows(factory):
    cluster = factory.cluster(2).start()
    first, second = cluster
    first.sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    text = "x" * 2000
    first.call("crud.insert_many", "t", [[i, text] for i in range(KEYS)])
    writer, emptier = first.connect(), second.connect()
    acknowledged, kept_from = [KEYS - 1], [0]

    def write(_):
        first_key = acknowledged[-1] + 1
        rows = [[first_key + i, text] for i in range(20)]
        retrying(lambda: writer.call("picodata.crud.replace_many", ("t", rows)))
        acknowledged.append(first_key + 19)

    def empty(_):
        before = acknowledged[-1]
        emptier.call("picodata.crud.truncate", ("t",))
        # Rows from a request that began before TRUNCATE returned may have been removed too.
        kept_from[0] = acknowledged[-1] + 21
        wait_until(lambda: acknowledged[-1] > kept_from[0], "rows from after it")
        written = acknowledged[-1]
        kept = [row[0] for row in second.sql("SELECT id FROM t ORDER BY id")]
        assert kept[0] > before, (kept[0], before)
        missing = set(range(kept_from[0], written + 1)) - set(kept)
        assert not missing, sorted(missing)[:10]

    workers = [Worker(action) for action in (write, empty)]
    for worker in workers:
        worker.start()

    def failed():
        return any(w.failure for w in workers)

    wait_until(lambda: failed() or all(w.rounds > 2 for w in workers), "work before the move")
    cluster.add().start()
    wait_until(lambda: failed() or is_balanced(first), "equal shares")
    # Stop in reverse order: the truncating worker waits for rows from the writer.
    for worker in reversed(workers):
        worker.finish()
    kept = {row[0] for row in first.sql("SELECT id FROM t")}
    assert set(range(kept_from[0], acknowledged[-1] + 1)) <= kept
    wait_until(lambda: sum(i.eval("return box.space.t:count()")[0] for i in cluster) == len(kept), "donors to be clean")


def test_buckets_are_distributed_in_proportion_to_weights(factory):
    cluster = factory.cluster(2).start()
    names = [r["name"] for r in cluster[0].status()["replicasets"]]
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].call("crud.insert_many", "t", [[i, i] for i in range(KEYS)])
    cluster[1].call("set_weight", names[0], 2)

    def buckets():
        return {r["name"]: r["buckets"] for r in cluster[0].status()["replicasets"]}

    wait_until(lambda: buckets() == {names[0]: 2000, names[1]: 1000}, "shares of two and one")
    assert cluster[1].sql("SELECT count(*), sum(v) FROM t") == [[KEYS, KEYS * (KEYS - 1) // 2]]
