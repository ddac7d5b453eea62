"""`_pico_statement` counts statements by their text without values, and the slow-query log names the slow ones."""

import re

import pytest

from harness import wait_until
from harness.errors import error_of, expect_error
from harness.users import PASSWORD, login, sql

COUNTS = 'SELECT user_name, text, calls, errors, "rows" FROM _pico_statement WHERE text LIKE ? ORDER BY 1, 2'


@pytest.fixture(scope="module")
def shop(shared_factory):
    """Two replicasets of one instance, a table, and the users ann, bob, watcher and operator."""
    cluster = shared_factory.cluster(2).start().wait_balanced()
    admin = cluster[0]
    # The table leaves out an instance that counts as offline, as one can on a busy machine.
    admin.call("set_setting", "offline_after_ms", 60_000)
    admin.sql("CREATE TABLE orders (id INT PRIMARY KEY, note TEXT)")
    admin.sql("INSERT INTO orders VALUES (1, 'a'), (2, 'b'), (3, 'c')")
    for user in ("ann", "bob", "watcher", "operator"):
        admin.sql(f"CREATE USER {user} PASSWORD ?", PASSWORD)
    admin.sql("GRANT SELECT ON orders TO ann, bob")
    admin.sql("GRANT pg_monitor TO watcher")
    admin.sql("GRANT pico_operator TO operator")
    return cluster


@pytest.fixture
def db(shop):
    shop[0].call("reset_statements")
    return shop[0]


def set_everywhere(cluster, name, value):
    version = cluster[0].call("set_setting", name, value)
    for instance in cluster:
        cluster.wait_on(instance, lambda it: it.status()["catalog_version"] >= version, "the setting")


def test_executions_are_summed_over_instances_executors_and_spellings(shop, db):
    shop[0].sql("SELECT note FROM orders WHERE id <= 1")
    shop[0].sql("SELECT note FROM orders WHERE id <= ? -- any", 2)
    shop[1].sql("SELECT  note\nFROM orders WHERE id <= 3;", executor="datafusion")
    error_of(shop[1].sql, "SELECT note FROM orders WHERE id <= 'x'")
    for instance in shop:
        assert instance.sql(COUNTS, "SELECT note%") == [["admin", "SELECT note FROM orders WHERE id <= ?", 4, 1, 6]]
    [[total, mean, most]] = db.sql(
        "SELECT total_ms, mean_ms, max_ms FROM _pico_statement WHERE text LIKE 'SELECT note%'"
    )
    assert 0 < mean <= most < total == pytest.approx(4 * mean, rel=1e-3)


def test_writes_transactions_and_locking_queries_count_once(db):
    db.sql("INSERT INTO orders VALUES (10, 'a'), (11, NULL)")
    db.sql("INSERT INTO orders VALUES (12, 'a'), (13, 'b'), (-14, 'c')")
    handle = db.call("sql", "BEGIN")["transaction"]
    db.sql("SELECT id FROM orders WHERE id IN (10, 11) FOR UPDATE", transaction=handle)
    db.sql("DELETE FROM orders WHERE id IN (10, 11, 12, 13, -14)", transaction=handle)
    db.sql("COMMIT", transaction=handle)
    assert [row[1:] for row in db.sql(COUNTS, "%")] == [
        ["BEGIN", 1, 0, 0],
        ["COMMIT", 1, 0, 0],
        ["DELETE FROM orders WHERE id IN (?, ...)", 1, 0, 5],
        ["INSERT INTO orders VALUES (?, ?), ...", 2, 0, 5],
        ["SELECT id FROM orders WHERE id IN (?, ...) FOR UPDATE", 1, 0, 2],
    ]


def test_generated_savepoints_and_lists_share_a_row(db):
    handle = db.call("sql", "BEGIN")["transaction"]
    for count in (2, 3):
        for text in ["SAVEPOINT", "ROLLBACK TO SAVEPOINT", "RELEASE"]:
            db.sql(f'{text} "s1403_x{count}"', transaction=handle)
        db.sql(f"SELECT id FROM orders WHERE id IN ({', '.join(['CAST(1 AS INT)'] * count)})")
    db.sql("COMMIT", transaction=handle)
    assert [row[1] for row in db.sql(COUNTS, "%") if row[2] == 2] == [
        "RELEASE ?",
        "ROLLBACK TO SAVEPOINT ?",
        "SAVEPOINT ?",
        "SELECT id FROM orders WHERE id IN (CAST(? AS INT), ...)",
    ]


