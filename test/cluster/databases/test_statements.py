"""CREATE, ALTER and DROP DATABASE have PostgreSQL's options, privileges and errors."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from databases.shop import SCHEMA, USERS, dump, rows
from harness import pg
from migrations.sessions import sqlstate

LISTING = """SELECT datname, pg_get_userbyid(datdba), datistemplate, datallowconn, datconnlimit,
    shobj_description(oid, 'pg_database') FROM pg_database WHERE datname <> current_database() ORDER BY 1"""
SCRIPT = [
    ("bob", "CREATE DATABASE a", "42501"),
    ("bob", "ALTER USER bob CREATEDB", "42501"),
    ("ann", "CREATE DATABASE a OWNER bob", "42501"),
    ("ann", "CREATE DATABASE a TEMPLATE postgres", "42501"),
    ("ann", "CREATE DATABASE a WITH TEMPLATE = template0 ENCODING 'utf-8' LOCALE 'C' TABLESPACE DEFAULT", None),
    ("ann", "CREATE DATABASE a", "42P04"),
    ("ann", "CREATE DATABASE postgres", "42P04"),
    ("ann", "CREATE DATABASE b TEMPLATE none", "3D000"),
    ("ann", "CREATE DATABASE b OWNER nobody", "42704"),
    ("ann", "CREATE DATABASE b OWNER ann OWNER ann", "42601"),
    ("ann", "CREATE DATABASE b COLOUR red", "42601"),
    ("ann", "CREATE DATABASE b CONNECTION LIMIT -2", "22023"),
    ("ann", "CREATE DATABASE b ENCODING 'LATIN1'", "0A000"),
    ("ann", "SELECT 1; CREATE DATABASE b", "25001"),
    ("ann", "DO $$ BEGIN EXECUTE 'DROP DATABASE a'; END $$", "25001"),
    ("admin", 'CREATE DATABASE "B c" OWNER = bob IS_TEMPLATE true ALLOW_CONNECTIONS off CONNECTION LIMIT = 3', None),
    ("ann", 'CREATE DATABASE c TEMPLATE "B c"', None),
    ("bob", 'DROP DATABASE "B c"', "42809"),
    ("bob", 'ALTER DATABASE "B c" RENAME TO b', "42501"),
    ("bob", "DROP DATABASE c", "42501"),
    ("bob", "ALTER DATABASE c SET work_mem = '1MB'", "42501"),
    ("bob", "COMMENT ON DATABASE c IS 'no'", "42501"),
    ("ann", "ALTER DATABASE c RENAME TO a", "42P04"),
    ("ann", "ALTER DATABASE c RENAME TO d; COMMENT ON DATABASE d IS 'yes'; ALTER DATABASE d CONNECTION LIMIT 9", None),
    ("ann", "BEGIN; ALTER DATABASE d RENAME TO e; ROLLBACK", None),
    ("ann", "DROP DATABASE c", "3D000"),
    ("ann", "DROP DATABASE IF EXISTS c", None),
    ("admin", "GRANT ALL ON DATABASE c TO bob", "3D000"),
    ("admin", "DROP DATABASE postgres", "55006"),
    ("admin", "DROP DATABASE template1", "42809"),
    ("admin", "DROP USER ann", "2BP01"),
    ("admin", "ALTER DATABASE a OWNER TO bob", None),
    ("bob", "DROP DATABASE a", None),
]


def test_options_and_errors(admin, connect):
    admin.execute(USERS)
    sessions = {user: connect("postgres", user) for user in ("admin", "ann", "bob")}
    assert [(user, text, sqlstate(sessions[user], text)) for user, text, _ in SCRIPT] == SCRIPT
    assert rows(admin, LISTING) == [("B c", "bob", True, False, 3, None), ("d", "ann", False, True, 9, "yes")]


def test_a_login_gets_the_rules_and_parameters_of_its_database(cluster, admin, connect):
    def refusal(database, user):
        with pytest.raises(psycopg.OperationalError) as error:
            connect(database, user, at=3)
        return str(error.value)

    admin.execute(USERS)
    connect("ann", "ann").execute("CREATE DATABASE ann CONNECTION LIMIT 1")
    admin.execute("REVOKE CONNECT ON DATABASE ann, postgres FROM PUBLIC; ALTER DATABASE ann SET lock_timeout = '7s'")
    ann = connect("ann", "ann")
    assert rows(ann, "SELECT current_database(), current_setting('lock_timeout')") == [("ann", "7s")]
    ann.execute("CREATE TABLE t (id int); CREATE SCHEMA own")
    assert "too many connections" in refusal("ann", "ann")
    assert "no CONNECT privilege" in refusal("postgres", "ann")
    admin.execute("GRANT CONNECT ON DATABASE postgres TO PUBLIC")
    assert "no CONNECT privilege" in refusal("ann", "bob")
    assert rows(admin, "SELECT has_database_privilege('bob', oid, 'CONNECT') FROM pg_database ORDER BY oid") == [
        (True,),
        (False,),
    ]
    assert rows(connect("postgres"), "SHOW lock_timeout") == [("0",)]
    admin.execute("ALTER DATABASE ann ALLOW_CONNECTIONS false")
    assert "does not accept connections" in refusal("ann", "admin")
    with pg.connect(cluster[0], dbname="template1") as empty:
        changes = [
            "CREATE TABLE t (id int)",
            "GRANT ALL ON SCHEMA public TO bob",
            "ALTER USER bob CREATEDB",
            "CREATE DATABASE b",
        ]
        assert [sqlstate(empty, text) for text in changes] == ["0A000", "0A000", None, None]


def test_a_database_with_sessions_is_only_dropped_by_force(admin, connect):
    admin.execute("CREATE DATABASE busy")
    user = connect("busy", at=3)
    user.execute("CREATE TABLE t (id int)")
    user.execute("BEGIN; INSERT INTO t VALUES (1); ALTER TABLE t ALTER id TYPE text; CREATE TEMP TABLE u (id int)")
    texts = ["DROP DATABASE busy", "CREATE DATABASE b TEMPLATE busy", "ALTER DATABASE busy RENAME TO b"]
    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(sqlstate, [connect("postgres") for _ in texts], texts)) == ["55006"] * 3
    admin.execute("DROP DATABASE busy WITH (FORCE)")
    assert sqlstate(user, "COMMIT") == "57P01"
    admin.execute("CREATE DATABASE busy")
    assert sqlstate(connect("busy"), "TABLE t") == "42P01"


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("template", ["original", "postgres"])
def test_a_copy_equals_its_template_and_is_independent(cluster, admin, connect, template):
    admin.execute(USERS)
    admin.execute("CREATE DATABASE original")
    source = admin if template == "postgres" else connect(template)
    source.execute(SCHEMA.format(n=2))
    source.execute(
        "GRANT SELECT ON item, cheap, ticket TO bob; ALTER TABLE archive OWNER TO ann; CREATE TEMP TABLE x (id int)"
    )
    source.execute(f"CREATE DATABASE copied TEMPLATE {template}")
    before = dump(cluster[2], template)
    assert dump(cluster[2], "copied") == before
    copy = connect("copied")
    violations = ["INSERT INTO item (name) VALUES ('N1')", "INSERT INTO sales.line (item) VALUES (-1)"]
    assert [sqlstate(copy, text) for text in violations] == ["23505", "23503"]
    copy.execute("DELETE FROM item WHERE id > 10; INSERT INTO archive DEFAULT VALUES; CALL raise_price(1)")
    assert rows(copy, "SELECT count(*), (SELECT price FROM item WHERE id = 1) FROM sales.line") == [(10, 4)]
    copy.execute("TRUNCATE item RESTART IDENTITY CASCADE")
    assert rows(copy, "INSERT INTO item DEFAULT VALUES RETURNING id") == [(1,)]
    assert dump(cluster[2], template) == before
    source.execute("DELETE FROM item; DROP TABLE x")
