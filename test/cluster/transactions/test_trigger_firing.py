"""Triggers fire once for each changed row, in the transaction of the write. Their SQL is tested in test/sql."""

import contextlib

import psycopg
import pytest

from harness import pg, wait_until
from harness.errors import expect_error
from harness.placement import Loop
from harness.transactions import (
    REPEATABLE_READ,
    REPLICASETS,
    Session,
    move_all_buckets,
    outcome,
    run_together,
    wait_blocked,
)

AUDIT = """CREATE FUNCTION audit_row() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
    IF NEW.v < 0 THEN RAISE EXCEPTION 'negative'; END IF;
    INSERT INTO audit (op, was, became) VALUES (TG_OP, OLD.v, NEW.v);
    IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;
    RETURN NEW;
END $$"""
AUDITED = "SELECT op, was, became FROM audit ORDER BY op, was, became"
ROWS = "SELECT v FROM t ORDER BY id"


@pytest.fixture(scope="module")
def cluster(shared_factory):
    """Two replicasets with the PostgreSQL port, a table t, and a trigger function that fills the table audit."""
    cluster = pg.start(shared_factory.cluster(2)).wait_balanced()
    cluster[0].call("set_setting", "balance", False)
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("CREATE TABLE audit (id BIGSERIAL PRIMARY KEY, op TEXT, was INT, became INT)")
    cluster[0].sql(AUDIT)
    return cluster


@pytest.fixture
def watch(db):
    """Returns a function that audits a table from now on."""
    tables = []

    def watch(table, timing="AFTER"):
        events = "INSERT OR UPDATE OR DELETE"
        db.sql(f"CREATE TRIGGER audited {timing} {events} ON {table} FOR EACH ROW EXECUTE FUNCTION audit_row()")
        db.sql("DELETE FROM audit")
        tables.append(table)

    yield watch
    for table in tables:
        db.sql(f"DROP TRIGGER audited ON {table}")


@pytest.mark.parametrize("timing", ["BEFORE", "AFTER"])
@pytest.mark.parametrize("condition", ["true", "id IN (SELECT id FROM t)"])
def test_a_trigger_fires_once_with_the_row_that_was_waited_for(db, keys, watch, connect, timing, condition):
    watch("t", timing)
    holder, waiter = connect().begin(), connect()
    holder.sql("UPDATE t SET v = 100 WHERE id = ?", keys[1])
    updated = waiter.start(waiter.sql, f"UPDATE t SET v = v + 1 WHERE {condition}")
    wait_blocked(db)
    holder.sql("COMMIT")
    assert updated() == 2
    assert db.sql(AUDITED) == [["UPDATE", 10, 11], ["UPDATE", 20, 100], ["UPDATE", 100, 101]]


@pytest.mark.parametrize("prefix", ["", "WITH other AS (DELETE FROM audit WHERE false)"])
def test_a_query_that_runs_again_does_not_repeat_the_writes_of_its_functions(db, keys, watch, connect, prefix):
    body = "BEGIN INSERT INTO audit (op, was) VALUES ('call', n); RETURN n + 1; END"
    db.sql(f"CREATE OR REPLACE FUNCTION logged(n INT) RETURNS INT LANGUAGE plpgsql AS $$ {body} $$")
    watch("t")
    holder, waiter = connect().begin(), connect()
    # The new key makes the waiter run its whole query again.
    holder.sql("UPDATE t SET id = ? WHERE id = ?", keys[3], keys[1])
    updated = waiter.start(waiter.sql, f"{prefix} UPDATE t SET v = logged(v)")
    wait_blocked(db)
    holder.sql("COMMIT")
    assert updated() in (1, 2)
    assert db.sql("SELECT count(*) FROM audit WHERE op = 'call' AND was = 10") == [[1]]


def test_a_row_that_has_changed_since_the_snapshot_is_not_blamed_on_a_trigger(db, keys, watch, connect):
    watch("t")
    session = connect().begin(REPEATABLE_READ)
    session.sql(ROWS)
    db.sql("UPDATE t SET v = v + 1")
    assert outcome(session.sql, "UPDATE t SET v = 0") == "CONFLICT"


