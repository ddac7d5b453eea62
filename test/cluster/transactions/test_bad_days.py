"""Mistakes of clients, missing privileges, full memory and disks, and instances that leave during a transaction.

Each gives an error with a code, loses nothing and leaves no lock behind.
"""

import contextlib
import resource

import pytest

from harness import TARANTOOL, cli, wait_until
from harness.errors import expect_error
from harness.programs import user
from harness.transactions import REPLICASETS, Session, keys_across, outcome, values, wait_blocked, wait_no_locks

PASSWORD = "long enough"


def stored(db):
    return [row[0] for row in db.sql("SELECT v FROM t ORDER BY id")]


def test_a_second_commit_is_refused_and_changes_nothing(db, keys, connect):
    session = connect().begin()
    session.sql("UPDATE t SET v = v + 1")
    handle = session.handle
    session.sql("COMMIT")
    for text in ("COMMIT", "ROLLBACK"):
        expect_error("NO_SUCH_TRANSACTION", session.sql, text, transaction=handle)
    assert stored(db) == [11, 21]


def test_a_call_with_a_wrong_option_aborts_its_transaction(db, keys, connect):
    session = connect()
    for call in (lambda: session.sql("DELETE FROM t", tmeout=1), lambda: session.crud("delete", "t", 1, tmeout=1)):
        session.begin().sql("UPDATE t SET v = 0")
        expect_error("ARGUMENT", call)
        expect_error("TRANSACTION_ABORTED", session.sql, "COMMIT")
        assert stored(db) == [10, 20]


def test_a_lua_transaction_cannot_commit_itself(db, keys, connect):
    code = "picodata.transaction(function() picodata.sql('DELETE FROM t') picodata.sql('COMMIT') end)"
    expect_error("INVALID_STATEMENT", connect().lua, code)
    assert stored(db) == [10, 20]


def test_a_script_commits_nothing_after_a_refused_chain(db, keys):
    text = "BEGIN; UPDATE t SET v = 1; COMMIT AND CHAIN; UPDATE t SET v = 2; ROLLBACK;"
    status, _, errors = cli.run("sql", cli.address(db), "--force", text=text)
    assert (status, stored(db)) == (1, [10, 20]), errors


def test_a_thousand_open_transactions_end_with_their_connection(db, keys, connect):
    session = connect()
    session.lua("""for key = 1001, 2000 do
        picodata.crud.insert('t', {key, 0}, {transaction = picodata.sql('BEGIN').transaction})
    end""")
    assert db.sql("SELECT count(*) FROM _pico_lock") == [[1000]]
    assert db.sql("UPDATE t SET v = v + 1") == 2
    session.close()
    wait_no_locks(db)
    assert stored(db) == [11, 21]


def test_a_cascade_in_a_cycle_ends(db):
    db.sql("CREATE TABLE hen (id INT PRIMARY KEY, egg INT)")
    db.sql("CREATE TABLE egg (id INT PRIMARY KEY, hen INT REFERENCES hen ON DELETE CASCADE)")
    db.sql("INSERT INTO hen SELECT n, n % 20 + 1 FROM generate_series(1, 20) g(n)")
    db.sql("INSERT INTO egg SELECT n, n FROM generate_series(1, 20) g(n)")
    db.sql("ALTER TABLE hen ADD FOREIGN KEY (egg) REFERENCES egg ON DELETE CASCADE")
    assert db.sql("DELETE FROM hen WHERE id = 1") == 1
    assert db.sql("SELECT id FROM hen UNION ALL SELECT id FROM egg") == []
    wait_no_locks(db)


def test_a_user_can_neither_see_nor_end_the_transaction_of_another(db, keys, connect):
    user(db, "stranger", "ALL ON t")
    holder, stranger = connect(db).begin(), connect(db, "stranger", PASSWORD)
    holder.sql("UPDATE t SET v = 0")
    assert stranger.sql("SELECT id FROM _pico_transaction UNION ALL SELECT transaction_id FROM _pico_lock") == []
    assert stranger.call("cancel", holder.handle) is False
    expect_error("NO_SUCH_TRANSACTION", stranger.sql, "ROLLBACK", transaction=holder.handle)
    holder.sql("COMMIT")
    assert stored(db) == [0, 0]


def test_a_user_who_may_only_read_a_table_cannot_keep_its_rows_locked(db, keys, connect):
    db.sql("CREATE TABLE note (id INT PRIMARY KEY)")
    user(db, "reader", "SELECT ON t", "INSERT ON note")
    reader = connect(db, "reader", PASSWORD)
    expect_error("ACCESS_DENIED", reader.sql, "SELECT * FROM t FOR KEY SHARE")
    body = f"PERFORM v FROM t WHERE id = {keys[0]}; INSERT INTO note VALUES (1);"
    assert outcome(reader.begin().sql, f"DO $$ BEGIN {body} END $$") in (1, "ACCESS_DENIED")
    assert db.sql("SELECT v FROM t ORDER BY id FOR UPDATE NOWAIT") == [[10], [20]]


def test_dropping_a_user_ends_their_transactions(db, keys, connect):
    user(db, "leaver", "ALL ON t")
    connect(db, "leaver", PASSWORD).begin(idle_timeout=3600).sql("UPDATE t SET v = 0")
    db.sql("DROP USER leaver")
    wait_no_locks(db)
    assert stored(db) == [10, 20]


