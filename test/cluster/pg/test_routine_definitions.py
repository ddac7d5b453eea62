"""Overloads and the other definitions of routines: on the port, in privileges, dumps, backups and older formats."""

import subprocess

import psycopg
import pytest
from psycopg.types.numeric import Int2, Int4, Int8

from harness import backups, pg
from harness.errors import expect_error
from harness.programs import Client

PASSWORD = "long enough"
DEFINITIONS = [
    "CREATE TABLE parcels (id INT PRIMARY KEY, label TEXT)",
    "INSERT INTO parcels VALUES (1, 'books')",
    "CREATE FUNCTION width(INT) RETURNS INT LANGUAGE sql IMMUTABLE AS 'SELECT 4'",
    "CREATE FUNCTION width(BIGINT) RETURNS INT LANGUAGE sql STABLE STRICT AS 'SELECT 8'",
    "CREATE FUNCTION width(TEXT) RETURNS INT LANGUAGE plpgsql SET search_path = public AS 'BEGIN RETURN 0; END'",
    "CREATE FUNCTION listed(at TIMESTAMPTZ DEFAULT now()) RETURNS SETOF parcels"
    " LANGUAGE sql AS 'SELECT * FROM parcels'",
    "CREATE FUNCTION ends(OUT low INT, OUT INT, VARIADIC items INT[]) LANGUAGE sql AS 'SELECT items[1], items[2]'",
    "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'",
    "CREATE PROCEDURE bump(INOUT n INT, OUT was INT) LANGUAGE plpgsql AS 'BEGIN was := n; n := n + 1; END'",
    "CREATE VIEW widths AS SELECT width(id) AS w FROM listed()",
]
OURS = "pronamespace = 2200 AND proname IN ('width', 'listed', 'ends', 'stamp', 'bump')"
DESCRIPTIONS = [
    f"""SELECT oid::regprocedure::text, pg_get_functiondef(oid), pg_get_function_identity_arguments(oid), proretset,
        prorettype::regtype::text, proargmodes::text, proallargtypes::text, proargnames, provolatile::text, proconfig,
        provariadic::int, pronargs, pronargdefaults
    FROM pg_proc WHERE {OURS} ORDER BY oid::regprocedure::text COLLATE "C" """,
    """SELECT routine_name::text, r.data_type::text, is_deterministic::text, parameter_mode::text, parameter_name::text
    FROM information_schema.routines r JOIN information_schema.parameters p USING (specific_name)
    WHERE routine_name IN ('listed', 'ends', 'bump') ORDER BY 1, ordinal_position""",
    "SELECT w, width(1::bigint), width('x'), low FROM widths, ends(5, 6)",
]


@pytest.fixture(scope="module")
def ours(pg_cluster):
    with pg.connect(pg_cluster[0]) as connection:
        for statement in DEFINITIONS:
            connection.execute(statement)
        yield connection


@pytest.fixture
def empty(server):
    """A connection to a new database of PostgreSQL."""
    with server.connect() as admin:
        admin.execute("CREATE DATABASE routine_definitions")
        try:
            with psycopg.connect(admin.info.dsn, dbname="routine_definitions", autocommit=True) as connection:
                yield connection
        finally:
            admin.execute("DROP DATABASE routine_definitions")


def assert_same(ours, theirs):
    for text in DESCRIPTIONS:
        assert ours.execute(text).fetchall() == theirs.execute(text).fetchall(), text


def test_the_catalog_describes_routines_as_postgresql_does(ours, empty):
    for statement in DEFINITIONS:
        empty.execute(statement)
    assert_same(ours, empty)