def test_concurrent_increments_are_audited_once_each(db, keys, watch, connect):
    watch("t")
    sessions = [connect() for _ in range(3)]
    run_together([lambda _, session=session: session.sql("UPDATE t SET v = v + 1") for session in sessions], 10)
    [[total]] = db.sql("SELECT sum(v) - 30 FROM t")
    assert db.sql("SELECT count(*), sum(became - was) FROM audit") == [[total, total]]


@pytest.mark.parametrize("key", ["id", "code"])
def test_an_upsert_that_loses_its_insertion_fires_as_an_update(db, watch, connect, key):
    table = f"by_{key}"
    db.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, code INT UNIQUE, v INT)")
    watch(table)
    holder, waiter = connect().begin(), connect()
    holder.sql(f"INSERT INTO {table} VALUES (1, 1, 5)")
    row = "(1, 2, 0)" if key == "id" else "(2, 1, 0)"
    text = f"INSERT INTO {table} VALUES {row} ON CONFLICT ({key}) DO UPDATE SET v = {table}.v + 1"
    upserted = waiter.start(waiter.sql, text)
    wait_blocked(db)
    holder.sql("COMMIT")
    assert upserted() == 1
    assert db.sql(AUDITED) == [["INSERT", None, 5], ["UPDATE", 5, 6]]


def test_a_rollback_or_an_error_undoes_the_rows_and_the_triggers(db, keys, watch, connect):
    watch("t")
    session = connect().begin()
    session.sql("DELETE FROM t")
    assert session.sql(AUDITED) == [["DELETE", 10, None], ["DELETE", 20, None]]
    assert db.sql(AUDITED) == []
    session.sql("ROLLBACK")
    expect_error("PROCEDURE", db.sql, "UPDATE t SET v = 15 - v")
    assert (db.sql(ROWS), db.sql(AUDITED)) == ([[10], [20]], [])


def test_a_savepoint_undoes_the_triggers_of_the_statements_after_it(db, keys, watch, connect):
    watch("t", "BEFORE")
    session = connect().begin()
    session.sql("UPDATE t SET v = 11 WHERE v = 10")
    session.sql("SAVEPOINT s")
    session.sql("DELETE FROM t")
    session.sql("ROLLBACK TO s")
    expect_error("PROCEDURE", session.sql, "UPDATE t SET v = 15 - v")
    session.sql("ROLLBACK TO s")
    session.sql("UPDATE t SET v = 21 WHERE v = 20")
    session.sql("COMMIT")
    assert (db.sql(ROWS), db.sql(AUDITED)) == ([[11], [21]], [["UPDATE", 10, 11], ["UPDATE", 20, 21]])


def test_sql_fires_triggers_in_a_lua_transaction(db, keys, watch, connect):
    watch("t")
    code = """local succeeds = ...
        return (pcall(picodata.transaction, function() picodata.sql('DELETE FROM t') assert(succeeds) end))"""
    assert (connect().lua(code, False), db.sql(AUDITED)) == (False, [])
    assert (connect().lua(code, True), db.sql(AUDITED)) == (True, [["DELETE", 10, None], ["DELETE", 20, None]])


@pytest.mark.parametrize(("table", "clause"), [("everywhere", "DISTRIBUTED GLOBALLY"), ("on_disk", "USING vinyl")])
def test_global_and_vinyl_tables_fire_triggers(db, watch, table, clause):
    db.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT) {clause}")
    watch(table, "BEFORE")
    assert db.sql(f"INSERT INTO {table} VALUES (1, 1), (2, 2)") == 2
    assert db.sql(f"UPDATE {table} SET id = 3, v = 3 WHERE id = 2") == 1
    assert db.sql(f"DELETE FROM {table} WHERE id = 1") == 1
    assert db.sql(f"SELECT * FROM {table}") == [[3, 3]]
    assert db.sql(AUDITED) == [["DELETE", 1, None], ["INSERT", None, 1], ["INSERT", None, 2], ["UPDATE", 2, 3]]


def test_an_action_fires_for_sql_without_privileges_and_is_refused_for_crud(db, watch, connect):
    db.sql("CREATE TABLE parent (id INT PRIMARY KEY)")
    db.sql("CREATE TABLE child (id INT PRIMARY KEY, v INT REFERENCES parent ON DELETE CASCADE)")
    db.sql("INSERT INTO parent VALUES (1), (2)")
    db.sql("INSERT INTO child VALUES (1, 1)")
    watch("child", "BEFORE")
    session = connect(db)
    assert "audited" in expect_error("UNSUPPORTED", session.crud, "delete", "parent", 1)
    session.crud("delete", "parent", 2)
    db.sql("CREATE USER cleaner PASSWORD 'long enough'")
    db.sql("GRANT DELETE ON parent TO cleaner")
    assert connect(db, "cleaner", "long enough").sql("DELETE FROM parent") == 1
    assert db.sql(AUDITED) == [["DELETE", 1, None]]


