"""In RETURNING, `*` and `other.*` stand for the columns of FROM and USING too."""

import pytest

from harness import pg
from pg.comparison import assert_same, execute_in_both, outcome

TABLES = """CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE t (id int PRIMARY KEY, n int, gone text, s varchar(5));
ALTER TABLE t DROP gone;
CREATE TABLE u (id bigint PRIMARY KEY, "Price" numeric, m mood, j jsonb, tags text[], c char(3), at timestamptz);
CREATE TABLE v (id numeric, span interval, f real);
CREATE VIEW w AS SELECT id AS key, "Price" * 2 AS twice FROM u;
INSERT INTO t VALUES (1, 10, 'a'), (2, 20, NULL), (3, 30, 'c');
INSERT INTO u (id) VALUES (2);
INSERT INTO u VALUES (1, 1.50, 'glad', '{"a": 1.0}', '{x,NULL}', 'c', '2025-01-02 03:04:05+00');
INSERT INTO v VALUES (1.0, '1 mon 2 days', 0.1), (3.00, NULL, NULL)"""

# Each has a row for `t.id = 1`.
SOURCES = [
    "u WHERE u.id = t.id",
    "u AS o (a, b) WHERE a = t.id",
    "u, v WHERE u.id = t.id AND v.id = t.id",
    "t AS o WHERE o.id = t.id + 1",
    "w WHERE key = t.id",
    "u JOIN v ON u.id = v.id WHERE u.id = t.id",
    "u JOIN v USING (id) WHERE u.id = t.id",
    "u RIGHT JOIN v USING (id) WHERE v.id = t.id",
    "u FULL JOIN v USING (id) WHERE v.id = t.id",
    "u NATURAL LEFT JOIN v CROSS JOIN (VALUES (7)) x WHERE u.id = t.id",
    "(u JOIN v USING (id)) AS both_tables WHERE both_tables.id = t.id",
    "w JOIN (u JOIN v USING (id)) ON key = u.id WHERE key = t.id",
    "(SELECT 1 AS k, 2.50, 'text' AS word, NULL::date AS day) s WHERE k = t.id",
    "(SELECT id FROM u ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) s WHERE s.id = t.id",
    "(SELECT 1, 2, max(id), max(f) FROM v) s WHERE true",
    "(u JOIN v ON u.id = v.id) AS j WHERE true",
    "generate_series(1, 2) WHERE generate_series = t.id",
    "unnest(ARRAY[1, 2]) WHERE unnest = t.id",
    "unnest(ARRAY['a', 'b']) WITH ORDINALITY AS e (letter, place) WHERE place = t.id",
    "u, jsonb_each(u.j) WHERE u.id = t.id",
    "u, LATERAL (SELECT u.id + 1 AS next) s WHERE u.id = t.id",
]
WRITES = ["UPDATE t SET n = t.n + 1 FROM", "DELETE FROM t USING"]


@pytest.fixture
def tables(pair):
    execute_in_both(pair, TABLES)
    return pair


def described(connection, text, params=None):
    """The names, the types and the values of a result. The statement is rolled back."""
    with connection.transaction(force_rollback=True):
        result = connection.execute(text, params).pgresult
    columns = range(result.nfields)
    types = [result.ftype(at) if result.ftype(at) < 16384 else "enum" for at in columns]
    rows = [[result.get_value(row, at) for at in columns] for row in range(result.ntuples)]
    return [result.fname(at) for at in columns], types, sorted(rows, key=repr)


def assert_same_results(pair, text, params=None):
    ours, theirs = (described(connection, text, params) for connection in pair)
    assert ours == theirs, text
    return ours[2]


@pytest.mark.parametrize("write", WRITES)
def test_each_kind_of_source(tables, write):
    for source in SOURCES:
        assert assert_same_results(tables, f"{write} {source} RETURNING *")
        assert assert_same_results(tables, f"{write} {source} AND t.n = %s RETURNING 5, *, t.*", [10])
        assert not assert_same_results(tables, f"{write} {source} AND false RETURNING *")


@pytest.mark.parametrize("write", WRITES)
def test_a_wildcard_of_one_source(tables, write):
    assert_same_results(tables, f"{write} u WHERE u.id = t.id RETURNING u.*")
    assert_same_results(tables, f"{write} u JOIN v USING (id) WHERE u.id = t.id RETURNING v.*, t.id, u.*")
    assert_same(tables, [f"{write} u WHERE u.id = t.id RETURNING missing.*"])


