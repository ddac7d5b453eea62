"""CREATE PROCEDURE plans the statements of a basic body, and accepts each one that a call can run."""

import pytest

from pg.comparison import assert_same, execute_in_both


@pytest.mark.parametrize(
    "parameter, statement, argument",
    [
        ("ids int[]", "DELETE FROM kept WHERE id = ANY (ids)", "ARRAY[1]"),
        ("extra jsonb", "UPDATE kept SET tags = extra - 'a'", """'{"a": 1, "b": 2}'"""),
        ("span interval", "UPDATE kept SET age = span + span", "'1 hour'"),
    ],
)
def test_the_statements_of_a_new_procedure_are_checked_with_the_types_of_its_parameters(
    pair, parameter, statement, argument
):
    execute_in_both(pair, "CREATE TABLE kept (id int PRIMARY KEY, tags jsonb, age interval)")
    assert_same(
        pair,
        [
            "INSERT INTO kept (id) VALUES (1), (2)",
            f"CREATE PROCEDURE change({parameter}) LANGUAGE plpgsql AS $$ BEGIN {statement}; END $$",
            f"CALL change({argument})",
            "TABLE kept ORDER BY id",
        ],
    )
