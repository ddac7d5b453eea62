"""Short statements stay correct during transactions, bucket moves, failovers and upgrades."""

import collections
import contextlib
import functools

import pytest
import tarantool

from harness import wait_until
from harness.errors import CODES
from harness.light import outcomes
from harness.placement import Loop, wait_settled
from harness.programs import Client, keys_on
from harness.workers import retrying

ROWS = 60
TAGS = 20
# The number of keys and tags that the writers use. They are few, so that writers often meet.
WRITTEN = 12
# The rounds that each client completes before and after a change of the cluster.
ROUNDS = 10
# The counter that is incremented through each column. A tag has rows on several replicasets, so a write by tag can be
# applied in part. It has its own counter, so that this does not hide an error in the other.
COUNTERS = {"id": "n", "code": "n", "tag": "m"}


def create_counters(db):
    """Creates the table t, a table that is co-located with it, and one that is not."""
    db.sql(
        "CREATE TABLE t (id INT PRIMARY KEY, code INT, tag INT, n INT, m INT);"
        "CREATE INDEX t_code ON t (code); CREATE INDEX t_tag ON t (tag);"
        "CREATE TABLE lines (id INT, line INT, item INT, PRIMARY KEY (id, line)) DISTRIBUTED BY (id);"
        "CREATE TABLE items (item INT PRIMARY KEY, price INT)"
    )
    db.call("crud.insert_many", "t", [[key, key, key % TAGS, 0, 0] for key in range(ROWS)])
    db.call("crud.insert_many", "lines", [[key, line, 1000 + key + line] for key in range(ROWS) for line in (0, 1)])
    db.call("crud.insert_many", "items", [[1000 + key, 10 * key] for key in range(ROWS + 1)])


def keys_of(tag):
    return list(range(tag, ROWS, TAGS))


def check_queries(client, number, executor):
    """Runs queries whose results do not depend on the counters."""
    key, tag = number * 7 % ROWS, number % TAGS
    for text, params, rows in [
        ("SELECT id FROM t WHERE tag = $1 ORDER BY id", [tag], [[k] for k in keys_of(tag)]),
        ("SELECT id FROM t WHERE id >= $1 ORDER BY id LIMIT 10", [key], [[k] for k in range(key, ROWS)[:10]]),
        ("SELECT count(*), sum(id), max(tag) FROM t", [], [[ROWS, sum(range(ROWS)), TAGS - 1]]),
        (
            "SELECT l.line, i.price FROM t JOIN lines l ON l.id = t.id JOIN items i ON i.item = l.item"
            " WHERE t.id = $1 ORDER BY l.line",
            [key],
            [[0, 10 * key], [1, 10 * key + 10]],
        ),
        ("SELECT id FROM lines l WHERE NOT EXISTS (SELECT 1 FROM items i WHERE i.item = l.item)", [], []),
    ]:
        assert retrying(functools.partial(client.sql, text, *params, executor=executor)) == rows, text


class Incrementer:
    """A client that adds 1 to counters, which it finds by a column, and counts its additions by counter and key."""

    def __init__(self, instance, column):
        self.client, self.column, self.counter = Client(instance), column, COUNTERS[column]
        self.acknowledged, self.unknown = collections.Counter(), collections.Counter()

    def __call__(self, number):
        value = number % WRITTEN
        keys = keys_of(value) if self.column == "tag" else [value]
        text = f"UPDATE t SET {self.counter} = {self.counter} + 1 WHERE {self.column} = $1"
        try:
            # A retryable error promises that nothing was changed, so a wrong one doubles an addition.
            assert retrying(lambda: self.client.sql(text, value, executor="light")) == len(keys)
            additions = self.acknowledged
        except tarantool.error.DatabaseError as error:
            if error.args[0] != CODES["UNKNOWN"]:
                raise
            additions = self.unknown
        additions.update((self.counter, key) for key in keys)