def test_a_dump_creates_the_same_routines_in_postgresql(pg_cluster, ours, empty):
    options = ["pg_dump", "-w", "--no-owner", "--no-privileges"]
    dump = subprocess.run(options, env=pg.environment(pg_cluster[0]), capture_output=True, check=True).stdout
    address = f"host={empty.info.host} port={empty.info.port} user={empty.info.user} dbname={empty.info.dbname}"
    psql = ["psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", address]
    done = subprocess.run(psql, input=dump, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    assert_same(ours, empty)


def test_the_declared_type_of_a_parameter_chooses_the_overload(ours):
    for value, width in [(Int4(1), 4), (Int8(1), 8), ("1", 0)]:
        assert ours.execute("SELECT width(%s)", [value]).fetchall() == [(width,)]
    with pytest.raises(psycopg.errors.AmbiguousFunction):
        ours.execute("SELECT width(%s)", [Int2(1)])
    with pytest.raises(psycopg.errors.UndefinedFunction):
        ours.execute("SELECT width(%s)", [True])
    assert ours.execute("CALL bump(%s, NULL)", [5]).fetchall() == [(6, 5)]


def test_a_numeric_output_parameter_has_no_padding(ours):
    ours.execute("CREATE PROCEDURE halve(INOUT n NUMERIC) LANGUAGE plpgsql AS 'BEGIN n := n * 0.5; END'")
    assert str(ours.execute("CALL halve(3)").fetchone()[0]) == "1.5"
    ours.execute("DROP PROCEDURE halve")


def test_each_overload_has_its_own_privileges(pg_cluster, ours):
    db = pg_cluster[0]
    db.sql(f"CREATE USER measurer PASSWORD '{PASSWORD}'")
    db.sql("GRANT EXECUTE ON FUNCTION width(BIGINT) TO measurer")
    user = Client(pg_cluster[1], "measurer", PASSWORD)
    for _ in range(2):
        assert db.sql("SELECT width(?)", 1) == [[4]]
        assert user.sql("SELECT width(?)", 1 << 40) == [[8]]
        expect_error("ACCESS_DENIED", user.sql, "SELECT width(?)", 1)
    expect_error("INVALID_STATEMENT", db.sql, "GRANT EXECUTE ON FUNCTION width TO measurer")


def test_only_the_owner_can_overload_a_routine(pg_cluster, ours):
    db = Client(pg_cluster[0])
    db.sql(f"CREATE USER author PASSWORD '{PASSWORD}'")
    db.sql("GRANT CREATE ON SCHEMA public TO author")
    user = Client(pg_cluster[1], "author", PASSWORD)
    definition = "(day DATE) RETURNS INT LANGUAGE sql AS 'SELECT 0'"
    expect_error("ACCESS_DENIED", user.sql, f"CREATE FUNCTION width{definition}")
    user.sql(f"CREATE FUNCTION height{definition}")
    expect_error("ACCESS_DENIED", user.sql, "ALTER FUNCTION height RENAME TO width")
    user.sql("CREATE FUNCTION height(n INT) RETURNS INT LANGUAGE sql AS 'SELECT n'")
    assert user.sql("SELECT height(3)") == [[3]]
    db.sql("DROP FUNCTION height(DATE), height(INT)")


def test_or_replace_with_other_types_adds_an_overload_only_on_the_port(pg_cluster, ours):
    db, count = pg_cluster[0], "SELECT count(*) FROM _pico_routine WHERE name = 'changing'"
    for parameter in ("INT", "TEXT"):
        db.sql(f"CREATE OR REPLACE FUNCTION changing({parameter}) RETURNS INT RETURN 1")
    assert db.sql(count) == [[1]]
    ours.execute("CREATE OR REPLACE FUNCTION changing(DATE) RETURNS INT RETURN 2")
    assert db.sql(count) == [[2]]
    db.sql("DROP FUNCTION changing(TEXT), changing(DATE)")


def test_overloads_survive_a_backup(pg_cluster, ours, factory, tmp_path):
    restored = factory.cluster(1).start()[0]
    backups.back_up(pg_cluster[0], tmp_path / "backup")
    backups.restore(restored, tmp_path / "backup")
    assert restored.sql(DESCRIPTIONS[-1]) == [[4, 8, 0, 5]]


def test_format_12_accepts_the_definitions_that_it_knows(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "12"}).start()[0]
    db.sql("CREATE FUNCTION one(n INT DEFAULT 1) RETURNS INT LANGUAGE sql IMMUTABLE AS 'SELECT n'")
    assert db.sql("SELECT one(n => 2), provolatile::text FROM pg_proc WHERE proname = 'one'") == [[2, "v"]]
    expect_error("ALREADY_EXISTS", db.sql, "CREATE FUNCTION one(TEXT) RETURNS INT RETURN 1")
    for definition in ["two(OUT n INT) RETURN 2", "two() RETURNS INT LANGUAGE plpgsql AS 'BEGIN RETURN 2; END'"]:
        expect_error("NOT_READY", db.sql, f"CREATE FUNCTION {definition}")
