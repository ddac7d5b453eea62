"""Features that were right alone, and wrong together."""

import datetime

import pytest

from pg.comparison import assert_same, execute_in_both, outcome


@pytest.mark.parametrize(
    "index",
    [
        "CREATE INDEX ON t (f)",
        "CREATE INDEX ON t (id, r DESC)",
        "CREATE INDEX ON t (f) WHERE id = 1",
        "CREATE INDEX ON t (f, (id + 1))",
        "CREATE UNIQUE INDEX ON t (f)",
        "ALTER TABLE t ADD UNIQUE (id, r)",
    ],
)
@pytest.mark.parametrize("placement", ["", "DISTRIBUTED GLOBALLY"])
def test_an_index_is_not_built_over_nan(pair, index, placement):
    ours = pair[0]
    ours.execute(f"CREATE TABLE t (id int PRIMARY KEY, f float8, r real) {placement}")
    ours.execute("INSERT INTO t VALUES (1, 1.5, 1.5), (2, 'NaN', 'NaN'), (3, 0, 0)")
    assert outcome(ours, index) == "22003"
    assert outcome(ours, "SELECT id FROM t WHERE f < 1 AND r < 1") == [[b"3"]]
    ours.execute("DELETE FROM t WHERE id = 2")
    assert outcome(ours, f"BEGIN; INSERT INTO t VALUES (4, 'NaN', 'NaN'); {index}; COMMIT") == "22003"
    ours.execute("ROLLBACK; DELETE FROM t WHERE id = 4")
    assert outcome(ours, index) == []


def test_any_and_all_see_nan(pair):
    rows = "SELECT y FROM (VALUES (1, 'NaN'::float8), (2, 1), (3, 'Infinity'), (3, '-Infinity')) w (k, y) WHERE k <= x"
    tests = [f"5::float8 {sign} {word} ({rows})" for sign in ("<", ">=", "<>", "=") for word in ("ANY", "ALL")]
    assert_same(pair, [f"SELECT {', '.join(tests)} FROM generate_series(0, 3) x ORDER BY x"])


def test_a_column_of_using_in_a_view_has_the_common_type(pair):
    execute_in_both(
        pair,
        """CREATE TABLE a (gone int, k int, d date);
        ALTER TABLE a DROP gone;
        CREATE TABLE b (k numeric, d timestamp);
        INSERT INTO a VALUES (1, '2024-01-01');
        INSERT INTO b VALUES (1, '2024-01-01')""",
    )
    for join in ["a JOIN b", "a LEFT JOIN b", "b RIGHT JOIN a", "b JOIN a", "a x (k, d) FULL JOIN b"]:
        execute_in_both(pair, f"CREATE VIEW v AS SELECT k / 2 AS half, d FROM {join} USING (k, d)")
        assert_same(pair, ["SELECT * FROM v", "DROP VIEW v"])
    execute_in_both(pair, "CREATE VIEW v AS SELECT k, count(*) FROM a LEFT JOIN b USING (k) GROUP BY a.k")
    assert_same(pair, ["SELECT * FROM v"])


def test_between_gives_a_parameter_the_type_of_its_first_bound(pair):
    execute_in_both(pair, "CREATE TABLE t (id int, d date, at timestamptz, small smallint, n numeric)")
    for text in [b"SELECT 1 FROM t WHERE id = $1 AND $2 BETWEEN d AND at", b"SELECT $1 NOT BETWEEN small AND n FROM t"]:
        types = []
        for connection in pair:
            connection.pgconn.prepare(b"", text)
            described = connection.pgconn.describe_prepared(b"")
            types.append([described.param_type(at) for at in range(described.nparams)])
        assert types[0] == types[1] != []
    assert_same(pair, [("SELECT %s BETWEEN '2024-01-01'::date AND now()", [datetime.date(2024, 6, 1)])])


def test_an_array_default_without_values_has_its_type(pair):
    for ty, default in [("int[]", "'{}'"), ("uuid[]", "'{}'::uuid[]"), ("date[]", "'{NULL}'"), ("numeric[]", "'{}'")]:
        for body in ["sql AS 'SELECT a'", "plpgsql AS 'BEGIN RETURN a; END'"]:
            execute_in_both(pair, f"CREATE FUNCTION f(a {ty} DEFAULT {default}) RETURNS {ty} LANGUAGE {body}")
            assert_same(pair, ["SELECT f(), cardinality(f())", "DROP FUNCTION f"])


