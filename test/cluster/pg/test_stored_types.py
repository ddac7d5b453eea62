"""Intervals, addresses, arrays, enums and domains in drivers, dumps, `crud` and backups. Their SQL is in test/sql."""

import asyncio
import datetime
import ipaddress
import subprocess

import asyncpg
import psycopg
import pytest

from harness import backups, cli, pg
from harness.errors import expect_error

SCHEMA = """
CREATE TYPE state AS ENUM ('new', 'in work', 'done');
CREATE DOMAIN percent AS INT DEFAULT 0 NOT NULL CHECK (VALUE BETWEEN 0 AND 100);
CREATE TABLE jobs (id INT PRIMARY KEY, s state DEFAULT 'new' CHECK (s >= 'new'::state), past state[] DEFAULT '{}',
    ready percent, took INTERVAL DEFAULT '1 hour', ip INET, days DATE[], tags VARCHAR[] DEFAULT '{"a b"}');
CREATE INDEX jobs_s ON jobs (s, ip);
CREATE FUNCTION is_open(s state) RETURNS BOOLEAN LANGUAGE sql AS $$ SELECT s < 'done' $$;
CREATE VIEW open_jobs AS SELECT id, s FROM jobs WHERE s < 'done'::state
"""
ROW = [1, "done", ["new", "in work"], 100, "1 day 02:00:00", "10.0.0.1/8", ["2024-02-29", None], ["x"]]
TOOK, IP, DAYS = datetime.timedelta(days=1, seconds=5), ipaddress.ip_interface("::1/64"), [datetime.date(2024, 1, 2)]
DESCRIPTIONS = [
    """SELECT attname, format_type(atttypid, atttypmod), attnotnull, pg_get_expr(adbin, adrelid) FROM pg_attribute
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) WHERE attrelid = 'jobs'::regclass AND attnum > 0
    ORDER BY attnum""",
    """SELECT data_type, udt_schema, udt_name, domain_name FROM information_schema.columns
    WHERE table_name IN ('jobs', 'open_jobs') ORDER BY table_name, ordinal_position""",
    "SELECT enumlabel FROM pg_enum WHERE enumtypid = 'state'::regtype ORDER BY enumsortorder",
    "SELECT typtype, typnotnull, typdefault, typbasetype FROM pg_type WHERE typname = 'percent'",
    "SELECT conname FROM pg_constraint WHERE contypid = 'percent'::regtype",
    "SELECT *, is_open(s), pg_typeof(s)::text, pg_typeof(past)::text, pg_typeof(ip)::text FROM jobs",
    """SELECT pg_typeof(ready)::text, pg_typeof(ready + 1)::text, pg_typeof(coalesce(ready, 7))::text,
    pg_typeof(coalesce(ready, 7::percent))::text FROM (VALUES (1)) AS one (n) LEFT JOIN jobs ON false""",
]


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = pg.start(shared_factory.cluster(2)).wait_balanced()
    cluster[0].sql(SCHEMA)
    return cluster


@pytest.fixture
def db(cluster):
    cluster[0].sql("DELETE FROM jobs")
    assert cluster[1].call("crud.insert", "jobs", ROW)["rows"] == [ROW]
    return cluster[0]


def test_crud_and_parameters_check_their_values(db):
    for code, column, value in [
        ("WRONG_TYPE", "s", "lost"),
        ("WRONG_TYPE", "past", ["lost"]),
        ("CHECK_VIOLATION", "ready", 101),
        ("NULL_VIOLATION", "ready", None),
        ("WRONG_TYPE", "took", "long"),
        ("WRONG_TYPE", "ip", "10.0.0.256"),
        ("UNSUPPORTED", "tags", [["a"]]),
    ]:
        expect_error(code, db.call, "crud.update", "jobs", [1], [["=", column, value]])
        expect_error(code, db.sql, f"UPDATE jobs SET {column} = ? WHERE id = 1", value)
    expect_error("LIMIT_EXCEEDED", db.call, "crud.update", "jobs", [1], [["=", "tags", [None] * 1_000_001]])
    assert db.call("crud.update", "jobs", [1], [["+", "ready", 0]])["rows"] == [ROW]
    text = "SELECT * FROM jobs WHERE (id, s, past, ready, took, ip, days, tags) = (?, ?, ?, ?, ?, ?, ?, ?)"
    assert db.sql(text, *ROW) == [ROW]


def test_the_light_executor_finds_enums_by_an_index(db):
    text = "SELECT * FROM jobs WHERE s = ? AND ip << '10.0.0.0/7' AND took > '1 day' ORDER BY s"
    assert db.call("sql", text, ["done"], {"executor": "light"})["rows"] == [ROW]
    for executor in ("light", "datafusion"):
        assert "jobs_s" in str(db.call("sql", f"EXPLAIN {text}", ["done"], {"executor": executor})["rows"])


@pytest.mark.parametrize("binary", [False, True])
def test_psycopg_and_copy(db, binary):
    with pg.connect(db) as conn:
        values, mark = (TOOK, IP, DAYS), "%b" if binary else "%t"
        conn.execute(f"INSERT INTO jobs (id, took, ip, days) VALUES (2, {mark}, {mark}, {mark})", values)
        text = f"SELECT took, ip, days FROM jobs WHERE took = {mark} AND ip = {mark} AND days = {mark}"
        assert conn.execute(text, values, binary=binary).fetchall() == [values]
        rows, options = db.sql("SELECT * FROM jobs ORDER BY id"), "(FORMAT binary)" if binary else ""
        with conn.cursor().copy(f"COPY jobs TO STDOUT {options}") as copy:
            data = b"".join(copy)
        conn.execute("DELETE FROM jobs")
        with conn.cursor().copy(f"COPY jobs FROM STDIN {options}") as copy:
            copy.write(data)
        assert db.sql("SELECT * FROM jobs ORDER BY id") == rows


