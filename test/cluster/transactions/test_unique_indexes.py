"""Unique indexes without the sharding key behave as in PostgreSQL, and no writer can create a duplicate."""

import collections
import itertools
import random

import pytest

from harness.errors import error_of, expect_error
from harness.placement import Loop
from harness.soak import short_and_long
from harness.transactions import REPLICASETS, is_error, outcome, run_together, values
from transactions.scripts import compare

FILLED = "CREATE TABLE p (id INT PRIMARY KEY, u INT UNIQUE, v INT); INSERT INTO p VALUES (1, 1, 0), (2, 2, 0);"
# Enough rows for each replicaset to have some.
COPIES = "; ".join(f"! INSERT INTO p VALUES ({key}, 1, 0)" for key in range(3, 9))
SCRIPTS = {
    "inserts": f"""{FILLED} {COPIES}; ! INSERT INTO p VALUES (3, 3, 0), (4, 4, 0), (5, 3, 0);
        ! INSERT INTO p VALUES (1, 7, 0); INSERT INTO p VALUES (3, 3, 0), (4, 7, 0), (5, NULL, 0), (6, NULL, 0)""",
    "updates": f"""{FILLED} UPDATE p SET u = u, v = 1; ! UPDATE p SET u = 2 WHERE id = 1; ! UPDATE p SET u = 5;
        UPDATE p SET u = u + 10; INSERT INTO p VALUES (3, 1, 0); UPDATE p SET u = NULL WHERE u > 10;
        UPDATE p SET u = 11 WHERE id = 2; SELECT id FROM p WHERE u = 11; SELECT id FROM p WHERE u IN (1, 2, 12)""",
    "a new primary key keeps its value": f"""{FILLED} UPDATE p SET id = id + 100; SELECT id FROM p WHERE u = 1;
        ! INSERT INTO p VALUES (1, 1, 0); DELETE FROM p WHERE u = 1; INSERT INTO p VALUES (1, 1, 0)""",
    "TRUNCATE frees all values": f"{FILLED} TRUNCATE TABLE p; INSERT INTO p VALUES (3, 1, 0), (4, 2, 0)",
    "in a transaction": f"""{FILLED} BEGIN; UPDATE p SET u = 9 WHERE id = 1; UPDATE p SET u = 1 WHERE id = 2;
        UPDATE p SET u = 2 WHERE id = 1; SELECT id FROM p WHERE u = 1; SAVEPOINT s; INSERT INTO p VALUES (3, 3, 0);
        ! INSERT INTO p VALUES (4, 3, 0); ROLLBACK TO s; INSERT INTO p VALUES (5, 3, 0); COMMIT;
        BEGIN; DELETE FROM p; INSERT INTO p VALUES (6, 6, 0); ROLLBACK;
        ! INSERT INTO p VALUES (7, 1, 0); INSERT INTO p VALUES (7, 6, 0), (8, 9, 0)""",
    "ON CONFLICT": f"""{FILLED} INSERT INTO p VALUES (3, 1, 5), (1, 9, 5), (4, 4, 5), (5, 4, 5) ON CONFLICT DO NOTHING;
        ! INSERT INTO p VALUES (6, 1, 5) ON CONFLICT (id) DO UPDATE SET v = 0;
        ! INSERT INTO p VALUES (1, 9, 5) ON CONFLICT (u) DO NOTHING;
        INSERT INTO p VALUES (6, 1, 5), (7, 7, 5) ON CONFLICT (u) DO UPDATE SET v = p.v + excluded.v RETURNING *;
        ! INSERT INTO p VALUES (8, 1, 5) ON CONFLICT (u) DO UPDATE SET u = 2""",
    "composite and several": """CREATE TABLE p (id INT PRIMARY KEY, a INT, b TEXT, d TEXT UNIQUE, UNIQUE (a, b));
        INSERT INTO p VALUES (1, 1, 'x', 'k'), (2, 1, 'y', 'l'), (3, 1, NULL, 'm'), (4, 1, NULL, 'n');
        ! INSERT INTO p VALUES (5, 1, 'x', 'o'); ! INSERT INTO p VALUES (5, 2, 'x', 'k');
        INSERT INTO p VALUES (6, 2, 'x', 'o'); ! UPDATE p SET b = 'z' WHERE b IS NULL""",
    "equal decimals": """CREATE TABLE p (id INT PRIMARY KEY, u DECIMAL(8,2) UNIQUE); INSERT INTO p VALUES (1, 1.0);
        ! INSERT INTO p VALUES (2, 1.00); ! INSERT INTO p VALUES (3, 1); ! INSERT INTO p VALUES (4, 1.001)""",
    "on vinyl": f"""CREATE TABLE p (id INT PRIMARY KEY, u INT UNIQUE, v INT) USING vinyl;
        INSERT INTO p VALUES (1, 1, 0); {COPIES}; UPDATE p SET u = 2; INSERT INTO p VALUES (3, 1, 0)""",
    "added to a table with rows": """CREATE TABLE p (id INT PRIMARY KEY, u INT);
        INSERT INTO p VALUES (1, 1), (2, 2), (3, 3), (4, 1), (5, NULL), (6, NULL);
        ! CREATE UNIQUE INDEX one_each ON p (u); INSERT INTO p VALUES (7, 2); DELETE FROM p WHERE id IN (4, 7);
        CREATE UNIQUE INDEX one_each ON p (u); ! INSERT INTO p VALUES (8, 3); DROP INDEX one_each;
        INSERT INTO p VALUES (8, 3); ! ALTER TABLE p ADD CONSTRAINT again UNIQUE (u); DELETE FROM p WHERE id = 3;
        ALTER TABLE p ADD CONSTRAINT again UNIQUE (u); ! INSERT INTO p VALUES (9, 3)""",
}
NUMBERS = itertools.count(1)


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_matches_postgresql(connect, reference, name):
    compare(connect(), reference, SCRIPTS[name])