def test_a_writer_needs_no_other_privilege(db, keys, watch, connect):
    watch("t")
    db.sql("CREATE USER resetter PASSWORD 'long enough'")
    db.sql("GRANT UPDATE ON t TO resetter")
    db.sql("REVOKE EXECUTE ON FUNCTION audit_row FROM PUBLIC")
    assert connect(db, "resetter", "long enough").sql("UPDATE t SET v = 0") == 2
    assert db.sql(AUDITED) == [["UPDATE", 10, 0], ["UPDATE", 20, 0]]


def test_a_trigger_runs_with_the_writers_privileges_and_truncate_needs_only_its_own(db, keys, connect):
    body = "BEGIN INSERT INTO audit (op) VALUES (CURRENT_USER); RETURN NULL; END"
    db.sql(f"CREATE FUNCTION signed() RETURNS trigger LANGUAGE plpgsql AS $$ {body} $$")
    db.sql("CREATE TRIGGER signed AFTER TRUNCATE ON t EXECUTE FUNCTION signed()")
    db.sql("DELETE FROM audit")
    db.sql("CREATE USER sweeper PASSWORD 'long enough'")
    session = connect(db, "sweeper", "long enough")
    assert "TRUNCATE" in expect_error("ACCESS_DENIED", session.sql, "TRUNCATE t")
    db.sql("GRANT TRUNCATE ON t TO sweeper")
    assert "audit" in expect_error("ACCESS_DENIED", session.sql, "TRUNCATE t")
    assert db.sql(ROWS) == [[10], [20]]
    db.sql("GRANT INSERT ON audit TO sweeper")
    db.sql("GRANT USAGE ON SEQUENCE audit_id_seq TO sweeper")
    session.sql("TRUNCATE t")
    db.sql("DROP TRIGGER signed ON t")
    assert (db.sql(ROWS), db.sql(AUDITED)) == ([], [["sweeper", None, None]])


def test_copy_fires_triggers(db, keys, watch):
    def copy(connection, data):
        with connection.cursor().copy("COPY t FROM STDIN WHERE v <> 0") as stream:
            stream.write(data)

    watch("t", "BEFORE")
    with pg.connect(db) as connection:
        copy(connection, "-1\t1\n-2\t0\n-3\t3\n")
        with pytest.raises(psycopg.errors.RaiseException):
            copy(connection, "-4\t4\n-5\t-5\n")
    assert db.sql(AUDITED) == [["INSERT", None, 1], ["INSERT", None, 3]]
    assert db.sql(ROWS) == [[3], [1], [10], [20]]


def test_cached_plans_notice_a_trigger_and_explain_lists_it(db, keys, watch):
    text = "UPDATE t SET v = 7 WHERE id = ?"
    for _ in range(3):
        db.sql(text, keys[0])
    watch("t")
    db.sql(text, keys[0])
    assert db.sql(AUDITED) == [["UPDATE", 7, 7]]
    plan = [line for [line] in db.sql(f"EXPLAIN {text}", keys[0])]
    assert plan[0] == "executor: DataFusion, because it fires triggers"
    assert '  trigger "audited" on "t": AFTER UPDATE FOR EACH ROW' in plan
    assert "  reads its row by key, without a query" in plan
    assert ["  reads its row by key, without a query"] in db.sql("EXPLAIN UPDATE t SET v = v + 1 WHERE id = ?", keys[0])


@pytest.mark.parametrize(("held", "count"), [("UPDATE t SET v = 100", 1), ("DELETE FROM t", 0)])
def test_a_statement_by_key_fires_with_the_row_that_was_waited_for(db, keys, watch, connect, held, count):
    watch("t")
    holder, waiter = connect().begin(), connect()
    holder.sql(held)
    updated = waiter.start(waiter.sql, "UPDATE t SET v = 7 WHERE id = ?", keys[1])
    wait_blocked(db)
    holder.sql("COMMIT")
    assert updated() == count
    assert db.sql("SELECT was FROM audit WHERE became = 7") == [[100]] * count


