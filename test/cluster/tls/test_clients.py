"""Clients of a cluster with the option `tls`: connectors, the command, and the other ports."""

import contextlib
import json
import os
import pathlib
import socket
import ssl
import stat
import time

import msgpack
import psycopg
import pytest
import tarantool

from harness import PASSWORD, certificates, cli, environment, http, pg, wait_until
from harness.backups import fail, succeed
from harness.waiting import WAIT_S


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("certs")


@pytest.fixture(scope="module")
def cluster(shared_factory, folder):
    tls = certificates.for_loopback(folder, "--client", "app")
    cluster = shared_factory.cluster(4, replication_factor=2, tls=tls, audit="audit.log")
    pg.with_pg(http.with_http(cluster), tls=False).start().wait_balanced().wait_in_sync()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    return cluster


@pytest.fixture
def db(cluster):
    return cluster[0]


def context_of(db):
    return ssl.create_default_context(cafile=db.config["tls"]["ca"])


def open_tls(db, context=None):
    plain = socket.create_connection((db.host, db.port), timeout=WAIT_S)
    return (context or context_of(db)).wrap_socket(plain, server_hostname=db.host)


def wait_for_log(instance, words):
    wait_until(lambda: words in instance.log(), f"{words!r} in the log of {instance.name}")


def test_a_new_cluster_requires_tls_and_says_so_on_both_sides(db):
    assert {s["name"]: s["value"] for s in db.call("settings")}["require_tls"] is True
    with pytest.raises(tarantool.error.Error, match="accepts only TLS.*transport=ssl"):
        tarantool.Connection(db.host, db.port, user="admin", password=PASSWORD, reconnect_max_attempts=0)
    assert "--tls-ca" in fail("status", cli.address(db))
    wait_for_log(db, "a connection from 127.0.0.1 failed: this port accepts only TLS")
    wait_until(lambda: all(i["tls"] for i in db.status()["instances"]), "all instances to report TLS")


@pytest.mark.slow
def test_large_requests_and_results_cross_instances(cluster):
    rows = [[id, os.urandom(250_000).hex()] for id in range(24)]
    cluster[0].call("crud.replace_many", "t", rows, {"noreturn": True, "timeout": WAIT_S})
    assert cluster[3].sql("SELECT id, v FROM t ORDER BY id") == rows
    assert cluster[1].sql("DELETE FROM t") == len(rows)


def test_errors_of_other_instances_keep_their_codes(cluster):
    cluster[0].sql("INSERT INTO t VALUES (100, 'a')")
    errors = set()
    for instance in cluster:
        with pytest.raises(tarantool.DatabaseError) as caught:
            instance.sql("INSERT INTO t VALUES (100, 'b')")
        errors.add(caught.value.args)
    cluster[0].sql("DELETE FROM t")
    assert errors == {(20109, 'table "t" already has a row with this primary key')}


def test_the_real_address_of_a_client_is_shown_and_audited(db):
    with contextlib.closing(db.connect()) as connection:
        address = "{}:{}".format(*connection._socket.getsockname())
        assert connection.eval("return box.session.peer(), box.session.peer(box.session.id())").data == [address] * 2
    audit = pathlib.Path(db.config["data_dir"]) / "audit.log"
    wait_until(lambda: json.dumps(address) in audit.read_text(), "the login in the audit")
    assert "unix/" not in audit.read_text()


@pytest.mark.parametrize("user", ["pico_service", "pico_replication"])
def test_a_client_that_knows_the_secret_cannot_log_in_as_an_instance(db, user):
    with pytest.raises(tarantool.error.Error, match="an instance's certificate"):
        db.connect(user, db.config["cluster_secret"])


@pytest.mark.parametrize("protocol", ["picodata-calls", "picodata-replication"])
@pytest.mark.parametrize("name", ["node", "app", "nameless", "foreign", None])
def test_only_an_instances_certificate_is_greeted_as_one(db, folder, tmp_path, protocol, name):
    context = context_of(db)
    context.set_alpn_protocols([protocol])
    files = certificates.option(folder, name)
    if name == "foreign":
        files = certificates.for_loopback(tmp_path)
    elif name == "nameless":
        files = certificates.signed_by_openssl(folder, name)
    if name:
        context.load_cert_chain(files["certificate"], files["key"])
    with open_tls(db, context) as connection:
        if name == "node":
            assert connection.recv(128).startswith(b"Tarantool ")
            return
        with pytest.raises(ssl.SSLError, match="(?i)alert"):
            connection.recv(128)
    causes = {"app": "extended key usage", "nameless": "names no host", "foreign": "not signed by a trusted CA"}
    wait_for_log(db, causes.get(name, "presented no certificate"))


def test_the_command_verifies_the_server(db, folder, tmp_path):
    ca = db.config["tls"]["ca"]
    assert succeed("status", cli.address(db), "--tls-ca", ca)[0]["name"] == db.name
    env = {**environment(), "PICODATA_TLS_CA": ca, "TMPDIR": str(tmp_path)}
    assert cli.run("sql", cli.address(db), "--csv", "-c", "SELECT 7 AS n", env=env)[:2] == (0, "n\n7\n")
    assert list(tmp_path.iterdir()) == []
    foreign = certificates.for_loopback(tmp_path)["ca"]
    assert "certificate is not signed by a trusted CA" in fail("status", cli.address(db), "--tls-ca", foreign)
    wait_for_log(db, "does not trust the CA that signed this side's certificate")
    assert "missing.crt cannot be used" in fail("status", "--wait", cli.address(db), "--tls-ca", "missing.crt")
    assert "--tls-key needs --tls-certificate" in fail("status", "--tls-ca", ca, "--tls-key", "k", status=2)
    assert "password" in fail("status", f"admin:wrong@{db.address}", "--tls-ca", ca)