class Load:
    """Readers and writers on the light executor. Each instance has a reader, and a writer for each column."""

    def __init__(self, instances):
        self.writers = [Incrementer(instance, column) for instance in instances for column in COUNTERS]
        self.loops = [*map(Loop, self.writers), *(Loop(self._reader(Client(instance))) for instance in instances)]

    def _reader(self, client):
        def read(number):
            check_queries(client, number, "light")
            key = number % WRITTEN
            least = self.acknowledged("n", key)
            [[n]] = retrying(lambda: client.sql("SELECT n FROM t WHERE code = $1", key, executor="light"))
            assert n >= least, "a read missed an acknowledged write"

        return read

    def acknowledged(self, counter, key):
        return sum(writer.acknowledged[counter, key] for writer in self.writers)

    def unknown(self, counter, key):
        return sum(writer.unknown[counter, key] for writer in self.writers)

    @contextlib.contextmanager
    def running(self):
        with contextlib.ExitStack() as stack:
            for loop in self.loops:
                stack.enter_context(loop)
            self.wait_progress()
            yield

    def wait_progress(self):
        goals = {loop: loop.count + ROUNDS for loop in self.loops}
        wait_until(lambda: all(loop.error or loop.count >= goal for loop, goal in goals.items()), "all clients to work")

    def check_counters(self, db):
        for counter in "nm":
            rows = db.sql(f"SELECT id, {counter} FROM t ORDER BY id", executor="datafusion")
            assert [key for key, _ in rows] == list(range(ROWS))
            for key, value in rows:
                assert 0 <= value - self.acknowledged(counter, key) <= self.unknown(counter, key), (counter, key)


@pytest.mark.slow
@pytest.mark.long_timers
@pytest.mark.no_errors
def test_no_update_is_lost_or_doubled_and_no_row_is_missed_while_buckets_move(factory):
    cluster = factory.cluster(2, bucket_count=120).start().wait_balanced()
    db = cluster[0]
    create_counters(db)
    # Many small moves, so that many statements meet one.
    db.call("set_setting", "move_buckets_max", 5)
    load = Load(cluster)
    with load.running():
        for emptied, filled in ("default_1", "default_2"), ("default_2", "default_1"):
            db.call("set_weight", filled, 1)
            db.call("set_weight", emptied, 0)
            wait_until(lambda name=emptied: db.replicaset(name)["buckets"] == 0, f"{emptied} to be empty")
            load.wait_progress()
    wait_settled(db)
    assert not any(load.unknown("n", key) for key in range(ROWS)), "no instance has failed, so each outcome is known"
    load.check_counters(db)


@pytest.mark.slow
def test_no_update_is_lost_or_doubled_and_no_row_is_missed_when_masters_change(factory):
    cluster = factory.cluster(4, replication_factor=2).start().wait_balanced()
    create_counters(cluster[0])
    cluster.wait_in_sync()
    name, master, replica, outsider = cluster.pick()
    load = Load([replica, outsider])
    try:
        with load.running():
            master.kill()
            outsider.wait_for_failover(name, master)
            load.wait_progress()
            master.start()
            wait_until(lambda: outsider.in_sync(name) == {master.name, replica.name}, "the old master to be in sync")
            # The restarted instance has none of the plans that the routers have sent to its replicaset.
            retrying(lambda: outsider.call("switchover", name, master.name))
            wait_until(lambda: outsider.replicaset(name)["master"] == master.name, "the old master to be master again")
            load.wait_progress()
    finally:
        load.check_counters(outsider)


# Moves money from rows of t to the rows of u that they refer to, in transactions, until stopped.
TRANSFERS = """
    local pairs_of_keys = ...
    local text = [[BEGIN; UPDATE t SET balance = balance - 1 WHERE id = ?;
                   UPDATE u SET balance = balance + 1 WHERE id = ?; COMMIT]]
    rawset(_G, 'is_transferring', true)
    for _, keys in ipairs(pairs_of_keys) do
        require('fiber').create(function()
            while is_transferring do
                require('picodata').sql(text, keys)
                -- Leaves processor time for the queries.
                require('fiber').sleep(0.0005)
            end
        end)
    end
"""
# Each returns the balance of rows of t, and that of their rows of u.
BALANCES = [
    "SELECT t.balance, u.balance FROM t JOIN u ON u.id = t.other WHERE t.id = $1",
    "SELECT t.balance, u.balance FROM t LEFT JOIN u ON u.id = t.other WHERE t.id >= $1",
    "SELECT balance, (SELECT u.balance FROM u WHERE u.id = t.other) FROM t WHERE id = $1",
    "SELECT (SELECT sum(balance) FROM t WHERE id >= $1), (SELECT sum(balance) FROM u WHERE other >= $1)",
    "SELECT a.balance, u.balance FROM t JOIN u ON u.id = t.other JOIN t a ON a.id = u.other WHERE t.id = $1",
]