def test_a_statement_by_key_reads_the_snapshot_of_its_transaction(db, keys, watch, connect):
    watch("t")
    session = connect().begin(REPEATABLE_READ)
    session.sql(ROWS)
    db.sql("INSERT INTO t VALUES (?, 0)", keys[2])
    db.sql("DELETE FROM t WHERE id = ?", keys[1])
    assert session.sql("UPDATE t SET v = 7 WHERE id = ?", keys[2]) == 0
    assert outcome(session.sql, "UPDATE t SET v = 7 WHERE id = ?", keys[1]) == "CONFLICT"


def test_global_rows_that_are_written_one_by_one_travel_once(cluster, db, keys, watch, connect):
    db.sql("CREATE TABLE wide (id INT PRIMARY KEY, v INT, filler TEXT) DISTRIBUTED GLOBALLY")
    watch("wide", "BEFORE")
    session, count, row_bytes = connect(db).begin(), 60, 10_000

    def received():
        return cluster[1].eval("return box.stat.net().RECEIVED.total")[0]

    before = received()
    session.sql("INSERT INTO wide SELECT n, n, repeat('x', ?) FROM generate_series(1, ?) n", row_bytes, count)
    assert received() - before < 3 * count * row_bytes
    # Each master joins its rows of t with its own copy of the global rows.
    joined = "SELECT wide.id FROM t JOIN wide ON wide.v = t.v ORDER BY 1"
    session.sql("SAVEPOINT s")
    session.sql("UPDATE wide SET v = v + 1 WHERE id < 30")
    assert session.sql(joined) == [[9], [19]]
    session.sql("ROLLBACK TO s")
    session.sql("DELETE FROM wide WHERE id > 20")
    assert session.sql(joined) == [[10], [20]]
    session.sql("ROLLBACK")


@pytest.mark.slow
def test_rows_and_their_audit_agree_after_a_killed_master_and_a_bucket_move(factory):
    cluster = factory.cluster(4, replication_factor=2).start().wait_balanced()
    victim = cluster.master_of(REPLICASETS[0])
    db = cluster.master_of(REPLICASETS[1])
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    db.sql("CREATE TABLE audit (id UUID PRIMARY KEY DEFAULT gen_random_uuid(), op TEXT, was INT, became INT)")
    db.sql("INSERT INTO t SELECT n, 0 FROM generate_series(1, 6) n")
    db.sql(AUDIT)
    for timing in ("BEFORE", "AFTER"):
        db.sql(f"CREATE TRIGGER at_{timing} {timing} UPDATE ON t FOR EACH ROW EXECUTE FUNCTION audit_row()")
    # The move must not be taken for a write through box.space.
    db.sql("CREATE TABLE on_disk (id INT PRIMARY KEY, v INT) USING vinyl")
    db.sql("INSERT INTO on_disk SELECT n, 0 FROM generate_series(1, 200) n")
    db.sql("CREATE TRIGGER audited AFTER INSERT OR DELETE ON on_disk FOR EACH ROW EXECUTE FUNCTION audit_row()")
    outcomes = []

    def wait_for_an_update():
        count = outcomes.count(6)
        wait_until(lambda: outcomes.count(6) > count, "an update")

    with (
        contextlib.closing(Session(db)) as session,
        Loop(lambda _: outcomes.append(outcome(session.sql, "UPDATE t SET v = v + 1"))),
    ):
        victim.kill()
        wait_for_an_update()
        victim.start()
        cluster.wait_ready().wait_in_sync()
        move_all_buckets(db, REPLICASETS[0], 0)
        wait_for_an_update()
    assert db.sql("SELECT count(*) FROM on_disk") == [[200]]
    # The kill can meet a commit, whose outcome is then unknown.
    assert set(outcomes) <= {6, "CONFLICT", "TIMEOUT", "UNKNOWN"}
    [[updates]] = db.sql("SELECT DISTINCT v FROM t")
    assert outcomes.count(6) <= updates <= outcomes.count(6) + outcomes.count("TIMEOUT") + outcomes.count("UNKNOWN")
    audited = db.sql("SELECT became, count(*) FROM audit GROUP BY became ORDER BY became")
    assert audited == [[number + 1, 12] for number in range(updates)]
