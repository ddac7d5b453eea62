"""Routines keep the plans of their statements, and call functions without a query. The results are PostgreSQL's."""

import psycopg
import pytest

from harness import pg, pg_text
from pg.waits import value

SCHEMA = """
CREATE TABLE item (id INT PRIMARY KEY, kind INT, name TEXT UNIQUE, price NUMERIC(8, 2), parent INT REFERENCES item);
CREATE INDEX ON item (kind);
INSERT INTO item SELECT g, g % 10, 'n' || g, g * 1.25 FROM generate_series(1, 60) g;
CREATE TABLE trace (id INT PRIMARY KEY, calls TEXT);
INSERT INTO trace VALUES (1, '');
CREATE FUNCTION noted(n INT) RETURNS INT LANGUAGE plpgsql AS
    $$ BEGIN UPDATE trace SET calls = calls || coalesce(n, 0) WHERE id = 1; RETURN n; END $$;
CREATE FUNCTION touch(n BIGINT, step INT DEFAULT 2) RETURNS void LANGUAGE plpgsql AS
    $$ BEGIN PERFORM noted(n::int + step); END $$;
CREATE FUNCTION fib(n INT) RETURNS BIGINT LANGUAGE plpgsql IMMUTABLE STRICT AS
    $$ BEGIN RETURN CASE WHEN n < 2 THEN n ELSE fib(n - 1) + fib(n - 2) END; END $$;
CREATE FUNCTION twice(n INT) RETURNS INT LANGUAGE sql RETURN n + n;
CREATE FUNCTION either(c BOOL, a INT, b INT) RETURNS INT LANGUAGE sql RETURN CASE WHEN c THEN a ELSE b END;
CREATE FUNCTION traced() RETURNS INT LANGUAGE plpgsql STABLE AS 'BEGIN RETURN (SELECT length(calls) FROM trace); END';
CREATE FUNCTION go_east() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN SET LOCAL TIME ZONE 'Asia/Tokyo'; RETURN 1; END $$
"""
LOOP = """
CREATE OR REPLACE FUNCTION looped(count INT) RETURNS TEXT LANGUAGE plpgsql AS $$
DECLARE x BIGINT; d NUMERIC := 1; t TEXT; r RECORD; at TIMESTAMPTZ := '2020-01-01 20:00Z'; seen TEXT := '';
BEGIN
    FOR i IN 1..count LOOP {}; seen := seen || concat_ws(',', x, t, FOUND::text) || ' '; END LOOP;
    RETURN seen || (SELECT calls FROM trace);
END $$"""
PLANNED_ONCE = [
    "SELECT sum(id) INTO x FROM item WHERE kind = i",
    "SELECT a.name INTO t FROM item a JOIN item b ON b.id = a.kind WHERE b.id = i ORDER BY a.id DESC LIMIT 1",
    "x := nullif(i % 3, 0); SELECT count(*) INTO x FROM item WHERE kind IS DISTINCT FROM x",
    "t := 'n' || i * 3; IF EXISTS (SELECT 1 FROM item WHERE name = t) THEN x := i; END IF",
    "FOR r IN SELECT id FROM item WHERE kind = i ORDER BY id LOOP x := r.id + i; END LOOP",
    "x := i::numeric / 4",
    "UPDATE item SET price = price + i WHERE kind = i % 10 AND id <= 10 RETURNING price INTO t",
    "INSERT INTO item (id, name, parent) VALUES (100 + i, to_char(i, '000'), i) RETURNING name INTO t",
    "INSERT INTO item (id, kind) VALUES (i * 3, i) ON CONFLICT (id) DO UPDATE SET kind = item.kind + i",
    "DELETE FROM item WHERE kind = i; GET DIAGNOSTICS x = ROW_COUNT",
    "BEGIN UPDATE item SET parent = i * 5 WHERE id = i; x := i; EXCEPTION WHEN foreign_key_violation THEN x := 0; END",
    "BEGIN UPDATE item SET name = 'n' || i * 5 WHERE id = i; x := i; EXCEPTION WHEN unique_violation THEN x := 0; END",
    "x := fib(nullif(i % 8, 0))",
    "x := noted(i) * 100 + noted(noted(i + 1) + 1)",
    "t := i % 2 = 0 AND noted(i) > 10 OR noted(-i) < -5",
    "x := coalesce(nullif(i % 3, 0), noted(nullif(i % 2, 0)), noted(9))",
    "x := CASE WHEN i % 2 = 0 THEN 0 WHEN noted(i) > 9 THEN noted(100 / (i % 2)) ELSE noted(7) END",
    "x := twice(i) + noted(twice(i))",
    "PERFORM touch(i); PERFORM touch(step => i, n => 1)",
]
OTHERS = [
    "t := at::date; IF i = 9 THEN x := go_east(); END IF",
    "BEGIN x := go_east(); t := at::date; x := 1 / (i % 2); EXCEPTION WHEN OTHERS THEN t := t || at::date; END",
    "d := d + CASE WHEN i = 5 THEN 0.25 ELSE 1.00 END; x := d * 4",
    "IF i < 9 THEN SELECT 1 AS a, 2 AS b INTO r; ELSE SELECT 3 AS b, 4 AS a INTO r; END IF; x := r.a + i",
    "IF i > 3 THEN IF i % 2 = 0 THEN CONTINUE WHEN i < 9; x := i; END IF; x := x + 1; EXIT WHEN i > 20; END IF",
    "BEGIN x := 2147483640 + i; EXCEPTION WHEN numeric_value_out_of_range THEN t := SQLSTATE; END",
    "BEGIN SELECT id / (i % 2) INTO x FROM item WHERE kind = 1 AND id < 5; EXCEPTION WHEN OTHERS THEN x := 0; END",
    "SELECT count(*) INTO x FROM item WHERE kind = 1; IF i = 9 THEN TRUNCATE item; END IF",
    "x := CASE noted(i % 2) WHEN 1 THEN noted(5) END",
    "x := twice(noted(i)) + either(i % 2 = 0, 0, noted(10 / (i % 2)))",
    "t := traced() || ' ' || noted(i) || ' ' || traced()",
]


