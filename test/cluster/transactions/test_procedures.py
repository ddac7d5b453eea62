"""Procedures in SQL and Lua as transactions of their own, and as parts of their callers' transactions."""

import pytest

from harness import programs
from harness.errors import error_of, expect_error
from harness.transactions import REPEATABLE_READ, SERIALIZABLE, wait_blocked, wait_no_locks

ADD = "UPDATE t SET v = v + 1"
# Each changes both replicasets, a global table and the tasks, reads its own writes, and fails if asked to.
LUA_WORK = """picodata.sql('UPDATE t SET v = v + 1')
    picodata.crud.replace('totals', {1, picodata.sql('SELECT CAST(sum(v) AS INT) FROM t').rows[1][1]})
    picodata.task.submit({task = 'w.run'})
    assert(not fails, 'asked to fail')"""
SQL_WORK = """UPDATE t SET v = v + 1;
    INSERT INTO totals SELECT 1, sum(v) FROM t;
    INSERT INTO _pico_task (task) VALUES ('w.run');"""
RAISE = "IF fails THEN RAISE EXCEPTION 'asked to fail'; END IF;"
PROCEDURES = {
    "in_sql": f"sql AS $$ {SQL_WORK} SELECT 1 / CASE WHEN fails THEN 0 ELSE 1 END $$",
    "in_plpgsql": f"plpgsql AS $$ BEGIN {SQL_WORK} {RAISE} END $$",
    "plain_lua": f"lua AS $$ {LUA_WORK} $$",
    "in_lua": f"lua AS $$ picodata.transaction(function() {LUA_WORK} end) $$",
    "lua_in_plpgsql": f"plpgsql AS $$ BEGIN CALL plain_lua(false); {RAISE} END $$",
    "lua_in_lua": "lua AS $$ picodata.transaction(function() picodata.sql('CALL plain_lua(?)', {fails}) end) $$",
    "plpgsql_in_lua": "lua AS $$ picodata.sql('CALL in_plpgsql(?)', {fails}) $$",
}
ATOMIC_CALLS = [f"CALL {name}(?)" for name in PROCEDURES if name != "plain_lua"] + ["BEGIN; CALL plain_lua(?); COMMIT"]
UNCHANGED, CHANGED = ([10, 20], [], 0), ([11, 21], [[1, 32]], 1)
DOUBLE = """CREATE PROCEDURE double_value(k INT) LANGUAGE lua ON TABLE t (k) AS $$
    return picodata.atomic(function()
        return picodata.crud.replace('t', {k, picodata.crud.get('t', k).rows[1][2] * 2}).rows[1][2]
    end, {retry = true}) $$"""


@pytest.fixture(scope="module")
def cluster(cluster):
    db = cluster[0]
    db.sql("CREATE TABLE totals (id INT PRIMARY KEY, total INT) DISTRIBUTED GLOBALLY")
    programs.deploy(db, "w", "function role.tasks.run() end")
    for name, body in PROCEDURES.items():
        db.sql(f"CREATE PROCEDURE {name}(fails BOOLEAN) LANGUAGE {body}")
    db.sql("CREATE PROCEDURE run_lua(code TEXT) LANGUAGE lua AS $$ return assert(loadstring(code))() $$")
    db.sql(DOUBLE)
    return cluster


@pytest.fixture
def state(db, keys):
    """Returns the values of t, the rows of totals, and the number of new tasks."""

    def task_count():
        programs.wait_idle(db)
        return db.sql("SELECT count(*) FROM _pico_task")[0][0]

    db.sql("DELETE FROM totals")
    before = task_count()
    return lambda: (values_of(db), db.sql("SELECT * FROM totals"), task_count() - before)


def values_of(db):
    return [row[0] for row in db.sql("SELECT v FROM t ORDER BY id")]


def run_lua(session, code, **options):
    return session.sql("CALL run_lua(?)", code, **options)[0][0]


@pytest.mark.parametrize("text", ATOMIC_CALLS)
def test_a_procedure_by_itself_is_one_transaction(db, state, text):
    error = error_of(db.sql, text, True)
    assert "asked to fail" in error.message or "division by zero" in error.message
    assert state() == UNCHANGED
    db.sql(text, False)
    assert state() == CHANGED


def test_the_calls_of_a_plain_lua_body_by_itself_commit_separately(db, state):
    expect_error("PROCEDURE", db.sql, "CALL plain_lua(true)")
    assert state() == CHANGED


@pytest.mark.parametrize("name", PROCEDURES)
def test_a_procedure_joins_the_transaction_of_its_caller(state, connect, name):
    session = connect()
    for end, expected in [("ROLLBACK", UNCHANGED), ("COMMIT", CHANGED)]:
        session.begin().sql("SAVEPOINT s")
        error_of(session.sql, f"CALL {name}(true)")
        expect_error("TRANSACTION_ABORTED", values_of, session)
        session.sql("ROLLBACK TO s")
        session.call("call", "t", 1, "write", name, [False], {"transaction": session.handle})
        assert (values_of(session), state()) == ([11, 21], UNCHANGED)
        session.sql(end)
        assert state() == expected


def test_a_body_sees_the_writes_and_the_snapshot_of_its_caller(db, keys, connect):
    session = connect().begin(REPEATABLE_READ)
    session.sql(f"{ADD} WHERE id = ?", keys[0])
    db.sql(f"{ADD} WHERE id = ?", keys[1])
    assert run_lua(session, "return picodata.sql('SELECT v FROM t ORDER BY id').rows") == "[[11],[20]]"
    expect_error("CONFLICT", session.sql, "CALL in_lua(false)")


