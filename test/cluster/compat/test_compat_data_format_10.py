"""The data folders and the backup of commit e15746bc open intact, and the cluster keeps working with them.

The tests share their clusters and run in file order; the read-only tests come first.
"""

import collections
import json
import re
from decimal import Decimal

import pytest

from compat import stored_format_10 as stored
from compat.stored_format_10 import person, vshard_bucket
from compat.surface import lines_of
from harness import cli, http, wait_until
from harness.errors import CODES, expect_error

SURFACE = lines_of("surface-e15746bc.txt")
LOGIN = ("admin", stored.PASSWORDS["admin"])


@pytest.fixture(scope="module")
def opened(tmp_path_factory):
    with stored.opened(tmp_path_factory.mktemp("kept")) as db:
        yield db


@pytest.fixture(scope="module")
def restored(shared_factory):
    return stored.restored(shared_factory)


@pytest.fixture(params=["opened", "restored"])
def db(request):
    return request.getfixturevalue(request.param)


def assert_rows(db, query, wanted):
    assert sorted(db.sql(query), key=str) == sorted(wanted, key=str), query


def fields(result, *names):
    return [result.get(name) for name in names]


def test_a_decided_commit_is_finished_and_a_prepared_one_is_rolled_back(opened):
    assert opened.sql("SELECT n, count(*) FROM decided GROUP BY n") == [[1, 20]]
    assert opened.sql("SELECT n, count(*) FROM undecided GROUP BY n") == [[0, 20]]
    wait_until(lambda: opened.sql("SELECT count(*) FROM _pico_lock") == [[0]], "the locks to be released")
    assert opened.sql("UPDATE undecided SET n = 2") == 20


def test_only_the_rotated_secret_is_accepted(opened):
    for secret in (stored.SECRET, stored.FIRST_SECRET):
        assert {opened.logs_in("pico_service", secret) for _ in opened.cluster} == {secret == stored.SECRET}


def test_settings_are_preserved(db):
    settings = {setting["name"]: setting["value"] for setting in db.call("picodata.settings")}
    assert {name: settings[name] for name in stored.SETTINGS} == stored.SETTINGS


def test_rows_and_constraints_are_preserved(db):
    wanted = stored.inserted_rows()
    wanted["countries"].append(["JP"])
    wanted["customers"][7][4] = "JP"
    wanted["converted"] = [
        [k, f"2026-03-{k + 1:02}", Decimal(1000 + k).scaleb(-2), Decimal(1190 + k).scaleb(-2)] for k in range(20)
    ]
    wanted.update(parcels_then=wanted["parcels"], imported=stored.IMPORTED)
    for table in wanted.keys() - {"decided", "undecided"}:
        assert_rows(db, f"SELECT * FROM {table}", wanted[table])
    assert db.sql("SELECT id FROM customers WHERE mail = 'c17@example.org'") == [[17]]
    assert db.sql("SELECT id FROM parcels WHERE code = 'P17'") == [[17]]
    assert db.sql(
        "SELECT min(label), count(DISTINCT token), count(DISTINCT lot), count(DISTINCT number),"
        " count(due), count(month) FROM defaults"
    ) == [["00042", 3, 3, 3, 3, 3]]
    assert_rows(
        db,
        "SELECT constraint_name, match_option, update_rule, delete_rule"
        " FROM information_schema.referential_constraints",
        [
            ["customers_country_fkey", "NONE", "CASCADE", "SET DEFAULT"],
            ["customers_sponsor_fkey", "NONE", "NO ACTION", "SET NULL"],
            ["orders_customer_fkey", "NONE", "NO ACTION", "CASCADE"],
            ["of_order", "FULL", "CASCADE", "CASCADE"],
            ["notes_customer_order_id_fkey", "NONE", "NO ACTION", "SET NULL"],
            ["letters_mail_fkey", "NONE", "CASCADE", "RESTRICT"],
            ["featured_customer_fkey", "NONE", "NO ACTION", "NO ACTION"],
            ["has_partner", "NONE", "NO ACTION", "NO ACTION"],
            ["not_checked", "NONE", "NO ACTION", "NO ACTION"],
            ["of_customer", "NONE", "NO ACTION", "CASCADE"],
            ["transfers_src_fkey", "NONE", "NO ACTION", "NO ACTION"],
        ],
    )
    assert db.sql("SELECT name FROM _pico_foreign_key WHERE NOT is_valid") == [["not_checked"]]
    assert db.sql("SELECT count(*) FROM _pico_index WHERE NOT is_valid") == [[0]]
    assert_rows(
        db,
        "SELECT constraint_name, initially_deferred FROM information_schema.table_constraints"
        " WHERE is_deferrable = 'YES'",
        [["has_partner", "YES"], ["of_customer", "NO"]],
    )
    assert db.sql(
        "SELECT constraint_name FROM information_schema.table_constraints WHERE table_name = 'customers'"
        " AND constraint_type = 'PRIMARY KEY'"
    ) == [["customer_key"]]
    assert db.sql("SELECT data_type FROM information_schema.sequences WHERE sequence_name = 'small'") == [["smallint"]]
    assert db.sql(
        "SELECT check_clause LIKE '%bottom%'"
        " FROM information_schema.check_constraints WHERE constraint_name = 'in_order'"
    ) == [[True]]


