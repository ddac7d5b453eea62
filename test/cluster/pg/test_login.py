"""Logins: TLS, SCRAM with channel binding, client certificates, delays after wrong passwords, and the audit."""

import concurrent.futures
import contextlib
import json
import pathlib
import shutil
import socket
import struct
import subprocess
import time

import psycopg
import pytest
import tarantool

from harness import pg, ports
from harness.http import wait_metric, with_http
from harness.users import PASSWORD
from harness.waiting import wait_until
from pg.waits import value

LOGIN_TIMEOUT_S, FREE_FAILURES = 10, 5
REFUSED, WRONG_PASSWORD = "28000", "28P01"
RECORD_DELAYS = """
jit.off(true, true)
local fiber = require('fiber')
local sleep, delays = fiber.sleep, {}
fiber.sleep = function(seconds)
    if debug.traceback():find('picodata.internal.authentication', 1, true) then table.insert(delays, seconds) end
    sleep(seconds)
end
rawset(_G, 'stop_recording', function() fiber.sleep = sleep return delays end)
"""


@pytest.fixture(scope="module")
def db(shared_factory):
    return pg.start(with_http(shared_factory.cluster(1, audit="audit.log")))[0]


@pytest.fixture(scope="module")
def with_client_ca(shared_factory):
    """An instance that requires client certificates. Its own certificate may be replaced."""
    cluster = with_http(shared_factory.cluster(1))
    instance = pg.with_pg(cluster, client_ca=pg.make_certificate(cluster[0].folder, "ca")["certificate"]).start()[0]
    signed = f"{pg.P_256} -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
    files = pg.make_certificate(instance.folder, "client", signed)
    return instance, {"sslcert": files["certificate"], "sslkey": files["key"]}


@pytest.fixture(scope="module", autouse=True)
def stalled(db):
    """Logins that stop at each of their steps, and time out while the other tests run. Each future has the last
    messages of one, and its duration."""

    def stall(step):
        began = time.monotonic()
        with pg.RawClient(db) as client:
            step(client)
            return client.until_closed(), time.monotonic() - began

    steps = {
        "silent": lambda client: None,
        "in a packet": lambda client: client.socket.sendall(pg.startup_packet(user="admin")[:-1]),
        "in the handshake": lambda client: (client.send(b"", struct.pack("!i", pg.SSL_REQUEST)), client.read(1)),
        "in SCRAM": lambda client: client.begin_scram("admin"),
    }
    with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
        yield {name: pool.submit(stall, step) for name, step in steps.items()}


def create_user(db, name, password=PASSWORD):
    db.sql(f"CREATE USER {name} PASSWORD ?", password)


def attempt(db, user, password=PASSWORD, **values):
    """Returns the fields of the error with which a login fails, or None."""
    with pg.RawClient(db) as client:
        answer = client.log_in(user, password, **values)
        if answer.type == "Z":
            return None
        assert answer.fields["S"] == "FATAL" and client.until_closed() == []
        return answer.fields


def timed_attempt(db, user, password):
    began = time.monotonic()
    return attempt(db, user, password), time.monotonic() - began


@contextlib.contextmanager
def login_delays(db):
    """Yields a list that has the delays of the block's logins after it. A clock cannot tell them from stalls."""
    delays = []
    db.eval(RECORD_DELAYS)
    try:
        yield delays
    finally:
        delays.extend(db.eval("return stop_recording()")[0])


def audited(db, event, user):
    """Waits for an audit line."""

    def found():
        *lines, _ = (db.folder / "data" / "audit.log").read_bytes().split(b"\n")
        return [line for line in map(json.loads, lines) if (line["event"], line.get("user")) == (event, user)]

    return wait_until(found, f"{event} of {user}")[-1]


@pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
@pytest.mark.parametrize("binding", ["require", "disable"])
def test_libpq_logs_in_with_and_without_channel_binding(db, version, binding):
    options = {"sslminprotocolversion": version, "sslmaxprotocolversion": version, "channelbinding": binding}
    done = pg.psql(db, "-At", "-c", "SELECT current_user", "-c", r"\conninfo", **options)
    assert done.stdout.startswith("admin\n") and f"protocol: {version}" in done.stdout, done


def test_tls_is_required_and_must_be_recent(db):
    with pytest.raises(psycopg.OperationalError, match="accepts only connections with TLS"):
        pg.connect(db, sslmode="disable")
    old = ["-starttls", "postgres", "-connect", db.config["pg"]["listen"], "-tls1_1", "-cipher", "DEFAULT@SECLEVEL=0"]
    done = subprocess.run(["openssl", "s_client", *old], input="", capture_output=True, text=True)
    assert done.returncode != 0 and "alert" in done.stderr, done


def test_only_scram_is_offered_and_its_channel_binding_cannot_be_stripped(db):
    with pg.RawClient(db) as client:
        client.start_tls()
        client.send_startup(user="admin")
        assert client.receive() == ("R", b"\0\0\0\x0aSCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0")
        # This client says that it would have bound its login, had the server offered it.
        first = b"y,,n=,r=nonce"
        client.send("p", b"SCRAM-SHA-256\0" + struct.pack("!i", len(first)) + first)
        assert client.fatal_error()["C"] == REFUSED