@pytest.fixture
def users(db):
    """The name of an empty table with a unique column u."""
    name = f"users{next(NUMBERS)}"
    db.sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, u INT UNIQUE)")
    body = f"BEGIN DELETE FROM {name} WHERE id = k; INSERT INTO {name} VALUES (k, n); END"
    db.sql(f"CREATE PROCEDURE set_{name}(k INT, n INT) LANGUAGE plpgsql AS $$ {body} $$")
    return name


def test_crud_and_procedures_keep_the_index_current(db, keys, connect, users):
    a, b, c, d = keys
    session = connect()
    session.crud("insert_many", users, [[a, 1], [b, 2]])
    for refused in (
        (session.crud, "insert", users, [d, 1]),
        (session.crud, "replace", users, [b, 1]),
        (session.crud, "update", users, b, [["-", "u", 1]]),
        (session.crud, "upsert", users, [b, 7], [["=", "u", 1]]),
        (session.crud, "replace_many", users, [[d, 1]]),
        (session.sql, f"CALL set_{users}({b}, 1)"),
    ):
        assert users in expect_error("DUPLICATE_KEY", *refused), refused
    session.crud("replace", users, [a, 3])
    session.crud("delete", users, b)
    session.crud("insert", users, [d, 1])
    session.sql(f"CALL set_{users}({c}, 2)")
    assert session.crud("select", users, [[">=", "u", 0]]) == [[d, 1], [c, 2], [a, 3]]


def test_writers_that_cannot_check_the_index_are_refused(cluster, db, keys, connect, users):
    db.sql(f"INSERT INTO {users} VALUES {values([(keys[0], 1), (keys[1], 2)])}")
    local = connect(cluster.master_of(REPLICASETS[0]))
    for code in (
        f"picodata.atomic(function() picodata.crud.replace('{users}', {{{keys[0]}, 2}}) end)",
        f"box.space.{users}:replace(box.space.{users}:select()[1]:update({{{{'=', 3, 2}}}}))",
    ):
        assert users in error_of(local.lua, code).message
    assert db.sql(f"SELECT u FROM {users} ORDER BY id") == [[1], [2]]


def duplicates(db, table):
    return db.sql(f"SELECT u + 0 FROM {table} GROUP BY u + 0 HAVING count(*) > 1")


@short_and_long("rounds", 30, 2000)
def test_concurrent_writers_create_no_duplicate_and_lose_no_value(db, connect, users, rounds):
    results, reader = [], connect()
    upsert = f"INSERT INTO {users} VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET u = excluded.u"
    actions = [
        lambda session, key, value: session.sql(upsert, key, value),
        lambda session, key, value: session.crud("replace", users, [key, value]),
        lambda session, key, value: session.sql(f"CALL set_{users}(?, ?)", key, value),
        lambda session, key, value: session.sql(f"DELETE FROM {users} WHERE u = ?", value),
    ]

    def writer(session):
        def step(number):
            result = outcome(actions[number % len(actions)], session, random.randrange(8), random.randrange(5))
            results.append(result if is_error(result) else "done")

        return step

    def check(_):
        assert duplicates(reader, users) == []

    try:
        run_together([*(writer(connect()) for _ in range(3)), check], rounds)
    finally:
        # Two calls of the procedure can both find no row to delete, which is a duplicate too.
        assert set(results) <= {"done", "DUPLICATE_KEY"}, collections.Counter(results)
    assert "done" in results, collections.Counter(results)
    taken = {value for _, value in db.sql(f"SELECT * FROM {users}")}
    for value in range(5):
        result = outcome(db.sql, f"INSERT INTO {users} VALUES (?, ?)", 100 + value, value)
        assert result == ("DUPLICATE_KEY" if value in taken else 1)


@short_and_long("count", 500, 50_000)
def test_an_index_that_is_built_under_writes_has_every_row(db, connect, count):
    table, writer = f"built{count}", connect()
    db.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, u INT)")
    db.call("crud.insert_many", table, [[key, key] for key in range(count)], {"noreturn": True, "timeout": 60})
    with Loop(lambda number: writer.crud("replace", table, [number % count, count + number])) as loop:
        db.sql(f"CREATE UNIQUE INDEX {table}_u ON {table} (u)")
    rows = db.sql(f"SELECT * FROM {table}")
    # No value that a row has can be inserted again, and each value that a row has lost can.
    copies = f"INSERT INTO {table} SELECT -1 - n, n FROM generate_series(0, {count + loop.count - 1}) AS numbers (n)"
    assert db.sql(f"{copies} ON CONFLICT DO NOTHING") == loop.count
    assert sorted(db.sql(f"SELECT * FROM {table} WHERE id >= 0")) == sorted(rows)
    assert duplicates(db, table) == []
