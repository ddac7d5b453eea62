"""The audit log records who did what on every instance, and never contains a password."""

import json
import os
import re
import socket
import threading

import msgpack
import pytest
import tarantool

from harness import programs, wait_until
from harness.errors import expect_error
from harness.settings import changed_settings
from harness.users import PASSWORD, expect_denied, login, sql
from harness.waiting import WAIT_S

pytestmark = pytest.mark.default_timers


def lines(instance):
    # A read can overlap a write, and then ends in a part of a line.
    *whole, _ = (instance.folder / "data" / "audit.log").read_bytes().split(b"\n")
    return [json.loads(line) for line in whole]


def wait_for(instance, event, **about):
    """Waits for an audit line of this event in which each given field contains the given value, and returns it."""

    def found():
        known = (line for line in lines(instance) if line["event"] == event)
        return next((line for line in known if all(value in str(line.get(key)) for key, value in about.items())), None)

    return wait_until(found, f"{event} {about}")


@pytest.fixture(scope="module")
def audited(shared_factory):
    return shared_factory.cluster(2, replication_factor=2, audit="audit.log").start().wait_balanced()


def test_logins_changes_and_denials_are_logged(audited):
    first, second = audited
    for instance in audited:
        assert wait_for(instance, "start")["instance"] == instance.name
        assert (instance.folder / "data" / "audit.log").stat().st_mode & 0o777 == 0o600
    first.sql("CREATE TABLE visits (id INT PRIMARY KEY)")
    first.sql("CREATE USER ann PASSWORD ?", PASSWORD)
    changes = [wait_for(instance, "change", what="visits") for instance in audited]
    assert changes[0]["index"] == changes[1]["index"] and changes[0]["user"] == "admin"
    request = wait_for(first, "asked", index=str(changes[0]["index"]))
    assert request["user"] == "admin" and re.match(r"127\.0\.0\.1:\d+", request["address"])
    ann = login(second, "ann")
    assert wait_for(second, "login", user="ann")["address"].startswith("127.0.0.1:")
    expect_denied(ann, "SELECT * FROM visits")
    assert wait_for(second, "denied", user="ann", function="picodata.sql", message="visits")
    with pytest.raises(tarantool.error.DatabaseError):
        login(second, "ann", "geheim geheim")
    wait_for(second, "login refused", user="ann")
    with changed_settings(first, sql_timeout_s=33):
        wait_for(second, "change", what="sql_timeout_s")
    second.stop()
    assert lines(second)[-1]["event"] == "stop"
    for instance in audited:
        text = (instance.folder / "data" / "audit.log").read_text()
        assert PASSWORD not in text and "geheim" not in text
    second.start()
    audited.wait_ready()


def test_a_renamed_audit_file_is_followed_by_a_new_one(factory):
    (instance,) = factory.cluster(1, audit="audit.log").start().wait_balanced()
    instance.sql("CREATE TABLE before_rotation (id INT PRIMARY KEY)")
    wait_for(instance, "change", what="before_rotation")
    path = instance.folder / "data" / "audit.log"
    rotated = path.rename(path.with_suffix(".log.1"))
    instance.sql("CREATE TABLE after_rotation (id INT PRIMARY KEY)")
    wait_until(path.exists, "a new file")
    wait_for(instance, "change", what="after_rotation")
    assert "after_rotation" not in rotated.read_text() and path.stat().st_mode & 0o777 == 0o600


@pytest.mark.no_errors
def test_an_unread_audit_pipe_does_not_block_statements(factory):
    pipe = factory.folder / "pipe"
    os.mkfifo(pipe)
    (instance,) = factory.cluster(1, audit=str(pipe)).start().wait_balanced()
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    with open(pipe) as reader:
        assert json.loads(reader.readline())["event"]
        instance.sql("CREATE TABLE u (id INT PRIMARY KEY)")
        assert sql(instance.connect(), "SELECT count(*) FROM u") == [[0]]


def test_an_unwritable_audit_file_fails_the_start(factory):
    cluster = factory.cluster(1, audit="/nowhere/audit.log")
    cluster[0].start()
    assert cluster[0].exit_code() == 1
    assert "/nowhere/audit.log" in cluster[0].log()


