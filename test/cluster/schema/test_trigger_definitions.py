"""Who may create triggers, the writers that cannot fire them, and triggers in dumps and backups."""

import subprocess

import psycopg
import pytest

from harness import cli, pg, wait_until
from harness.backups import back_up, fail, succeed
from harness.errors import error_of, expect_error
from harness.programs import deploy, submit, user, wait_finished

FUNCTION = "CREATE FUNCTION {}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v := NEW.v + 1; RETURN NEW; END $$"
ROWS = "SELECT id, v FROM t ORDER BY id"
DEFINITIONS = "SELECT pg_get_triggerdef(oid), tgenabled::text, obj_description(oid, 'pg_trigger') FROM pg_trigger"


def trigger(events, function="bump", name="bumped"):
    level = "STATEMENT" if events == "TRUNCATE" else "ROW"
    return f"CREATE TRIGGER {name} BEFORE {events} ON t FOR EACH {level} EXECUTE FUNCTION {function}()"


@pytest.fixture(scope="module")
def pair(shared_factory):
    cluster = pg.start(shared_factory.cluster(2)).wait_balanced()
    cluster[0].sql(FUNCTION.format("bump"))
    return cluster


@pytest.fixture
def db(pair):
    """An instance with a new table t, which has the row (1, 0)."""
    pair[0].sql("DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    pair[0].sql("INSERT INTO t VALUES (1, 0)")
    return pair[0]


def test_cached_plans_of_all_instances_see_a_new_trigger(pair, db):
    def insert(first):
        for key, instance in enumerate(pair, first):
            instance.sql("INSERT INTO t VALUES (?, 0)", key)

    insert(2)
    db.sql(trigger("INSERT"))
    insert(4)
    assert db.sql(ROWS) == [[1, 0], [2, 0], [3, 0], [4, 1], [5, 1]]


def test_a_transaction_that_has_missed_a_new_trigger_does_not_commit(db):
    with pg.connect(db, autocommit=False) as connection:
        connection.execute("INSERT INTO t VALUES (2, 0)")
        db.sql(trigger("INSERT"))
        with pytest.raises(psycopg.errors.SerializationFailure):
            connection.commit()
    assert db.sql(ROWS) == [[1, 0]]


def test_writes_that_cannot_fire_a_trigger_are_refused_for_its_events(db):
    add = [["+", "v", 0]]
    writes = [
        ("crud.insert", [[2, 0]], {"INSERT"}),
        ("crud.insert_object_many", [[{"id": 3, "v": 0}]], {"INSERT"}),
        ("import_rows", [[[4, 0]]], {"INSERT"}),
        ("crud.replace", [[1, 0]], {"INSERT", "UPDATE"}),
        ("crud.upsert", [[1, 0], add], {"INSERT", "UPDATE"}),
        ("crud.update", [1, add], {"UPDATE"}),
        ("crud.get", [1], set()),
        ("crud.delete", [1], {"DELETE"}),
        ("crud.truncate", [], {"TRUNCATE"}),
    ]
    for event in ("INSERT", "UPDATE", "DELETE", "TRUNCATE"):
        db.sql(trigger(event))
        for function, args, events in writes:
            if event in events:
                assert f'"bumped" on {event}' in expect_error("UNSUPPORTED", db.call, function, "t", *args)
            else:
                db.call(function, "t", *args)
        db.sql("ALTER TABLE t DISABLE TRIGGER bumped")
        db.call("crud.truncate", "t")
        db.call("crud.replace", "t", [1, 0])
        db.sql("DROP TRIGGER bumped ON t")


def test_lua_transactions_and_tasks_cannot_bypass_a_trigger(pair, db):
    db.sql(trigger("UPDATE"))
    crud = "picodata.crud.update('t', 1, {{'=', 'v', 5}})"
    space = "box.space.t:update({picodata.bucket_id('t', 1), 1}, {{'=', 3, 5}})"
    owner = next(instance for instance in pair if instance.eval("return box.space.t:len()")[0])
    for wrapper, write in [("atomic", crud), ("transaction", crud), ("atomic", space)]:
        code = f"local picodata = require('picodata') picodata.{wrapper}(function() {write} end)"
        expect_error("UNSUPPORTED", owner.eval, code)
    deploy(db, "w", f"function role.tasks.set(tx) local picodata = require('picodata') {crud} end")
    assert "only SQL can fire" in str(wait_finished(db, submit(db, "w.set", 1, attempts=1))["error"])
    assert db.sql(ROWS) == [[1, 0]]


@pytest.mark.parametrize("clause", ["DISTRIBUTED GLOBALLY", "USING vinyl"])
def test_box_space_cannot_bypass_a_trigger_of_a_global_or_vinyl_table(pair, db, clause):
    db.sql(f"DROP TABLE t; CREATE TABLE t (id INT PRIMARY KEY, v INT) {clause}")
    db.sql("INSERT INTO t SELECT n, 0 FROM generate_series(1, 20) n")
    db.sql(trigger("UPDATE"))
    db.sql(trigger("TRUNCATE", name="emptied"))
    for instance in pair:
        wait_until(lambda it=instance: len(it.sql(DEFINITIONS)) == 2, "the triggers")
        for write in ["replace(box.space.t:select({}, {limit = 1})[1])", "truncate()"]:
            assert "only SQL can fire" in error_of(instance.eval, f"box.space.t:{write}").message
    assert db.sql("UPDATE t SET v = 0") == 20
    assert db.sql("SELECT count(*), sum(v) FROM t") == [[20, 20]]


def test_a_trigger_needs_the_tables_owner_and_execute_on_its_function(db):
    ann = user(db, "ann", "ALL ON t", "EXECUTE ON FUNCTION bump")
    assert "only its owner" in expect_error("ACCESS_DENIED", ann.sql, trigger("INSERT"))
    expect_error("ACCESS_DENIED", ann.sql, "ALTER TABLE t DISABLE TRIGGER ALL")
    db.sql("ALTER TABLE t OWNER TO ann")
    db.sql(FUNCTION.format("private"))
    db.sql("REVOKE EXECUTE ON FUNCTION private FROM PUBLIC")
    assert "EXECUTE" in expect_error("ACCESS_DENIED", ann.sql, trigger("INSERT", "private"))
    ann.sql(trigger("INSERT"))
    db.sql("DROP FUNCTION private")


def test_psql_shows_triggers_and_a_dump_restores_them_after_the_rows(db):
    db.sql("CREATE TRIGGER a BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.v < 9) EXECUTE FUNCTION bump('x')")
    db.sql(trigger("UPDATE OF v", name="b"))
    db.sql("ALTER TABLE t DISABLE TRIGGER b; COMMENT ON TRIGGER a ON t IS 'adds one'")
    described = pg.psql(db, "-c", r"\d t").stdout
    assert "Triggers:\n    a BEFORE INSERT ON t FOR EACH ROW WHEN (new.v < 9) EXECUTE FUNCTION bump('x')" in described
    assert "Disabled user triggers:\n    b BEFORE UPDATE OF v ON t" in described
    before = sorted(db.sql(DEFINITIONS))
    for removal, options in [("DROP TABLE t", []), ("DELETE FROM t", ["--data-only", "--disable-triggers"])]:
        command = ["pg_dump", "-w", "--table", "t", *options]
        dump = subprocess.run(command, env=pg.environment(db), capture_output=True, text=True, check=True).stdout
        db.sql(removal)
        done = pg.psql(db, "-v", "ON_ERROR_STOP=1", input=dump)
        assert done.returncode == 0, done.stderr
        assert db.sql(ROWS) == [[1, 0]]
        assert options or sorted(db.sql(DEFINITIONS)) == before


def test_a_restore_fires_nothing_and_keeps_the_triggers_that_have_their_functions(db, factory, tmp_path):
    db.sql(trigger("INSERT"))
    db.sql("CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE moods (id INT PRIMARY KEY, m mood)")
    back_up(db, tmp_path / "backup")
    whole, other = factory.cluster(1).start()[0], factory.cluster(1).start()[0]

    def restore(instance, table, *options):
        remarks = succeed("restore", tmp_path / "backup", cli.address(instance), *options)[1]
        instance.sql(f"INSERT INTO {table} VALUES (2, 0)")
        return instance.sql(f"SELECT v FROM {table} ORDER BY id"), trigger("INSERT") in remarks

    assert restore(whole, "t") == ([[0], [1]], False)
    assert restore(whole, "copy", "--table", "t", "--as", "copy") == ([[0], [1]], False)
    assert restore(other, "t", "--table", "t") == ([[0], [0]], True)
    refusal = fail("restore", tmp_path / "backup", cli.address(other), "--table", "moods")
    assert 'needs type "mood", which does not exist in this cluster' in refusal


def test_triggers_wait_for_format_13(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "12"}).start()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    expect_error("NOT_READY", db.sql, FUNCTION.format("bump"))
    db.sql("DROP TRIGGER IF EXISTS bumped ON t")
    db.stop()
    db.env = {}
    db.start()
    wait_until(lambda: db.status()["format"] > 12, "the new format")
    db.sql(FUNCTION.format("bump"))
    db.sql(trigger("INSERT"))
    db.stop()
    db.start()
    wait_until(lambda: db.sql("INSERT INTO t VALUES (1, 0)"), "the restart")
    assert db.sql(ROWS) == [[1, 1]]
