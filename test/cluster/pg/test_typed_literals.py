"""Literals after the name of their type, which the parser could take for an alias."""

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

SETUP = "CREATE TYPE status AS ENUM ('new', 'paid');\nCREATE TABLE orders (id int PRIMARY KEY, status status)"


def test_types_without_keywords(pair):
    assert_same(pair, ["SELECT inet '::1', jsonpath '$.a'"])


def test_any_other_string_after_a_column_is_still_an_alias(pair):
    execute_in_both(pair, SETUP)
    result = pair[0].execute("SELECT status 'State', 1 + id 'Next', status AS paid FROM orders")
    assert [column.name for column in result.description] == ["State", "Next", "paid"]


@pytest.mark.parametrize("item", ["status 'paid'", "status = status 'paid'"])
def test_a_label_is_not_taken_for_an_alias(pair, item):
    execute_in_both(pair, SETUP)
    assert outcome(pair[0], f"SELECT {item} FROM orders") == "0A000"


def test_a_label_after_as_is_an_alias(pair):
    execute_in_both(pair, SETUP)
    pair[0].execute("CREATE VIEW named AS SELECT status AS 'paid' FROM orders")
    for query in "SELECT status AS 'paid' FROM orders", "TABLE named":
        assert pair[0].execute(query).description[0].name == "paid"


def test_the_value_of_a_domain_is_not_taken_for_an_alias(pair):
    execute_in_both(pair, "CREATE DOMAIN email AS text;\nCREATE TABLE people (id int PRIMARY KEY, email email)")
    for query in [
        "SELECT email 'a@b'",
        "SELECT email 'a@b' FROM people",
        "SELECT email 'a@b' FROM people WHERE id = 1",
        "INSERT INTO people VALUES (1) RETURNING email 'a@b'",
    ]:
        assert outcome(pair[0], query) == "0A000"
