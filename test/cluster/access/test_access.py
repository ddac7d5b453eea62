"""Network access: an unauthenticated client can do nothing, and malformed requests do not harm an instance."""

import os
import random
import socket
import struct

import msgpack
import pytest
import tarantool

from harness import PASSWORD, TARANTOOL, wait_until
from harness.errors import CODES
from harness.waiting import WAIT_S

REQUEST_TYPE, SYNC, FUNCTION, TUPLE = 0x00, 0x01, 0x22, 0x21
EXPRESSION = 0x27
CALL, CALL_16, EVAL = 0x0A, 0x06, 0x08
# Tarantool's own code.
INVALID_MSGPACK = 20
FUNCTIONS = [
    "sql", "queries", "cancel", "status", "create_table", "drop_table", "create_index", "call", "bucket_id", "expel",
    "set_weight", "set_setting", "settings", "options",
    "crud.insert", "crud.insert_many", "crud.replace", "crud.replace_many", "crud.get", "crud.update", "crud.upsert",
    "crud.delete", "crud.select", "crud.count",
]  # fmt: skip
PEER_FUNCTIONS = [
    "propose", "apply_schema", "batch", "fragment", "raft", "discover", "join", "copy_begin", "copy_read",
    "history", "awake",
]  # fmt: skip


def test_guest_can_do_nothing(cluster):
    guest = tarantool.Connection("127.0.0.1", cluster[0].port, fetch_schema=False, reconnect_max_attempts=0)
    for function in FUNCTIONS:
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            guest.call(f"picodata.{function}", ("x",))
        assert "denied" in raised.value.args[1], function
    for function in PEER_FUNCTIONS:
        with pytest.raises(tarantool.error.DatabaseError):
            guest.call(f"picodata.peer.{function}", ())
    for code in ["return 1", "os.exit(1)"]:
        with pytest.raises(tarantool.error.DatabaseError):
            guest.eval(code)


@pytest.mark.skipif(TARANTOOL >= (2, 11), reason="picodata answers there")
@pytest.mark.parametrize("who", [{}, {"user": "admin", "password": PASSWORD}], ids=["guest", "admin"])
def test_tarantool_built_in_sql_is_disabled_for_all_users(cluster, who):
    """It would see only one replicaset's rows, and some of its statements can crash the instance."""
    connection = tarantool.Connection("127.0.0.1", cluster[0].port, fetch_schema=False, reconnect_max_attempts=0, **who)
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        connection.execute("SELECT 1")
    assert "exceeds the limit (0)" in raised.value.args[1]


@pytest.mark.skipif(TARANTOOL < (2, 11), reason="Tarantool lets nobody else answer")
def test_connector_execute_runs_picodata_sql(cluster):
    cluster[0].sql("CREATE TABLE executed (id INT PRIMARY KEY, d DOUBLE, t TEXT)")
    admin = cluster[1].connect()
    assert admin.execute("INSERT INTO executed VALUES (?, ?, ?), (2, 0.5, 'b')", [1, 3.0, "a"]).affected_row_count == 2
    result = admin.execute("SELECT d, t FROM executed ORDER BY id")
    assert list(result) == [[3.0, "a"], [0.5, "b"]] and isinstance(result[0][0], float)
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        admin.execute("SELECT x FROM executed")
    assert raised.value.args[0] == 20102
    cluster[0].eval("box.schema.user.create('bob', {password = 'pw'})")
    for who in [{}, {"user": "bob", "password": "pw"}]:
        client = tarantool.Connection("127.0.0.1", cluster[0].port, fetch_schema=False, reconnect_max_attempts=0, **who)
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            client.execute("SELECT 1")
        assert "denied" in raised.value.args[1]
    cluster[0].eval("box.schema.user.grant('bob', 'execute', 'function', 'picodata.sql')")
    assert list(client.execute("SELECT t FROM executed ORDER BY id")) == [["a"], ["b"]]
    assert client.execute("DELETE FROM executed WHERE id = ?", [2]).affected_row_count == 1


TRY_LOGIN = """
    local address, user, password = ...
    local connection = require('net.box').connect(address, {user = user, password = password})
    local is_connected = connection:is_connected()
    local calls, error = pcall(connection.call, connection, 'LUA', {'return box.session.effective_user()'})
    connection:close()
    return is_connected, calls, tostring(error)
"""


def test_a_local_tarantool_user_can_connect_but_not_run_lua(factory):
    """Also in a cluster created by an earlier build, where the role `public` still had its default privileges."""
    instance = factory.cluster(1).start()[0]
    instance.eval("box.schema.user.create('ann', {password = 'pw'})")

    def is_refused():
        is_connected, calls, error = instance.eval(TRY_LOGIN, instance.address, "ann", "pw")
        assert is_connected
        return not calls and "denied" in error

    assert is_refused()
    instance.eval("box.schema.role.grant('public', 'execute', 'function', 'LUA')")
    assert not is_refused()
    instance.stop()
    instance.start()
    wait_until(is_refused, "the role to be closed again")


