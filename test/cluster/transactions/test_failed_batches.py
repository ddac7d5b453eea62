"""Several schema changes in one call whose new constraint is violated. test/sql/failed_batches.slt has single ones."""

import pytest

from harness.errors import expect_error

REFERENCE = "ALTER TABLE member ADD FOREIGN KEY (club) REFERENCES club"


@pytest.fixture(scope="module", autouse=True)
def tables(cluster):
    cluster[0].sql("CREATE TABLE club (id INT PRIMARY KEY); CREATE TABLE member (name TEXT, club INT)")
    cluster[0].sql("INSERT INTO club VALUES (1)")
    cluster[0].sql("INSERT INTO member VALUES ('Ann', 1), ('ann', 1)")


@pytest.mark.parametrize(
    ("code", "batch"),
    [
        ("FOREIGN_KEY_VIOLATION", f"DROP TABLE club; CREATE TABLE club (id INT PRIMARY KEY); {REFERENCE}"),
        ("FOREIGN_KEY_VIOLATION", f"TRUNCATE club; {REFERENCE}"),
        ("DUPLICATE_KEY", "DROP TABLE club; CREATE UNIQUE INDEX ON member (lower(name)) WHERE club > 0"),
        ("DUPLICATE_KEY", "TRUNCATE club; ALTER TABLE member RENAME TO m; ALTER TABLE m ADD UNIQUE (club)"),
    ],
)
def test_a_violation_changes_nothing(db, code, batch):
    expect_error(code, db.sql, batch)
    assert db.sql("SELECT name FROM member JOIN club ON club.id = member.club ORDER BY name") == [["Ann"], ["ann"]]


def test_floats_that_convert_to_different_decimals_are_no_duplicates(db):
    db.sql("CREATE TABLE reading (id INT PRIMARY KEY, v REAL)")
    db.sql("INSERT INTO reading VALUES (1, 1234567), (2, 1234568)")
    db.sql("ALTER TABLE reading ALTER v TYPE DECIMAL(12,2), ADD UNIQUE (v)")
    assert db.sql("SELECT v FROM reading ORDER BY id") == [[1234567], [1234568]]


def test_texts_that_are_too_long_for_a_new_type_are_no_duplicates(db):
    db.sql("CREATE TABLE label (id INT PRIMARY KEY, long TEXT, padded TEXT)")
    db.sql("INSERT INTO label VALUES (1, 'abc', 'ab'), (2, 'abd', 'ab  ')")
    for target in "VARCHAR(2)", "CHAR(2)", "VARCHAR(2) USING {0}::varchar(2)":
        alter = "ALTER TABLE label ALTER {0} TYPE " + target + ", ADD UNIQUE ({0})"
        assert "too long" in expect_error("SCHEMA_ABORTED", db.sql, alter.format("long"))
        expect_error("DUPLICATE_KEY", db.sql, alter.format("padded"))
    assert db.sql("SELECT long, padded FROM label ORDER BY id") == [["abc", "ab"], ["abd", "ab  "]]
