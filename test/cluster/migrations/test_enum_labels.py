"""RENAME VALUE changes a label wherever it is a value of its enum, and nowhere else."""

import concurrent.futures
import itertools

import pytest

from harness import pg
from migrations.sessions import sqlstate
from migrations.side_by_side import compare, in_both_modes

SCRIPTS = {
    "rows": """
        CREATE TABLE p (s door PRIMARY KEY)
        CREATE TABLE c (id int, s door DEFAULT 'open' REFERENCES p, many door[] DEFAULT '{open,NULL,shut}', note text)
        CREATE INDEX by_s ON c (s)
        INSERT INTO p VALUES ('open'), ('shut')
        INSERT INTO c (id, note) SELECT g, 'open' FROM generate_series(1, 20) g
        ALTER TABLE c ADD late door NOT NULL DEFAULT 'open'

        INSERT INTO c VALUES (21, 'shut', NULL), (22, 'open', '{}'), (23, NULL, '{open}')
        ALTER TYPE door RENAME VALUE 'none' TO 'x' -- 22023
        ALTER TYPE door RENAME VALUE 'open' TO 'shut' -- 42710
        ALTER TYPE door RENAME VALUE 'open' TO 'wide, isn''t it'
        ALTER TYPE door RENAME VALUE 'shut' TO 'open'

        INSERT INTO c (id) VALUES (30)
        INSERT INTO c VALUES (31, 'shut') -- 22P02
        INSERT INTO p VALUES ('open') -- 23505
        DELETE FROM p WHERE s = 'open' -- 23503
        SELECT id FROM c WHERE s = 'open'
        SELECT min(s), max(s), enum_range(NULL::door) FROM c""",
    "expressions": """
        CREATE TABLE p (id int PRIMARY KEY, is_open bool GENERATED ALWAYS AS (s = 'open') STORED, s door, note text)
        ALTER TABLE p ADD CHECK (s IN ('open', 'shut') AND note <> 'open'), ADD CHECK (s <> 'open'::door OR id < 50)
        ALTER TABLE p ADD many door[] DEFAULT ARRAY['open'::door] CHECK (many <@ '{open,shut}')
        ALTER TABLE p ADD CHECK (s = ANY (ARRAY['open'::door, 'shut'::door]))
        ALTER TABLE p ALTER s SET DEFAULT CASE WHEN random() < 2 THEN 'open'::door END
        CREATE UNIQUE INDEX once ON p (note) WHERE s = 'open'
        CREATE INDEX filled ON p (coalesce(s, 'open'))
        INSERT INTO p (id, s, note) VALUES (1, 'open', 'a'), (2, 'shut', 'a'), (3, NULL, 'a')

        ALTER TYPE door RENAME VALUE 'open' TO 'ajar'

        INSERT INTO p (id, note) VALUES (4, 'ajar')
        INSERT INTO p (id, note) VALUES (5, 'open') -- 23514
        INSERT INTO p (id, note) VALUES (50, 'b') -- 23514
        INSERT INTO p (id, note) VALUES (5, 'a') -- 23505
        INSERT INTO p (id, note) VALUES (5, 'a') ON CONFLICT (note) WHERE s = 'ajar' DO NOTHING
        SELECT id FROM p WHERE coalesce(s, 'ajar') = 'ajar'
        SELECT pg_get_indexdef('once'::regclass) LIKE '%ajar%'
        ALTER TABLE p ALTER note TYPE varchar(9)""",
    "other_objects": """
        CREATE DOMAIN usable AS door DEFAULT 'open' CHECK (VALUE IN ('open', 'shut'))
        CREATE TABLE p (id int PRIMARY KEY, s door, d usable, note text)
        CREATE VIEW v AS SELECT id, s AS state, 'open' AS word FROM p WHERE s = 'open' OR note = 'open'
        CREATE VIEW w AS SELECT jsonb_build_object('open', count(*) FILTER (WHERE state <= 'open')) FROM v
        CREATE VIEW x AS SELECT CASE s WHEN 'open' THEN 'open' END a, s::text = 'open' b, nullif(s, 'open') FROM p
        CREATE VIEW y AS SELECT 'open'::door AS s UNION ALL SELECT 'open'
        CREATE FUNCTION f(s door DEFAULT 'open') RETURNS text LANGUAGE sql AS 'SELECT s::text'
        CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.note = 'seen'; RETURN NEW; END $$
        INSERT INTO p (id, s, note) VALUES (1, 'open', 'a'), (2, 'shut', 'open'), (3, 'shut', 'ajar')
        CREATE TRIGGER mark BEFORE INSERT ON p FOR EACH ROW WHEN (NEW.s = 'open') EXECUTE FUNCTION mark()
        CREATE TEMP TABLE scratch AS SELECT s FROM p

        ALTER TYPE door RENAME VALUE 'open' TO 'ajar'

        INSERT INTO p VALUES (4, 'ajar')
        INSERT INTO p VALUES (5, 'ajar', 'gone') -- 23514
        ALTER TABLE p ADD other usable
        SELECT s, f() FROM scratch
        DROP TABLE scratch""",
}