def test_logins_and_privileges_are_preserved(db):
    assert [
        db.logs_in(user, password) for user, password in [*stored.PASSWORDS.items(), ("emptied", "was taken away")]
    ] == [True, True, True, True, False, False]
    assert db.sql("SELECT rate()", user="analyst") == [[19]]
    expect_error("ACCESS_DENIED", db.sql, "CALL take(1)", user="analyst")
    assert db.sql("SELECT tax FROM taxed WHERE id = 10", user="app") == [[190]]
    expect_error("ACCESS_DENIED", db.sql, "SELECT count(*) FROM orders", user="app")


def test_roles_schedules_and_tasks_are_preserved(db):
    wait_until(
        lambda: db.sql("SELECT name, version, state FROM _pico_role") == [["shop", "1.0.0", "healthy"]], "the role"
    )
    assert db.call("picodata.role.status", "shop").get("extra_migrations") == ["migrations/002_left.sql"]
    assert db.call("shop.caller", user="app") == "app"
    expect_error(404, db.call, "shop.refuse")
    assert_rows(
        db,
        "SELECT name, cron, zone, paused FROM _pico_schedule",
        [["shop.last_friday", "0 3 ? * friL", "UTC", True], ["weekends", "0 9 * * sat-sun", "Europe/Berlin", True]],
    )
    failed = db.call("picodata.task.get", db.made["failed"])
    assert [*fields(failed, "state", "args", "attempt"), re.findall(r"the \w+ reason", str(failed["errors"]))] == [
        "waiting",
        [b"\x89PNG"],
        2,
        ["the first reason", "the second reason"],
    ]
    assert fields(db.call("picodata.task.get", db.made["far"]), "state", "run_at") == ["waiting", stored.FAR]


def test_crud_and_vshard_find_their_rows(db):
    assert db.call("crud.select", "people", [], {"timeout": 60})["rows"] == [person(k) for k in range(stored.ROWS)]
    assert [db.call("crud.get", "people", k)["rows"] for k in (3, 17, 44)] == [[person(k)] for k in (3, 17, 44)]
    assert db.call("crud.select", "people", [["==", "age", 22]], {"first": 3})["rows"] == [
        person(k) for k in (2, 9, 16)
    ]
    assert [field["type"] for field in db.call("crud.schema", "people")["format"]] == [
        "unsigned",
        "unsigned",
        "string",
        "number",
        "any",
    ]
    assert [db.call("vshard.router.bucket_count"), db.call("vshard.router.bucket_id_strcrc32", 17)] == [
        stored.BUCKETS,
        vshard_bucket(17),
    ]
    for function in ("callro", "callrw", "callbre"):
        assert db.call(f"vshard.router.{function}", vshard_bucket(17), "shop.name_of", [17], user="app") == "person 17"


