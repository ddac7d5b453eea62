"""Users, roles and privileges: a change applies on every instance as soon as its statement returns."""

import base64
import hashlib
import hmac
import itertools
import re
import time

import pytest
import tarantool

from harness import network, wait_until
from harness.soak import short_and_long
from harness.users import ACCESS_DENIED, PASSWORD, expect_denied, functions, login, sql
from harness.workers import Worker

pytestmark = pytest.mark.default_timers


@pytest.fixture(scope="module")
def shop(cluster):
    admin = cluster[0]
    admin.sql("CREATE TABLE visits (id INT PRIMARY KEY, person TEXT)")
    admin.sql("CREATE TABLE rates (code TEXT PRIMARY KEY, rate INT) DISTRIBUTED GLOBALLY")
    admin.sql("INSERT INTO visits VALUES (1, 'ann'), (2, 'bob')")
    admin.sql("INSERT INTO rates VALUES ('a', 1)")
    admin.sql("CREATE USER app PASSWORD ?", PASSWORD)
    admin.sql("CREATE ROLE reader")
    admin.sql("GRANT reader TO app")
    return cluster


def test_a_new_user_can_log_in_everywhere_and_has_no_privileges(shop):
    for instance in shop:
        app = login(instance, "app")
        assert sql(app, "SELECT 1") == [[1]]
        assert sql(app, "SELECT CURRENT_USER") == [["app"]]
        assert sql(app, "SELECT current_user AS who, CAST(session_user AS TEXT)") == [["app", "app"]]
        assert "GRANT SELECT ON visits TO app" in expect_denied(app, "SELECT * FROM visits")
        for text in [
            "SELECT * FROM visits WHERE id = 1",
            "SELECT * FROM public.visits",
            "SELECT (SELECT max(id) FROM visits)",
            "SELECT * FROM rates WHERE code = 'a'",
            "INSERT INTO visits VALUES (9, 'x')",
            "INSERT INTO rates VALUES ('x', 1)",
            "UPDATE visits SET person = 'x' WHERE id = 1",
            "DELETE FROM visits",
            "DROP TABLE visits",
            "TRUNCATE visits",
            "CREATE TABLE mine (id INT PRIMARY KEY)",
            "CREATE USER other PASSWORD 'another one'",
            "GRANT reader TO app",
            "GRANT SELECT ON visits TO app",
        ]:
            expect_denied(app, text)
        for function, args in [
            ("crud.get", ("visits", 1)),
            ("crud.insert", ("visits", [9, "x"])),
            ("crud.select", ("visits",)),
            ("crud.truncate", ("visits",)),
            ("call", ("visits", 1, "read", "tostring")),
            ("set_setting", ("sql_rows_max", 1)),
            ("expel", ("i1",)),
            ("drop_table", ("visits",)),
        ]:
            with pytest.raises(tarantool.error.DatabaseError) as raised:
                app.call(f"picodata.{function}", args)
            assert raised.value.args[0] == ACCESS_DENIED, function
        assert app.call("picodata.status")[0]["name"]
        for code in ["return 1", "os.exit(1)"]:
            with pytest.raises(tarantool.error.DatabaseError):
                app.eval(code)


def test_grant_and_revoke_apply_on_every_instance_when_they_return(shop):
    connections = [login(instance, "app") for instance in shop]
    for round_number in range(10):
        grantor = shop[round_number % len(shop)]
        grantor.sql("GRANT SELECT ON visits, rates TO reader")
        for app in connections:
            assert sql(app, "SELECT person FROM visits WHERE id = 1") == [["ann"]]
            assert sql(app, "SELECT count(*) FROM visits, rates") == [[2]]
            assert app.call("picodata.crud.get", ("visits", 1))[0]["rows"] == [[1, "ann"]]
        grantor.sql("REVOKE SELECT ON visits, rates FROM reader")
        for app in connections:
            expect_denied(app, "SELECT person FROM visits WHERE id = 1")
            expect_denied(app, "SELECT count(*) FROM rates")


def test_a_view_can_be_read_without_privileges_on_its_tables(shop):
    shop[0].sql("CREATE VIEW persons AS SELECT person FROM visits")
    shop[0].sql("GRANT SELECT ON persons TO app")
    app = login(shop[1], "app")
    assert sql(app, "SELECT * FROM persons ORDER BY 1") == [["ann"], ["bob"]]
    expect_denied(app, "SELECT * FROM visits")
    shop[0].sql("DROP VIEW persons")


def test_a_user_owns_the_objects_that_it_creates(shop):
    shop[0].sql("GRANT CREATE ON SCHEMA public TO app")
    app = login(shop[2], "app")
    sql(app, "CREATE TABLE mine (id INT PRIMARY KEY)")
    sql(app, "INSERT INTO mine VALUES (1), (2)")
    sql(app, "ALTER TABLE mine ADD COLUMN note TEXT")
    sql(app, "CREATE INDEX by_note ON mine (note)")
    shop[0].sql("CREATE USER other PASSWORD ?", PASSWORD)
    other = login(shop[3], "other")
    expect_denied(other, "SELECT * FROM mine")
    expect_denied(other, "DROP TABLE mine")
    sql(app, "GRANT SELECT ON mine TO other WITH GRANT OPTION")
    assert sql(other, "SELECT count(*) FROM mine") == [[2]]
    with pytest.raises(Exception, match="REASSIGN OWNED BY app"):
        shop[0].sql("DROP USER app")
    sql(app, "DROP TABLE mine")
    shop[0].sql("DROP USER other")
    expect_denied(other, "SELECT 1")
    with pytest.raises(tarantool.error.DatabaseError):
        login(shop[0], "other")


