"""A transaction fails when what it relies on has changed, and only then. test_matrix.py has the systematic part."""

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.programs import run, user
from harness.transactions import REPEATABLE_READ, REPLICASETS, outcome, wait_blocked


@pytest.fixture(scope="module")
def failpoint(shared_factory):
    return shared_factory.folder / "failpoint"


@pytest.fixture(scope="module")
def cluster(shared_factory, failpoint):
    cluster = shared_factory.cluster(4, 2, env={"PICODATA_FAILPOINTS": str(failpoint)}).start().wait_balanced()
    cluster[0].call("set_setting", "balance", False)
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    cluster[0].sql("INSERT INTO g VALUES (10, 0), (20, 0)")
    return cluster


@pytest.fixture
def item(db):
    db.sql("DROP TABLE IF EXISTS item")
    db.sql("CREATE TABLE item (id INT PRIMARY KEY, v INT)")
    db.sql("INSERT INTO item VALUES (1, 10), (5, 10)")


@pytest.mark.parametrize("change", ["TYPE TEXT", "SET NOT NULL"])
def test_own_rows_are_not_read_with_a_later_definition(db, item, connect, change):
    sessions = {executor: connect().begin() for executor in ("light", "datafusion")}
    for key, session in zip((1, 5), sessions.values(), strict=True):
        session.sql("UPDATE item SET v = NULL WHERE id = ?", key)
    db.sql(f"ALTER TABLE item ALTER COLUMN v {change}")
    for executor, session in sessions.items():
        expect_error("CONFLICT", session.sql, "SELECT * FROM item", executor=executor)


def test_a_lock_outlives_changes_that_leave_its_row_as_it_is(db, item, connect):
    holder = connect().begin()
    holder.sql("SELECT * FROM item FOR UPDATE")
    db.sql("ALTER TABLE item ADD COLUMN note TEXT DEFAULT 'x', ADD CHECK (v > 0)")
    db.sql("CREATE INDEX ON item (v)")
    expect_error("LOCK_NOT_AVAILABLE", db.sql, "SELECT * FROM item FOR SHARE NOWAIT")
    assert (holder.sql("UPDATE item SET v = 11"), holder.sql("COMMIT")) == (2, 0)


def test_a_truncated_lock_fails_a_commit_unless_it_was_rolled_back(db, item, keys, connect):
    sessions = [connect().begin() for _ in range(2)]
    for key, session in zip(keys[2:], sessions, strict=True):
        session.sql("INSERT INTO t VALUES (?, 0)", key)
        session.sql("SAVEPOINT s")
        # The first session has its lock on another replicaset than its write, and the second on the same.
        session.sql("SELECT * FROM item WHERE id = 5 FOR SHARE")
    sessions[1].sql("ROLLBACK TO s")
    db.sql("TRUNCATE item")
    assert [outcome(session.sql, "COMMIT") for session in sessions] == ["CONFLICT", 0]


def test_a_locked_global_row_is_checked_after_the_prepare(db, keys, connect, failpoint):
    holder = connect().begin()
    holder.sql("SELECT * FROM t JOIN g ON g.id = t.v WHERE t.id = ? FOR SHARE", keys[0])
    holder.sql("UPDATE t SET v = 0 WHERE id = ?", keys[0])
    failpoint.write_text("commit.preparing park 1000")
    committed = holder.start(holder.sql, "COMMIT")
    wait_until(lambda: not failpoint.exists(), "the commit to pause")
    db.sql("UPDATE g SET v = v + 1 WHERE id = 10")
    [[seen]] = db.sql("SELECT v FROM t WHERE id = ?", keys[0])
    # On a slow machine the commit comes first.
    assert (seen, committed()) in ((10, "CONFLICT"), (0, 0))


def test_a_locking_query_can_look_up_a_global_table(db, keys, connect):
    clerk = user(db, "clerk", "ALL ON t", "SELECT ON g")
    for join in ("JOIN g", "LEFT JOIN g", "JOIN g AS g (id, w)"):
        assert clerk.sql(f"SELECT g.id FROM t {join} ON g.id = t.v ORDER BY 1 FOR UPDATE") == [[10], [20]]
    reader = connect()
    reader.sql("BEGIN READ ONLY")
    assert (reader.sql("SELECT id FROM g WHERE id = 10 FOR SHARE"), reader.sql("COMMIT")) == ([[10]], 0)
    holder = connect().begin()
    holder.sql("SELECT * FROM g WHERE id = 10 FOR UPDATE OF g")
    db.sql("UPDATE g SET v = v + 1 WHERE id = 20")
    assert (holder.sql("UPDATE t SET v = 0"), holder.sql("COMMIT")) == (2, 0)


def test_tasks_are_not_in_the_snapshot_of_a_transaction(db, keys, connect):
    db.sql("CREATE PROCEDURE reset_row(k INT) LANGUAGE SQL AS $$ UPDATE t SET v = 0 WHERE id = k $$")
    run(db, "reset_row", keys[0], keys[0])
    query = "SELECT count(*) FROM _pico_task"
    assert "READ COMMITTED" in expect_error("UNSUPPORTED", connect().begin(REPEATABLE_READ).sql, query)
    assert connect().begin().sql(query) == [[1]]


@pytest.mark.no_errors
def test_a_wait_for_a_first_lock_goes_on_at_the_new_master(cluster, db, keys, connect):
    holder, waiters = connect().begin(), [connect().begin(), connect()]
    holder.sql("UPDATE t SET v = 0 WHERE id = ?", keys[0])
    in_transaction = waiters[0].start(waiters[0].sql, "UPDATE t SET v = v + 1 WHERE id = ?", keys[0])
    alone = waiters[1].start(waiters[1].crud, "update", "t", keys[0], [["+", "v", 1]], fields=["id"], timeout=100)
    wait_blocked(db, 2)
    db.call("switchover", REPLICASETS[0])
    assert (in_transaction(), waiters[0].sql("COMMIT"), alone()) == (1, 0, [[keys[0]]])
    expect_error("CONFLICT", holder.sql, "COMMIT")
    assert db.sql("SELECT v FROM t WHERE id = ?", keys[0]) == [[12]]
    cluster.wait_ready().wait_in_sync()
