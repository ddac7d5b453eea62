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
