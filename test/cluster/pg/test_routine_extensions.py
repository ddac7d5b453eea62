"""Defaults that call interpreted functions, parameters of row types and SESSION_USER: privileges, COPY, dumps, backups
and formats. Their SQL is tested in test/sql."""

import subprocess

import psycopg
import pytest

from harness import cli, pg
from harness.backups import back_up, fail, succeed
from harness.errors import expect_error
from harness.programs import user

ISSUED = "CREATE TABLE issued (id SERIAL PRIMARY KEY)"
NEW_CODE = """CREATE FUNCTION new_code() RETURNS TEXT LANGUAGE plpgsql SECURITY DEFINER AS $$ DECLARE n INT; BEGIN
    INSERT INTO public.issued DEFAULT VALUES RETURNING id INTO n; RETURN 'c' || n; END $$"""
DOCS = "CREATE TABLE docs (id INT PRIMARY KEY, code TEXT NOT NULL DEFAULT new_code())"
LABEL = "CREATE FUNCTION label(d docs) RETURNS TEXT LANGUAGE sql AS 'SELECT d.id || d.code'"
UNCHANGED = "CREATE TRIGGER t BEFORE UPDATE ON docs FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"


@pytest.fixture
def db(pg_cluster):
    for statement in [ISSUED, NEW_CODE, DOCS, LABEL, UNCHANGED]:
        pg_cluster[0].sql(statement)
    yield pg_cluster[0]
    pg_cluster[0].sql("DROP TABLE docs, issued CASCADE")
    pg_cluster[0].sql("DROP FUNCTION new_code")


def test_only_a_writer_that_takes_the_default_needs_its_function(db):
    db.sql("REVOKE EXECUTE ON FUNCTION new_code FROM PUBLIC")
    ann = user(db, "ann", "INSERT ON docs")
    ann.sql("INSERT INTO docs VALUES (1, 'own')")
    assert "new_code" in expect_error("ACCESS_DENIED", ann.sql, "INSERT INTO docs (id) VALUES (2)")
    db.sql("GRANT EXECUTE ON FUNCTION new_code TO ann")
    ann.sql("INSERT INTO docs (id) VALUES (2)")
    assert db.sql("SELECT label(docs) FROM docs ORDER BY id") == [["1own"], ["2c1"]]


def test_copy_takes_the_default_and_other_writers_are_refused(db):
    with pg.connect(db) as connection:
        with connection.cursor().copy("COPY docs (id) FROM STDIN") as stream:
            stream.write("1\n2\n3\n")
        with pytest.raises(psycopg.errors.UniqueViolation), connection.cursor().copy("COPY docs (id) FROM STDIN") as it:
            it.write("4\n1\n")
        assert connection.execute("SELECT label(d) FROM docs d WHERE id = %s", [3]).fetchall() == [("3c3",)]
    assert "code" in expect_error("UNSUPPORTED", db.call, "crud.insert_object", "docs", {"id": 9})
    assert db.sql("SELECT (SELECT count(*) FROM docs), count(*) FROM issued") == [[3, 3]]


def test_a_dump_restores_the_default_the_row_parameter_and_the_built_in_trigger(db):
    dump = subprocess.run(["pg_dump", "-w"], env=pg.environment(db), capture_output=True, text=True, check=True).stdout
    db.sql("DROP TABLE docs, issued CASCADE")
    db.sql("DROP FUNCTION new_code")
    done = pg.psql(db, "-v", "ON_ERROR_STOP=1", input=dump)
    assert done.returncode == 0, done.stderr
    assert db.sql("INSERT INTO docs (id) VALUES (1) RETURNING label(docs)") == [["1c1"]]
    assert db.sql("UPDATE docs SET code = 'c1'") == 0


def test_the_restore_of_a_table_needs_the_function_of_its_default(db, factory, tmp_path):
    back_up(db, tmp_path / "backup")
    other = factory.cluster(1).start()[0]
    restore = ["restore", tmp_path / "backup", cli.address(other), "--table", "docs"]
    assert 'needs function "new_code"' in fail(*restore)
    other.sql(ISSUED)
    other.sql(NEW_CODE)
    succeed(*restore)
    assert other.sql("INSERT INTO docs (id) VALUES (1) RETURNING code") == [["c1"]]
    assert other.sql("UPDATE docs SET code = 'c1'") == 0


def test_session_user_is_the_client_in_nested_definer_functions_and_in_execute(db):
    define = "CREATE FUNCTION {}() RETURNS TEXT LANGUAGE plpgsql SECURITY DEFINER AS $$ DECLARE n TEXT; BEGIN {} END $$"
    db.sql(define.format("who", "EXECUTE 'SELECT session_user || current_user' INTO n; RETURN n || session_user;"))
    db.sql(define.format("nested", "RETURN who();"))
    db.sql(define.format("granting", "EXECUTE 'GRANT SELECT ON docs TO SESSION_USER'; RETURN n;"))
    bob = user(db, "bob", "EXECUTE ON FUNCTION nested", "EXECUTE ON FUNCTION granting")
    assert bob.sql("SELECT nested()") == [["bobadminbob"]]
    assert "SESSION_USER" in expect_error("UNSUPPORTED", bob.sql, "SELECT granting()")


def test_asserts_can_be_switched_off(conn):
    conn.execute("SET plpgsql.check_asserts = false")
    conn.execute("DO $$ BEGIN ASSERT 1 / 0 = 1; END $$")
    conn.execute("RESET plpgsql.check_asserts")
    with pytest.raises(psycopg.errors.AssertFailure):
        conn.execute("DO $$ BEGIN ASSERT false; END $$")


def test_they_wait_for_format_14(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "13"}).start()[0]
    db.sql(NEW_CODE)
    expect_error("NOT_READY", db.sql, DOCS)
    db.sql("CREATE TABLE docs (id INT PRIMARY KEY, code TEXT)")
    for statement in ["ALTER TABLE docs ALTER code SET DEFAULT new_code()", LABEL, UNCHANGED]:
        expect_error("NOT_READY", db.sql, statement)
