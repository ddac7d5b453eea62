"""One text means the objects of its own database, on every path that a statement can take."""

import psycopg
import pytest

from databases.shop import SCHEMA, USERS, rows
from harness import wait_until
from migrations.sessions import sqlstate

NAMES = {1: "postgres", 2: "two", 3: "three"}


@pytest.fixture
def sessions(admin, connect):
    """A session of each database. They share an instance, and so its caches."""
    for name in ("two", "three"):
        admin.execute(f"CREATE DATABASE {name}")
    return {n: connect(name) for n, name in NAMES.items()}


def test_objects_of_one_name_are_apart(sessions):
    for n, db in sessions.items():
        db.execute(SCHEMA.format(n=n))
    for turn in range(1, 4):
        for n, db in sessions.items():
            db.execute(f"SET picodata.executor = {'datafusion' if turn == 2 else 'auto'}")
            assert rows(db, "SELECT price, mood::text, stock FROM item WHERE id = 7") == [(7 * n, f"m{n}", n)]
            assert rows(db, "SELECT price FROM item WHERE lower(name) = 'n7' FOR UPDATE") == [(7 * n,)]
            assert rows(db, "SELECT max(price), max(tag) FROM item i JOIN sales.line ON item = i.id") == [(50 * n, n)]
            assert rows(db, "SELECT count(*), fee() FROM cheap") == [((n + 4) // n, n)]
            assert rows(db, "INSERT INTO sales.line (item) VALUES (1) RETURNING id, tag") == [(50 + turn, n)]
            assert rows(db, "SELECT nextval('ticket'), obj_description('item'::regclass)") == [
                (100 * n + turn, f"of {n}")
            ]
            assert rows(db, "SELECT table_catalog = current_database() FROM information_schema.views "
                            "WHERE table_name = 'cheap'") == [(True,)]  # fmt: skip


def test_plans_and_procedures_with_plain_names_are_apart(sessions):
    for n, db in sessions.items():
        db.execute(f"CREATE TABLE t (id int PRIMARY KEY, v int DEFAULT {n}, c{n} text)")
        db.execute("CREATE TABLE g (id int PRIMARY KEY) DISTRIBUTED GLOBALLY")
        db.execute(f"INSERT INTO g VALUES ({n})")
        db.execute(f"CREATE PROCEDURE p(k int) LANGUAGE sql AS $$ UPDATE t SET v = v * {n} WHERE id = k $$")
    for key in range(8):
        for n, db in sessions.items():
            db.execute("INSERT INTO t (id) VALUES (%s)", [key])
            db.execute(f"CALL p({key})")
            cursor = db.execute("SELECT * FROM t, g WHERE t.id = %s", [key])
            assert (cursor.description[2].name, cursor.fetchall()) == (f"c{n}", [(key, n * n, None, n)])
    with pytest.raises(psycopg.errors.UniqueViolation) as error:
        sessions[2].execute("INSERT INTO t VALUES (1)")
    assert (error.value.diag.table_name, error.value.diag.constraint_name) == ("t", "t_pkey")
    assert "_pico" not in str(error.value)
    sessions[2].execute("TRUNCATE t, g")
    sessions[3].execute("DROP TABLE t, g")
    assert [rows(sessions[n], "SELECT count(*) FROM t, g") for n in (1, 2)] == [[(8,)], [(0,)]]
    assert [sqlstate(sessions[3], text) for text in ("TABLE t", "SELECT * FROM two.public.t")] == ["42P01", "0A000"]


def test_transactions_change_one_name_in_several_databases_at_once(sessions, connect):
    for step in ["BEGIN", "CREATE TABLE t (id serial PRIMARY KEY, v int)", "INSERT INTO t (v) VALUES ({n})",
                 "SAVEPOINT s", "TRUNCATE t", "ROLLBACK TO s", "ALTER TABLE t ALTER v TYPE text"]:  # fmt: skip
        for n, db in sessions.items():
            db.execute(step.format(n=n))
    for n, end in [(3, "COMMIT"), (1, "ROLLBACK"), (2, "COMMIT")]:
        sessions[n].execute(end)
    assert [rows(connect(name, at=2), "TABLE t") for name in ("two", "three")] == [[(1, "2")], [(1, "3")]]
    assert sqlstate(sessions[1], "TABLE t") == "42P01"


def test_locks_and_channels_belong_to_a_database(admin, sessions, connect):
    for db in sessions.values():
        db.execute("CREATE TABLE t (id int); LISTEN news")
    for n in (2, 3, 1):
        connect(NAMES[n], at=2).execute(f"NOTIFY news, '{n}'")
    for n, db in sessions.items():
        assert [it.payload for it in db.notifies(timeout=30, stop_after=1)] == [str(n)]
        db.execute("BEGIN; LOCK t NOWAIT")
        assert rows(db, "SELECT pg_try_advisory_lock(1), pg_try_advisory_xact_lock(1, 2)") == [(True, True)]
    assert rows(connect("two", at=3), "SELECT pg_try_advisory_lock(1), pg_try_advisory_lock(1, 2)") == [(False, False)]
    held = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE database = datid GROUP BY datid"
    assert rows(admin, held) == [(3,)] * 3


def test_temporary_tables_end_with_their_session(sessions, connect):
    db = connect("two", at=2)
    db.execute("CREATE TEMP TABLE kept AS SELECT 1; CREATE TEMP TABLE short (id int) ON COMMIT DROP")
    count = "SELECT count(*) FROM pg_class WHERE relpersistence = 't' AND relkind = 'r'"
    assert [rows(it, count) for it in (db, sessions[1])] == [[(1,)], [(0,)]]
    db.close()
    wait_until(lambda: rows(sessions[2], count) == [(0,)], "the temporary table to be dropped")


def test_privileges_belong_to_a_database(admin, sessions, connect):
    admin.execute(USERS)
    for db in sessions.values():
        db.execute(
            "CREATE TABLE t (id int PRIMARY KEY); CREATE VIEW v AS SELECT 1; CREATE FUNCTION f() RETURNS int RETURN 1"
        )
    sessions[2].execute("GRANT ALL ON t, v TO bob; GRANT ALL ON FUNCTION f TO bob; GRANT ALL ON SCHEMA public TO bob")
    for name in ("two", "three", "postgres"):
        bob = connect(name, "bob")
        for text in ("TABLE v", "SELECT f()", "INSERT INTO t VALUES (1)", "TABLE t", "CREATE TABLE own (id int)"):
            assert sqlstate(bob, text) == (None if name == "two" else "42501"), (name, text)
    assert sqlstate(admin, "DROP USER bob") == "2BP01"
    sessions[2].execute("DROP TABLE own")
    admin.execute("DROP USER bob")
    assert rows(sessions[2], "SELECT relacl FROM pg_class WHERE relname IN ('t', 'v')") == [(None,), (None,)]


def test_lua_and_tasks_stay_in_the_main_database(cluster, sessions):
    sessions[2].execute("CREATE TABLE t AS SELECT 2 AS id")
    assert sqlstate(sessions[2], "CREATE PROCEDURE p() LANGUAGE lua AS $$ return $$") == "0A000"
    assert sqlstate(sessions[2], "INSERT INTO _pico_task (task) VALUES ('p')") == "42000"
    assert cluster[1].eval("return require('picodata').sql('TABLE t', {}, {database = 'two'}).rows")[0] == [[2]]
    assert cluster[1].eval("return (pcall(require('picodata').crud.count, 't'))")[0] is False
