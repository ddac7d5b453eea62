"""Transactions in connectors' streams."""

import pytest

from harness import PASSWORD, TARANTOOL, programs, streams
from harness.errors import CODES, error_of, expect_error
from harness.streams import BEGIN, COMMIT, ROLLBACK, call_request
from harness.transactions import outcome, wait_blocked, wait_no_locks

pytestmark = pytest.mark.skipif(TARANTOOL < (2, 11), reason="Tarantool lets nobody else answer BEGIN")

ADD = "UPDATE t SET v = v + 1"
READ_COMMITTED, READ_CONFIRMED, BEST_EFFORT, LINEARIZABLE = 1, 2, 3, 4
# Tarantool's own error codes.
TARANTOOL_ACCESS_DENIED, ACTIVE_TRANSACTION, ABORTED_BY_YIELD = 42, 79, 154
# The ways to add 1 to the row of a key.
WRITERS = {
    "sql": lambda stream, key: stream.sql(f"{ADD} WHERE id = ?", key),
    "crud": lambda stream, key: stream.call("crud.update", "t", key, [["+", "v", 1]]),
    "execute": lambda stream, key: stream.execute(f"{ADD} WHERE id = ?", key),
    "eval": lambda stream, key: stream.lua("picodata.crud.update('t', ..., {{'+', 'v', 1}})", key),
    "text": lambda stream, key: stream.sql(f"BEGIN; {ADD} WHERE id = {key}; COMMIT"),
    "procedure": lambda stream, key: stream.call("call", "t", key, "write", "add_one", [key]),
}
NET_BOX = """local uri, password, a, b = ...
local connection = require('net.box').connect(uri, {user = 'admin', password = password})
local stream = connection:new_stream()
stream:begin({timeout = 60, txn_isolation = 'read-committed'})
stream:call('picodata.crud.replace', {'t', {a, 1}})
stream:execute('UPDATE t SET v = 2 WHERE id = ?', {b})
local outside = connection:execute('SELECT v FROM t ORDER BY id').rows
stream:commit()
stream:begin()
stream:call('picodata.sql', {'DELETE FROM t'})
pcall(stream.execute, stream, 'SELECT 1 / 0')
local _, failure = pcall(stream.commit, stream)
connection:close()
return outside, failure.code"""


@pytest.fixture(scope="module")
def cluster(cluster):
    body = "picodata.crud.update('t', k, {{'+', 'v', 1}})"
    cluster[0].sql(f"CREATE PROCEDURE add_one(k INT) LANGUAGE lua ON TABLE t (k) AS $$ {body} $$")
    programs.deploy(cluster[0], "w", "function role.tasks.run() end function role.functions.run() return 1 end")
    return cluster


@pytest.fixture
def open_connection(db):
    """Opens connections with streams. No lock may outlive them."""
    connections = []

    def open_connection(*login):
        connections.append(streams.Connection(db, *login))
        return connections[-1]

    yield open_connection
    for connection in connections:
        connection.close()
    wait_no_locks(db)


@pytest.fixture
def stream(open_connection):
    return open_connection().stream()


@pytest.fixture(params=["memtx", "vinyl"])
def space(db, request):
    """The id and the engine of an empty space that picodata does not manage."""
    create = "local s = box.schema.space.create('own', {engine = ...}) s:create_index('pk') return s.id"
    yield db.eval(create, request.param)[0], request.param
    db.eval("box.space.own:drop()")


def values_of(db):
    return [row[0] for row in db.sql("SELECT v FROM t ORDER BY id")]


def own_rows(db):
    return db.eval("return box.space.own:select()")[0]


def test_requests_that_are_pipelined_behind_the_first_begin_join_it(db, keys, stream):
    writes = [call_request("crud.delete", "t", key) for key in keys[:2]]
    for sync in stream.send((BEGIN, {}), *writes, (ROLLBACK, {})):
        stream.connection.reply(sync)
    assert values_of(db) == [10, 20]


@pytest.mark.parametrize("writer", WRITERS)
def test_each_kind_of_request_joins_the_transaction(db, keys, stream, writer):
    for end, expected in [(stream.rollback, [10, 20]), (stream.commit, [11, 21])]:
        stream.begin()
        for key in keys[:2]:
            WRITERS[writer](stream, key)
        assert (values_of(stream), values_of(db)) == ([11, 21], [10, 20])
        end()
        assert (values_of(db), db.sql("SELECT * FROM _pico_lock")) == (expected, [])
    WRITERS[writer](stream, keys[0])
    assert values_of(db) == [12, 21]


def test_net_box(db, keys):
    result = db.eval(NET_BOX, f"{db.host}:{db.port}", PASSWORD, *keys[:2])
    assert result == [[[10], [20]], CODES["TRANSACTION_ABORTED"]]
    assert values_of(db) == [1, 2]


