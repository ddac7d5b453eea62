"""Values keep their types when one step of a statement or of a definition passes them to the next."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both

TABLES = """CREATE TYPE mood AS ENUM ('ok', 'sad');
CREATE TABLE t (id int PRIMARY KEY, s text, c char(3), n numeric, f float8, at timestamptz, m mood, a text[], j jsonb,
    b bytea, span interval);
INSERT INTO t VALUES (1, 'a "b", (c)\\', 'x', 1.50, 'NaN', '2024-11-03 05:30Z', 'ok', '{"a,b",NULL,""}', '{"k": [1]}',
    '\\x00ff', '1 day 2 hours'), (2, '', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
CREATE TABLE u (id int PRIMARY KEY, v int);
INSERT INTO u VALUES (1, 10), (2, 20);
SET TIME ZONE 'America/New_York'"""
RECORDS = ["t", "ROW(id, s, 'x')", "ROW(t, ARRAY[t], NULL::int)", "ARRAY[t, t]", "CASE WHEN id = 1 THEN t END"]
PASSAGES = [
    "WITH w AS (UPDATE t SET s = s RETURNING id, {record} AS x) SELECT {use} FROM w ORDER BY id",
    "WITH w AS (SELECT id, {record} AS x FROM t WHERE random() < 2), d AS (DELETE FROM u WHERE id < 0)"
    " SELECT {use} FROM w WHERE id IN (SELECT id FROM w) ORDER BY id",
    "UPDATE u SET v = v FROM (SELECT id AS k, {record} AS x FROM t) w WHERE k = id AND id = 1 RETURNING {use}",
    "SELECT {use} FROM (SELECT id, {record} AS x FROM t FOR UPDATE) w ORDER BY id",
    "SELECT {use} FROM u, LATERAL (SELECT {record} AS x FROM t WHERE t.id = u.id FOR UPDATE) w ORDER BY u.id",
]


def test_a_record_stays_one(pair):
    execute_in_both(pair, TABLES)
    uses = ["x", "to_jsonb(x)", "x IS NULL", "x::text || ''"]
    cases = itertools.product(PASSAGES, RECORDS, uses)
    assert_same(pair, [text.format(record=record, use=use) for text, record, use in cases])
    fields = ["(x).n + 1", "(x).m > 'ok'", "(x).c || '|'", "(x).at + (x).span", "(x).a[1]"]
    assert_same(pair, [text.format(record="t", use=use) for text, use in itertools.product(PASSAGES, fields)])


@pytest.mark.slow
def test_a_column_of_using_in_a_view_has_the_common_type(pair, pg_cluster):
    execute_in_both(pair, TABLES + ";\nCREATE FUNCTION one() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'")
    pairs = [("int", "bigint"), ("numeric(5,2)", "float8"), ("real", "int"), ("int", "numeric(3,1)")]
    joins = ["JOIN {} USING (id)", "LEFT JOIN {} USING (id)", "NATURAL RIGHT JOIN {}", "FULL JOIN {} USING (id)"]
    pairs += [types[::-1] for types in pairs]
    for number, ((left, right), join) in enumerate(itertools.product(pairs, joins)):
        joined = f"(SELECT id::{left} FROM t) x " + join.format(f"(SELECT id::{right} FROM u) y")
        # The second join merges a column of the same name and of another type.
        other = "(SELECT max(id) / 4 FROM u JOIN (SELECT 2.0 AS id) z USING (id))" if number % 3 else "one()"
        execute_in_both(pair, f"CREATE VIEW v{number} AS SELECT id, pg_typeof(id)::text, {other} AS o FROM {joined}")
        execute_in_both(pair, f"CREATE VIEW w{number} AS SELECT id FROM {joined}")
        shown = f"SELECT atttypid FROM pg_attribute WHERE attrelid = 'w{number}'::regclass"
        assert_same(pair, [f"SELECT * FROM v{number} ORDER BY 1", shown])
        assert pg_cluster[0].sql(f"SELECT count(id) FROM compared.w{number}") == [[2]]


def test_a_key_of_using_stays_one_beside_a_converted_column(pair):
    execute_in_both(
        pair,
        f"""{TABLES};
        CREATE TABLE wide (id bigint PRIMARY KEY, z text DEFAULT 'z');
        INSERT INTO wide VALUES (1);
        CREATE VIEW a AS WITH w AS (SELECT id, s, count(*) FROM t JOIN u USING (id) GROUP BY id)
            SELECT * FROM w JOIN wide USING (id);
        CREATE VIEW b AS SELECT id, z, count(*) FROM wide JOIN t USING (id)
            WHERE EXISTS (SELECT 1 FROM t JOIN u USING (id)) GROUP BY id""",
    )
    assert_same(pair, ["TABLE a", "TABLE b"])


def test_a_default_is_converted_from_the_number_that_was_written(pair):
    types = ["int", "numeric(5,1)", "numeric(8,3)", "real", "float8", "numeric"]
    defaults = ["1.256", "0.1", "-3.14159265", "1 / 4.0 + 1", "7", "2.5", "1.50", "0.1::real", "'1.5'::numeric"]
    for old in types[:5]:
        quoted = [("'0.1'", "float8"), ("'1.256'", "numeric")] if old != "int" else []
        cases = list(enumerate([*itertools.product(defaults, types), *quoted, ("1.256", "text")]))
        columns = ", ".join(f"c{at} {old} DEFAULT {default}" for at, (default, _) in cases)
        changes = ", ".join(f"ALTER c{at} TYPE {new}" for at, (_, new) in cases)
        execute_in_both(pair, f"DROP TABLE IF EXISTS d;\nCREATE TABLE d (id int PRIMARY KEY, {columns})")
        execute_in_both(pair, f"ALTER TABLE d {changes}")
        assert_same(pair, ["INSERT INTO d (id) VALUES (1) RETURNING *"])
    execute_in_both(pair, "ALTER TABLE d ALTER c0 SET DEFAULT 2.55;\nALTER TABLE d ALTER c0 TYPE numeric(4,1)")
    shown = "SELECT column_default FROM information_schema.columns WHERE table_name = 'd' AND column_name = 'c0'"
    assert_same(pair, ["INSERT INTO d (id) VALUES (2) RETURNING c0", f"{shown} AND table_schema = current_schema"])


def test_a_char_without_a_length_loses_its_padding_in_a_variable(pair):
    execute_in_both(pair, TABLES)
    body = """DECLARE v text; r record; all_rows text := '';
        all_codes CURSOR FOR SELECT coalesce(c, 'y '::char(2)) AS c FROM t ORDER BY id; BEGIN
        SELECT coalesce(c, 'y '::char(2)) INTO v FROM t WHERE id = k;
        FOR r IN SELECT coalesce(c, 'y '::char(2)) AS c FROM t ORDER BY id LOOP
            all_rows := all_rows || r.c || concat(r.c, '|') || (r.c = 'y'); END LOOP;
        SELECT coalesce(c, 'y '::char(2)) AS c INTO r FROM t WHERE id = k;
        r.c := r.c || 'longer  ';
        FOR o IN all_codes LOOP all_rows := all_rows || o.c || concat(o.c, '|'); END LOOP;
        RETURN concat(v, '|', all_rows, to_json(r), r.c || '.'); END"""
    for session in pair:
        session.execute(f"CREATE FUNCTION f(k int) RETURNS text LANGUAGE plpgsql AS $$ {body} $$")
    assert_same(pair, [f"SELECT f({key})" for key in (1, 2, 3)])


def test_age_of_instants_in_a_definition_uses_its_time_zone(pair):
    early, late = "'2024-11-03 05:30Z'::timestamptz", "'2024-11-03 06:30Z'::timestamptz"
    execute_in_both(
        pair,
        f"""SET TIME ZONE 'America/New_York';
        CREATE TABLE t (id int PRIMARY KEY, a timestamptz, b timestamptz CHECK (age(b, a) = '0'),
            constant text DEFAULT age({late}, {early})::text,
            generated interval GENERATED ALWAYS AS (age(b, a)) STORED);
        CREATE INDEX ON t (age(b, a))""",
    )
    search = "SELECT id FROM t WHERE age(b, a) = '0'"
    assert_same(pair, [f"INSERT INTO t (id, a, b) VALUES (1, {early}, {late}) RETURNING constant", search])
    # PostgreSQL computes it in the zone of each writer, although it calls the function immutable.
    assert pair[0].execute("SELECT generated::text FROM t").fetchall() == [("01:00:00",)]


def test_a_row_reads_the_setting_that_the_row_before_it_has_set(pair):
    execute_in_both(pair, "SET app.sum = '0'")
    added = "set_config('app.sum', (current_setting('app.sum')::int + i)::text, false)"
    series = "FROM generate_series(1, 5) i"
    assert_same(
        pair,
        [
            f"SELECT i, {added} {series}",
            f"SELECT current_setting('app.sum'), {added}, current_setting('app.sum') {series}",
            f"SELECT i {series} WHERE {added}::int % 2 = 0",
            f"SELECT {added} {series} WHERE i < 0",
            f"SELECT i, {added} {series} ORDER BY i DESC",
            f"SELECT set_config('app.other', current_setting('app.sum') || i, false) {series}",
            f"SELECT max(s::int) FROM (SELECT CASE WHEN i > 2 THEN {added} END AS s {series}) q",
            "SELECT set_config('app.sum', '7', false), current_setting('app.sum')",
        ],
    )


def test_a_parameter_must_fit_the_domain_that_is_its_type(pair):
    bases = {"code": "varchar(3)", "fixed": "char(3)", "codes": "varchar(3)[]", "flags": "varbit(3)", "free": "text"}
    execute_in_both(pair, ";\n".join(f"CREATE DOMAIN {name} AS {base}" for name, base in bases.items()))
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, c code)")
    places = ["SELECT %s::{}::text", "SELECT CAST((%s) AS {})::text", "SELECT %s::text::{}::text"]
    types = ["code", "fixed", "flags", "free", "varchar(3)"]
    cases = itertools.product(places, types, ["101", "1010", None])
    assert_same(pair, [(place.format(ty), [value]) for place, ty, value in cases])
    cases = itertools.product(["codes", "code[]"], ["{abc,NULL}", "{a,abcd}"])
    assert_same(pair, [(f"SELECT %s::{ty}::text", [value]) for ty, value in cases])
    insert = "INSERT INTO t VALUES (%s, %s::code) RETURNING c"
    assert_same(pair, [(insert, list(row)) for row in enumerate(["abc", "abcd", "abc  "])])
    assert_same(pair, ["PREPARE p AS SELECT $1::code::text", "EXECUTE p('abcd')", "EXECUTE p('abc')"])
    assert_same(pair, ["PREPARE q(text) AS SELECT $1::code::text", "EXECUTE q('abcd')"])
    # FROM and WHERE decide the type, although they come later in the text.
    others = ["SELECT %(c)s::code::text FROM (SELECT %(c)s::text) q", "UPDATE t SET c = %(c)s::code WHERE 'a' = %(c)s"]
    assert_same(pair, [(text, {"c": "abcd"}) for text in others])


def test_only_the_first_use_gives_a_parameter_a_domain(pair):
    execute_in_both(pair, "CREATE DOMAIN code AS varchar(3)")
    uses = ["%(c)s::code::text, length(%(c)s)", "length(%(c)s), %(c)s::code::text", "(ARRAY[%(c)s]::code[])::text"]
    assert_same(pair, [(f"SELECT {use}", {"c": value}) for use in uses for value in ("abc", "abcd")])


def test_an_upsert_returns_its_rows_in_their_order(pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, k text UNIQUE, n int)")
    sources = ["SELECT * FROM unnest('{4,3,2,1}'::int[], '{d,c,b,a}'::text[])", "VALUES (4, 'd'), (3, 'c'), (2, 'b')"]
    cases = itertools.product(sources, ["id", "k"], ["excluded.id", "(SELECT t.id + 1)"], ["*", "k, xmax = 0"])
    for source, key, value, outputs in cases:
        execute_in_both(pair, "DELETE FROM t;\nINSERT INTO t VALUES (1, 'a'), (3, 'c')")
        update = f"ON CONFLICT ({key}) DO UPDATE SET n = {value}"
        assert_same(pair, [f"INSERT INTO t (id, k) {source} {update} RETURNING {outputs}"])


def test_a_view_keeps_a_computed_flag_of_array_to_json(pair):
    execute_in_both(pair, f"{TABLES};\nCREATE VIEW v AS SELECT id, array_to_json(ARRAY[id, v], id > 1) FROM u")
    assert_same(pair, ["SELECT * FROM v ORDER BY id"])
