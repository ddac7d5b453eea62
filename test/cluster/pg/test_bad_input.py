"""Malformed messages get a clear error, after which their connection is usable or closed."""

import struct

import pytest

from harness import pg

VIOLATION, UNSUPPORTED = "08P01", "0A000"
INT2, INT4, NUMERIC, UUID, DATE, TEXT, INT4_ARRAY = 21, 23, 1700, 2950, 1082, 25, 1007
SSL_REQUEST, GSSENC_REQUEST = (pg.frame(b"", struct.pack("!i", it)) for it in (pg.SSL_REQUEST, pg.GSSENC_REQUEST))


@pytest.fixture
def client(pg_instance):
    with pg.RawClient.logged_in(pg_instance) as logged_in:
        yield logged_in


def errors(messages):
    return [message.fields["C"] for message in messages if message.type == "E"]


def assert_usable(client):
    assert [message.values for message in client.query("SELECT 1") if message.type == "D"] == [[b"1"]]


OPENINGS = {
    "a gigabyte": (struct.pack("!ii", 1 << 30, pg.VERSION_3_0), VIOLATION),
    "a negative length": (struct.pack("!i", -1), VIOLATION),
    "a length below its own": (struct.pack("!i", 3), VIOLATION),
    "no version": (pg.frame(b""), VIOLATION),
    "HTTP": (b"GET / HTTP/1.1\r\n\r\n", VIOLATION),
    "a query": (pg.frame("Q", b"SELECT 1\0"), VIOLATION),
    "version 2": (pg.startup_packet(2 << 16, user="admin"), UNSUPPORTED),
    "no terminator": (pg.frame(b"", struct.pack("!i", pg.VERSION_3_0) + b"user\0admin"), VIOLATION),
    "no user": (pg.startup_packet(database="test"), "28000"),
    "a long user name": (pg.startup_packet(user="u" * 256), "28000"),
    "invalid UTF-8": (pg.startup_packet(user=b"\xff"), "22021"),
    "replication": (pg.startup_packet(user="admin", replication="database"), UNSUPPORTED),
    "a short cancel request": (pg.frame(b"", struct.pack("!ii", pg.CANCEL_REQUEST, 1)), VIOLATION),
    "plain text behind the request for TLS": (SSL_REQUEST + pg.startup_packet(user="admin"), VIOLATION),
}


def test_terminate_as_the_first_packet_closes_without_an_error(pg_instance):
    with pg.RawClient(pg_instance) as client:
        client.send("X")
        assert client.until_closed() == []


@pytest.mark.parametrize("name", OPENINGS)
def test_a_bad_first_packet_is_refused(pg_instance, name):
    data, sqlstate = OPENINGS[name]
    with pg.RawClient(pg_instance) as client:
        client.socket.sendall(data)
        assert client.fatal_error()["C"] == sqlstate


def test_plain_text_in_place_of_the_handshake_is_not_answered(pg_instance):
    with pg.RawClient(pg_instance) as client:
        client.socket.sendall(SSL_REQUEST)
        assert client.read(1) == b"S"
        client.send_startup(user="admin")
        alert = 21
        assert client.read(7)[0] == alert and client.until_closed() == []


def test_encryption_is_negotiated_once(pg_instance):
    with pg.RawClient(pg_instance) as client:
        client.socket.sendall(GSSENC_REQUEST)
        assert client.read(1) == b"N"
        client.start_tls()
        client.socket.sendall(SSL_REQUEST)
        assert client.fatal_error()["C"] == VIOLATION


def test_a_later_minor_version_and_extensions_are_declined(pg_instance):
    with pg.RawClient(pg_instance) as client:
        client.start_tls()
        client.send_startup(pg.VERSION_3_0 + 2, user="admin", **{"_pq_.new": "on"})
        assert client.receive() == ("v", struct.pack("!ii", pg.VERSION_3_0, 1) + b"_pq_.new\0")
        assert client.receive().type == "R"


@pytest.mark.parametrize(
    "data",
    [
        b"p" + struct.pack("!i", 1 << 30),
        pg.frame("Q", b"SELECT 1\0"),
        pg.frame("p", b"secret\0"),
        pg.frame("p", b"SCRAM-SHA-256\0\xff\xff\xff\xff"),
        pg.frame("p", b"SCRAM-SHA-256\0\x7f\xff\xff\xffn,,"),
    ],
    ids=["a gigabyte", "a query", "a password in clear text", "no first message", "a false inner length"],
)
def test_only_scram_is_accepted_during_a_login(pg_instance, data):
    with pg.RawClient(pg_instance) as client:
        client.start_tls()
        client.send_startup(user="admin")
        assert client.receive().type == "R"
        client.socket.sendall(data)
        assert client.fatal_error()["C"] == VIOLATION