def test_statements_of_audited_users_are_logged(audited):
    first, second = audited
    first.sql("CREATE TABLE seen (id INT PRIMARY KEY)")
    for name in ("reads", "both", "free"):
        first.sql(f"CREATE USER {name} PASSWORD '{PASSWORD}'")
        first.sql(f"GRANT SELECT, INSERT ON seen TO {name}")
    first.sql("ALTER USER reads SET audit = 'read'")
    first.sql("ALTER USER both SET audit TO 'write, read'")
    first.sql("ALTER USER free SET audit = 'write'")
    first.sql("ALTER USER free RESET audit")
    assert first.sql("SELECT name, audit FROM _pico_user WHERE audit <> '' ORDER BY 1") == [
        ["both", "read,write"],
        ["reads", "read"],
    ]
    for number, name in enumerate(("free", "reads", "both")):
        user = login(second, name)
        sql(user, "INSERT INTO seen VALUES (?)", number)
        user.call("picodata.crud.insert", ("seen", [number + 10]))
        user.call("picodata.crud.get", ("seen", 1))
        sql(user, f"SELECT id AS {name} FROM seen WHERE id = 1")
        expect_denied(user, f"ALTER USER admin PASSWORD '{PASSWORD}'")
    wait_for(second, "statement", user="both", text="SELECT id AS both")
    wait_for(second, "denied", user="both")
    found = [line for line in lines(second) if line["event"] == "statement"]
    of = lambda name: [line.get("text", line.get("table"))[:6] for line in found if line["user"] == name]  # noqa: E731
    assert (of("free"), of("reads")) == ([], ["seen", "SELECT"])
    assert of("both") == ["INSERT", "seen", "seen", "SELECT", "ALTER "]
    assert all(line["address"].startswith("127.0.0.1:") for line in found)
    assert PASSWORD not in (second.folder / "data" / "audit.log").read_text()
    with pytest.raises(tarantool.error.DatabaseError, match="'read', 'write'"):
        first.sql("ALTER USER both SET audit = 'all'")
    both = login(second, "both")
    expect_denied(both, "ALTER USER both RESET audit")
    # The line names the called procedure, and the caller by their current name.
    first.sql("ALTER USER both RENAME TO renamed")
    with pytest.raises(tarantool.error.DatabaseError):
        both.call("picodata.call", (None, None, None, "pay"))
    wait_for(second, "statement", called="pay", user="renamed")


def test_statements_are_logged_in_full_without_passwords(audited):
    first, _ = audited
    boss = programs.user(first, "boss", "admin")
    first.sql("CREATE TABLE notes (id INT PRIMARY KEY, note TEXT)")
    first.sql("ALTER USER boss SET audit = 'read'")
    for text in [
        "/* old rows; create them again later */ DELETE FROM notes",
        "DELETE FROM notes WHERE note = '; create user x' RETURNING id",
        "INSERT INTO notes SELECT id + 1, note FROM notes",
        f"/* {'padding ' * 2000} */ SELECT note FROM notes",
    ]:
        boss.sql(text)
        wait_for(first, "statement", user="boss", text=text)
    first.sql("ALTER USER boss SET audit = 'write'")
    for number, text in enumerate(
        [
            "EXPLAIN CREATE USER u0 PASSWORD 'hush hush'",
            "DO $$ BEGIN CREATE USER u1 PASSWORD 'hush hush' oops; END $$",
            "CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ BEGIN ALTER USER u2 PASSWORD 'hush hush'; END IF $$",
            "\ufeffCREATE USER u3 PASSWORD 'hush hush'",
            "CRATE USER u4 PASSWORD 'hush hush'",
            "CREATE USER u5 PASSWORD hush hush",
        ]
    ):
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            boss.sql(text)
        assert "hush" not in str(raised.value), text
        assert "hush" not in wait_for(first, "statement", user="boss", text=f"USER u{number}")["text"]
    boss.sql("DO $$ BEGIN CREATE USER u6 PASSWORD 'hush hush'; END $$")
    boss.sql("CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ BEGIN ALTER USER u6 PASSWORD 'hush hush'; END $$")
    boss.sql("CALL p()")
    wait_for(first, "statement", user="boss", text="CALL p()")
    assert not [line for line in lines(first) if "hush" in str(line)]


def test_change_events_describe_the_change(audited):
    first, _ = audited
    first.sql("CREATE TABLE altered (id INT PRIMARY KEY)")
    first.sql("CREATE ROLE altered")
    for text, what in [
        ("ALTER TABLE altered RENAME COLUMN id TO number", "alter table altered rename column id to number"),
        (f"ALTER USER altered LOGIN PASSWORD '{PASSWORD}'", "alter role altered login password ..."),
        ("ALTER USER altered PASSWORD NULL", "alter role altered password null"),
    ]:
        first.sql(text)
        wait_for(first, "change", what=what)


