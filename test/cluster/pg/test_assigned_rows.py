"""`SET (a, b) = (SELECT ...)` assigns the columns of one row, whatever makes that row."""

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

TABLES = """CREATE TABLE t (id int PRIMARY KEY, a int, b bigint, d date);
CREATE TABLE s (id int PRIMARY KEY, parent int, x int);
CREATE SEQUENCE numbers;
CREATE FUNCTION add(int, int) RETURNS int LANGUAGE sql AS 'SELECT $1 + $2';
CREATE AGGREGATE total(int) (SFUNC = add, STYPE = int, INITCOND = '0');
CREATE FUNCTION pair(n int, OUT p int, OUT q int) LANGUAGE plpgsql STABLE AS $$ BEGIN p := n; q := -n; END $$;
INSERT INTO t VALUES (1), (2), (3);
INSERT INTO s VALUES (1, 1, 10), (2, 1, 20), (3, 2, 5)"""

# Each reads the rows that `{where}` leaves: several, one or none.
QUERIES = [
    "SELECT count(*), 7 FROM s {where}",
    "SELECT t.id, coalesce(sum(x), 0) FROM s {where}",
    "SELECT 7, total(x) FROM s {where}",
    "SELECT NULL::int, max(x) FROM s {where}",
    "SELECT id, -x AS x FROM s {where} ORDER BY x LIMIT 1",
    "SELECT id, -x AS a FROM s {where} ORDER BY a LIMIT 1",
    "SELECT id, -x AS other FROM s {where} ORDER BY other LIMIT 1",
    "SELECT id, x FROM s {where} ORDER BY 2 DESC LIMIT 1",
    "SELECT id, x FROM s {where} ORDER BY x DESC LIMIT 1",
    "SELECT s.id, s.x FROM s {where} ORDER BY s.x LIMIT 1",
    "SELECT parent AS p, count(*) FROM s {where} GROUP BY p ORDER BY p LIMIT 1",
    "SELECT 0, count(*) OVER () FROM s {where} LIMIT 1",
    "SELECT DISTINCT parent, 1 FROM s {where} ORDER BY 1 LIMIT 1",
    "SELECT DISTINCT ON (parent) id, x FROM s {where} ORDER BY parent, x DESC LIMIT 1",
    "SELECT parent, 1 FROM s {where} UNION SELECT 9, 9 ORDER BY 1 LIMIT 1",
    "WITH w AS (SELECT x FROM s {where}) SELECT min(x), 1 FROM w",
    "SELECT p, q FROM s, pair(x) {where} ORDER BY q LIMIT 1",
    "SELECT 5, (SELECT max(s.x)) FROM s {where}",
    "SELECT id, abs(x) FROM s {where}",
    "SELECT 1, 2, 3",
]


@pytest.fixture
def tables(pair):
    execute_in_both(pair, TABLES)
    return pair


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    "write",
    [
        "UPDATE t SET (a, b) = ({})",
        "INSERT INTO t VALUES (1), (3) ON CONFLICT (id) DO UPDATE SET (a, b) = ({})",
        "MERGE INTO t USING (VALUES (1), (3)) v (k) ON k = t.id WHEN MATCHED THEN UPDATE SET (a, b) = ({})",
    ],
)
def test_each_form_of_query(tables, write):
    for query in QUERIES[:-1]:
        for where in "", "WHERE parent = t.id", "WHERE x < 0":
            text = write.format(query.format(where=where))
            assert_same(tables, ["UPDATE t SET a = -1, b = -1", text, f"SELECT * FROM t ORDER BY id -- {text}"])
    assert outcome(tables[0], write.format(QUERIES[-1])) != []


def test_an_item_is_computed_once(tables):
    assert_same(
        tables,
        [
            "CREATE FUNCTION take() RETURNS int LANGUAGE sql AS 'UPDATE s SET x = x + 1 WHERE id = 3 RETURNING x'",
            "UPDATE t SET (a, b) = (SELECT take(), x FROM s WHERE s.id = 1) WHERE id = 1 RETURNING *",
            "UPDATE t SET (a, b) = (SELECT take(), count(*) FROM s) WHERE id = 1 RETURNING *",
            "SELECT * FROM s ORDER BY id",
            "UPDATE t SET (a, b) = (SELECT nextval('numbers'), 0) WHERE id = 1 RETURNING *",
            "UPDATE t SET (b, a) = (SELECT id AS k, nextval('numbers') FROM t WHERE id = 1 ORDER BY k) RETURNING b",
            "SELECT nextval('numbers')",
        ],
    )


def test_a_literal_gets_the_type_of_its_column(tables):
    write = "UPDATE t SET (a, b, d) = (SELECT count(*), NULL, '2024-01-02' FROM s) WHERE id = 1 RETURNING *"
    assert outcome(tables[0], write) == [[b"1", b"3", None, b"2024-01-02"]]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT i, i FROM generate_series(1, 1000) i ORDER BY random() LIMIT 1",
        "SELECT (random() * 1e9)::int AS k, 0 FROM generate_series(1, 1000) i ORDER BY k LIMIT 1",
        "SELECT n, n FROM nextval('numbers') n",
        "SELECT n, n FROM next() n",
    ],
)
def test_a_volatile_query_runs_once(tables, query):
    ours = tables[0]
    ours.execute("CREATE FUNCTION next() RETURNS int LANGUAGE sql AS $$ SELECT nextval('numbers')::int $$")
    rows = outcome(ours, f"UPDATE t SET (a, b) = ({query}) RETURNING a, b")
    assert len(rows) == 3
    assert all(row == rows[0] and row[1] in (row[0], b"0") for row in rows)


def test_a_volatile_query_runs_once_over_iproto(pg_cluster):
    instance = pg_cluster[0]
    instance.sql("CREATE TABLE pairs (id INT PRIMARY KEY, a INT, b INT)")
    instance.sql("INSERT INTO pairs (id) SELECT * FROM generate_series(1, 200)")
    instance.sql("UPDATE pairs SET (a, b) = (SELECT id, id FROM pairs ORDER BY random() LIMIT 1)")
    assert instance.sql("SELECT count(*) FROM pairs WHERE a = b") == [[200]]
    instance.sql("DROP TABLE pairs")


def test_a_random_row_for_each_changed_row_is_refused(tables):
    query = "SELECT id, x FROM s WHERE parent = t.id ORDER BY random() LIMIT 1"
    for write in "UPDATE t SET", "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET":
        assert outcome(tables[0], f"{write} (a, b) = ({query})") == "0A000"
