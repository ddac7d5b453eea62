"""ALTER ROLE ... SET and ALTER DATABASE ... SET, and the names by which statements can call the database."""

import contextlib

import psycopg
import pytest

from harness import cli, pg
from harness.backups import back_up, succeed
from harness.errors import expect_error
from pg.waits import value

PASSWORD = "long enough"
STORED = """SELECT setdatabase <> 0, setrole <> 0, setconfig, rolconfig, useconfig FROM pg_db_role_setting
    LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_user ON usesysid = setrole ORDER BY 1, 2"""


@pytest.fixture
def db(pg_cluster):
    """The first instance of a cluster with the user "ann" and no stored parameters."""
    db = pg_cluster[0]
    for text in ["DROP USER IF EXISTS ann", "ALTER DATABASE postgres RESET ALL", "ALTER ROLE ALL RESET ALL"]:
        db.sql(text)
    db.sql(f"CREATE USER ann PASSWORD '{PASSWORD}'")
    return db


def as_ann(instance, **options):
    return pg.connect(instance, user="ann", password=PASSWORD, **options)


def test_the_most_specific_value_applies_to_a_new_session(db, pg_cluster, conn):
    def seen(**options):
        with as_ann(pg_cluster[1], **options) as ann:
            ann.execute("SET lock_timeout = 99")
            ann.execute("RESET lock_timeout")
            return ann.execute("SELECT setting, source FROM pg_settings WHERE name = 'lock_timeout'").fetchone()

    scopes = [
        ("ROLE ann IN DATABASE postgres", "database user"),
        ("USER ann", "user"),
        (f"DATABASE {conn.info.dbname}", "database"),
        ("ROLE ALL", "global"),
    ]
    for seconds, (scope, _) in enumerate(scopes, 1):
        conn.execute(f"ALTER {scope} SET lock_timeout = '{seconds}s'")
    assert value(conn, "SHOW lock_timeout") == "0"
    assert seen(options="-c lock_timeout=7") == ("7", "client")
    for seconds, (scope, source) in enumerate(scopes, 1):
        assert seen() == (f"{seconds}000", source)
        conn.execute(f"ALTER {scope} RESET lock_timeout")
    assert seen() == ("0", "default")


def test_the_catalog_is_that_of_postgresql_and_the_values_take_effect(db, conn, server):
    with server.connect() as theirs:
        theirs.execute("CREATE USER ann")
        for text in [
            "SET work_mem = '8MB'",
            "ALTER USER ann SET search_path TO app, \"Other\", '$user'",
            "ALTER USER ann SET timezone = 'UTC'",
            "ALTER USER ann SET app.tenant = 7",
            "ALTER USER ann SET TIME ZONE 'Asia/Tokyo'",
            "ALTER USER ann SET jit TO off",
            "ALTER USER ann SET jit TO DEFAULT",
            "ALTER USER ann IN DATABASE postgres SET default_transaction_read_only = on",
            "ALTER DATABASE postgres SET work_mem FROM CURRENT",
        ]:
            assert conn.execute(text).statusmessage == theirs.execute(text).statusmessage
        assert conn.execute(STORED).fetchall() == theirs.execute(STORED).fetchall()
    conn.execute("CREATE SCHEMA app AUTHORIZATION ann")
    with as_ann(db) as ann:
        assert ann.info.parameter_status("TimeZone") == "Asia/Tokyo"
        text = "SELECT current_schema(), current_setting('app.tenant'), current_setting('work_mem')"
        assert ann.execute(text).fetchone() == ("app", "7", "8MB")
        pytest.raises(psycopg.errors.ReadOnlySqlTransaction, ann.execute, "CREATE TABLE t (id INT)")
    conn.execute("DROP SCHEMA app")
    assert "app.tenant=7" in pg.psql(db, "-c", r"\drds").stdout
    conn.execute("DROP USER ann")
    assert value(conn, "SELECT count(*) FROM pg_db_role_setting") == 1