def test_tarantool_telemetry_is_disabled(cluster):
    for instance in cluster:
        code = "return box.internal.feedback_daemon == nil or box.cfg.feedback_enabled == false"
        assert instance.eval(code) == [True]


def test_every_lua_function_is_callable_over_iproto(cluster):
    """A function that is not exported would fail with one of Tarantool's error codes, which are below 20000."""
    code = """
        local names = {}
        for line in require('picodata').help():gmatch('[^\\n]+') do
            table.insert(names, line:match('^picodata%.([%w_.]+)%('))
        end
        return names
    """
    names = set(cluster[0].eval(code)[0]) - {"start", "console", "atomic", "transaction"}
    assert len(names) > 35 and "options" in names and "help" in names
    for name in names:
        try:
            cluster[0].call(name)
        except tarantool.error.DatabaseError as error:
            assert error.args[0] >= 20000, (name, error)
    assert "name" in cluster[0].call("options")[0]
    assert "picodata.sql(" in cluster[0].call("help", "sql")


def test_a_wrong_password_is_refused(cluster):
    with pytest.raises(tarantool.error.DatabaseError):
        cluster[0].connect(password=PASSWORD + "x")


class RawConnection:
    """An authenticated connection that sends any bytes as the body of a call."""

    def __init__(self, instance):
        self.connection = instance.connect()
        self.socket = self.connection._socket

    def call(self, function, args, request=CALL):
        """`args` are raw MessagePack bytes. Returns the error code, or None when the call worked."""
        header = msgpack.packb({REQUEST_TYPE: request, SYNC: 77})
        key = EXPRESSION if request == EVAL else FUNCTION
        body = b"\x82" + msgpack.packb(key) + msgpack.packb(function) + msgpack.packb(TUPLE) + args
        frame = header + body
        self.socket.sendall(b"\xce" + struct.pack(">I", len(frame)) + frame)
        size = msgpack.unpackb(self._read(5))
        unpacker = msgpack.Unpacker(raw=True, strict_map_key=False, max_buffer_size=0)
        unpacker.feed(self._read(size))
        code = unpacker.unpack()[REQUEST_TYPE]
        return code - 0x8000 if code else None

    def _read(self, size):
        data = b""
        while len(data) < size:
            part = self.socket.recv(size - len(data))
            assert part, "the instance closed the connection"
            data += part
        return data

    def close(self):
        self.connection.close()


BODIES = {
    "no arguments": b"\x90",
    "nil": b"\x91\xc0",
    "a map": b"\x91\x80",
    "deep arrays": b"\x91" * 200 + b"\xc0",
    "very deep arrays": b"\x91" * 50_000 + b"\xc0",
    "invalid UTF-8": b"\x91\xa4\xff\xfe\xfd\xfc",
    "an unknown extension": b"\x92\xa1t\xc7\x03\x63abc",
    "a broken decimal": b"\x92\xa1t\xc7\x02\x01\xff\xff",
    "twenty arguments": b"\xdc\x00\x14" + b"\x01" * 20,
    "a float": b"\x91\xcb\x7f\xf8\x00\x00\x00\x00\x00\x00",
    "a huge number": b"\x91\xcf\xff\xff\xff\xff\xff\xff\xff\xff",
    "binary data": b"\x91\xc4\x03abc",
    "a byte that means nothing": b"\x91\xc1",
}


@pytest.mark.parametrize("what", BODIES)
def test_malformed_arguments_are_refused_by_every_function(cluster, what):
    raw = RawConnection(cluster[1])
    for function in FUNCTIONS:
        if function in ("status", "queries", "settings", "options"):
            continue  # These take no arguments and ignore any that are passed.
        code = raw.call(f"picodata.{function}", BODIES[what])
        # Later Tarantool versions reject some of these bodies themselves.
        assert code is not None and (20000 < code < 21000 or code == 20 and TARANTOOL >= (2, 11)), (function, code)
    for function in PEER_FUNCTIONS:
        raw.call(f"picodata.peer.{function}", BODIES[what])
    raw.close()
    assert cluster[1].sql("SELECT 1") == [[1]]


# Values that crash the Lua decoder of Tarantool 2.6, each with its error.
UNDECODABLE = {
    "arrays": (b"\x91" * 50_000 + b"\x01", "LIMIT_EXCEEDED"),
    "maps": (b"\x81\xa1a" * 50_000 + b"\x01", "LIMIT_EXCEEDED"),
    "a long decimal": (msgpack.packb(msgpack.ExtType(1, b"\x00" + b"\x11" * 60_000 + b"\x1c")), "ARGUMENT"),
    "a cut error object": (msgpack.packb(msgpack.ExtType(3, b"\x81\x00\x91\x81\x00\xdb\x10\xff\xff\xff")), "ARGUMENT"),
}
REGISTERED_FUNCTIONS = (
    """return box.space._func:pairs():map(function(it) return {it.name, it.language} end):totable()"""
)


