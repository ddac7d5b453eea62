"""What a cluster of format 11 refuses, and what changes when it reaches format 12."""

from harness import backups, wait_until
from harness.errors import expect_error
from harness.programs import Client

OLDER = {"PICODATA_FORMAT": "11"}
PASSWORD = "long enough"
HOST = "host(CAST('10.0.0.1/8' AS INET))"


def upgrade(instance):
    instance.stop()
    instance.env = {}
    instance.start()
    wait_until(lambda: instance.status()["format"] > 11, "the new format")


def test_the_drain_timeout_keeps_its_default_until_the_upgrade(factory):
    db = factory.cluster(1, env=OLDER).start()[0]
    value = "SELECT value FROM _pico_setting WHERE name = 'drain_timeout_ms'"
    expect_error("NOT_READY", db.call, "set_setting", "drain_timeout_ms", 0)
    assert db.sql(value) == [["5000"]]
    upgrade(db)
    db.call("set_setting", "drain_timeout_ms", 0)
    assert db.sql(value) == [["0"]]


def test_only_a_function_that_is_older_than_the_built_in_one_gets_the_calls_of_other_users(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "16"}).start()[0]

    def create(name):
        ann = Client(db, "ann", PASSWORD)
        ann.sql(f"CREATE FUNCTION {name}(a INT) RETURNS INT RETURN 7")

    db.sql(f"CREATE USER ann PASSWORD '{PASSWORD}'")
    db.sql("GRANT CREATE ON SCHEMA public TO ann")
    create("num_nulls")
    upgrade(db)
    wait_until(lambda: db.status()["format"] > 16, "the new format")
    create("num_nonnulls")
    assert db.sql("SELECT num_nulls(1), num_nonnulls(1)") == [[7, 1]]


def test_an_existing_function_with_a_built_in_name_keeps_the_calls_of_other_users(factory, tmp_path):
    db, restored = factory.cluster(1, env=OLDER).start()[0], factory.cluster(1).start()[0]

    def run(user, text, instance=db):
        return Client(instance, user, PASSWORD).sql(text)

    for name in ("ann", "bob", "eve"):
        db.sql(f"CREATE USER {name} PASSWORD '{PASSWORD}'")
        db.sql(f"GRANT CREATE ON SCHEMA public TO {name}")
    for name in ("host", "other", "core"):
        run("ann", f"CREATE FUNCTION {name}(a INET) RETURNS TEXT RETURN 'own'")
        run("ann", f"GRANT EXECUTE ON FUNCTION {name} TO bob")
    run("ann", "ALTER FUNCTION core RENAME TO lower")
    run("bob", f"CREATE PROCEDURE p() RETURNS TABLE (h TEXT) LANGUAGE sql AS $$ SELECT {HOST} $$")
    backups.back_up(db, tmp_path / "backup")
    backups.restore(restored, tmp_path / "backup")
    upgrade(db)
    for instance in (db, restored):
        assert run("bob", f"SELECT {HOST}, pg_catalog.{HOST}, lower('A')", instance) == [["own", "10.0.0.1", "a"]]
        assert run("bob", "CALL p()", instance) == [["own"]]
        assert run("eve", f"SELECT {HOST}", instance) == [["10.0.0.1"]]

    run("ann", "CREATE OR REPLACE FUNCTION host(a INET) RETURNS TEXT RETURN 'replaced'")
    assert run("bob", f"SELECT {HOST}") == [["replaced"]]
    run("ann", "DROP FUNCTION host")
    run("ann", "ALTER FUNCTION other RENAME TO host")
    assert run("bob", f"SELECT {HOST}, public.{HOST}") == [["10.0.0.1", "own"]]