def test_streams_of_one_connection_are_independent(db, keys, open_connection):
    connection = open_connection()
    first, second = connection.stream().begin(), connection.stream().begin()
    first.sql(ADD)
    [waiting] = second.send(call_request("sql", ADD))
    wait_blocked(db)
    assert values_of(streams.Stream(connection, 0)) == [10, 20]
    first.commit()
    connection.reply(waiting)
    assert (values_of(second), values_of(first)) == ([12, 22], [11, 21])
    second.commit()
    assert values_of(db) == [12, 22]


@pytest.mark.parametrize(
    ("request_", "code"),
    [
        (call_request("sql", "SELECT 1 / 0"), "DIVISION_BY_ZERO"),
        (call_request("sql", 5), "ARGUMENT"),
        (call_request("sql", "BEGIN"), "INVALID_STATEMENT"),
        (call_request("sql", "CREATE TABLE made (id INT PRIMARY KEY)"), "INVALID_STATEMENT"),
        (call_request("crud.truncate", "t"), "INVALID_STATEMENT"),
        (call_request("drop_table", "t"), "INVALID_STATEMENT"),
        (call_request("task.run", {"task": "w.run"}), "INVALID_STATEMENT"),
        (call_request("call", "t", 1, "write", "w.run", []), "INVALID_STATEMENT"),
        (call_request("call", "t", 1, "write", "os.time", []), "INVALID_STATEMENT"),
        ((streams.CALL, {streams.FUNCTION: "w.run", streams.TUPLE: []}), "INVALID_STATEMENT"),
    ],
)
def test_a_pipelined_commit_fails_after_an_error_or_a_refusal(db, keys, stream, request_, code):
    syncs = stream.send((BEGIN, {}), call_request("sql", ADD), request_, call_request("sql", ADD), (COMMIT, {}))
    outcomes = [outcome(stream.connection.reply, sync) for sync in syncs]
    assert outcomes[2:] == [code, "TRANSACTION_ABORTED", "TRANSACTION_ABORTED"]
    assert values_of(db) == values_of(stream) == [10, 20]


def test_functions_that_commit_nothing_can_be_called(db, keys, stream):
    stream.begin()
    for _ in range(2):
        assert stream.call("status")["name"] == db.status()["name"]
        assert stream.call("bucket_id", "t", 1) == db.call("bucket_id", "t", 1)
        stream.sql(ADD)
    stream.commit()
    assert values_of(db) == [12, 22]


def test_savepoints_and_tasks(db, keys, stream):
    stream.begin()
    kept = stream.call("task.submit", {"task": "w.run"})["id"]
    stream.execute("SAVEPOINT s")
    undone = stream.call("task.submit", {"task": "w.run"})["id"]
    expect_error("DUPLICATE_KEY", stream.call, "crud.insert", "t", [keys[0], 0])
    stream.execute("ROLLBACK TO s")
    stream.commit()
    assert programs.wait_finished(db, kept)["state"] == "done"
    assert db.sql("SELECT id FROM _pico_task WHERE id = ?", undone) == []


@pytest.mark.parametrize("level", [None, READ_COMMITTED, READ_CONFIRMED, BEST_EFFORT, LINEARIZABLE])
def test_isolation_levels_of_begin(db, keys, stream, level):
    assert values_of(stream.begin(isolation=level)) == [10, 20]
    db.sql(ADD)
    name, seen = ("serializable", [10, 20]) if level == LINEARIZABLE else ("read committed", [11, 21])
    assert (db.sql("SELECT lower(isolation) FROM _pico_transaction WHERE state = 'idle'"), values_of(stream)) == (
        [[name]],
        seen,
    )


def test_a_failed_commit_ends_the_transaction(db, keys, stream):
    stream.begin().execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    assert values_of(stream) == [10, 20]
    stream.sql(f"{ADD} WHERE id = ?", keys[0])
    db.sql(f"{ADD} WHERE id = ?", keys[1])
    expect_error("CONFLICT", stream.commit)
    assert values_of(stream.begin()) == [10, 21]


def test_invalid_and_repeated_control_requests(db, keys, stream):
    for options in [{"timeout": -1.0}, {"timeout": "soon"}, {"isolation": 5}, {"isolation": "serializable"}]:
        assert error_of(stream.begin, **options).code < CODES["ARGUMENT"], options
    stream.begin(timeout=1e300).sql(ADD)
    expect_error(ACTIVE_TRANSACTION, stream.begin)
    for end in (stream.commit, stream.commit, stream.rollback):
        end()
    assert values_of(db) == [11, 21]


def test_the_timeout_of_begin_ends_a_wait_and_releases_the_locks(db, keys, stream, connect):
    holder = connect().begin()
    holder.sql(f"{ADD} WHERE id = ?", keys[1])
    stream.begin(timeout=1.0)
    outcome(stream.sql, f"{ADD} WHERE id = ?", keys[0])
    expect_error("TIMEOUT", stream.sql, f"{ADD} WHERE id = ?", keys[1])
    holder.sql("ROLLBACK")
    wait_no_locks(db)
    assert outcome(stream.sql, ADD) == outcome(stream.commit) == "TRANSACTION_ABORTED"
    assert values_of(db) == [10, 20]


