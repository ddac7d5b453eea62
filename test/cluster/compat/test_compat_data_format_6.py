"""Data stored by commit 684f1fe opens intact, and the cluster keeps working with it.

The tests share one cluster and run in file order; the read-only tests come first.
"""

import datetime
import hashlib
import time
from decimal import Decimal

import pytest

from compat import stored_format_6 as stored
from compat.stored_format_6 import ROWS
from harness import TARANTOOL, wait_until
from harness.errors import expect_error


@pytest.fixture(scope="module")
def db(tmp_path_factory):
    with stored.database(tmp_path_factory.mktemp("kept")) as db:
        if TARANTOOL >= (2, 11):
            # Tarantool's system spaces have the schema of 2.6.0, on which later versions refuse DDL.
            for replicaset in db.call("picodata.status")["replicasets"]:
                db.cluster.by_name(replicaset["master"]).eval("return box.schema.upgrade()")
        yield db


def assert_rows(db, query, wanted):
    """Compares the rows of a query in any order."""
    found = db.sql(query)
    assert ([row for row in found if row not in wanted], len(found)) == ([], len(wanted)), query
    assert [row for row in wanted if row not in found] == [], query


def wait_for(function, wanted, what):
    def is_reached():
        found = function()
        if found != wanted:
            raise KeyError(found)
        return True

    wait_until(is_reached, what)


def fields(result, *names):
    return [result.get(name) for name in names]


def utc(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC)


def anniversaries(first, until_s):
    """Counts the yearly occurrences of the date and time of `first`, from `first` up to `until_s`."""
    return sum(first.replace(year=year).timestamp() <= until_s for year in range(first.year, utc(until_s).year + 1))


