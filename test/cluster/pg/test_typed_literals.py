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
