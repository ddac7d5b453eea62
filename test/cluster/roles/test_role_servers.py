"""Roles that listen on a port."""

import socket
import threading

import pytest

from harness import ports, wait_until
from harness.errors import expect_error
from harness.programs import deploy
from harness.waiting import WAIT_S
from harness.workers import Worker

# Replies to each line with the version, until the client disconnects.
HANDLER = "function(peer) while peer:read('\\n') ~= '' do peer:write(VERSION .. '\\n') end end"
SERVE = f"local server function role.start() server = assert(LIBRARY.tcp_server('127.0.0.1', PORT, {HANDLER})) end"
STOP = " function role.stop() server:close() end"


@pytest.fixture(scope="module")
def db(shared_factory):
    return shared_factory.cluster(1).start()[0]


def serving(port, library="require('socket')"):
    return SERVE.replace("PORT", str(port)).replace("LIBRARY", library)


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=WAIT_S)


def version_at(connection):
    connection.sendall(b"\n")
    return connection.recv(100).decode().strip()


def version_on(port):
    with connect(port) as connection:
        return version_at(connection)


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize(
    ("name", "library", "stop", "place"),
    [
        ("stopping", "require('socket')", STOP, "all"),
        ("careless", "require('socket')", "", "all"),
        ("single", "require('socket')", STOP, "one"),
        # Uses the global socket module, as an HTTP server installed on the machine does.
        ("installed", "outside.require('socket')", STOP, "all"),
    ],
)
@pytest.mark.no_errors
def test_upgrades_and_restarts_refuse_no_connection_and_drop_closes_the_port(db, name, library, stop, place):
    port, seen, has_seen = ports.take(), [], threading.Event()
    code, rest = serving(port, library) + stop, {"place": place, "config": {"word": {"default": "a"}}}

    def poll_version(_):
        seen.append(version_on(port))
        has_seen.set()

    deploy(db, name, code, **rest)
    client = Worker(poll_version)
    client.start()
    has_seen.wait()
    for version in "23":
        deploy(db, name, code, version, **rest)
        assert version_on(port) == version
    db.call("role.configure", name, {"word": "b"})
    db.call("role.rollback", name)
    assert version_on(port) == "2"
    client.finish()
    assert "" not in seen
    db.call("role.drop", name)
    wait_until(lambda: not is_open(port), "the port to close")
    deploy(db, name, code, "4", **rest)
    assert version_on(port) == "4"


def test_an_open_connection_stays_on_its_version_and_a_failed_version_accepts_none(db):
    port = ports.take()
    deploy(db, "web", serving(port) + STOP)
    failing = f" function role.check() note(require('socket').tcp_connect('127.0.0.1', {port})) return false end"
    with connect(port) as old:
        assert version_at(old) == "1"
        expect_error("ROLE_FAILED", deploy, db, "web", serving(port) + STOP + failing, "2")
        peer = "local peer = notes_web[1] peer:write('\\n') return peer:read('\\n'), peer:close()"
        assert db.eval(peer)[0] == "1\n"
        deploy(db, "web", serving(port) + STOP, "3")
        assert (version_on(port), version_at(old)) == ("3", "1")


def test_a_port_is_not_shared_with_another_role_and_closes_on_request(db):
    port = ports.take()
    deploy(db, "first", serving(port) + " function role.functions.close() return server:close() end")
    expect_error("ROLE_FAILED", deploy, db, "second", serving(port))
    assert db.call("role.call", "first.close") is True and not is_open(port)


def test_a_unix_socket_is_upgraded_and_removed(db, tmp_path_factory):
    path = tmp_path_factory.mktemp("unix") / "s"
    code = serving(f"'{path}'").replace("'127.0.0.1'", "'unix/'")
    for version in "12":
        deploy(db, "local", code, version)
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(path))
            assert version_at(connection) == version
    db.call("role.drop", "local")
    wait_until(lambda: not path.exists(), "the file to be removed")


def test_a_port_in_use_is_named_in_the_error(db):
    message = expect_error("ROLE_FAILED", deploy, db, "late", serving(db.address.split(":")[1]))
    assert "in use" in message and db.address in message, message
