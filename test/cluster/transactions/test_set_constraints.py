"""SET CONSTRAINTS in a transaction in one text, in procedures and beside schema changes."""

import pytest

from harness.errors import expect_error

FORMS = ["BEGIN; {}; COMMIT", "DO $$ BEGIN {}; END $$", "DO $$ BEGIN IF true THEN {}; END IF; END $$"]
DEFER = "SET CONSTRAINTS in_box DEFERRED"


@pytest.fixture(scope="module", autouse=True)
def tables(cluster):
    cluster[0].sql(
        "CREATE TABLE box (id INT PRIMARY KEY);"
        "CREATE TABLE item (id INT PRIMARY KEY, box INT CONSTRAINT in_box REFERENCES box DEFERRABLE)"
    )


@pytest.mark.parametrize(("key", "form"), list(enumerate(FORMS)))
def test_a_key_is_deferred_until_the_text_ends(db, key, form):
    child, parent = f"INSERT INTO item VALUES ({key}, {key})", f"INSERT INTO box VALUES ({key})"
    for statements in [DEFER, child], [child, DEFER, parent], [DEFER, child, "SET CONSTRAINTS ALL IMMEDIATE", parent]:
        expect_error("FOREIGN_KEY_VIOLATION", db.sql, form.format("; ".join(statements)))
    expect_error("INVALID_STATEMENT", db.sql, form.format(f"{parent}; SET CONSTRAINTS box_pkey DEFERRED"))
    db.sql(form.format(f"{DEFER}; {child}; {parent}"))
    assert db.sql("SELECT box FROM item WHERE id = ?", key) == [[key]]


def test_a_procedure_defers_a_key_for_its_caller(db, connect):
    db.sql(f"CREATE PROCEDURE defer() LANGUAGE sql AS $$ {DEFER} $$")
    db.sql("CALL defer()")
    db.sql("DO $$ BEGIN CALL defer(); INSERT INTO item VALUES (10, 10); INSERT INTO box VALUES (10); END $$")
    session = connect().begin()
    for text in "SAVEPOINT s", "CALL defer()", "INSERT INTO item VALUES (11, 11)", "ROLLBACK TO s":
        session.sql(text)
    expect_error("FOREIGN_KEY_VIOLATION", session.sql, "INSERT INTO item VALUES (11, 11)")
    session.sql("ROLLBACK")


@pytest.mark.parametrize("form", ["{}", FORMS[0]])
def test_beside_schema_changes_it_sees_the_earlier_ones(db, form):
    add = "ALTER TABLE item ADD spare INT CONSTRAINT spare_box REFERENCES box INITIALLY DEFERRED"
    drop, check = "ALTER TABLE item DROP spare", 'SET CONSTRAINTS "spare_box" IMMEDIATE'
    db.sql(form.format(f"{add}; {check}"))
    assert "no constraint" in expect_error("INVALID_STATEMENT", db.sql, form.format(f"{drop}; {check}"))
    db.sql(form.format(f"{check}; {drop}"))
    assert db.sql("SELECT name FROM _pico_foreign_key WHERE table_name = 'item'") == [["in_box"]]
