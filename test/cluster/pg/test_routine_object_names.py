"""A `regclass` or a `regtype` in an expression of PL/pgSQL is printed as a name, not as its OID."""

import pytest

FUNCTION = """CREATE OR REPLACE FUNCTION named() RETURNS TEXT LANGUAGE plpgsql AS $$
DECLARE k INT := 23; n NUMERIC := 1.5; t TEXT; BEGIN t := {}; RETURN t; END $$"""


@pytest.mark.parametrize(
    "expression",
    [
        "pg_typeof(n)",
        "pg_typeof(n)::text",
        "'is ' || pg_typeof(n)",
        "k::regtype || '!'",
        "concat(pg_typeof(k), 1259::regclass)",
        "format('%s', pg_typeof(k))",
        "ARRAY[pg_typeof(k), pg_typeof(n)]::text",
        "array_to_string(ARRAY[pg_typeof(k)], ',')",
        "coalesce(pg_typeof(n), pg_typeof(k))",
        "CASE WHEN pg_typeof(k) = pg_typeof(n) THEN 'same' ELSE 'other' END",
        "pg_typeof(k) = 'int'::regtype",
        "pg_typeof(k)::oid::int + 1",
        "quote_literal(k::regtype)",
    ],
)
def test_a_name_is_that_of_postgresql(conn, server, expression):
    found = []
    with server.connect() as theirs:
        for connection in (conn, theirs):
            with connection.transaction(force_rollback=True):
                connection.execute(FUNCTION.format(expression))
                found.append(connection.execute("SELECT named()").fetchone())
    assert found[0] == found[1]
