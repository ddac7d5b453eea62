"""Interactive transactions: their own writes, their states and handles, and how they meet the rest of the system."""

import pytest

from harness import wait_until
from harness.errors import error_of, expect_error
from harness.programs import deploy, keys_on, submit, wait_finished
from harness.transactions import (
    LEVELS,
    READ_COMMITTED,
    REPEATABLE_READ,
    REPLICASETS,
    move_all_buckets,
    outcome,
    values,
    wait_blocked,
    wait_no_locks,
)

ADD = "UPDATE t SET v = v + 1 WHERE id = ?"
ROLE = "function role.tasks.double(tx) tx.replace('t', {tx.key, tx.get('t', tx.key).rows[1][2] * 2}) end"
DOUBLE = """CREATE PROCEDURE double_value(k INT) LANGUAGE plpgsql AS $$
DECLARE have INT;
BEGIN
  SELECT v INTO have FROM t WHERE id = k;
  UPDATE t SET v = have * 2 WHERE id = k;
END $$"""


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.pairs(memtx_memory=1 << 30)
    cluster[0].sql("CREATE INDEX by_value ON t (v)")
    cluster[0].sql(DOUBLE)
    deploy(cluster[0], "w", ROLE)
    return cluster


def values_of(db, table="t"):
    return [row[0] for row in db.sql(f"SELECT v FROM {table} ORDER BY id")]


def change_each_way(session, keys):
    """Updates, deletes and inserts, and returns the resulting rows. Their values descend."""
    a, b, c, d = keys
    assert session.sql("UPDATE t SET v = 40 WHERE id = ?", a) == 1
    assert session.sql("DELETE FROM t WHERE v = 20") == 1
    assert session.sql(f"INSERT INTO t VALUES ({c}, 15), ({d}, 4)") == 2
    assert session.sql("UPDATE t SET v = v + 1 WHERE v < 10") == 1
    return [[a, 40], [c, 15], [d, 5]]


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("executor", ["light", "datafusion"])
def test_queries_see_the_writes_of_their_own_transaction_only(db, keys, connect, executor, level):
    a, b, c, d = keys
    session = connect().begin(level)
    rows = change_each_way(session, keys)
    queries = {
        f"SELECT v FROM t WHERE id = {a}": ([[10]], [[40]]),
        f"SELECT v FROM t WHERE id IN ({b}, {d})": ([[20]], [[5]]),
        "SELECT id FROM t WHERE v = 10": ([[a]], []),
        "SELECT id FROM t WHERE v BETWEEN 5 AND 20 ORDER BY v": ([[a], [b]], [[d], [c]]),
        "SELECT v FROM t ORDER BY v DESC LIMIT 2": ([[20], [10]], [[40], [15]]),
        "SELECT * FROM t ORDER BY id": ([[a, 10], [b, 20]], rows),
        "SELECT count(*) FROM t": ([[2]], [[3]]),
        "SELECT min(v), max(v), sum(v) FROM t": ([[10, 20, 30]], [[5, 40, 60]]),
        f"SELECT y.id FROM t x JOIN t y ON y.v = x.v - 25 WHERE x.id = {a}": ([], [[c]]),
    }
    for text, (before, after) in queries.items():
        assert db.sql(text, executor=executor) == before, text
        assert session.sql(text, executor=executor) == after, text
    session.sql("COMMIT")
    for text, (_, after) in queries.items():
        assert db.sql(text, executor=executor) == after, text


def test_a_columnar_copy_hides_neither_own_writes_nor_old_versions(db, connect):
    db.sql("CREATE TABLE wide (id INT PRIMARY KEY, v INT)")
    db.call("crud.insert_many", "wide", [[key, 1] for key in range(20_000)], {"noreturn": True, "timeout": 60})

    def total(reader):
        return reader.sql("SELECT count(*), sum(v) FROM wide", executor="datafusion")

    session = connect().begin(REPEATABLE_READ)
    assert [total(db), total(db), total(session)] == [[[20_000, 20_000]]] * 3
    db.sql("UPDATE wide SET v = 2 WHERE id < 100")
    session.sql("DELETE FROM wide WHERE id >= 19990")
    assert [total(db), total(session), total(db)] == [[[20_000, 20_100]], [[19_990, 19_990]], [[20_000, 20_100]]]