def test_tiers_rules_and_settings_are_preserved(db):
    status = db.call("picodata.status")
    assert (status["cluster"], status["format"] >= 6) == ("kept", True), "cluster and format"
    assert status["differs"] == [], "what differs from the catalog"
    assert {r["name"]: r["buckets"] for r in status["replicasets"]} == db.made["buckets"], "buckets"
    assert {r["name"]: r["weight"] for r in status["replicasets"] if r["tier"] == "default"} == stored.WEIGHTS, (
        "weights"
    )
    settings = {s["name"]: s["value"] for s in db.call("picodata.settings")}
    for name, value in stored.SETTINGS.items():
        assert settings.get(name) == value, f"the setting {name}"
    assert_rows(
        db,
        "SELECT name, tier, failure_domain, labels FROM _pico_instance",
        [
            ["i1", "default", "region=us, zone=a", "kind=compute"],
            ["i2", "default", "region=us, zone=b", "disk=ssd, kind=compute"],
            ["i3", "eu", "region=eu, zone=a", "disk=nvme"],
            ["i4", "eu", "region=eu, zone=b", "disk=hdd"],
        ],
    )
    assert_rows(
        db,
        "SELECT name, replication_factor, bucket_count, can_vote, min_in_sync, inside, apart, masters FROM _pico_tier",
        [
            ["default", 1, 600, True, None, "", "", ""],
            ["eu", 2, 300, True, 1, "region=eu", "zone", "zone=a"],
            ["witness", 1, 0, False, None, "", "", ""],
        ],
    )
    assert_rows(
        db,
        "SELECT table_name, name, tier FROM _pico_rule",
        [["customers", "germans", "eu"], ["invoices", "germans", "eu"], ["readings", "early", "eu"]],
    )
    for table, wanted in (
        ("customers", [ROWS // 2, ROWS // 2]),
        ("invoices", [ROWS // 2, ROWS // 2 + 1]),
        ("readings", [120, 80]),
        ("born_in_eu", [0, ROWS]),
        ("moved_to_eu", [0, ROWS]),
        ("on_its_way", [ROWS, 0]),
    ):
        assert db.rows_by_tier(table) == wanted, f"where the rows of {table} are"
    wait_for(
        lambda: [w["waits"] for w in db.call("picodata.status")["work"] if "on_its_way" in w["name"]],
        [True],
        "a move that is paused",
    )


def test_tables_and_comments_are_preserved(db):
    for table, wanted in stored.plain_rows().items():
        assert_rows(db, f"SELECT * FROM {table}", wanted)
    for table, key in (
        ("customers", ["AT", 17]),
        ("customers", ["FR", 18]),
        ("readings", [2003, 3]),
        ("moved_to_eu", 17),
        ("on_its_way", 17),
        ("keyed_later", 17),
    ):
        assert len(db.call("picodata.crud.get", table, key)["rows"]) == 1, f"a row of {table} by its key"
    assert db.call("picodata.crud.select", "invoices", [["=", "by_cents", 1700]])["rows"] == [["AT", 17, 1, 1700]], (
        "a renamed index"
    )
    assert_rows(
        db, "SELECT * FROM totals", [[name, 100 * sum(range(at, ROWS, 4))] for at, name in enumerate(stored.COUNTRIES)]
    )
    for table in stored.CONVERTED_TABLES:
        assert db.sql(f"SELECT * FROM {table} ORDER BY id") == [stored.converted_row(k) for k in range(ROWS)], (
            f"rows of {table}"
        )
        assert [c["type"] for c in db.call("picodata.sql", f"SELECT * FROM {table} LIMIT 1")["metadata"]] == [
            "integer",
            "bigint",
            "decimal",
            "bigint",
            "text",
            "uuid",
        ], f"types of {table}"
        for k in (17, ROWS - 1):
            assert db.call("picodata.crud.select", table, [["=", f"{table}_n", k * 10]])["rows"] == [
                stored.converted_row(k)
            ], f"the index of {table}"
    assert_rows(
        db,
        "SELECT table_name, type FROM _pico_column"
        " WHERE (table_name, name) IN (('keyed_later', 'v'), ('readings', 'value'))",
        [["keyed_later", "varchar(20)"], ["readings", "decimal(12,0)"]],
    )
    assert_rows(
        db,
        "SELECT name, comment FROM _pico_table WHERE comment IS NOT NULL",
        [["accounts", "Money, by bank: größer als null"]],
    )
    assert_rows(
        db,
        "SELECT table_name, name, comment FROM _pico_column WHERE comment IS NOT NULL",
        [["accounts", "balance", "In euros"], ["converted", "n", "Was a text"]],
    )


def test_users_and_privileges_are_preserved(db):
    for user, password in stored.PASSWORDS.items():
        assert [db.logs_in(user, password) for _ in stored.NAMES] == [True] * 4, f"{user} logs in"
    for user, password in (
        ("admin", stored.PASSWORD_OPTION),
        ("worker", "first password"),
        ("locked", "locked out for now"),
        ("scram", "not for this protocol"),
        ("gone", "has left for good"),
        ("old_name", stored.PASSWORDS["Renamed User"]),
    ):
        assert not db.logs_in(user, password), f"{user} with {password!r} logs in"
    ours = (
        "('ann', 'app', 'worker', 'reporter', 'Renamed User', 'operator', 'locked', 'scram', 'reader', 'clerk', 'gone')"
    )
    assert_rows(
        db,
        f"SELECT name, can_log_in, audit FROM _pico_user WHERE name IN {ours}",
        [[name, True, "write" if name == "app" else ""] for name in [*stored.PASSWORDS, "scram"] if name != "admin"]
        + [[name, False, ""] for name in ("locked", "reader", "clerk")],
    )
    assert_rows(
        db,
        f"SELECT role, member, grantor, is_grantable FROM _pico_membership WHERE member IN {ours}",
        [
            ["reader", "clerk", "admin", False],
            ["clerk", "app", "admin", False],
            ["reader", "ann", "admin", True],
            ["reader", "Renamed User", "ann", False],
            ["pg_read_all_data", "reporter", "admin", False],
            ["pg_monitor", "reporter", "admin", False],
            ["pico_operator", "operator", "admin", False],
        ],
    )
    assert_rows(
        db,
        "SELECT grantee, privilege, object_name, grantor, is_grantable FROM _pico_privilege"
        f" WHERE grantee IN {ours} OR object_name = 'notices'",
        [
            ["ann", "CREATE", "public", "admin", False],
            ["reader", "SELECT", "customers", "admin", False],
            ["clerk", "INSERT", "customers", "admin", False],
            ["clerk", "UPDATE", "customers", "admin", False],
            ["public", "SELECT", "notices", "admin", False],
            ["operator", "TRUNCATE", "seats", "admin", False],
            ["app", "SELECT", "invoices", "admin", True],
            ["Renamed User", "SELECT", "invoices", "app", False],
            ["app", "SELECT", "holder_names", "ann", False],
            ["app", "USAGE", "tickets", "ann", False],
            ["app", "EXECUTE", "pay", "ann", False],
            ["clerk", "EXECUTE", "worth", "ann", False],
            ["worker", "EXECUTE", "shop.render", "admin", False],
            *(["app", "EXECUTE", name, "admin", False] for name in ("book", "deposit", "shop.price", "shop.count")),
        ],
    )
    assert_rows(
        db,
        " UNION ALL ".join(
            f"SELECT name FROM _pico_{kind} WHERE owner = 'ann'" for kind in ("table", "view", "sequence", "routine")
        ),
        [[name] for name in ("accounts", "anns_own", "holder_names", "tickets", "pay", "worth")],
    )
    for user, table, wanted in (
        ("app", "customers", [[ROWS]]),
        ("app", "holder_names", [[ROWS]]),
        ("ann", "accounts", [[ROWS]]),
        ("worker", "notices", [[1]]),
        ("reporter", "accounts", [[ROWS]]),
        ("Renamed User", "invoices", [[ROWS + 1]]),
        ("Renamed User", "customers", [[ROWS]]),
    ):
        assert db.sql(f"SELECT count(*) FROM {table}", user=user) == wanted, f"{user} reads {table}"
    for user, table in (("app", "accounts"), ("ann", "invoices"), ("worker", "customers")):
        expect_error("ACCESS_DENIED", db.sql, f"SELECT count(*) FROM {table}", user=user)
    expect_error("ACCESS_DENIED", db.sql, "DELETE FROM customers WHERE id = -1", user="app")


def test_routines_are_preserved(db):
    assert_rows(
        db,
        "SELECT name, kind, language, is_security_definer FROM _pico_routine",
        [
            ["pay", "procedure", "plpgsql", True],
            ["deposit", "procedure", "sql", False],
            ["deposit_twice", "procedure", "plpgsql", False],
            ["holders", "procedure", "sql", False],
            ["book", "procedure", "lua", True],
            ["squares", "procedure", "lua", False],
            ["worth", "function", "sql", True],
            ["with_tax", "function", "sql", False],
            ["living_in", "function", "sql", False],
        ],
    )
    assert db.sql("CALL holders(3)") == [["holder 3", 103], ["holder 13", 113]], "a procedure that returns rows"
    assert db.sql("CALL squares(3)") == [[1, 1], [2, 4], [3, 9]], "the same in Lua"
    assert db.sql("CALL book('bob', 1)", user="app") == [['"taken"']], "a procedure in Lua at its key"
    assert db.sql("SELECT worth(7, 17)", user="app") == [[117]], "a function with its owner's rights"
    assert db.sql("SELECT with_tax(1000), with_tax(1000, 7)") == [[1190, 1070]], "a function with a default"
    assert db.sql("SELECT count(*), min(who) FROM living_in('AT')") == [[ROWS // 4, "customer 1"]], "a function in FROM"
    assert db.sql("SELECT cents FROM gross WHERE id = 10") == [[1190]], "a view that calls a function"
    assert "no account 999" in expect_error("PROCEDURE", db.sql, "CALL pay(1, 999, 1, 1)", user="app")
    expect_error("ACCESS_DENIED", db.sql, "CALL deposit(1, 1)", user="app")
    expect_error("ACCESS_DENIED", db.sql, "CALL holders(3)", user="app")
    expect_error("NO_SUCH_FUNCTION", db.sql, "CALL put_in(1, 1)")


def test_roles_are_preserved(db):
    wait_for(
        lambda: db.sql("SELECT name, version, previous_version, state FROM _pico_role ORDER BY name"),
        [["mailer", "1.0.0", None, "healthy"], ["shop", "1.1.0", "1.0.0", "healthy"]],
        "roles",
    )
    status = db.call("picodata.role.status", "shop")
    assert status["migrations"] == [
        f"migrations/{name}.sql" for name in ("001_tables", "002_goods", "003_colours", "004_dearer")
    ], "migrations"
    assert db.sql("SELECT * FROM goods ORDER BY id") == [[k, 100 * k + 1, "red"] for k in (1, 2, 3)], (
        "what they did, once"
    )
    assert status["config"] == {**stored.CONFIG_SET, "currency": "EUR", "api_key": "***"}, (
        "the configuration as it is shown"
    )
    assert db.call("shop.config") == {**stored.CONFIG_SET, "currency": "EUR"}, "the configuration"
    leak = expect_error("PROCEDURE", db.call, "shop.leak")
    assert ("refused: ***" in leak, stored.API_KEY in leak) == (True, False), "a secret in an error"
    wait_for(
        lambda: db.call("picodata.role.call", "shop.started_with", [], {"on": "all"}),
        {"i1": 7, "i2": 7},
        "where a role is placed",
    )
    wait_for(
        lambda: list(db.call("picodata.role.call", "mailer.has_started", [], {"on": "all"}).values()),
        [True],
        "a role that has one place",
    )
    for name in stored.NAMES:
        assert [
            db.call("picodata.role.call", f"shop.{function}", [], {"on": name}) for function in ("version", "logo")
        ] == ["1.1.0", hashlib.md5(stored.LOGO).hexdigest()], f"code and files on {name}"
    assert db.call("shop.price", 1000, user="app") == 1070, "a function that was granted"
    expect_error("ACCESS_DENIED", db.call, "shop.config", user="app")
    failure = db.call("picodata.role.status", "mailer").get("failure", {})
    assert (fields(failure, "version", "step"), "no mail today" in failure.get("error", "")) == (
        ["1.1.0", "start"],
        True,
    ), "an upgrade that failed"
    expect_error("NO_SUCH_ROLE", db.call, "picodata.role.status", "retired")
    assert db.sql("SELECT * FROM left_behind") == [], "the table of a dropped role"


def test_tasks_and_queues_are_preserved(db):
    assert_rows(
        db,
        "SELECT idempotency_key, id, state FROM _pico_task WHERE idempotency_key NOT LIKE '%@%'"
        " AND idempotency_key NOT IN ('forgotten', 'by sql')",
        [[name, db.made["ids"][name], state] for name, (_, _, state) in stored.TASKS.items()],
    )
    for name, (user, given, state) in stored.TASKS.items():
        got = db.task("get", db.made["ids"][name], user=user)
        assert fields(got, "state", "task", "table", "key", "args", "idempotency_key") == [
            state,
            given["task"],
            given.get("table"),
            given.get("key"),
            given.get("args", []),
            name,
        ], f"the task {name}"
    for name, wanted in {
        "done": {"result": {"counted": 11}, "attempt": 1},
        "finished": {"result": 24},
        "computed": {"result": 42, "queue": "slow", "attempts": 3, "priority": 7},
        "running": {"worker": "kept worker", "attempt": 1, "queue": "running"},
        "lost": {"semantics": "at_most_once"},
        "failed once": {"error": "the disk is full", "attempt": 1},
        "far": {
            "run_at": stored.FAR,
            "priority": -5,
            "attempts": 4,
            "semantics": "at_most_once",
            "queue": "slow",
            "attempt": 0,
        },
    }.items():
        assert fields(db.task("get", db.made["ids"][name]), *wanted) == list(wanted.values()), (
            f"more of the task {name}"
        )
    assert "the shop is closed" in str(fields(db.task("get", db.made["ids"]["dead"]), "error")), "why a task is dead"
    assert fields(db.task("get", db.made["ids"]["outside"], user="worker"), "state", "args") == ["waiting", None], (
        "what others see of a task"
    )
    assert db.sql("SELECT state, args, run_at FROM _pico_task WHERE idempotency_key = 'by sql'") == [
        ["waiting", "[17]", stored.FAR]
    ], "a task from SQL"
    assert db.sql("SELECT state, count(*) FROM _pico_task WHERE queue = 'narrow' GROUP BY state") == [["waiting", 2]], (
        "a follow-up that waits for capacity"
    )
    assert_rows(
        db,
        "SELECT * FROM counters WHERE name NOT IN ('ticks', 'nightly', 'yearly', 'new year')",
        [["done", 11], ["computed", 42], ["finished", 24], ["forgotten", 1]],
    )
    assert_rows(
        db,
        "SELECT name, weight, running_max, waiting_max, ordered, paused FROM _pico_queue",
        [
            ["slow", 5, 2, 1000000, False, False],
            ["narrow", 1, 0, 1, False, True],
            ["diary", 1, 0, 1000000, True, True],
            ["held", 1, 0, 1000000, False, True],
        ],
    )


def test_schedules_continue_and_fire_once_per_period(db):
    first, new_year = (utc(db.made["yearly"]), utc(db.made["time"]))
    new_year = datetime.datetime(new_year.year + 1, 1, 1, tzinfo=datetime.UTC)
    assert_rows(
        db,
        "SELECT name, task, on_table, cron, zone, every, missed, overlap FROM _pico_schedule",
        [
            ["ticks", "shop.count", "counters", None, None, 1.0, "none", True],
            ["new year", "shop.count", "counters", "0 0 1 1 *", "UTC", None, "all", False],
            ["yearly", "shop.count", "counters", f"{first:%M %H %d %m} *", "UTC", None, "all", False],
            ["shop.nightly", "shop.count", "counters", "0 3 * * *", "Europe/Berlin", None, "last", False],
        ],
    )
    ticks = db.counter("ticks")
    wait_for(lambda: db.counter("ticks") >= ticks + 2, True, "a schedule goes on")
    for name, since in (("yearly", first), ("new year", new_year)):
        wait_for(
            lambda name=name, since=since: db.counter(name) - anniversaries(since, time.time()),
            0,
            f"each period of {name} has fired once",
        )
    if time.time() > db.made["time"] + stored.DAY_S + 3600:
        wait_for(lambda: db.counter("nightly") in (1, 2), True, "the last of the nights that were missed")
    else:
        assert db.counter("nightly") in (0, 1), "no night was missed"


def test_users_can_write_and_change_the_schema(db):
    assert db.sql("CALL pay(1, 1, 11, 10)", user="app") == 2, "pay"
    assert [db.sql("CALL deposit(2, 2)"), db.sql("CALL deposit_twice(2, 12)")] == [1, 2], "deposit"
    assert db.sql("SELECT balance FROM accounts WHERE id IN (1, 2, 11, 12) ORDER BY id") == [
        [Decimal("90.99")],
        [107],
        [121],
        [115],
    ], "what they did"
    assert [db.sql("CALL book('eve', 2)", user="app") for _ in range(2)] == [[['"booked"']], [['"taken"']]], "book"
    assert db.sql("INSERT INTO customers VALUES ('DE', 1000, 'new'), ('JP', 1000, 'new')", user="app") == 2, (
        "a write through two roles"
    )
    assert db.rows_by_tier("customers") == [ROWS // 2 + 1] * 2, "goes where the rule says"
    wait_for(
        lambda: any("INSERT INTO customers" in path.read_text() for path in db.cluster.folder.glob("*.audit")),
        True,
        "and into the audit",
    )
    assert db.sql("SELECT nextval('tickets') >= 100", user="app") == [[True]], "a sequence"
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO keyed_later VALUES (17, 'again')")
    assert db.sql("ALTER TABLE anns_own ADD COLUMN v TEXT", user="ann") == 0, "an owner's change"
    expect_error("IN_USE", db.sql, "REVOKE SELECT ON invoices FROM app")
    db.sql("REVOKE SELECT ON invoices FROM app CASCADE")
    expect_error("ACCESS_DENIED", db.sql, "SELECT 1 FROM invoices", user="Renamed User")
    expect_error("IN_USE", db.sql, "DROP USER ann")
    assert [db.sql("ALTER USER locked LOGIN"), db.logs_in("locked", "locked out for now")] == [0, True], (
        "a password from before NOLOGIN"
    )
    assert [db.sql("CREATE USER newcomer PASSWORD 'long enough now'"), db.logs_in("newcomer", "long enough now")] == [
        0,
        True,
    ], "a new user"
    for table in stored.CONVERTED_TABLES:
        assert db.sql(f"UPDATE {table} SET n = n + 1 WHERE id IN (1, {ROWS - 1}) RETURNING n % 10") == [[1], [1]], (
            f"a change of {table}"
        )
        assert [db.sql(f"ALTER TABLE {table} ALTER n TYPE TEXT"), db.sql(f"SELECT n FROM {table} WHERE id = 2")] == [
            0,
            [["20"]],
        ], f"another conversion of {table}"


def test_a_paused_relocation_resumes(db):
    db.call("picodata.balance", "on", user="operator")
    wait_for(lambda: db.rows_by_tier("on_its_way"), [0, ROWS], "the paused move ends")
    wait_for(lambda: [w for w in db.call("picodata.status")["work"] if "on_its_way" in w["name"]], [], "its clean-up")
    assert_rows(db, "SELECT * FROM on_its_way", stored.plain_rows()["on_its_way"])
    assert db.sql("ALTER TABLE readings DROP RULE early WAIT APPLIED GLOBALLY") == 0, "a rule is dropped"
    assert db.rows_by_tier("readings") == [ROWS, 0], "and its rows come back"
    assert db.call("picodata.switchover", "eu_1", user="operator") in ("i3", "i4"), "a switchover"


def test_tasks_resume_and_take_effect_once(db):
    for name in ("done", "far", "far in eu", "far without a key", "cancelled"):
        again = db.task("submit", stored.task_of(name), user=stored.TASKS[name][0])
        assert fields(again, "id", "state") == [db.made["ids"][name], stored.TASKS[name][2]], (
            f"the key of {name} is remembered"
        )
    expect_error("IDEMPOTENCY_MISMATCH", db.task, "submit", {**stored.task_of("done"), "args": [12]})
    expect_error("QUEUE_FULL", db.task, "submit", stored.counting("narrow", queue="narrow"))
    expect_error("CONFIG", db.call, "picodata.role.configure", "shop", {"percent": 100})
    db.call("picodata.role.configure", "shop", {"open": True})
    for name, result in (
        ("far", {"counted": 13}),
        ("far without a key", stored.EVERY_VALUE),
        ("far on its way", [5]),
        ("far in eu", None),
        ("dead", "open now"),
        ("expired", {"counted": 1}),
        ("cancelled", {"counted": 1}),
    ):
        db.task("retry", db.made["ids"][name], user="operator")
        assert fields(db.task("wait", db.made["ids"][name]), "state", "result") == ["done", result], (
            f"{name} is run now"
        )
    db.task("retry", db.made["ids"]["far procedure"])
    assert [db.task("wait", db.made["ids"]["far procedure"])["state"], db.sql("SELECT worth(3, 13)")] == [
        "done",
        [[114]],
    ], "a procedure as a task"
    assert db.sql("SELECT cents FROM invoices WHERE country = 'AT' AND id = 1 AND number = 2") == [[888]], (
        "what the one in eu wrote"
    )
    for name, frames in (("running", 5), ("late", 6), ("finished", 24)):
        assert fields(db.task("finish", db.made["tokens"][name], frames, user="worker"), "state") == ["done"], (
            f"the token of {name}"
        )
    expect_error("STALE_TOKEN", db.task, "finish", db.made["tokens"]["failed once"], 1, user="worker")
    claimed = db.task("claim", {"queue": "video", "max": 5, "wait": 30}, user="worker")
    assert [fields(one, "id", "args") for one in claimed] == [[db.made["ids"]["outside"], ["film.mov"]]], (
        "a task that waited for a worker"
    )
    db.task("finish", claimed[0]["token"], 7, user="worker")
    for name in stored.PAUSED:
        db.task("resume", name, user="operator")
    wanted = {
        "done": 11,
        "computed": 42,
        "finished": 24,
        "forgotten": 1,
        "far": 13,
        "expired": 1,
        "cancelled": 1,
        "running": 5,
        "late": 6,
        "outside": 7,
        "narrow": 2,
        **{f"held {k}": 4 for k in range(10)},
    }
    wait_for(
        lambda: {
            name: n
            for name, n in db.sql("SELECT * FROM counters")
            if name not in ("ticks", "nightly", "yearly", "new year")
        },
        wanted,
        "each task has counted once",
    )
    wait_for(lambda: db.sql("SELECT words FROM diaries"), [["in order"]], "an ordered queue")


def test_roles_can_be_rolled_back_and_upgraded(db):
    changed = {**stored.shop("1.2.0"), "migrations/001_tables.sql": "CREATE TABLE other (id INT PRIMARY KEY);"}
    expect_error("ALREADY_EXISTS", db.call, "picodata.role.deploy", changed)
    expect_error("IN_USE", db.call, "picodata.role.drop", "mailer")
    assert fields(db.call("picodata.role.deploy", stored.RETIRED), "state") == ["healthy"], (
        "the migrations of a dropped role"
    )
    assert fields(db.call("picodata.role.rollback", "shop", {"down": True}), "version") == ["1.0.0"], "a rollback"
    assert db.call("shop.version") == "1.0.0", "has the older code"
    assert fields(db.call("shop.config"), "percent", "api_key") == [3, stored.API_KEY], "and its configuration"
    assert db.sql("SELECT * FROM goods ORDER BY id") == [[k, 100 * k] for k in (1, 2, 3)], (
        "and has run the down migration"
    )
    assert fields(db.call("picodata.role.deploy", stored.shop("1.2.0"), {"settle": 0}), "version") == ["1.2.0"], (
        "an upgrade"
    )
    assert db.sql("SELECT * FROM goods ORDER BY id") == [[k, 100 * k + 1, "red"] for k in (1, 2, 3)], "runs it up again"