def test_foreign_and_unique_keys_are_enforced(db):
    for text in (
        "INSERT INTO orders VALUES (9999, 1, 1)",
        "INSERT INTO parcels VALUES (100, 1, 2, 'new')",
        "INSERT INTO parcels VALUES (100, 1, NULL, 'new')",
        "INSERT INTO letters VALUES (100, 'nobody')",
        "INSERT INTO featured VALUES (2, 9999)",
        "INSERT INTO legacy VALUES (3, 9999)",
        "INSERT INTO pairs VALUES (100, 101)",
        "INSERT INTO badges VALUES (100, 9999, 100)",
        "UPDATE customers SET country = 'ZZ' WHERE id = 1",
        "DELETE FROM customers WHERE id = 2",
        "DELETE FROM customers WHERE id = 41",
        "DELETE FROM customers WHERE id = 42",
        "ALTER TABLE legacy VALIDATE CONSTRAINT not_checked",
    ):
        expect_error("FOREIGN_KEY_VIOLATION", db.sql, text)
    for k in range(1000, 1004):  # Some of these keys are on another replicaset than the row that has the value.
        expect_error("DUPLICATE_KEY", db.sql, f"INSERT INTO customers (id, mail) VALUES ({k}, 'c17@example.org')")
        expect_error(
            "DUPLICATE_KEY", db.sql, f"INSERT INTO customers (id, given, family) VALUES ({k}, 'given 1', 'family 1')"
        )
        expect_error("DUPLICATE_KEY", db.sql, f"INSERT INTO parcels (id, code) VALUES ({k}, 'P17')")
        expect_error("DUPLICATE_KEY", db.sql, f"INSERT INTO parcels_then (id, code) VALUES ({k}, 'P17')")
        expect_error("DUPLICATE_KEY", db.call, "picodata.crud.insert", "badges", [k, 1, 14])
    assert db.sql("INSERT INTO customers (id) VALUES (1000), (1001)") == 2
    assert db.sql("BEGIN; INSERT INTO pairs VALUES (100, 101); INSERT INTO pairs VALUES (101, 100); COMMIT") == 2
    assert db.sql("DELETE FROM customers WHERE id = 11") == 1
    assert db.sql(
        "SELECT (SELECT count(*) FROM orders WHERE customer = 11), (SELECT count(*) FROM parcels WHERE customer = 11),"
        " (SELECT count(*) FROM badges WHERE id = 11), (SELECT sponsor FROM customers WHERE id = 12)"
    ) == [[0, 0, 0, None]]
    assert db.sql("SELECT * FROM notes WHERE id = 41") == [[41, 11, None]]
    assert db.sql("UPDATE customers SET mail = 'new@example.org' WHERE id = 3") == 1
    assert db.sql("SELECT mail FROM letters WHERE id = 3") == [["new@example.org"]]
    assert db.sql("INSERT INTO customers (id, mail) VALUES (1002, 'c3@example.org')") == 1
    assert db.sql("DELETE FROM countries WHERE code = 'JP'") == 1
    assert db.sql("SELECT country FROM customers WHERE id = 7") == [["XX"]]
    expect_error("IN_USE", db.sql, "DROP TABLE orders")
    expect_error("IN_USE", db.sql, "TRUNCATE countries")
    expect_error("IN_USE", db.sql, "DROP FUNCTION rate")
    expect_error("NEEDS_TRANSACTION", db.call, "picodata.call", "letters", 50, "write", "shop.write_atomically", [50])
    assert [
        db.sql("DELETE FROM legacy WHERE id = 2"),
        db.sql("ALTER TABLE legacy VALIDATE CONSTRAINT not_checked"),
    ] == [1, 0]


def test_checks_and_defaults_are_evaluated(db):
    for name, change in stored.BAD_CHECKS.items():
        row = {**stored.GOOD_CHECKED, "id": 2, **change}
        assert name in expect_error("CHECK_VIOLATION", db.call, "picodata.crud.insert_object", "checked", row)
    assert db.call("picodata.crud.insert_object", "checked", {**stored.GOOD_CHECKED, "id": 2})["rows"]
    expect_error("CHECK_VIOLATION", db.sql, "INSERT INTO global_checked VALUES (2, 'ann lee')")
    expect_error("CHECK_VIOLATION", db.sql, "INSERT INTO badges VALUES (200, 1, 201)")
    assert db.sql("INSERT INTO badges (id, customer) VALUES (200, 1) RETURNING number") == [[2000]]
    assert db.sql(
        "INSERT INTO defaults (id) VALUES (4) RETURNING label, length(token), lot >= 10 AND lot < 11,"
        " due - current_date,"
        " month = date_trunc('month', now()), number > 9"
    ) == [["00042", 12, True, 30, True, True]]
    assert db.sql("INSERT INTO converted VALUES (100, '2026-04-01', 1.5, 2.5) RETURNING day, net + total") == [
        ["2026-04-01", 4]
    ]


