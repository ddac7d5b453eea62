"""Stored SQL follows the renames of the types that it casts to. Views also follow those of their functions, and of the
objects that they name in strings."""

import subprocess

import pytest

from harness import pg
from migrations.sessions import connect, sqlstate
from migrations.side_by_side import compare, in_both_modes
from pg.waits import value

TYPES = """CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad')
CREATE DOMAIN score AS int CHECK (VALUE > 0)
CREATE DOMAIN cheer AS mood DEFAULT 'glad'::mood CHECK (VALUE <> 'sad'::mood)
CREATE TABLE t (id int PRIMARY KEY, m mood DEFAULT 'ok'::mood CHECK (m < 'glad'::mood OR id > 1), c cheer, mood text)
ALTER TABLE t ADD is_sad bool GENERATED ALWAYS AS (m = ANY (ARRAY['sad']::mood[])) STORED
CREATE UNIQUE INDEX one_sad ON t (mood) WHERE m = CAST('sad' AS mood)
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.mood := NEW.id; RETURN NEW; END'
CREATE TRIGGER marks BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.m = 'glad'::mood) EXECUTE FUNCTION mark()
CREATE FUNCTION told(m mood DEFAULT least('ok'::mood, 'glad')) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN m; END'
INSERT INTO t (id, m, mood) VALUES (1, 'sad', 'ok'), (2, 'glad', 'x')
CREATE VIEW casts AS SELECT 'ok'::mood, id::score AS s, '{sad}'::mood[] AS a, 'mood' AS word FROM t WHERE mood <> 'x'
CREATE VIEW defined AS SELECT * FROM json_to_record('{"m": "glad"}') AS r (m mood) WHERE m > 'ok'

ALTER TYPE mood RENAME TO "Old Mood"
ALTER DOMAIN score RENAME TO grade
CREATE TYPE mood AS ENUM ('other')
ALTER TYPE "Old Mood" RENAME TO feeling
DROP TYPE mood

INSERT INTO t (id, m, mood) VALUES (3, 'sad', 'ok') -- 23505
UPDATE t SET m = 'glad' WHERE id = 1 -- 23514
INSERT INTO t (id, c) VALUES (3, 'sad') -- 23514
INSERT INTO t (id, m) VALUES (3, DEFAULT), (4, 'glad'), (5, 'sad')
INSERT INTO t (id, m, mood) VALUES (6, 'sad', 'ok') ON CONFLICT (mood) WHERE m = 'sad'::feeling DO NOTHING
SELECT told(), pg_typeof(mood)::text FROM casts
DROP TYPE feeling -- 2BP01"""

FUNCTIONS = """CREATE TABLE t (id int PRIMARY KEY, twice int)
INSERT INTO t VALUES (1, 5), (2, 6)
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT n * 2'
CREATE FUNCTION twice(n text) RETURNS text LANGUAGE sql AS 'SELECT n || n'
CREATE FUNCTION upto(n int) RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN NEXT n; RETURN NEXT 0; END'
CREATE FUNCTION plus(a int, b int) RETURNS int LANGUAGE sql AS 'SELECT a + b'
CREATE AGGREGATE total(int) (sfunc = plus, stype = int, initcond = '0')
CREATE VIEW numbers AS SELECT twice(n => twice(twice)), upper('a') FROM t
CREATE VIEW strings AS SELECT twice(id::text) FROM t
CREATE VIEW tables AS SELECT upto, upto.upto AS again, n, upto(id) AS listed FROM t, upto(id), LATERAL upto(1) n
CREATE VIEW groups AS SELECT total(id) FILTER (WHERE id > 1) FROM t

ALTER FUNCTION twice(int) RENAME TO upper
ALTER FUNCTION twice(text) RENAME TO "Twice"
ALTER FUNCTION upto RENAME TO twice
ALTER AGGREGATE total(int) RENAME TO summed
CREATE FUNCTION upto(n int) RETURNS SETOF int LANGUAGE sql AS 'SELECT 99'

DROP FUNCTION upto
DROP FUNCTION twice -- 2BP01
DROP FUNCTION "Twice" CASCADE"""

STRINGS = """CREATE TABLE t (id int PRIMARY KEY)
CREATE TYPE mood AS ENUM ('sad', 'ok')
CREATE SEQUENCE ids
CREATE FUNCTION f(n int) RETURNS int LANGUAGE sql AS 'SELECT n'
INSERT INTO t VALUES (nextval('ids'))
CREATE VIEW reader AS SELECT 't'::regclass::text, id, 't' AS word, currval('ids') FROM t
CREATE VIEW names AS SELECT CAST('side.t' AS regclass)::text AS t, 'reader'::regclass::text AS v
CREATE VIEW types AS SELECT 'mood[]'::regtype::text, enumlabel::text FROM pg_enum WHERE enumtypid = 'mood'::regtype
CREATE VIEW functions AS SELECT 'f'::regproc::text AS a, 'f(int)'::regprocedure::text AS b

ALTER TABLE t RENAME TO u
ALTER VIEW reader RENAME TO other
ALTER SEQUENCE ids RENAME TO numbers
ALTER TYPE mood RENAME TO "Old [Mood]"
ALTER FUNCTION f RENAME TO g
CREATE TABLE t (id int PRIMARY KEY)
CREATE TYPE mood AS ENUM ('new')

SET search_path = public, side
TABLE names"""