def test_crud_reads_see_own_writes(db, keys, connect):
    a, b, c, d = keys
    session = connect().begin()
    rows = change_each_way(session, keys)
    assert [session.crud("get", "t", key) for key in (a, b, d)] == [[[a, 40]], [], [[d, 5]]]
    assert session.crud("select", "t", None) == rows
    assert session.crud("select", "t", [[">=", "by_value", 0]]) == rows[::-1]
    assert session.crud("select", "t", [["<", "by_value", 99]], first=1, after=[a, 40]) == [[c, 15]]
    assert (session.crud("count", "t", [["<", "v", 30]]), session.crud("len", "t")) == (2, 3)
    assert [session.crud(end, "t", "by_value") for end in ("min", "max")] == [[[d, 5]], [[a, 40]]]
    assert connect().crud("select", "t", None) == [[a, 10], [b, 20]]


@pytest.mark.parametrize(("end", "expected"), [("COMMIT", [12, 31, 42]), ("ROLLBACK", [10, 20])])
def test_crud_writes_belong_to_the_transaction(db, keys, connect, end, expected):
    a, b, c, d = keys
    session, add = connect().begin(), [["+", "v", 1]]
    assert sorted(session.crud("insert_many", "t", [[c, 3], [d, 4]])) == [[c, 3], [d, 4]]
    session.crud("replace_many", "t", [[c, 30], [d, 40]])
    session.crud("upsert_many", "t", [[[c, 0], add], [[d, 0], add]])
    session.crud("upsert", "t", [d, 0], add)
    assert session.crud("delete", "t", a) + session.crud("delete", "t", b) == [[a, 10], [b, 20]]
    assert session.crud("insert", "t", [a, 11]) + session.crud("update", "t", a, add) == [[a, 11], [a, 12]]
    assert (values_of(session), values_of(db)) == ([12, 31, 42], [10, 20])
    session.sql(end)
    assert values_of(db) == expected


def test_savepoints_nest_and_can_be_used_again(db, keys, connect):
    session = connect().begin()
    for name in ("one", "two", "one"):
        session.sql("UPDATE t SET v = v + 1")
        session.sql(f"SAVEPOINT {name}")
    for _ in range(2):
        session.sql("DELETE FROM t")
        session.sql("ROLLBACK TO SAVEPOINT one")
        assert values_of(session) == [13, 23]
    session.sql("RELEASE one")
    session.sql("ROLLBACK TO one")
    assert "two" in error_of(session.sql, "ROLLBACK TO two").message
    session.sql("ROLLBACK TO one")
    expect_error("DUPLICATE_KEY", session.sql, f"INSERT INTO t VALUES ({keys[3]}, 0), ({keys[0]}, 0)")
    session.sql("ROLLBACK TO one")
    session.sql("COMMIT")
    assert values_of(db) == [11, 21]


@pytest.mark.parametrize("text", ["UPDATE t SET v = 1 / (v - 21)", "SELECT * FROM absent", "SELEKT"])
def test_a_failed_transaction_can_only_roll_back(db, keys, connect, text):
    session = connect().begin()
    session.sql("UPDATE t SET v = v + 1")
    error_of(session.sql, text)
    expect_error("TRANSACTION_ABORTED", session.crud, "get", "t", keys[0])
    handle = session.handle
    for refused in ("SELECT 1", "SAVEPOINT s", "COMMIT"):
        expect_error("TRANSACTION_ABORTED", session.sql, refused)
    expect_error("NO_SUCH_TRANSACTION", session.sql, "SELECT 1", transaction=handle)
    assert values_of(db) == [10, 20]


@pytest.mark.parametrize("start", [["BEGIN READ ONLY"], ["BEGIN", "SET TRANSACTION READ ONLY"]], ids=" ".join)
def test_a_read_only_transaction_refuses_writes_and_locks(db, keys, connect, start):
    session = connect()
    for refused in (
        (session.sql, "DELETE FROM t"),
        (session.sql, "SELECT * FROM t FOR UPDATE"),
        (session.sql, "CALL double_value(?)", keys[0]),
        (session.crud, "delete", "t", keys[0]),
    ):
        for text in start:
            session.sql(text)
        assert values_of(session) == [10, 20]
        assert "read only" in error_of(*refused).message.lower().replace("-", " ")
        session.sql("ROLLBACK")
    assert values_of(db) == [10, 20]


