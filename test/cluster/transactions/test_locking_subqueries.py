"""A subquery with a locking clause runs first and is replaced by its rows, which must not change their meaning."""

import pytest

UUID = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"


@pytest.fixture(scope="module", autouse=True)
def items(cluster):
    columns = "doc JSONB, price DECIMAL(10,2), large DECIMAL(38,0), ids UUID[], docs JSONB[], texts JSON[]"
    cluster[0].sql(f"CREATE TABLE items (code CHAR(3) PRIMARY KEY, {columns})")
    cluster[0].sql(f"INSERT INTO items VALUES ('a', '[1]', 1.5, {10**35}, '{{{UUID}}}', '{{[1]}}', '{{[1]}}')")
    cluster[0].sql("INSERT INTO items (code) VALUES ('b')")


@pytest.mark.parametrize(
    ("column", "expression", "first"),
    [
        ("code", "code || '|'", "a|"),
        ("doc", "(doc || '[2]')::text", "[1, 2]"),
        ("price", "price::text", "1.50"),
        ("large", "large::text", str(10**35)),
        ("ids", f"ids[1] = '{UUID}'", True),
        ("docs", "(docs[1] || '[2]')::text", "[1, 2]"),
        ("texts", "to_json(texts)::text", "[[1]]"),
    ],
)
def test_a_locking_subquery_keeps_the_types_of_its_columns(db, column, expression, first):
    query = f"SELECT {expression} FROM (SELECT code AS key, {column} FROM items LOCK) AS i ORDER BY key"
    rows = db.sql(query.replace("LOCK", "FOR UPDATE"))
    assert rows == db.sql(query.replace("LOCK", ""))
    assert rows[0] == [first]


@pytest.mark.parametrize(
    "condition",
    [
        "code IN (SELECT code FROM items ORDER BY code LIMIT 1 FOR UPDATE SKIP LOCKED)",
        "code = (SELECT code FROM items ORDER BY code LIMIT 1 FOR UPDATE)",
        "(code, doc) IN (SELECT code, doc FROM items FOR UPDATE)",
    ],
)
def test_a_locking_subquery_finds_its_rows_by_a_padded_key(db, condition):
    assert db.sql(f"UPDATE items SET price = price WHERE {condition}") == 1