SCHEMA = """DROP SCHEMA IF EXISTS kinds, sorts CASCADE
CREATE SCHEMA kinds
CREATE TYPE kinds.mood AS ENUM ('sad', 'ok')
CREATE TYPE kinds.size AS ENUM ('small', 'large')
CREATE TABLE t (id int PRIMARY KEY, s text, m kinds.mood DEFAULT 'ok'::kinds.mood)
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.s := NEW.id; RETURN NEW; END'
CREATE TRIGGER marks BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.s::kinds.size > 'small') EXECUTE FUNCTION mark()
CREATE VIEW v AS SELECT 'ok'::kinds.mood::text || 'kinds.size'::regtype::text AS both

ALTER SCHEMA kinds RENAME TO sorts

INSERT INTO t (id, s) VALUES (1, 'small'), (2, 'large')
DROP TYPE sorts.size -- 2BP01"""


@pytest.mark.sampled(every=3)
@in_both_modes
@pytest.mark.parametrize("script", [TYPES, FUNCTIONS, STRINGS, SCHEMA], ids=["types", "functions", "strings", "schema"])
def test_definitions_keep_their_meaning(cluster, server, script, in_transaction):
    compare(cluster, server, script, in_transaction)


def test_a_dump_has_the_new_names(cluster, server):
    compare(cluster, server, TYPES, in_transaction=False)
    options = ["pg_dump", "-w", "--no-owner", "--no-privileges", "--schema=side", "--inserts"]
    dump = subprocess.run(options, env=pg.environment(cluster[0]), capture_output=True, check=True).stdout
    with server.connect() as theirs:
        rows = theirs.execute("TABLE side.casts").fetchall()
        theirs.execute("DROP SCHEMA side CASCADE")
        psql = ["psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", "-h", theirs.info.host, "-U", theirs.info.user]
        done = subprocess.run(psql, input=dump, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        assert sorted(theirs.execute("TABLE side.casts")) == sorted(rows)


def test_views_of_iproto_follow_a_move_to_another_schema(cluster, sessions):
    db = cluster[0]
    db.sql("CREATE SCHEMA moved")
    db.sql("CREATE TYPE size AS ENUM ('small', 'large')")
    db.sql("CREATE FUNCTION pair(n INT) RETURNS SETOF INT LANGUAGE sql AS 'VALUES (n), (-n)'")
    db.sql("CREATE FUNCTION half(n INT) RETURNS INT LANGUAGE sql AS 'SELECT n / 2'")
    db.sql("CREATE VIEW sized AS SELECT 'large'::size > 'small', half(pair) FROM pair(4)")
    for name in "TYPE size", "FUNCTION pair", "FUNCTION half":
        db.sql(f"ALTER {name} SET SCHEMA moved")
    assert db.sql("SELECT * FROM sized ORDER BY half") == [[True, -2], [True, 2]]
    assert sorted(sessions[1].execute("TABLE sized")) == [(True, -2), (True, 2)]


def test_a_cast_that_is_written_as_a_call_follows_its_type(sessions):
    db = sessions[0]
    db.execute("CREATE TYPE tone AS ENUM ('low', 'high'); CREATE DOMAIN pitch AS int")
    db.execute("CREATE VIEW called AS SELECT tone('high') > 'low' AS is_above, pitch(1)")
    db.execute("ALTER TYPE tone RENAME TO note; ALTER DOMAIN pitch RENAME TO height")
    assert db.execute("SELECT is_above, pitch FROM called").fetchall() == [(True, 1)]


def test_a_view_that_calls_two_overloads_refuses_their_rename(sessions):
    db = sessions[0]
    for type_ in "int", "text":
        db.execute(f"CREATE FUNCTION kind(n {type_}) RETURNS text LANGUAGE sql AS $$ SELECT '{type_}' $$")
    db.execute("CREATE FUNCTION sort(n bigint) RETURNS text LANGUAGE sql AS $$ SELECT 'bigint' $$")
    db.execute("CREATE VIEW kinds AS SELECT kind(1) || kind('a'::text) || sort(1)")
    for change in "kind(int) RENAME TO other", "sort RENAME TO kind":
        assert sqlstate(db, f"ALTER FUNCTION {change}") == "2BP01"
    assert value(db, "TABLE kinds") == "inttextbigint"


@pytest.mark.parametrize("kind", ["TYPE", "FUNCTION"])
def test_a_view_that_is_created_during_an_open_rename_stays_usable(cluster, sessions, kind):
    renamer, other = sessions[:2]
    renamer.execute("DROP SCHEMA IF EXISTS racing CASCADE; CREATE SCHEMA racing")
    renamer.execute("CREATE TYPE racing.old AS ENUM ('a')")
    renamer.execute("CREATE FUNCTION racing.old(n int) RETURNS int LANGUAGE sql AS 'SELECT n'")
    renamer.execute(f"BEGIN; ALTER {kind} racing.old RENAME TO new")
    other.execute("SET lock_timeout = '200ms'")
    created = sqlstate(other, "CREATE VIEW racing.v AS SELECT 'a'::racing.old::text || racing.old(1)")
    committed = sqlstate(renamer, "COMMIT")
    assert not created or not committed
    with connect(cluster[2]) as reader:
        assert created or value(reader, "TABLE racing.v") == "a1"


def test_views_with_one_text_keep_their_own_overloads(sessions):
    db = sessions[0]
    for type_ in "bigint", "int":
        db.execute(f"CREATE FUNCTION width(n {type_}) RETURNS text LANGUAGE sql AS $$ SELECT '{type_}' $$")
        db.execute(f"CREATE VIEW of_{type_} AS SELECT width(1)")
    assert sqlstate(db, "ALTER FUNCTION width(int) RENAME TO breadth") == "2BP01"
    assert [value(db, "TABLE of_bigint"), value(db, "TABLE of_int")] == ["bigint", "int"]