@pytest.fixture(scope="module")
def pair(pg_cluster, server):
    options = "-c picodata.autocommit_before_ddl=off"
    with pg.connect(pg_cluster[0], options=options) as ours, server.connect("plans") as theirs:
        pg_text.register(ours.adapters)
        for db in ours, theirs:
            db.execute(SCHEMA)
        yield ours, theirs


def run_and_undo(db):
    with db.transaction(force_rollback=True):
        return value(db, "SELECT looped(30)"), db.execute("TABLE item ORDER BY id").fetchall()


def compilations(db):
    return value(db, "SELECT sum(compilations) FROM _pico_statement WHERE text ILIKE 'SELECT looped%'") or 0


@pytest.mark.parametrize("body", PLANNED_ONCE + OTHERS)
def test_a_loop_has_the_results_of_postgresql(pair, body):
    ours, theirs = pair
    for db in pair:
        db.execute(LOOP.format(body))
    before = compilations(ours)
    assert run_and_undo(ours) == run_and_undo(theirs)
    if body in PLANNED_ONCE:
        assert 0 < compilations(ours) - before < 15


@pytest.mark.parametrize("privilege", ["SELECT ON item", "EXECUTE ON FUNCTION fib"])
def test_a_cached_plan_needs_the_privileges_of_each_caller(pg_cluster, pair, privilege):
    admin, _ = pair
    admin.execute(LOOP.format("SELECT max(id) INTO x FROM item WHERE kind = i; x := fib(i)"))
    admin.execute("CREATE USER IF NOT EXISTS caller PASSWORD 'long enough'")
    admin.execute("GRANT SELECT ON item, trace TO caller; GRANT EXECUTE ON FUNCTION fib, looped TO caller")
    with pg.connect(pg_cluster[0], user="caller", password="long enough") as caller:
        right = value(admin, "SELECT looped(3)")
        assert value(caller, "SELECT looped(3)") == right
        admin.execute(f"REVOKE {privilege} FROM caller, PUBLIC")
        assert value(admin, "SELECT looped(3)") == right
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            caller.execute("SELECT looped(3)")


