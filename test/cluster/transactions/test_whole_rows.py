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


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_a_wildcard_in_a_subquery_has_no_hidden_columns(db, executor):
    condition = "EXISTS (SELECT pairs.* INTERSECT SELECT 1, 1)"
    assert db.sql(f"SELECT a FROM pairs WHERE {condition} FOR UPDATE", executor=executor) == [[1]]
    update = f"UPDATE pairs SET b = b WHERE {condition} RETURNING a, {condition}"
    assert db.sql(update, executor=executor) == [[1, True]]


def test_a_column_named_as_a_number_sign_is_part_of_a_row(db):
    select = 'SELECT x.*, x IS NULL, to_json(x)::text FROM (SELECT 1 AS "#", NULL::int AS b) AS x'
    assert db.sql(select) == [[1, None, False, '{"#":1,"b":null}']]
