"""DataFusion's joins start from the selective table, in whatever order the query names them."""

import itertools
import re

import pytest

SALES = 40_000
SCHEMA = """
    CREATE TABLE sale (id INT PRIMARY KEY, buyer BIGINT NOT NULL, item INT NOT NULL, amount INT NOT NULL);
    CREATE INDEX ON sale (buyer); CREATE INDEX ON sale (item);
    CREATE TABLE buyer (id INT PRIMARY KEY, name TEXT NOT NULL, city TEXT NOT NULL);
    CREATE TABLE item (id INT PRIMARY KEY, name TEXT NOT NULL, price INT NOT NULL)
"""
ROWS = {
    "sale": [[id, id % 5_000, id * 7 % 4_999, id % 9] for id in range(SALES)],
    "buyer": [[id, f"buyer {id}.", "Oslo"] for id in range(5_000)],
    "item": [[id, f"item {id}.", id % 50] for id in range(5_000)],
}
JOINED = "sale.buyer = buyer.id AND sale.item = item.id"
UNITS = {"": 1, "K": 1_000, "M": 1_000_000}


@pytest.fixture(scope="module")
def db(shared_factory):
    db = shared_factory.cluster(2).start().wait_balanced()[0]
    db.sql(SCHEMA)
    for table, rows in ROWS.items():
        for first in range(0, len(rows), 2_000):
            db.call("crud.insert_many", table, rows[first : first + 2_000], {"noreturn": True, "timeout": 120})
    return db


def largest_join(db, text):
    """Returns the most rows that a join has produced on one instance."""
    plan = "\n".join(line for (line,) in db.sql(f"EXPLAIN ANALYZE {text}", executor="datafusion"))
    counts = re.findall(r"JoinExec.*?output_rows=([\d.]+) ?([KM]?)", plan)
    return max(float(count) * UNITS[unit] for count, unit in counts)


@pytest.mark.parametrize("tables", map(", ".join, itertools.permutations(ROWS)))
def test_the_written_order_does_not_matter(db, tables):
    # By their form, the equalities would be the selective conditions.
    for rare, common, sales in [
        ("buyer.name LIKE '% 77.'", "item.price >= 0 AND buyer.city = 'Oslo'", 8),
        ("item.name LIKE '% 77.'", "buyer.city = 'Oslo' AND upper(buyer.city) = 'OSLO'", 8),
    ]:
        text = f"SELECT count(*) FROM {tables} WHERE {JOINED} AND {rare} AND {common}"
        assert db.sql(text, executor="datafusion") == [[sales]]
        assert largest_join(db, text) <= sales


def test_a_subquery_is_tested_before_the_joins_that_multiply_its_rows(db):
    chosen = "buyer.id IN (SELECT id FROM item WHERE name LIKE '% 77.')"
    text = f"SELECT count(*), sum(price) FROM sale, item, buyer WHERE {JOINED} AND {chosen}"
    prices = [item % 50 for _, buyer, item, _ in ROWS["sale"] if buyer == 77]
    assert db.sql(text, executor="datafusion") == [[len(prices), sum(prices)]]
    assert largest_join(db, text) <= len(prices)


def test_a_condition_that_may_fail_meets_no_rows_that_the_written_joins_drop(db):
    # Only the buyers with an even id have no sale with the amount 0 among these.
    sales = "(SELECT * FROM sale WHERE amount > 0 OR buyer % 2 = 1) s"
    even = "(SELECT id FROM buyer WHERE id % 2 = 0) b"
    divided = "i.id = s.item AND i.price / s.amount >= 0"
    text = (
        f"SELECT count(*) FROM {sales} JOIN {even} ON b.id = s.buyer JOIN item i ON {divided} WHERE i.name LIKE '% 7_.'"
    )
    expected = sum(amount > 0 and buyer % 2 == 0 and 70 <= item < 80 for _, buyer, item, amount in ROWS["sale"])
    assert db.sql(text, executor="datafusion") == [[expected]]


def test_nested_joins_with_inputs_of_unknown_size_are_planned_once_each(db):
    text = "SELECT id FROM buyer WHERE id < 10"
    for _ in range(16):
        text = f"SELECT p.id FROM ({text} LIMIT 99) p JOIN item USING (id) JOIN generate_series(0, 5) g ON g = p.id"
    assert sorted(db.sql(text, executor="datafusion")) == [[id] for id in range(6)]


@pytest.mark.slow
def test_an_outdated_sample_does_not_make_a_join_exceed_its_memory(db):
    db.sql("CREATE TABLE job (id INT PRIMARY KEY, state TEXT, item INT, body TEXT)")
    chunks = [(first, first + 4_999) for first in range(0, 100_000, 5_000)]
    for chunk in chunks:
        db.sql(
            "INSERT INTO job SELECT i, 'done', i % 1500, repeat('x', 100) FROM generate_series($1::int, $2::int) i",
            *chunk,
        )
    db.sql("ANALYZE job")
    text = "SELECT max(length(body || price)) FROM item JOIN job ON job.item = item.price WHERE state = 'new'"
    assert db.sql(text) == [[None]]
    for chunk in chunks:
        db.sql("UPDATE job SET state = 'new' WHERE id BETWEEN $1 AND $2", *chunk)
    assert db.sql(text, memory_max_mb=5) == [[102]]