RESULTS = {
    "smallint": "7",
    "bigint": "7",
    "real": "1.1",
    "float8": "1.1",
    "numeric": "1.5",
    "numeric(5,2)": "1.5",
    "boolean": "t",
    "text": "a",
    "varchar(3)": "a",
    "char(3)": "a",
    "bytea": "ab",
    "uuid": "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11",
    "date": "2020-01-02",
    "time": "10:00",
    "timestamp": "2020-01-02 10:00",
    "timestamptz": "2020-01-02 10:00+03",
    "interval": "1 mon 2 days 03:00",
    "json": '{"b":1, "a":2}',
    "jsonb": '{"b":1, "a":2}',
    "inet": "10.0.0.1/8",
    "bit(3)": "101",
    "int[]": "{1,NULL}",
    "real[]": "{1.1}",
    "uuid[]": "{A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11}",
    "date[]": "{2020-01-02}",
    "numeric[]": "{1.5}",
    "void": None,
}


@pytest.mark.parametrize("ty", RESULTS)
def test_a_call_by_itself_returns_what_it_does_in_a_query(pg_cluster, conn, ty):
    body = f"RETURN v::{ty};" if RESULTS[ty] else ""
    conn.execute("DROP FUNCTION IF EXISTS echo")
    conn.execute(f"CREATE FUNCTION echo(v TEXT) RETURNS {ty} LANGUAGE plpgsql AS $$ BEGIN {body} END $$")
    for argument in f"'{RESULTS[ty]}'", "NULL":
        alone, in_query = f"SELECT echo({argument})", f"SELECT echo({argument}) WHERE true"
        assert pg_cluster[0].call("sql", alone) == pg_cluster[0].call("sql", in_query)
        for binary in False, True:
            results = [conn.execute(text, binary=binary).pgresult for text in (alone, in_query)]
            assert len({(it.fname(0), it.ftype(0), it.get_value(0, 0)) for it in results}) == 1


def test_updates_by_key_that_fire_a_trigger_share_only_equal_assignments(pair):
    setup = """CREATE TABLE stamped (id INT PRIMARY KEY, a INT, b INT, day TEXT, at TIMESTAMPTZ);
        INSERT INTO stamped VALUES (1, 1, 1, '', '2020-01-01 20:00Z');
        CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
        CREATE TRIGGER pass BEFORE UPDATE ON stamped FOR EACH ROW EXECUTE FUNCTION pass()"""
    changes = ["a = a + 1, b = 5", "a = a + 1, b = 6", "a = 9, b = a + 1", "a = a + 2", "day = at::date::text"]

    def rows(db):
        db.execute(setup)
        for zone in "Asia/Tokyo", "UTC":
            db.execute(f"SET TIME ZONE '{zone}'")
            for change in changes:
                yield db.execute(f"UPDATE stamped SET {change} WHERE id = 1 RETURNING a, b, day").fetchall()

    assert list(rows(pair[0])) == list(rows(pair[1]))


def test_an_argument_is_printed_in_the_style_of_the_session(pair):
    def in_iso_style(db):
        with db.transaction(force_rollback=True):
            db.execute("SET LOCAL IntervalStyle = iso_8601")
            return value(db, "SELECT looped(1)")

    for db in pair:
        db.execute(LOOP.format("x := noted(length((at - at)::text))"))
    assert in_iso_style(pair[0]) == in_iso_style(pair[1])