def test_the_isolation_level_can_change_only_before_the_first_query(db, keys, connect):
    session = connect().begin()
    session.sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    assert values_of(session) == [10, 20]
    db.sql("DELETE FROM t")
    assert values_of(session) == [10, 20]
    expect_error("INVALID_STATEMENT", session.sql, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")


def test_a_handle_is_valid_only_on_its_connection_and_until_its_end(cluster, db, keys, connect):
    db.sql("CREATE USER clerk PASSWORD 'long enough'")
    db.sql("GRANT SELECT, UPDATE ON t TO clerk")
    owner = connect(db).begin()
    owner.sql(ADD, keys[0])
    handle = owner.handle
    for other in (connect(db), connect(cluster[1]), connect(db, "clerk", "long enough")):
        for text in ("SELECT * FROM t", "COMMIT", "ROLLBACK"):
            expect_error("NO_SUCH_TRANSACTION", other.sql, text, transaction=handle)
        expect_error("NO_SUCH_TRANSACTION", other.crud, "get", "t", keys[0], transaction=handle)
    assert other.call("cancel", handle) is False
    expect_error("ARGUMENT", other.sql, "SELECT 1", transaction="nonsense")
    owner.sql("COMMIT")
    expect_error("NO_SUCH_TRANSACTION", owner.sql, "COMMIT", transaction=handle)
    assert values_of(db) == [11, 20]


def test_one_connection_has_many_transactions(db, keys, connect):
    session = connect()
    handles = [session.call("sql", "BEGIN")["transaction"] for _ in range(100)]
    for number, handle in enumerate(handles):
        session.sql("INSERT INTO t VALUES (?, 1)", -1 - number, transaction=handle)
    for number, handle in enumerate(handles):
        session.sql("COMMIT" if number % 2 else "ROLLBACK", transaction=handle)
    assert db.sql("SELECT count(*), max(id) FROM t WHERE id < 0") == [[50, -2]]


def test_a_disconnect_releases_locks(db, keys, connect):
    holder, waiter = connect().begin(), connect()
    holder.sql("UPDATE t SET v = 0")
    update = waiter.start(waiter.sql, "UPDATE t SET v = v + 1")
    wait_blocked(db)
    holder.close()
    assert (update(), values_of(db)) == (2, [11, 21])


def test_an_idle_transaction_ends_and_releases_its_locks(db, keys, connect):
    holder = connect()
    # One request, so that a stalled client does not idle before it has the locks.
    holder.handle = holder.lua("""local handle = picodata.sql('BEGIN', {}, {idle_timeout = 1}).transaction
        picodata.sql('UPDATE t SET v = 0', {}, {transaction = handle})
        return handle""")
    # The wait ends before the default idle timeout would release the locks.
    assert db.sql("UPDATE t SET v = v + 1", lock_timeout=50) == 2
    expect_error("NO_SUCH_TRANSACTION", holder.sql, "COMMIT")
    assert values_of(db) == [11, 21]


def test_an_operator_sees_and_cancels_waiters_and_holders(cluster, db, keys, connect):
    holder, waiter = connect(cluster[1]).begin(REPEATABLE_READ), connect(cluster[2]).begin()
    holder.sql("SELECT * FROM t WHERE id = ? FOR SHARE", keys[1])
    delete = waiter.start(waiter.sql, "DELETE FROM t WHERE id = ?", keys[1])
    wait_blocked(db)
    for instance in cluster:
        text = "SELECT id, coordinator, user_name, isolation FROM _pico_transaction ORDER BY coordinator"
        assert instance.sql(text) == [
            [holder.handle, "i2", "admin", "repeatable read"],
            [waiter.handle, "i3", "admin", "read committed"],
        ]
    text = (
        "SELECT transaction_id, instance, table_name, mode, granted, key, blocked_by FROM _pico_lock ORDER BY granted"
    )
    wanted, held = db.sql(text)
    master = cluster.master_of(REPLICASETS[1]).name
    assert held[:5] == [holder.handle, master, "t", "for share", True]
    assert wanted[:5] == [waiter.handle, master, "t", "for update", False]
    assert str(keys[1]) in held[5] and holder.handle in wanted[6]

    assert db.call("cancel", waiter.handle) is True
    assert delete() == "CANCELLED"
    assert db.call("cancel", holder.handle) is True
    assert db.sql(ADD, keys[1]) == 1
    assert outcome(holder.sql, "COMMIT") in ("CANCELLED", "TRANSACTION_ABORTED", "NO_SUCH_TRANSACTION")
    assert values_of(db) == [10, 21]


def test_a_lock_holds_up_only_writers_of_its_row(db, keys, connect):
    a, b, c, _ = keys
    holder, other = connect().begin(), connect()
    holder.sql(ADD, b)
    expect_error("LOCK_NOT_AVAILABLE", other.sql, "UPDATE t SET v = 0", lock_timeout=0.05)
    assert outcome(other.crud, "delete", "t", b, timeout=0.2) in ("TIMEOUT", "LOCK_NOT_AVAILABLE")
    assert other.crud("get", "t", b) + other.crud("insert", "t", [c, 30]) == [[b, 20], [c, 30]]
    assert other.sql(ADD, a) == 1
    holder.sql("COMMIT")
    assert values_of(db) == [11, 21, 30]


RETRIED = """local key, other = ...
local runs = 0
picodata.transaction(function()
    runs = runs + 1
    local v = picodata.sql('SELECT v FROM t WHERE id = ?', {key}).rows[1][1]
    picodata.crud.update('t', other, {{'+', 'v', 1}})
    if runs < 3 then
        -- Another fiber is outside of the transaction.
        local writer = require('fiber').new(picodata.crud.update, 't', key, {{'+', 'v', 1}})
        writer:set_joinable(true)
        assert(writer:join())
    end
    picodata.crud.replace('t', {key, v * 2})
end, {isolation = 'serializable'})
return runs"""


def test_a_lua_transaction_runs_again_after_a_conflict(db, keys, connect):
    assert connect().lua(RETRIED, *keys[:2]) == 3
    assert values_of(db) == [24, 21]


def test_a_lua_transaction_returns_its_result_and_rolls_back_on_an_error(db, keys, connect):
    code = "return picodata.transaction(function() local n = picodata.sql('UPDATE t SET v = v + 1').row_count {} end)"
    session = connect()
    assert "boom" in error_of(session.lua, code.format("error('boom')")).message
    expect_error("DIVISION_BY_ZERO", session.lua, code.format("picodata.sql('SELECT 1 / (v - v) FROM t')"))
    assert session.lua(code.format("return n")) == 2
    assert values_of(db) == [11, 21]


ATOMIC = """local key, other, retry = ...
rawset(_G, 'runs', 0)
picodata.atomic(function()
    runs = runs + 1
    picodata.crud.update('t', other, {{'+', 'v', 1}})
    pcall(picodata.crud.update, 't', key, {{'+', 'v', 1}})
end, {retry = retry})"""


def test_atomic_runs_again_at_a_locked_row_only_if_asked_to(cluster, db, keys, connect):
    a, _, c, _ = keys
    db.sql("INSERT INTO t VALUES (?, 30)", c)
    holder, local = connect().begin(), connect(cluster.master_of(REPLICASETS[0]))
    holder.sql(ADD, a)
    expect_error("CONFLICT", local.lua, ATOMIC, a, c, False)
    assert (local.lua("return runs"), values_of(db)) == (1, [10, 20, 30])
    atomic = local.start(local.lua, ATOMIC, a, c, True)
    wait_blocked(db)
    holder.sql("COMMIT")
    assert (atomic(), values_of(db)) == (None, [12, 20, 31])


def test_a_direct_write_to_a_locked_row_is_refused(cluster, db, keys, connect):
    holder, local = connect().begin(), connect(cluster.master_of(REPLICASETS[0]))
    row = local.lua("return box.space.t.index.by_value:select()[1]")
    holder.sql(ADD, keys[0])
    assert local.lua("return box.space.t.index.by_value:select()[1]") == row
    expect_error("CONFLICT", local.lua, "box.space.t:replace(...)", [*row[:-1], 99])
    holder.sql("COMMIT")
    assert values_of(db) == [11, 20]


def run_task(session, key, **options):
    assert wait_finished(session, submit(session, "w.double", key, attempts=1, **options))["state"] == "done"


# Each writer, and the value that it leaves after the holder has written 11.
WRITERS = {
    "crud.update": (lambda session, key: session.crud("update", "t", key, [["+", "v", 11]]), 22),
    "crud.replace_many": (lambda session, key: session.crud("replace_many", "t", [[key, 5]]), 5),
    "one text": (lambda session, key: session.sql(f"BEGIN; UPDATE t SET v = 7 WHERE id = {key}; COMMIT"), 7),
    "procedure": (lambda session, key: session.sql("CALL double_value(?)", key), 22),
    "task": (run_task, 22),
    "at-most-once task": (lambda session, key: run_task(session, key, semantics="at_most_once"), 22),
}


@pytest.mark.parametrize("name", WRITERS)
def test_a_writer_outside_a_transaction_waits_and_sees_the_new_row(db, keys, connect, name):
    write, expected = WRITERS[name]
    holder, writer = connect().begin(), connect()
    holder.sql(ADD, keys[0])
    written = writer.start(write, writer, keys[0])
    wait_blocked(db)
    holder.sql("COMMIT")
    assert not isinstance(written(), str), written()
    assert values_of(db) == [expected, 20]


def test_a_procedure_joins_its_callers_transaction_and_writes_on_any_replicaset(db, keys, connect):
    body = "BEGIN UPDATE t SET v = v + 1; CALL double_value(k); IF k < 0 THEN RAISE EXCEPTION 'negative'; END IF; END"
    db.sql(f"CREATE PROCEDURE everywhere(k INT) LANGUAGE plpgsql AS $$ {body} $$")
    assert "negative" in error_of(db.sql, "CALL everywhere(-1)").message
    session = connect().begin()
    session.sql("CALL everywhere(?)", keys[0])
    assert (values_of(session), values_of(db)) == ([22, 21], [10, 20])
    session.sql("COMMIT")
    assert values_of(db) == [22, 21]


@pytest.mark.parametrize(("end", "expected"), [("COMMIT", [11, 40]), ("ROLLBACK", [10, 20])])
def test_a_submitted_task_exists_exactly_if_its_transaction_commits(db, keys, connect, end, expected):
    text = f"INSERT INTO _pico_task (task, on_table, key, queue) VALUES ('w.double', 't', '[{keys[1]}]', 'q_{end}')"
    states = f"SELECT state FROM _pico_task WHERE queue = 'q_{end}'"
    session = connect().begin()
    session.sql(ADD, keys[0])
    for step in (text, "SAVEPOINT s", text, "ROLLBACK TO s"):
        session.sql(step)
    assert db.sql(states) == []
    session.sql(end)
    wait_until(lambda: db.sql(states) == ([["done"]] if end == "COMMIT" else []), "the task's final state")
    assert values_of(db) == expected


@pytest.mark.parametrize("level", [READ_COMMITTED, REPEATABLE_READ])
@pytest.mark.parametrize("clause", ["DISTRIBUTED GLOBALLY", "USING vinyl"])
def test_global_and_vinyl_tables_commit_together_with_others(cluster, db, keys, connect, clause, level):
    db.sql("DROP TABLE IF EXISTS other")
    db.sql(f"CREATE TABLE other (id INT PRIMARY KEY, v INT) {clause}")
    db.sql(f"INSERT INTO other VALUES {values((key, 1) for key in keys[:2])}")
    reader, writer = connect().begin(level), connect()
    assert values_of(reader, "other") == [1, 1]
    for end in ("ROLLBACK", "COMMIT"):
        writer.begin(level).sql("UPDATE other SET v = v + 1")
        writer.sql("INSERT INTO other VALUES (?, 3)", keys[3])
        writer.sql("UPDATE t SET v = t.v * other.v FROM other WHERE other.id = t.id")
        assert (values_of(writer, "other"), values_of(db, "other")) == ([2, 2, 3], [1, 1])
        writer.sql(end)
    for instance in cluster:
        assert (values_of(instance, "other"), values_of(instance)) == ([2, 2, 3], [20, 40])
    assert values_of(reader, "other") == ([2, 2, 3] if level == READ_COMMITTED else [1, 1])


def test_ddl_commits_the_open_transaction_first(db, keys, connect):
    session = connect().begin()
    session.sql("UPDATE t SET v = v + 1")
    session.sql("CREATE TABLE made (id INT PRIMARY KEY)")
    assert (values_of(db), db.sql("SELECT * FROM made")) == ([11, 21], [])


@pytest.fixture
def inserter(db, keys, connect):
    """An open transaction that has changed t, and has inserted two equal values into the table altered."""
    db.sql("DROP TABLE IF EXISTS altered")
    db.sql("CREATE TABLE altered (id INT PRIMARY KEY, v INT)")
    session = connect().begin()
    session.sql("UPDATE t SET v = v + 1")
    session.sql(f"INSERT INTO altered VALUES {values((key, -1) for key in keys[:2])}")
    return session


@pytest.mark.parametrize(
    ("change", "codes"),
    [
        ("TRUNCATE TABLE altered", []),
        ("DROP TABLE altered", []),
        ("ALTER TABLE altered ALTER v TYPE TEXT", []),
        ("ALTER TABLE altered ADD CONSTRAINT positive CHECK (v > 0)", ["CHECK_VIOLATION"]),
        ("CREATE UNIQUE INDEX one_each ON altered (v)", ["DUPLICATE_KEY"]),
    ],
)
def test_an_incompatible_schema_change_does_not_wait_and_fails_the_transaction(db, inserter, change, codes):
    db.sql(change)
    assert outcome(inserter.sql, "COMMIT") in ("CONFLICT", *codes)
    assert values_of(db) == [10, 20]
    assert outcome(db.sql, "SELECT * FROM altered") == ("NO_SUCH_TABLE" if change.startswith("DROP") else [])


def test_a_transaction_commits_into_a_new_index_and_a_new_column(db, keys, inserter):
    db.sql("CREATE INDEX altered_value ON altered (v)")
    db.sql("ALTER TABLE altered ADD COLUMN note TEXT")
    inserter.sql("COMMIT")
    assert db.sql("SELECT * FROM altered WHERE v = -1 ORDER BY id") == [[key, -1, None] for key in keys[:2]]


def test_truncate_ends_an_older_snapshot(db, keys, connect):
    reader = connect().begin(REPEATABLE_READ)
    assert values_of(reader) == [10, 20]
    db.sql("TRUNCATE TABLE t")
    expect_error("CONFLICT", values_of, reader)


@pytest.mark.parametrize("text", ["UPDATE t SET v = 0 WHERE id = ?", "SELECT * FROM t WHERE id = ? FOR UPDATE"])
@pytest.mark.no_errors
def test_a_switchover_fails_the_transactions_whose_locks_it_drops(cluster, db, keys, connect, text):
    loser, bystander = connect().begin(), connect().begin()
    loser.sql(text, keys[0])
    loser.sql("INSERT INTO t VALUES (?, 0)", keys[3])
    assert values_of(bystander) == [10, 20]
    bystander.sql(ADD, keys[1])
    db.call("switchover", REPLICASETS[0])
    assert db.sql(ADD, keys[0]) == 1
    expect_error("CONFLICT", loser.sql, "COMMIT")
    assert values_of(bystander) == [11, 21]
    bystander.sql("COMMIT")
    assert values_of(db) == [11, 21]
    cluster.wait_ready().wait_in_sync()


@pytest.mark.no_errors
def test_a_switchover_lets_a_running_transaction_commit(cluster, db, keys, connect):
    holder, operator, probe = connect(), connect(), connect()

    def commit_during_a_switchover():
        old = cluster.master_of(REPLICASETS[0]).name
        holder.begin().sql(ADD, keys[0])
        switched = operator.start(operator.call, "switchover", REPLICASETS[0])

        def has_begun():
            result = outcome(probe.begin().sql, "SELECT * FROM t WHERE id = ? FOR KEY SHARE", keys[0], timeout=0.1)
            probe.sql("ROLLBACK")
            return isinstance(result, str) or db.replicaset(REPLICASETS[0])["master"] != old

        wait_until(has_begun, "the master to refuse new transactions")
        result = outcome(holder.sql, "COMMIT")
        assert switched() != old
        cluster.wait_ready().wait_in_sync()
        return result

    # A slow machine may miss the second for which a switchover waits.
    assert any(commit_during_a_switchover() == 0 for _ in range(10))
    assert values_of(db) == [11, 20]


def test_a_move_ends_a_transaction_that_keeps_its_locks(cluster, db, keys, connect):
    holder = connect().begin(idle_timeout=300)
    holder.sql("UPDATE t SET v = 0")
    try:
        move_all_buckets(db, REPLICASETS[0], 0)
        expect_error("CONFLICT", holder.sql, "COMMIT")
        assert values_of(db) == [10, 20]
    finally:
        move_all_buckets(db, REPLICASETS[0], 1)


def test_a_transaction_that_a_move_has_ended_does_not_go_on_at_the_new_owner(db, keys, connect):
    db.sql("CREATE TABLE line (tenant INT, id INT, v INT, PRIMARY KEY (tenant, id)) DISTRIBUTED BY (tenant)")
    moved, kept = keys[:2]
    requests = [
        lambda session, n: session.sql("SELECT v FROM line WHERE tenant = ? AND id = ?", moved, n, executor="light"),
        lambda session, n: session.sql("SELECT count(*) FROM line", executor="light"),
        lambda session, n: session.sql("SELECT count(*) FROM line", executor="datafusion"),
        lambda session, n: session.sql("SELECT v FROM line WHERE tenant = ? AND id = ? FOR UPDATE", moved, n),
        lambda session, n: session.sql("UPDATE line SET v = 2 WHERE tenant = ? AND id = ?", moved, n),
        lambda session, n: session.sql("INSERT INTO line VALUES (?, -1, 1)", moved),
        lambda session, n: session.crud("get", "line", [moved, n]),
        lambda session, n: session.crud("select", "line", []),
        lambda session, n: session.crud("delete", "line", [moved, n]),
    ]
    losers, survivor = [connect().begin(idle_timeout=300) for _ in requests], connect().begin(idle_timeout=300)
    for number, loser in enumerate(losers):
        loser.sql("INSERT INTO line VALUES (?, ?, 1)", moved, number)
    survivor.sql("INSERT INTO line VALUES (?, 0, 1)", kept)
    try:
        move_all_buckets(db, REPLICASETS[0], 0)
        db.sql("INSERT INTO line VALUES (?, -1, 0)", moved)
        outcomes = [outcome(request, losers[number], number) for number, request in enumerate(requests)]
        assert outcomes == ["CONFLICT"] * len(requests)
        assert survivor.sql("UPDATE line SET v = v + 10") == 2
        survivor.sql("COMMIT")
        assert db.sql("SELECT * FROM line ORDER BY tenant") == [[moved, -1, 10], [kept, 0, 11]]
    finally:
        move_all_buckets(db, REPLICASETS[0], 1)


@pytest.mark.soak
def test_a_transaction_above_256_mib_on_one_master_is_refused(db, keys, connect):
    db.sql("CREATE TABLE large (tenant INT, id INT, body TEXT, PRIMARY KEY (tenant, id)) DISTRIBUTED BY (tenant)")
    tenant, session = keys_on(db, REPLICASETS[0], 1)[0], connect().begin()

    def insert(half_mebibytes):
        for number in half_mebibytes:
            session.crud("insert", "large", [tenant, number, "x" * (1 << 19)], fields=["id"])

    insert(range(480))
    expect_error("LIMIT_EXCEEDED", insert, range(480, 520))
    session.sql("ROLLBACK")
    wait_no_locks(db)
    assert db.sql("SELECT count(*) FROM large") == [[0]]
    assert db.sql(ADD, keys[0]) == 1


def test_the_second_pass_of_an_update_reads_a_new_snapshot_and_changes_only_the_rows_of_the_first(db, keys, connect):
    # PostgreSQL keeps the first snapshot for the subquery, and would add 20.
    holder, writer = connect().begin(), connect()
    holder.sql("UPDATE t SET v = v + 100")
    updated = writer.start(writer.sql, "UPDATE t SET v = v + (SELECT max(v) FROM t) WHERE v = 10 OR v > 100")
    wait_blocked(db)
    holder.sql("COMMIT")
    assert (updated(), values_of(db)) == (1, [110 + 120, 120])


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_a_transaction_with_a_snapshot_can_submit_a_task(db, keys, connect, level):
    session = connect().begin(level)
    session.sql(ADD, keys[0])
    task = {"task": "w.double", "table": "t", "key": keys[0]}
    submitted = session.call("task.submit", task, {"transaction": session.handle})
    session.sql("COMMIT")
    wait_until(lambda: values_of(db) == [22, 20], f"task {submitted['id']} to run")
