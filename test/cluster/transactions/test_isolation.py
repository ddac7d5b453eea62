"""Interleaved transactions have the same outcomes and the same waits as in PostgreSQL, except where documented."""

import pytest

from harness.errors import expect_error
from harness.transactions import (
    READ_COMMITTED,
    REPEATABLE_READ,
    REPLICASETS,
    SERIALIZABLE,
    is_error,
    keys_across,
    wait_blocked,
    wait_no_locks,
)
from transactions.interleaving import SKIPPED, Picodata, Postgres, Scenario, has_committed
from transactions.scenarios import ANOMALIES, CHANGED_ROWS, LOCKS

SCENARIOS = ANOMALIES | CHANGED_ROWS | LOCKS
CASES = [(name, READ_COMMITTED) for name in SCENARIOS] + [(name, REPEATABLE_READ) for name in ANOMALIES | CHANGED_ROWS]


@pytest.fixture(scope="module")
def postgres(server, reference):
    return Postgres(server, reference)


@pytest.fixture(scope="module", params=[1, 2], ids=["one replicaset", "two replicasets"])
def placed(request, cluster):
    """The database and the keys. With two replicasets, the sessions also have different coordinators."""
    picodata = Picodata(cluster[: request.param])
    yield picodata, keys_across(cluster[0], REPLICASETS[: request.param], 6)
    picodata.observer.close()


@pytest.mark.parametrize(("name", "level"), CASES)
def test_each_step_has_the_outcome_that_it_has_in_postgresql(postgres, placed, name, level):
    picodata, keys = placed
    scenario = Scenario(SCENARIOS[name], keys)
    expected = postgres.run(scenario, level)
    found = picodata.run(scenario, level, expected)
    assert found.steps == expected.steps
    assert found.tables == expected.tables
    wait_no_locks(picodata.observer)


def assert_serializable(postgres, scenario, trace):
    assert postgres.is_serializable(scenario, trace), trace
    assert {step.outcome for step in trace.steps if is_error(step.outcome)} <= {"CONFLICT", SKIPPED}, trace
    # Aborting everything would be serializable too.
    writers = [steps for steps in trace.transactions() if any(isinstance(step.outcome, int) for step in steps)]
    assert any(map(has_committed, writers)) or all(steps[-1].text == "ROLLBACK" for steps in writers), trace


@pytest.mark.parametrize("name", ANOMALIES)
def test_serializable_transactions_have_a_serial_order(postgres, placed, name):
    picodata, keys = placed
    scenario = Scenario(ANOMALIES[name], keys)
    trace = picodata.run(scenario, SERIALIZABLE)
    assert_serializable(postgres, scenario, trace)
    readers = [steps for steps in trace.transactions() if all(s.text.startswith("SELECT") for s in steps[:-1])]
    assert all(map(has_committed, readers)), trace
    wait_no_locks(picodata.observer)


@pytest.mark.parametrize("name", ANOMALIES)
def test_the_search_for_a_serial_order_agrees_with_the_levels_of_postgresql(postgres, name):
    scenario = Scenario(ANOMALIES[name], range(1, 7))
    assert_serializable(postgres, scenario, postgres.run(scenario, SERIALIZABLE))
    is_write_skew = name.startswith(("G2", "G1c"))
    assert postgres.is_serializable(scenario, postgres.run(scenario, REPEATABLE_READ)) != is_write_skew


def test_a_row_whose_primary_key_was_changed_counts_as_deleted(db, keys, connect):
    first, second = connect().begin(), connect().begin()
    first.sql("UPDATE t SET id = ? WHERE id = ?", keys[3], keys[0])
    update = second.start(second.sql, "UPDATE t SET v = 0 WHERE v = 10")
    wait_blocked(db)
    first.sql("COMMIT")
    assert update() == 0
    second.sql("COMMIT")
    assert db.sql("SELECT * FROM t ORDER BY id") == [[keys[1], 20], [keys[3], 10]]