def test_a_wrong_host_name_is_named_on_both_sides(factory, tmp_path):
    certificates.create(tmp_path, "only=127.0.0.1")
    db = factory.cluster(1, tls=certificates.option(tmp_path, "only")).start()[0]
    error = fail("status", f"admin:{PASSWORD}@localhost:{db.port}", "--tls-ca", tmp_path / "ca.crt")
    assert "is not for the host localhost, but for [127.0.0.1]" in error
    wait_for_log(db, "as it does if the host name is wrong")


def test_tls_on_a_port_without_it_is_named(factory, folder):
    db = factory.cluster(1, tls=None).start()[0]
    assert "does not use TLS" in fail("status", cli.address(db), "--tls-ca", folder / "ca.crt")


def test_client_ca_makes_certificates_of_clients_mandatory(factory, tmp_path):
    certificates.create(tmp_path / "clients", "--client", "app")
    app, tls = certificates.option(tmp_path / "clients", "app"), certificates.for_loopback(tmp_path / "servers")
    cluster = factory.cluster(2, replication_factor=2, tls={**tls, "client_ca": app["ca"]})
    for instance in cluster:
        instance.connector_options = {"ssl_cert_file": app["certificate"], "ssl_key_file": app["key"]}
    cluster.start().wait_in_sync()
    words = ("status", cli.address(cluster[0]), "--tls-ca", tls["ca"])
    assert succeed(*words, "--tls-certificate", app["certificate"], "--tls-key", app["key"])[0]["leader"]
    assert "requires a client certificate" in fail(*words)
    assert "this side's certificate" in fail(*words, "--tls-certificate", tls["certificate"], "--tls-key", tls["key"])


def test_the_other_ports_have_the_instances_certificate(db):
    parameters = pg.parameters(db) | {"sslmode": "verify-full", "sslrootcert": db.config["tls"]["ca"]}
    wait_until(lambda: http.health(db, tls=context_of(db)) == "ok", "the instance to be ready")
    with psycopg.connect(**parameters) as connection:
        assert connection.execute("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()").fetchall() == [(True,)]
    metrics = http.scrape(db, tls=context_of(db))
    times = {metrics[f'picodata_certificate_expiry_timestamp_seconds{{option="{it}"}}'] for it in ("tls", "http", "pg")}
    with open_tls(db) as connection:
        assert times == {ssl.cert_time_to_seconds(connection.getpeercert()["notAfter"])}
    assert metrics["picodata_tls_clients"] >= 1 and metrics["picodata_tls_plaintext_connections"] == 0


def test_tarantool_listens_only_in_a_private_folder(cluster):
    for instance in cluster:
        sockets = pathlib.Path(instance.config["data_dir"]) / "sockets"
        assert stat.S_IMODE(sockets.stat().st_mode) == 0o700 and (sockets / "iproto.sock").is_socket()
        assert instance.eval("return box.cfg.listen")[0].startswith("unix/:")


def test_stalled_handshakes_and_slow_readers_take_little_memory_and_disturb_nobody(cluster, db):
    term, before = db.status()["raft_term"], db.resident_bytes()
    with contextlib.ExitStack() as stack:
        for _ in range(1_500):
            stack.enter_context(socket.create_connection((db.host, db.port))).sendall(b"\x16\x03\x01\x20\x00")
        slow = stack.enter_context(contextlib.closing(db.connect()))
        request = msgpack.packb({0: 8, 1: 1}) + msgpack.packb({0x27: "return ('x'):rep(1e6)", 0x21: []})
        slow._socket.sendall((msgpack.packb(len(request)) + request) * 20)
        with contextlib.closing(db.connect()) as other:
            assert other.call("picodata.sql", ["INSERT INTO t VALUES (200, 'a')"])[0]["row_count"] == 1
        assert db.resident_bytes() - before < 100 << 20
    assert cluster[1].sql("DELETE FROM t") == 1 and db.status()["raft_term"] == term


def test_more_users_than_tarantool_allows_log_in_over_http(db):
    names = [f"reader{number}" for number in range(30)]
    for name in names:
        db.sql(f"CREATE USER {name} PASSWORD 'password of {name}' USING scram-sha-256")
    db.sql(f"GRANT pg_monitor TO {', '.join(names)}")

    def status(name, password):
        return http.get(db, "/metrics", (name, password), tls=context_of(db)).status

    assert {status(name, f"password of {name}") for name in names} == {200}
    login, body = (names[0], f"password of {names[0]}"), json.dumps({"text": "SELECT current_user"})
    answer = http.request(db, "POST", "/api/v1/sql", login, body, {"Content-Type": "application/json"}, context_of(db))
    assert answer.json()["rows"] == [[names[0]]]
    assert status(names[1], f"password of {names[2]}") == 401
    db.sql(f"ALTER USER {names[2]} PASSWORD 'another one' USING scram-sha-256")
    assert (status(names[2], f"password of {names[2]}"), status(names[2], "another one")) == (401, 200)


def test_the_right_password_of_such_a_user_is_delayed_after_wrong_ones(db):
    db.sql("CREATE USER guessed PASSWORD 'the right one' USING scram-sha-256")
    for _ in range(5):
        assert http.get(db, "/api/v1/status", ("guessed", "wrong"), tls=context_of(db)).status == 401
    began = time.monotonic()
    assert http.get(db, "/api/v1/status", ("guessed", "the right one"), tls=context_of(db)).status == 200
    assert time.monotonic() - began >= 0.9