def test_password_changes_apply_everywhere_and_passwords_are_never_stored(shop):
    admin = shop[0]
    admin.sql("CREATE USER ann PASSWORD 'the first secret'")
    open_connection = login(shop[1], "ann", "the first secret")
    admin.sql("ALTER USER ann PASSWORD 'the second secret'")
    for instance in shop:
        assert sql(login(instance, "ann", "the second secret"), "SELECT 1") == [[1]]
        with pytest.raises(tarantool.error.DatabaseError):
            login(instance, "ann", "the first secret")
    assert sql(open_connection, "SELECT 1") == [[1]]
    sql(open_connection, "ALTER USER CURRENT_USER PASSWORD 'the third secret'")
    admin.sql("ALTER USER ann NOLOGIN")
    expect_denied(open_connection, "SELECT 1")
    for instance in shop:
        with pytest.raises(tarantool.error.DatabaseError):
            login(instance, "ann", "the third secret")
    for text in ["CREATE USER bea PASSWORD 'short'", "ALTER USER ann PASSWORD 'secret' no secret"]:
        with pytest.raises(Exception) as raised:
            admin.sql(text)
        assert "secret" not in str(raised.value)
    for instance in shop:
        for file in instance.folder.rglob("*"):
            content = file.read_bytes() if file.is_file() else b""
            assert b"the first secret" not in content and b"the third secret" not in content, file


def test_the_cli_computes_a_scram_verifier_as_in_rfc_5802(shop):
    """The password is normalized with SASLprep; the loop also covers the one salt in sixteen with a zero byte."""
    for _ in range(300):
        verifier = shop[0].eval("return require('picodata.cli.password').verifier(...)", "gru\u0308ne Wiese")[0]
        salt, stored = map(base64.b64decode, re.search(r"4096:([^$]+)\$([^:]+):", verifier).groups())
        salted = hashlib.pbkdf2_hmac("sha256", "gr\u00fcne Wiese".encode(), salt, 4096)
        assert hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest() == stored
        if 0 in salt[:-1]:
            break
    shop[0].sql("CREATE USER prompted PASSWORD ?", verifier)
    assert sql(login(shop[0], "prompted", "gru\u0308ne Wiese"), "SELECT 1") == [[1]]


def test_local_tarantool_users_keep_working_until_create_user_adopts_them(shop):
    masters = [instance for instance in shop if instance.eval("return not box.info.ro")[0]]
    for master in masters:
        master.eval("box.schema.user.create('old', {password = 'made by hand'})")
        master.eval("box.schema.user.grant('old', 'execute', 'function', 'picodata.sql')")
    old = login(masters[0], "old", "made by hand")
    assert sql(old, "SELECT count(*) FROM visits") == [[2]]
    shop[0].sql("CREATE USER old PASSWORD ?", PASSWORD)
    for instance in shop:
        expect_denied(login(instance, "old"), "SELECT count(*) FROM visits")


def test_users_survive_a_change_of_master_and_a_restart(shop):
    admin = shop[0]
    admin.sql("CREATE USER keeper PASSWORD ?", PASSWORD)
    admin.sql("GRANT pg_read_all_data TO keeper")
    for instance in shop:
        instance.stop()
        instance.start()
        shop.wait_ready()
        wait_until(lambda one=instance: sql(login(one, "keeper"), "SELECT count(*) FROM visits") == [[2]], "the user")


# The statements that the manuals of these tools tell an administrator to run, with names filled in.
MANUALS = {
    "Grafana": [
        "CREATE USER grafanareader WITH PASSWORD 'a password'",
        "GRANT USAGE ON SCHEMA public TO grafanareader",
        "GRANT SELECT ON public.visits TO grafanareader",
    ],
    "Metabase": [
        "CREATE ROLE analytics WITH LOGIN PASSWORD 'a password'",
        'GRANT CONNECT ON DATABASE "shop" TO analytics',
        "CREATE ROLE readers",
        "GRANT USAGE ON SCHEMA public TO readers",
        "GRANT SELECT ON ALL TABLES IN SCHEMA public TO readers",
        "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO readers",
        "GRANT pg_read_all_data TO analytics",
        "GRANT readers TO analytics",
    ],
    "Flyway": [
        "CREATE USER flyway WITH ENCRYPTED PASSWORD 'a password'",
        "GRANT ALL PRIVILEGES ON DATABASE shop TO flyway",
        "GRANT ALL ON SCHEMA public TO flyway",
        "GRANT ALL PRIVILEGES ON ALL TABLES IN SCHEMA public TO flyway",
        "GRANT USAGE, SELECT ON ALL SEQUENCES IN SCHEMA public TO flyway",
    ],
}


