"""A whole row in a write or in a locking query has only the columns that a plain query sees."""

import pytest


@pytest.fixture(scope="module", autouse=True)
def pairs(cluster):
    cluster[0].sql("CREATE TABLE pairs (a INT, gone INT, b INT)")
    cluster[0].sql("INSERT INTO pairs VALUES (NULL, NULL, NULL), (1, NULL, 1), (2, NULL, NULL)")
    cluster[0].sql("ALTER TABLE pairs DROP COLUMN gone")


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize(("condition", "a"), [("pairs IS NULL", None), ("pairs IS NOT NULL", 1)])
def test_hidden_columns_are_not_part_of_a_row(db, condition, a, executor):
    assert db.sql(f"SELECT a FROM pairs WHERE {condition}", executor=executor) == [[a]]
    assert db.sql(f"SELECT a FROM pairs WHERE {condition} FOR UPDATE", executor=executor) == [[a]]
    update = f"UPDATE pairs SET b = b WHERE {condition} RETURNING a, {condition}"
    assert db.sql(update, executor=executor) == [[a, True]]
