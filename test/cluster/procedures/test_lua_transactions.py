"""`picodata.transaction`, and the retries of `picodata.atomic`, on a cluster."""

import concurrent.futures

import pytest

from harness import programs, wait_until
from harness.errors import error_of, expect_error

ADD_TO_ALL = "for id = 1, 20 do picodata.crud.update('t', id, {{'+', 'n', 1}}) end"


@pytest.fixture
def db(cluster):
    cluster[0].sql("DROP TABLE IF EXISTS t")
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, n INT NOT NULL)")
    cluster[0].sql("INSERT INTO t SELECT n, 0 FROM generate_series(1, 20) AS series(n)")
    return cluster[0]


def run(db, body, options="nil"):
    return db.eval(
        f"local picodata = require('picodata') return picodata.transaction(function() {body} end, {options})"
    )


def total(db):
    return db.sql("SELECT CAST(sum(n) AS INT) FROM t")[0][0]


def test_a_function_reads_its_own_writes_and_commits(db):
    assert run(db, f"{ADD_TO_ALL} return #picodata.sql('SELECT id FROM t WHERE n = 1').rows, nil, 3") == [20, None, 3]
    assert total(db) == 20


def test_an_error_rolls_everything_back(db):
    assert "no luck" in error_of(run, db, f"{ADD_TO_ALL} error('no luck')").message
    expect_error("TRANSACTION_ABORTED", run, db, f"{ADD_TO_ALL} pcall(picodata.sql, 'SELECT 1 / 0')")
    expect_error("INVALID_STATEMENT", run, db, f"{ADD_TO_ALL} picodata.transaction(function() end)")
    assert total(db) == 0


def test_a_function_that_caught_a_conflict_runs_again(db):
    body = """
        rawset(_G, 'attempts', (rawget(_G, 'attempts') or 0) + 1)
        local n = picodata.crud.get('t', 1).rows[1][2]
        if attempts == 1 then
            local other = require('fiber').new(picodata.sql, 'UPDATE t SET n = 10 WHERE id = 1')
            other:set_joinable(true)
            assert(other:join())
        end
        pcall(picodata.crud.replace, 't', {1, n + 1})
        return attempts
    """
    assert run(db, body, "{isolation = 'repeatable read'}") == [2]
    assert total(db) == 11


def test_procedures_and_roles_have_transactions_but_handlers_do_not(db):
    call = f"picodata.transaction(function() {ADD_TO_ALL} end)"
    db.sql(f"CREATE PROCEDURE add_to_all() LANGUAGE lua AS $$ {call} $$")
    db.sql("CALL add_to_all()")
    code = f"function role.functions.add() {call} return true end role.tasks.add = role.functions.add"
    programs.deploy(db, "adder", code)
    db.call("role.call", "adder.add")
    task = programs.submit(db, "adder.add", 1)
    wait_until(lambda: "picodata.transaction was called" in str(db.call("task.get", task)), "the handler to fail")
    db.call("role.drop", "adder", {"force": True})
    assert total(db) == 40


def test_an_interrupted_function_leaves_no_transaction(db):
    body = f"picodata.transaction(function() {ADD_TO_ALL} while true do end end)"
    db.sql(f"CREATE PROCEDURE endless() LANGUAGE lua AS $$ {body} $$")
    error_of(db.sql, "CALL endless()")
    # The wait ends before the default idle timeout would release the locks.
    assert db.sql("UPDATE t SET n = n + 5", lock_timeout=50) == 20
    assert total(db) == 100


def test_atomic_with_retries_waits_for_a_lock(db):
    db.sql("""CREATE PROCEDURE add_one(k INT, retry BOOLEAN) LANGUAGE lua ON TABLE t (k) AS $$
        picodata.atomic(function() picodata.crud.update('t', k, {{'+', 'n', 1}}) end, {retry = retry}) $$""")
    handle = db.call("sql", "BEGIN")["transaction"]
    db.sql("UPDATE t SET n = 10 WHERE id = 1", transaction=handle)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(programs.Client(db).sql, "CALL add_one(1, true)")
        wait_until(lambda: db.sql("SELECT 1 FROM _pico_lock WHERE NOT granted"), "the procedure to wait")
        db.sql("COMMIT", transaction=handle)
        waiting.result()
    db.sql("DROP PROCEDURE add_one")
    assert total(db) == 11