@pytest.mark.parametrize(("ty", "value"), [("text", "'a'"), ("int", "1"), ("bool", "true"), ("text", "NULL")])
def test_a_variable_is_a_key_and_no_position(pair, ty, value):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
    pair[0].execute("SET picodata.executor = datafusion")
    for query in [
        "SELECT count(*) FROM t GROUP BY x",
        "SELECT n FROM (SELECT x AS key, count(*) AS n FROM t GROUP BY (x)) s",
        "SELECT sum(n) FROM (SELECT id, count(*) AS n FROM t GROUP BY ROLLUP (k, x), id) s",
        "SELECT sum(n) FROM (SELECT 7, count(*) AS n FROM t GROUP BY GROUPING SETS ((id, x), (k))) s",
        "SELECT id FROM t ORDER BY x, id DESC LIMIT 1",
        "SELECT DISTINCT ON (x) id FROM t ORDER BY x, id DESC",
        "SELECT id FROM t ORDER BY -k, id DESC LIMIT 1",
    ]:
        body = f"DECLARE k int := 1; BEGIN RETURN ({query}); END"
        execute_in_both(pair, f"CREATE OR REPLACE FUNCTION f(x {ty}) RETURNS int LANGUAGE plpgsql AS $$ {body} $$")
        assert_same(pair, [f"SELECT f({value}) -- {query}"])


def test_a_row_variable_takes_a_computed_row(pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, s text, d date); INSERT INTO t VALUES (1, 'a, \"b\"')")
    for value in ["""json_populate_record(NULL::t, '{"id": 6, "s": ""}')""", "(SELECT t FROM t)", "'(2,x,2024-01-01)'"]:
        body = f"DECLARE r t; BEGIN r := {value}; RETURN to_jsonb(r); END"
        execute_in_both(pair, f"CREATE OR REPLACE FUNCTION f() RETURNS jsonb LANGUAGE plpgsql AS $$ {body} $$")
        assert_same(pair, [f"SELECT f() -- {value}"])


@pytest.mark.parametrize(("zone", "offset"), [("Europe/Berlin", "90 minutes"), ("<+03>-3", "1 day")])
def test_a_frame_of_a_fixed_length_in_a_time_zone(pair, zone, offset):
    execute_in_both(pair, f"SET TIME ZONE '{zone}'")
    rows = "generate_series('2024-10-26 00:00+00'::timestamptz, '2024-10-28 00:00+00', '1 hour') at"
    assert_same(pair, [f"SELECT count(*) OVER (ORDER BY at RANGE '{offset}' PRECEDING) FROM {rows} ORDER BY at"])


def test_an_aggregate_without_rows_in_a_derived_table(pair):
    execute_in_both(pair, "CREATE TABLE s (parent int, x int); INSERT INTO s VALUES (1, 10)")
    pair[0].execute("SET picodata.executor = datafusion")
    for item in ["1", "coalesce(min(x), 0)", "min(x) IS NULL", "min(x) + 1", "avg(x)", "concat(min(x), 'a')"]:
        subquery = f"(SELECT c FROM (SELECT {item} AS c, max(x) FROM s WHERE parent = t.id) r)"
        rows = "FROM (VALUES (1), (3)) t (id)"
        assert_same(pair, [f"SELECT {subquery} {rows} ORDER BY id", f"SELECT id {rows} WHERE {subquery} IS NULL"])


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_a_condition_protects_the_cast_of_a_parameter(pair, executor):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'ann'), (2, 'bob')")
    pair[0].execute(f"SET picodata.executor = {executor}")
    for condition in [
        "%(p)s::text = 'ann' OR id = %(p)s::int",
        "%(p)s::text <> 'ann' AND id > %(p)s::int",
        "CASE WHEN %(p)s::text ~ '^[0-9]+$' THEN id = %(p)s::int ELSE name = %(p)s END",
        "id > 0 AND %(p)s::text IS NOT NULL AND length(%(p)s) = 1 AND id = %(p)s::int",
        "id = CASE WHEN %(p)s::text = 'ann' THEN NULL ELSE %(p)s::int END",
    ]:
        assert_same(pair, [(f"SELECT id FROM t WHERE {condition} ORDER BY id", {"p": it}) for it in ("1", "ann", "2")])


def test_a_frame_over_an_infinite_date_is_out_of_range(pair):
    query = "SELECT count(*) OVER (ORDER BY d RANGE '1 day' PRECEDING) FROM (VALUES ('infinity'::date)) v (d)"
    assert outcome(pair[0], query) == "22008"


def test_the_form_of_normalize_is_no_column(pair):
    execute_in_both(
        pair,
        """CREATE TABLE t (s text CHECK (normalize(s, NFC) <> ''),
            d text GENERATED ALWAYS AS (normalize(s, nfd)) STORED);
        CREATE INDEX ON t (normalize(s, NFKC));
        CREATE VIEW v AS SELECT normalize(lower(s), NFKD) AS k FROM t;
        INSERT INTO t VALUES (chr(233))""",
    )
    assert_same(pair, ["SELECT * FROM t, v"])