def test_a_user_changes_only_its_own_built_in_parameters(db, conn):
    conn.execute("ALTER USER ann SET app.tenant = 7")
    with as_ann(db) as ann:
        for text in [
            "USER admin SET jit = on",
            "ROLE ALL SET jit = on",
            "DATABASE postgres SET jit = on",
            "USER ann SET app.tenant = 8",
            "USER ann RESET app.tenant",
        ]:
            pytest.raises(psycopg.errors.InsufficientPrivilege, ann.execute, f"ALTER {text}")
        ann.execute("ALTER USER CURRENT_USER SET jit = on")
        assert value(ann, "SELECT rolconfig FROM pg_roles WHERE rolname = 'ann'") == ["app.tenant=7", "jit=on"]
        ann.execute("ALTER USER ann RESET ALL")
        assert value(ann, "SELECT rolconfig FROM pg_roles WHERE rolname = 'ann'") == ["app.tenant=7"]


def test_invalid_changes_store_nothing(db, conn):
    for text, sqlstate in [
        ("USER ann SET no_such = 1", "42704"),
        ("USER nobody SET jit = on", "42704"),
        ("USER ann SET statement_timeout = 'soon'", "22023"),
        ("USER ann SET server_version = '1'", "55P02"),
        ("USER ann SET role = 'admin'", "0A000"),
        (f"USER ann SET app.long = '{'x' * 9000}'", "54000"),
        ("USER ann IN DATABASE other SET jit = on", "3D000"),
        ("DATABASE other SET jit = on", "3D000"),
        ("DATABASE postgres RENAME TO other", "0A000"),
    ]:
        assert pytest.raises(psycopg.Error, conn.execute, f"ALTER {text}").value.sqlstate == sqlstate, text[:60]
    assert value(conn, "SELECT count(*) FROM pg_db_role_setting") == 0


def test_iproto_gets_the_statement_timeout_and_a_warning_about_the_rest(db):
    assert "warnings" not in db.call("sql", "ALTER USER ann SET statement_timeout = '200ms'")
    assert "PostgreSQL port" in db.call("sql", "ALTER USER ann SET timezone = 'Asia/Tokyo'")["warnings"][0]
    with contextlib.closing(db.connect("ann", PASSWORD)) as ann:
        expect_error("TIMEOUT", ann.call, "picodata.sql", ["SELECT pg_sleep(30)"])
        assert len(ann.call("picodata.sql", ["SELECT pg_sleep(0.3)", [], {"timeout": 60}])[0]["rows"]) == 1
    with as_ann(db) as ann:
        pytest.raises(psycopg.errors.QueryCanceled, ann.execute, "SELECT pg_sleep(30)")


def test_a_grant_on_another_database_applies_with_a_warning(db, conn):
    notices = []
    conn.add_notice_handler(lambda notice: notices.append((notice.severity, notice.message_primary)))
    conn.execute(f"GRANT CONNECT ON DATABASE postgres, {conn.info.dbname} TO ann")
    conn.execute("GRANT CREATE ON DATABASE shop TO ann")
    message = f'database "shop" does not exist: the statement applies to the only database, "{conn.info.dbname}"'
    assert notices == [("WARNING", message)]
    assert value(conn, "SELECT has_database_privilege('ann', current_database(), 'CREATE')")
    assert db.call("sql", "REVOKE CREATE ON DATABASE shop FROM ann")["warnings"] == [message]


def test_a_backup_restores_the_parameters(db, factory, tmp_path):
    db.sql("ALTER USER ann SET statement_timeout = '9s'")
    db.sql("ALTER DATABASE postgres SET lock_timeout = '8s'")
    back_up(db, tmp_path / "backup")
    other = pg.start(factory.cluster(1))[0]
    succeed("restore", tmp_path / "backup", cli.address(other))
    with as_ann(other) as ann:
        assert (value(ann, "SHOW statement_timeout"), value(ann, "SHOW lock_timeout")) == ("9s", "8s")