def test_both_sides_of_a_self_join_see_the_newest_version_of_a_locked_row(db, keys, connect):
    first, second = connect().begin(), connect().begin()
    first.sql("UPDATE t SET v = 11 WHERE id = ?", keys[0])
    query = second.start(second.sql, "SELECT a.v, b.v FROM t a JOIN t b ON a.id = b.id ORDER BY a.id FOR UPDATE OF a")
    wait_blocked(db)
    first.sql("COMMIT")
    assert query() == [[11, 11], [20, 20]]


@pytest.mark.parametrize(("level", "total"), [(READ_COMMITTED, 1), (REPEATABLE_READ, 0)])
def test_a_statement_takes_its_snapshot_after_its_locking_subqueries(db, keys, connect, level, total):
    db.sql("CREATE TABLE IF NOT EXISTS events (id INT PRIMARY KEY)")
    db.sql("DELETE FROM events")
    first, second = connect().begin(), connect().begin(level)
    first.sql("SELECT * FROM t FOR UPDATE")
    query = second.start(second.sql, "SELECT count(*) FROM events WHERE id IN (SELECT v FROM t FOR SHARE)")
    wait_blocked(db)
    first.sql("INSERT INTO events VALUES (10)")
    first.sql("COMMIT")
    assert query() == [[total]]


def test_inserting_a_key_that_was_deleted_after_the_snapshot_is_a_conflict(db, keys, connect):
    session = connect().begin(REPEATABLE_READ)
    assert session.sql("SELECT count(*) FROM t") == [[2]]
    db.sql("DELETE FROM t")
    expect_error("CONFLICT", session.sql, "INSERT INTO t VALUES (?, 0)", keys[0])


def test_the_youngest_is_the_victim_even_if_the_oldest_closes_the_cycle(db, keys, connect):
    db.sql("INSERT INTO t VALUES (?, 30)", keys[2])
    oldest, middle, youngest = sessions = [connect(db).begin() for _ in range(3)]
    add = "UPDATE t SET v = v + 1 WHERE id = ?"
    for session, key in zip(sessions, keys, strict=False):
        session.sql(add, key)
    of_youngest, of_middle = youngest.start(youngest.sql, add, keys[0]), middle.start(middle.sql, add, keys[2])
    wait_blocked(db, 2)
    of_oldest = oldest.start(oldest.sql, add, keys[1])
    assert (of_youngest(), of_middle()) == ("DEADLOCK", 1)
    middle.sql("COMMIT")
    assert of_oldest() == 1
    oldest.sql("COMMIT")
    assert db.sql("SELECT v FROM t ORDER BY id") == [[11], [22], [31]]


def test_a_changed_row_of_a_global_table_is_a_conflict_at_commit(db, keys, connect):
    db.sql("CREATE TABLE rates (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    db.sql("INSERT INTO rates VALUES (1, 0)")
    first, second = connect().begin(), connect().begin()
    assert first.sql("UPDATE rates SET v = v + 1 WHERE id = 1") == 1
    assert second.sql("UPDATE rates SET v = v + 2 WHERE id = 1") == 1
    second.sql("DELETE FROM t")
    first.sql("COMMIT")
    expect_error("CONFLICT", second.sql, "COMMIT")
    assert db.sql("SELECT (SELECT v FROM rates), count(*) FROM t") == [[1, 2]]


def test_a_reference_to_a_value_that_has_passed_to_another_parent_is_a_conflict(db, keys, connect):
    db.sql("CREATE TABLE brands (id INT PRIMARY KEY, code INT UNIQUE)")
    db.sql("CREATE TABLE models (id INT PRIMARY KEY, code INT REFERENCES brands (code))")
    db.sql("INSERT INTO brands VALUES (?, 1), (?, 2)", keys[0], keys[2])
    session = connect().begin(REPEATABLE_READ)
    session.sql("SELECT * FROM brands")
    db.sql("UPDATE brands SET code = 3 WHERE code = 1")
    db.sql("UPDATE brands SET code = 1 WHERE code = 2")
    expect_error("CONFLICT", session.sql, "INSERT INTO models VALUES (1, 1)")