def test_commit_fails_after_the_timeout_of_begin(db, keys, stream):
    stream.begin(timeout=1.0).sql(ADD)
    wait_no_locks(db)
    expect_error("TIMEOUT", stream.commit)
    assert values_of(stream) == [10, 20]


def test_cancel_and_disconnect_roll_back(db, keys, stream):
    stream.begin().sql(ADD)
    [[handle]] = db.sql("SELECT id FROM _pico_transaction WHERE state = 'idle'")
    assert db.call("cancel", handle)
    expect_error("CANCELLED", stream.commit)
    stream.begin().sql(ADD)
    stream.connection.close()
    wait_no_locks(db)
    assert values_of(db) == [10, 20]


@pytest.mark.parametrize(
    ("end", "expected"),
    [
        (lambda stream: stream.execute("COMMIT"), [11, 21]),
        (lambda stream: stream.sql("ROLLBACK"), [10, 20]),
        (lambda stream: stream.lua("box.commit()"), [11, 21]),
        (lambda stream: stream.lua("box.rollback()"), [10, 20]),
        (streams.Stream.commit, [11, 21]),
    ],
)
def test_sql_and_lua_can_begin_and_end_the_transaction(db, keys, stream, end, expected):
    stream.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    stream.execute(ADD)
    assert values_of(db) == [10, 20]
    end(stream)
    assert (values_of(db), db.sql("SELECT * FROM _pico_lock")) == (expected, [])
    assert values_of(stream.begin()) == expected


def test_execute_refuses_begin_without_a_stream(db, open_connection):
    assert "needs a stream" in expect_error("INVALID_STATEMENT", streams.Stream(open_connection(), 0).execute, "BEGIN")
    wait_no_locks(db)


def test_a_stream_that_uses_only_spaces_has_tarantools_transaction(db, stream, space):
    space_id, engine = space
    stream.begin().insert(space_id, [1])
    stream.rollback()
    stream.begin().insert(space_id, [2])
    assert own_rows(db) == []
    if engine == "vinyl":
        assert stream.select(space_id) == [[2]]
        expect_error("INVALID_STATEMENT", stream.sql, ADD)
        stream.commit()
    else:
        expect_error(ABORTED_BY_YIELD, stream.commit)
    stream.begin().lua("box.space.own:insert({3}) box.commit()")
    assert own_rows(db) == ([[2], [3]] if engine == "vinyl" else [[3]])


@pytest.mark.parametrize("end", [streams.Stream.commit, lambda stream: stream.lua("box.commit()")])
def test_a_transaction_that_mixes_spaces_and_picodata_commits_nothing(db, keys, stream, space, end):
    stream.begin().sql(ADD)
    stream.insert(space[0], [1])
    assert "spaces directly" in expect_error("INVALID_STATEMENT", end, stream)
    wait_no_locks(db)
    assert (values_of(stream), own_rows(db)) == ([10, 20], [])
    stream.begin().insert(space[0], [1])
    assert "spaces directly" in expect_error("INVALID_STATEMENT", stream.execute, ADD)
    stream.rollback()
    assert (values_of(stream), own_rows(db)) == ([10, 20], [])


def test_privileges_are_those_without_a_stream(db, keys, open_connection):
    programs.user(db, "clerk", "SELECT, UPDATE ON t")
    stream = open_connection("clerk", "long enough").stream()
    for writer in ("execute", "sql", "crud"):
        WRITERS[writer](stream.begin(), keys[0])
        WRITERS[writer](stream, keys[1])
        stream.commit()
    for action in (stream.sql, stream.execute):
        stream.begin(isolation=LINEARIZABLE).sql(ADD)
        expect_error("ACCESS_DENIED", action, "DELETE FROM t")
        expect_error("TRANSACTION_ABORTED", stream.commit)
    stream.begin().sql(ADD)
    expect_error(TARANTOOL_ACCESS_DENIED, stream.lua, "return 1")
    expect_error(TARANTOOL_ACCESS_DENIED, stream.select, db.eval("return box.space.t.id")[0])
    db.sql("REVOKE UPDATE ON t FROM clerk")
    expect_error("ACCESS_DENIED", stream.sql, ADD)
    stream.rollback()
    assert values_of(db) == [13, 23]


def test_guest_begins_no_transaction(db, open_connection):
    stream = open_connection("guest").stream()
    expect_error(TARANTOOL_ACCESS_DENIED, stream.begin, isolation=LINEARIZABLE)
    stream.begin()
    for action in (stream.sql, stream.execute):
        expect_error(TARANTOOL_ACCESS_DENIED, action, "SELECT 1")
    assert db.sql("SELECT * FROM _pico_transaction") == []
    stream.commit()