@pytest.fixture(scope="module")
def bank(shared_factory):
    """Two replicasets, and pairs of keys of t and u by master. The keys of a pair differ but are on one replicaset, so
    a transaction can change both rows, but a join cannot know that they are together."""
    cluster = shared_factory.cluster(2).start().wait_balanced()
    db, pairs = cluster[0], {}
    for table in "tu":
        db.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, other INT, balance BIGINT NOT NULL)")
    for replicaset in "default_1", "default_2":
        a, b, c, d = keys_on(db, replicaset, 4)
        db.sql("INSERT INTO t VALUES ($1, $2, 0), ($3, $4, 0)", a, b, c, d)
        db.sql("INSERT INTO u VALUES ($2, $1, 0), ($4, $3, 0)", a, b, c, d)
        pairs[cluster.master_of(replicaset)] = [[a, b], [c, d]]
    return cluster, pairs


@contextlib.contextmanager
def transfers(pairs):
    try:
        for master, own in pairs.items():
            master.eval(TRANSFERS, own)
        yield
    finally:
        for master in pairs:
            master.eval("rawset(_G, 'is_transferring', false)")


@pytest.mark.parametrize("executor", ["light", "auto"])
def test_a_join_of_tables_that_are_not_co_located_sees_one_snapshot_of_each_replicaset(bank, executor):
    cluster, pairs = bank
    queries = [(db, text, key) for db in cluster for text in BALANCES for own in pairs.values() for key, _ in own]
    for db, text, key in queries:
        assert db.sql(text, key, executor="light")

    def balances():
        return [balance for (balance,) in cluster[0].sql("SELECT balance FROM u ORDER BY id")]

    def check_balances():
        """Runs all queries once. Returns whether each pair has had enough transfers beside them."""
        for db, text, key in queries:
            # The light executor may leave a query to DataFusion if its rows keep changing.
            for rows in outcomes(db, text, key, executors=[executor]).values():
                assert isinstance(rows, list) and {taken + given for taken, given in rows} == {0}, (text, rows)
        return all(new >= old + 50 for old, new in zip(before, balances(), strict=True))

    with transfers(pairs):
        before = balances()
        wait_until(check_balances, "50 transfers of each pair to run beside the queries")


@pytest.mark.no_errors
def test_a_cluster_with_an_instance_of_an_older_protocol_gives_right_results(factory):
    cluster = factory.cluster(2).start().wait_balanced()
    create_counters(cluster[0])

    def work(executor):
        """On each instance, adds 1 to all counters, and 1 more to those of the tag 0."""
        for db in cluster:
            for number in range(4):
                check_queries(db, number, executor)
            assert db.sql("UPDATE t SET n = n + 1 WHERE tag < $1", TAGS, executor=executor) == ROWS
            for key in keys_of(0):
                text = "INSERT INTO t (id) VALUES ($1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1"
                assert db.sql(text, key, executor=executor) == 1

    def restart(environment):
        cluster[1].stop()
        cluster[1].env = environment
        cluster[1].start()
        cluster.wait_ready()

    # The other instance has cached plans, and knows the newer protocol of the restarted one.
    work("light")
    restart({"PICODATA_PROTOCOL": "2"})
    work("auto")
    restart({})
    for db in cluster:
        wait_until(lambda db=db: db.sql("SELECT count(*) FROM t", executor="light"), "the light executor to run again")
    work("light")
    assert cluster[0].sql("SELECT n FROM t ORDER BY id") == [[6 if key % TAGS else 12] for key in range(ROWS)]


def test_two_reads_of_a_row_agree_beside_writes_that_have_no_timestamp(factory):
    cluster = factory.cluster(2).start().wait_balanced()
    db = cluster[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, next INT, n INT)")
    replicasets = {instance["name"]: instance["replicaset"] for instance in db.status()["instances"]}
    local, remote = (keys_on(db, replicasets[instance.name], 1)[0] for instance in cluster)
    db.sql("INSERT INTO t VALUES ($1, $2, 0), ($2, $2, 0)", local, remote)
    text = "SELECT c.n - b.n FROM t a JOIN t b ON b.id = a.next JOIN t c ON c.id = b.next WHERE a.id = $1"
    writer = Client(cluster[1]).connection
    increment = "local row = box.space.t:select()[1] box.space.t:update({row[1], row[2]}, {{'+', 4, 1}})"
    with Loop(lambda _: writer.eval(increment)):
        for _ in range(300):
            assert db.sql(text, local) == [[0]]