def test_no_function_passes_undecodable_arguments_to_lua(factory):
    db = factory.cluster(1, 1, compat=["crud", "vshard"]).start().wait_balanced()[0]
    db.call("role.deploy", {"role.yaml": "name: shop\nversion: 1", "init.lua": "return {functions = {f = type}}"})
    db.eval("rawset(_G, 'own', function() end) box.schema.func.create('own')")
    wait_until(lambda: db.eval("return box.func['box.info'] ~= nil")[0], "box.info to be registered")
    languages = dict(db.eval(REGISTERED_FUNCTIONS)[0])
    assert {"box.info", "own", "shop.f", "crud.get", "picodata.sql", "picodata.peer.batch"} <= set(languages)
    in_lua = [name for name, language in languages.items() if language == "LUA"] + ["tostring"]
    requests = [(name, request) for name in in_lua for request in (CALL, CALL_16)] + [("return", EVAL)]
    raw = RawConnection(db)
    for what, (value, error) in UNDECODABLE.items():
        # Later Tarantool versions reject malformed extensions themselves.
        expected = [CODES[error]] + [INVALID_MSGPACK] * (TARANTOOL >= (2, 11))
        for name, request in requests:
            assert raw.call(name, b"\x91" + value, request) in expected, (what, name)
        named = b"\x92" + msgpack.packb("shop.f") + b"\x91" + value
        assert raw.call("picodata.role.call", named) in expected, what
        # The others may ignore their arguments, but must answer.
        for name in sorted(languages.keys() - in_lua):
            for args in (b"\x91" + value, named):
                assert raw.call(name, args) != CODES["INTERNAL"], (what, name)
    assert raw.call("own", b"\x91" * 128 + b"\x01") is None
    assert raw.call("box.info", b"\x90") is None
    raw.close()


INVALID = {
    "an array that ends early": b"\x95\x01",
    "a string that ends early": b"\x91\xa9SEL",
    "a map that ends early": b"\x91\x82\xa1a\x01",
    "arguments that are no array": b"\xa8SELECT 1",
    "nothing": b"",
}


@pytest.mark.parametrize("what", INVALID)
def test_invalid_messagepack_is_refused_by_every_function(cluster, what):
    raw = RawConnection(cluster[0])
    for function in FUNCTIONS:
        assert raw.call(f"picodata.{function}", INVALID[what]) == INVALID_MSGPACK, function
    for function in PEER_FUNCTIONS:
        assert raw.call(f"picodata.peer.{function}", INVALID[what]) == INVALID_MSGPACK, function
    # The connection is still usable.
    assert raw.call("picodata.sql", msgpack.packb(["SELECT 1"])) is None
    raw.close()


def test_random_arguments_do_not_crash_an_instance(cluster):
    seed = int(os.environ.get("PICODATA_TEST_SEED", random.randrange(1 << 32)))
    print(f"PICODATA_TEST_SEED={seed}")
    rng = random.Random(seed)

    def value(depth=0):
        kind = rng.randrange(9 if depth < 3 else 6)
        if kind == 0:
            return None
        if kind == 1:
            return rng.choice([0, -1, 1, 1 << 31, -(1 << 63), (1 << 64) - 1])
        if kind == 2:
            return rng.choice(["", "t", "SELECT", "customers", "write", "x" * 300])
        if kind == 3:
            return rng.random() < 0.5
        if kind == 4:
            return rng.choice([0.5, float("nan"), float("inf")])
        if kind == 5:
            return bytes(rng.randrange(256) for _ in range(rng.randrange(20)))
        if kind == 6:
            return {
                rng.choice(["timeout", "rows_max", "name", "first", 1]): value(depth + 1)
                for _ in range(rng.randrange(3))
            }
        return [value(depth + 1) for _ in range(rng.randrange(5))]

    raw = RawConnection(cluster[2])
    for _ in range(1500):
        function = rng.choice([f for f in FUNCTIONS if f not in ("expel", "set_weight", "set_setting", "status")])
        raw.call(f"picodata.{function}", msgpack.packb([value() for _ in range(rng.randrange(5))]))
    raw.close()
    for instance in cluster:
        assert instance.is_running()
        assert instance.sql("SELECT 1") == [[1]]


def test_garbage_bytes_on_the_port_do_not_crash_an_instance(cluster):
    for noise in [b"\x00" * 1000, b"GET / HTTP/1.1\r\n\r\n", b"\xce\xff\xff\xff\xff" + b"x" * 100, b"\xc1" * 64]:
        with socket.create_connection(("127.0.0.1", cluster[3].port), WAIT_S) as client:
            client.recv(128)
            client.sendall(noise)
            client.shutdown(socket.SHUT_WR)
            while client.recv(1024):
                pass
    assert cluster[3].sql("SELECT 1") == [[1]]