@pytest.mark.parametrize("password", ["zwei Wörter", "gru\u0308n\u00a0und blau", "a\u0007 control character"])
def test_passwords_are_prepared_as_libpq_prepares_them(db, password):
    db.sql("DROP USER IF EXISTS fancy")
    create_user(db, "fancy", password)
    with pg.connect(db, user="fancy", password=password) as connection:
        assert value(connection, "SELECT current_user") == "fancy"


def test_a_user_who_cannot_log_in_looks_like_a_wrong_password(db):
    create_user(db, "known")
    create_user(db, "barred")
    db.sql("ALTER USER barred NOLOGIN")
    db.sql("CREATE USER passwordless")

    def challenge(user):
        with pg.RawClient(db) as client:
            return client.begin_scram(user).body[4:].decode().split(",")

    salts, errors = set(), []
    for user in ["known", "absent", "barred", "passwordless", "guest", "pico_service"]:
        (nonce, salt, rounds), again = challenge(user), challenge(user)
        assert (len(salt), rounds) == (26, "i=4096") and again[1:] == [salt, rounds] and again[0] != nonce
        salts.add(salt)
        password = {"known": "wrong", "pico_service": db.config["cluster_secret"]}.get(user, PASSWORD)
        fields = attempt(db, user, password, database="absent")
        errors.append({key: text.replace(user, "?") for key, text in fields.items()})
    assert len(salts) == len(errors) and errors == [errors[0]] * len(errors) and errors[0]["C"] == WRONG_PASSWORD


def test_delays_do_not_reveal_which_users_exist(db):
    create_user(db, "guessed")

    def guess(user):
        return [timed_attempt(db, user, "wrong")[1] for _ in range(FREE_FAILURES + 1)]

    with login_delays(db) as delays, concurrent.futures.ThreadPoolExecutor() as pool:
        for *_, delayed in pool.map(guess, ["guessed", "nobody", "nobody_else"]):
            assert delayed >= 1
    assert delays == [1, 1, 1]


def test_wrong_passwords_over_iproto_delay_this_port_and_lock_nobody_out(db):
    create_user(db, "forgetful")
    for _ in range(FREE_FAILURES):
        with pytest.raises(tarantool.error.DatabaseError):
            db.connect("forgetful", "wrong")
    with login_delays(db) as delays:
        (first, delayed_s), (second, _) = (timed_attempt(db, "forgetful", PASSWORD) for _ in range(2))
    assert first is None and second is None and delayed_s >= 1 and len(delays) == 1


def test_logins_and_denials_are_audited(db):
    create_user(db, "watched")
    db.sql("CREATE TABLE private (id INT PRIMARY KEY)")
    attempt(db, "watched", "not the password")
    assert audited(db, "login refused", "watched")["address"].startswith("127.0.0.1:")
    with pg.RawClient.logged_in(db, "watched", PASSWORD) as client:
        address = "{}:{}".format(*client.socket.getsockname())
        assert client.query("SELECT * FROM private")[0].fields["C"] == "42501"
    assert audited(db, "login", "watched")["address"] == audited(db, "denied", "watched")["address"] == address
    with pg.connect(db, user="watched", password=PASSWORD) as connection:
        connection.execute("ALTER USER watched PASSWORD 'another good password'")
    assert audited(db, "asked", "watched")["address"].startswith("127.0.0.1:")
    text = (db.folder / "data" / "audit.log").read_text() + db.log()
    assert "good password" not in text and "not the password" not in text


def test_a_denial_at_parse_is_audited(db):
    create_user(db, "prying")
    db.sql("CREATE TABLE hidden (id INT PRIMARY KEY)")
    with (
        pg.connect(db, user="prying", password=PASSWORD) as connection,
        pytest.raises(psycopg.errors.InsufficientPrivilege),
    ):
        connection.execute("SELECT * FROM hidden WHERE id = %s", [1])
    assert "hidden" in audited(db, "denied", "prying")["message"]


def test_changes_of_a_user_apply_at_once(db):
    create_user(db, "fickle")
    with pg.connect(db, user="fickle", password=PASSWORD) as connection:
        db.sql("ALTER USER fickle PASSWORD 'another good password'")
        assert attempt(db, "fickle")["C"] == WRONG_PASSWORD
        assert attempt(db, "fickle", "another good password") is None
        db.sql("REVOKE CONNECT ON DATABASE test FROM PUBLIC")
        try:
            assert attempt(db, "fickle", "another good password")["C"] == "42501"
        finally:
            db.sql("GRANT CONNECT ON DATABASE test TO PUBLIC")
        assert value(connection, "SELECT 1") == 1
        db.sql("DROP USER fickle")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            connection.execute("SELECT 1")