@pytest.mark.parametrize("at", [0, 1])
def test_atomic_in_a_transaction_locks_what_it_reads_on_any_replicaset(db, keys, connect, at):
    holder, caller = connect().begin(), connect(db).begin()
    holder.sql("UPDATE t SET v = 100 WHERE id = ?", keys[at])
    doubled = caller.start(caller.sql, "CALL double_value(?)", keys[at])
    wait_blocked(db)
    holder.sql("COMMIT")
    assert (doubled(), values_of(db)[at]) == ([["200"]], 100)
    caller.sql("COMMIT")
    assert values_of(db)[at] == 200


@pytest.mark.parametrize("function", ["atomic", "transaction"])
def test_a_function_that_raises_is_undone_and_the_body_continues(db, keys, connect, function):
    write = "picodata.crud.update('t', %d, {{'+', 'v', 1}})"
    session = connect().begin()
    undone = f"pcall(picodata.{function}, function() {write % keys[0]} {write % keys[1]} error('no', 0) end)"
    assert run_lua(session, f"{write % keys[0]} return {{{undone}}}") == '[false,"no"]'
    session.sql("COMMIT")
    assert values_of(db) == [11, 20]


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("pcall(picodata.sql, 'SELECT 1 / 0')", "DIVISION_BY_ZERO"),
        ("pcall(picodata.sql, 'COMMIT')", "INVALID_STATEMENT"),
        ("picodata.sql('SAVEPOINT s')", "INVALID_STATEMENT"),
        ("picodata.sql('CREATE TABLE made (id INT PRIMARY KEY)')", "INVALID_STATEMENT"),
        ("picodata.drop_table('totals')", "INVALID_STATEMENT"),
        ("picodata.task.run({task = 'w.run'})", "INVALID_STATEMENT"),
        ("box.space.t:truncate()", "INVALID_STATEMENT"),
        ("picodata.transaction(function() end, {isolation = 'serializable'})", "INVALID_STATEMENT"),
        ("picodata.transaction(function() picodata.sql('DELETE FROM t') end, {read_only = true})", "INVALID_STATEMENT"),
        ("while true do pcall(function() while true do end end) end", "LIMIT_EXCEEDED"),
    ],
)
def test_an_error_or_a_refusal_in_a_body_aborts_the_transaction(db, state, connect, code, error):
    session = connect().begin()
    expect_error(error, run_lua, session, f"picodata.sql('{ADD}') {code}")
    expect_error("TRANSACTION_ABORTED", session.sql, "COMMIT")
    assert state() == UNCHANGED
    assert run_lua(session, "return box.space.t.name") == '"t"'


def test_the_modes_of_a_function_apply_only_within_it(db, keys, connect):
    session = connect().begin(SERIALIZABLE)
    options = "{isolation = 'repeatable read', read_only = true}"
    code = f"local a, b = picodata.transaction(function() return nil, 2 end, {options}) picodata.sql('{ADD}') return b"
    assert run_lua(session, code) == "2"
    session.sql("COMMIT")
    assert values_of(db) == [11, 21]


def test_a_body_that_timed_out_cannot_write_any_more(db, keys, connect):
    session = connect().begin()
    session.sql("SAVEPOINT s")
    endless = f"while true do pcall(picodata.sql, '{ADD}') pcall(require('fiber').sleep, 0) end"
    expect_error("TIMEOUT", run_lua, session, endless, timeout=0.3)
    session.sql("ROLLBACK TO s")
    session.sql(ADD)
    session.sql("COMMIT")
    assert values_of(db) == [11, 21]


def test_a_body_is_not_run_again_after_a_deadlock(db, keys, connect):
    older, caller = connect().begin(), connect()
    older.sql(f"{ADD} WHERE id = ?", keys[1])
    writes = " ".join(f"picodata.sql('{ADD} WHERE id = {key}')" for key in keys[:2])
    called = caller.start(caller.sql, "BEGIN; CALL run_lua(?); COMMIT", f"runs = (runs or 0) + 1 {writes}")
    wait_blocked(db)
    older.sql(f"{ADD} WHERE id = ?", keys[0])
    older.sql("COMMIT")
    assert (called(), run_lua(caller, "return runs"), values_of(db)) == ("DEADLOCK", "1", [11, 21])


def test_constraints_are_checked_after_each_call_of_a_body(db, keys, connect):
    db.sql("CREATE TABLE children (id INT PRIMARY KEY, parent INT REFERENCES t DEFERRABLE)")
    insert = "picodata.crud.insert('children', {1, -1}) picodata.crud.insert('t', {-1, 0})"
    session = connect().begin()
    expect_error("FOREIGN_KEY_VIOLATION", run_lua, session, insert)
    session.sql("ROLLBACK")
    run_lua(session.begin(), f"picodata.sql('SET CONSTRAINTS ALL DEFERRED') {insert}")
    session.sql("COMMIT")
    assert db.sql("SELECT * FROM children") == [[1, -1]]
    db.sql("DROP TABLE children")


def test_a_body_has_the_privileges_of_its_caller_or_of_its_owner(db, keys, connect):
    for name, security in [("as_caller", ""), ("as_owner", "SECURITY DEFINER")]:
        db.sql(f"CREATE PROCEDURE {name}() LANGUAGE lua {security} AS $$ picodata.sql('{ADD}') $$")
    programs.user(db, "clerk", "EXECUTE ON PROCEDURE as_caller", "EXECUTE ON PROCEDURE as_owner")
    session = connect(db, "clerk", "long enough")
    for text in ("CALL as_caller()", "CALL plain_lua(false)", ADD):
        session.begin().sql("CALL as_owner()")
        expect_error("ACCESS_DENIED", session.sql, text)
        session.sql("ROLLBACK")
    session.begin().sql("CALL as_owner()")
    session.sql("COMMIT")
    wait_no_locks(db)
    assert values_of(db) == [11, 21]