@pytest.mark.parametrize(("kind", "length"), [("Q", 3), ("Q", -1), ("B", 1 << 30), ("S", 10_001), ("p", 4), ("?", 4)])
def test_a_false_header_closes_the_session(client, kind, length):
    client.socket.sendall(kind.encode() + struct.pack("!i", length))
    assert client.fatal_error()["C"] == VIOLATION


BODIES = {
    "a query without its terminator": ("Q", b"SELECT 1", VIOLATION),
    "a query with a zero byte": ("Q", b"SELECT 1\0, 2\0", VIOLATION),
    "a query in Latin-1": ("Q", b"SELECT '\xe9'\0", "22021"),
    "a function call": ("F", struct.pack("!ihhh", 952, 0, 0, 0), UNSUPPORTED),
    "fewer types than their count": ("P", b"\0SELECT $1\0\0\x02\0\0\0\x17", VIOLATION),
    "a value longer than its message": ("B", b"\0\0\0\0\0\x01\x7f\xff\xff\xff", VIOLATION),
    "a negative length of a value": ("B", b"\0\0\0\0\0\x01\xff\xff\xff\xfe\0\0", VIOLATION),
    "a description of neither kind": ("D", b"X\0", VIOLATION),
    "an execution without its limit": ("E", b"\0", VIOLATION),
}


@pytest.mark.parametrize("name", BODIES)
def test_a_malformed_body_fails_like_a_statement(client, name):
    kind, body, sqlstate = BODIES[name]
    client.query("BEGIN")
    client.send(kind, body)
    if kind not in "QF":
        client.parse("SELECT 'skipped'")
        client.sync()
    error, ready = client.until_ready()
    assert (error.fields["S"], error.fields["C"], ready.body) == ("ERROR", sqlstate, b"E")
    client.query("ROLLBACK")
    assert_usable(client)


@pytest.mark.parametrize(
    ("oid", "is_binary", "data"),
    [
        (INT2, False, b"32768"),
        (INT4, False, b"1.5"),
        (INT4, True, b"\0\0\0\0\0"),
        (UUID, False, b"123"),
        (DATE, False, b"2021-02-29"),
        (TEXT, False, b"\xc3"),
        (TEXT, True, b"a\0b"),
        (NUMERIC, True, struct.pack("!5h", 1, 0, 0, 0, 10_000)),
        (INT4_ARRAY, False, b"{1,"),
        (INT4_ARRAY, True, struct.pack("!5i", 1, 0, INT4, 2**31 - 1, 1)),
        (INT4, True, b"\0\0"),
    ],
)
def test_a_value_that_does_not_fit_its_type_is_refused(client, oid, is_binary, data):
    client.parse("SELECT $1", types=[oid])
    client.bind([data], formats=[is_binary])
    client.execute()
    client.sync()
    parsed, error, _ = client.until_ready()
    assert parsed.type == "1" and error.fields["C"][:2] in ("22", "08", "54") and "$1" in error.fields["W"], error
    assert_usable(client)


def test_65536_parameters_are_refused(client):
    count = 1 << 16
    client.parse(f"SELECT ${count}")
    client.sync()
    assert len(errors(client.until_ready())) == 1
    # Their count overflows to 0.
    client.parse("SELECT 1")
    client.send("B", b"\0\0\0\0\0\0" + b"\0\0\0\x011" * count + b"\0\0")
    client.sync()
    error = client.until_ready()[1].fields
    assert error["C"] == VIOLATION and "65535" in error["H"]
    assert_usable(client)


def test_a_huge_statement_is_refused(client):
    assert errors(client.query("SELECT 1" + " " * (2 << 20) + ", 2")) == ["54000"]
    assert_usable(client)


def test_a_long_first_statement_does_not_slow_down_those_after_it(pg_instance, client):
    count = 200_000
    client.send("Q", pg.string("CLOSE ALL" + " " * (8 << 20) + "; CLOSE ALL" * count))
    before_s = pg_instance.cpu_s()
    assert [message.type for message in client.until_ready()] == ["C"] * (1 + count) + ["Z"]
    # Reading the first statement for each of the others would take minutes. Processor time leaves out stalls.
    assert pg_instance.cpu_s() - before_s < 30


def test_a_message_may_arrive_byte_by_byte(client):
    for byte in pg.frame("Q", b"SELECT 7\0"):
        client.socket.sendall(bytes([byte]))
    assert client.until_ready()[1].values == [b"7"]
