"""Statements and transactions are all or nothing: after an error, for concurrent readers, and after a crash."""

import itertools
import random

import pytest

from harness import wait_until
from harness.cluster import LONG_TIMERS
from harness.errors import expect_error
from harness.placement import local_rows
from harness.soak import short_and_long
from harness.transactions import (
    DISCONNECTED,
    READ_COMMITTED,
    REPEATABLE_READ,
    REPLICASETS,
    SERIALIZABLE,
    Session,
    is_error,
    keys_across,
    outcome,
    run_together,
    values,
    wait_no_locks,
)

pytestmark = pytest.mark.default_timers

FAILING = {
    f"INSERT INTO {{0}} VALUES {values((key, 1) for key in range(40, 19, -1))}": "DUPLICATE_KEY",
    "INSERT INTO {0} SELECT id + 100, v - 1 FROM {0}": "CHECK_VIOLATION",
    "INSERT INTO {0} SELECT id + 10, 1 FROM {0} ON CONFLICT (id) DO UPDATE SET v = {0}.v - 11": "CHECK_VIOLATION",
    "UPDATE {0} SET v = 20 - v": "CHECK_VIOLATION",
    "UPDATE {0} SET v = nullif(v + 1, 12)": "NULL_VIOLATION",
    "UPDATE {0} SET id = CASE WHEN id = 19 THEN 20 ELSE id + 100 END WHERE id < 20": "DUPLICATE_KEY",
    "DELETE FROM {0} RETURNING 1 / (v - 7)": "DIVISION_BY_ZERO",
    "BEGIN; DELETE FROM {0} WHERE id < 10; INSERT INTO {0} VALUES (20, 1); COMMIT": "DUPLICATE_KEY",
}


@pytest.fixture(scope="module")
def cluster(cluster):
    """Only the clusters of `Crashes` lose instances and need the default timers."""
    for name, value in LONG_TIMERS.items():
        cluster[0].call("set_setting", name, value)
    return cluster


@pytest.mark.parametrize("clause", ["USING memtx", "USING vinyl", "DISTRIBUTED GLOBALLY"])
def test_a_failed_statement_changes_nothing(db, clause):
    table, rows = f"on_{clause.split()[1].lower()}", [[key, key] for key in range(1, 21)]
    db.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT NOT NULL CHECK (v > 0)) {clause}")
    db.sql(f"INSERT INTO {table} VALUES {values(rows)}")
    for (text, code), executor in itertools.product(FAILING.items(), ("auto", "datafusion")):
        expect_error(code, db.sql, text.format(table), executor=executor)
        assert db.sql(f"SELECT * FROM {table} ORDER BY id") == rows, (text, executor)
    wait_no_locks(db)


@short_and_long("count", 60_000, 400_000)
def test_a_large_insert_that_fails_at_one_row_changes_nothing(db, count):
    db.sql(f"CREATE TABLE large{count} (id INT PRIMARY KEY)")
    db.sql(f"INSERT INTO large{count} VALUES ({count})")
    expect_error("DUPLICATE_KEY", db.sql, f"INSERT INTO large{count} SELECT * FROM generate_series(1, {count})")
    assert db.sql(f"SELECT count(*) FROM large{count}") == [[1]]


def summing(session, text, expected, executor):
    def step(_):
        assert session.sql(text, executor=executor) == expected

    return step


@pytest.mark.slow
@short_and_long("rounds", 40, 3000)
def test_sums_beside_transfers_are_always_right(db, keys, connect, rounds):
    db.sql(f"INSERT INTO t VALUES {values([(keys[2], 30), (keys[3], 40)])}")
    first, second, snapshot = connect(), connect(), connect()

    def in_a_transaction(_):
        first.begin()
        for key, amount in zip(sorted(random.sample(keys, 2)), (-3, 3), strict=True):
            first.crud("update", "t", key, [["+", "v", amount]])
        first.sql("COMMIT")

    def in_a_statement(_):
        source, target = random.sample(keys, 2)
        text = f"UPDATE t SET v = v + CASE WHEN id = {source} THEN -7 ELSE 7 END WHERE id IN ({source}, {target})"
        assert second.sql(text) == 2

    def row_by_row(_):
        snapshot.begin(REPEATABLE_READ)
        assert sum(snapshot.crud("get", "t", key)[0][1] for key in keys) == 100
        snapshot.sql("COMMIT")

    by_keys = f"SELECT sum(v) FROM t WHERE id IN {tuple(keys)}"
    queries = itertools.product(["SELECT sum(v) FROM t", by_keys], ["light", "datafusion"])
    readers = [summing(connect(), text, [[100]], executor) for text, executor in queries]
    run_together([in_a_transaction, in_a_statement, row_by_row, *readers], rounds)