@pytest.mark.parametrize("tool", MANUALS)
def test_setup_statements_from_tool_manuals_work(shop, tool):
    for text in MANUALS[tool]:
        shop[0].sql(text)
    user = re.search(r"(?:USER|ROLE) (\w+)", MANUALS[tool][0])[1]
    assert sql(login(shop[1], user, "a password"), "SELECT count(*) FROM visits") == [[2]]


# Arguments that a function rejects only after it has authorized the caller.
ARGUMENTS = {"crud.cut_rows": (), "help": (), "options": ()}
TABLE_FIRST = ("matrix", [1])
# Arguments that would change something, so they are used only for callers that must be denied.
CHANGES = {
    "create_table": ({"name": "new", "columns": [["id", "int"]], "primary_key": ["id"]},),
    "drop_table": ("matrix",),
    "create_index": ("matrix", {"name": "by_id", "columns": ["id"]}),
}


def test_every_function_authorizes_its_caller(shop):
    """Nothing is changed here: allowed callers pass arguments that the function rejects."""
    admin = shop[0]
    admin.sql("CREATE TABLE matrix (id INT PRIMARY KEY)")
    grants = {"stranger": [], "operator": ["GRANT pico_operator TO operator"], "boss": ["GRANT admin TO boss"]}
    grants["member"] = ["CREATE ROLE bosses", "GRANT admin TO bosses", "GRANT bosses TO member"]
    for user, texts in grants.items():
        admin.sql(f"CREATE USER {user} PASSWORD ?", PASSWORD)
        for text in texts:
            admin.sql(text)
    may = {
        "allow_any_user": set(grants),
        "defer_to_handler": {"boss", "member"},
        "require_monitor": {"boss", "member"},
        "require_operator": {"operator", "boss", "member"},
    }
    may["require_admin"] = {"boss", "member"}
    for user, instance in itertools.product(grants, shop):
        connection = login(instance, user)
        for function, check in functions():
            if check == "defer_to_handler" and function.startswith(("role.", "task.")):
                # They name no table; test_rights_matrix.py gives them a role, tasks and tokens.
                continue
            if function == "sql":
                args = ("SELECT * FROM matrix",)
            elif function in CHANGES and user not in may[check]:
                args = CHANGES[function]
            elif check == "defer_to_handler":
                args = TABLE_FIRST
            else:
                args = ARGUMENTS.get(function, ())
            if function in ("backup", "recover") and user in may[check]:
                continue
            try:
                connection.call(f"picodata.{function}", args)
                code = None
            except tarantool.error.DatabaseError as error:
                code = error.args[0]
            assert (code != ACCESS_DENIED) == (user in may[check]), (user, instance.name, function, code)


@pytest.mark.slow
@pytest.mark.skipif(network.unavailable_reason() is not None, reason=str(network.unavailable_reason()))
@short_and_long("revocations", 100, 1000)
def test_no_call_that_starts_after_a_revoke_succeeds(factory, revocations):
    """Also through an instance that is partitioned from the Raft leader but can reach the masters."""
    net, readers = network.Network(5), []
    try:
        cluster = factory.cluster(5, replication_factor=1, network=net).start().wait_balanced()
        leader = cluster.leader()
        partitioned = next(instance for instance in cluster if instance is not leader)
        leader.sql("CREATE TABLE t (id INT PRIMARY KEY)")
        leader.sql("INSERT INTO t SELECT * FROM generate_series(1, 100)")
        leader.sql("CREATE USER app PASSWORD ?", PASSWORD)
        # A row whose master is neither the leader nor the partitioned instance.
        hosts = {instance: host for host, instance in enumerate(cluster)}
        other = next(instance for instance in cluster if instance not in (leader, partitioned))
        key = other.eval("return box.space.t:select({}, {limit = 1})[1][2]")[0]
        # The start time of the last successful call, and of the last refused call, on each instance.
        successes, refusals = dict.fromkeys(cluster, 0), dict.fromkeys(cluster, 0)

        def reading(instance):
            connection = instance.connect("app", PASSWORD)

            def read(_):
                began = time.monotonic()
                try:
                    connection.call("picodata.crud.get", ("t", key))
                    successes[instance] = began
                except tarantool.error.DatabaseError:
                    refusals[instance] = began

            return Worker(read)

        readers = [reading(instance) for instance in cluster]
        for reader in readers:
            reader.start()
        for number in range(revocations):
            if number == 10:
                net.partition([hosts[partitioned]], [hosts[leader]])
            leader.sql("GRANT SELECT ON t TO app")
            granted = time.monotonic()
            wait_until(lambda since=granted: min(successes.values()) > since, "successes")
            leader.sql("REVOKE SELECT ON t FROM app")
            revoked = time.monotonic()
            wait_until(lambda since=revoked: min(refusals.values()) > since, "refusals")
            assert max(successes.values()) < revoked, number
        for reader in readers:
            reader.finish()
    finally:
        # A reader takes a lost connection for a refusal, so it would outlive a failed test.
        for reader in readers:
            reader.done.set()
        net.close()
