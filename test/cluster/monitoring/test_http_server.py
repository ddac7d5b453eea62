"""The HTTP server's option, TLS and logins, and its limits under many, slow and oversized requests."""

import contextlib
import json
import resource
import ssl
import time

import pytest

from harness import lua, pg, ports, wait_until
from harness.http import get, health, open_socket, request, scrape, wait_health, with_http
from harness.users import PASSWORD

CONNECTIONS_MAX = 1024


@pytest.fixture(scope="module")
def one(shared_factory):
    [instance] = with_http(shared_factory.cluster(1, audit="audit.log")).start()
    wait_health(instance, "ok")
    return instance


@pytest.fixture(scope="module", autouse=True)
def stalled(one):
    """Connections that stop in the middle of a request. Their timeouts pass while the other tests run."""
    beginnings = {
        "nothing": b"",
        "headers": b"GET /health/live HTTP/1.1\r\nHost: ",
        "body": b"POST /metrics HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nabc",
    }
    with contextlib.ExitStack() as stack:
        sockets = {name: stack.enter_context(open_socket(one)) for name in beginnings}
        for name, beginning in beginnings.items():
            sockets[name].sendall(beginning)
        yield sockets


def make_certificate(folder, name):
    """Writes NAME.crt and NAME.key, and returns a client context that trusts only that certificate."""
    return ssl.create_default_context(cafile=pg.make_certificate(folder, name)["certificate"])


def monitor(instance, name):
    instance.sql(f"CREATE USER \"{name}\" PASSWORD '{PASSWORD}'")
    instance.sql(f'GRANT pg_monitor TO "{name}"')
    return name, PASSWORD


def response_to(instance, data):
    """Sends bytes, and returns the first line of the response."""
    with open_socket(instance) as connection:
        # The server may refuse the request before it has all of it.
        with contextlib.suppress(ConnectionError):
            connection.sendall(data)
        return connection.makefile("rb").readline().decode().strip()


def test_a_wrong_option_is_refused_with_its_reason(factory, one, tmp_path):
    for name in "ab":
        make_certificate(tmp_path, name)
    listen, (a_crt, a_key, b_key) = (
        f"127.0.0.1:{ports.take()}",
        (str(tmp_path / f) for f in ("a.crt", "a.key", "b.key")),
    )
    for number, (option, words) in enumerate(
        [
            ({"listen": listen, "tls": True}, "http.certificate is missing"),
            (one.config["http"], "Address already in use"),
            ({"listen": listen, "certificate": "missing.crt", "key": a_key}, "missing.crt cannot be used: No such"),
            ({"listen": listen, "certificate": a_key, "key": a_crt}, "not a certificate in PEM format"),
            ({"listen": listen, "certificate": a_crt, "key": a_crt}, "not a private key"),
            ({"listen": listen, "certificate": a_crt, "key": b_key}, "it is not the key of"),
        ]
    ):
        instance = factory.instance(f"refused{number}", http=option).start()
        assert instance.exit_code() == 1
        assert "refused with 20001" in instance.log() and words in instance.log(), instance.log()


def test_a_failed_start_can_be_repeated_with_the_same_port(factory, monkeypatch):
    [instance] = with_http([factory.instance()])
    failing = {**instance.config, "peers": [f"127.0.0.1:{ports.take()}"], "join_timeout": 0.1}
    first = f"assert(not pcall(require('picodata').start, {lua(failing)}))".replace("{", "{{").replace("}", "}}")
    monkeypatch.setattr("harness.instance.START", first + " require('picodata').start({})")
    wait_health(instance.start(), "ok")


def test_a_certificate_is_reloaded_when_its_files_change(factory):
    [instance] = with_http([factory.instance()], certificate="old.crt", key="old.key", metrics="open")
    folder = instance.folder
    old, new = make_certificate(folder, "old"), make_certificate(folder, "new")
    wait_health(instance.start(), "ok", tls=old)
    assert not response_to(instance, b"GET /health/live HTTP/1.1\r\n\r\n").startswith("HTTP")

    (folder / "new.crt").rename(folder / "old.crt")
    assert scrape(instance, None, tls=old)["picodata_http_certificate_stale"] == 1
    wait_until(lambda: "the previous certificate stays in use" in instance.log(), "a warning")

    (folder / "old.key").write_bytes((folder / "new.key").read_bytes())
    assert scrape(instance, None, tls=new)["picodata_http_certificate_stale"] == 0
    with pytest.raises(ssl.SSLCertVerificationError):
        health(instance, tls=old)
    instance.stop()
    assert instance.exit_code() == 0