def test_a_parameter_that_is_declared_as_an_enum_has_its_order_and_labels(db):
    with pg.connect(db) as conn:
        types = conn.execute("SELECT 'state'::regtype::oid").fetchone() * 2

        def run(text, *labels):
            return conn.pgconn.exec_params(text.encode(), labels, types)

        assert run("SELECT $1 < $2", b"new", b"done").get_value(0, 0) == b"t"
        assert run("SELECT greatest($1, $2)", b"new", b"done").get_value(0, 0) == b"done"
        assert run("UPDATE jobs SET s = $1 WHERE s = $2 RETURNING s", b"new", b"done").get_value(0, 0) == b"new"
        assert run("SELECT $1::text, $2", b"lost", b"new").error_field(psycopg.pq.DiagnosticField.SQLSTATE) == b"22P02"


def test_asyncpg_looks_the_types_up(db):
    async def run():
        conn = await asyncpg.connect(pg.uri(db))
        row = (2, "new", ["done"], 5, TOOK, IP, DAYS, [])
        await conn.execute("INSERT INTO jobs VALUES ($1, $2, $3, $4, $5, $6, $7, $8)", *row)
        found = await conn.fetch("SELECT * FROM jobs WHERE s = ANY ($1) AND s < $2::state", ["new", "done"], "done")
        await conn.close()
        assert [tuple(record) for record in found] == [row]

    asyncio.run(run())


def test_instants_in_an_array_are_read_in_the_time_zone_of_the_session(db):
    with pg.connect(db) as conn:
        conn.execute("CREATE TABLE moments (id INT PRIMARY KEY, at TIMESTAMPTZ[]); SET TIME ZONE 'Asia/Tokyo'")
        conn.execute("INSERT INTO moments VALUES (1, '{2024-01-01 09:00}'), (2, NULL)")
        conn.execute("UPDATE moments SET at = '{2024-01-01 09:00}' WHERE id = 2")
        assert db.sql("SELECT DISTINCT at FROM moments") == [[["2024-01-01 00:00:00+00"]]]
        conn.execute("DROP TABLE moments")


def test_postgresql_loads_a_dump(db, server):
    pg.wait_ready(db)
    dump = subprocess.run(["pg_dump", "-wO"], env=pg.environment(db), stdout=subprocess.PIPE, check=True).stdout
    with server.connect() as theirs:
        theirs.execute("CREATE DATABASE stored_types")
        address = f"host={theirs.info.host} port={theirs.info.port} user={theirs.info.user} dbname=stored_types"
    subprocess.run(["psql", "-X", "-v", "ON_ERROR_STOP=1", address], input=dump, check=True)
    with psycopg.connect(address) as loaded, pg.connect(db) as ours:
        for text in DESCRIPTIONS:
            assert ours.execute(text).fetchall() == loaded.execute(text).fetchall() != [], text


def test_only_the_owner_changes_a_type(db):
    password = "the Passw0rd of a visitor"
    db.sql(f"CREATE USER visitor PASSWORD '{password}'")
    db.sql("CREATE TYPE gift AS ENUM ()")
    with pg.connect(db, user="visitor", password=password) as visitor:
        for text in ("CREATE DOMAIN d INT", "DROP TYPE gift", "ALTER TYPE gift OWNER TO visitor"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                visitor.execute(text)
        db.sql("ALTER TYPE gift OWNER TO visitor")
        visitor.execute("DROP TYPE gift")


def test_types_survive_a_backup_and_a_restart(db, factory, tmp_path):
    backups.succeed("backup", "--cluster", tmp_path / "backup", cli.address(db))
    restored = factory.cluster(1).start()
    copy = restored[0]
    backups.succeed("restore", tmp_path / "backup", cli.address(copy))
    copy.sql("ALTER TYPE state ADD VALUE 'lost'")
    backups.succeed("restore", tmp_path / "backup", cli.address(copy), "--table", "jobs", "--as", "old")
    copy.stop()
    copy.start()
    restored.wait_ready()
    for table in ("jobs", "old"):
        assert copy.sql(f"SELECT * FROM {table} WHERE s < 'lost'") == [ROW]
        expect_error("CHECK_VIOLATION", copy.sql, f"UPDATE {table} SET ready = -1")


def test_the_types_wait_for_format_11(factory):
    instance = factory.cluster(1, env={"PICODATA_FORMAT": "10"}).start()[0]
    tables = [f"CREATE TABLE t (v {name})" for name in ("INTERVAL", "INET", "INT[]")]
    for text in (*tables, "CREATE TYPE e AS ENUM ()", "CREATE DOMAIN d INT"):
        assert "upgraded" in expect_error("NOT_READY", instance.sql, text)
    for text in ("SELECT '::1'::inet", "CREATE TABLE t (v TEXT CHECK (host(v) > ''))"):
        assert "format 11" in expect_error("UNSUPPORTED", instance.sql, text)
