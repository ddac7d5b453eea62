"""Bucket moves neither lose nor duplicate rows when responses are lost or the destination dies."""

import os
import random

import psycopg
import pytest
import tarantool

from harness import pg, placement, ports, wait_until
from harness.errors import expect_error
from harness.placement import is_balanced
from harness.relay import Relay
from harness.workers import Worker, retrying

KEYS = 3000
UNKNOWN = 20202
TEXT = "x" * 4000


class Load:
    """Readers and writers of table t. After a write with an unknown outcome, either value is accepted."""

    def __init__(self, reading, writing):
        self.values = [{0} for _ in range(KEYS)]
        self.reader, self.counter = reading.connect(), reading.connect()
        self.writer = writing.connect()
        self.workers = [Worker(action) for action in (self.read, self.count, self.write)]

    def __enter__(self):
        for worker in self.workers:
            worker.start()
        wait_until(lambda: self.failed() or self.has_worked(5), "work before the move")
        return self

    def __exit__(self, *_):
        for worker in self.workers:
            worker.done.set()
        for worker in self.workers:
            worker.join()

    def failed(self):
        return any(worker.failure for worker in self.workers)

    def has_worked(self, rounds):
        return all(worker.rounds > rounds for worker in self.workers)

    def finish(self):
        for worker in self.workers:
            worker.finish()

    def read(self, round_number):
        key = round_number * 7919 % KEYS
        before = set(self.values[key])
        rows = retrying(lambda: self.reader.call("picodata.crud.get", ("t", key)))[0]["rows"]
        assert len(rows) == 1 and rows[0][0] == key, (key, rows)
        assert rows[0][1] in before | self.values[key], (key, rows[0][1], before)

    def count(self, _):
        query = ("SELECT count(*), count(DISTINCT id) FROM t", [])
        result = retrying(lambda: self.counter.call("picodata.sql", query))[0]
        assert result["rows"] == [[KEYS, KEYS]], result["rows"]

    def write(self, round_number):
        key = round_number * 6007 % KEYS
        value = max(self.values[key]) + 1
        self.values[key] = self.values[key] | {value}
        try:
            retrying(lambda: self.writer.call("picodata.crud.replace", ("t", [key, value, TEXT])))
            self.values[key] = {value}
        except tarantool.error.DatabaseError as error:
            if error.args[0] != UNKNOWN:
                raise

    def check(self, cluster):
        rows = cluster[0].sql("SELECT id, v FROM t ORDER BY id")
        assert [row[0] for row in rows] == list(range(KEYS))
        wrong = [(key, value) for key, value in rows if value not in self.values[key]]
        assert not wrong
        # After the rows, so that a worker's timeout cannot hide a lost write.
        self.finish()
        wait_until(lambda: sum(i.eval("return box.space.t:count()")[0] for i in cluster) == KEYS, "donors to be clean")


def fill(instance, engine="memtx"):
    instance.sql(f"CREATE TABLE t (id INT PRIMARY KEY, v INT, filler TEXT) USING {engine}")
    for first in range(0, KEYS, 500):
        instance.call("crud.insert_many", "t", [[i, 0, TEXT] for i in range(first, first + 500)])


@pytest.mark.parametrize("engine", ["memtx", "vinyl"])
def test_slices_whose_responses_are_lost_are_resent(factory, engine):
    seed = int(os.environ.get("PICODATA_TEST_SEED", random.randrange(1 << 32)))
    print(f"PICODATA_TEST_SEED={seed}")
    taken = [ports.take() for _ in range(2)]
    relays = [Relay(port, seed + i) for i, port in enumerate(taken)]
    cluster = factory.cluster(0)
    cluster.peers = [relay.address for relay in relays]
    for port, relay in zip(taken, relays, strict=True):
        cluster.add(listen=f"127.0.0.1:{port}", advertise=relay.address)
    cluster.start().wait_balanced()
    fill(cluster[0], engine)
    with Load(reading=cluster[0], writing=cluster[1]) as load:
        for relay in relays:
            relay.losing = True
        cluster.add().start()
        wait_until(lambda: load.failed() or is_balanced(cluster[0]), "equal shares")
        for relay in relays:
            relay.losing = False
    load.check(cluster)
    broken = sum(relay.broken for relay in relays)
    again = sum(i.log().count("the latest slice is sent again") for i in cluster)
    print(f"{broken} connections broken, {again} slices sent again")
    assert again > 0
    for relay in relays:
        relay.close()


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_move_restarts_after_its_destination_fails(factory, fault):
    cluster = factory.cluster(2).start().wait_balanced()
    fill(cluster[0])
    with Load(reading=cluster[0], writing=cluster[1]) as load:
        late = cluster.add().start()
        for _ in range(3):
            # Wait for the middle of the move: some rows have arrived, but not all.
            wait_until(
                lambda: load.failed() or late.eval("return box.space.t and box.space.t:count() or 0")[0] > 100,
                "rows to arrive",
            )
            if is_balanced(cluster[0]):
                break
            if fault == "kill":
                late.kill()
                late.start()
            else:
                # Pause it until it is marked offline; the buckets that it already owns are readable again later.
                late.pause()
                wait_until(lambda: cluster[0].state_of(late) != "Online", "the others to notice")
                late.resume()
            cluster.wait_ready()
        wait_until(lambda: load.failed() or is_balanced(cluster[0]), "equal shares")
    load.check(cluster)


def test_an_expel_completes_although_one_destination_is_down(factory):
    cluster = pg.start(factory.cluster(4, bucket_count=120), tls=False).wait_balanced()
    db, leaver = cluster[0], cluster[2]
    db.sql(placement.PLAIN)
    placement.fill(db, 6000, 2000)
    wait_until(lambda: is_balanced(db, 4), "rest")
    db.call("balance", 1)
    db.call("expel", leaver.name)

    def destination():
        status = db.status()
        masters = {one["name"]: one["master"] for one in status["replicasets"]}
        names = {masters[move["to"]] for move in status["moves"] if move["phase"] == "copying"} - {db.name}
        return next((i for i in map(cluster.by_name, names) if i.eval("return box.space.t:len()")[0] > rows[i]), None)

    rows = {i: i.eval("return box.space.t:len()")[0] for i in cluster}
    dead = wait_until(destination, "rows to arrive at another instance")
    dead.kill()
    wait_until(lambda: db.call("balance", "on"), "a leader")
    assert leaver.exit_code() == 0
    # Depending on timing, more than one move was on its way to the dead instance.
    status = db.status()
    (down,) = (one["replicaset"] for one in status["instances"] if one["name"] == dead.name)
    # The expel does not wait for those from other replicasets.
    wait_until(lambda: {(it["phase"], it["to"]) for it in db.status()["moves"]} == {("aborted", down)}, "their aborts")

    # Its master has been offline for about the maximum wait, so requests for its rows fail early.
    assert "no member in sync has been online" in expect_error("TIMEOUT", db.sql, "SELECT count(*) FROM t")
    expect_error("TIMEOUT", db.call, "crud.count", "t", None, {"timeout": 600})
    with pg.connect(db, options="-c statement_timeout=1h") as client, pytest.raises(psycopg.Error) as failure:
        client.execute("SELECT count(*) FROM t")
    assert "has no master" in failure.value.diag.message_primary

    dead.start()
    wait_until(lambda: is_balanced(db, 3), "the partial copy to be deleted, and rest")
    assert db.sql("SELECT count(*), count(DISTINCT id) FROM t") == [[6000, 6000]]
    assert sum(i.eval("return box.space.t:len()")[0] for i in cluster.running()) == 6000
