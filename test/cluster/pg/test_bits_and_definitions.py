"""Bit strings, and users' functions in table definitions, in drivers and dumps. Their SQL is in test/sql."""

import asyncio
import subprocess

import asyncpg
import psycopg
import pytest

from harness import pg
from harness.errors import expect_error

SCHEMA = """
CREATE FUNCTION is_on(mask BIT(4)) RETURNS BOOLEAN LANGUAGE sql IMMUTABLE AS $$ SELECT get_bit(mask, 0) = 1 $$;
CREATE TABLE flags (id INT PRIMARY KEY, name TEXT, mask BIT(4) DEFAULT B'1010', rest VARBIT(12), data JSONB);
CREATE UNIQUE INDEX one_name ON flags (name) WHERE is_on(mask)
"""


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = pg.start(shared_factory.cluster(2), tls=False).wait_balanced()
    cluster[0].sql(SCHEMA)
    return cluster


@pytest.fixture
def db(cluster):
    cluster[0].sql("DELETE FROM flags")
    return cluster[0]


def test_crud_checks_the_length_and_maintains_the_index(db):
    assert db.call("crud.insert", "flags", [1, "a", "x9", "1", None])["rows"] == [[1, "a", "1001", "1", None]]
    expect_error("VALUE_OUT_OF_RANGE", db.sql, "INSERT INTO flags (id, mask) VALUES (2, '1')")
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO flags (id, name) VALUES (2, 'a')")


def test_the_binary_format(db):
    async def run():
        connection = await asyncpg.connect(pg.uri(db))
        values = asyncpg.BitString("0110"), asyncpg.BitString("1000000011")
        await connection.execute("INSERT INTO flags (id, mask, rest) VALUES (1, $1, $2)", *values)
        row = await connection.fetchrow("SELECT mask, rest FROM flags WHERE mask & $1 = $1", values[0])
        await connection.close()
        assert tuple(row) == values

    asyncio.run(run())


def test_returning_is_described_with_its_extra_columns(db):
    insert = "INSERT INTO flags (id) VALUES (%s) ON CONFLICT (id) DO UPDATE SET name = 'b' RETURNING xmax = 0"
    update = "UPDATE flags SET name = v.s FROM (VALUES (1, 'c')) AS v (n, s) WHERE id = n AND id = %s RETURNING v.s"
    with pg.connect(db) as connection:
        assert [connection.execute(insert, [1]).fetchone() for _ in range(2)] == [(True,), (False,)]
        assert connection.execute(update, [1]).fetchall() == [("c",)]


def test_the_search_path_finds_the_functions_of_a_definition(db):
    with pg.connect(db) as connection:
        connection.execute("CREATE SCHEMA strict_checks")
        connection.execute("SET search_path = strict_checks, public")
        connection.execute("CREATE FUNCTION is_on(mask BIT(4)) RETURNS BOOLEAN IMMUTABLE RETURN mask = B'1111'")
        connection.execute("CREATE TABLE lamps (mask BIT(4) CHECK (is_on(mask)))")
        connection.execute("RESET search_path")
        connection.execute("INSERT INTO strict_checks.lamps VALUES ('1111')")
        with pytest.raises(psycopg.errors.CheckViolation):
            connection.execute("INSERT INTO strict_checks.lamps VALUES ('1000')")
        definition = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'lamps_mask_check'"
        assert "strict_checks.is_on(mask)" in connection.execute(definition).fetchone()[0]
        connection.execute("DROP SCHEMA strict_checks CASCADE")


def test_an_array_parameter_becomes_json_with_returning_too(db):
    assert db.sql("INSERT INTO flags (id, data) VALUES (1, ?) RETURNING data::text", [1, 2]) == [["[1, 2]"]]


def test_postgresql_loads_a_dump(db, server):
    pg.wait_ready(db)
    dump = subprocess.run(["pg_dump", "-wO"], env=pg.environment(db), stdout=subprocess.PIPE, check=True).stdout
    with server.connect() as theirs:
        theirs.execute("CREATE DATABASE bit_strings")
        address = f"host={theirs.info.host} port={theirs.info.port} user={theirs.info.user} dbname=bit_strings"
    subprocess.run(["psql", "-X", "-v", "ON_ERROR_STOP=1", address], input=dump, check=True)
    with psycopg.connect(address) as loaded:
        assert loaded.execute("INSERT INTO flags VALUES (1, 'a') RETURNING mask::text").fetchall() == [("1010",)]
        with pytest.raises(psycopg.errors.UniqueViolation):
            loaded.execute("INSERT INTO flags VALUES (2, 'a')")


def test_a_definition_needs_the_privilege_to_execute(db):
    password = "the Passw0rd of a visitor"
    db.sql(f"CREATE USER visitor PASSWORD '{password}' VALID UNTIL 'infinity'")
    db.sql("GRANT CREATE ON SCHEMA public TO visitor")
    db.sql("REVOKE EXECUTE ON FUNCTION is_on FROM PUBLIC")
    with (
        pg.connect(db, user="visitor", password=password) as visitor,
        pytest.raises(psycopg.errors.InsufficientPrivilege),
    ):
        visitor.execute("CREATE TABLE own (mask BIT(4) CHECK (is_on(mask)))")


def test_both_wait_for_format_13(factory):
    instance = factory.cluster(1, env={"PICODATA_FORMAT": "12"}).start()[0]
    instance.sql("CREATE FUNCTION one() RETURNS INT RETURN 1")
    for text in ("CREATE TABLE t (v BIT(2))", "CREATE TABLE t (v BYTEA CHECK (get_bit(v, 0) = 1))"):
        assert "upgraded" in expect_error("NOT_READY", instance.sql, text)
    for text in ("SELECT B'1'", "CREATE TABLE t (v INT DEFAULT one())"):
        assert "format 13" in expect_error("UNSUPPORTED", instance.sql, text)