def test_errors_of_foreign_keys_do_not_show_rows_of_the_other_table(db, connect):
    db.sql("CREATE TABLE team (id INT PRIMARY KEY)")
    db.sql("""CREATE TABLE member (name TEXT PRIMARY KEY, former INT REFERENCES team,
        team INT CHECK (team IS NOT NULL) REFERENCES team ON DELETE SET NULL)""")
    db.sql("INSERT INTO team VALUES (1), (2)")
    db.sql("INSERT INTO member VALUES ('secret', 1, 2)")
    user(db, "manager", "ALL ON team")
    manager = connect(db, "manager", PASSWORD)
    for key, code in ((1, "FOREIGN_KEY_VIOLATION"), (2, "CHECK_VIOLATION")):
        assert "secret" not in expect_error(code, manager.sql, "DELETE FROM team WHERE id = ?", key)
    assert db.sql("SELECT count(*) FROM team") == [[2]]


def start_three(factory, **config):
    """Starts three replicasets of one instance. Returns these instances, and the row of t that each has."""
    cluster = factory.cluster(3, **config)
    for instance in cluster:
        # A write beyond the limit of the file size then fails, as it does on a full disk.
        instance.prefix = ["env", "--ignore-signal=XFSZ"]
    db, replicasets = cluster.start().wait_balanced()[0], (*REPLICASETS, "default_3")
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT, note TEXT)")
    keys = keys_across(db, replicasets, 3)
    db.sql(f"INSERT INTO t VALUES {values((key, 0, '') for key in keys)}")
    return [cluster.master_of(name) for name in replicasets], keys


def write_two(coordinator, keys, sizes):
    """Opens a transaction that changes two rows. The master of the larger one will be its home."""
    session = Session(coordinator).begin()
    for key, size in zip(keys[:2], sizes, strict=True):
        session.sql("UPDATE t SET v = v + 1, note = ? WHERE id = ?", "x" * size, key)
    return session


@contextlib.contextmanager
def failing_disk(instance):
    limits = resource.prlimit(instance.process.pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))
    try:
        yield
    finally:
        resource.prlimit(instance.process.pid, resource.RLIMIT_FSIZE, limits)


HOME_OR_NOT = pytest.mark.parametrize("is_home", [True, False], ids=["home", "participant"])


@HOME_OR_NOT
def test_a_commit_that_cannot_be_logged_releases_its_rows_at_once(factory, is_home):
    (_, full, db), keys = start_three(factory)
    session = write_two(db, keys, (10, 1000) if is_home else (1000, 10))
    with failing_disk(full):
        expect_error("STORAGE", session.sql, "COMMIT")
        assert db.sql("SELECT sum(v) FROM t", timeout=5) == [[0]]
        wait_no_locks(db)
    assert wait_until(lambda: db.sql("UPDATE t SET v = v + 1"), "writes to resume") == 3
    assert stored(db) == [1, 1, 1]


@contextlib.contextmanager
def full_memory(instance):
    """Takes all free slabs. Newer versions of Tarantool raise a small `memtx_memory` to 64 MiB."""
    instance.eval("""local space = box.schema.space.create('filler', {temporary = true})
        space:create_index('key')
        while pcall(space.insert, space, {space:len(), ('x'):rep(700000)}) do end""")
    yield
    instance.eval("for _, row in box.space.filler:pairs() do box.space.filler:delete(row[1]) end")


@HOME_OR_NOT
def test_a_commit_that_does_not_fit_in_memory_changes_nothing(factory, is_home):
    # With so little memory, a slab for rows of this size cannot be allocated.
    (large, _, db), keys = start_three(factory, memtx_memory=32 << 20)
    session = write_two(db, keys, (300_000, 10 if is_home else 400_000))
    with full_memory(large) if TARANTOOL >= (2, 11) else contextlib.nullcontext():
        expect_error("STORAGE", session.sql, "COMMIT")
    wait_no_locks(db)
    assert large.sql("UPDATE t SET v = v + 1") == 3
    assert stored(db) == [1, 1, 1]


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_the_locks_of_a_coordinator_end_with_it(factory, end):
    (db, _, coordinator), keys = start_three(factory)
    with contextlib.closing(write_two(coordinator, keys, (1, 1))):
        writer = Session(db)
        written = writer.start(writer.sql, "UPDATE t SET v = v + 10 WHERE id = ? RETURNING v", keys[0])
        wait_blocked(db)
        getattr(coordinator, end)()
        assert written() == [[10]]
    assert db.sql("SELECT v FROM t WHERE id = ? FOR UPDATE", keys[1]) == [[0]]
    wait_no_locks(db)


@pytest.mark.no_errors
def test_a_stopping_coordinator_ends_a_wait_for_a_lock_with_an_error(factory):
    (db, _, coordinator), keys = start_three(factory)
    holder, waiter = Session(db).begin(), Session(coordinator).begin()
    holder.sql("UPDATE t SET v = 1 WHERE id = ?", keys[0])
    waiter.sql("UPDATE t SET v = 2 WHERE id = ?", keys[1])
    waited = waiter.start(waiter.sql, "UPDATE t SET v = 2 WHERE id = ?", keys[0])
    wait_blocked(db)
    coordinator.stop()
    assert waited() == "CONFLICT"
    assert holder.sql("SELECT v FROM t WHERE id = ? FOR UPDATE NOWAIT", keys[1]) == [[0]]
    holder.sql("COMMIT")
