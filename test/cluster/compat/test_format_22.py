"""What stays the same when a cluster reaches format 22, and its PostgreSQL port begins to use the binder."""

from decimal import Decimal

import psycopg
import pytest

from harness import FORMAT, pg, wait_until

SCHEMA = """
CREATE TYPE size AS ENUM ('small', 'large');
CREATE TABLE part (
    id INT PRIMARY KEY, name TEXT, size size, code BIT(4), host INET, marks INT[], price NUMERIC(8,2),
    hex TEXT GENERATED ALWAYS AS (to_hex(-id)) STORED
);
CREATE INDEX by_name ON part (lower(name));
CREATE INDEX by_hex ON part (to_hex(-id));
CREATE VIEW second_field AS SELECT get_field(struct(7, 8), 'c1') AS field;
INSERT INTO part VALUES (1, 'Large', 'small', '1010', '10.0.0.1', '{3,1,2}', 1)
"""
# PostgreSQL rejects these, or has other types for them.
OWN_FORMS = [
    "size = lower(name), size < lower(name), size IN (lower(name), 'small'), size IS DISTINCT FROM lower(name)",
    "coalesce(size, lower(name)), greatest(size, lower(name)), CASE size WHEN lower(name) THEN 1 ELSE 2 END",
    "size IN (SELECT lower(name) FROM part), size = ANY (ARRAY[lower(name)])",
    "upper(size), size LIKE 's%', host = '10.0.0.' || id, code = '10' || '10'",
    "host LIKE '%.1', length(host), code::varbit::int, '{\"small\": 1}'::jsonb ? size",
    "INTERVAL 3 HOUR, INTERVAL 1.5 DAY, INTERVAL -2 MINUTE, INTERVAL 3",
    "INTERVAL '1.5' WEEK, INTERVAL '2' DAYS, INTERVAL '1' CENTURY, INTERVAL '5' MILLISECONDS",
    "x'abc', 0xF, x'a'::bit(4), SAFE_CAST(name AS INT)",
    "array_dims(marks), array_dims(ARRAY[marks, marks]), array_dims('{}'::int[]), (array_dims(marks))[1]",
    "(ARRAY[marks, marks])[1], (ARRAY[marks, marks])[1][2], (ARRAY[marks, marks])[3]",
    "(SELECT field::int FROM second_field)",
]


def answer(connection, items):
    """The OID and the text of each value."""
    found = connection.pgconn.exec_(f"SELECT {items} FROM part WHERE id = 1".encode())
    assert found.ntuples == 1, (items, found.error_message)
    return [(found.ftype(at), found.get_value(0, at)) for at in range(found.nfields)]


@pytest.fixture(scope="module")
def upgraded(shared_factory):
    """The instance, a connection to it, and the answers from before the upgrade."""
    cluster = shared_factory.cluster(1, env={"PICODATA_FORMAT": "21"})
    instance = pg.start(cluster).wait_balanced()[0]
    with pg.connect(instance) as connection:
        for statement in SCHEMA.split(";"):
            connection.execute(statement)
        earlier = {items: answer(connection, items) for items in OWN_FORMS}
    instance.stop()
    instance.env = {}
    cluster.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    with pg.connect(instance) as connection:
        yield instance, connection, earlier


def plan(connection, condition):
    return str(connection.execute(f"EXPLAIN SELECT id FROM part WHERE {condition}").fetchall())


@pytest.mark.parametrize("items", OWN_FORMS)
def test_a_form_of_picodata_keeps_its_types_and_values(upgraded, items):
    _, connection, earlier = upgraded
    assert answer(connection, items) == earlier[items]


def test_an_old_generated_column_keeps_its_rules(upgraded):
    row = upgraded[1].execute("INSERT INTO part (id) VALUES (2) RETURNING hex, to_hex(-id)").fetchone()
    assert row == ("fffffffffffffffe", "fffffffe")


def test_an_old_index_serves_only_queries_with_the_same_values(upgraded):
    _, connection, _ = upgraded
    assert "by_name" in plan(connection, "lower(name) = 'large'")
    assert "by_hex" not in plan(connection, "to_hex(-id) = 'ffffffff'")
    for condition in "lower(name) = 'large'", "to_hex(-id) = 'ffffffff'":
        assert connection.execute(f"SELECT id FROM part WHERE {condition}").fetchall() == [(1,)]


def test_a_new_index_serves_iproto_only_with_the_same_values(upgraded):
    instance, connection, _ = upgraded
    connection.execute("CREATE INDEX by_upper ON part (upper(name))")
    connection.execute("CREATE INDEX by_new_hex ON part (to_hex(-id - 1))")
    assert "by_new_hex" in plan(connection, "to_hex(-id - 1) = 'fffffffe'")
    assert "by_upper" in str(instance.sql("EXPLAIN SELECT id FROM part WHERE upper(name) = 'LARGE'"))
    for condition in "upper(name) = 'LARGE'", "to_hex(-id - 1) = 'fffffffffffffffe'":
        assert instance.sql(f"SELECT id FROM part WHERE {condition}") == [[1]]


def test_a_new_constraint_computes_as_the_port_does_for_all_writers(upgraded):
    instance, connection, _ = upgraded
    connection.execute(
        "CREATE TABLE root (n NUMERIC(8,2) PRIMARY KEY CHECK (scale(n) = 2 AND to_hex(-n::int) <> 'fffffffd'),"
        " value NUMERIC(30,20) GENERATED ALWAYS AS (sqrt(n)) STORED)"
    )
    instance.sql("INSERT INTO root (n) VALUES (2)")
    assert connection.execute("SELECT value, value = sqrt(n) FROM root").fetchone() == (
        Decimal("1.414213562373095"),
        True,
    )
    with pytest.raises(psycopg.errors.CheckViolation):
        connection.execute("INSERT INTO root (n) VALUES (3)")