def test_the_configured_password_of_admin_applies_until_it_is_altered(factory):
    db = pg.start(factory.cluster(1), tls=False)[0]
    configured = db.config["admin_password"]
    assert attempt(db, "admin", configured) is None and attempt(db, "admin")["C"] == WRONG_PASSWORD
    db.sql("ALTER USER admin PASSWORD ?", PASSWORD)
    assert attempt(db, "admin") is None and attempt(db, "admin", configured)["C"] == WRONG_PASSWORD


def test_the_database_has_three_names(db):
    for name in ["test", "postgres", "admin"]:
        with pg.connect(db, dbname=name) as connection:
            assert value(connection, "SELECT current_database()") == "test"
    fields = attempt(db, "admin", db.config["admin_password"], database="other")
    assert fields["C"] == "3D000" and '"test"' in fields["H"]


def test_a_client_certificate_is_required_beside_the_password(with_client_ca):
    instance, certificate = with_client_ca
    with pg.connect(instance, **certificate) as connection:
        assert value(connection, "SELECT 1") == 1
    stranger = pg.make_certificate(instance.folder, "stranger", f"{pg.P_256} -addext basicConstraints=CA:FALSE")
    for options, words in [
        ({}, "requires a client certificate"),
        ({"sslcert": stranger["certificate"], "sslkey": stranger["key"]}, "SSL"),
        (certificate | {"password": "wrong"}, "password authentication failed"),
    ]:
        with pytest.raises(psycopg.OperationalError, match=words):
            pg.connect(instance, **options)


@pytest.mark.parametrize(
    "kind",
    [
        "-newkey rsa:2048 -sha512",
        "-newkey rsa:2048 -sha384 -sigopt rsa_padding_mode:pss",
        "-newkey ec -pkeyopt ec_paramgen_curve:P-384 -sha384",
        "-newkey ed25519",
    ],
)
def test_a_renewed_certificate_is_served_and_bound_to(with_client_ca, kind):
    instance, certificate = with_client_ca
    files, renewed = instance.config["pg"], pg.make_certificate(instance.folder, "renewed", kind)
    previous = shutil.copy(files["certificate"], instance.folder / "previous.crt")
    shutil.copy(renewed["certificate"], files["certificate"])
    wait_metric(instance, "picodata_pg_certificate_stale", 1)
    with pg.connect(instance, sslrootcert=previous, **certificate) as before:
        shutil.copy(renewed["key"], files["key"])
        # No channel binding is defined for Ed25519.
        pg.connect(instance, channel_binding="prefer" if "ed25519" in kind else "require", **certificate).close()
        assert value(before, "SELECT 1") == 1
    wait_metric(instance, "picodata_pg_certificate_stale", 0)


def test_pem_files_may_begin_with_a_byte_order_mark(factory):
    cluster = pg.with_pg(factory.cluster(1))
    instance = cluster[0]
    files = instance.config["pg"]
    authority = shutil.copy(files["certificate"], instance.folder / "plain.crt")
    for path in (pathlib.Path(files["certificate"]), pathlib.Path(files["key"])):
        path.write_text(path.read_text(), encoding="utf-8-sig")
    cluster.start()
    pg.wait_ready(instance)
    with pg.connect(instance, sslrootcert=authority) as connection:
        assert value(connection, "SELECT 1") == 1


def test_the_option_is_checked_at_the_start(factory):
    with socket.create_server(("127.0.0.1", ports.take())) as taken:
        listen, http = f"127.0.0.1:{ports.take()}", {"listen": f"127.0.0.1:{ports.take()}"}
        cases = [
            ({"listen": "0.0.0.0:4327"}, "pg.certificate is needed to listen on an address other than loopback"),
            ({"listen": listen, "certificate": "missing.crt", "key": "missing.key"}, "missing.crt cannot be used"),
            ({"listen": f"127.0.0.1:{taken.getsockname()[1]}"}, "pg cannot listen on"),
            ({"listen": http["listen"]}, "pg.listen is the same as http.listen"),
        ]
        for number, (option, words) in enumerate(cases):
            instance = factory.instance(f"refused{number}", pg=option, http=http).start()
            assert instance.exit_code() == 1
            assert "refused with 20001" in instance.log() and words in instance.log(), instance.log()


def test_a_login_has_ten_seconds(stalled):
    for name, future in stalled.items():
        messages, duration_s = future.result()
        assert duration_s >= LOGIN_TIMEOUT_S, name
        assert [message.fields["C"] for message in messages] == ([] if name == "in the handshake" else ["57014"]), name
        assert all(f"within {LOGIN_TIMEOUT_S}s" in message.fields["M"] for message in messages), name


@pytest.mark.parametrize("password", ["a \u2150 of it", "\U0001f130 in a square", "a gra\u0340ve accent"], ids=ascii)
def test_a_password_that_libpq_does_not_normalize_is_used_unchanged(db, password):
    db.sql("DROP USER IF EXISTS modern")
    create_user(db, "modern", password)
    with pg.connect(db, user="modern", password=password) as connection:
        assert value(connection, "SELECT current_user") == "modern"