@short_and_long("rounds", 30, 2000)
def test_sums_beside_transfers_from_a_global_table_are_always_right(cluster, db, keys, connect, rounds):
    db.sql(f"CREATE TABLE fund{rounds} (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    db.sql(f"INSERT INTO fund{rounds} VALUES (1, 0)")
    writer, elsewhere = connect(cluster[0]), connect(cluster[1])

    def transfer(number):
        writer.begin().sql(f"UPDATE fund{rounds} SET v = v - 1 WHERE id = 1")
        writer.sql("UPDATE t SET v = v + 1 WHERE id = ?", keys[number % 2])
        writer.sql("COMMIT")
        assert elsewhere.sql(f"SELECT v FROM fund{rounds}") == [[-1 - number]]

    text = f"SELECT (SELECT sum(v) FROM t) + v FROM fund{rounds} WHERE id = 1"
    readers = [summing(connect(), text, [[30]], executor) for executor in ("light", "datafusion")]
    run_together([transfer, *readers], rounds)


@short_and_long("rounds", 30, 2000)
def test_a_row_whose_key_changes_between_replicasets_is_counted_once(db, keys, connect, rounds):
    writer, places = connect(), [keys[0], keys[3]]

    def move(number):
        assert writer.sql("UPDATE t SET id = ? WHERE id = ?", places[1 - number % 2], places[number % 2]) == 1

    text = "SELECT count(*), sum(v) FROM t"
    run_together([move, *(summing(connect(), text, [[2, 30]], name) for name in ("light", "datafusion"))], rounds)


ALL, NOTHING = {1}, {0}
# The failpoints, and the values that the rows may have after a crash there. The transaction changes 0 to 1.
POINTS = {
    "commit.preparing": NOTHING,
    "commit.prepared": NOTHING,
    "commit.confirmed": NOTHING,
    "commit.decided": ALL,
    "participant.preparing": NOTHING,
    "participant.prepared": ALL | NOTHING,
    "participant.finishing": ALL,
    "participant.finished": ALL,
    "home.deciding": NOTHING,
    "home.decided": ALL | NOTHING,
    "home.delivered": ALL,
}
RESTARTED_BY_DEFAULT = ("participant.prepared", "participant.finishing", "home.decided")


class Crashes:
    """A cluster whose processes share a failpoint file. Its first replicaset has more rows, and so is the home."""

    def __init__(self, factory, size, replication_factor):
        self.file = factory.folder / f"failpoint{size}"
        self.cluster = factory.cluster(size, replication_factor, env={"PICODATA_FAILPOINTS": str(self.file)})
        db = self.cluster.start().wait_balanced()[0]
        db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
        self.keys = keys_across(db, REPLICASETS, 5)
        db.sql(f"INSERT INTO t VALUES {values((key, 0) for key in self.keys)}")

    def revive(self):
        for instance in self.cluster:
            if not instance.is_running():
                instance.disconnect()
                instance.start()
        self.cluster.wait_ready().wait_in_sync()

    def arm(self, failpoint):
        self.file.with_name("next").write_text(f"{failpoint}\n")
        self.file.with_name("next").rename(self.file)

    def commit_and_crash(self, point):
        """Starts a COMMIT and waits for the crash. Returns the crashed instance, and a wait for the outcome."""
        self.revive()
        home, participant = map(self.cluster.master_of, REPLICASETS)
        coordinator = next(instance for instance in self.cluster if instance not in (home, participant))
        coordinator.sql("UPDATE t SET v = 0")
        # The reset must not be the commit that reaches the failpoint.
        wait_no_locks(coordinator)
        self.wait_no_records()
        # A serializable transaction has reads to confirm.
        session = Session(coordinator).begin(SERIALIZABLE if point == "commit.confirmed" else READ_COMMITTED)
        assert session.sql("UPDATE t SET v = v + 1") == len(self.keys)
        self.arm(f"{point} exit")
        committed = session.start(session.sql, "COMMIT")
        session.close()
        victim = {"commit": coordinator, "participant": participant, "home": home}[point.split(".")[0]]
        try:
            wait_until(lambda: not victim.is_running(), f"{victim.name} to exit at {point}")
        finally:
            self.file.unlink(missing_ok=True)
        return victim, committed

    def wait_no_records(self):
        code = "return box.space._pico_prepared:len() + box.space._pico_decided:len()"
        for instance in self.cluster.running():
            self.cluster.wait_on(instance, lambda one: one.eval(code) == [0], "the records of commits to be deleted")

    def check(self, point, result):
        """Checks that the rows agree with each other and with the result of COMMIT, and returns them."""
        db = self.cluster.running()[0]
        rows = wait_until(lambda: db.sql("SELECT * FROM t ORDER BY id"), "the rows to be readable")
        value = rows[0][1]
        assert rows == [[key, value] for key in self.keys]
        assert value in POINTS[point], result
        if result not in ("UNKNOWN", DISCONNECTED):
            assert value == (0 if is_error(result) else 1), result
        wait_no_locks(db)
        self.wait_no_records()
        assert db.sql("SELECT * FROM t ORDER BY id FOR UPDATE NOWAIT") == rows
        for instance in self.cluster.running():
            self.cluster.wait_on(instance, lambda one: not one.status()["transactions_in_doubt"], "no doubt to be left")
        return rows


@pytest.fixture(scope="class")
def replicated(shared_factory):
    crashes = Crashes(shared_factory, 4, 2)
    yield crashes
    crashes.cluster.kill()


@pytest.fixture(scope="class")
def unreplicated(shared_factory):
    crashes = Crashes(shared_factory, 3, 1)
    yield crashes
    crashes.cluster.kill()


class TestFailover:
    @pytest.mark.sampled(every=3)
    @pytest.mark.parametrize("point", POINTS)
    def test_a_crash_during_a_commit_leaves_all_or_nothing(self, replicated, point):
        _, committed = replicated.commit_and_crash(point)
        rows = replicated.check(point, committed())
        replicated.revive()

        def stored():
            return sorted(row for instance in replicated.cluster for row in local_rows(instance, "t"))

        wait_until(lambda: stored() == sorted(rows * 2), "masters and replicas to have the same rows")


class TestRestart:
    @pytest.mark.parametrize(
        "point", [pytest.param(p, marks=() if p in RESTARTED_BY_DEFAULT else pytest.mark.soak) for p in POINTS]
    )
    def test_a_crash_during_a_commit_leaves_all_or_nothing(self, unreplicated, point):
        _, committed = unreplicated.commit_and_crash(point)
        unreplicated.revive()
        unreplicated.check(point, committed())

    def test_an_acknowledged_statement_is_applied_on_all_masters(self, unreplicated):
        unreplicated.revive()
        db = unreplicated.cluster[0]
        unreplicated.arm("participant.finishing park 500")
        assert db.sql("UPDATE t SET v = 7") == len(unreplicated.keys)
        stored = sorted(row for instance in unreplicated.cluster for row in local_rows(instance, "t"))
        assert stored == [[key, 7] for key in unreplicated.keys]
        assert not unreplicated.file.exists(), "the failpoint was not reached"

    def test_rows_stay_in_doubt_while_their_home_is_down(self, unreplicated):
        _, committed = unreplicated.commit_and_crash("home.deciding")
        participant = unreplicated.cluster.master_of(REPLICASETS[1])
        for instance in unreplicated.cluster.running():
            [doubt] = wait_until(lambda one=instance: one.status()["transactions_in_doubt"], "a transaction in doubt")
            assert (doubt["instance"], doubt["home"]) == (participant.name, REPLICASETS[0])
        reader = Session(participant).begin(REPEATABLE_READ)
        assert "in doubt" in expect_error("CONFLICT", reader.sql, "SELECT v FROM t WHERE id = ?", unreplicated.keys[1])
        reader.close()
        result = outcome(participant.sql, "DELETE FROM t WHERE id = ?", unreplicated.keys[1], lock_timeout=0.05)
        assert result == "LOCK_NOT_AVAILABLE"
        unreplicated.revive()
        unreplicated.check("home.deciding", committed())
