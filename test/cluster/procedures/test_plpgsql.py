"""PL/pgSQL on a cluster: its limits, its transactions, and bodies that outlive changes of their tables."""

import pytest

from harness.errors import error_of, expect_error


@pytest.fixture(scope="module")
def db(cluster):
    cluster[0].sql("CREATE TABLE tick (id INT PRIMARY KEY)")
    return cluster[0]


def test_a_value_that_doubles_in_a_loop_is_an_error_that_writes_nothing(db):
    body = "DECLARE s TEXT := repeat('x', 1000000); BEGIN INSERT INTO tick VALUES (-1); LOOP s := s || s; END LOOP; END"
    expect_error("LIMIT_EXCEEDED", db.sql, f"DO $$ {body} $$")
    assert db.sql("SELECT id FROM tick WHERE id < 0") == []


@pytest.mark.parametrize(
    ("declaration", "step"),
    [
        ("JSONB := jsonb_build_array(repeat('x', 9000000))", "jsonb_build_array(v, v, v, v, v, v, v, v)"),
        ("JSON := json_build_array(repeat('x', 9000000))", "json_build_array(v, v, v, v, v, v, v, v)"),
        ("JSONB := '[0]'", "jsonb_build_array(v)"),
        ("BYTEA := convert_to(repeat('x', 9000000), 'UTF8')", "v || v || v || v || v || v || v || v"),
        ("INT[] := array_fill(1, ARRAY[300000])", "v || v"),
        ("TEXT := ''", "v || repeat('x', 5000000)"),
        ("INT[] := '{}'", "v || array_fill(1, ARRAY[350000])"),
    ],
)
def test_a_growing_value_of_any_type_reaches_a_limit_and_writes_nothing(db, declaration, step):
    body = f"DECLARE v {declaration}; BEGIN INSERT INTO tick VALUES (-1); LOOP v := {step}; END LOOP; END"
    expect_error("LIMIT_EXCEEDED", lambda: db.sql(f"DO $$ {body} $$", timeout=120))
    assert db.sql("SELECT id FROM tick WHERE id < 0") == []


def test_the_error_for_deep_json_names_the_limit(db):
    for name in ("json", "jsonb"):
        assert "128 levels" in error_of(db.sql, f"SELECT (repeat('[', 200) || repeat(']', 200))::{name}").message


def test_an_endless_loop_ends_at_the_timeout_and_writes_nothing(db):
    body = "BEGIN INSERT INTO tick VALUES (-2); LOOP BEGIN NULL; EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; END"
    expect_error("TIMEOUT", lambda: db.sql(f"DO $$ {body} $$", timeout=1))
    assert db.sql("SELECT id FROM tick WHERE id < 0") == []


def test_endless_recursion_is_an_error_that_writes_nothing(db):
    body = "BEGIN INSERT INTO tick VALUES (n); RETURN deeper(n - 1); END"
    db.sql(f"CREATE FUNCTION deeper(n INT) RETURNS INT LANGUAGE plpgsql AS $$ {body} $$")
    assert "stack depth limit exceeded" in error_of(db.sql, "SELECT deeper(-10)").message
    assert db.sql("SELECT id FROM tick WHERE id < 0") == []


def test_format_12_refuses_the_procedures_that_older_instances_cannot_run(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "12"}).start()[0]
    db.sql("CREATE TABLE tock (id INT PRIMARY KEY)")
    create = "CREATE OR REPLACE PROCEDURE p(n INT) LANGUAGE plpgsql AS $$ {} $$".format
    db.sql(create("DECLARE m INT := n; BEGIN IF m > 0 THEN INSERT INTO tock VALUES (p.m); END IF; END"))
    for body in [
        "BEGIN LOOP EXIT; END LOOP; END",
        "BEGIN RAISE NOTICE 'x'; END",
        "<<top>> BEGIN NULL; END",
        "DECLARE m ALIAS FOR $1; BEGIN NULL; END",
        "DECLARE n INT; BEGIN NULL; END",
        "BEGIN n := count(*) FROM tock; END",
    ]:
        expect_error("NOT_READY", db.sql, create(body))
    ambiguous = "CREATE PROCEDURE q(id INT) LANGUAGE sql AS 'DELETE FROM tock WHERE id = 1'"
    assert "ambiguous" in error_of(db.sql, ambiguous).message
    # A block is not stored, so only this instance has to know its syntax.
    db.sql("DO $$ <<top>> BEGIN CALL p(1); INSERT INTO tock VALUES (2); END $$")
    assert db.sql("SELECT id FROM tock ORDER BY id") == [[1], [2]]


def test_commit_keeps_the_rows_before_it_on_all_replicasets(db):
    body = """BEGIN FOR i IN 1..20 LOOP
        INSERT INTO tick VALUES (i);
        IF i = 10 THEN COMMIT; END IF;
    END LOOP; RAISE 'late'; END"""
    assert "late" in error_of(db.sql, f"DO $$ {body} $$").message
    assert db.sql("SELECT count(*), max(id) FROM tick") == [[10, 10]]


def test_a_compiled_body_sees_a_new_column_on_every_instance(cluster, db):
    db.sql("CREATE TABLE shape (id INT PRIMARY KEY)")
    db.sql("INSERT INTO shape VALUES (1)")
    body = "DECLARE s shape; BEGIN SELECT * INTO s FROM shape; RETURN row_to_json(s); END"
    db.sql(f"CREATE FUNCTION shown() RETURNS TEXT LANGUAGE plpgsql AS $$ {body} $$")
    assert [instance.sql("SELECT shown()") for instance in cluster] == [[['{"id":1}']]] * len(cluster)
    db.sql("ALTER TABLE shape ADD COLUMN sides INT DEFAULT 3")
    assert [instance.sql("SELECT shown()") for instance in cluster] == [[['{"id":1,"sides":3}']]] * len(cluster)
