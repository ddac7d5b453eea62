"""Users' aggregates and other dependencies of routines: in privileges, the catalog, dumps, backups and format 13."""

import subprocess

import psycopg
import pytest

from harness import cli, pg
from harness.backups import back_up, succeed
from harness.errors import expect_error

PASSWORD = "long enough"
DEFINITIONS = [
    "CREATE SCHEMA stats",
    "CREATE TABLE stats.marks (id INT PRIMARY KEY, n INT DEFAULT 3 + 5, label TEXT DEFAULT upper('a'), k INT)",
    "ALTER TABLE stats.marks ALTER k SET DEFAULT 2 * 3",
    "INSERT INTO stats.marks (id, label) SELECT n, chr(97 + n % 3) FROM generate_series(1, 30) n",
    "CREATE FUNCTION stats.step(text, text) RETURNS text LANGUAGE sql STRICT AS 'SELECT $1 || ''+'' || $2'",
    "CREATE FUNCTION stats.size(int[]) RETURNS int LANGUAGE sql AS 'SELECT cardinality($1)'",
    "CREATE AGGREGATE stats.joined(text) (SFUNC = stats.step, STYPE = text)",
    "CREATE AGGREGATE stats.sized(n int) (SFUNC=array_append, STYPE=int[], INITCOND='{0}', FINALFUNC=stats.size)",
    "CREATE AGGREGATE tally(*) (SFUNC = int8inc, STYPE = bigint, INITCOND = '0')",
    "ALTER AGGREGATE tally(*) SET SCHEMA stats",
    "COMMENT ON AGGREGATE stats.joined(text) IS 'with pluses'",
    "CREATE FUNCTION stats.zero() RETURNS int LANGUAGE sql AS 'SELECT 0'",
    "CREATE FUNCTION stats.after(n int DEFAULT stats.zero()) RETURNS int LANGUAGE sql AS 'SELECT n + 1'",
    "CREATE VIEW stats.summary AS SELECT stats.joined(DISTINCT label), stats.sized(n), stats.tally(*) FROM stats.marks",
]
SUMMARY = ["a+b+c", 31, 30]
DESCRIPTIONS = [
    """SELECT aggfnoid::text, aggkind::text, aggtransfn::text, aggfinalfn::text, aggtranstype::regtype::text,
        agginitval, prokind::text, prorettype::regtype::text, provolatile::text, prosrc, obj_description(p.oid)
    FROM pg_aggregate JOIN pg_proc p ON p.oid = aggfnoid WHERE pronamespace = 'stats'::regnamespace ORDER BY 1""",
    "SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'stats.marks'::regclass ORDER BY adnum",
    "SELECT *, stats.after() FROM stats.summary",
]


@pytest.fixture(scope="module")
def db(pg_cluster):
    with pg.connect(pg_cluster[0]) as admin:
        for text in DEFINITIONS:
            admin.execute(text)
    return pg_cluster[0]


def describe(connection):
    return [connection.execute(text).fetchall() for text in DESCRIPTIONS]


def test_the_catalog_and_a_dump_are_those_of_postgresql(db, server):
    command = ["pg_dump", "--schema", "stats", "--no-owner", "--no-privileges"]
    dump = subprocess.run(command, env=pg.environment(db), capture_output=True, text=True, check=True).stdout
    with server.connect() as theirs, pg.connect(db) as ours:
        for text in DEFINITIONS:
            theirs.execute(text)
        expected = describe(theirs)
        assert describe(ours) == expected
        for connection in (ours, theirs):
            connection.execute("DROP SCHEMA stats CASCADE")
        psql = ["psql", "-X", "-v", "ON_ERROR_STOP=1", "-h", theirs.info.host, "-U", theirs.info.user, "postgres"]
        restored = pg.psql(db, "-v", "ON_ERROR_STOP=1", input=dump)
        loaded = subprocess.run(psql, input=dump, text=True, capture_output=True, check=False)
        assert (restored.stderr, loaded.stderr) == ("", ""), dump
        assert describe(ours) == describe(theirs) == expected
    listed = pg.psql(db, "-At", "-c", r"\da stats.*").stdout.splitlines()
    assert listed == ["stats|joined|text|text|with pluses", "stats|sized|integer|n integer|", "stats|tally|bigint|*|"]


def test_parameters_and_results_have_their_types(db, conn):
    result = conn.execute("SELECT stats.joined(%s), stats.sized(%s) FROM stats.marks WHERE id < %s", ["x", 1, 3])
    assert (result.fetchall(), [column.type_code for column in result.description]) == ([("x+x", 3)], [25, 23])
    assert db.sql("SELECT stats.joined(?) FROM stats.marks WHERE id < ?", "y", 3) == [["y+y"]]


