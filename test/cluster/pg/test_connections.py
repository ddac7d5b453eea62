"""Many connections, and clients that stall or vanish, take bounded memory and do not affect others."""

import contextlib
import resource
import socket
import struct

import pytest

from harness import pg
from harness.http import scrape, wait_metric, with_http
from harness.soak import short_and_long
from harness.users import PASSWORD
from harness.waiting import wait_until
from pg.waits import value

pytestmark = pytest.mark.long_timers

SESSIONS, PENDING, SHED = (f"picodata_pg_{name}" for name in ("sessions", "pending_logins", "connections_shed_total"))


@pytest.fixture
def opened():
    """Closes the connections of a test. This process, and the instances that it starts, may open as many as allowed."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with contextlib.ExitStack() as stack:
        yield stack.enter_context
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.fixture(scope="module")
def small(shared_factory):
    """An instance that takes 4 sessions and, with its few file descriptors, 64 pending logins."""
    cluster = with_http(shared_factory.cluster(1))
    cluster[0].prefix = ["prlimit", "--nofile=512"]
    instance = pg.start(cluster, tls=False, connections_max=4)[0]
    instance.sql("CREATE USER ann PASSWORD ?", PASSWORD)
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    instance.sql("INSERT INTO t VALUES (1, 0)")
    return instance


def open_idle_session(db):
    client = pg.RawClient(db)
    assert client.log_in().type == "Z"
    assert client.query("SELECT 1")[1].values == [b"1"]
    return client


@short_and_long("count", 1_000, 10_000)
@pytest.mark.parametrize(("tls", "kilobytes_max"), [(False, 20), (True, 50)], ids=["plain", "tls"])
def test_idle_sessions_take_little_memory(factory, opened, count, tls, kilobytes_max):
    db = pg.start(factory.cluster(1), tls=tls, connections_max=count)[0]
    first = opened(open_idle_session(db))
    before = db.resident_bytes()
    for _ in range(count - 1):
        opened(open_idle_session(db))
    kilobytes = (db.resident_bytes() - before) / count / 1000
    print(f"{kilobytes:.1f} KB for each of {count} sessions")
    assert kilobytes <= kilobytes_max
    assert first.query("SELECT count(*) FROM pg_stat_activity")[1].values == [str(count).encode()]


def test_beyond_the_limit_only_admin_logs_in(small, opened):
    wait_metric(small, SESSIONS, 0)
    sessions = [opened(pg.RawClient.logged_in(small, "ann", PASSWORD)) for _ in range(4)]
    refusal = opened(pg.RawClient(small)).log_in("ann", PASSWORD).fields
    assert refusal["C"] == "53300" and "connections_max" in refusal["H"]
    with pg.connect(small) as admin:
        assert value(admin, "SELECT pg_terminate_backend(%s)", sessions[0].pid)
    wait_metric(small, SESSIONS, 3)
    assert opened(pg.RawClient(small)).log_in("ann", PASSWORD).type == "Z"


def test_silent_connections_keep_nobody_out(small, opened):
    session, shed = opened(pg.connect(small)), scrape(small)[SHED]
    silent = [opened(pg.RawClient(small)) for _ in range(100)]
    assert value(opened(pg.connect(small)), "SELECT 1") == value(session, "SELECT 1") == 1
    metrics = scrape(small)
    assert metrics[PENDING] <= 64 and metrics[SHED] - shed >= 100 - 64
    assert silent[0].until_closed() == []


@pytest.mark.parametrize("last_bytes", [b"", b"Q\0\0\x10\0COMM", pg.frame("Q", b"SELECT pg_sleep(600)\0")], ids=repr)
@pytest.mark.parametrize("is_reset", [False, True])
def test_the_transaction_of_a_vanished_client_is_rolled_back(small, last_bytes, is_reset):
    with pg.RawClient.logged_in(small) as client:
        assert client.query("BEGIN; UPDATE t SET v = 1 WHERE id = 1")[-1].body == b"T"
        client.socket.sendall(last_bytes)
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_reset, 0))
    with pg.connect(small) as other:
        assert value(other, "SELECT v FROM t WHERE id = 1 FOR UPDATE") == 0
    wait_metric(small, SESSIONS, 0)


def test_a_client_that_sends_but_never_reads_is_held_back(small):
    queries = pg.frame("Q", pg.string("SELECT repeat('x', 100000)")) * 10_000
    with pg.RawClient.logged_in(small) as client, pg.connect(small) as other:
        client.query("SELECT repeat('x', 100000)")
        before = small.resident_bytes()
        client.socket.settimeout(1)
        with pytest.raises(TimeoutError):
            for _ in range(1000):
                client.socket.sendall(queries)
        assert value(other, "SELECT 1") == 1
        assert small.resident_bytes() - before < 64 << 20
        assert value(other, "SELECT pg_terminate_backend(%s)", client.pid)
        listed = "SELECT count(*) FROM pg_stat_activity WHERE pid = %s"
        wait_until(lambda: value(other, listed, client.pid) == 0, "the end of the session")


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_a_client_that_still_sends_gets_the_output_and_the_error_that_ended_its_session(factory, tls):
    db = pg.start(with_http(factory.cluster(1)), tls=tls)[0]
    with pg.RawClient.logged_in(db) as client:
        # The answer is larger than the client's receive buffer, so its end waits in the server's socket.
        client.send("Q", pg.string("SET idle_session_timeout = 1; SELECT repeat('x', 500000)"))
        wait_metric(db, SESSIONS, 0)
        client.send("Q", pg.string("SELECT 1"))
        messages = client.until_closed()
    assert [message.type for message in messages] == list("CTDCZE")
    assert messages[2].values == [b"x" * 500_000]
    assert (messages[-1].fields["S"], messages[-1].fields["C"]) == ("FATAL", "57P05")


def test_the_connection_of_an_ended_session_is_closed_although_its_client_goes_on_sending(small):
    with pg.RawClient.logged_in(small) as client:
        client.query("SET idle_session_timeout = 1")
        assert client.fatal_error()["C"] == "57P05"

        def is_reset():
            try:
                client.sync()
            except ConnectionError:
                return True

        wait_until(is_reset, "the server to close the socket")
