"""Arrays in VALUES that mix floats and decimals are arrays of floats, as in PostgreSQL."""

import pytest


@pytest.mark.parametrize(
    ("name", "ty", "rows", "stored"),
    [
        ("one_row", "FLOAT8", ["ARRAY[1::float8, 0.1]"], ["{1,0.1}"]),
        ("reals", "REAL", ["ARRAY[0.1, 1::real]"], ["{0.1,1}"]),
        ("three_rows", "FLOAT8", ["ARRAY[1::float8, 0.1]", "ARRAY[2::float8]", "NULL"], ["{1,0.1}", "{2}", None]),
        (
            "exact",
            "NUMERIC(20, 1)",
            ["ARRAY[0.5, 1.5::float8]", "ARRAY[123456789012345678.5]"],
            ["{0.5,1.5}", "{123456789012345678.5}"],
        ),
    ],
)
def test_arrays_of_floats_and_decimals_are_inserted(conn, name, ty, rows, stored):
    conn.execute(f"CREATE TABLE {name} (id INT PRIMARY KEY, a {ty}[])")
    conn.execute(f"INSERT INTO {name} VALUES " + ", ".join(f"({n}, {row})" for n, row in enumerate(rows)))
    assert [a for (a,) in conn.execute(f"SELECT a::text FROM {name} ORDER BY id")] == stored


def test_a_column_of_arrays_keeps_its_floats(conn):
    rows = "(1, ARRAY[1e30::float8, 0.1]), (2, ARRAY[0.5]), (3, NULL), (4, ARRAY[1])"
    found = conn.execute(f"SELECT a FROM (VALUES {rows}) AS v (n, a) ORDER BY n")
    assert [a for (a,) in found] == [[1e30, 0.1], [0.5], None, [1.0]]
