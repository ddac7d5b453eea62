"""A RECORD keeps the declared types of its statement's columns, and is a value like any other."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

TABLE = """CREATE TABLE t (id int PRIMARY KEY, price numeric(6, 2), wide numeric(50, 3), plain numeric, code varchar(4),
    at timestamp(0), flags varbit(3), prices numeric(4, 1)[], note text, widest numeric(38, 10));
INSERT INTO t VALUES (1, 10, 10, 1.50, 'a', '2024-01-01', '1', '{1}', 'a "b", (c)', 1.5);
INSERT INTO t (id) VALUES (2)"""
SOURCES = [
    "SELECT {columns} INTO r FROM t WHERE id = k; {use};",
    "SELECT {columns} INTO r FROM t WHERE id = k FOR UPDATE; {use};",
    "SELECT {columns} INTO q FROM t WHERE id = k; r := q; {use};",
    "FOR r IN SELECT {columns} FROM t WHERE id = k LOOP {use}; END LOOP;",
    "EXECUTE $q$SELECT {columns} FROM t WHERE id = $1$q$ INTO r USING k; {use};",
    "FOR r IN EXECUTE $q$SELECT {columns} FROM t WHERE id = $q$ || k LOOP {use}; END LOOP;",
    "OPEN c FOR SELECT {columns} FROM t WHERE id = k; FETCH c INTO r; {use};",
]


def run_each(pair, bodies, name="f"):
    for number, body in enumerate(bodies):
        block = f"DECLARE r record; q record; c refcursor; v t; BEGIN {body} END"
        execute_in_both(pair, f"CREATE FUNCTION {name}{number}(k int) RETURNS text LANGUAGE plpgsql AS $$ {block} $$")
        assert_same(pair, [f"SELECT {name}{number}({key}) -- {body}" for key in (1, 2)])


ASSIGNMENTS = [
    "r.price := r.price / 3; RETURN r.price * 3",
    "r.price := 12345; RETURN r",
    "SELECT 5, 1.23456, 1.23456 INTO r.price, r.wide, r.plain; RETURN r",
    "r.code := r.code || 'long'; RETURN r",
    "r.at := '2024-01-01 00:00:00.7'; r.prices := '{1.26}'; r.prices[2] := 0.05; RETURN to_jsonb(r)",
    "r.widest := r.widest / 7; RETURN r.widest * 7",
    "r.flags := '1010'; RETURN r",
]


@pytest.mark.parametrize(
    "source", [*SOURCES, "UPDATE t SET note = note WHERE id = k RETURNING {columns} INTO r; {use};"]
)
def test_an_assignment_to_a_field_applies_its_length_and_scale(pair, source):
    execute_in_both(pair, TABLE)
    run_each(pair, [source.format(columns="*", use=use) for use in ASSIGNMENTS])


@pytest.mark.parametrize("source", SOURCES)
def test_a_field_holds_a_row(pair, source):
    execute_in_both(pair, TABLE)
    columns = "id, t AS x, ARRAY[t, t] AS xs, ROW(id, note) AS y"
    values = ["to_jsonb(r)", "r", "r.x", "to_jsonb(r.x)", "(r.x).price + 1", "to_json(r.xs[2])", "to_jsonb(r.y)"]
    uses = [*(f"RETURN {value}" for value in values), "v := r.x; RETURN v.note", "RETURN cardinality(r.xs)"]
    run_each(pair, [source.format(columns=columns, use=use) for use in uses])


def test_a_whole_record_is_an_argument(pair):
    execute_in_both(pair, TABLE)
    uses = [
        """v := jsonb_populate_record(v, '{"price": 1.239, "note": null}'); RETURN v""",
        """SELECT * INTO r FROM json_populate_record(v, '{"code": "z"}'); RETURN r""",
        """RETURN (jsonb_populate_record(v, '{"id": 7}')).id + v.id""",
        "RETURN to_jsonb(ARRAY[v, v])",
        """RETURN to_jsonb(jsonb_populate_record(v, '{"price": 1.239, "at": "2024-01-01 00:00:00.7"}'))""",
        """r := jsonb_populate_record(v, '{"code": "too long"}'); RETURN r""",
        "RETURN (SELECT count(*) FROM t WHERE t = v)",
        "RETURN (SELECT jsonb_agg(x) FROM (SELECT v AS whole) x)",
    ]
    run_each(pair, [f"SELECT * INTO v FROM t WHERE id = k; {use};" for use in uses])


@pytest.mark.parametrize(
    "ending", ["NEW := {}; NEW.price := NEW.price / 3; NEW.plain := NEW.price; RETURN NEW", "RETURN {}"]
)
def test_a_trigger_sets_columns_by_name(pair, ending):
    populated = "jsonb_populate_record(NEW, jsonb_build_object(TG_ARGV[0], 1.239))"
    execute_in_both(
        pair,
        f"""{TABLE};
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {ending.format(populated)}; END $$;
        CREATE TRIGGER f BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION f('price')""",
    )
    assert_same(pair, ["INSERT INTO t (id) VALUES (3) RETURNING *", "UPDATE t SET code = 'b' WHERE id = 1 RETURNING *"])


FUNCTIONS = [
    "(k int) RETURNS t LANGUAGE sql AS 'SELECT * FROM t WHERE id = k'",
    "(k int) RETURNS t LANGUAGE sql AS 'UPDATE t SET note = note WHERE id = k RETURNING *'",
    "(k int, OUT id int, OUT note text) LANGUAGE sql AS 'SELECT t.id, t.note FROM t WHERE t.id = k'",
    "(k int) RETURNS t LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
    "(k int) RETURNS t LANGUAGE plpgsql AS 'DECLARE v t; BEGIN RETURN v; END'",
    "(k int) RETURNS t LANGUAGE plpgsql AS 'DECLARE v t; BEGIN SELECT * INTO v FROM t WHERE id = k; RETURN v; END'",
    "(k int, OUT id int, OUT note text) LANGUAGE plpgsql AS 'BEGIN END'",
]


def test_a_function_without_a_row_returns_null_and_not_a_row_of_nulls(pair):
    execute_in_both(pair, TABLE)
    uses = ["{}", "to_jsonb({})", "({}).id", "* FROM {}", "count({}) FROM t", "coalesce(to_jsonb({}), '0')"]
    for number, definition in enumerate(FUNCTIONS):
        execute_in_both(pair, f"CREATE FUNCTION f{number}{definition}")
        cases = itertools.product(uses, [1, 9])
        assert_same(pair, [f"SELECT {use.format(f'f{number}({key})')}" for use, key in cases])
    calls = [f"f{number}(k * k * k)" for number in range(len(FUNCTIONS))]
    run_each(pair, [f"k := 9; r := {call}; RETURN concat(r);" for call in calls], "into_record")
    of_table = [call for call, definition in zip(calls, FUNCTIONS, strict=True) if "RETURNS t " in definition]
    run_each(pair, [f"v := {call}; RETURN concat(v, v.id);" for call in of_table], "into_row")
    execute_in_both(pair, "CREATE FUNCTION passed(k int) RETURNS t LANGUAGE plpgsql AS 'BEGIN RETURN f1(k); END'")
    assert_same(pair, ["SELECT passed(1), passed(9)"])
    execute_in_both(pair, "CREATE FUNCTION f1(k text) RETURNS int LANGUAGE sql AS 'SELECT 1'")
    assert_same(pair, ["SELECT passed(1), passed(9)"])


def test_a_field_of_a_call_has_its_name_in_a_body(pair):
    selections = ["(jsonb_each(to_jsonb(t))).key", "(jsonb_each(to_jsonb(t))).*", '(lag(t) OVER (ORDER BY id))."note"']
    execute_in_both(pair, TABLE)
    for number, selection in enumerate(selections):
        query = f"SELECT jsonb_agg(w ORDER BY w::text) FROM (SELECT {selection} FROM t) w"
        execute_in_both(
            pair,
            f"""CREATE FUNCTION s{number}(key int) RETURNS jsonb LANGUAGE sql AS $$ {query} $$;
            CREATE FUNCTION p{number}(key int) RETURNS jsonb LANGUAGE plpgsql AS $$ BEGIN RETURN ({query}); END $$""",
        )
        assert_same(pair, [f"SELECT s{number}(0)", f"SELECT p{number}(0)"])


def test_a_returned_row_has_the_precision_of_its_table(pair):
    execute_in_both(
        pair,
        """CREATE TABLE t (id int PRIMARY KEY, at timestamp(0));
        CREATE FUNCTION f() RETURNS SETOF t LANGUAGE sql AS $$ SELECT 1, timestamp '2024-01-01 00:00:00.7' $$""",
    )
    assert_same(pair, ["SELECT f()", "SELECT * FROM f()", "SELECT * FROM f() WITH ORDINALITY"])


def test_a_table_hides_a_record_where_a_column_would(pair):
    execute_in_both(
        pair,
        f"""{TABLE};
        CREATE FUNCTION distinct_rows(x t) RETURNS bigint LANGUAGE sql AS 'SELECT count(DISTINCT x) FROM t x';
        CREATE FUNCTION all_rows(t t) RETURNS jsonb LANGUAGE sql AS 'SELECT jsonb_agg(t ORDER BY id) FROM t'""",
    )
    assert_same(pair, ["SELECT distinct_rows(t), all_rows(t) FROM t WHERE id = 1"])
    run_each(pair, ["SELECT * INTO r FROM t WHERE id = k; RETURN (SELECT array_agg(r) FROM t r);"])


def test_a_dot_reads_a_key_of_json_unlike_in_postgresql(pair):
    document = """'{"a": {"B": 1}}'"""
    body = f"""DECLARE j jsonb := {document}; BEGIN RETURN (j).a."B"::text || (SELECT (j::json).a); END"""
    pair[0].execute(f"CREATE FUNCTION f() RETURNS text LANGUAGE plpgsql AS $$ {body} $$")
    assert outcome(pair[0], "SELECT f()") == [[b'1{"B": 1}']]
