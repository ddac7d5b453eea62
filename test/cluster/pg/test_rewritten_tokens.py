"""Forms of statements that the parser gets only after their tokens have been rewritten."""

import pytest

from pg.comparison import assert_same, execute_in_both

TABLE = "CREATE TABLE t (id int PRIMARY KEY, day date DEFAULT '2020-01-02')"


def test_values_in_parentheses_are_the_source_of_an_insert(pair):
    execute_in_both(pair, TABLE)
    assert_same(
        pair,
        [
            "INSERT INTO t (VALUES (1, '2021-03-04'), (2, DEFAULT))",
            "INSERT INTO compared.t AS x (VALUES (1), (3)) ON CONFLICT DO NOTHING RETURNING x.id",
            "INSERT INTO t (id, day) (VALUES (4, DEFAULT))",
            "INSERT INTO t (id) (VALUES (7)) UNION SELECT 8",
            "INSERT INTO t WITH w AS (VALUES (9)), x AS (SELECT 1) SELECT * FROM w",
            "INSERT INTO t SELECT (VALUES (5))",
            "WITH added AS (INSERT INTO t (VALUES (6)) RETURNING id) TABLE added",
            "TABLE t ORDER BY id",
        ],
    )


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT DISTINCT current_user, 1 IS DISTINCT FROM 2, session_user LIMIT 1",
        "SELECT * FROM (SELECT current_role, session_user) s",
        "WITH w AS (SELECT current_user) SELECT *, (SELECT current_role) FROM w",
        "INSERT INTO t VALUES (1) RETURNING current_user, id, current_role",
        "SELECT DISTINCT ON (id) current_user, session_user::text FROM t",
        "TABLE v",
    ],
)
def test_an_output_is_named_after_the_keyword_for_the_user(pair, statement):
    execute_in_both(pair, f"{TABLE};\nCREATE VIEW v AS SELECT current_role, current_user, session_user")
    ours, theirs = ([column.name for column in session.execute(statement).description] for session in pair)
    assert ours == theirs