def test_the_metrics_need_the_role_pg_monitor(one):
    refused = get(one, "/metrics")
    assert (refused.status, refused.json()["error"]["code"]) == (401, "ACCESS_DENIED")
    assert refused.headers["WWW-Authenticate"].startswith("Basic ")
    one.eval("box.schema.user.create('manual', {password = 'x'}) box.schema.user.grant('manual', 'super')")
    strangers = [("admin", "wrong"), ("nobody", "x"), ("guest", ""), ("manual", "x"), ("pico_service", "secret")]
    assert {get(one, "/metrics", login)[::2] for login in strangers} == {get(one, "/metrics", ("", ""))[::2]}
    assert get(one, "/metrics", ("pg_monitor", "")).status == 401

    login = monitor(one, "Jürgen m")
    for change, status in [
        ('REVOKE pg_monitor FROM "Jürgen m"', 403),
        ('GRANT pg_monitor TO "Jürgen m"', 200),
        ("ALTER USER \"Jürgen m\" PASSWORD 'another password'", 401),
        (f"ALTER USER \"Jürgen m\" PASSWORD '{PASSWORD}'", 200),
        ('ALTER USER "Jürgen m" NOLOGIN', 401),
        ('ALTER USER "Jürgen m" LOGIN', 200),
        ('DROP USER "Jürgen m"', 401),
    ]:
        one.sql(change)
        assert get(one, "/metrics", login).status == status, change


def test_logins_are_audited_and_delayed_as_those_over_iproto(one):
    login = monitor(one, "guessed")
    for _ in range(3):
        scrape(one, login)
    for _ in range(5):
        assert get(one, "/metrics", ("guessed", "wrong")).status == 401
    began = time.monotonic()
    scrape(one, login)
    assert time.monotonic() - began > 0.9

    def events():
        lines = (one.folder / "data/audit.log").read_text().split("\n")[:-1]
        return [event for event in map(json.loads, lines) if event.get("user") == "guessed"]

    wait_until(lambda: len(events()) >= 7, "the audit")
    assert [event["event"] for event in events()] == ["login", *["login refused"] * 5, "login"]
    assert all(event["address"].startswith("127.0.0.1:") for event in events())


def test_malformed_and_oversized_requests_are_refused(one):
    post = b"POST /metrics HTTP/1.1\r\nHost: x\r\n"
    chunks = (b"10000\r\n" + bytes(0x10000) + b"\r\n") * 16 + b"1\r\nx\r\n"
    for data, status in [
        (b"\x00\xff\r\n\r\n", 400),
        (b"GET /health/live HTTP/1.1\r\nX: " + b"x" * 33_000 + b"\r\n\r\n", 431),
        (post + b"Content-Length: 1000000000000\r\n\r\n", 413),
        (post + b"Transfer-Encoding: chunked\r\n\r\n" + chunks, 413),
        (post + b"Transfer-Encoding: chunked\r\n\r\nnot a size\r\n", 400),
        (b"GET /health/live HTTP/1.0\r\n\r\n", 200),
    ]:
        assert response_to(one, data).split()[1] == str(status), data[:80]
    assert get(one, "/nothing/here").status == 404
    assert request(one, "POST", "/metrics", body=bytes(1 << 20)).status == 405
    assert request(one, "HEAD", "/health/ready?probe=1")[::2] == (200, "")


def test_stalled_connections_are_closed(stalled):
    responses = {name: connection.makefile("rb").read() for name, connection in stalled.items()}
    assert responses["nothing"] == responses["headers"] == b""
    assert responses["body"].startswith(b"HTTP/1.1 408 ")


def test_ten_thousand_connections_keep_nobody_out(one):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    count, before = min(10_000, hard - 500), one.resident_bytes()
    with contextlib.ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        for number in range(count):
            connection = stack.enter_context(open_socket(one))
            connection.sendall(b"GET /metrics HTTP/1.1\r\nX: " + b"x" * 8_000)
            if number % 500 == 0:
                wait_health(one, "ok", "live")
        metrics = scrape(one)
        assert metrics["picodata_http_connections"] <= CONNECTIONS_MAX
        assert metrics["picodata_http_connections_shed_total"] > 0
        assert one.resident_bytes() - before < 100 << 20
        assert one.sql("SELECT 1") == [[1]]
    wait_until(lambda: scrape(one)["picodata_http_connections"] == 1, "the connections to be closed")
