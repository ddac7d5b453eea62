"""RETURN and BEGIN ATOMIC bodies keep their form in a dump, which both servers load."""

import psycopg
import pytest

from harness import pg
from pg.test_dumped_views import run

# The names sort against the order in which the objects must be created.
SETUP = """
CREATE SCHEMA shop;
SET search_path = shop;
CREATE FUNCTION z_small(n INT) RETURNS BOOL IMMUTABLE RETURN n < 100;
CREATE FUNCTION z_twice(n INT) RETURNS INT IMMUTABLE RETURN n * 2;
CREATE FUNCTION z_start() RETURNS INT IMMUTABLE RETURN 7;
CREATE TABLE "Stock" (id INT PRIMARY KEY, n INT DEFAULT z_start() CHECK (z_small(n)),
    doubled INT GENERATED ALWAYS AS (z_twice(n)) STORED, day DATE);
CREATE SEQUENCE z_numbers;
CREATE VIEW z_full AS SELECT id, n FROM "Stock" WHERE n > 0;
INSERT INTO "Stock" (id, n, day) VALUES (1, 10, '2025-03-04'), (2, 20, '2025-04-03');
CREATE FUNCTION m_total() RETURNS BIGINT RETURN (SELECT sum(n) FROM "Stock" WHERE day < '2025-04-01') -- so far
;
CREATE FUNCTION b_scaled(f INT, g INT) RETURNS BIGINT RETURN m_total() * f + g;
CREATE FUNCTION b_scaled(f INT) RETURNS BIGINT RETURN b_scaled(f, 1);
CREATE FUNCTION b_scaled() RETURNS BIGINT RETURN b_scaled(2);
CREATE FUNCTION a_full() RETURNS SETOF INT BEGIN ATOMIC SELECT CASE WHEN n > 10 THEN n END FROM z_full; END;
CREATE FUNCTION a_added() RETURNS TEXT BEGIN ATOMIC
    INSERT INTO "Stock" (id) VALUES (10 + nextval('z_numbers')); -- END;
    SELECT max(id) || '; END' FROM "Stock";
END;
CREATE FUNCTION a_quoted() RETURNS BIGINT LANGUAGE sql AS 'SELECT count(*) FROM shop."Stock"';
"""
MIGRATION = (
    'ALTER TABLE shop."Stock" RENAME TO renamed; CREATE TABLE shop."Stock" (id INT PRIMARY KEY, n INT, day DATE)'
)
CALLS = "SELECT shop.b_scaled(), (SELECT max(n) FROM shop.a_full() n), shop.a_quoted()"
DEFINITIONS = "SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'shop'::regnamespace ORDER BY 1"


@pytest.fixture(scope="module")
def addresses(shared_factory, server):
    instance = pg.start(shared_factory.cluster(1), tls=False).wait_balanced()[0]
    with server.connect("dumped_bodies") as connection:
        info = connection.info
        yield pg.uri(instance), f"host={info.host} port={info.port} user={info.user} dbname={info.dbname}"


def load(address, script):
    run("psql", "-X", "-v", "ON_ERROR_STOP=1", address, script=f"DROP SCHEMA IF EXISTS shop CASCADE;\n{script}")
    with psycopg.connect(address) as connection:
        return connection.execute(DEFINITIONS).fetchall()


def dump(address):
    return run("pg_dump", "--no-owner", "--no-privileges", "--schema=shop", address)


def test_a_restored_body_follows_renames(addresses):
    definitions = load(addresses[0], SETUP)
    script = dump(addresses[0])
    assert load(addresses[0], script) == definitions
    load(addresses[1], script)
    for address in addresses:
        with psycopg.connect(address, autocommit=True) as connection:
            connection.execute(MIGRATION)
            assert connection.execute(CALLS).fetchone() == (21, 20, 0)
            assert connection.execute("SELECT shop.a_added()").fetchone() == ("11; END",)


def test_a_dump_keeps_a_body_whose_table_was_dropped(addresses):
    script = """CREATE SCHEMA shop; CREATE TABLE shop.t (day DATE);
        CREATE FUNCTION shop.f() RETURNS BIGINT RETURN (SELECT count(*) FROM shop.t WHERE day > '2025-01-01');
        DROP TABLE shop.t;"""
    definitions = load(addresses[0], script)
    assert load(addresses[0], dump(addresses[0])) == definitions