def test_users_see_their_own_statements_and_only_operators_reset_them(shop, db):
    text = "SELECT id FROM orders"
    for user, instance in [("ann", shop[0]), ("ann", shop[1]), ("bob", shop[1])]:
        sql(login(instance, user), text)
    of_ann, of_bob = ["ann", text, 2, 0, 6], ["bob", text, 1, 0, 3]
    for user, expected in [("ann", [of_ann]), ("bob", [of_bob]), ("watcher", [of_ann, of_bob]), ("operator", [])]:
        assert sql(login(db, user), COUNTS, text) == expected, user
    expect_error("ACCESS_DENIED", login(db, "watcher").call, "picodata.reset_statements", ())
    login(db, "operator").call("picodata.reset_statements", ())
    assert db.sql(COUNTS, text) == []


def test_no_value_reaches_the_statistics_or_the_slow_log(shop, db):
    set_everywhere(shop, "sql_slow_ms", 1)
    try:
        db.sql("CREATE USER carl PASSWORD 'hush hush'")
        db.sql("DO $$ BEGIN PERFORM 'hush'; END $$")
        db.sql("SELECT E'hush\\n', $$hush$$, 9.87654e4, 'hush' /* hush */, ?", "hush")
        db.sql(f"SELECT length('{'hush ' * 10_000}')")
        for text in ["ALTER USER carl PASSWORD hush", "SELECT 'it's hush'", "hush", "SELECT 'hush'::INT"]:
            error_of(db.sql, text)
        # A value in double quotes, or in none, looks like a name.
        for value in ['"hush"', "hush"]:
            for text in ["INSERT INTO orders VALUES (7, {})", "UPDATE orders SET note = {}", "SELECT {} FROM missing"]:
                error_of(db.sql, text.format(value))
        handle = db.call("sql", "BEGIN")["transaction"]
        error_of(db.sql, "SELECT 1 / 0", transaction=handle)
        expect_error("TRANSACTION_ABORTED", db.sql, "SELECT 'a'hush'b'", transaction=handle)
        db.sql("ROLLBACK", transaction=handle)
        # This takes more than a millisecond on any machine.
        db.sql("SELECT count(*) FROM generate_series(1, 987654) AS s(n) WHERE n::TEXT <> 'hush'")
    finally:
        set_everywhere(shop, "sql_slow_ms", None)
    slow = "SELECT count(*) FROM generate_series(?, ?) AS s(n) WHERE n::TEXT <> ?"
    rows = dict(db.sql("SELECT text, slow_calls FROM _pico_statement"))
    assert rows[slow] == 1 and {"CREATE USER carl PASSWORD ...", "<error SYNTAX>", "<error NO_SUCH_COLUMN>"} <= set(
        rows
    )
    line = rf'W> picodata: slow statement: [\d.]+ ms, user "admin", rows 1: {re.escape(slow)}\n'
    wait_until(lambda: re.search(line, db.log()), "the line of the slow statement")
    assert not re.search("hush|87654", "\n".join([*rows, *re.findall("slow statement: .*?ms,(.*)", db.log())]))


def test_counting_can_be_switched_off(shop, db):
    set_everywhere(shop, "sql_statistics", False)
    try:
        db.sql("SELECT 1")
    finally:
        set_everywhere(shop, "sql_statistics", None)
    assert db.sql(COUNTS, "%") == []


def test_the_statements_of_a_dropped_user_belong_to_nobody(db):
    db.sql("CREATE USER dora PASSWORD ?", PASSWORD)
    sql(login(db, "dora"), "SELECT 1")
    db.sql("DROP USER dora")
    db.sql("CREATE USER dora PASSWORD ?", PASSWORD)
    assert sql(login(db, "dora"), COUNTS, "SELECT ?") == []
    assert db.sql(COUNTS, "SELECT ?") == [[None, "SELECT ?", 1, 0, 1]]