def test_a_cancel_of_several_tasks_is_logged_with_their_ids(audited):
    first, _ = audited
    canceller = programs.user(first, "canceller", "pico_operator")
    first.sql("ALTER USER canceller SET audit = 'write'")
    programs.deploy(first, "inn", "role.tasks.mail = {}")
    ids = [first.call("task.submit", {"task": "inn.mail"})["id"] for _ in range(2)]
    canceller.call("task.cancel", ids)
    assert wait_for(first, "statement", user="canceller", function="task.cancel")["id"] == ",".join(ids)


def test_work_on_another_instance_is_logged_under_the_calling_user(audited):
    first, _ = audited
    first.sql("CREATE TABLE looked (id INT PRIMARY KEY)")
    first.sql("CREATE PROCEDURE look(k INT) LANGUAGE lua ON TABLE looked (k) AS $$ picodata.crud.get('looked', k) $$")
    programs.user(first, "looker", "SELECT ON looked", "EXECUTE ON PROCEDURE look")
    first.sql("ALTER USER looker SET audit = 'read'")
    for instance in audited:
        looker = programs.Client(instance, "looker", "long enough")
        looker.sql("CALL look(1)")
        expect_error("ACCESS_DENIED", looker.sql, "DROP TABLE looked")
        wait_for(instance, "denied", user="looker")
    # The master logs the read of the forwarded call, and may write its file later than the caller's instance.
    wait_until(lambda: sum(line.get("table") == "looked" for i in audited for line in lines(i)) >= 2, "both reads")
    found = [line for instance in audited for line in lines(instance)]
    assert [line["user"] for line in found if line.get("table") == "looked"] == ["looker", "looker"]
    assert [line["user"] for line in found if "looked" in line.get("message", "")] == ["looker", "looker"]


def test_a_forwarded_role_function_is_logged_under_its_caller(factory):
    cluster = factory.cluster(2, audit="audit.log")
    unaudited = cluster.add(audit=None)
    first, second, _ = cluster.start().wait_balanced()
    code = "function role.functions.make(name) picodata.sql('CREATE ROLE ' .. name .. '_' .. me()) end"
    programs.deploy(first, "maker", code)
    programs.user(first, "caller", "EXECUTE ON FUNCTION maker.make")

    def request_line(instance, role):
        return wait_for(instance, "asked", index=str(wait_for(instance, "change", what=role)["index"]))

    programs.Client(first, "caller", "long enough").call("role.call", "maker.make", ["everywhere"], {"on": "all"})
    here, there = (request_line(instance, f"everywhere_{instance.name}") for instance in (first, second))
    assert (here["user"], there["user"], "address" in here, "address" in there) == ("caller", "caller", True, False)
    programs.Client(unaudited, "caller", "long enough").call("role.call", "maker.make", ["named"], {"on": second.name})
    line = request_line(second, f"named_{second.name}")
    assert (line["user"], line.get("address")) == ("caller", None)


@pytest.mark.parametrize("user", ["pico_service", "pico_replication"])
def test_failed_logins_of_service_users_are_logged(audited, user):
    with pytest.raises(tarantool.error.DatabaseError):
        login(audited[0], user, "a typo")
    wait_for(audited[0], "login refused", user=user)


def test_delayed_logins_do_not_take_all_message_slots(audited):
    first, _ = audited
    programs.user(first, "forgetful")
    request = msgpack.packb({0: 7, 1: 1}) + msgpack.packb({0x23: "forgetful", 0x21: ["chap-sha1", "x" * 20]})
    free, delayed, surplus = 5, 32, 63
    with socket.create_connection((first.host, first.port), WAIT_S) as client:
        client.recv(128, socket.MSG_WAITALL)
        client.sendall((msgpack.packb(len(request)) + request) * (free + delayed + surplus))
        results = b""
        while results.count(b"too many log-ins") < surplus:
            results += (part := client.recv(65536))
            assert part


def test_the_audit_buffer_is_limited_in_bytes_and_counts_dropped_lines(factory):
    pipe = factory.folder / "pipe"
    os.mkfifo(pipe)
    (instance,) = factory.cluster(1, audit=str(pipe)).start().wait_balanced()
    talker = programs.user(instance, "talker")
    instance.sql("ALTER USER talker SET audit = 'read,write'")
    for _ in range(80):
        expect_error("LIMIT_EXCEEDED", talker.sql, "x" * (2**20 + 1))
    lost = []

    def read():
        with open(pipe) as reader:
            lost.append(next(line["lost"] for line in map(json.loads, reader) if "lost" in line))

    threading.Thread(target=read, daemon=True).start()
    wait_until(lambda: talker.sql("SELECT 1") and lost, "a line that counts the lost ones")
    assert lost[0] >= 16