def test_procedures_write_on_several_replicasets(db):
    for payee in range(11, 15):
        db.sql(f"CALL pay(10, {payee}, 5)", user="app")
    assert "account 10 has too little" in expect_error("PROCEDURE", db.sql, "CALL pay(10, 11, 1000)", user="app")
    assert db.sql("SELECT balance FROM accounts WHERE id BETWEEN 10 AND 14 ORDER BY id") == [
        [90],
        [116],
        [117],
        [118],
        [119],
    ]
    wait_until(lambda: db.counter("paid") == 4, "the tasks that it submitted")
    assert db.sql("CALL level_out(5)") == 6
    assert db.sql("CALL take(4)") == [[104]]
    assert db.sql("CALL swap(4, 19)") == [["222"]]
    assert db.sql(
        "SELECT sum(balance), (SELECT balance FROM accounts WHERE id = 19), (SELECT count(DISTINCT id) FROM transfers)"
        " FROM accounts WHERE id < 5"
    ) == [[535, 103, 5]]


def test_the_key_of_an_import_is_remembered(db):
    options = {"idempotency_key": "first batch"}
    db.call("picodata.import_rows", "imported", stored.IMPORTED, options)
    expect_error("IDEMPOTENCY_MISMATCH", db.call, "picodata.import_rows", "imported", stored.IMPORTED[1:], options)
    assert db.sql("SELECT count(*) FROM imported") == [[20]]


def test_tasks_and_migrations_go_on(db):
    db.task("retry", db.made["far"])
    wait_until(lambda: db.counter("far") == 13, "the task to run")
    [claimed] = db.task("claim", {"queue": "video", "wait": 60})
    assert fields(claimed, "id", "attempt") == [db.made["failed"], 3]
    assert db.call("picodata.role.rollback", "shop", {"down": True})["version"] == "1.0.0"
    expect_error("NO_SUCH_TABLE", db.sql, "SELECT * FROM left_behind")


def test_functions_options_settings_and_errors_still_exist(opened):
    for name, _ in SURFACE["function"]:
        module, path = re.match(r"(\w+)\.([\w.]+)", name).groups()
        code = f"local f = require('{module}').{path} return type(f) == 'function' or getmetatable(f).__call ~= nil"
        assert opened.cluster[0].eval(code) == [True], name
    for kind, function in (("start option", "options"), ("setting", "settings")):
        known = {one["name"] for one in opened.call(f"picodata.{function}")}
        assert {name.split(".")[0] for name, _ in SURFACE[kind]} <= known
    for number, notes in SURFACE["error"]:
        assert CODES[notes.split()[0]] == int(number)


def test_columns_of_system_tables_keep_their_order_and_types(opened):
    columns = collections.defaultdict(list)
    for table, notes in SURFACE["system table"]:
        columns[table].append(notes.split("  "))
    for table, wanted in columns.items():
        found = [fields(it, "name", "type") for it in opened.call("picodata.sql", f"SELECT * FROM {table}")["metadata"]]
        assert [column for column in found if column in wanted] == wanted, table


@pytest.mark.soak
def test_commands_and_flags_still_exist():
    for line, _ in SURFACE["command line"]:
        if command := re.match(r"picodata ((?:[a-z][a-z-]*(?: |$))+)", line):
            shown = cli.run("help", *command[1].split())[1]
            words = [command[0].strip(), *re.findall(r"(?<![\w-])--[a-z-]+", line)]
            assert [word for word in words if word not in shown] == [], line


def test_http_routes_still_exist(opened):
    bodies = {"sql": {"text": "SELECT 1"}, "cancel": {"id": "i1-999999"}, "retry": {"ids": [opened.made["far"]]}}
    routes = [route.split() for route, _ in SURFACE["http route"] if not route.endswith("/session")]
    for method, path in routes:
        body = json.dumps(bodies.get(path.rsplit("/", 1)[1], {"name": "weekends"})) if method == "POST" else None
        response = http.request(opened.cluster[0], method, path, LOGIN, body, {"Content-Type": "application/json"})
        assert response.status == 200, (path, response.text)


def test_metrics_keep_their_types_and_labels(opened):
    opened.task("submit", {"task": "shop.render"})

    def has_all():
        scraped = "".join(http.get(instance, "/metrics", LOGIN).text for instance in opened.cluster)
        for name, notes in SURFACE["metric"]:
            kind, _, labels = notes.partition("  labels ")
            series = "".join(re.findall(rf"^{name}(?:_count)?(\{{.*\}})", scraped, re.MULTILINE))
            has_labels = all(f'{label}="' in series for label in re.findall(r"\w+", labels))
            if "[only at times]" not in notes and not (f"# TYPE {name} {kind}\n" in scraped and has_labels):
                raise KeyError(name)
        return True

    wait_until(has_all, "all metrics")
