"""A plain pg_dump of a PostgreSQL database restores into picodata through psql."""

import contextlib
import itertools
import pathlib
import subprocess

import psycopg
import pytest

from harness import pg, pg_text, postgres

pytestmark = pytest.mark.long_timers

SCHEMA = (pathlib.Path(__file__).parent / "restored_schema.sql").read_text()
SCHEMA_WITH_SEQUENCES = """
CREATE SEQUENCE invoices START 7;
COMMENT ON SEQUENCE invoices IS 'for all shops';
CREATE TABLE carts (id SERIAL PRIMARY KEY, invoice BIGINT DEFAULT nextval('invoices'), at TIMESTAMP(3));
CREATE TABLE items (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, cart INT REFERENCES carts);
GRANT USAGE ON SEQUENCE carts_id_seq TO shop_clerk;
INSERT INTO carts (at) VALUES ('2026-01-02 03:04:05.6789'), (NULL);
INSERT INTO items (cart) VALUES (2), (1), (2)
"""
ROLES = ["shopkeeper", "shop_clerk"]
RELATIONS = "SELECT relname::text FROM pg_class WHERE relnamespace = 2200 AND relkind IN ('r', 'v') ORDER BY 1"
DESCRIPTIONS = [
    """SELECT relname, relkind, pg_get_userbyid(relowner), obj_description(oid, 'pg_class')
    FROM pg_class WHERE relnamespace = 2200 ORDER BY 1""",
    """SELECT relname, attname, format_type(atttypid, atttypmod), attnotnull, col_description(c.oid, attnum)
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
    WHERE relnamespace = 2200 AND relkind = 'r' AND attnum > 0 AND NOT attisdropped ORDER BY relname, attnum""",
    """SELECT conname, contype, condeferred, obj_description(oid, 'pg_constraint')
    FROM pg_constraint WHERE connamespace = 2200 ORDER BY 1""",
]
ANSWERS = [
    "SELECT extname, extversion, obj_description(oid, 'pg_extension') FROM pg_extension ORDER BY 1",
    "SELECT pg_get_userbyid(nspowner), obj_description(oid, 'pg_namespace') FROM pg_namespace WHERE oid = 2200",
    "SELECT col_description('active'::regclass, 3)",
    """SELECT proname, proisstrict, prosecdef, pg_get_userbyid(proowner), obj_description(oid, 'pg_proc')
    FROM pg_proc WHERE proname IN ('with_tax', 'spent', 'greeting', 'note') ORDER BY 1""",
    """SELECT has_table_privilege('shop_clerk', '"Orders"', 'DELETE'),
        has_table_privilege('shop_clerk', '"Orders"', 'TRUNCATE'),
        has_table_privilege('shop_clerk', 'customers', 'SELECT WITH GRANT OPTION'),
        has_table_privilege('shopkeeper', 'active', 'SELECT'),
        has_schema_privilege('shop_clerk', 'public', 'CREATE')""",
    "SELECT spent(NULL), greeting(), order_count(0)",
    "SELECT * FROM above(5) ORDER BY 1, 2",
    """INSERT INTO customers (id, name) VALUES (9, 'zoe')
    RETURNING status, grade, nickname, is_vip, born, length(secret), token <> other_token, expires > now()""",
    """INSERT INTO "Orders" (customer, number) VALUES (9, 1) RETURNING total, discount, delta, "order" """,
]
VIOLATIONS = {
    "customers": [
        "name = ' '",
        "email = '@x'",
        "status = 'old'",
        "grade = 'x'",
        "code = 'a'",
        "code = 'Q'",
        "nickname = 'a_b'",
        "born = '1800-01-01'",
    ],
    '"Orders"': ["total = -1", "discount = 2", "delta = 2", "total = 2000, discount = 1"],
}
_numbers = itertools.count()


@contextlib.contextmanager
def source_database(server, script):
    """A new database of PostgreSQL, in which the script has run."""
    name = f"restored_{next(_numbers)}"
    with server.connect() as admin:
        for role in ROLES:
            admin.execute(f"CREATE USER {role}")
        admin.execute(f"CREATE DATABASE {name}")
        try:
            with psycopg.connect(admin.info.dsn, dbname=name, autocommit=True) as connection:
                pg_text.register(connection.adapters)
                connection.execute(script.encode())
                yield connection
        finally:
            admin.execute(f"DROP DATABASE {name}")
            admin.execute(f"DROP USER {', '.join(ROLES)}")


@pytest.fixture
def target(factory):
    """An instance of a new cluster, which has the roles that a dump names."""
    instance = pg.start(factory.cluster(2)).wait_balanced()[0]
    for role in [postgres.USER, *ROLES]:
        instance.sql(f"CREATE USER {role}")
    instance.sql(f"GRANT admin TO {postgres.USER}")
    return instance


def restore(source, target, *options):
    address = f"host={source.info.host} port={source.info.port} user={postgres.USER} dbname={source.info.dbname}"
    dump = subprocess.run(["pg_dump", *options, address], capture_output=True, check=True).stdout
    psql = ["psql", "-X", "-w", "-q", "-v", "ON_ERROR_STOP=1"]
    done = subprocess.run(psql, input=dump, env=pg.environment(target), capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()


def assert_same(ours, theirs, *texts):
    for text in texts:
        expected = postgres.execute(theirs, text)
        assert expected, text
        assert postgres.execute(ours, text) == expected, text


def assert_same_schema_and_rows(ours, theirs):
    assert_same(ours, theirs, *DESCRIPTIONS)
    for (name,) in theirs.execute(RELATIONS).fetchall():
        found, expected = (
            sorted(postgres.execute(each, f'SELECT * FROM "{name}"'), key=repr) for each in (ours, theirs)
        )
        assert expected, name
        assert found == expected, name


@pytest.mark.parametrize("options", [[], ["--clean", "--if-exists", "--column-inserts"]], ids=["copy", "inserts"])
def test_a_restored_database_has_the_same_objects_rows_and_behaviour(server, target, options):
    with source_database(server, SCHEMA) as theirs, pg.connect(target) as ours:
        pg_text.register(ours.adapters)
        restore(theirs, target, *options)
        for connection in (ours, theirs):
            connection.execute("CALL note('restored')")
            connection.execute("CALL promote(2)")
        assert_same_schema_and_rows(ours, theirs)
        assert_same(ours, theirs, *ANSWERS)
        for table, assignments in VIOLATIONS.items():
            for assignment, connection in itertools.product(assignments, (ours, theirs)):
                with pytest.raises(psycopg.errors.CheckViolation):
                    connection.execute(f"UPDATE {table} SET {assignment}")


@pytest.mark.parametrize("options", [[], ["--clean", "--inserts"]], ids=["once", "over_itself"])
def test_sequences_continue_after_a_restore(server, target, options):
    with source_database(server, SCHEMA_WITH_SEQUENCES) as theirs, pg.connect(target) as ours:
        pg_text.register(ours.adapters)
        restore(theirs, target)
        if options:
            restore(theirs, target, *options)
        assert_same_schema_and_rows(ours, theirs)
        inserts = ["INSERT INTO carts DEFAULT VALUES RETURNING *", "INSERT INTO items (cart) VALUES (3) RETURNING *"]
        assert_same(ours, theirs, *inserts)