def test_the_caller_needs_the_aggregate_and_its_owner_the_functions(db, conn):
    for name in ("maker", "caller"):
        db.sql(f"CREATE USER {name} PASSWORD '{PASSWORD}'")
    db.sql("CREATE SCHEMA made AUTHORIZATION maker")
    db.sql("GRANT USAGE ON SCHEMA stats, made TO maker, caller")
    create = "CREATE AGGREGATE made.chain(text) (SFUNC = stats.step, STYPE = text)"
    call = "SELECT made.chain(v ORDER BY v) FROM (VALUES ('b'), ('a')) t (v)"
    denied = psycopg.errors.InsufficientPrivilege
    with pg.connect(db, user="maker", password=PASSWORD) as maker:
        pytest.raises(denied, maker.execute, create)
        db.sql("GRANT EXECUTE ON FUNCTION stats.step TO maker")
        maker.execute(create)
    with pg.connect(db, user="caller", password=PASSWORD) as caller:
        pytest.raises(denied, caller.execute, call)
        db.sql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA made TO caller")
        assert caller.execute(call).fetchall() == [("a+b",)]
        db.sql("REVOKE EXECUTE ON FUNCTION stats.step FROM maker")
        pytest.raises(denied, caller.execute, call)
        db.sql("ALTER AGGREGATE made.chain(text) OWNER TO admin")
        assert caller.execute(call).fetchall() == [("a+b",)]
    conn.execute("DROP SCHEMA made CASCADE")


def test_dependents_are_dropped_before_their_functions(db):
    db.sql("CREATE ROLE leaver")
    db.sql("CREATE SCHEMA parts")
    db.sql("CREATE FUNCTION parts.add(int, int) RETURNS int RETURN $1 + $2")
    db.sql("CREATE AGGREGATE parts.total(int) (SFUNC = parts.add, STYPE = int)")
    db.sql("ALTER FUNCTION parts.add OWNER TO leaver")
    db.sql("ALTER AGGREGATE parts.total(int) OWNER TO leaver")
    db.sql("DROP OWNED BY leaver")
    db.sql("CREATE FUNCTION parts.add(int, int) RETURNS int RETURN $1 + $2")
    db.sql("CREATE AGGREGATE outside(int) (SFUNC = parts.add, STYPE = int)")
    db.sql("CREATE VIEW outsider AS SELECT outside(1)")
    expect_error("IN_USE", db.sql, "ALTER FUNCTION parts.add RENAME TO plus")
    expect_error("IN_USE", db.sql, "CREATE OR REPLACE FUNCTION parts.add(int, int, int = 0) RETURNS int RETURN 1")
    db.sql("DROP SCHEMA parts CASCADE")
    assert db.sql("SELECT count(*) FROM pg_proc WHERE proname IN ('total', 'outside')") == [[0]]


def test_the_type_of_a_table_needs_usage_on_its_schema(db):
    db.sql(f"CREATE USER typist PASSWORD '{PASSWORD}'")
    db.sql("GRANT CREATE ON SCHEMA public TO typist")
    db.sql(
        "CREATE FUNCTION typed() RETURNS int LANGUAGE plpgsql AS 'DECLARE r stats.marks%ROWTYPE; BEGIN RETURN 1; END'"
    )
    db.sql("GRANT EXECUTE ON FUNCTION typed TO typist")
    assert db.sql("SELECT typed()") == [[1]]
    texts = [
        "SELECT typed()",
        "DO $$ DECLARE n stats.marks.n%TYPE; BEGIN NULL; END $$",
        "CREATE FUNCTION in_body() RETURNS int LANGUAGE plpgsql AS 'DECLARE r stats.marks; BEGIN RETURN 1; END'",
        "CREATE FUNCTION in_signature(n stats.marks.n%TYPE) RETURNS int RETURN n",
        "CREATE FUNCTION in_result() RETURNS stats.marks LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
    ]
    with pg.connect(db, user="typist", password=PASSWORD) as typist:
        for text in texts:
            pytest.raises(psycopg.errors.InsufficientPrivilege, typist.execute, text)
        db.sql("GRANT USAGE ON SCHEMA stats TO typist")
        for text in texts:
            typist.execute(text)
    db.sql("DROP OWNED BY typist")


def test_a_backup_restores_aggregates_and_dependencies(db, factory, tmp_path):
    back_up(db, tmp_path / "backup")
    other = factory.cluster(1).start()[0]
    succeed("restore", tmp_path / "backup", cli.address(other))
    assert other.sql("SELECT * FROM stats.summary") == [SUMMARY]
    for function in ("step", "zero"):
        expect_error("IN_USE", other.sql, f"DROP FUNCTION stats.{function}")


def test_format_13_refuses_only_what_it_cannot_store(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "13"}).start()[0]
    expect_error("NOT_READY", db.sql, "CREATE AGGREGATE total(int) (SFUNC = int4pl, STYPE = int)")
    expect_error("NOT_READY", db.sql, "ALTER USER admin SET statement_timeout = 5000")
    db.sql("CREATE FUNCTION zero() RETURNS int RETURN 0")
    db.sql("CREATE FUNCTION after(n int DEFAULT zero()) RETURNS int RETURN n + 1")
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, n INT DEFAULT 3 + 5)")
    db.sql("ALTER TABLE t ADD k INT DEFAULT 1 + 1, ALTER id SET DEFAULT 2 * 3")
    assert db.sql("SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef ORDER BY adnum") == [["6"], ["8"], ["2"]]