@pytest.mark.parametrize("write", WRITES)
def test_with_queries(tables, write):
    for text in [
        f"WITH c AS (SELECT id AS k FROM t WHERE n = 20 FOR UPDATE) {write} c WHERE k = t.id RETURNING *",
        f"WITH x AS ({write} u WHERE u.id = t.id RETURNING *) SELECT * FROM x",
        f"WITH x AS ({write} w WHERE key = t.id RETURNING *) SELECT twice, n FROM x",
        f"WITH x (a, b) AS ({write} w WHERE key = t.id RETURNING w.*) INSERT INTO v SELECT b FROM x RETURNING *",
        f"WITH x AS (DELETE FROM v RETURNING id AS k, f) {write} x WHERE k = t.id RETURNING *",
    ]:
        assert assert_same_results(tables, text)


@pytest.mark.parametrize("write", WRITES)
def test_the_whole_row_of_a_source(tables, write):
    for item in ["to_jsonb({})", "row_to_json({}.*)", "json_build_object('old', {})", "{} IS NULL", "{}::text, f"]:
        for source, row in [("t o, v WHERE o.id = t.id AND v.id = t.id", "o"), ("v WHERE v.id = t.id", "v")]:
            assert assert_same_results(tables, f"{write} {source} RETURNING {item.format(row)}")
    assert assert_same_results(tables, f"{write} t o WHERE o.id = t.id RETURNING o IS DISTINCT FROM t, o.n")
    audited = f"WITH x AS ({write} v WHERE v.id = t.id RETURNING to_jsonb(v) AS j, f) SELECT j -> 'span', f FROM x"
    assert assert_same_results(tables, audited)
    assert outcome(tables[0], f"{write} u LEFT JOIN v ON false WHERE u.id = t.id RETURNING to_jsonb(v)") == "0A000"


def test_a_table_with_a_trigger(tables):
    execute_in_both(
        tables,
        """CREATE FUNCTION doubled() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN NEW.n := NEW.n * 2; RETURN NEW; END $$;
        CREATE TRIGGER doubled BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION doubled()""",
    )
    assert assert_same_results(tables, "UPDATE t SET n = 4 FROM u WHERE u.id = t.id RETURNING *")


def test_routines(tables):
    write = "UPDATE t SET n = n + 1 FROM w WHERE key = t.id AND key = x RETURNING *"
    columns = "TABLE (a int, b int, c varchar, d bigint, e numeric)"
    execute_in_both(
        tables,
        f"""CREATE FUNCTION in_sql(x int) RETURNS {columns} LANGUAGE sql AS $$ {write} $$;
        CREATE FUNCTION as_query(x int) RETURNS {columns} LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY {write}; END $$;
        CREATE FUNCTION as_record(x int) RETURNS text LANGUAGE plpgsql AS $$
            DECLARE r record; BEGIN {write} INTO r; RETURN r::text; END $$""",
    )
    for name in ["in_sql", "as_query", "as_record"] * 2:
        assert assert_same_results(tables, f"SELECT * FROM {name}(1)")


@pytest.mark.parametrize("write", WRITES)
def test_the_name_of_a_function_is_its_value(tables, write):
    for source, item in [
        ("""jsonb_array_elements_text('["a b"]') f""", "f"),
        ("""jsonb_array_elements('[{"k": 1}]') f""", "f, f -> 'k', to_jsonb(f)"),
        ("unnest(ARRAY[1]) f (v)", "f + 1"),
        ("""jsonb_each('{"k": 1}') f""", "to_jsonb(f)"),
    ]:
        assert assert_same_results(tables, f"{write} {source} RETURNING {item}")


def test_the_parameter_and_iproto_keep_the_changed_table_alone(pg_cluster):
    instance, write = pg_cluster[0], "UPDATE narrow SET n = 2 FROM (VALUES (1)) x (k) WHERE k = id RETURNING *"
    instance.sql("CREATE TABLE narrow (id INT PRIMARY KEY, n INT)")
    instance.sql("INSERT INTO narrow VALUES (1, 1)")
    instance.sql(f"CREATE FUNCTION of_iproto() RETURNS TABLE (a INT, b INT) LANGUAGE sql AS $$ {write} $$")
    with pg.connect(instance) as connection:
        for value, row in [("on", [b"1", b"2", b"1"]), ("off", [b"1", b"2"])] * 2:
            connection.execute(f"SET picodata.returning_joined_columns = {value}")
            assert outcome(connection, write) == [row]
            assert outcome(connection, f"WITH changed AS ({write}) SELECT * FROM changed") == [row]
            assert outcome(connection, "SELECT * FROM of_iproto()") == [[b"1", b"2"]]
        assert instance.call("sql", write)["rows"] == [[1, 2]]
        connection.execute("DROP FUNCTION of_iproto; DROP TABLE narrow")