@pytest.mark.sampled(every=3)
@in_both_modes
@pytest.mark.parametrize("name", SCRIPTS)
def test_a_renamed_label_has_postgresqls_results(cluster, server, name, in_transaction):
    compare(cluster, server, "CREATE TYPE door AS ENUM ('open', 'shut', 'gone')" + SCRIPTS[name], in_transaction)


@pytest.fixture
def db(sessions):
    sessions[0].execute("DROP TYPE IF EXISTS e; CREATE TYPE e AS ENUM ('a', 'b')")
    return sessions[0]


def test_one_batch_can_exchange_labels(cluster, db):
    db.execute("ALTER TABLE t ADD old e DEFAULT 'a'")
    renames = "".join(f"ALTER TYPE e RENAME VALUE '{old}' TO '{new}';" for old, new in ["ax", "ba", "xb"])
    cluster[0].sql(f"ALTER TABLE t ADD new e DEFAULT 'a'; {renames} ALTER TABLE t ADD last e DEFAULT 'a'")
    assert db.execute("SELECT DISTINCT old, new, last FROM t").fetchall() == [("b", "b", "a")]


def test_the_owner_of_an_enum_needs_no_privilege_on_its_tables(cluster, db):
    db.execute("ALTER TABLE t ADD s e DEFAULT 'a' CHECK (s = 'a'); CREATE VIEW v AS SELECT s FROM t WHERE s = 'a'")
    db.execute("CREATE USER ann PASSWORD 'ann-secret'")
    with pg.connect(cluster[0], user="ann", password="ann-secret") as ann:
        assert sqlstate(ann, "ALTER TYPE e RENAME VALUE 'a' TO 'c'") == "42501"
        db.execute("ALTER TYPE e OWNER TO ann")
        ann.execute("ALTER TYPE e RENAME VALUE 'a' TO 'c'")
    assert db.execute("SELECT DISTINCT s FROM v").fetchall() == [("c",)]


@pytest.mark.parametrize("rest", [") USING vinyl", ") DISTRIBUTED GLOBALLY", "DEFAULT left('a', (random() + 1)::int))"])
def test_what_cannot_follow_the_label_refuses_its_rename(db, rest):
    db.execute(f"CREATE TABLE w (id INT PRIMARY KEY, s e {rest}")
    assert sqlstate(db, "ALTER TYPE e RENAME VALUE 'a' TO 'c'") == "0A000"


def test_no_concurrent_write_keeps_an_old_label(db, sessions):
    db.execute("ALTER TABLE t ADD s e DEFAULT 'a'")

    def rename():
        for old, new in itertools.pairwise("acdefg"):
            db.execute(f"ALTER TYPE e RENAME VALUE '{old}' TO '{new}'")

    with concurrent.futures.ThreadPoolExecutor() as pool:
        renamed, count = pool.submit(rename), 20
        while not renamed.done():
            count += 1
            sessions[1].execute("INSERT INTO t VALUES (%s)", [count])
        renamed.result()
    assert db.execute("SELECT s::text, count(*) FROM t GROUP BY 1").fetchall() == [("g", count)]


@pytest.mark.parametrize("schema", ["public", "elsewhere"])
@pytest.mark.parametrize("body", ["RETURN x = 'a'", "BEGIN ATOMIC SELECT x = ANY ('{a}'::e[]); END"])
def test_a_label_in_the_body_of_an_sql_routine_refuses_its_rename(db, schema, body):
    db.execute("BEGIN; CREATE SCHEMA elsewhere")
    db.execute(f"CREATE FUNCTION {schema}.is_first() RETURNS bool RETURN true")
    db.execute(f"CREATE FUNCTION {schema}.is_first(x e) RETURNS bool {body}")
    db.execute("ALTER TYPE e RENAME VALUE 'b' TO 'd'")
    assert sqlstate(db, "ALTER TYPE e RENAME VALUE 'a' TO 'c'") == "0A000"
    db.execute("ROLLBACK")


@pytest.mark.parametrize("cast", ["'a'::e", "CAST('a' AS public.E)", "('{a}'::e[])[1]"])
def test_a_cast_in_a_standard_body_is_a_use_of_the_label(db, cast):
    db.execute(f"BEGIN; CREATE FUNCTION first_label() RETURNS text RETURN ({cast})::text")
    db.execute("ALTER TYPE e RENAME VALUE 'b' TO 'd'")
    assert sqlstate(db, "ALTER TYPE e RENAME VALUE 'a' TO 'c'") == "0A000"
    db.execute("ROLLBACK")


def test_a_quoted_body_keeps_its_text(db):
    db.execute("BEGIN; CREATE FUNCTION is_a(x e) RETURNS bool LANGUAGE sql AS $$ SELECT x = 'a' $$")
    db.execute("ALTER TYPE e RENAME VALUE 'a' TO 'c'; ALTER TYPE e RENAME VALUE 'b' TO 'a'")
    assert db.execute("SELECT is_a('c'), is_a('a')").fetchall() == [(False, True)]
    db.execute("ROLLBACK")
