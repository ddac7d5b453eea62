"""Snapshots: they stay right beside any writer, however long they idle, and have every acknowledged commit."""

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.soak import short_and_long
from harness.transactions import REPEATABLE_READ, REPLICASETS, SERIALIZABLE, Session, outcome

ALL_ROWS = "SELECT * FROM t ORDER BY id"
# Counts the changes of each row in a second space, before the write and after it.
USER_TRIGGERS = """
local log = box.schema.space.create('changes', {is_local = true})
log:create_index('primary')
local function count(old, new) log:upsert({(new or old)[2], 1}, {{'+', 2, 1}}) end
rawset(_G, 'triggers', {before = function(old, new) count(old, new) return new end, after = count})
box.space.t:before_replace(triggers.before)
box.space.t:on_replace(triggers.after)
"""
DROP_USER_TRIGGERS = """
box.space.t:before_replace(nil, triggers.before)
box.space.t:on_replace(nil, triggers.after)
box.space.changes:drop()
"""


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.cluster(2, memtx_memory=1 << 30).start().wait_balanced()
    # Large rows would make the balancer move buckets, and a move ends the snapshots of its rows.
    cluster[0].call("set_setting", "balance", False)
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    return cluster


def test_row_triggers_are_native_on_this_tarantool(cluster):
    assert "row triggers run in Lua" not in cluster[0].log()


@pytest.mark.parametrize("executor", ["light", "datafusion"])
def test_snapshots_of_different_ages_each_keep_their_rows(db, keys, connect, executor):
    readers = []
    for _ in range(4):
        reader = connect().begin(REPEATABLE_READ)
        readers.append((reader, reader.sql(ALL_ROWS)))
        db.sql("UPDATE t SET v = v + 1")
        db.sql("INSERT INTO t SELECT max(id) + 1, 0 FROM t")
    assert [len(rows) for _, rows in readers] == [2, 3, 4, 5]
    for reader, rows in readers + readers[::-1]:
        assert reader.sql(ALL_ROWS, executor=executor) == rows
        db.sql("DELETE FROM t WHERE id = (SELECT min(id) FROM t)")


@pytest.mark.parametrize("level", [REPEATABLE_READ, SERIALIZABLE])
def test_an_idle_snapshot_catches_up_with_many_changes(db, keys, connect, level):
    db.sql("CREATE TABLE IF NOT EXISTS busy (id INT PRIMARY KEY)")
    db.sql("TRUNCATE busy")
    reader = connect().begin(level)
    before = reader.sql(ALL_ROWS)
    db.sql("INSERT INTO busy SELECT * FROM generate_series(1, 10000)")
    db.sql("UPDATE t SET v = 0 WHERE id = ?", keys[0])
    assert reader.sql(ALL_ROWS) == before
    assert reader.sql("SELECT count(*) FROM busy") == [[0]]
    reader.sql("INSERT INTO t VALUES (?, 1)", keys[2])
    assert outcome(reader.sql, "COMMIT") == ("CONFLICT" if level == SERIALIZABLE else 0)


def test_only_the_oldest_serializable_snapshot_ends_when_the_history_is_full(db, keys, connect):
    db.sql("CREATE TABLE wide (id INT PRIMARY KEY, n INT, pad TEXT)")
    db.sql("INSERT INTO wide VALUES (?, 0, repeat('x', 500000))", keys[0])

    def rewrite(count):
        for _ in range(count):
            db.sql("UPDATE wide SET n = n + 1 WHERE id = ?", keys[0])

    old, young = connect().begin(SERIALIZABLE), connect().begin(SERIALIZABLE)
    idle = connect().begin(REPEATABLE_READ)
    idle.sql("SELECT v FROM t WHERE id = ?", keys[1])
    assert old.sql("SELECT n FROM wide") == [[0]]
    rewrite(200)
    assert young.sql("SELECT n FROM wide") == [[200]]
    rewrite(100)
    assert "256 MiB" in expect_error("CONFLICT", old.sql, "SELECT n FROM wide")
    assert young.sql("SELECT n FROM wide") == [[200]]
    assert idle.sql("SELECT n FROM wide") == [[0]]
    assert db.sql("SELECT n FROM wide") == [[300]]


def test_a_snapshot_loses_only_the_table_with_too_many_changed_rows(db, keys, connect):
    db.sql("CREATE TABLE bulky (part INT, id INT, pad TEXT, PRIMARY KEY (part, id)) DISTRIBUTED BY (part)")
    reader = connect().begin(REPEATABLE_READ)
    before = reader.sql(ALL_ROWS)
    db.sql("UPDATE t SET v = v + 1")
    for number in range(140):
        db.sql("INSERT INTO bulky VALUES (?, ?, repeat('x', 500000))", keys[0], number)
        db.sql("DELETE FROM bulky WHERE part = ? AND id = ?", keys[0], number)
    assert reader.sql(ALL_ROWS) == before
    assert "64 MiB" in expect_error("CONFLICT", reader.sql, "SELECT count(*) FROM bulky")


def test_a_snapshot_is_right_beside_user_triggers_that_write(cluster, db, keys, connect):
    master, reader = cluster.master_of(REPLICASETS[0]), connect().begin(REPEATABLE_READ)
    before = reader.sql(ALL_ROWS)
    master.eval(USER_TRIGGERS)
    try:
        db.sql("UPDATE t SET v = v + 1")
        db.sql("INSERT INTO t VALUES (?, 0)", keys[2])
        assert master.eval("return box.space.changes:select()") == [[[keys[0], 2], [keys[2], 2]]]
        assert reader.sql(ALL_ROWS) == before
    finally:
        master.eval(DROP_USER_TRIGGERS)


@short_and_long("count", 300, 10_000)
def test_many_open_snapshots_each_see_their_own_state(db, keys, connect, count):
    session, handles = connect(), []
    for number in range(count):
        db.sql("UPDATE t SET v = ? WHERE id = ?", number, keys[0])
        handles.append(session.call("sql", "BEGIN ISOLATION LEVEL REPEATABLE READ", [], {"idle_timeout": 600}))
        assert session.sql("SELECT count(*) FROM t", **handle_of(handles[-1])) == [[2]]
    for number, begun in enumerate(handles):
        assert session.sql("SELECT v FROM t WHERE id = ?", keys[0], **handle_of(begun)) == [[number]]
        session.sql("COMMIT", **handle_of(begun))


def handle_of(begun):
    return {"transaction": begun["transaction"]}


def test_an_instance_that_missed_a_global_write_catches_up_before_it_reads(factory):
    cluster = factory.cluster(3).start().wait_balanced()
    leader = cluster.leader()
    leader.sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    leader.sql("INSERT INTO g VALUES (1, 0)")
    late = next(instance for instance in cluster if instance is not leader)
    reader = Session(late)
    late.pause()
    try:
        wait_until(lambda: leader.state_of(late) == "Offline", "the paused instance to be offline")
        leader.sql("UPDATE g SET v = 1")
        read = reader.start(reader.sql, "SELECT v FROM g WHERE id = 1")
    finally:
        late.resume()
    assert read() == [[1]]
